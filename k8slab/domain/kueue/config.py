"""Kueue's configuration objects, as immutable values. Amounts are integers in the units of `units.amount`."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Final, NamedTuple

from k8slab.domain.columns import Taints, Tolerations
from k8slab.domain.pod_spec import PodSpec, Requirement
from k8slab.domain.selectors import node_value_matches
from k8slab.domain.taints import any_untolerated

QUEUE_LABEL: Final = "kueue.x-k8s.io/queue-name"
PRIORITY_LABEL: Final = "kueue.x-k8s.io/priority-class"
POD_SET_LABEL: Final = "kueue.x-k8s.io/podset"
NEVER: Final = "Never"
FAIR_STRATEGIES: Final = ("LessThanOrEqualToFinalShare", "LessThanInitialShare")


@dataclass(frozen=True)
class Flavor:
    """A ResourceFlavor."""

    labels: Mapping[str, str] = field(default_factory=dict)
    taints: Taints = ()
    tolerations: Tolerations = ()

    def suits(self, tolerations: Tolerations, spec: PodSpec) -> bool:
        """Return whether a pod may use the flavor. Requirements on labels that the flavor lacks do not count."""

        def matches(rules: tuple[Requirement, ...]) -> bool:
            return all(node_value_matches(rule, self.labels[rule.key]) for rule in rules if rule.key in self.labels)

        return (
            not any_untolerated((taint for taint in self.taints if taint.hard), (*tolerations, *self.tolerations))
            and all(self.labels.get(key, value) == value for key, value in spec.node_selector)
            and (not spec.node_required or any(matches(term.expressions) for term in spec.node_required))
        )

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
    """

    is_strict: bool = False
    within_queue: str = NEVER
    reclaim: str = NEVER
    borrow_threshold: int | None = None
    stops_at_borrowing: bool = True
    stops_at_preemption: bool = False
    prefers_preemption: bool = False


class LocalQueue(NamedTuple):
    """A LocalQueue. `blocked` is the reason why Kueue admits none of its workloads, or ""."""

    cluster_queue: str
    blocked: str = ""


@dataclass(frozen=True)
class KueueConfig:
    """All objects of one Kueue installation. Every reference resolves, and the cohorts form no cycle.

    local_queues      : by NAMESPACE/NAME
    fair_strategies   : the preemption strategies of fair sharing; () if it is off
    excluded_prefixes : resources with these prefixes need no quota
    """

    flavors: Mapping[str, Flavor]
    cohorts: Mapping[str, Cohort]
    cluster_queues: Mapping[str, ClusterQueue]
    local_queues: Mapping[str, LocalQueue]
    priority_classes: Mapping[str, int]
    fair_strategies: tuple[str, ...] = ()
    excluded_prefixes: tuple[str, ...] = ()

    @property
    def quotas(self) -> list[Quota]:
        """The quotas of all cohorts and ClusterQueues."""
        return [quota for owner in (*self.cohorts.values(), *self.cluster_queues.values()) for quota in owner.quotas]
