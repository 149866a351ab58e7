"""The settings of the descheduler, after its DeschedulerPolicy (descheduler/v1alpha2)."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from k8slab.domain.cluster.pod_spec import Selector

LOW_UTILIZATION: Final = "LowNodeUtilization"
HIGH_UTILIZATION: Final = "HighNodeUtilization"
DUPLICATES: Final = "RemoveDuplicates"
SPREAD: Final = "RemovePodsViolatingTopologySpreadConstraint"
TAINTS: Final = "RemovePodsViolatingNodeTaints"
NODE_AFFINITY: Final = "RemovePodsViolatingNodeAffinity"
ANTI_AFFINITY: Final = "RemovePodsViolatingInterPodAntiAffinity"
RESTARTS: Final = "RemovePodsHavingTooManyRestarts"
LIFETIME: Final = "PodLifeTime"
# The strategies of each extension point. A cycle runs those of `deschedule` first.
DESCHEDULE: Final = (TAINTS, NODE_AFFINITY, ANTI_AFFINITY, RESTARTS, LIFETIME)
BALANCE: Final = (LOW_UTILIZATION, HIGH_UTILIZATION, DUPLICATES, SPREAD)

REQUIRED_AFFINITY: Final = "requiredDuringSchedulingIgnoredDuringExecution"
PREFERRED_AFFINITY: Final = "preferredDuringSchedulingIgnoredDuringExecution"
# The priority of system-cluster-critical.
SYSTEM_CRITICAL: Final = 2_000_000_000

# Labels that only the pods of a dump have: seconds since their creation and since their start, at time 0, and the
# restarts of their containers and init containers until then.
CREATED_AGO: Final = "k8slab.io/created-ago"
STARTED_AGO: Final = "k8slab.io/started-ago"
EARLIER_RESTARTS: Final = "k8slab.io/restarts"
EARLIER_INIT_RESTARTS: Final = "k8slab.io/init-restarts"


@dataclass(frozen=True)
class Protections:
    """The pods that the DefaultEvictor keeps from all strategies of a profile.

    bare               : pods without a controller
    daemon_sets        : the pods of DaemonSets
    local_storage      : pods with local storage
    volume_claims      : pods with PersistentVolumeClaims
    resource_claims    : pods with resource claims
    without_budget     : pods that no PodDisruptionBudget covers
    priority           : pods of at least this priority; None protects none
    selector           : pods that do not match this selector
    min_replicas       : pods whose owner has fewer replicas than this
    min_age_ns         : pods that have run for less than this time
    prefer_no_eviction : pods with the annotation prefer-no-eviction
    node_fit           : pods that fit on no other node that matches the selector `fit_nodes`
    namespace_selector : pods in a namespace that does not match this selector
    """

    bare: bool = True
    daemon_sets: bool = True
    local_storage: bool = True
    volume_claims: bool = False
    resource_claims: bool = False
    without_budget: bool = False
    priority: int | None = SYSTEM_CRITICAL
    selector: Selector = ()
    min_replicas: int = 0
    min_age_ns: int = 0
    prefer_no_eviction: bool = False
    node_fit: bool = False
    fit_nodes: Selector = ()
    namespace_selector: Selector = ()


@dataclass(frozen=True)
class PodScope:
    """The pods that a strategy may evict. An empty list of included values allows all."""

    included_namespaces: tuple[str, ...] = ()
    excluded_namespaces: tuple[str, ...] = ()
    included_owner_kinds: tuple[str, ...] = ()
    excluded_owner_kinds: tuple[str, ...] = ()
    selector: Selector = ()


@dataclass(frozen=True)
class Strategy:
    """One strategy, with the protections of its profile. Each strategy reads only its own settings."""

    name: str
    protections: Protections = Protections()
    scope: PodScope = PodScope()
    # The utilization strategies. Thresholds and targets are percentages, or with `deviation` offsets from the mean.
    # `number_of_nodes` is the argument numberOfNodes, and `max_per_node` is evictionLimits.node.
    thresholds: Mapping[str, float] = field(default_factory=dict)
    targets: Mapping[str, float] = field(default_factory=dict)
    deviation: bool = False
    number_of_nodes: int = 0
    max_per_node: int | None = None
    only_thresholded_resources: bool = False
    # Topology spread. With `needs_room`, which is topologyBalanceNodeFit, a pod is evicted only if it fits elsewhere.
    hard_constraints: bool = True
    soft_constraints: bool = False
    needs_room: bool = True
    # Taints, each as "key" or "key=value".
    soft_taints: bool = False
    included_taints: tuple[str, ...] = ()
    excluded_taints: tuple[str, ...] = ()
    # Node affinity, restarts and lifetime.
    affinity_types: tuple[str, ...] = ()
    restart_threshold: int = 0
    counts_init_restarts: bool = False
    max_lifetime_s: int = 0
    # Whether LowNodeUtilization reads the usage of CPU and memory in place of the requests.
    by_usage: bool = False


@dataclass(frozen=True)
class EvictionLimits:
    """Maximum evictions in one cycle: per node, per namespace and in total. None means no limit."""

    per_node: int | None = None
    per_namespace: int | None = None
    total: int | None = None


@dataclass(frozen=True)
class DeschedulerPolicy:
    """The strategies of all profiles in the order in which they run.

    node_selector : the nodes that a cycle considers
    unmodeled     : the parts of the policy that are left out, for a notice
    ignored       : the unknown fields that the descheduler itself ignores, for a notice
    """

    strategies: tuple[Strategy, ...]
    limits: EvictionLimits = EvictionLimits()
    node_selector: Selector = ()
    unmodeled: tuple[str, ...] = ()
    ignored: tuple[str, ...] = ()
