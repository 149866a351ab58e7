"""Kueue's configuration objects, as immutable values. Amounts are integers in the units of `units.amount`."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import Final, NamedTuple

from k8slab.domain.cluster.columns import Taints, Tolerations
from k8slab.domain.cluster.pod_spec import PodSpec, Requirement
from k8slab.domain.cluster.selectors import node_value_matches
from k8slab.domain.cluster.taints import any_untolerated
from k8slab.domain.instants import SECOND_NS

QUEUE_LABEL: Final = "kueue.x-k8s.io/queue-name"
PRIORITY_LABEL: Final = "kueue.x-k8s.io/priority-class"
POD_SET_LABEL: Final = "kueue.x-k8s.io/podset"


class _ApiValue(StrEnum):
    """A value of Kueue's API. Compare it with `==`, because pickles of 0.2.0 hold plain strings."""

    def __repr__(self) -> str:
        # The manifest of a run has a hash of the configuration's repr.
        return repr(self.value)


class PreemptionPolicy(_ApiValue):
    """Which admitted workloads a pending one may preempt."""

    NEVER = "Never"
    LOWER_PRIORITY = "LowerPriority"
    LOWER_OR_NEWER_EQUAL_PRIORITY = "LowerOrNewerEqualPriority"
    ANY = "Any"


class FairStrategy(_ApiValue):
    """When fair sharing allows a preemption. The preemptor's share includes the pending workload."""

    # The preemptor's share is at most that of the target without the victim.
    FINAL_SHARE = "LessThanOrEqualToFinalShare"
    # The preemptor's share is below that of the target with the victim.
    INITIAL_SHARE = "LessThanInitialShare"


FAIR_STRATEGIES: Final = (FairStrategy.FINAL_SHARE, FairStrategy.INITIAL_SHARE)


@dataclass(frozen=True)
class Flavor:
    """A ResourceFlavor. `levels` are the node labels of its Topology, highest first, or () if it has none."""

    labels: Mapping[str, str] = field(default_factory=dict)
    taints: Taints = ()
    tolerations: Tolerations = ()
    levels: tuple[str, ...] = field(default=(), repr=False)

    def suits(self, tolerations: Tolerations, spec: PodSpec) -> bool:
        """Return whether a pod may use the flavor. Requirements on labels that the flavor lacks do not count."""

        def matches(rules: tuple[Requirement, ...]) -> bool:
            return all(node_value_matches(rule, self.labels[rule.key]) for rule in rules if rule.key in self.labels)

        hard_taints = (taint for taint in self.taints if taint.hard)
        if any_untolerated(hard_taints, (*tolerations, *self.tolerations)):
            return False
        if any(self.labels.get(key, value) != value for key, value in spec.node_selector):
            return False
        return not spec.node_required or any(matches(term.expressions) for term in spec.node_required)

    def applied_to(self, tolerations: Tolerations, spec: PodSpec) -> tuple[Tolerations, PodSpec]:
        """Return a pod's tolerations and constraints after its admission to the flavor."""
        selector = tuple(sorted({**dict(spec.node_selector), **self.labels}.items()))
        return tuple(dict.fromkeys((*tolerations, *self.tolerations))), replace(spec, node_selector=selector)


class Quota(NamedTuple):
    """The quota for one resource in one flavor. A limit of None is no limit."""

    flavor: str
    resource: str
    nominal: int
    borrowing_limit: int | None = None
    lending_limit: int | None = None


class ResourceGroup(NamedTuple):
    """Resources that get the same flavor, and the flavors in the order in which they are tried."""

    resources: tuple[str, ...]
    flavors: tuple[str, ...]


@dataclass(frozen=True)
class Cohort:
    """A Cohort. `parent` is the name of another, or ""."""

    name: str
    parent: str = ""
    groups: tuple[ResourceGroup, ...] = ()
    quotas: tuple[Quota, ...] = ()
    weight: float = 1.0


@dataclass(frozen=True)
class ClusterQueue(Cohort):
    """A ClusterQueue, whose `parent` is its cohort.

    within_queue, reclaim : the preemption policies withinClusterQueue and reclaimWithinCohort
    borrow_threshold      : the highest priority that it preempts while borrowing; None if borrowWithinCohort is Never
    stops_at_borrowing, stops_at_preemption : whether whenCanBorrow and whenCanPreempt are MayStopSearch
    prefers_preemption    : whether the preference of flavorFungibility is PreemptionOverBorrowing
    is_active             : False if it is stopped or refers to a missing object. Its LocalQueues are then blocked
    """

    is_strict: bool = False
    within_queue: PreemptionPolicy = PreemptionPolicy.NEVER
    reclaim: PreemptionPolicy = PreemptionPolicy.NEVER
    borrow_threshold: int | None = None
    stops_at_borrowing: bool = True
    stops_at_preemption: bool = False
    prefers_preemption: bool = False
    is_active: bool = field(default=True, repr=False)


class LocalQueue(NamedTuple):
    """A LocalQueue. `blocked` is the reason why Kueue admits none of its workloads, or ""."""

    cluster_queue: str
    blocked: str = ""


@dataclass(frozen=True)
class WaitForPodsReady:
    """How long an admitted workload may wait for its pods, with the defaults of Kueue 0.19.

    recovery_timeout_ns : the limit for a workload whose pods were ready before; None for no limit
    backoff_limit       : how often a workload is requeued before it is deactivated; None for no limit
    orders_by_eviction  : whether a requeued workload is ordered by the time of its eviction, not of its creation
    """

    timeout_ns: int = 1800 * SECOND_NS
    recovery_timeout_ns: int | None = 1800 * SECOND_NS
    backoff_base_ns: int = 60 * SECOND_NS
    backoff_max_ns: int = 3600 * SECOND_NS
    backoff_limit: int | None = None
    orders_by_eviction: bool = True


@dataclass(frozen=True)
class KueueConfig:
    """All objects of one Kueue installation. The references of active queues resolve, and the cohorts form no cycle.

    local_queues      : by NAMESPACE/NAME
    fair_strategies   : the preemption strategies of fair sharing; () if it is off
    excluded_prefixes : resources with these prefixes need no quota
    pods_ready        : None if waitForPodsReady is off
    """

    flavors: Mapping[str, Flavor]
    cohorts: Mapping[str, Cohort]
    cluster_queues: Mapping[str, ClusterQueue]
    local_queues: Mapping[str, LocalQueue]
    priority_classes: Mapping[str, int]
    fair_strategies: tuple[FairStrategy, ...] = ()
    excluded_prefixes: tuple[str, ...] = ()
    pods_ready: WaitForPodsReady | None = field(default=WaitForPodsReady(), repr=False)

    @property
    def quotas(self) -> list[Quota]:
        """The quotas of all cohorts and ClusterQueues."""
        return [quota for owner in (*self.cohorts.values(), *self.cluster_queues.values()) for quota in owner.quotas]

    @property
    def topologies(self) -> dict[str, tuple[str, ...]]:
        """The levels of each flavor that has a topology."""
        return {name: flavor.levels for name, flavor in self.flavors.items() if flavor.levels}

    def unsuitable_flavors(self, tolerations: Tolerations, spec: PodSpec) -> frozenset[str]:
        """Return the flavors whose taints or node labels exclude a pod."""
        return frozenset(name for name, flavor in self.flavors.items() if not flavor.suits(tolerations, spec))
