"""The user-facing configuration of Karpenter and its node pools, and the construction of its controller.

The simulated cloud knows only node groups, so each pool is divided into groups: one for each combination of instance
type, zone and choice of labels. Karpenter chooses a group for each node that it launches.
"""

import math
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, fields, replace
from datetime import UTC, datetime, timedelta
from itertools import product
from typing import Any, Final

import numpy as np

from k8slab.application.node_autoscaling.karpenter.pools import (
    BALANCED,
    CAPACITY_TYPE,
    CONSOLIDATION_POLICIES,
    DEFAULT_START,
    DRIFTED_LABEL,
    NODE_LIMIT,
    UNDERUTILIZED,
    UNLIMITED,
    PoolConfig,
)
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.api_parsing import as_instance, check_field_types, expect_integer, expect_list
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.cluster.manifest_taints import taints_as_text
from k8slab.domain.cluster.plausible_amounts import check_units
from k8slab.domain.cluster.pod_spec import ZONE
from k8slab.domain.cluster.resources import PODS, ResourceSchema
from k8slab.domain.dates import with_attributes
from k8slab.domain.node_autoscaling.karpenter import budgets
from k8slab.domain.node_autoscaling.karpenter.budgets import BUDGET_REASONS
from k8slab.domain.node_autoscaling.karpenter.cron import Cron
from k8slab.domain.node_autoscaling.karpenter.disruption_cost import BALANCED_K
from k8slab.domain.node_autoscaling.karpenter.versions import Version
from k8slab.domain.ports import ControllerPort
from k8slab.errors import InputError, UnknownName
from k8slab.limits import NODES
from k8slab.simulation.disruption.evictor import daemon_pods, ensure_evictor, pods_of_kind
from k8slab.simulation.distributions import Duration
from k8slab.simulation.node_autoscaling.cloud import Cloud
from k8slab.simulation.node_autoscaling.instance_catalogue import InstanceCatalogue, as_catalogue
from k8slab.simulation.node_autoscaling.instance_types import (
    PLATFORM_LABELS,
    TYPE_LABEL,
    InstanceType,
    NodeGroup,
    check_groups,
)
from k8slab.simulation.reprs import repr_without_default
from k8slab.simulation.runtime.fast_forward import attach_cloud
from k8slab.simulation.runtime.world import World
from k8slab.units import Quantity, amount, duration_ns
from k8slab.validation import check_positive, check_unique, error_context, is_integer
lazy from k8slab.application.node_autoscaling.karpenter.controller import Karpenter as KarpenterLoop
lazy from k8slab.application.node_autoscaling.karpenter.controller import KarpenterConfig
lazy from k8slab.application.node_autoscaling.karpenter.pods import DisruptionClassifier

POOL_LABEL: Final = "karpenter.sh/nodepool"
# The maximum size of each of a pool's groups. In practice, the pool's resource limits bound its size.
MAX_GROUP_SIZE: Final = 1_000_000
# The largest minValues that the NodePool schema accepts.
MAX_MIN_VALUES: Final = 50
# Karpenter counts all values of these labels in which a type is offered, whatever the pool and the pods require.
OFFERING_LABELS: Final = (ZONE, CAPACITY_TYPE)
PREFERENCE_POLICIES: Final = ("Respect", "Ignore")
_DURATION_FIELDS: Final = ("batch_idle", "batch_max", "poll", "validation", "registration")


@dataclass(frozen=True, kw_only=True)
class NodeBudget:
    """A disruption budget, which limits how many nodes of a Karpenter node pool are disrupted at once.

    Parameters
    ----------
    nodes : str, default "10%"
        A count such as "10", or a percentage of the pool's nodes, rounded up. Nodes that are being deleted or are not
        ready count against it.
    reasons : sequence of str, optional
        The reasons that the budget applies to: "Empty", "Underutilized" or "Drifted". The default is all of them.
        "Unhealthy" is valid too, but has no effect, because node repair is not simulated.
    schedule : str, optional
        When the budget becomes active, as a cron schedule in UTC or a descriptor such as "@daily". Requires `duration`.
        Without both, the budget is always active.
    duration : str or float, optional
        How long the budget stays active each time, as a duration such as "8h" or in seconds. Requires `schedule`.

    Raises
    ------
    InputError
        If an argument is invalid. The message names the argument and its value.
    """

    nodes: str = "10%"
    reasons: Sequence[str] = ()
    schedule: str | None = None
    duration: Duration | None = None

    def __post_init__(self) -> None:
        for reason in expect_list(self.reasons, f"{self}: reasons", f"names from {', '.join(BUDGET_REASONS)}"):
            if reason not in BUDGET_REASONS:
                raise UnknownName("reason", reason, BUDGET_REASONS, f"In {self}.")
        self._active_time()  # An error of the duration already names this budget.
        with error_context(self):
            # As in the NodePool schema: not negative, and at most 100%. In a pool of 100 nodes, a count and a
            # percentage both allow the number that is written.
            number = self.rule().allowed(100)
            if number < 0 or (str(self.nodes).endswith("%") and number > 100):
                raise InputError('expected 0 or more, or "0%" to "100%"')
            if self.schedule is not None:
                Cron.parse(str(self.schedule))

    def __str__(self) -> str:
        return f"budget of {self.nodes!r} nodes"

    def rule(self) -> budgets.NodeBudget:
        """Convert the budget to the form that the controller evaluates."""
        return budgets.NodeBudget(str(self.nodes), tuple(self.reasons) or None, self.schedule, self._active_time())

    def _active_time(self) -> timedelta | None:
        if self.duration is None:
            return None
        return timedelta(microseconds=duration_ns(self.duration, f"{self}: duration", least_ns=1000) // 1000)


@dataclass(frozen=True, kw_only=True)
class NodePool:
    """A Karpenter node pool. Nodes are launched individually, each as the cheapest type that fits its pods.

    Durations are strings such as "10m", or numbers of seconds.

    Parameters
    ----------
    name : str, default "default"
        The name of the pool.
    instance_types : sequence of InstanceType or str, optional
        The allowed types, or their names in the autoscaler's catalog. The default is the whole catalog. A type with the
        label ``karpenter.sh/capacity-type=spot`` is spot capacity.
    weight : int, default 0
        From 0 to 100. Pools are tried by decreasing weight, and then by decreasing name.
    limits : mapping of str to quantity, optional
        Limits on the total `capacity` of the pool's nodes, such as ``{"cpu": 1000, "memory": "1000Gi"}``, or on their
        number, as in ``{"nodes": 20}``. Nodes that are being deleted do not count. The default is no limit.
    labels : mapping of str to str, optional
        Node labels, in addition to the instance type's labels.
    taints : str, or sequence of str or dict, optional
        Node taints such as "key=value:NoSchedule", in addition to the instance type's taints.
    zones : sequence of str, optional
        The zones in which nodes can be launched. A node whose pods leave the zone open gets a random one. By default,
        nodes have no zone.
    consolidation_policy : {"WhenEmptyOrUnderutilized", "WhenEmpty", "Balanced"}
        Which nodes may be consolidated. The default is "WhenEmptyOrUnderutilized".
    consolidate_after : str or float, default 0
        How long after its last pod was added or removed a node may be consolidated. "Never" disables consolidation.
        During a finite delay, the node also receives no pods from nodes that are consolidated, since Karpenter 1.14.
    balanced_k : float, default 2.0
        For the "Balanced" policy only. A move is accepted if the fraction of the pool's price that it saves, divided by
        its fraction of the pool's disruption cost, is at least 1 / k.
    budgets : sequence of NodeBudget or mapping, default (NodeBudget(),)
        The disruption budgets, or mappings of their arguments. The default allows 10% of the nodes, and an empty
        sequence sets no limit.
    expire_after : str or float, default "Never"
        The age at which a node is drained, regardless of `budgets`. Upstream's default is 720h.
    termination_grace_period : str or float, optional
        How long a drain may take. A pod that is still running is deleted its own grace period before this deadline,
        regardless of disruption budgets and do-not-disrupt. The default is no limit.
    initial : mapping of str to int, optional
        The number of nodes that `cluster_of` creates, by instance type, such as ``{"general-4": 2}``. The default is
        none.
    label_choices : mapping of str to sequence of str, optional
        Node labels whose value follows the pods, such as ``{"team": ["a", "b"]}``. A new node gets a value that its
        pods accept.
    replicas : int, optional
        Makes the pool static: it keeps this many nodes, launches none for pending pods, and is not consolidated. Its
        only limit is on ``"nodes"``.
    drifted_types : sequence of InstanceType or str, optional
        The types whose `initial` nodes have drifted, as after an edit of the pool or a new machine image. Karpenter
        replaces these nodes within `budgets`. It launches such a type only if `instance_types` allows it too.
    min_values : mapping of str to int, optional
        Labels of instance types, each with the number of its values that a new node must still be able to have, such as
        ``{"node.kubernetes.io/instance-type": 3}``. A pod joins a planned node only if enough types remain, and a
        replacement needs enough cheaper types.

    Raises
    ------
    InputError
        If an argument is invalid. The message names the pool, the argument and its value.
    """

    name: str = "default"
    instance_types: Sequence[InstanceType | str] = ()
    weight: int = 0
    limits: Mapping[str, Quantity] = field(default_factory=dict)
    labels: Mapping[str, str] = field(default_factory=dict)
    taints: str | Sequence[str] = ()
    zones: Sequence[str] = ()
    consolidation_policy: str = UNDERUTILIZED
    consolidate_after: Duration = 0
    balanced_k: float = BALANCED_K
    budgets: Sequence[NodeBudget | Mapping[str, Any]] = (NodeBudget(),)
    expire_after: Duration = "Never"
    termination_grace_period: Duration | None = None
    initial: Mapping[str, int] = field(default_factory=dict)
    label_choices: Mapping[str, Sequence[str]] | None = None
    replicas: int | None = None
    drifted_types: Sequence[InstanceType | str] | None = None
    min_values: Mapping[str, int] | None = None

    def __post_init__(self) -> None:
        check_field_types(self, f"{self}", initial={"general-4": 2}, limits={"cpu": 1000, "memory": "1000Gi"})
        object.__setattr__(self, "taints", taints_as_text(self.taints, str(self)))
        if self.consolidation_policy not in CONSOLIDATION_POLICIES:
            raise UnknownName("consolidation policy", self.consolidation_policy, CONSOLIDATION_POLICIES, f"In {self}.")
        if self.balanced_k != BALANCED_K and self.consolidation_policy != BALANCED:
            raise InputError(f"{self}: balanced_k={self.balanced_k!r} requires consolidation_policy={BALANCED!r}")
        check_positive(self.balanced_k, f"{self}: balanced_k")
        is_int = is_integer(self.weight)
        if not is_int or not 0 <= self.weight <= 100:
            raise InputError(f"{self}: weight={self.weight!r}; expected an integer from 0 to 100")
        for name, value in self.limits.items():
            if amount(name, value, f"{self}, limits, {name}") < 0:
                raise InputError(f"{self}: limits, {name}={value!r} is negative; expected 0 or more")
        check_units(self.limits, f"{self}: limits", max_cores=math.inf)
        if NODE_LIMIT in self.limits and PODS in self.limits:
            raise InputError(f"{self}: limits has both nodes and pods; expected at most one of them")
        if self.replicas is not None:
            NODES.check(expect_integer(self.replicas, f"{self}: replicas", 0, MAX_GROUP_SIZE), f"{self}: replicas")
            other_limits = self.limits.keys() - {NODE_LIMIT}
            if other_limits:
                raise InputError(f"{self}: limits has {min(other_limits)}; a pool with replicas can limit only nodes")
        for key, values in (self.label_choices or {}).items():
            if not expect_list(values, f"{self}: label_choices, {key}", "label values", str):
                raise InputError(f"{self}: label_choices, {key} is empty; expected one or more values")
        for key, count in (self.min_values or {}).items():
            expect_integer(count, f"{self}: min_values, {key}", 1, MAX_MIN_VALUES)
            if key in OFFERING_LABELS:
                raise InputError(f"{self}: min_values has {key}, which pods do not narrow; expected a type's own label")
        _duration_or_never(self, "consolidate_after", 0)
        _duration_or_never(self, "expire_after", 1)
        if self.termination_grace_period is not None:
            duration_ns(self.termination_grace_period, f"{self}: termination_grace_period")
        for name, count in self.initial.items():
            if is_integer(count):
                NODES.check(count, f"{self}: initial, {name}")
            expect_integer(count, f"{self}: initial, {name}", 0, MAX_GROUP_SIZE)
        expect_list(self.instance_types, f"{self}: instance_types", "InstanceTypes or their names", InstanceType | str)
        expect_list(
            self.drifted_types or (), f"{self}: drifted_types", "InstanceTypes or their names", InstanceType | str
        )
        expect_list(self.zones, f"{self}: zones", "zone names", str)
        entries = expect_list(self.budgets, f"{self}: budgets", "NodeBudgets or mappings of their arguments")
        object.__setattr__(self, "budgets", tuple(self._budget(entry) for entry in entries))

    def __str__(self) -> str:
        return f"node pool {self.name!r}"

    @property
    def delays_consolidation(self) -> bool:
        """Whether the pool's nodes are consolidated, but only some time after their last pod event."""
        return self.replicas is None and 0 < _duration_or_never(self, "consolidate_after", 0) < NEVER

    def _budget(self, value: NodeBudget | Mapping[str, Any]) -> NodeBudget:
        if not isinstance(value, NodeBudget | Mapping):
            raise InputError(f"{self}: budgets contains {value!r}; expected a NodeBudget or a mapping of its arguments")
        try:
            return as_instance(NodeBudget, value, f"{self}, budgets")
        except UnknownName:
            raise
        except InputError as error:
            raise InputError(f"{self}: {error}") from error

    def groups(self, types: Sequence[InstanceType], drifted: Sequence[InstanceType] = ()) -> tuple[NodeGroup, ...]:
        """Return one node group per instance type, zone and choice of labels, by which nodes are counted and billed.

        Parameters
        ----------
        types : sequence of InstanceType
            The pool's instance types.
        drifted : sequence of InstanceType, optional
            The types of its drifted nodes. Their groups follow the others, and their names end in ".drifted".

        Returns
        -------
        tuple of NodeGroup
            The groups, named POOL.TYPE or POOL.TYPE.ZONE, followed by the value of each label that has several.

        Raises
        ------
        UnknownName
            If `initial` names a type that is in neither `types` nor `drifted`, or if `min_values` names a label that no
            type has.
        """
        known = [instance_type.name for instance_type in (*types, *drifted)]
        for name in self.initial:
            if name not in known:
                raise UnknownName("instance type", name, known, f"In {self}, initial.")
        described = {TYPE_LABEL, *PLATFORM_LABELS}.union(*(instance_type.labels for instance_type in types))
        unknown = set(self.min_values or ()) - described
        if types and unknown:
            raise UnknownName("instance type label", min(unknown), sorted(described), f"In {self}, min_values.")
        drifted_names = {instance_type.name for instance_type in drifted}

        # The initial nodes of a drifted type belong to its drifted groups, and not to its regular ones.
        current = {name: count for name, count in self.initial.items() if name not in drifted_names}
        groups = self._groups_of(types, current)
        for instance_type in drifted:
            count = self.initial.get(instance_type.name, 0)
            # A type without initial nodes describes nodes of a dump. They have their own zones and labels, so one group
            # can hold them all.
            layout = self if count else replace(self, zones=(), label_choices=None)
            for group in layout._groups_of([instance_type], self.initial):
                labels = {**group.labels, DRIFTED_LABEL: "true"}
                groups.append(replace(group, name=f"{group.name}.drifted", labels=labels))
        return tuple(groups)

    def _groups_of(self, types: Sequence[InstanceType], initial: Mapping[str, int]) -> list[NodeGroup]:
        """Return the groups of these types. `initial` has the number of initial nodes by type."""
        groups = []
        choices = self.label_choices or {}
        for instance_type, values in product(types, product(*choices.values())):
            chosen = dict(zip(choices, values, strict=True))
            suffix = "".join(f".{value}" for key, value in chosen.items() if len(choices[key]) > 1)
            # The initial nodes get the first value of each label choice.
            is_first = all(value == choices[key][0] for key, value in chosen.items())
            labels = {
                CAPACITY_TYPE: instance_type.labels.get(CAPACITY_TYPE, "on-demand"),
                **self.labels,
                **chosen,
                POOL_LABEL: self.name,
            }
            if TYPE_LABEL in instance_type.labels:  # The spot and the on-demand type of a machine differ in name only.
                labels[TYPE_LABEL] = instance_type.labels[TYPE_LABEL]
            # Initial nodes are spread evenly over the zones. The first zones get the remainder.
            zones = self.zones or ("",)
            initial_count = initial.get(instance_type.name, 0) if is_first else 0
            per_zone, remainder = divmod(initial_count, len(zones))
            for number, zone in enumerate(zones):
                name = f"{self.name}.{instance_type.name}{'.' + zone if zone else ''}{suffix}"
                groups.append(
                    NodeGroup(
                        name=name,
                        instance_type=instance_type,
                        max_size=MAX_GROUP_SIZE,
                        initial=per_zone + 1 if number < remainder else per_zone,
                        labels=labels,
                        taints=self.taints,
                        zone=zone,
                    )
                )
        return groups

    def _counted(self, instance_type: InstanceType, schema: ResourceSchema) -> Ints:
        """Return what a node counts against the limits, int64[R]. A limit on nodes uses the entry for pods."""
        amounts = instance_type.capacity_amounts() | ({PODS: 1} if NODE_LIMIT in self.limits else {})
        return schema.vector({name: value for name, value in amounts.items() if name in schema.names})

    def rules(self, schema: ResourceSchema, offered: Collection[str] = ()) -> PoolConfig:
        """Convert the pool to the controller's configuration.

        A limit on a resource that is only `offered` by instance types is omitted, because no pod requests it. Raises
        UnknownName if `limits` names a resource that is in neither `schema` nor `offered`.
        """
        limits = np.full(len(schema), UNLIMITED, dtype=np.int64)
        for name, value in self.limits.items():
            resource = PODS if name == NODE_LIMIT else name
            if resource in schema.names:
                limits[schema.index(resource)] = min(amount(resource, value), UNLIMITED - 1)
            elif resource not in offered:
                raise UnknownName("resource", name, (*schema.names, NODE_LIMIT), f"In {self}, limits.")
        grace = self.termination_grace_period
        consolidate_after_ns = _duration_or_never(self, "consolidate_after", 0) if self.replicas is None else NEVER
        return PoolConfig(
            self.name,
            limits,
            tuple(entry.rule() for entry in self.budgets if isinstance(entry, NodeBudget)),
            self.consolidation_policy,
            consolidate_after_ns,
            _duration_or_never(self, "expire_after", 1),
            NEVER if grace is None else duration_ns(grace),
            float(self.balanced_k),
            self.replicas,
            dict(self.min_values or {}),
        )


@dataclass(frozen=True, kw_only=True)
class Karpenter:
    """A simulated Karpenter, which provisions and consolidates nodes. The defaults are upstream's.

    Durations are strings such as "10s", or numbers of seconds.

    Parameters
    ----------
    node_pools : sequence of NodePool or mapping, default (NodePool(),)
        The node pools, or mappings of their arguments.
    catalogue : InstanceCatalogue or str, optional
        The instance types, or the path of a catalog file. The default is `InstanceCatalogue.example()`.
    batch_idle : str or float, default "1s"
        A batch of pending pods closes when no pod has arrived for this long.
    batch_max : str or float, default "10s"
        The maximum duration of a batch, from its first pod.
    poll : str or float, default "10s"
        The interval between scans for disruption candidates.
    validation : str or float, default "15s"
        The delay before a disruption command is validated and executed.
    registration : str or float, default "15m"
        A launched node that has not joined after this time is abandoned.
    spot_to_spot : bool, default False
        The SpotToSpotConsolidation feature gate.
    preference_policy : {"Respect", "Ignore"}, default "Respect"
        Whether the scheduling simulation considers the preferences of pods. See Notes.
    evict_bare_pods : bool, default True
        Whether pods without a controller are evicted, after which they are pending again. If False, they block the
        disruption of their node.
    starts : str or datetime, optional
        The date at which the run starts, for budgets with a schedule. It is in UTC unless it has a time zone. The
        default is the date of the run's time 0, or without dated inputs 2024-01-01T00:00, a Monday.
    name : str, default "karpenter"
        The name of the autoscaler in results and error messages.
    node_ages : mapping of str to str or float, optional
        The age of initial nodes at the start, by name, which counts toward `expire_after`. The default is 0.
    pod_event_ages : mapping of str to str or float, optional
        How long before the start a pod was last added to or removed from initial nodes, by name, which counts toward
        `consolidate_after`. The default is 0.
    version : str, optional
        The version of Karpenter, such as "1.14.2". Without a patch number, it means the newest patch. The default is
        1.16. Consolidation starts with the node that is least costly to disrupt, except in 1.14.0 to 1.14.4 and 1.15.0
        to 1.15.2, where it starts with the highest price per disruption cost.

    Raises
    ------
    InputError
        If an argument is invalid. The message names the autoscaler, the argument and its value.

    Notes
    -----
    A node is not disrupted if it or one of its pods has the label ``karpenter.sh/do-not-disrupt=true``. On a
    pod, the value may also be a duration such as "30m", which counts from the pod's start. Other values have no effect.
    A node that expires or gets a spot warning is drained nevertheless: its other pods are evicted, and it waits for the
    protected pod.

    A drain evicts system-critical pods after the others are gone. It does not evict the pods that tolerate the taint
    ``karpenter.sh/disrupted``: they end with their node, and their disruption budgets have no effect.

    In both provisioning and consolidation, a pod's preferences start as requirements, and only the first of several
    required node affinity terms applies. If the pod does not fit, constraints are relaxed one at a time: required node
    terms except the last, preferred pod affinity, anti-affinity, node affinity, ScheduleAnyway constraints and finally
    PreferNoSchedule taints. A preference alone can therefore cause a node to be launched or kept. If no node pool has
    a PreferNoSchedule taint, such taints are never relaxed, and the simulation does not use the nodes that have one.

    Runs with preferences take longer, up to four times as long if a pool has a PreferNoSchedule taint.
    ``preference_policy="Ignore"`` avoids this cost, except for required terms and taints.

    Examples
    --------
    >>> autoscalers = [Karpenter(node_pools=[NodePool(name="default", limits={"cpu": 64}, consolidate_after="5m")])]
    """

    __k8slab_launches_nodes__ = True

    node_pools: Sequence[NodePool | Mapping[str, Any]] = field(default_factory=lambda: (NodePool(),))
    catalogue: InstanceCatalogue | str | None = None
    batch_idle: Duration = "1s"
    batch_max: Duration = "10s"
    poll: Duration = "10s"
    validation: Duration = "15s"
    registration: Duration = "15m"
    spot_to_spot: bool = False
    preference_policy: str = "Respect"
    evict_bare_pods: bool = True
    starts: str | datetime = DEFAULT_START
    name: str = "karpenter"
    node_ages: Mapping[str, Duration] | None = None
    pod_event_ages: Mapping[str, Duration] | None = None
    version: str | None = None

    def __post_init__(self) -> None:
        check_field_types(self, f"{self}")
        object.__setattr__(self, "node_pools", parse_pools(self.node_pools, f"{self}"))
        if self.preference_policy not in PREFERENCE_POLICIES:
            raise UnknownName("preference policy", self.preference_policy, PREFERENCE_POLICIES, f"In {self}.")
        for key in _DURATION_FIELDS:
            duration_ns(getattr(self, key), f"{self}: {key}", least_ns=int(key == "poll"))
        self.config()
        object.__setattr__(self, "_groups", self._build_groups())

    def __repr__(self) -> str:
        return repr_without_default(self, "version")

    def __str__(self) -> str:
        return f"autoscaler {self.name!r}"

    @property
    def groups(self) -> tuple[NodeGroup, ...]:
        """One node group per pool, instance type and zone. Pass them to `cluster_of` to create a cluster."""
        groups: tuple[NodeGroup, ...] = self._groups  # type: ignore[attr-defined]  # set above: the dataclass is frozen
        return groups

    def _pools(self) -> tuple[NodePool, ...]:
        return parse_pools(self.node_pools, f"{self}")

    def _build_groups(self) -> tuple[NodeGroup, ...]:
        types = as_catalogue(self.catalogue, f"{self}")

        def resolved(entries: Sequence[InstanceType | str]) -> list[InstanceType]:
            return [types[entry] if isinstance(entry, str) else entry for entry in entries]

        groups: list[NodeGroup] = []
        for pool in sorted(self._pools(), key=lambda pool: (-pool.weight, pool.name)):
            with error_context(f"{self}: {pool}"):
                allowed = resolved(pool.instance_types or list(types.values()))
                groups += pool.groups(allowed, resolved(pool.drifted_types or ()))
                check_groups(groups)
        return tuple(groups)

    def config(self) -> KarpenterConfig:
        """Convert the settings to the controller's configuration.

        Returns
        -------
        KarpenterConfig
            The settings, with durations in ns.
        """
        ns = {key: duration_ns(getattr(self, key)) for key in _DURATION_FIELDS}
        if ns["batch_idle"] > ns["batch_max"]:
            raise InputError(f"{self}: batch_idle={self.batch_idle!r} is above batch_max={self.batch_max!r}")
        return KarpenterConfig(
            idle_ns=ns["batch_idle"],
            max_ns=ns["batch_max"],
            poll_ns=ns["poll"],
            validation_ns=ns["validation"],
            registration_ns=ns["registration"],
            spot_to_spot=self.spot_to_spot,
            respect_preferences=self.preference_policy == "Respect",
            starts=self._start_date(),
            node_ages_ns=self._ages_ns("node_ages"),
            pod_event_ages_ns=self._ages_ns("pod_event_ages"),
            version=self._version(),
        )

    def _version(self) -> Version:
        if self.version is None:
            return Version()
        version = Version.parse(self.version) if isinstance(self.version, str) else None
        if version is None:
            raise InputError(f'{self}: version={self.version!r}; expected a text such as "1.16" or "1.14.2"')
        return version

    def _ages_ns(self, key: str) -> dict[str, int]:
        return {name: duration_ns(age, f"{self}: {key}, {name}") for name, age in (getattr(self, key) or {}).items()}

    def __k8slab_from_date__(self, start_s: float) -> Karpenter:
        rules = [entry for pool in self._pools() for entry in pool.budgets]
        if self.starts != DEFAULT_START or not any(getattr(entry, "schedule", None) for entry in rules):
            return self
        return with_attributes(self, starts=datetime.fromtimestamp(start_s, UTC))

    def _start_date(self) -> datetime:
        try:
            date = datetime.fromisoformat(self.starts) if isinstance(self.starts, str) else self.starts
            return date.replace(tzinfo=UTC) if date.tzinfo is None else date.astimezone(UTC)
        except (AttributeError, ValueError) as error:
            raise InputError(f'{self}: starts={self.starts!r}; expected a date such as "2024-01-01T08:00"') from error

    def build(self, world: World) -> ControllerPort:
        """Create the controller. Also adds the cloud provider, and an evictor if the simulation has none.

        Raises InputError if a pool limits an unknown resource, or an instance type cannot fit its DaemonSets.
        """
        world.calendar.add_period("Karpenter, poll", duration_ns(self.poll))
        pools = sorted(self._pools(), key=lambda pool: (pool.weight, pool.name), reverse=True)
        cloud = Cloud(world, self.groups)
        evictor, pdbs = ensure_evictor(world)
        pods = DisruptionClassifier(
            world.state,
            lambda rows: daemon_pods(world, rows),
            lambda rows: pods_of_kind(world, "StatefulSet", rows),
            bare_block=not self.evict_bare_pods,
        )
        attach_cloud(world, cloud)

        # For each group, find the index of its pool, and what one of its nodes counts against the pool's limits.
        schema = world.state.schema
        numbers = {pool.name: number for number, pool in enumerate(pools)}
        pool_of = [numbers[group.labels[POOL_LABEL]] for group in self.groups]
        capacity = [
            pools[pool_index]._counted(group.instance_type, schema)
            for group, pool_index in zip(self.groups, pool_of, strict=True)
        ]
        offered = {name for group in self.groups for name in group.instance_type.resources}
        return KarpenterLoop(
            world.state,
            cloud,
            world.sink,
            world.fit_policy or world.policy,
            unschedulable=_unschedulable_pods(world),
            pools=[pool.rules(schema, offered) for pool in pools],
            pool_of=pool_of,
            capacity=np.stack(capacity),
            pods=pods,
            evictor=evictor,
            budgets=pdbs,
            config=self.config(),
            name=self.name,
            random=world.streams.generator(f"{self.name}/zones"),
        )


def _unschedulable_pods(world: World) -> Callable[[], Ints]:
    """Return a function that lists the unschedulable pods without a nominated node.

    The function returns the same array object for as long as the scheduler's list is unchanged.
    """
    source = unnominated = world.scheduler.waiting_rows

    def unschedulable() -> Ints:
        nonlocal source, unnominated
        if world.scheduler.waiting_rows is not source:
            source = world.scheduler.waiting_rows
            unnominated = source[world.state.pod_nominated[source] < 0]
        return unnominated

    return unschedulable


def parse_pools(entries: Sequence[NodePool | Mapping[str, Any]], where: str) -> tuple[NodePool, ...]:
    """Return the pools, with mappings converted to `NodePool`. They must be non-empty and uniquely named."""
    known = [entry.name for entry in fields(NodePool)]
    pools: list[NodePool] = []
    for entry in expect_list(entries, f"{where}: node_pools", "NodePools or mappings of their arguments"):
        if isinstance(entry, NodePool):
            pools.append(entry)
            continue
        if not isinstance(entry, Mapping):
            raise InputError(f"{where}: node_pools contains {entry!r}; expected a NodePool or a mapping")
        for key in entry:
            if key not in known:
                raise UnknownName("key", str(key), known, f"In {where}, node pool {entry.get('name', 'default')!r}.")
        try:
            pools.append(NodePool(**entry))
        except UnknownName:
            raise
        except InputError as error:
            raise InputError(f"{where}: {error}") from error
    if not pools:
        raise InputError(f"{where}: no node pools; expected at least one")
    with error_context(where):
        check_unique((entry.name for entry in pools), "node pools")
    return tuple(pools)


def _duration_or_never(pool: NodePool, key: str, min_ns: int) -> int:
    """Return a duration field of a pool in ns, or NEVER for "Never"."""
    value = getattr(pool, key)
    return NEVER if value == "Never" else duration_ns(value, f"{pool}: {key}", least_ns=min_ns)
