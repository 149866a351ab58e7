"""Descheduler controller, which periodically evicts pods so that they can be placed better."""

from collections import Counter
from collections.abc import Callable
from functools import partial

import numpy as np

from k8slab.application.disruption.descheduler_cycle import Cycle
from k8slab.application.disruption.descheduler_strategies import STRATEGIES
from k8slab.application.disruption.evictor import Evictor
from k8slab.application.runtime.calendar import Rank, Ticks
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import with_room
from k8slab.domain.disruption.descheduler_policy import DeschedulerPolicy, Strategy
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.ports import EVENT_TYPES, ClusterStatePort, EventSinkPort, UsagePort
from k8slab.domain.ports.state import is_terminating


class Descheduler:
    """Runs a cycle of its policy every period. Evictions go through the eviction API and respect budgets.

    is_daemon : maps pod rows to a mask of DaemonSet pods
    """

    name = "descheduler"
    rank: int = Rank.HEALING
    watches_pods = False
    watches_nodes = False

    _usage: UsagePort | None = None

    def __init__(
        self,
        state: ClusterStatePort,
        sink: EventSinkPort,
        evictor: Evictor,
        is_daemon: Callable[[Ints], Mask],
        policy: DeschedulerPolicy,
        *,
        period_ns: int = 300 * SECOND_NS,
        usage: UsagePort | None = None,
    ) -> None:
        self._usage = usage
        self._state = state
        self._sink = sink
        self._evictor = evictor
        self._is_daemon = is_daemon
        self._policy = policy
        self._ticks = Ticks(period_ns, period_ns)
        # By pod row, when the pod was created. `_record_creations` has read the journal up to the version `_seen`.
        self._seen = state.version
        self._created_ns: Ints = np.zeros(0, dtype=np.int64)
        # The evictions of the current cycle.
        self._per_node: Counter[int] = Counter()
        self._per_namespace: Counter[str] = Counter()

    def next_ns(self, now_ns: int) -> int | None:
        return self._ticks.next_ns

    def run_once(self, now_ns: int) -> None:
        self._ticks.take(now_ns)
        self.run_cycle(now_ns)

    def run_cycle(self, now_ns: int) -> int:
        """Run all strategies once, and return the number of evictions."""
        self._record_creations()
        self._per_node.clear()
        self._per_namespace.clear()
        cycle = Cycle(
            self._state,
            now_ns,
            self._policy.node_selector,
            created_ns=self._created_ns,
            is_daemon=self._is_daemon,
            has_budget=self._evictor.budgets.protects,
            usage=self._usage,
        )
        # With a single node, an evicted pod has no other node to go to.
        if np.count_nonzero(cycle.considered) >= 2:
            for strategy in self._policy.strategies:
                STRATEGIES[strategy.name](cycle, strategy, partial(self._evict, cycle, strategy))
        return int(np.count_nonzero(cycle.is_evicted))

    def _record_creations(self) -> None:
        record = self._state.record(self._seen)
        self._seen = self._state.version
        self._created_ns = with_room(self._created_ns, self._state.pod_count)
        added = record.event_type == EVENT_TYPES.index("POD_ADDED")
        self._created_ns[record.pod[added]] = record.at_ns[added]

    def _evict(self, cycle: Cycle, strategy: Strategy, pod: int) -> bool:
        """Evict a pod of the cycle unless a limit, `Cycle.passes_last_check` or a budget prevents it.

        Return whether the pod counts as evicted.
        """
        limits = self._policy.limits
        row = int(cycle.rows[pod])
        node = int(cycle.node[pod])
        namespace = cycle.namespace(pod)
        if (
            _at_limit(self._per_node.total(), limits.total)
            or _at_limit(self._per_node[node], limits.per_node)
            or _at_limit(self._per_namespace[namespace], limits.per_namespace)
        ):
            return False
        if not cycle.passes_last_check(pod, strategy.protections):
            return False
        # The API server accepts another eviction of a terminating pod. It changes nothing, but upstream counts it.
        if not (cycle.is_evicted[pod] or is_terminating(self._state, row)):
            if not self._evictor.evict(np.array([row]), strategy.name, cycle.now_ns)[0]:
                return False
            cycle.is_evicted[pod] = True
            self._sink.emit("descheduling", time_ns=cycle.now_ns, strategy=strategy.name, pod_row=row, node_row=node)
        self._per_node[node] += 1
        self._per_namespace[namespace] += 1
        return True


def _at_limit(count: int, limit: int | None) -> bool:
    return limit is not None and count >= limit
