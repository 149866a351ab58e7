"""The user-facing configuration of cluster-autoscaler, and the construction of its controller."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, fields
from typing import Any, Final

from k8slab.application.node_autoscaling.cluster_autoscaler import AutoscalerConfig
from k8slab.application.node_autoscaling.cluster_autoscaler import ClusterAutoscaler as ClusterAutoscalerLoop
from k8slab.application.node_autoscaling.running_pods import DrainClassifier
from k8slab.application.node_autoscaling.scale_down import ScaleDownRules
from k8slab.application.node_autoscaling.scale_up import ScaleUpLimits
from k8slab.domain.api_parsing import check_field_types, expect_integer, expect_list
from k8slab.domain.node_autoscaling.cluster_autoscaler import expanders
from k8slab.domain.node_autoscaling.cluster_autoscaler.deletion_budget import DeletionBudget
from k8slab.domain.node_autoscaling.cluster_autoscaler.expanders import Chain, ExpansionOption, Options, Pricing
from k8slab.domain.node_autoscaling.cluster_autoscaler.utilization import IgnoredPods
from k8slab.domain.ports import ControllerPort
from k8slab.errors import InputError, UnknownName
from k8slab.simulation.disruption.evictor import daemon_pods, ensure_evictor
from k8slab.simulation.distributions import Duration
from k8slab.simulation.node_autoscaling.cloud import Cloud
from k8slab.simulation.node_autoscaling.instance_catalogue import InstanceCatalogue, as_catalogue
from k8slab.simulation.node_autoscaling.instance_types import NodeGroup, check_groups
from k8slab.simulation.runtime.fast_forward import FastForwarder
from k8slab.simulation.runtime.world import World
from k8slab.units import duration_ns
from k8slab.validation import check_integer, check_number

EXPANDERS: Final = ("least-waste", "most-pods", "least-nodes", "priority", "price", "random")
_INTEGER_FIELDS: Final = (
    "max_nodes_total", "max_nodes_per_scale_up", "max_scale_down_parallelism", "max_drain_parallelism", "ok_unready",
    "max_bulk_soft_taint_count",
)  # fmt: skip
# Hourly prices of a core and of a GiB in cluster-autoscaler's price model.
_CORE_PRICE: Final = 0.033174
_GIB_PRICE: Final = 0.004446
_DURATION_FIELDS: Final = (
    "scan_interval", "new_pod_delay", "delay_after_add", "delay_after_failure", "delay_after_delete", "unneeded_time",
    "unready_time", "max_node_provision_time", "blocking_system_pod_timeout",
)  # fmt: skip


@dataclass(frozen=True, kw_only=True)
class ClusterAutoscaler:
    """A simulated cluster-autoscaler, which resizes node groups. The defaults are upstream's.

    Durations are strings such as "10m", or numbers of seconds.

    Parameters
    ----------
    groups : sequence of NodeGroup or mapping
        The node groups. A mapping holds the arguments of `NodeGroup`, and its `instance_type` may be a name in
        `catalogue`.
    catalogue : InstanceCatalogue or str, optional
        The instance types, or the path of a catalog file. The default is `InstanceCatalogue.example()`.
    expander : str or sequence of str, default "least-waste"
        How to choose the group to scale up: "least-waste", "most-pods", "least-nodes", "priority", "price" or "random".
        Several expanders, as a list or separated by commas, narrow the options in order. Remaining ties are broken at
        random.
    priorities : mapping of int to sequence of str, optional
        Regular expressions for group names by priority, such as ``{50: ["spot-.*"], 10: [".*"]}``. The highest priority
        wins. Required for the "priority" expander.
    scan_interval : str or float, default "10s"
        The interval between scans.
    new_pod_delay : str or float, default 0
        Pods younger than this do not trigger a scale-up.
    expendable_pods_priority_cutoff : int, default -10
        Pods of a lower priority do not trigger a scale-up or block a scale-down. They are removed with their node.
    scoring : bool, default False
        Whether the scheduling simulation uses the policy's scores. Upstream uses first fit.
    scale_down : bool, default True
        Whether to remove unneeded nodes.
    scale_down_unready_enabled : bool, default True
        Whether unready nodes may be removed.
    utilization_threshold : float, default 0.5
        The highest utilization (requests / allocatable, from 0 to 1) at which a ready node is considered for
        scale-down.
    ignore_daemonsets_utilization : bool, default False
        Whether to subtract the requests of DaemonSet pods from both the usage and the capacity of a node.
    ignore_mirror_pods_utilization : bool, default False
        The same for mirror pods, which are the pods that a Node owns.
    unneeded_time : str or float, default "10m"
        How long a ready node must be unneeded before it is removed.
    unready_time : str or float, default "20m"
        How long an unready node must be unneeded before it is removed.
    delay_after_add : str or float, default "10m"
        How long scale-down pauses after a scale-up.
    delay_after_failure : str or float, default "3m"
        How long scale-down pauses after a failed scale-down.
    delay_after_delete : str or float, default 0
        How long scale-down pauses after the start of a node deletion.
    max_scale_down_parallelism : int, default 10
        The maximum number of nodes that are deleted at once.
    max_drain_parallelism : int, default 1
        The maximum number of nodes that are drained at once.
    max_nodes_total : int, default 0
        The maximum number of nodes in the cluster, or 0 for no limit.
    max_nodes_per_scale_up : int, default 1000
        The maximum number of nodes that one scale-up adds, or 0 for no limit.
    max_node_provision_time : str or float, default "15m"
        A requested node that has not joined after this time counts as a failed scale-up.
    max_unready_percent : float, default 45.0
        The autoscaler halts while the unready nodes exceed both this percentage and `ok_unready`. A group whose own
        unready nodes exceed both is not scaled up.
    ok_unready : int, default 3
        The number of unready nodes that is tolerated regardless of `max_unready_percent`.
    evict_bare_pods : bool, default False
        Whether pods without a controller may be evicted, after which they are pending again. Upstream never evicts
        them.
    skip_nodes_with_custom_controller_pods : bool, default True
        Whether a pod blocks the removal of its node if its controller is not a ReplicaSet, ReplicationController,
        StatefulSet, Job or DaemonSet.
    skip_nodes_with_local_storage : bool, default True
        Whether a pod with a hostPath volume or an emptyDir on disk blocks the removal of its node.
    skip_nodes_with_system_pods : bool, default True
        Whether a kube-system pod without a disruption budget blocks the removal of its node.
    blocking_system_pod_timeout : str or float, default "1h"
        How long after its start a kube-system pod without a disruption budget blocks the removal of its node.
    max_bulk_soft_taint_count : int, default 10
        Unneeded nodes get the PreferNoSchedule taint ``DeletionCandidateOfClusterAutoscaler``, which steers new pods
        away from them. This is the most nodes that one scan taints or untaints. 0 disables the taint.
    name : str, default "cluster-autoscaler"
        The name of the autoscaler in results and error messages.

    Raises
    ------
    InputError
        If an argument is invalid. The message names the autoscaler, the argument and its value.
    UnknownName
        If an expander or a key of a group is unknown.

    Notes
    -----
    A scale-up is postponed while all pods that need new nodes are younger than 2 s, or while all of those that request
    GPUs are younger than 30 s.

    Labels take the place of annotations. A node is not removed if it has the label
    ``cluster-autoscaler.kubernetes.io/scale-down-disabled=true``, or if it runs a pod with
    ``cluster-autoscaler.kubernetes.io/safe-to-evict`` set to ``false`` or ``on-completion``, or with
    ``k8slab.io/local-storage=true``.
    """

    groups: Sequence[NodeGroup | Mapping[str, Any]]
    catalogue: InstanceCatalogue | str | None = None
    expander: str | Sequence[str] = "least-waste"
    priorities: Mapping[Any, Sequence[str]] = field(default_factory=dict)
    scan_interval: Duration = "10s"
    new_pod_delay: Duration = 0
    expendable_pods_priority_cutoff: int = -10
    scoring: bool = False
    scale_down: bool = True
    scale_down_unready_enabled: bool = True
    utilization_threshold: float = 0.5
    ignore_daemonsets_utilization: bool = False
    ignore_mirror_pods_utilization: bool = False
    unneeded_time: Duration = "10m"
    unready_time: Duration = "20m"
    delay_after_add: Duration = "10m"
    delay_after_failure: Duration = "3m"
    delay_after_delete: Duration = 0
    max_scale_down_parallelism: int = 10
    max_drain_parallelism: int = 1
    max_nodes_total: int = 0
    max_nodes_per_scale_up: int = 1000
    max_node_provision_time: Duration = "15m"
    max_unready_percent: float = 45.0
    ok_unready: int = 3
    evict_bare_pods: bool = False
    skip_nodes_with_custom_controller_pods: bool = True
    skip_nodes_with_local_storage: bool = True
    skip_nodes_with_system_pods: bool = True
    blocking_system_pod_timeout: Duration = "1h"
    max_bulk_soft_taint_count: int = 10
    name: str = "cluster-autoscaler"

    def __post_init__(self) -> None:
        check_field_types(self, f"{self}")
        object.__setattr__(self, "groups", parse_groups(self.groups, self.catalogue, f"{self}"))
        chain = self.expander.split(",") if isinstance(self.expander, str) else self.expander
        names = f"names from {', '.join(EXPANDERS)}"
        chosen = tuple(name.strip() for name in expect_list(chain, f"{self}: expander", names, str))
        if not chosen:
            raise InputError(f"{self}: expander is empty; expected {names}")
        object.__setattr__(self, "expander", chosen)
        for name in chosen:
            if name not in EXPANDERS:
                raise UnknownName("expander", name, EXPANDERS, f"In {self}.")
        if "priority" in chosen and not self.priorities:
            raise InputError(
                f'{self}: expander "priority" needs priorities, such as priorities={{50: ["spot-.*"], 10: [".*"]}}'
            )
        self._parse_priorities()
        for key in _DURATION_FIELDS:
            duration_ns(getattr(self, key), f"{self}: {key}", least_ns=int(key == "scan_interval"))
        for key, maximum in (("utilization_threshold", 1), ("max_unready_percent", 100)):
            value = getattr(self, key)
            check_number(value, f"{self}: {key}", 0, maximum)
        cutoff = "expendable_pods_priority_cutoff"
        expect_integer(getattr(self, cutoff), f"{self}: {cutoff}", -(2**31), 2**31 - 1)
        for key in _INTEGER_FIELDS:
            value = getattr(self, key)
            check_integer(value, f"{self}: {key}", 0)

    def __str__(self) -> str:
        return f"autoscaler {self.name!r}"

    def config(self) -> AutoscalerConfig:
        """Convert the settings to the controller's configuration.

        Returns
        -------
        AutoscalerConfig
            The settings, with durations in ns.
        """
        ns = {key: duration_ns(getattr(self, key)) for key in _DURATION_FIELDS}
        budget = DeletionBudget(self.max_scale_down_parallelism, self.max_drain_parallelism)
        ignored = IgnoredPods(self.ignore_daemonsets_utilization, self.ignore_mirror_pods_utilization)
        return AutoscalerConfig(
            scan_ns=ns["scan_interval"],
            new_pod_delay_ns=ns["new_pod_delay"],
            scoring=self.scoring,
            scale_down=self.scale_down,
            delay_after_add_ns=ns["delay_after_add"],
            delay_after_failure_ns=ns["delay_after_failure"],
            delay_after_delete_ns=ns["delay_after_delete"],
            provision_ns=ns["max_node_provision_time"],
            max_unready_percent=self.max_unready_percent,
            ok_unready=self.ok_unready,
            soft_taint_count=self.max_bulk_soft_taint_count,
            limits=ScaleUpLimits(self.max_nodes_total, self.max_nodes_per_scale_up),
            rules=ScaleDownRules(
                self.utilization_threshold,
                ns["unneeded_time"],
                ns["unready_time"],
                self.scale_down_unready_enabled,
                ignored,
                budget=budget,
            ),
        )

    def build(self, world: World) -> ControllerPort:
        """Create the controller. Also adds the cloud provider, and an evictor if the simulation has none.

        Parameters
        ----------
        world : World
            The components of the simulation run.

        Returns
        -------
        ControllerPort
            The cluster-autoscaler controller.

        Raises
        ------
        InputError
            If the cluster's nodes violate a group's size limits, or an instance type cannot fit its DaemonSets.
        """
        groups: Any = self.groups
        cloud = Cloud(world, groups)
        evictor, budgets = ensure_evictor(world)
        classifier = DrainClassifier(
            world.state,
            lambda rows: daemon_pods(world, rows),
            bare_block=not self.evict_bare_pods,
            protected=budgets.protects,
            expendable_below=self.expendable_pods_priority_cutoff,
            custom_block=self.skip_nodes_with_custom_controller_pods,
            storage_block=self.skip_nodes_with_local_storage,
            system_block=self.skip_nodes_with_system_pods,
            system_timeout_ns=duration_ns(self.blocking_system_pod_timeout),
        )
        world.calendar.add(cloud)
        if isinstance(world.calendar.fast_forwarder, FastForwarder):
            world.calendar.fast_forwarder.add_cloud(cloud)
        world.parts.cloud = cloud
        controller: ClusterAutoscalerLoop = ClusterAutoscalerLoop(
            world.state,
            cloud,
            world.sink,
            world.policy,
            unschedulable=lambda: world.scheduler.waiting_rows,
            expander=self._build_expander(cloud, world, lambda: controller.nodes),
            classifier=classifier,
            evictor=evictor,
            budgets=budgets,
            config=self.config(),
            name=self.name,
        )
        return controller

    def _parse_priorities(self) -> dict[int, tuple[str, ...]]:
        parsed = {}
        for rank, patterns in self.priorities.items():
            try:
                number = int(str(rank))
            except ValueError as error:
                raise InputError(f"{self}: invalid priority {rank!r}; expected an integer") from error
            for pattern in expect_list(patterns, f"{self}: priority {rank}", "regular expressions", str):
                try:
                    re.compile(pattern)
                except re.error as error:
                    problem = f"{pattern!r} is not a valid regular expression: {error}"
                    raise InputError(f"{self}: priority {rank}: {problem}") from error
            parsed[number] = tuple(patterns)
        return parsed

    def _build_expander(
        self, cloud: Cloud, world: World, nodes: Callable[[], int]
    ) -> Callable[[Options], ExpansionOption | None]:
        rng = world.streams.generator(f"expander/{self.name}")
        filters: dict[str, Callable[[Options], list[ExpansionOption]]] = {
            "least-waste": expanders.least_waste,
            "most-pods": expanders.most_pods,
            "least-nodes": expanders.least_nodes,
            "priority": lambda options: expanders.priority(options, self._parse_priorities()),
            "price": lambda options: expanders.price(options, _pricing(options, cloud, nodes())),
        }
        chain = Chain[ExpansionOption](
            [filters[name] for name in self.expander if name != "random"],
            lambda remaining: remaining[int(rng.integers(len(remaining)))] if remaining else None,
        )
        return chain.best


def parse_groups(
    entries: Sequence[NodeGroup | Mapping[str, Any]], catalogue: InstanceCatalogue | str | None, where: str
) -> tuple[NodeGroup, ...]:
    """Return the groups, with mappings converted to `NodeGroup`. Errors are prefixed with `where`."""
    types = as_catalogue(catalogue, where)
    known = [entry.name for entry in fields(NodeGroup)]
    groups = []
    for entry in expect_list(entries, f"{where}: groups", "NodeGroups or mappings of their arguments"):
        if isinstance(entry, Mapping):
            name = f"group {entry.get('name')!r}"
            for key in entry:
                if key not in known:
                    raise UnknownName("key", str(key), known, f"In {where}, {name}.")
            for key in ("name", "instance_type"):
                if key not in entry:
                    raise InputError(f"{where}: {name}: {key} is missing; expected name and instance_type")
            try:
                instance_type = entry["instance_type"]
                groups.append(
                    NodeGroup(
                        **{
                            **entry,
                            "instance_type": types[instance_type] if isinstance(instance_type, str) else instance_type,
                        }
                    )
                )
            except InputError as error:
                raise InputError(f"{where}: {name}: {error}") from error
        else:
            groups.append(entry)
    try:
        check_groups(groups)
    except InputError as error:
        raise InputError(f"{where}: {error}") from error
    return tuple(groups)


def _pricing(options: Options, cloud: Cloud, cluster_size: int) -> Pricing:
    nodes = {group.name: group.price_per_hour for group in cloud.groups}
    pods = {
        name: _pod_price(shape.cpu_milli, shape.memory_bytes)
        for option in options
        for name, shape in zip(option.pods, option.pod_shapes, strict=True)
    }
    preferred = expanders.preferred_node_cores(cluster_size)
    return Pricing(nodes, pods, _pod_price(500, 500 * 2**20), preferred * 1000)


def _pod_price(cpu_milli: int, memory_bytes: int) -> float:
    return _CORE_PRICE * cpu_milli / 1000 + _GIB_PRICE * memory_bytes / 2**30
