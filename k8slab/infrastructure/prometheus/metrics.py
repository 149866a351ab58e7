"""The metrics of a scheduler and of an orchestrator. Names, labels and buckets are kube-scheduler's where it has them.

No label holds the name of a pod, node or Deployment, so the number of series does not depend on the cluster.
"""

import logging
from collections.abc import Iterator, Mapping
from typing import Final

lazy from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram
lazy from prometheus_client.core import GaugeMetricFamily, Metric

from k8slab.domain.models import ConsensusRole, PodPhase, SelfHealingEvent
from k8slab.errors import K8slabError
from k8slab.infrastructure.prometheus.status import ClusterStatus, ObservedOrchestrator, cluster_status

_LOG: Final = logging.getLogger("k8slab")
_RESULTS: Final = ("scheduled", "unschedulable", "error")
_QUEUES: Final = ("active", "backoff", "unschedulable", "gated")
_DURATION_BUCKETS_S: Final = tuple(0.001 * 2**power for power in range(15))
_VICTIM_BUCKETS: Final = tuple(2**power for power in range(7))
_HEALING_TYPES: Final = (
    "node_drain", "node_drained", "node_evacuation", "pod_end", "pod_evict", "pod_failure", "pod_preempt",
    "pod_refuse", "pod_restart", "other",
)  # fmt: skip
_PENDING: Final = "scheduler_pending_pods", "Pending pods, by queue."
_LEADING: Final = "leader_election_master_status", "1 if this process is the leader, and 0 otherwise."


class _AttemptMetrics:
    """Counts and times scheduling attempts, and counts preemptions."""

    def __init__(self, registry: CollectorRegistry, profile: str) -> None:
        labels = ["result", "profile"]
        counts = Counter("scheduler_schedule_attempts", "Attempts to schedule a pod.", labels, registry=registry)
        durations = Histogram(
            "scheduler_scheduling_attempt_duration_seconds",
            "Time for placement and binding.",
            labels,
            buckets=_DURATION_BUCKETS_S,
            registry=registry,
        )
        # Looking up labels costs more than recording. This also starts each series at 0, which rate() needs.
        self._by_result = {name: (counts.labels(name, profile), durations.labels(name, profile)) for name in _RESULTS}
        self._preemptions = Counter("scheduler_preemption_attempts", "Attempts to preempt.", registry=registry)
        self._victims = Histogram(
            "scheduler_preemption_victims", "Pods evicted per preemption.", buckets=_VICTIM_BUCKETS, registry=registry
        )

    def attempted_preemption(self) -> None:
        self._preemptions.inc()

    def preempted(self, victims: int) -> None:
        self._victims.observe(victims)

    def attempted(self, result: str, duration_s: float) -> None:
        count, duration = self._by_result[result]
        count.inc()
        duration.observe(duration_s)


class SchedulerMetrics(_AttemptMetrics):
    """The `SchedulerObserver` of `k8slab scheduler`. Its name is also that of its profile and its Lease."""

    def __init__(self, registry: CollectorRegistry, scheduler_name: str) -> None:
        super().__init__(registry, scheduler_name)
        pending = Gauge(*_PENDING, ["queue"], registry=registry)
        self._queues = [pending.labels(queue) for queue in _QUEUES]
        self._leading = Gauge(*_LEADING, ["name"], registry=registry).labels(scheduler_name)

    def queue_changed(self, active: int, backoff: int, unschedulable: int, gated: int) -> None:
        for gauge, size in zip(self._queues, (active, backoff, unschedulable, gated), strict=True):
            gauge.set(size)

    def leadership_changed(self, leading: bool) -> None:
        self._leading.set(leading)


class OrchestratorMetrics(_AttemptMetrics):
    """An `OrchestratorObserver` that counts events, and a collector that reads the gauges at each scrape."""

    def __init__(self, registry: CollectorRegistry, orchestrator: ObservedOrchestrator) -> None:
        super().__init__(registry, orchestrator.scheduler.policy.name)
        self._orchestrator = orchestrator
        self._unschedulable = 0
        labels = ["autoscaler", "direction"]
        self._scalings = Counter("k8slab_scaling_events", "Changes of a replica count.", labels, registry=registry)
        self._replicas = Counter("k8slab_scaled_replicas", "Replicas added or removed.", labels, registry=registry)
        for autoscaler in ("horizontal", "threshold"):
            for direction in ("up", "down"):
                self._scalings.labels(autoscaler, direction)
                self._replicas.labels(autoscaler, direction)
        healing = Counter("k8slab_healing_events", "Healing events, by type.", ["type"], registry=registry)
        self._healing = {event_type: healing.labels(event_type) for event_type in _HEALING_TYPES}
        registry.register(self)

    def retried_pending(self, unschedulable: int) -> None:
        self._unschedulable = unschedulable

    def scaled(self, autoscaler: str, change: int) -> None:
        direction = "up" if change > 0 else "down"
        self._scalings.labels(autoscaler, direction).inc()
        self._replicas.labels(autoscaler, direction).inc(abs(change))

    def healed(self, event: SelfHealingEvent) -> None:
        self._healing.get(event.event_type, self._healing["other"]).inc()

    def collect(self) -> Iterator[Metric]:
        yield from self._consensus_gauges()
        try:
            status = cluster_status(self._orchestrator)
        except K8slabError as error:
            # The other metrics matter most while the database is down.
            _LOG.warning("the metrics of pods and nodes are omitted: %s", error)
            status = None
        yield GaugeMetricFamily("k8slab_storage_up", "1 if pods and nodes could be read.", int(status is not None))
        if status is not None:
            yield from self._cluster_gauges(status)

    def _consensus_gauges(self) -> Iterator[Metric]:
        consensus = self._orchestrator.consensus
        role, term = consensus.standing
        yield _gauge(*_LEADING, "name", {"k8slab": role is ConsensusRole.LEADER})
        yield GaugeMetricFamily("k8slab_consensus_term", "The current term.", term)
        yield GaugeMetricFamily("k8slab_consensus_has_leader", "1 if a leader is known.", int(bool(consensus.leader)))
        # Only Raft members hold a log.
        indices = getattr(consensus, "log_indices", None)
        if indices is not None:
            yield _gauge("k8slab_consensus_log_index", "Positions in this member's log.", "position", indices)

    def _cluster_gauges(self, status: ClusterStatus) -> Iterator[Metric]:
        pending = status.pods[PodPhase.PENDING]
        unschedulable = min(self._unschedulable, pending)
        sizes = {**dict.fromkeys(_QUEUES, 0), "active": pending - unschedulable, "unschedulable": unschedulable}
        yield _gauge(*_PENDING, "queue", sizes)
        yield _gauge("k8slab_pods", "Pods, by phase.", "phase", {key.value: n for key, n in status.pods.items()})
        yield _gauge("k8slab_nodes", "Nodes, by state.", "state", {key.value: n for key, n in status.nodes.items()})
        yield _gauge("k8slab_cpu_cores", "CPU of all nodes.", "amount", status.cpu_cores)
        yield _gauge("k8slab_memory_bytes", "Memory of all nodes.", "amount", status.memory_bytes)


def _gauge(name: str, description: str, label: str, values: Mapping[str, float]) -> Metric:
    family = GaugeMetricFamily(name, description, labels=[label])
    for label_value, value in values.items():
        family.add_metric([label_value], float(value))
    return family
