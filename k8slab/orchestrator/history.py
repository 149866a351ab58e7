"""What one orchestrator has observed over time. It is neither stored nor replicated, and its length is bounded."""

from collections import deque
from collections.abc import Mapping
from typing import Any, Final

from k8slab.orchestrator.services import Services
from k8slab.orchestrator.statistics import cluster_counts, replica_counts

CHANGES_KEPT: Final = 10_000
_Values = Mapping[str, tuple[int, ...]]


class History:
    """Records a row whenever a value differs from that of the previous observation.

    cluster  : (time, running, pending and ready pods, ready and failed nodes, `ClusterCounts.requested`)
    replicas : (time, workload, the fields of `ReplicaCounts`)
    loads    : (time, workload, mCPU)
    roles    : (time, role, term, leader)
    until_ns : the time of the last sample
    """

    def __init__(self, services: Services) -> None:
        self._services = services
        self._clock = services.options.clock
        self.cluster: deque[tuple[Any, ...]] = deque(maxlen=CHANGES_KEPT)
        self.replicas: deque[tuple[Any, ...]] = deque(maxlen=CHANGES_KEPT)
        self.loads: deque[tuple[Any, ...]] = deque(maxlen=CHANGES_KEPT)
        self.roles = RoleHistory(services)
        self.until_ns = self._clock.now()
        self._replicas: _Values = {}
        self._loads: _Values = {}

    def sample(self) -> None:
        """Observe the cluster now."""
        services = self._services
        self.roles.observe()
        with services.read_lock():
            self.until_ns = now_ns = self._clock.now()
            counts = cluster_counts(services)
            pods = counts.pods_running, counts.pods_pending, counts.pods_ready
            values = *pods, counts.nodes_ready, counts.nodes_failed, counts.requested
            if not self.cluster or self.cluster[-1][1:] != values:
                self.cluster.append((now_ns, *values))
            self._replicas = self._record(self.replicas, self._replicas, replica_counts(services))
            if services.deployment_names():
                loads = {name: (load.at(now_ns),) for name, load in services.live.loads.export().items()}
                self._loads = self._record(self.loads, self._loads, loads)

    def _record(self, rows: deque[tuple[Any, ...]], before: _Values, now: _Values) -> _Values:
        """Add a row for each workload whose values have changed, with zeros if it is gone. Return `now`."""
        gone = {name: (0,) * len(values) for name, values in before.items()}
        for name, values in {**gone, **now}.items():
            if values != before.get(name):
                rows.append((self.until_ns, name, *values))
        return now


class RoleHistory:
    """The changes of a member's role, its term and the leader that it knows."""

    def __init__(self, services: Services) -> None:
        self._consensus = services.consensus
        self._clock = services.options.clock
        self.rows: deque[tuple[int, str, int, str]] = deque(maxlen=CHANGES_KEPT)

    def observe(self) -> None:
        """Record the current values if they have changed."""
        role, term = self._consensus.standing
        values = role.value, term, self._consensus.leader
        if not self.rows or self.rows[-1][1:] != values:
            self.rows.append((self._clock.now(), *values))
