"""Container crashes, hangs and OOM kills. Each fault's time is computed when the container starts."""

import heapq
from collections import Counter
from collections.abc import Callable
from itertools import compress, islice
from math import gamma
from zlib import crc32

import numpy as np
import numpy.typing as npt

from k8slab import kernels
from k8slab.application.runtime.calendar import Rank
from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.cluster.resources import MEMORY
from k8slab.domain.ports import ClusterStatePort
from k8slab.simulation.workloads.kubelets import ContainerStarts, PredictedFault
from k8slab.simulation.workloads.usage import PodUsage
from k8slab.state import ClusterState
from k8slab.state.tables import Column

FaultHandler = Callable[[Ints, str, int, int], object]
Limits = Callable[[Ints], Floats]


def uniform(seed: int, keys: Ints, attempts: Ints) -> npt.NDArray[np.float64]:
    """Return float64[n] in (0, 1), where each value depends only on the seed, the pod's key and the attempt.

    With keys from `PodKeys`, a pod's draws are independent of the other events of a run and of their order.
    """
    drawn = np.empty(len(keys))
    kernels.keyed_random.uniform(np.uint64(seed), keys, attempts, drawn)
    return drawn


class PodKeys:
    """Stable random-stream keys for pods. Unlike row numbers, they do not depend on other workloads' pods.

    A workload's pod is keyed by the workload and its creation index, because pod names can be reused. A bare pod is
    keyed by its name.

    workloads : returns the workload names, indexed by owner
    """

    def __init__(self, state: ClusterState, workloads: Callable[[], tuple[str, ...]]) -> None:
        self._state = state
        self._workloads = workloads
        self._keys = Column(np.int64)
        self._created: Counter[int] = Counter()

    def __call__(self, pod_rows: Ints) -> Ints:
        """Return the keys of these pods, as int64[n]."""
        if len(self._keys.view) < self._state.pod_count:
            new = np.arange(len(self._keys.view), self._state.pod_count)
            self._keys.extend(len(new), self._assign_keys(new))
        return np.asarray(self._keys.view[pod_rows])

    def _assign_keys(self, new: Ints) -> Ints:
        keys, owners = np.empty(len(new), dtype=np.int64), self._state.pod_owner[new]
        for owner in set(owners.tolist()):
            owned = np.flatnonzero(owners == owner)
            if owner < 0:
                named = compress(islice(self._state.pod_names, int(new[0]), None), (owners < 0).tolist())
                keys[owned] = [crc32(name.encode()) for name in named]
            else:
                # Offset to keep these keys apart from bare pods', and from other workloads' for the first billion pods.
                first = (crc32(self._workloads()[owner].encode()) + 1 << 30) + self._created[owner]
                keys[owned] = first + np.arange(len(owned))
                self._created[owner] += len(owned)
        return keys


class ContainerFaults:
    """Controller that applies a fault to containers some time after they start.

    after    : (pod rows, previous start counts) -> int64[n] time from start to fault; NEVER for no fault
    on_fault : called with pod rows, reason, exit code and time
    fixed    : whether the result of `after` is final at the start; if not, it is checked again when due
    """

    rank: int = Rank.FAULTS
    watches_pods = False
    watches_nodes = False

    def __init__(
        self,
        name: str,
        state: ClusterStatePort,
        after: Callable[[Ints, Ints], Ints],
        on_fault: FaultHandler,
        *,
        fixed: bool,
        reason: str,
        exit_code: int,
        down: Callable[[npt.NDArray[np.int32]], npt.NDArray[np.bool_]],
    ) -> None:
        self.name = name
        self._state = state
        self._after = after
        self._fixed = fixed
        self._on_fault = on_fault
        self._reason = reason
        self._exit_code = exit_code
        self._down = down
        self._heap: list[PredictedFault] = []
        # By pod row, its valid entry of the heap. A gang that is requeued can start twice at the same time.
        self._latest: dict[int, PredictedFault] = {}
        # Most pods start only once, so draw first starts in bulk and restarts on demand.
        self._first_start_delays = Column(np.int64)

    def started(self, starts: ContainerStarts) -> None:
        """Schedule the faults of containers that have started."""
        for row in starts.pod_rows[starts.restarted].tolist():
            self._latest.pop(row, None)
        for fault in self.foresee(starts):
            self._schedule(fault)

    def prolong(self, starts: ContainerStarts) -> None:
        """Schedule the faults that `started` left out, for containers that now run beyond their normal end."""
        endless = starts._replace(end_ns=np.full(len(starts.end_ns), NEVER))
        for fault in set(self.foresee(endless)).difference(self.foresee(starts)):
            self._schedule(fault)

    def resized(self, row: int, now_ns: int) -> None:
        """Evaluate a bound pod again, if the time of its fault depends on its size."""
        if not self._fixed:
            self._schedule((now_ns, row, self._state.pod_runs_ns.item(row)))

    def _schedule(self, fault: PredictedFault) -> None:
        _, row, _ = fault
        self._latest[row] = fault
        heapq.heappush(self._heap, fault)

    def foresee(self, starts: ContainerStarts) -> list[PredictedFault]:
        """Return (fault time, pod row, start time) for the containers that fail before they finish."""
        known, count = len(self._first_start_delays.view), self._state.pod_count
        if known < count:
            new = np.arange(known, count)
            self._first_start_delays.extend(len(new), self._after(new, np.zeros(len(new), dtype=np.int64)))
        rows, start_ns, end_ns, restarted, attempts = starts
        if len(restarted):
            after = self._first_start_delays.view[rows]
            after[restarted] = self._after(rows[restarted], attempts)
            indices = (after < end_ns - start_ns).nonzero()[0]
            if not len(indices):
                return []
            after = after[indices]
        else:
            indices = np.empty(len(rows), dtype=np.int64)
            count = kernels.keyed_random.find_faulted(self._first_start_delays.view, rows, start_ns, end_ns, indices)
            if not count:
                return []
            indices = indices[:count]
            after = self._first_start_delays.view[rows[indices]]
        return list(
            zip((start_ns[indices] + after).tolist(), rows[indices].tolist(), start_ns[indices].tolist(), strict=True)
        )

    def next_ns(self, now_ns: int) -> int | None:
        return self._heap[0][0] if self._heap else None

    def run_once(self, now_ns: int) -> None:
        due = []
        while self._heap and self._heap[0][0] <= now_ns:
            _, row, start = fault = heapq.heappop(self._heap)
            if self._latest.get(row) is fault:
                due.append((row, start))
        rows = np.array(sorted(row for row, start in due if self._is_same_container(row, start)), dtype=np.int64)
        rows = rows[~self._down(self._state.pod_node[rows])] if len(rows) else rows
        if len(rows) and not self._fixed:
            rows = self._still_due(rows, now_ns)
        if len(rows):
            self._on_fault(rows, self._reason, self._exit_code, now_ns)
        # Drop stale entries, so that a container that is gone does not end a fast-forward interval.
        while self._heap and not self._is_same_container(*self._heap[0][1:]):
            heapq.heappop(self._heap)

    def _still_due(self, rows: Ints, now_ns: int) -> Ints:
        """Return the pods whose fault is still due. Postpone or cancel it for those resized since."""
        start_ns = self._state.pod_runs_ns[rows]
        after = self._after(rows, self._state.pod_restarts[rows].astype(np.int64))
        later = after > now_ns - start_ns
        for index in np.flatnonzero(later & (after < NEVER)).tolist():
            start = int(start_ns[index])
            self._schedule((start + int(after[index]), int(rows[index]), start))
        return rows[~later]

    def _is_same_container(self, row: int, start_ns: int) -> bool:
        """Return whether the pod still runs the container that started at `start_ns`."""
        state = self._state
        return bool(state.pod_alive[row] and state.pod_node[row] >= 0 and state.pod_runs_ns[row] == start_ns)


class CrashTimes:
    """Weibull-distributed times from container start to crash, for a fraction of the pods."""

    def __init__(self, keys: PodKeys, seed: int, mean_ns: int, shape: float, share: float) -> None:
        self._keys = keys
        self._seed = seed
        self._share = share
        self._scale = mean_ns if shape == 0 else mean_ns / gamma(1 + 1 / shape)
        self._power = 0.0 if shape == 0 else 1 / shape

    def __call__(self, pod_rows: Ints, attempts: Ints) -> Ints:
        keys = self._keys(pod_rows)
        drawn = self._scale * (-np.log(uniform(self._seed, keys, attempts))) ** self._power
        fails = drawn <= 2.0**61
        if self._share < 1:
            # A separate draw decides whether a pod is affected. Attempt -1 cannot collide with a real attempt.
            fails &= uniform(self._seed, keys, np.full(len(keys), -1)) < self._share
        if np.count_nonzero(fails) == len(fails):
            return np.asarray(np.maximum(drawn.astype(np.int64), 1))
        after = np.maximum(np.where(fails, drawn, 0), 1).astype(np.int64)
        return np.where(fails, after, NEVER)


class OomTimes:
    """Times from container start to OOM kill. Memory grows linearly to its full usage over `ramp_ns`.

    limits : pod rows -> their declared limits, or infinity for a pod to which `limit_factor` applies
    """

    def __init__(
        self, usage: PodUsage, state: ClusterStatePort, limit_factor: float, ramp_ns: int, limits: Limits | None
    ) -> None:
        self._limits = limits
        self._usage = usage
        self._state = state
        self._memory = state.schema.index(MEMORY)
        self._limit_factor = limit_factor
        self._ramp_ns = ramp_ns

    def __call__(self, pod_rows: Ints, attempts: Ints) -> Ints:
        used = self._usage.full(pod_rows, self._memory)
        limit = self._limit_factor * self._state.pod_request[pod_rows, self._memory]
        if self._limits is not None:
            declared = self._limits(pod_rows)
            limit = np.where(np.isfinite(declared), declared, limit)
        over = ((used > limit) & (limit > 0)).nonzero()[0]
        after = np.full(len(pod_rows), NEVER)
        if len(over):
            after[over] = np.maximum(limit[over] / used[over] * self._ramp_ns, 1).astype(np.int64)
        return after


def seed_of(sequence: np.random.SeedSequence) -> int:
    """Return a 64-bit seed from a seed sequence."""
    return int(sequence.generate_state(1, np.uint64)[0])
