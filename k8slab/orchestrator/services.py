"""The services and controllers of an orchestrator, wired to one pair of repositories.

Optional features are imported on first use, so that they do not delay scheduling the first pod.

With Raft peers, a change is a command: `commands` puts it in the replicated log, and every member applies it. A
compaction drops deleted pods from the cluster state and renumbers the others, so each controller that holds pod rows
registers with the `Compactor`.
"""

from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, suppress
from functools import cached_property, partial
from typing import Any

import numpy as np

from k8slab.application.health.listening import ListeningTime
from k8slab.application.health.monitor import HEARTBEAT_TIMEOUT_NS, HealthMonitor
from k8slab.application.health.pauses import PauseDetector
from k8slab.application.health.retained_reports import RetainedReports
from k8slab.application.health.self_healer import SelfHealer
from k8slab.application.pod_autoscaling.auto_scaler import AutoScaler
from k8slab.application.raft.consensus_manager import ConsensusManager
from k8slab.application.runtime.control_loop import ControlLoop
from k8slab.application.runtime.controller_rows import ControllerRows
from k8slab.application.runtime.ledger import after_commit, lock_of, state_of
from k8slab.application.scheduling.pod_scheduler import PodScheduler
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.devices import MILLI_PER_GPU, MILLI_PER_UNIT
from k8slab.domain.cluster.resources import CPU, MEMORY, ResourceSchema
from k8slab.domain.cluster.silent_nodes import RETURNS_AS, is_silent
from k8slab.domain.cluster.state_codes import UNKNOWN
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.models import ConsensusRole, Node
from k8slab.domain.notices import warn_of_input
from k8slab.domain.ports import ClockPort, CommandPort, NodeRepositoryPort, PodRepositoryPort, TimePort
from k8slab.errors import InputError, PluginError, UnknownName
from k8slab.infrastructure.column_reads import ColumnReads
from k8slab.infrastructure.compaction import Compactor
from k8slab.infrastructure.health import FaultModel, ReportedHealth
from k8slab.infrastructure.in_memory_pod_repository import InMemoryPodRepository
from k8slab.infrastructure.reported_metrics import ReportedMetrics
from k8slab.kernels._numba.tiers import without_interpreting
from k8slab.orchestrator.nodes import OWN_NODES, checked_start
from k8slab.policies import Policy
from k8slab.policies.engine.node_plugins import node_plugins_of
from k8slab.policies.feasibility import policy_for_state
from k8slab.policies.plugins import GpuDevices, GpuScore
from k8slab.policies.random_plugins import custom_plugins, takes_views
from k8slab.state import ClusterState
lazy from k8slab.application.admission.controller import NamespaceRules
lazy from k8slab.application.admission.namespaces import all_rules
lazy from k8slab.application.admission.repository import AdmittingPodRepository
lazy from k8slab.application.custom_controllers.live import LiveControllers
lazy from k8slab.application.runtime.live_cluster import LiveCluster, Outcome
lazy from k8slab.application.storage.healing import HealingArguments
lazy from k8slab.domain.health.detectors import FailureDetector
lazy from k8slab.domain.health.probe_times import Probes
lazy from k8slab.domain.ports.storage import ElectionPort
lazy from k8slab.infrastructure.reported_heartbeats import ReportedHeartbeats
lazy from k8slab.orchestrator.added_nodes import AddedNodes
lazy from k8slab.orchestrator.build import Options


class Services:
    """Builds the services, and the optional controllers when they are first needed.

    commands  : the channel for replicated commands, or None without Raft peers
    built_in : whether the repositories are k8slab's own, so that the services may read their state instead
    has_users_nodes : whether the caller passed the node repository, so that nothing else outlives this process
    """

    def __init__(
        self,
        options: Options,
        pods: PodRepositoryPort,
        nodes: NodeRepositoryPort,
        consensus: ConsensusManager | ElectionPort,
        commands: CommandPort | None = None,
        *,
        built_in: bool = True,
        has_users_nodes: bool = False,
    ) -> None:
        self.options = options
        self.nodes = nodes
        self.consensus = consensus
        self._commands = commands
        self._has_users_nodes = has_users_nodes
        clock = options.clock
        rules = _namespace_rules(options)
        self.admitted_pods = _with_admission(pods, clock) if rules else None
        self.pods = pods if self.admitted_pods is None else self.admitted_pods
        always_leads = commands is None and isinstance(consensus, ConsensusManager)
        default_health = ReportedHealth(OWN_NODES, None if always_leads else clock)
        self.health = options.health if options.health is not None else default_health
        failures: dict[str, object] = {}
        if not always_leads and type(self.health) is ReportedHealth:
            failures = self.health.uncommitted_failures
        self.reports = RetainedReports(self.health, self.pods, HEARTBEAT_TIMEOUT_NS, failures, self._before_poll)
        self.pauses = PauseDetector(clock, options.interval_s)
        self.listening = ListeningTime(clock, options.interval_s)
        # When `heartbeats`, which a rollback replaces, last heard each node, and the term of the last resumption.
        self._heard_ns: dict[str, int] = {}
        self._term = 0
        # Whether a step has failed since the last `resume_listening`.
        self.has_failed_step = False
        # The names of the user's controllers that implement `ControllerPort`.
        self.user_controllers: set[str] = set()
        shared = state_of(nodes)
        # None unless the pod and node repositories share one state.
        self.state = shared if shared is not None and shared is state_of(self.pods) else None
        self.columns: ColumnReads | None = None
        if built_in and self.state is not None and isinstance(pods, InMemoryPodRepository):
            self.columns = ColumnReads(pods._window, commands)
        # A user's health source gets lists of entities, which it may keep or modify.
        self._health_columns = self.columns if type(self.health) in (ReportedHealth, FaultModel) else None
        self.scheduler = PodScheduler(self.pods, nodes, policy=options.policy, columns=self.columns)
        _compile_plugins(self.scheduler.policy, options.schema)
        if self.state is not None and _lacks_target_workload(self.scheduler.policy):
            self.state.estimate_workload()
        # With peers, the time comes from the replicated commands, so that all members record the same times.
        self.event_clock: TimePort = clock if commands is None else commands
        self.healer = SelfHealer(
            self.pods, nodes, clock=self.event_clock, budgets=options.budgets, columns=self.columns
        )
        draining = self.healer.draining
        self.rows = ControllerRows(ClusterState(), lambda event: None) if draining is None else draining.rows
        self.autoscaler = AutoScaler(
            self.pods, nodes, clock=self.event_clock, columns=self.columns, rows=self.rows, live=lambda: self._live
        )
        self.monitor = HealthMonitor(
            self.pods,
            nodes,
            health=self.reports,
            clock=clock,
            listening=self.listening,
            on_pod_failure=self.healer.heal_failed_pod,
            on_node_failure=self.replicated("healer.node_failed", self.healer._evacuate),
            columns=self._health_columns,
            labels_failures=True,
        )
        self.control = ControlLoop(
            self.monitor,
            self.autoscaler,
            self.scheduler,
            consensus,
            clock=clock,
            interval_s=options.interval_s,
            lock=self.state.lock if self.state is not None else None,
            on_failure=self._on_controller_failure,
        )
        self.metrics = ReportedMetrics(self.state, clock, self._load_shares) if self.state is not None else None
        # These are created on demand, by `enable_healing`, `custom_controllers` and `live`.
        self.heartbeats: ReportedHeartbeats | None = None
        self.custom: LiveControllers | None = None
        self._live: LiveCluster | None = None
        # Whether no code of the user can hold pod rows, so that compaction is safe.
        self.state_is_private = True
        self.compactor: Compactor | None = None
        if self.healer.draining is not None:
            self.control.add(self.healer.draining.evictor)
            self.control.add(self.healer.draining)
        if isinstance(self.state, ClusterState) and self.healer.draining is not None:
            self.compactor = Compactor(self.state, commands)
            self.compactor.register(self.healer.draining)
        elif options.compact:
            raise InputError("compact=True requires pod and node repositories that share one ClusterState")
        tracked = ResourceSchema() if self.state is None else self.state.schema
        if missing := [name for name in options.schema.names if name not in tracked.names]:
            raise InputError(f"resources={missing} requires the default repositories, or a shared state that has them")
        self._enable_configured_features(rules)
        # The nodes and pods for an empty store, or None for the default nodes.
        self.start = None if options.cluster is None else checked_start(options.cluster, self)

    def _enable_configured_features(self, rules: list[NamespaceRules]) -> None:
        policy = self.scheduler.policy
        admitted = self.admitted_pods
        if admitted is not None:
            admitted.admission = self.live.enable_admission(rules, self.options.priority_classes, admitted.limits_of)
        scores = [score.name for profile in policy.profiles for score, _ in profile.scores]
        reads_workloads = any(map(takes_views, custom_plugins(policy)))  # `pod.workload` needs the same label.
        if ("PodTopologySpread" in scores or reads_workloads) and self.state is not None:
            self.live.enable_default_spread()
        if policy.post_filter is not None and self.state is not None:
            self.scheduler.preemption = self.live.enable_preemption(policy)

    def replicated[T](self, command: str, act: Callable[..., T]) -> Callable[..., T]:
        """Return `act`, or with peers, a function that replicates the named command to all members."""
        return act if self._commands is None else partial(self._commands.decide, command)

    def read_lock(self) -> AbstractContextManager[Any]:
        """Return the lock under which several reads see one version of the cluster."""
        return lock_of(self.nodes) if self.state is None else self.state.lock

    def leads(self) -> bool:
        """Return whether this member is the leader."""
        # The first item of `standing` is the member's role.
        return self.consensus.standing[0] is ConsensusRole.LEADER

    @property
    def live(self) -> LiveCluster:
        """The controllers that simulations share. Raises InputError unless the repositories share one state."""
        if self._live is not None:
            return self._live
        # Under the state's lock, so that a compaction cannot miss controllers that are being created.
        with lock_of(self.nodes):
            self._live = self._live or self._new_live_cluster()
            return self._live

    def _new_live_cluster(self) -> LiveCluster:
        draining = self.healer.draining
        if self.state is None or self.metrics is None or draining is None:
            raise InputError(
                "deployments, autoscalers and budgets require repositories that share one state: "
                "pass InMemoryPodRepository(state) and InMemoryNodeRepository(state), or neither"
            )
        live = LiveCluster(
            self.state,
            self.metrics,
            self.control,
            self.event_clock,
            draining,
            lambda: self.autoscaler.configs,
            self._commands,
        )
        if self.compactor is not None:
            self.compactor.register(live)
        return live

    def _load_shares(self, pod_rows: Ints, now_ns: int) -> Ints:
        return self.live.loads.shares(pod_rows, now_ns)

    @cached_property
    def added_nodes(self) -> AddedNodes:
        """The service behind `add_node`, which is created on first use."""
        return AddedNodes(self.nodes, self.health, self.event_clock, uses_labels=self._has_users_nodes)

    def add_node(self, node: Node, others: Mapping[str, int], heartbeats: bool | None) -> Outcome:
        """Add or update a node, on all members. `others` has its allocatable resources other than CPU and memory."""
        return self.replicated("nodes.apply", self.added_nodes.add)(node, others, heartbeats)

    def remove_node(self, node_id: str) -> None:
        """Remove a node. With peers, this is a command."""
        self.live.remove_node(node_id)
        self._heard_ns.pop(node_id, None)
        self.added_nodes.set_heartbeats(node_id, automatic=None)

    def warn_of_unused_rules(self, name: str) -> None:
        """Warn if an autoscaler names this Deployment, but cannot scale it."""
        if self._live is None or (owner := self._live.workloads.find(name)) is None:
            return
        if not self._live.workloads.spec(owner).request[:2].any():
            warn_of_input(f"Deployment {name!r} requests no CPU and no memory, so no utilization target can scale it.")
        limits = dict(self._live.workloads.apply_defaults(owner).spec.limits)
        for config in [config for config in self.autoscaler.configs if config.deployment_name == name]:
            subject = f"AutoScalingConfig {config.config_id!r} does not scale Deployment {name!r}"
            if self.autoscaler._owner(config) is None:
                warn_of_input(f"{subject}, which is not in namespace {config.namespace!r}.")
            elif self._live.is_autoscaled(name):
                warn_of_input(f"{subject} until you remove its other autoscaler with autoscale({name!r}, None).")
            elif not (limits.get(CPU) or limits.get(MEMORY)):
                warn_of_input(f"{subject} within its bounds, because it has no limits. To follow usage, use autoscale.")

    def custom_controllers(self) -> LiveControllers:
        """Return the runner of custom controllers. The caller holds the state's lock."""
        if self.custom is None:
            live = self.live
            assert self.state is not None
            assert self.metrics is not None
            self.custom = LiveControllers(
                self.state, self.nodes, self.metrics, live, self.control, self._on_join, self.leads
            )
            if self.compactor is not None:
                self.compactor.register(self.custom)
        return self.custom

    def _on_join(self, node_id: str) -> None:
        if isinstance(self.health, ReportedHealth):
            after_commit(self.read_lock(), partial(self.health.start_heartbeats, node_id))

    def enable_healing(self, detector: FailureDetector, probes: Mapping[str, Probes], move_after: int | None) -> None:
        """Replace the basic health checks with the controllers of Kubernetes."""
        live = self.live
        assert self.state is not None, "controllers without a state"
        heartbeats = ReportedHeartbeats(self.state, self.nodes, self.reports, detector, self.event_clock.now())
        heartbeats.heard_ns = self._heard_ns
        heartbeats.timeout_start = self.listening.timeout_start
        if self._health_columns is not None:
            heartbeats.list_nodes = self._health_columns.nodes
        period_ns = round(self.options.interval_s * SECOND_NS)
        live.enable_health_controllers(
            self.pods,
            self.reports,
            heartbeats,
            type(detector).__name__,
            probes,
            move_after,
            period_ns,
            self._health_columns,
        )
        self.heartbeats = heartbeats

    def resume_listening(self) -> None:
        """Extend the timeouts of the nodes, and repeat the reports whose effects were not committed.

        It follows any time in which this process could not listen: a start, an election, a failed step or a pause.
        """
        self.has_failed_step = False
        self.pauses.restart(expects_checks=self.pauses.expects_checks)
        self.reports.repeats_failures = self.reports.repeats_heartbeats = True
        self.monitor.resume()
        term = self.consensus.standing[1]
        if term > self._term + 1:  # Another leader may have heard the nodes in between.
            self._heard_ns.clear()
        self._term = term
        if self.heartbeats is not None:
            self.heartbeats.reset()

    def _before_poll(self) -> None:
        if self.pauses.record_check():
            self.resume_listening()
        self.listening.record_poll()

    def _on_controller_failure(self, name: str, error: Exception) -> None:
        # A mistake of the user is no outage. It can recur in every step, and would then hide all dead nodes.
        if name not in self.user_controllers and not isinstance(error, PluginError | InputError):
            self.has_failed_step = True

    def hand_over_failures(self) -> None:
        """Let new health controllers continue with the nodes that the basic checks have found dead."""
        assert self.state is not None
        assert self.live.health is not None
        assert self.heartbeats is not None
        nodes = self.state.node_columns()
        rows = np.flatnonzero(nodes.alive & is_silent(nodes) & (nodes.state != UNKNOWN)).tolist()
        for row in rows:
            self.live.health.monitor.judge(row, True, self.event_clock.now())
        if rows:
            self.heartbeats.reset()

    def uncordon(self, node_id: str) -> None:
        """Undo a node's cordon. A failed node opens at once if its heartbeats have returned since the last check."""
        if self.state is None:
            self.added_nodes.uncordon(node_id)
        else:
            self.live.uncordon(node_id)
        has_basic_checks = self.state is None or self.live.health is None
        node = self.nodes.get_node(node_id)
        if has_basic_checks and node is not None and RETURNS_AS in node.labels:
            self.monitor.check_node_health()

    def replace_healing(self, healing: HealingArguments | None) -> None:
        """Start new health controllers, which continue with the failed nodes. None selects the basic checks."""
        self.live.disable_health_controllers()
        if healing is not None:
            self.enable_healing(*healing)
            assert self.heartbeats is not None
            self.heartbeats.reset()
            self.live.resume_health_controllers()

    def compact_if_due(self) -> None:
        """Drop deleted pods and the journal, if that is enabled and enough has changed."""
        enabled = self.state_is_private if self.options.compact is None else self.options.compact
        if enabled and self.compactor is not None:
            self.compactor.compact_if_due()

    def deployment_names(self) -> Sequence[str]:
        """Return the name of each Deployment, by the number that its pods have as their owner."""
        return () if self._live is None else self._live.workloads.names


def _lacks_target_workload(policy: Policy) -> bool:
    """Return whether a policy measures GPU fragmentation without `typical`. One pod alone is no measure for that."""
    devices = [item for profile in policy.profiles for item in profile.filters if isinstance(item, GpuDevices)]
    return any(item.choice == "fragmented" and not item.typical for item in devices)


def _compile_plugins(policy: Policy, schema: ResourceSchema) -> None:
    """Place a sample pod before any lock is taken, if the policy has plugins that even the NumPy path must compile."""
    if not (node_plugins_of(policy) or any(isinstance(score, GpuScore) for score, _ in policy.scores)):
        return
    # The sample requests one whole GPU of each GPU resource, and 1 of any other resource.
    request = [MILLI_PER_GPU // MILLI_PER_UNIT.get(name, MILLI_PER_GPU) for name in schema.names]
    state = ClusterState(schema)
    state.add_nodes(["sample"], [[4 * amount] for amount in request])
    pods = state.pod_columns(state.add_pods(["sample"], [request]))
    with suppress(PluginError, UnknownName), without_interpreting():  # A plugin's real errors come with real pods.
        policy_for_state(policy, state).place(state.node_columns(), pods, path="stepwise")


def _namespace_rules(options: Options) -> list[NamespaceRules]:
    if not options.namespaces and not options.priority_classes:
        return []
    return all_rules(options.namespaces, options.priority_classes)


def _with_admission(pods: PodRepositoryPort, clock: ClockPort) -> AdmittingPodRepository:
    state = state_of(pods)
    if state is None:
        raise InputError("namespaces require pods stored in a state: pass InMemoryPodRepository(state), or omit pods")
    return AdmittingPodRepository(pods, state, clock)
