"""Karpenter's preference relaxation: preferences start as requirements, and are dropped until the pod fits."""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from functools import lru_cache
from typing import NamedTuple

from k8slab.domain.cluster.columns import Taints
from k8slab.domain.cluster.pod_spec import PLAIN, NodeTerm, PodSpec, SpreadConstraint
from k8slab.domain.cluster.taints import soft_taints


class RelaxationPolicy(NamedTuple):
    """The soft constraints that start as requirements and are relaxed if a pod does not fit.

    preferences : all pod preferences; False for upstream's preference policy Ignore
    taints      : PreferNoSchedule taints; False if no node pool has one, in which case they are never relaxed
    """

    preferences: bool
    taints: bool

    @classmethod
    def from_taints(cls, taints: Iterable[Taints], *, preferences: bool) -> RelaxationPolicy:
        """Create the policy from the taints of the nodes that the node pools can launch."""
        return cls(preferences, bool(soft_taints(taints)))


class RelaxationStep(NamedTuple):
    """A pod's requirements at one relaxation step.

    specs        : copies of the pod spec with inter-pod preferences made required; a node must satisfy each
    terms        : node selector terms; a node must match each
    avoid_taints : whether untolerated PreferNoSchedule taints exclude a node
    """

    specs: tuple[PodSpec, ...]
    terms: tuple[NodeTerm, ...] = ()
    avoid_taints: bool = False


# Even a large workload has few distinct specs.
@lru_cache(maxsize=1024)
def relaxations(spec: PodSpec, relaxation: RelaxationPolicy) -> tuple[RelaxationStep, ...]:
    """Return the relaxation steps of a pod, from all of its preferences down to only its hard requirements.

    The order follows Karpenter's preferences.go: required node terms except the last, then preferred pod affinity,
    anti-affinity, node affinity, ScheduleAnyway constraints and PreferNoSchedule taints. Within each kind, the term
    with the highest weight is dropped first. See `_spread_relaxation_order` for the order of spread constraints.

    Only the first remaining required node term and the first remaining preferred one apply, because alternatives such
    as "zone a, or else zone b" cannot hold together.

    >>> from k8slab.domain.cluster.pod_spec import Requirement
    >>> a, b = (NodeTerm((Requirement("zone", "In", (zone,)),)) for zone in "ab")
    >>> steps = relaxations(PodSpec(node_preferred=((1, a), (9, b))), RelaxationPolicy(True, taints=False))
    >>> [step.terms for step in steps] == [(b,), (a,), ()]
    True
    """
    required = list(spec.node_required or ())
    has_alternatives = len(required) > 1
    preferred = spec if relaxation.preferences else PLAIN
    affinity, anti_affinity = _heaviest_first(preferred.near_preferred), _heaviest_first(preferred.far_preferred)
    nodes, soft = _heaviest_first(preferred.node_preferred), _spread_relaxation_order(preferred.spread)
    steps = []
    while True:
        # Spread constraints count only the nodes that the pod may use.
        strict_spec = replace(spec, node_required=tuple(required)) if has_alternatives and spec.spread else spec
        # One spec per term, so that the exception for the first pod of a self-affine group applies to each term.
        affinity_specs = [replace(strict_spec, affinity=(term,)) for term in affinity]
        spread = tuple(
            replace(constraint, hard=constraint.hard or index in soft) for index, constraint in enumerate(spec.spread)
        )
        strict_spec = replace(strict_spec, anti_affinity=(*spec.anti_affinity, *anti_affinity), spread=spread)
        # Upstream reads only the label expressions of a preferred term, and ignores a term that has none.
        preferred_terms = [NodeTerm(term.expressions) for term in nodes[:1] if term.expressions]
        steps.append(
            RelaxationStep(
                (strict_spec, *affinity_specs),
                (*required[: int(has_alternatives)], *preferred_terms),
                relaxation.taints,
            )
        )
        remaining = (required if len(required) > 1 else None) or affinity or anti_affinity or nodes or soft
        if not remaining:
            break
        del remaining[0]
    if relaxation.taints:
        steps.append(steps[-1]._replace(avoid_taints=False))
    return tuple(steps)


def _heaviest_first[T](terms: Iterable[tuple[int, T]]) -> list[T]:
    return [term for _, term in sorted(terms, key=lambda weighted: -weighted[0])]


def _spread_relaxation_order(spread: Sequence[SpreadConstraint]) -> list[int]:
    """Return the indices of the ScheduleAnyway constraints in relaxation order.

    Each step removes the first soft constraint and moves the last constraint into its position.

    >>> soft, hard = (SpreadConstraint("zone", 1, hard, ()) for hard in (False, True))
    >>> _spread_relaxation_order([soft, hard, soft, soft])
    [0, 3, 2]
    """
    remaining, order = list(range(len(spread))), []
    while soft := [position for position, index in enumerate(remaining) if not spread[index].hard]:
        order.append(remaining[soft[0]])
        remaining[soft[0]] = remaining[-1]
        remaining.pop()
    return order
