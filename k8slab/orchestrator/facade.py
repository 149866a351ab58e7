"""The orchestrator's public methods. Its coordinator wires the services and decides when it may act.

Optional features (controllers, quotas and replication) are imported on first use, so that they do not delay scheduling
the first pod.
"""

import threading
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager, nullcontext
from types import EllipsisType, TracebackType
from typing import Any, Final, cast, overload

lazy import pandas as pd

from k8slab.application.disruption.budgets import Budget
from k8slab.application.raft.consensus_manager import SNAPSHOT_EVERY
from k8slab.application.runtime.ledger import CallsAfterCommit, lock_of
from k8slab.domain.disruption.budgets import parse_budget_spec
from k8slab.domain.models import AutoScalingConfig, Node, Pod, RaftState, SelfHealingEvent
from k8slab.domain.ports import ClockPort, ControllerPort, HealthSourcePort, NodeRepositoryPort, PodRepositoryPort
from k8slab.domain.raft import LogStorePort, NetworkPort
from k8slab.errors import InputError, StateConflict
from k8slab.infrastructure.clocks import WallClock
from k8slab.orchestrator import scheduling
from k8slab.orchestrator.base import run_together
from k8slab.orchestrator.build import Options, checked_budgets, new_coordinator, resource_schema
from k8slab.orchestrator.nodes import OWN_NODES as OWN_NODES
from k8slab.orchestrator.statistics import cluster_stats
from k8slab.policies import LEAST_USED, PolicyLike
from k8slab.units import Quantity, duration_ns, format_duration
lazy from k8slab.application.admission.namespaces import Namespace
lazy from k8slab.application.custom_controllers.protocol import Controller
lazy from k8slab.application.runtime.live_cluster import Outcome
lazy from k8slab.application.workloads.rollouts import RolloutStatus
lazy from k8slab.datasets import Cluster, Workload
lazy from k8slab.datasets.kubernetes.sources import Source
lazy from k8slab.domain.admission.quota import ResourceQuota
lazy from k8slab.domain.arrays import Mask
lazy from k8slab.domain.health.detectors import FailureDetector, LeaseMonitor, as_detector
lazy from k8slab.domain.health.probe_times import Probes
lazy from k8slab.domain.pod_autoscaling.horizontal.reconcile import Condition
lazy from k8slab.domain.pod_autoscaling.horizontal.values import HorizontalPodAutoscaler
lazy from k8slab.domain.ports.observers import OrchestratorObserver
lazy from k8slab.domain.ports.storage import ElectionPort, StoragePort
lazy from k8slab.experiments.progress import progress_bar
lazy from k8slab.experiments.scheduling.current_placement import state_placement
lazy from k8slab.experiments.scheduling.placement import Placement
lazy from k8slab.orchestrator import manifests
lazy from k8slab.orchestrator.autoscaling import stored_autoscaler, stored_load
lazy from k8slab.orchestrator.deployments import deployment_spec
lazy from k8slab.orchestrator.plots import OrchestratorPlots
lazy from k8slab.orchestrator.views import OrchestratorFrames, current_state, summary_card, summary_line
lazy from k8slab.simulation import DisruptionBudget, HorizontalAutoscaler, Load, RecordedLoad, ThresholdAutoscaler

INTERVAL_S: Final = 5.0


class KubernetesOrchestrator:
    """A small in-process cluster with scheduling, autoscaling, self-healing and a Raft log.

    Unless it already has stored nodes, it starts with `cluster`, or with three ready nodes, node-1 to node-3. These
    nodes send heartbeats automatically. Failed pods are healed, failed nodes are evacuated, and pending pods are placed
    at the next step. A failed node has the state CORDONED, and reopens when its heartbeats return.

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
    policy : str, Policy or plugin, default "least-used"
        The scheduling policy; see `PodScheduler`. A preempting policy, such as "kube-default", evicts lower-priority
        pods for an unschedulable pod, as in a simulation. Victims get a 30 s grace period, and disruption budgets are
        respected where possible. Preemption requires repositories that share one state.
    background : bool, optional
        Whether a daemon thread runs the checks every 5 s, and other controllers when they are due. The default is True
        unless `clock` is passed.
    budgets : iterable of DisruptionBudget, optional
        Budgets for drains and evictions, which select pods by their labels. For a Deployment, use `protect`.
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
    resources : iterable of str, optional
        The resources besides CPU and memory that manifests may use, such as ``["nvidia.com/gpu"]``. A `storage`
        remembers them. The resources of a Raft cluster are fixed when the cluster first starts.
    cluster : Cluster, optional
        The nodes and running pods to start with. Its resources are added to `resources`. It is used only if the store
        has neither nodes nor pods, so a restart keeps the stored data. With peers, pass it to every member.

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
        if `consensus` lacks a `storage`, or if a feature needs a shared state. Also if `cluster` has custom arrays, or
        pods with claims or gangs.

    Notes
    -----
    With peers, each change to the cluster, such as a binding, scaling step or restart, is a replicated command. The
    leader proposes it, Raft commits it and every member applies it, so all members hold the same pods and nodes.
    Followers serve reads, which may be stale, and raise NotLeader for writes. The leader's answers are current: for a
    read or a call that changes nothing, it confirms its leadership with a majority, or else raises NotLeader. If the
    leader fails, another member takes over in 5 to 10 s. With ``background=False``, call `step` on every member to
    drive the cluster; it never blocks.

    Active drains, backoffs and node taints are replicated too, so a new leader continues them. Every `snapshot_every`
    entries, each member takes a snapshot and keeps only the log from about that point. A restarted or lagging member
    starts from a snapshot.

    Examples
    --------
    >>> from k8slab import Pod, PodPhase
    >>> with KubernetesOrchestrator() as orchestrator:
    ...     pod = Pod("web-1", "web-1", "default", "", PodPhase.PENDING, "nginx:1.27")
    ...     orchestrator.schedule_pod(pod), pod.node_id
    (True, 'node-1')
    """

    def __init__(
        self,
        node_id: str = "node-1",
        *,
        pods: PodRepositoryPort | None = None,
        nodes: NodeRepositoryPort | None = None,
        clock: ClockPort | None = None,
        health: HealthSourcePort | None = None,
        policy: PolicyLike = LEAST_USED,
        background: bool | None = None,
        budgets: Iterable[DisruptionBudget | Budget] = (),
        namespaces: Iterable[Namespace] = (),
        priority_classes: Mapping[str, int] | None = None,
        peers: Iterable[str] = (),
        network: NetworkPort | None = None,
        store: LogStorePort | None = None,
        snapshot_every: int = SNAPSHOT_EVERY,
        compact: bool | None = None,
        storage: StoragePort | None = None,
        consensus: ElectionPort | None = None,
        resources: Iterable[str] = (),
        cluster: Cluster | None = None,
    ) -> None:
        self.clock: ClockPort = clock if clock is not None else WallClock()
        options = Options(
            node_id=node_id,
            clock=self.clock,
            health=health,
            policy=policy,
            background=background if background is not None else clock is None,
            budgets=checked_budgets(budgets),
            namespaces=namespaces,
            priority_classes=priority_classes or {},
            store=store,
            snapshot_every=snapshot_every,
            compact=compact,
            interval_s=INTERVAL_S,
            schema=resource_schema(resources, cluster),
            cluster=cluster,
        )
        self._coordinator = new_coordinator(options, pods, nodes, peers, network, storage, consensus)
        services = self._services = self._coordinator.services
        self.pods = services.pods
        self.nodes = services.nodes
        self.consensus = services.consensus
        self.health = services.health
        self.metrics = services.metrics
        self.scheduler = services.scheduler
        self.autoscaler = services.autoscaler
        self.healer = services.healer
        self.monitor = services.monitor
        if options.background:
            self._coordinator.watch_for_pauses()
            self._coordinator.loop.start()

    def __repr__(self) -> str:
        return f"<KubernetesOrchestrator: {summary_line(self._coordinator)}>"

    def _repr_html_(self) -> str:
        return summary_card(self._coordinator)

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
        return scheduling.schedule_pod(self._coordinator, pod)

    def schedule_workload(self, workload: Workload) -> Mask:
        """Schedule the pods of a workload, with the outcome of `schedule_pod` for each pod in turn.

        The pods keep their constraints and extended resources. With `storage`, the call is one transaction. With peers,
        it is several commands, so repeat it after NotLeader: pods that already run stay where they are.

        Parameters
        ----------
        workload : Workload
            The pods, whose names become their IDs.

        Returns
        -------
        ndarray of bool, shape (pods,)
            Whether each pod is bound. As in `schedule_pod`, an unschedulable pod is stored only if it preempts others.

        Raises
        ------
        InputError
            If a pod has claims, scheduling gates, a gang, custom arrays, or a resource outside `resources`. Nothing is
            scheduled then.

        Warns
        -----
        InputWarning
            If times or preferences are ignored, if admission rejects pods, or if different pods already have their
            names. The other pods are scheduled.
        """
        return scheduling.schedule_workload(self._coordinator, workload)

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
        with self._coordinator.reading():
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
        with self._coordinator.reading():
            return self.nodes.get_node(node_id)

    def add_node(self, node: Node | Source, *, heartbeats: bool | None = None) -> Outcome:
        """Add a node, or update the capacity, labels and taints of the node with the same ID.

        An existing node keeps its pods, its state, and the taints that controllers have set.

        Parameters
        ----------
        node : Node, path or mapping
            The node, or the manifest of one Node. Only a manifest can have GPUs and other `resources`.
        heartbeats : bool, optional
            Whether the node sends heartbeats automatically, like the default nodes, also after a restart. Otherwise,
            report its heartbeats to `health`. By default, a node keeps its earlier choice, or else gets True. Your own
            node repository stores the choice in the label ``k8slab.io/heartbeats``.

        Returns
        -------
        {"created", "configured", "unchanged"}
            What the call did.

        Raises
        ------
        InputError
            If the node is invalid, or the manifest does not describe exactly one Node.
        """
        other_resources: Mapping[str, int] = {}
        if not isinstance(node, Node):
            node, other_resources = manifests.read(self._services, node).only_node()
        with self._coordinator.changing():
            if heartbeats is None and not self._services.added_nodes.has_source(node.node_id):
                heartbeats = True
            return self._services.add_node(node, other_resources, heartbeats)

    def remove_node(self, node_id: str) -> None:
        """Remove a node at once, like ``kubectl delete node``. To respect disruption budgets, `drain` it first.

        Deployments replace their pods on the node, and the node's other pods become pending.

        Parameters
        ----------
        node_id : str
            The ID of the node.

        Raises
        ------
        UnknownName
            If the node does not exist.
        """
        with self._coordinator.changing():
            self._services.replicated("nodes.remove", self._services.remove_node)(node_id)

    # -- scaling and healing -----------------------------------------------------

    def configure_autoscaling(self, config: AutoScalingConfig) -> None:
        """Start scaling a deployment with the threshold rule, which reads requests in percent of limits.

        If `config` names a Deployment, the rule sets its replicas within the bounds, unless `autoscale` has given it an
        autoscaler. It leaves out missing limits, and replaces the Deployment's earlier rule with a warning. Without
        such a Deployment, the rule copies and deletes bare pods, and the bounds only limit its steps.

        Parameters
        ----------
        config : AutoScalingConfig
            The deployment, replica bounds, targets and cooldowns.

        Raises
        ------
        InputError
            If a value is not a number, a Deployment's bound is not whole, or `min_replicas` is above `max_replicas`.
        """
        with self._coordinator.acting():
            self.autoscaler.configure_autoscaling(config)
            self._services.warn_of_unused_rules(config.deployment_name)

    def remove_autoscaling(self, config_id: str) -> None:
        """Remove a rule of `configure_autoscaling`, and keep the current replicas.

        Parameters
        ----------
        config_id : str
            The ID of the rule. An unknown ID raises UnknownName.
        """
        with self._coordinator.acting():
            self.autoscaler.remove_autoscaling(config_id)

    def check_autoscaling(self) -> None:
        """Apply the threshold rule once to each configured deployment, then place pending pods."""
        with self._coordinator.acting():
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
        with self._coordinator.changing():
            node = self.nodes.get_node(node_id)
            if node is None:
                return False
            self.healer.drain_node(node)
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
        with self._reading():
            return self.healer.get_healing_events(limit)

    # -- controllers shared with simulations ---------------------------------------

    def deploy(self, name: str, template: Pod | Mapping[str, Quantity], replicas: int = 1) -> None:
        """Create a Deployment, whose pods are named NAME-0, NAME-1, ... and are replaced when lost.

        Parameters
        ----------
        name : str
            The name of the Deployment.
        template : Pod or mapping of str to quantity
            The template for its pods, or only their requests, such as ``{"cpu": "500m", "memory": "1Gi"}``.
        replicas : int, default 1
            The number of pods.

        Raises
        ------
        InputError
            If the name is taken, if the template is invalid, or if the repositories do not share one state.
        """
        with self._coordinator.changing():
            live = self._services.live
            live.deploy(deployment_spec(live, name, template), replicas)

    @overload
    def apply(self, name: Source, /) -> dict[str, Outcome]: ...
    @overload
    def apply(
        self,
        name: str,
        template: Pod | Source,
        replicas: int | None = None,
        *,
        max_surge: int | str | None = None,
        max_unavailable: int | str | None = None,
    ) -> Outcome: ...
    def apply(
        self,
        name: str | Source,
        template: Pod | Source | None = None,
        replicas: int | None = None,
        *,
        max_surge: int | str | None = None,
        max_unavailable: int | str | None = None,
    ) -> Outcome | dict[str, Outcome]:
        """Create a Deployment, roll out a change to it, or do nothing, like ``kubectl apply``.

        The call does not wait for the rollout; see `rollout_status`. With one argument, it applies the Deployments,
        Nodes and PodDisruptionBudgets of Kubernetes manifests.

        Parameters
        ----------
        name : str, or a path, mapping or list
            The name of the Deployment, or without `template`, the manifests.
        template : Pod, path or mapping, optional
            The template for its pods, or the manifest of one Deployment.
        replicas : int, optional
            The number of pods. By default, the number in the manifest, or else the current number, or else 1.
        max_surge, max_unavailable : int or str, optional
            The extra and the unavailable pods that a rollout allows, such as 1 or "10%". By default, the values in the
            manifest, or else the current values, or else 25%.

        Returns
        -------
        {"created", "configured", "unchanged"} or dict
            What the call did. For manifests alone, a dict of these outcomes by ``"Kind/name"``.

        Raises
        ------
        InputError
            If a value is invalid, the namespace differs from the Deployment's, or a manifest needs something that the
            orchestrator lacks. Nothing is applied then.

        Warns
        -----
        InputWarning
            If parts of the manifests are ignored.

        Examples
        --------
        >>> from k8slab import Pod, PodPhase
        >>> old, new = (Pod("web", "web", "default", "", PodPhase.PENDING, f"nginx:{tag}") for tag in ("1.27", "1.28"))
        >>> with KubernetesOrchestrator() as orchestrator:
        ...     [orchestrator.apply("web", template, replicas=2) for template in (old, old, new)]
        ['created', 'unchanged', 'configured']
        """
        given = {"max_surge": max_surge, "max_unavailable": max_unavailable}
        limits: dict[str, Any] = {key: value for key, value in given.items() if value is not None}
        return manifests.apply(self._coordinator, name, template, replicas, limits)

    def rollout_status(self, name: str) -> RolloutStatus:
        """Return how far the pods of a Deployment are from its template and its replica count.

        Parameters
        ----------
        name : str
            The name of the Deployment.

        Returns
        -------
        RolloutStatus
            A named tuple. Its `state` is "complete" once all pods are updated and available, "stuck" after the progress
            deadline of a rollout (10 min by default), "held" while it is paused, and otherwise "progressing". It also
            has the `revision`, and the numbers of `updated`, `old`, `ready` and `available` pods.

        Raises
        ------
        UnknownName
            If the Deployment does not exist.
        """
        with self._reading():
            return self._services.live.rollout_status(name)

    def rollback(self, name: str) -> None:
        """Roll out the previous template of a Deployment, like ``kubectl rollout undo``.

        Parameters
        ----------
        name : str
            The name of the Deployment.

        Raises
        ------
        UnknownName
            If the Deployment does not exist.
        StateConflict
            If it has had only one template, or is paused.
        """
        with self._coordinator.changing():
            self._services.live.rollback(name)

    def delete(self, name: str) -> None:
        """Delete a Deployment, and what `autoscale`, `set_load` and `protect` gave it. Its pods get 30 s to end.

        Parameters
        ----------
        name : str
            The name of the Deployment.

        Raises
        ------
        UnknownName
            If the Deployment does not exist.
        """
        with self._coordinator.changing():
            self._services.live.delete(name)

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
        with self._coordinator.changing():
            self._services.live.scale(name, replicas)

    def autoscale(
        self,
        name: str | HorizontalAutoscaler | ThresholdAutoscaler,
        hpa: HorizontalAutoscaler | ThresholdAutoscaler | HorizontalPodAutoscaler | EllipsisType | None = ...,
    ) -> None:
        """Scale a Deployment by its usage, with an autoscaler of a simulation.

        Call `set_load`, or report each pod's usage about every 30 s, in cores and MiB, with
        ``metrics.report_usage("web-0", cpu=0.4, memory=256)``. `autoscaler_conditions` returns the status of an HPA.

        Parameters
        ----------
        name : str, HorizontalAutoscaler or ThresholdAutoscaler
            The name of the Deployment, or without `hpa`, the autoscaler.
        hpa : HorizontalAutoscaler, ThresholdAutoscaler, HorizontalPodAutoscaler or None, optional
            Replaces any previous autoscaler. None stops autoscaling and keeps the current replica count.

        Raises
        ------
        InputError
            If the Deployment does not exist (UnknownName), or if the autoscaler targets another one.

        Examples
        --------
        >>> from k8slab import Pod, PodPhase
        >>> from k8slab.simulation import HorizontalAutoscaler
        >>> with KubernetesOrchestrator() as orchestrator:
        ...     web = Pod("web", "web", "default", "", PodPhase.PENDING, "nginx:1.27", cpu_request=0.5)
        ...     orchestrator.deploy("web", web, replicas=2)
        ...     orchestrator.autoscale(HorizontalAutoscaler("web", 2, 8))
        """
        name, autoscaler = stored_autoscaler(name, hpa)
        with self._coordinator.changing():
            self._services.live.autoscale(name, autoscaler)
            if autoscaler is not None:
                self._services.warn_of_unused_rules(name)

    def set_load(self, name: str, load: float | str | Load | RecordedLoad | pd.Series | None) -> None:
        """Give a Deployment a CPU demand that its ready pods share equally, and that `autoscale` follows.

        It replaces the pods' reported CPU usage. They use no memory unless you report it.

        Parameters
        ----------
        name : str
            The name of the Deployment.
        load : float, str, Load, RecordedLoad, pandas.Series or None
            The total demand in cores. Its time 0 is now, and the last value of a series holds. None removes the load.

        Raises
        ------
        InputError
            If the Deployment does not exist (UnknownName), or if the load is invalid.
        """
        steps = None if load is None else stored_load(name, load, self.clock.now())
        with self._coordinator.changing():
            self._services.live.set_load(name, steps)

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
            If the Deployment has no HPA.
        """
        with self._coordinator.reading():
            return self._services.live.conditions(name)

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
            If both or neither of the limits are passed, or the name is taken. A budget that came from `storage` is
            replaced instead.
        """
        if (min_available is None) == (max_unavailable is None):
            raise InputError(f"budget {name!r}: expected exactly one of min_available and max_unavailable")
        budget = Budget(name, parse_budget_spec(min_available, max_unavailable), workload=deployment)
        with self._coordinator.acting():
            self._coordinator.protect(budget)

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
        chosen = LeaseMonitor() if detector is None else as_detector(detector, "detector")
        with self._coordinator.changing():
            self._coordinator.heal(chosen, dict(probes or {}), move_after)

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
        admitted = self._services.admitted_pods
        if admitted is None or admitted.admission is None:
            raise InputError("no quotas: this orchestrator was created without namespaces")
        with self._reading():
            if not self._coordinator.tracks_quotas():
                admitted.admission.adopt()
            return admitted.admission.quotas(namespace)

    def fail_probes(self, pod_id: str) -> None:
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
        with self._coordinator.changing():
            self._services.live.fail_probes(pod_id)

    def pass_probes(self, pod_id: str) -> None:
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
        with self._coordinator.changing():
            self._services.live.pass_probes(pod_id)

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
        with self._coordinator.reading():
            return self._services.live.rows.recent(table)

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
        with self._coordinator.changing():
            return self._services.live.evict(pod_id, reason)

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
        with self._coordinator.changing():
            self._services.live.drain(node_id, reason)

    def uncordon(self, node_id: str) -> None:
        """Make a node schedulable again, and cancel any drain. A failed node opens when its heartbeats return.

        Parameters
        ----------
        node_id : str
            The ID of the node.

        Raises
        ------
        UnknownName
            If the node does not exist.
        """
        with self._coordinator.acting():
            self._services.uncordon(node_id)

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
            self._services.state_is_private = False
            port = cast("ControllerPort", controller)
            self._services.control.add(port)
            self._services.user_controllers.add(port.name)
        else:
            with self._coordinator.unconfirmed(), lock_of(self.nodes):
                self._services.custom_controllers().add(controller, self.clock.now())
        self._coordinator.loop.wake()

    # -- consensus ---------------------------------------------------------------

    def get_raft_state(self) -> RaftState:
        """Return a snapshot of this member's Raft state. A member without peers is always the leader."""
        return self.consensus.get_raft_state()

    def append_log_entry(self, entry: dict[str, Any]) -> bool:
        """Append an entry to the Raft log. On a network between processes, also wait until it is committed.

        Parameters
        ----------
        entry : dict
            The entry to append. It may have any keys, and has no effect on the cluster.

        Returns
        -------
        bool
            False if this member is not the leader. The entry is then not in the log.

        Raises
        ------
        InputError
            If the entry is nested more than 100 levels deep, or has a value that the log store or network cannot carry.
        NotCommitted
            If the commit was not confirmed in time. The entry may still be committed.
        """
        return self._coordinator.append_log_entry(entry)

    @property
    def is_leader(self) -> bool:
        """Whether this member considers itself the leader. A replaced leader does so until it learns of the change."""
        return self._services.leads()

    @contextmanager
    def _reading(self) -> Iterator[None]:
        """Run several reads on one version of the state."""
        lock = nullcontext() if self._services.state is None else self._services.state.lock
        with self._coordinator.reading(), lock:
            yield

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
        with self._reading():
            return cluster_stats(self._services)

    def placement(self) -> Placement:
        """Return a copy of the current state, with the frames, utilization, plots and report of a `Placement`.

        Returns
        -------
        Placement
            Its workload has the pods that are bound to a node, followed by the pending pods.
        """
        with self._reading():
            return state_placement(current_state(self._services))

    @property
    def frames(self) -> OrchestratorFrames:
        """The frames `pods`, `nodes`, `scaling`, `healing`, `roles`, `replicas`, `utilization` and `loads`."""
        return OrchestratorFrames(self._coordinator)

    @property
    def plot(self) -> OrchestratorPlots:
        """The plotting method `timeline`, which shows replicas, utilization, failed nodes and the leader over time."""
        return OrchestratorPlots(OrchestratorFrames(self._coordinator))

    def set_observer(self, observer: OrchestratorObserver | None) -> None:
        """Report scheduling, scaling and healing to an observer, or to None. Raises StateConflict if there is one."""
        if observer is not None and self.scheduler.observer is not None:
            raise StateConflict("this orchestrator already has an exporter or observer: close that one first")
        if observer is not None:
            observer = cast("OrchestratorObserver", CallsAfterCommit(observer, lock_of(self.nodes)))
        self.scheduler.observer = self.autoscaler.observer = self.healer.observer = observer
        if self.healer.draining is not None:
            self.healer.draining.rows.observer = observer

    def step(self) -> None:
        """Run one control step: check health, heal, scale, place pending pods, and run other controllers that are due.

        A failing controller does not block the others. Its exception is logged, and is raised after all have run. With
        peers, this also advances Raft's timers, and followers run no controllers.
        """
        self._coordinator.step()

    def run(
        self, duration: str | float, members: Iterable[KubernetesOrchestrator] = (), *, progress: bool = True
    ) -> None:
        """Let time pass on the clock, and call `step` at the start, every 5 s, and at the end.

        Parameters
        ----------
        duration : str or float
            Such as "10m", or a number of seconds. With a `VirtualClock`, the call does not wait.
        members : iterable of KubernetesOrchestrator, optional
            Other orchestrators on the same clock to step too. Raft members are stepped every 0.5 s.
        progress : bool, default True
            Whether to show a progress bar in a terminal or a notebook, once the call has lasted two seconds.

        Raises
        ------
        StateConflict
            If a background thread runs the steps.
        Interrupted
            After Ctrl-C.
        """
        coordinators = [member._coordinator for member in dict.fromkeys([self, *members])]
        total_ns = duration_ns(duration, "duration")
        label = f"running {format_duration(total_ns)}"
        with progress_bar(label, max(total_ns, 1), show=progress, announce=False, percent=True) as bar:
            run_together(coordinators, total_ns, bar.set_completed)

    def close(self) -> None:
        """Stop the background threads and wait for them to exit. Release the lease and connections of adapters."""
        self._coordinator.close()

    def __enter__(self) -> KubernetesOrchestrator:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()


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
