"""The orchestrator, which wires the services, repositories and clock together.

Optional features (controllers, quotas and replication) are imported on first use, so that they do not delay scheduling
the first pod.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from copy import deepcopy
from functools import partial
from math import fsum
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final, cast

from k8slab._aliases import alias_of
from k8slab.application.disruption.budgets import Budget
from k8slab.application.health.monitor import HealthMonitor
from k8slab.application.health.self_healer import EVENTS_KEPT, SelfHealer
from k8slab.application.pod_autoscaling.auto_scaler import AutoScaler
from k8slab.application.raft.commands import COMMAND_KEY, CommandLog
from k8slab.application.raft.consensus_manager import (
    ELECTION_TICKS,
    ELECTION_TIMEOUT_S,
    SNAPSHOT_EVERY,
    ConsensusManager,
)
from k8slab.application.runtime.background import BackgroundLoop
from k8slab.application.runtime.control_loop import ControlLoop
from k8slab.application.runtime.ledger import lock_of, state_of, unchanged_on_error, update
from k8slab.application.scheduling.pod_scheduler import LEAST_USED, PodScheduler
from k8slab.application.storage.arguments import open_cache
from k8slab.domain.disruption.budgets import parse_budget_spec
from k8slab.domain.instants import SECOND_NS, from_ns
from k8slab.domain.models import (
    AutoScalingConfig,
    ConsensusRole,
    Node,
    NodeState,
    Pod,
    PodPhase,
    RaftState,
    SelfHealingEvent,
)
from k8slab.domain.object_store import StoreError, VersionConflict
from k8slab.domain.ports import (
    ClockPort,
    ControllerPort,
    HealthSourcePort,
    NodeRepositoryPort,
    PodRepositoryPort,
    TimePort,
)
from k8slab.domain.raft import LogStorePort, NetworkPort, RaftConfig
from k8slab.domain.raft.errors import NotLeader
from k8slab.errors import InputError, StateConflict
from k8slab.infrastructure.clocks import WallClock
from k8slab.infrastructure.compaction import Compactor
from k8slab.infrastructure.health import ReportedHealth
from k8slab.infrastructure.in_memory_node_repository import InMemoryNodeRepository
from k8slab.infrastructure.in_memory_pod_repository import InMemoryPodRepository
from k8slab.infrastructure.reported_metrics import ReportedMetrics
from k8slab.policies import Policy
from k8slab.state import ClusterState

if TYPE_CHECKING:
    from k8slab.application.admission.controller import NamespaceRules
    from k8slab.application.admission.namespaces import Namespace
    from k8slab.application.admission.repository import AdmittingPodRepository
    from k8slab.application.custom_controllers.live import LiveControllers
    from k8slab.application.custom_controllers.protocol import Controller
    from k8slab.application.runtime.live_cluster import LiveCluster
    from k8slab.application.storage.durable import DurableCluster
    from k8slab.application.storage.healing import HealingArguments
    from k8slab.domain.admission.quota import ResourceQuota
    from k8slab.domain.health.detectors import FailureDetector
    from k8slab.domain.health.probe_times import Probes
    from k8slab.domain.pod_autoscaling.horizontal.reconcile import Condition
    from k8slab.domain.pod_autoscaling.horizontal.values import HorizontalPodAutoscaler
    from k8slab.domain.ports.observers import OrchestratorObserver
    from k8slab.domain.ports.storage import ClusterCachePort, ElectionPort, StoragePort
    from k8slab.infrastructure.reported_heartbeats import ReportedHeartbeats

OWN_NODES: Final = {"node-1": "zone-2", "node-2": "zone-3", "node-3": "zone-1"}
INTERVAL_S: Final = 5.0


class KubernetesOrchestrator:
    """A small in-process cluster with scheduling, autoscaling, self-healing and a Raft log.

    Unless `nodes` already contains nodes, the cluster starts with three ready nodes, node-1 to node-3, which send
    heartbeats automatically. Failed pods are healed, failed nodes are evacuated, and pending pods are placed at the
    next step.

    All methods are thread-safe. Calling `close`, or leaving a ``with`` block, stops the background threads. The
    orchestrator remains usable afterwards.

    Parameters
    ----------
    node_id : str, default "node-1"
        The Raft member ID of this orchestrator.
    pods : PodRepositoryPort, optional
        The pod repository. The default is in memory and shares one state with the default node repository.
    nodes : NodeRepositoryPort, optional
        The node repository. The default is in memory.
    clock : ClockPort, optional
        The default is the wall clock. With another clock, no thread starts by default: advance the clock and call
        `step`.
    health : HealthSourcePort, optional
        The source of failures and heartbeats. The default is a `ReportedHealth`. Use `FaultModel` to inject random
        failures.
    policy : str or Policy, default "least-used"
        The scheduling policy; see `PodScheduler`. A preempting policy, such as "kube-default", evicts lower-priority
        pods for an unschedulable pod, as in a simulation. Victims get a 30 s grace period, and disruption budgets are
        respected where possible. Preemption requires repositories that share one state.
    background : bool, optional
        Whether a daemon thread runs the checks every 5 s, and other controllers when they are due. The default is True
        unless `clock` is passed.
    budgets : iterable of Budget, optional
        Disruption budgets for drains and evictions, like those of `protect`.
    namespaces : iterable of Namespace, optional
        Quotas and limit ranges, as in a simulation. A rejected pod raises AdmissionRefused, which reports the usage and
        the limit. Deployments create as many pods as are admitted. Requires repositories that share one state.
    priority_classes : mapping of str to int, optional
        Priority values by class name, for quotas with the PriorityClass scope.
    peers : iterable of str, optional
        The IDs of the other members of a Raft cluster of orchestrators. The default is none.
    network : NetworkPort, optional
        The transport between members, such as `LocalNetwork` within one process. Required with `peers`.
    store : LogStorePort, optional
        Storage for this member's Raft log. The default is in memory. A member with the store, ID and peers of a crashed
        member resumes from its state. Without peers, only the log is recovered, because pods and nodes are in the
        repositories.
    snapshot_every : int, default 10000
        The number of log entries after which a snapshot is taken and the log is compacted.
    compact : bool, optional
        Whether to drop deleted pods and the state's journal periodically, so that memory levels off. This renumbers the
        state's pod rows. By default it is on unless you pass repositories or add a `ControllerPort`, because your code
        may then store rows. Pass True if it does not.
    storage : SqlStorage, optional
        Keeps the cluster and the state of its controllers in a database, which other orchestrators may share. Each call
        is then one transaction, and can raise `StoreError`. The other arguments are not stored, except `budgets`.
    consensus : RedisConsensus, optional
        Elects one leader among the orchestrators of a `storage`. The others serve reads and raise NotLeader for writes.

    Attributes
    ----------
    pods : PodRepositoryPort
        The pod repository.
    nodes : NodeRepositoryPort
        The node repository.
    clock : ClockPort
        The time source.
    health : HealthSourcePort
        The source of failures and heartbeats.
    metrics : ReportedMetrics or None
        Receives usage reports for `autoscale`. None if the repositories do not share one state.
    scheduler : PodScheduler
        Places pods.
    autoscaler : AutoScaler
        Applies the threshold rule.
    monitor : HealthMonitor
        Detects failures.
    healer : SelfHealer
        Heals failed pods and evacuates failed nodes.
    consensus : ConsensusManager or RedisConsensus
        This member's Raft node, or the `consensus` argument.

    Raises
    ------
    InputError
        If `peers` is combined with repositories or lacks a `network`, if `storage` is combined with either,
        if `consensus` lacks a `storage`, or if a feature needs a shared state.

    Notes
    -----
    With peers, each change to the cluster, such as a binding, scaling step or restart, is a replicated command. The
    leader proposes it, Raft commits it and every member applies it, so all members hold the same pods and nodes.
    Followers serve reads, which may be stale, and raise NotLeader for writes. If the leader fails, another member takes
    over in 5 to 10 s. With ``background=False``, call `step` on every member to drive the cluster; it never blocks.

    Active drains, backoffs and node taints are replicated too, so a new leader continues them. Every `snapshot_every`
    entries, each member takes a snapshot and keeps only the log from about that point. A restarted or lagging member
    starts from a snapshot.

    Examples
    --------
    >>> with KubernetesOrchestrator() as orchestrator:
    ...     pod = Pod("web-1", "web-1", "default", "", PodPhase.PENDING, "nginx:1.27")
    ...     orchestrator.schedule_pod(pod), pod.node_id
    (True, 'node-1')
    """

    fail_probes = alias_of("report_ill")
    pass_probes = alias_of("report_well")
    is_leader = alias_of("leads")

    def __init__(
        self,
        node_id: str = "node-1",
        *,
        pods: PodRepositoryPort | None = None,
        nodes: NodeRepositoryPort | None = None,
        clock: ClockPort | None = None,
        health: HealthSourcePort | None = None,
        policy: str | Policy = LEAST_USED,
        background: bool | None = None,
        budgets: Iterable[Budget] = (),
        namespaces: Iterable[Namespace] = (),
        priority_classes: Mapping[str, int] | None = None,
        peers: Iterable[str] = (),
        network: NetworkPort | None = None,
        store: LogStorePort | None = None,
        snapshot_every: int = SNAPSHOT_EVERY,
        compact: bool | None = None,
        storage: StoragePort | None = None,
        consensus: ElectionPort | None = None,
    ) -> None:
        self.clock: ClockPort = clock if clock is not None else WallClock()
        in_background = background if background is not None else clock is None
        peers = sorted(peer for peer in peers if peer != node_id)
        self._intents = CommandLog(self.clock) if peers else None
        self._has_remote_peers = bool(getattr(network, "delivers_in_background", False))
        self._durable: DurableCluster | None = None
        cache = open_cache(storage, consensus, pods, nodes, peers, store, self.clock)
        self.pods, self.nodes = (
            _repositories(pods, nodes, self.clock, self._intents) if cache is None else (cache.pods, cache.nodes)
        )
        rules = _namespace_rules(namespaces, priority_classes or {})
        admitted_pods = self._admitted_pods = _with_admission(self.pods, self.clock) if rules else None
        self.pods = self.pods if admitted_pods is None else admitted_pods
        self.health: HealthSourcePort = (
            health if health is not None else ReportedHealth(OWN_NODES, None if self._intents is None else self.clock)
        )
        self.scheduler = PodScheduler(self.pods, self.nodes, policy=policy)
        self._event_clock: TimePort = self.clock if self._intents is None else self._intents
        self.autoscaler = AutoScaler(self.pods, self.nodes, clock=self._event_clock)
        self.healer = SelfHealer(self.pods, self.nodes, clock=self._event_clock, budgets=budgets)
        self.monitor = HealthMonitor(
            self.pods,
            self.nodes,
            on_pod_failure=self._replicated("heal_failed_pod", self.healer.heal_failed_pod),
            on_node_failure=self._replicated("evacuate_node", self.healer.evacuate_node),
            health=self.health,
            clock=self.clock,
        )
        self._raft = _consensus_manager(node_id, peers, network, store, self.clock, self._intents, snapshot_every)
        self.consensus: ConsensusManager | ElectionPort = self._raft if consensus is None else consensus
        shared = state_of(self.nodes)
        self._state = shared if shared is not None and shared is state_of(self.pods) else None
        self._control = ControlLoop(
            self.monitor, self.autoscaler, self.scheduler, self.consensus, clock=self.clock,
            interval_s=INTERVAL_S, lock=self._state.lock if self._state is not None else None,
        )  # fmt: skip
        if self.healer.draining is not None:
            self._control.add(self.healer.draining.evictor)
        self._live: LiveCluster | None = None
        self._custom: LiveControllers | None = None
        self._heartbeats: ReportedHeartbeats | None = None
        self._healing: HealingArguments | None = None
        self._compact = compact
        self._state_is_private = cache is not None or (pods is None and nodes is None)
        self._compactor: Compactor | None = None
        if isinstance(self._state, ClusterState) and self.healer.draining is not None:
            self._compactor = Compactor(self._state, self._intents)
            self._compactor.register(self.healer.draining)
        elif compact:
            raise InputError("compact=True requires pod and node repositories that share one ClusterState")
        self.metrics = ReportedMetrics(self._state, self.clock) if self._state is not None else None
        self._loop = BackgroundLoop(self._run_due, INTERVAL_S, "k8slab-control")
        if admitted_pods is not None:
            admitted_pods.admission = self._controllers.enable_admission(
                rules, priority_classes or {}, admitted_pods.limits_of
            )
        scores = [score.name for profile in self.scheduler.policy.profiles for score, _ in profile.scores]
        if "PodTopologySpread" in scores and self._state is not None:
            self._controllers.enable_default_spread()
        if self.scheduler.policy.post_filter is not None and self._state is not None:
            self.scheduler.preemption = self._controllers.enable_preemption(self.scheduler.policy)
        if cache is not None:
            self._open_storage(cache, consensus, node_id)
        elif self._intents is None:
            self._add_default_nodes()
            self.consensus.start_consensus_protocol()
        else:
            self._join(self._intents, network, in_background)
        if in_background:
            self._loop.start()

    def __repr__(self) -> str:
        try:
            nodes, pods = self.nodes.list_nodes(), self.pods.list_pods()
        except StoreError as error:
            return f"<KubernetesOrchestrator: {error}>"
        ready, running = (
            sum(node.state is NodeState.READY for node in nodes),
            sum(pod.phase is PodPhase.RUNNING for pod in pods),
        )
        return f"<KubernetesOrchestrator: {ready} of {len(nodes)} nodes ready, {running} of {len(pods)} pods running>"

    # -- pods and nodes --------------------------------------------------------

    def schedule_pod(self, pod: Pod) -> bool:
        """Bind a pod to the best node that it fits on.

        Parameters
        ----------
        pod : Pod
            The pod. It is updated in place with its node, its phase and any defaults from a limit range.

        Returns
        -------
        bool
            Whether the pod was bound. If no node fits, nothing changes, unless the policy preempts other pods. The pod
            is then stored as pending, and is bound by the first step after the victims have terminated.

        Raises
        ------
        AdmissionRefused
            If the pod violates a quota or limit range of its namespace.
        """
        if self._durable is not None and (lock := self._durable.optimistic_lock()) is not None:
            with suppress(VersionConflict):
                return self._schedule_pod(pod, lock)
        return self._schedule_pod(pod, self._acting())

    def _schedule_pod(self, pod: Pod, lock: AbstractContextManager[Any]) -> bool:
        with unchanged_on_error(pod), lock:
            self._compact_if_due()
            if self._admitted_pods is None:
                return self.scheduler.schedule_pod(pod)
            defaulted = self._admitted_pods.admit(pod)
            placed = self.scheduler.schedule_pod(defaulted)
            if defaulted is not pod and (placed or self.pods.get_pod(pod.pod_id) is not None):
                update(pod, defaulted)
            return placed

    def get_pod_status(self, pod_id: str) -> Pod | None:
        """Look up a pod.

        Parameters
        ----------
        pod_id : str
            The ID of the pod.

        Returns
        -------
        Pod or None
            A snapshot of the pod, or None if it does not exist.
        """
        self._catch_up()
        return self.pods.get_pod(pod_id)

    def get_node_status(self, node_id: str) -> Node | None:
        """Look up a node.

        Parameters
        ----------
        node_id : str
            The ID of the node.

        Returns
        -------
        Node or None
            A snapshot of the node, or None if it does not exist.
        """
        self._catch_up()
        return self.nodes.get_node(node_id)

    # -- scaling and healing -----------------------------------------------------

    def configure_autoscaling(self, config: AutoScalingConfig) -> None:
        """Start scaling a deployment with the threshold rule.

        Parameters
        ----------
        config : AutoScalingConfig
            The deployment, replica bounds, targets and cooldowns.

        Raises
        ------
        InputError
            If `min_replicas` is above `max_replicas`.
        """
        with self._acting():
            self._replicated("configure_autoscaling", self.autoscaler.configure_autoscaling)(config)

    def check_autoscaling(self) -> None:
        """Apply the threshold rule once to each configured deployment, then place pending pods."""
        with self._acting():
            self.autoscaler.check_autoscaling()
            self.scheduler.schedule_pending()

    def drain_node(self, node_id: str) -> bool:
        """Cordon a node and evict its pods as the disruption budgets allow. Each `step` continues the drain.

        Parameters
        ----------
        node_id : str
            The ID of the node.

        Returns
        -------
        bool
            False if the node does not exist.

        Raises
        ------
        InputError
            If the repositories do not share one state.
        """
        with self._acting():
            node = self.nodes.get_node(node_id)
            if node is None:
                return False
            self.healer.drain_node(node)
        self._loop.wake()
        return True

    def get_healing_events(self, limit: int = 100) -> list[SelfHealingEvent]:
        """Return the most recent healing events.

        Parameters
        ----------
        limit : int, default 100
            The maximum number of events.

        Returns
        -------
        list of SelfHealingEvent
            The events, oldest first.
        """
        self._catch_up()
        with self._reading():
            return self.healer.get_healing_events(limit)

    # -- controllers shared with simulations ---------------------------------------

    def deploy(self, name: str, template: Pod, replicas: int = 1) -> None:
        """Create a Deployment, whose pods are named NAME-0, NAME-1, ... and are replaced when lost.

        Parameters
        ----------
        name : str
            The name of the Deployment.
        template : Pod
            The template for its pods.
        replicas : int, default 1
            The number of pods.

        Raises
        ------
        InputError
            If the name is taken, or if the repositories do not share one state.
        """
        with self._acting():
            self._controllers.deploy(name, template, replicas)
        self._loop.wake()

    def scale(self, name: str, replicas: int) -> None:
        """Set the replica count of a Deployment.

        Parameters
        ----------
        name : str
            The name of the Deployment.
        replicas : int
            The number of pods.

        Raises
        ------
        UnknownName
            If the Deployment does not exist. The message suggests the closest name.
        """
        with self._acting():
            self._controllers.scale(name, replicas)
        self._loop.wake()

    def autoscale(self, name: str, hpa: HorizontalPodAutoscaler | None) -> None:
        """Scale a Deployment every 15 s with a HorizontalPodAutoscaler, based on reported metrics.

        Report each pod's usage about every 30 s, in cores and MiB, with ``orchestrator.metrics.report_usage("web-0",
        cpu=0.4, memory=256)``. `autoscaler_conditions` returns the autoscaler's status.

        Parameters
        ----------
        name : str
            The name of the Deployment.
        hpa : HorizontalPodAutoscaler or None
            Replaces any previous autoscaler. None stops autoscaling and keeps the current replica count.

        Raises
        ------
        UnknownName
            If the Deployment does not exist.

        Examples
        --------
        >>> from k8slab import Pod, PodPhase
        >>> from k8slab.simulation import HorizontalAutoscaler
        >>> with KubernetesOrchestrator() as orchestrator:
        ...     web = Pod("web", "web", "default", "", PodPhase.PENDING, "nginx:1.27", cpu_request=0.5)
        ...     orchestrator.deploy("web", web, replicas=2)
        ...     orchestrator.autoscale("web", HorizontalAutoscaler("web", 2, 8).hpa())
        """
        with self._acting():
            self._controllers.autoscale(name, hpa)
        self._loop.wake()

    def autoscaler_conditions(self, name: str) -> dict[str, Condition]:
        """Return the status conditions of a Deployment's autoscaler after its last sync.

        Parameters
        ----------
        name : str
            The name of the Deployment.

        Returns
        -------
        dict of str to Condition
            AbleToScale, ScalingActive and ScalingLimited, where set.

        Raises
        ------
        UnknownName
            If the Deployment has no autoscaler.
        """
        return self._controllers.conditions(name)

    def protect(
        self,
        name: str,
        deployment: str,
        *,
        min_available: int | str | None = None,
        max_unavailable: int | str | None = None,
    ) -> None:
        """Add a disruption budget that limits evictions and drains of a Deployment's pods.

        Parameters
        ----------
        name : str
            The name of the budget.
        deployment : str
            The name of the Deployment.
        min_available, max_unavailable : int or str, optional
            A number of pods such as 3, or a percentage such as "80%". Pass exactly one of the two.

        Raises
        ------
        InputError
            If both or neither of the limits are passed.
        """
        if (min_available is None) == (max_unavailable is None):
            raise InputError(f"budget {name!r}: expected exactly one of min_available and max_unavailable")
        budget = Budget(name, parse_budget_spec(min_available, max_unavailable), workload=deployment)
        with self._acting():
            self._controllers.protect(budget)

    def heal_as_kubernetes(
        self,
        *,
        detector: FailureDetector | None = None,
        probes: Mapping[str, Probes] | None = None,
        move_after: int | None = None,
    ) -> None:
        """Replace the basic healing rules with those of Kubernetes.

        A node that is silent for 50 s becomes Unknown, and its pods become unready. It is tainted at its zone's rate
        limit, and its pods are evicted when their tolerations expire, by default after 300 s. A failed container is
        restarted on its node with a backoff from 10 s to 5 min. Heartbeats and failures come from `health`.

        With peers, this applies to all members. The leader monitors health and replicates its decisions. A new leader
        restarts the heartbeat timeouts, but keeps the taints, eviction deadlines and backoffs.

        Parameters
        ----------
        detector : FailureDetector, optional
            The node failure detector. The default is the lease monitor of Kubernetes.
        probes : mapping of str to Probes, optional
            Container probes by Deployment name. Use `fail_probes` to make a pod fail them.
        move_after : int, optional
            Reschedule a pod after this many restarts on one node. The default is never.

        Raises
        ------
        UnknownName
            If `probes` names a Deployment that does not exist.
        StateConflict
            If this method has already been called. Settings that came from `storage` are replaced instead.
        """
        from k8slab.domain.health.detectors import LeaseMonitor

        chosen = detector if detector is not None else LeaseMonitor()
        enable = self._enable_healing if self._durable is None else self._durable.healing.configure
        with self._acting():
            self._replicated("heal_as_kubernetes", enable)(chosen, dict(probes or {}), move_after)
        self._loop.wake()

    def _enable_healing(self, detector: FailureDetector, probes: Mapping[str, Probes], move_after: int | None) -> None:
        from k8slab.infrastructure.reported_heartbeats import ReportedHeartbeats

        live, state = self._controllers, self._state
        assert state is not None, "controllers without a state"
        heartbeats = ReportedHeartbeats(state, self.nodes, self.health, detector, self._event_clock.now())
        period_ns = round(INTERVAL_S * SECOND_NS)
        live.enable_health_controllers(
            self.pods, self.health, heartbeats, type(detector).__name__, probes, move_after, period_ns
        )
        self._heartbeats, self._healing = heartbeats, (detector, probes, move_after)

    def _restore_healing(self, healing: HealingArguments | None) -> None:
        if healing is not None and self._healing is None:
            self._enable_healing(*healing)

    def quotas(self, namespace: str) -> tuple[ResourceQuota, ...]:
        """Return the resource quotas of a namespace.

        Parameters
        ----------
        namespace : str
            The name of the namespace.

        Returns
        -------
        tuple of ResourceQuota
            The quotas with their current usage.

        Raises
        ------
        InputError
            If the orchestrator was created without `namespaces`.
        UnknownName
            If the namespace has no rules.
        """
        if self._admitted_pods is None or self._admitted_pods.admission is None:
            raise InputError("no quotas: this orchestrator was created without namespaces")
        self._catch_up()
        with self._admitted_pods.state.lock:
            return self._admitted_pods.admission.quotas(namespace)

    def report_ill(self, pod_id: str) -> None:
        """Make a pod fail all its probes until it restarts or `pass_probes` is called.

        Parameters
        ----------
        pod_id : str
            The ID of the pod.

        Raises
        ------
        StateConflict
            If `heal_as_kubernetes` has not been called.
        UnknownName
            If the pod does not exist.
        """
        with self._acting():
            self._controllers.report_ill(pod_id)
        self._loop.wake()

    def report_well(self, pod_id: str) -> None:
        """Make a pod pass its probes again.

        Parameters
        ----------
        pod_id : str
            The ID of the pod.

        Raises
        ------
        StateConflict
            If `heal_as_kubernetes` has not been called.
        UnknownName
            If the pod does not exist.
        """
        with self._acting():
            self._controllers.report_well(pod_id)
        self._loop.wake()

    def controller_rows(self, table: str) -> list[dict[str, Any]]:
        """Return the last 1,000 rows that controllers emitted to a table.

        Parameters
        ----------
        table : str
            A table name, such as "scaling", "healing", "health" or "events".

        Returns
        -------
        list of dict
            The rows, oldest first. The keys are the columns of the simulation frame with the same name, and times are
            in nanoseconds.

        Raises
        ------
        UnknownName
            If the table does not exist.
        """
        self._catch_up()
        return self._controllers.rows.recent(table)

    def evict(self, pod_id: str, reason: str = "eviction") -> bool:
        """Evict a pod with a 30 s grace period.

        A Deployment's pod is replaced immediately. Any other pod becomes pending again.

        Parameters
        ----------
        pod_id : str
            The ID of the pod.
        reason : str, default "eviction"
            The reason to record.

        Returns
        -------
        bool
            False if a disruption budget currently forbids the eviction.

        Raises
        ------
        UnknownName
            If the pod does not exist.
        """
        with self._acting():
            admitted = self._controllers.evict(pod_id, reason)
        self._loop.wake()
        return admitted

    def drain(self, node_id: str, reason: str = "maintenance") -> None:
        """Cordon a node and evict its pods, retrying every 5 s until the disruption budgets have allowed all.

        Parameters
        ----------
        node_id : str
            The ID of the node.
        reason : str, default "maintenance"
            The reason to record.

        Raises
        ------
        UnknownName
            If the node does not exist.
        """
        with self._acting():
            self._controllers.drain(node_id, reason)
        self._loop.wake()

    def uncordon(self, node_id: str) -> None:
        """Make a node schedulable again, and cancel any drain.

        Parameters
        ----------
        node_id : str
            The ID of the node.

        Raises
        ------
        UnknownName
            If the node does not exist.
        """
        with self._acting():
            self._controllers.uncordon(node_id)

    def add_controller(self, controller: Controller | ControllerPort) -> None:
        """Run a custom controller on the same calendar, and in the same thread, as the built-in ones.

        With peers, add a controller to every member. Only the leader calls it. Its actions are replicated, but its
        attributes are not.

        Parameters
        ----------
        controller : Controller or ControllerPort
            An object with a `reconcile` method, as for ``Simulation(controllers=[...])``; see
            `k8slab.simulation.Controller`. It is not copied. An object with `next_ns` and `run_once` is run directly
            as a `ControllerPort`.

        Raises
        ------
        InputError
            If it follows neither protocol, or if it is a `Controller` and the repositories do not share one state.
        StateConflict
            If its name is taken.
        """
        if hasattr(controller, "run_once"):
            self._state_is_private = False
            self._control.add(cast("ControllerPort", controller))
        else:
            with lock_of(self.nodes):
                self._custom_controllers().add(controller, self.clock.now())
        self._loop.wake()

    def _custom_controllers(self) -> LiveControllers:
        if self._custom is None:
            from k8slab.application.custom_controllers.live import LiveControllers

            live = self._controllers
            assert self._state is not None
            assert self.metrics is not None
            on_join = self.health.start_heartbeats if isinstance(self.health, ReportedHealth) else lambda node_id: None
            self._custom = LiveControllers(
                self._state, self.nodes, self.metrics, live, self._control, on_join, lambda: self.leads
            )
            if self._compactor is not None:
                self._compactor.register(self._custom)
        return self._custom

    @property
    def _controllers(self) -> LiveCluster:
        if self._durable is not None:
            return self._durable.live
        # Under the state's lock, so that a compaction cannot miss controllers that are being created.
        with lock_of(self.nodes):
            if self._live is None:
                draining = self.healer.draining
                if self._state is None or self.metrics is None or draining is None:
                    raise InputError(
                        "deployments, autoscalers and budgets require repositories that share one state: "
                        "pass InMemoryPodRepository(state) and InMemoryNodeRepository(state), or neither"
                    )
                from k8slab.application.runtime.live_cluster import LiveCluster

                self._live = LiveCluster(
                    self._state, self.metrics, self._control, self._event_clock, draining, self._intents
                )
                if self._compactor is not None:
                    self._compactor.register(self._live)
            return self._live

    # -- consensus ---------------------------------------------------------------

    def get_raft_state(self) -> RaftState:
        """Return a snapshot of this member's Raft state. A member without peers is always the leader."""
        return self.consensus.get_raft_state()

    def append_log_entry(self, entry: dict[str, Any]) -> bool:
        """Append an entry to the Raft log. On a network between processes, also wait until it is committed.

        Parameters
        ----------
        entry : dict
            The entry to append.

        Returns
        -------
        bool
            False if this member is not the leader.

        Raises
        ------
        InputError
            If there are peers and the entry has the key "intent", which is reserved for replicated commands.
        NotCommitted
            If the commit was not confirmed in time. The entry may still be committed.
        """
        if self._intents is not None and COMMAND_KEY in entry:
            raise InputError(f"the entry key {COMMAND_KEY!r} is reserved for replicated commands; use another key")
        if self._intents is not None and self._has_remote_peers:
            return self._intents.commit_entry(entry)
        return self.consensus.append_log_entry(entry)

    # -- replication -------------------------------------------------------------

    @property
    def leads(self) -> bool:
        """Whether this member is currently the Raft leader."""
        return self.consensus.standing[0] is ConsensusRole.LEADER

    def _join(self, intents: CommandLog, network: NetworkPort | None, in_background: bool) -> None:
        """Join a Raft cluster, whose log then determines the state."""
        self.healer.join(intents)
        self.autoscaler.join(intents)
        assert self._controllers is not None
        intents.register("heal_as_kubernetes", self._enable_healing)
        intents.keep("healing", lambda: deepcopy(self._healing), self._restore_healing)
        assert self._state is not None
        assert network is not None
        # Without threads, delivery is synchronous, so waiting for a missing reply cannot help.
        wait_s = INTERVAL_S if in_background or self._has_remote_peers else 0.0
        intents.connect(self._raft, self._state.lock, self._take_over, wait_s)
        self._raft.join(network)
        if in_background:
            self.consensus.start_consensus_protocol()

    def _take_over(self) -> None:
        """Resume after becoming the leader. Only the previous leader's committed decisions are known."""
        self._add_default_nodes()
        self._controllers.take_over()
        if self._custom is not None:
            self._custom.take_over()
        self.autoscaler.hold()
        if self._heartbeats is not None:
            self._heartbeats.reset()
        for node in self.nodes.list_nodes():
            if node.state is NodeState.NOT_READY:
                # The previous leader may have detected the failure without evacuating the node.
                self._replicated("evacuate_node", self.healer.evacuate_node)(node)

    def _replicated(self, command: str, act: Callable[..., None]) -> Callable[..., None]:
        """Return `act`, or with peers, a function that replicates the named command to all members."""
        return act if self._intents is None else partial(self._intents.decide, command)

    def _acting(self) -> AbstractContextManager[None]:
        coordinator = self._intents or self._durable
        return nullcontext() if coordinator is None else coordinator.acting()

    def _reading(self) -> AbstractContextManager[Any]:
        return nullcontext() if self._state is None else self._state.lock

    def _catch_up(self) -> None:
        if self._intents is not None:
            self._intents.catch_up()

    def _run_due(self) -> float | None:
        """Run one step of the background thread, if this member is the leader."""
        try:
            with self._acting():
                self._compact_if_due()
                return self._control.run_due()
        except NotLeader:
            if self._durable is not None:
                self._compact_if_due()  # its lock also loads the leader's changes
            return ELECTION_TIMEOUT_S / ELECTION_TICKS

    # -- durable storage -----------------------------------------------------------

    def _open_storage(self, cache: ClusterCachePort, election: ElectionPort | None, node_id: str) -> None:
        from k8slab.application.storage.durable import DurableCluster

        assert self._state is not None
        assert self._compactor is not None
        self._compactor.register(cache)
        self._durable = DurableCluster(
            cache, self._state, self._controllers, self.healer, self.autoscaler, self._replace_healing, self._resume
        )
        self._durable.open(self.consensus, election, node_id)

    def _replace_healing(self, healing: HealingArguments | None) -> None:
        self._controllers.disable_health_controllers()
        if healing is not None:
            self._enable_healing(*healing)
            assert self._heartbeats is not None
            self._heartbeats.reset()
            self._controllers.resume_health_controllers()

    def _resume(self, new_term: bool) -> None:
        """Continue from the stored cluster, after a start, an election or a failed transaction."""
        assert self._state is not None
        if not self._state.node_alive.any():
            self._add_default_nodes()
        elif new_term:
            self.monitor.restart_timeouts()
        if self._custom is not None:
            self._custom.take_over()

    # -- statistics and lifecycle --------------------------------------------------

    def get_cluster_stats(self) -> dict[str, Any]:
        """Return summary statistics of the cluster.

        Returns
        -------
        dict
            The counts `total_nodes`, `ready_nodes`, `total_pods`, `running_pods`, `failed_pods` and `healing_events`
            (retained events only); `cpu_utilization` and `memory_utilization` in percent of capacity; and `raft_role`
            and `raft_term`.
        """
        self._catch_up()
        with self._reading():
            nodes, pods, (role, term) = self.nodes.list_nodes(), self.pods.list_pods(), self.consensus.standing
        return {
            "total_nodes": len(nodes),
            "ready_nodes": sum(node.state is NodeState.READY for node in nodes),
            "total_pods": len(pods),
            "running_pods": sum(pod.phase is PodPhase.RUNNING for pod in pods),
            "failed_pods": sum(pod.phase is PodPhase.FAILED for pod in pods),
            "cpu_utilization": _percent([n.cpu_used for n in nodes], [n.cpu_capacity for n in nodes]),
            "memory_utilization": _percent([n.memory_used for n in nodes], [n.memory_capacity for n in nodes]),
            "raft_role": role.value,
            "raft_term": term,
            "healing_events": len(self.get_healing_events(EVENTS_KEPT)),
        }

    def set_observer(self, observer: OrchestratorObserver | None) -> None:
        """Report scheduling, scaling and healing to an observer. `PrometheusExporter` calls this.

        Parameters
        ----------
        observer : OrchestratorObserver or None
            The observer, or None to remove it.

        Raises
        ------
        StateConflict
            If there already is an observer.
        """
        if observer is not None and self.scheduler.observer is not None:
            raise StateConflict("this orchestrator already has an exporter or observer: close that one first")
        self.scheduler.observer = self.autoscaler.observer = self.healer.observer = observer
        if self.healer.draining is not None:
            self.healer.draining.rows.observer = observer

    def step(self) -> None:
        """Run one control step: check health, heal, scale, place pending pods, and run other controllers that are due.

        A failing controller does not block the others. Its exception is logged, and is raised after all have run. With
        peers, this also advances Raft's timers, and followers run no controllers.
        """
        if self._durable is not None:
            self._compact_if_due()
            self._durable.step(self._control.step)
            return
        if self._intents is None:
            self._compact_if_due()
            self._control.step()
            return
        if not self._loop.running:
            self._raft.pass_time()
        # If this member is not the leader, or loses leadership during the step, the next leader does the work.
        with suppress(NotLeader), self._intents.acting():
            self._compact_if_due()
            self._control.step()

    def _compact_if_due(self) -> None:
        enabled = self._state_is_private if self._compact is None else self._compact
        if enabled and self._compactor is not None:
            self._compactor.compact_if_due()

    def close(self) -> None:
        """Stop the background threads and wait for them to exit. Release the lease and connections of adapters."""
        self._loop.stop()
        self.monitor.stop_monitoring()
        self.consensus.stop()
        if self._durable is not None:
            self._durable.close()

    def __enter__(self) -> KubernetesOrchestrator:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def _add_default_nodes(self) -> None:
        if self.nodes.list_nodes():
            return
        now = from_ns(self.clock.now())
        for node_id, zone in OWN_NODES.items():
            labels = {"zone": zone, "node-type": "worker"}
            self.nodes.save_node(Node(node_id, f"k8s-{node_id}", NodeState.READY, labels=labels, last_heartbeat=now))


def _repositories(
    pods: PodRepositoryPort | None, nodes: NodeRepositoryPort | None, clock: ClockPort, intents: CommandLog | None
) -> tuple[PodRepositoryPort, NodeRepositoryPort]:
    """Return the given repositories, or defaults that share one state. With peers, both are replicated."""
    if intents is None:
        state = ClusterState(clock=clock)
        return pods if pods is not None else InMemoryPodRepository(state), (
            nodes if nodes is not None else InMemoryNodeRepository(state)
        )
    if pods is not None or nodes is not None:
        raise InputError("Raft members store their own pods and nodes: pass peers or repositories, not both")
    from k8slab.infrastructure.replicated import ReplicatedNodes, ReplicatedPods, ReplicatedState

    replicated = ReplicatedState(intents)
    return ReplicatedPods(replicated, intents), ReplicatedNodes(replicated, intents)


def _namespace_rules(namespaces: Iterable[Namespace], priority_classes: Mapping[str, int]) -> list[NamespaceRules]:
    if not namespaces and not priority_classes:
        return []
    from k8slab.application.admission.namespaces import all_rules

    return all_rules(namespaces, priority_classes)


def _with_admission(pods: PodRepositoryPort, clock: ClockPort) -> AdmittingPodRepository:
    state = state_of(pods)
    if state is None:
        raise InputError("namespaces require pods stored in a state: pass InMemoryPodRepository(state), or omit pods")
    from k8slab.application.admission.repository import AdmittingPodRepository

    return AdmittingPodRepository(pods, state, clock)


def _consensus_manager(
    node_id: str,
    peers: Sequence[str],
    network: NetworkPort | None,
    store: LogStorePort | None,
    clock: ClockPort,
    intents: CommandLog | None,
    snapshot_every: int,
) -> ConsensusManager:
    if intents is None:
        return ConsensusManager(node_id, clock=clock, store=store, snapshot_every=snapshot_every)
    if network is None:
        raise InputError(f"member {node_id!r} has peers ({', '.join(peers)}) but no network: pass LocalNetwork()")
    config = RaftConfig(election_ticks=ELECTION_TICKS, pre_vote=True, check_quorum=True, forward_proposals=False)
    return ConsensusManager(
        node_id, peers=peers, store=store, apply=intents.committed, restore=intents.restored,
        clock=clock, config=config, snapshot_every=snapshot_every,
    )  # fmt: skip


_INSTANCE_LOCK: Final = threading.Lock()
_instance: KubernetesOrchestrator | None = None


def get_kubernetes_orchestrator() -> KubernetesOrchestrator:
    """Return the process-wide orchestrator, creating it on first use. Thread-safe.

    Returns
    -------
    KubernetesOrchestrator
        The shared instance, with default settings.
    """
    global _instance
    with _INSTANCE_LOCK:
        if _instance is None:
            _instance = KubernetesOrchestrator()
        return _instance


def _percent(used: list[float], capacity: list[float]) -> float:
    total = fsum(capacity)
    return 100 * fsum(used) / total if total > 0 else 0.0
