"""The VerticalPodAutoscaler controller, which adjusts pod requests to match observed usage."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final, Protocol

import numpy as np
import numpy.typing as npt

from k8slab.application.admission.controller import Admission
from k8slab.application.disruption.evictor import Evictor
from k8slab.application.pod_autoscaling.vertical_recommender import Recommendations, VerticalRecommender
from k8slab.application.runtime.calendar import Rank, Ticks
from k8slab.application.workloads.controller import WorkloadSpec
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.columns import NEVER
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.ports import ClusterStatePort, EventSinkPort, UsagePort
from k8slab.domain.resources import CPU, MEMORY
from k8slab.errors import NotEnoughCapacity

MODES: Final = ("off", "initial", "recreate", "in-place")
# The updater evicts a pod older than OLD_NS if its relative CPU and memory differences add up to this much.
SIGNIFICANT: Final = 0.1
OLD_NS: Final = 12 * 3600 * SECOND_NS
# Any difference justifies an eviction if a container was OOM-killed this soon: --evict-after-oom-threshold.
SOON_NS: Final = 600 * SECOND_NS
MIN_REPLICAS: Final = 2
# Fraction of a workload's replicas that may be disrupted at once: --eviction-tolerance.
TOLERANCE: Final = 0.5


class SizedWorkloads(Protocol):
    """Workloads whose pod requests can be changed. Implemented by `WorkloadController`."""

    gate: Admission | None

    def spec(self, owner: int) -> WorkloadSpec: ...
    def pods(self, owner: int) -> Ints: ...
    def replicas(self, owner: int) -> int: ...
    def request(self, owner: int) -> Ints: ...
    def set_request(self, owner: int, request: Ints) -> None: ...
    def try_again(self) -> None: ...


@dataclass(frozen=True)
class SizedWorkload:
    """A workload to right-size. `min_allowed` and `max_allowed` are (mCPU, bytes)."""

    name: str
    owner: int
    mode: str = "recreate"
    least: tuple[int, int] = (0, 0)
    most: tuple[int, int] = (2**62, 2**62)


def misfits(asked: Ints, target: Ints, lower: Ints, upper: Ints, age_ns: Ints) -> Mask:
    """Return bool[n]: the pods whose requests, int64[n, 2], need an update.

    A pod needs one if a request is outside the recommended range, or if the pod is old and differs significantly from
    the target. As in upstream's updater, the relative CPU and memory differences are added.
    """
    outside = ((asked < lower) | (asked > upper)).any(axis=1)
    return np.asarray(outside | ((_off(asked, target) >= SIGNIFICANT) & (age_ns >= OLD_NS)))


def by_urgency(asked: Ints, target: Ints) -> Ints:
    """Return the update order, int64[n]: pods that scale up first, then larger differences, then input order."""
    grows = (target > asked).any(axis=1)
    return np.asarray(np.lexsort((-_off(asked, target), ~grows)))


def _off(asked: Ints, target: Ints) -> npt.NDArray[np.float64]:
    return np.asarray((np.abs(asked - target) / np.maximum(asked, 1)).sum(axis=1))


class VerticalAutoscaler:
    """Samples usage every minute and applies recommendations to new pods, by eviction or in place.

    `kills` returns the pod rows and times of the OOM kills since its previous call.

    Evictions respect disruption budgets. In both eviction and in-place modes, at most half of a workload's replicas are
    updated at once, and none if fewer than two are bound. Pending pods are not updated. A resize that exceeds the
    node's capacity or a quota is retried later.
    """

    name = "vertical-autoscaler"
    rank: int = Rank.AUTOSCALING
    heeds_pods = False
    heeds_nodes = False

    def __init__(
        self,
        state: ClusterStatePort,
        sink: EventSinkPort,
        usage: UsagePort,
        workloads: SizedWorkloads,
        sized: Sequence[SizedWorkload],
        evictor: Evictor,
        *,
        kills: Callable[[], tuple[Ints, Ints]],
        period_ns: int = 60 * SECOND_NS,
    ) -> None:
        self._state = state
        self._sink = sink
        self._usage = usage
        self._workloads = workloads
        self._sized = tuple(sized)
        self._evictor = evictor
        self._kills = kills
        self._ticks = Ticks(period_ns, period_ns)
        self._recommender = VerticalRecommender(len(self._sized), state.pod_count)
        self._rows = [state.schema.index(name) for name in (CPU, MEMORY)]
        self._number = {one.owner: number for number, one in enumerate(self._sized)}
        # Per pod: the container start time at the last sample, and whether it was OOM-killed soon after starting.
        self._began_ns = np.zeros(0, dtype=np.int64)
        self._hasty = np.zeros(0, dtype=np.bool_)

    def recommendations(self) -> Recommendations:
        """Return the current recommendations, before limit ranges, minAllowed and maxAllowed are applied."""
        return self._recommender.recommend()

    def next_ns(self, now_ns: int) -> int | None:
        return self._ticks.next_ns

    def run_once(self, now_ns: int) -> None:
        self._ticks.take(now_ns)
        self._sample(now_ns)
        found, sampled = self._recommender.recommend(), self._recommender.sampled()
        for number, one in enumerate(self._sized):
            if one.mode != "off" and sampled[number]:
                self._apply(one, *self._bounds(one, found, number), now_ns)

    # -- sampling ------------------------------------------------------------------------

    def _sample(self, now_ns: int) -> None:
        state = self._state
        self._recommender.grow(state.pod_count)
        more = state.pod_count - len(self._hasty)
        if more > 0:
            self._began_ns = np.concatenate([self._began_ns, np.full(more, NEVER)])
            self._hasty = np.concatenate([self._hasty, np.zeros(more, dtype=np.bool_)])
        pods, of = self._pods()
        rows = pods
        running = (state.pod_node[rows] >= 0) & (state.pod_runs_ns[rows] <= now_ns)
        rows, of = rows[running], of[running]
        if len(rows):
            used = self._usage.usage(rows, now_ns)[:, self._rows]
            at = np.full(len(rows), now_ns)
            self._recommender.add_cpu(of, used[:, 0] / 1000.0, at)
            self._recommender.add_memory(rows, of, used[:, 1].astype(np.float64), at)
        killed, at = self._kills()
        mine = np.isin(state.pod_owner[killed], list(self._number))
        killed, at = killed[mine], at[mine]
        if len(killed):
            numbers = np.array([self._number[owner] for owner in state.pod_owner[killed].tolist()], dtype=np.int64)
            self._recommender.add_oom(killed, numbers, state.pod_request[killed, self._rows[1]], at)
            for row, at_ns in zip(killed.tolist(), at.tolist(), strict=True):
                # A container that started after the last sample ran for even less time.
                self._hasty[row] = at_ns - self._began_ns[row] < SOON_NS
                self._began_ns[row] = at_ns
        self._began_ns[pods] = state.pod_runs_ns[pods]

    def _pods(self) -> tuple[Ints, Ints]:
        parts = [self._workloads.pods(one.owner) for one in self._sized]
        of = np.repeat(np.arange(len(parts)), [len(part) for part in parts])
        return (np.concatenate(parts) if parts else np.zeros(0, dtype=np.int64)), of

    def _bounds(self, one: SizedWorkload, found: Recommendations, number: int) -> tuple[Ints, Ints, Ints]:
        """Return the target, lower bound and upper bound, clamped to limit ranges, minAllowed and maxAllowed.

        Each is int64[2]: CPU and memory.
        """
        least, most = np.array(one.least), np.array(one.most)
        spec, gate = self._workloads.spec(one.owner), self._workloads.gate
        target = np.array([found.target_cpu_milli[number], found.target_memory_bytes[number]])
        lower = np.array([found.lower_cpu_milli[number], found.lower_memory_bytes[number]])
        upper = np.array([found.upper_cpu_milli[number], found.upper_memory_bytes[number]])
        if gate is not None:
            low, high = (bound[self._rows] for bound in gate.bounds(spec.namespace, spec.request, spec.priority))
            target, lower, upper = (np.clip(values, low, high) for values in (target, lower, upper))
        first, second, third = (np.clip(values, least, most) for values in (target, lower, upper))
        return first, second, third

    # -- updating ------------------------------------------------------------------------

    def _apply(self, one: SizedWorkload, target: Ints, lower: Ints, upper: Ints, now_ns: int) -> None:
        state = self._state
        rows = self._workloads.pods(one.owner)
        request = self._workloads.request(one.owner).copy()
        if (request[self._rows] != target).any():
            request[self._rows] = target
            self._workloads.set_request(one.owner, request)
        if one.mode == "initial" or not len(rows):
            return
        # Upstream's updater ignores pending pods.
        rows = rows[(state.pod_leaving[rows] == 0) & (state.pod_node[rows] >= 0)]
        asked = state.pod_request[rows][:, self._rows]
        amiss = misfits(asked, target, lower, upper, now_ns - state.pod_started[rows])
        amiss |= self._hasty[rows] & (asked != target).any(axis=1)
        wrong = rows[amiss]
        if not len(wrong):
            return
        wrong = wrong[by_urgency(asked[amiss], target)]
        if len(rows) < MIN_REPLICAS:
            return
        replicas = self._workloads.replicas(one.owner)
        most = len(rows) - (replicas - int(replicas * TOLERANCE))
        change, action = (self._resize, "resize") if one.mode == "in-place" else (self._evict, "evict")
        before = state.pod_request[wrong]
        done: list[int] = []
        for place, row in enumerate(wrong.tolist()):
            # A failed update does not count toward the limit.
            if len(done) >= most:
                break
            if change(one, row, target, now_ns):
                done.append(place)
        if done and one.mode == "in-place":
            # The resizes may have freed quota that other workloads need.
            self._workloads.try_again()
        self._tell(one, action, wrong[done], target, before[done], now_ns)

    def _evict(self, one: SizedWorkload, row: int, target: Ints, now_ns: int) -> bool:
        return bool(self._evictor.evict(np.array([row]), "right-sizing", now_ns)[0])

    def _resize(self, one: SizedWorkload, row: int, target: Ints, now_ns: int) -> bool:
        spec, gate = self._workloads.spec(one.owner), self._workloads.gate
        request = self._state.pod_request[row].copy()
        request[self._rows] = target
        if gate is not None and not gate.ask_again(row, spec.namespace, request, spec.priority).admitted:
            return False
        try:
            self._state.update_pod(row, request=request)
        except NotEnoughCapacity:
            return False
        if gate is not None:
            gate.changed(row)
        return True

    def _tell(self, one: SizedWorkload, action: str, rows: Ints, target: Ints, before: Ints, now_ns: int) -> None:
        """Emit a row per updated pod. `before` is int64[n, R], the pods' previous requests."""
        if len(rows):
            cpu, memory = before[:, self._rows].T
            self._sink.emit(
                "right_sizing", time_ns=now_ns, autoscaler=self.name, workload=one.name, action=action, pod_row=rows,
                cpu_milli=int(target[0]), memory_bytes=int(target[1]), cpu_milli_before=cpu, memory_bytes_before=memory,
            )  # fmt: skip
