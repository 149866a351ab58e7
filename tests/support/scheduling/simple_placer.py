"""A simple reference placer: the node with the most free CPU, and the lowest row among ties."""

from collections.abc import Sequence

import numpy as np

from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.node_autoscaling.node_template import NodeTemplate
from k8slab.kernels.runtime.fast_forward_columns import (
    ADDED,
    BOUND,
    ENDED,
    EventBuffer,
    FastForwardInput,
    FastForwardResult,
)
from k8slab.policies import Policy
from k8slab.state import ClusterState


class MostFree:
    """Reads free capacity from the state at each `place`."""

    def __init__(self, policy: Policy, state: ClusterState, seed: int) -> None:
        self._state = state

    def place(self, pod_rows: Ints) -> Ints:
        free = self._free()
        return np.array([self._decide(free, pod) for pod in np.asarray(pod_rows).tolist()], dtype=np.int64)

    def forget(self, pod_rows: Ints) -> None:
        """Do nothing: placements are not remembered."""

    def _free(self) -> Ints:
        free = self._state.allocatable - self._state.requested
        usable = self._state.node_alive & (self._state.node_state == 0)
        return np.where(usable, free, -1)

    def _decide(self, free: Ints, pod: int) -> int:
        request = self._state.pod_request[pod]
        fits = (free >= request[:, None]).all(axis=0)
        if not fits.any():
            return -1
        node = int(np.argmax(np.where(fits, free[0], -1)))
        free[:, node] -= request
        return node


class FastForwardMostFree(MostFree):
    """MostFree with fast-forwarding, one time step after another, in plain lists."""

    def __init__(self, policy: Policy, state: ClusterState, seed: int) -> None:
        super().__init__(policy, state, seed)
        self.played = 0

    def fast_forward(
        self, interval: FastForwardInput, templates: Sequence[NodeTemplate] = ()
    ) -> FastForwardResult | None:
        if templates or interval.scans.period_ns or len(interval.scans.batches.times):
            return None
        run = _IntervalRun(self, interval)
        before_ns = interval.before_ns
        while (now_ns := run.due_ns()) < interval.before_ns:
            if run.late_ns() <= now_ns or not run.step(now_ns):
                before_ns = min(run.late_ns(), now_ns)
                break
        else:
            before_ns = min(before_ns, run.late_ns())
        self.played += run.bound
        events = [np.array(column, dtype=np.int64) for column in zip(*run.events, strict=True)] or [
            np.zeros(0, int)
        ] * 4
        refused = np.array(run.refused, dtype=np.int64).reshape(-1, 2)
        return FastForwardResult(
            EventBuffer(events[0], events[1].astype(np.int8), events[2], events[3]),
            before_ns,
            events[0].max(initial=-1),
            np.array(run.queue, dtype=np.int64),
            run.sequence,
            run.tried,
            refused[:, 0],
            refused[:, 1],
        )

    def mark_synced(self) -> None:
        """Do nothing: the state is read on every call."""


class _IntervalRun:
    def __init__(self, placer: FastForwardMostFree, interval: FastForwardInput) -> None:
        self._decide, self._requests = placer._decide, placer._state.pod_request
        self._interval, self._free = interval, placer._free()
        self._ends = list(
            zip(
                interval.completions.at_ns.tolist(),
                interval.completions.row.tolist(),
                interval.completions.node.tolist(),
                strict=True,
            )
        )
        self._arrivals = list(enumerate(interval.at_ns.tolist()))
        self.queue, self.sequence, self.tried, self.bound = interval.queue.tolist(), interval.sequence, 0, 0
        self.events: list[tuple[int, int, int, int]] = []
        self.refused: list[tuple[int, int]] = []

    def due_ns(self) -> int:
        return min([end[0] for end in self._ends] + [at for _, at in self._arrivals], default=NEVER)

    def late_ns(self) -> int:
        rules = self._interval.rules
        since = min((int(self._interval.pods.since_ns[k]) for k in self.queue), default=None)
        return (
            NEVER
            if since is None
            else ((since + rules.flush_after_ns) // rules.flush_period_ns + 1) * rules.flush_period_ns
        )

    def step(self, now_ns: int) -> bool:
        """Simulate one time step. Return False without applying it if another controller would have to react."""
        pods, free = self._interval.pods, self._free.copy()
        over = sorted(end for end in self._ends if end[0] == now_ns)
        events = [(now_ns, ENDED, row, node) for _, row, node in over]
        for _, row, node in over:
            free[:, node] += self._requests[row]
        arrivals = [k for k, at in self._arrivals if at == now_ns]
        events += [(now_ns, ADDED, int(pods.row[k]), -1) for k in arrivals]
        for number, k in enumerate(arrivals):
            pods.sequence[k] = self.sequence + number
        batch = arrivals + (self.queue if over else [])
        batch.sort(key=lambda k: (self._window(k, now_ns), -pods.priority[k], pods.sequence[k]))
        ends, refused = [], []
        for k in batch:
            node = self._decide(free, int(pods.row[k]))
            down = self._interval.rules.down
            if node < 0 and not pods.may_wait[k]:
                return False
            if node >= 0 and (not pods.may_bind[k] or (node < len(down) and down[node])):
                return False
            if node < 0:
                refused.append(k)
            else:
                events.append((now_ns, BOUND, int(pods.row[k]), node))
                ends.append((now_ns + int(pods.lifetime_ns[k]), int(pods.row[k]), node))
        self._free, self.tried, self.bound = free, self.tried + len(batch), self.bound + len(ends)
        self._ends = [end for end in self._ends if end not in over] + [
            e for e in ends if e[0] < self._interval.before_ns
        ]
        self._arrivals = [one for one in self._arrivals if one[1] > now_ns]
        self.sequence += len(arrivals)
        self.queue = refused if over else self.queue + refused
        for k in refused:
            pods.failures[k], pods.since_ns[k], pods.sequence[k] = pods.failures[k] + 1, now_ns, self.sequence
            self.sequence += 1
            self.refused += [(now_ns, k)] if pods.failures[k] == 1 else []
        self.events += events
        return True

    def _window(self, k: int, now_ns: int) -> int:
        pods, rules = self._interval.pods, self._interval.rules
        if pods.failures[k] == 0:
            return -1
        ends_ns = int(pods.since_ns[k]) + int(rules.backoff_ns[min(pods.failures[k], len(rules.backoff_ns) - 1)])
        over = ends_ns // rules.window_ns < now_ns // rules.window_ns
        return -1 if over or not rules.backs_off else ends_ns // rules.window_ns
