"""Karpenter's preference relaxation: preferences start as requirements, and are dropped until the pod fits."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from functools import lru_cache
from typing import NamedTuple, TypeVar

from k8slab.domain.columns import Taints
from k8slab.domain.pod_spec import PLAIN, NodeTerm, PodSpec, SpreadConstraint
from k8slab.domain.taints import disliked

T = TypeVar("T")


class Relaxing(NamedTuple):
    """The soft constraints that start as requirements and are relaxed if a pod does not fit.

    preferences : all pod preferences; False for upstream's preference policy Ignore
    taints      : PreferNoSchedule taints; False if no node pool has one, in which case they are never relaxed
    """

    wishes: bool
    taints: bool

    @classmethod
    def of(cls, taints: Iterable[Taints], *, wishes: bool) -> Relaxing:
        """Create the policy from the taints of the nodes that the node pools can launch."""
        return cls(wishes, bool(disliked(taints)))


class Wishes(NamedTuple):
    """A pod's requirements at one relaxation step.

    specs        : copies of the pod spec with inter-pod preferences made required; a node must satisfy each
    terms        : node selector terms; a node must match each
    avoid_taints : whether untolerated PreferNoSchedule taints exclude a node
    """

    specs: tuple[PodSpec, ...]
    terms: tuple[NodeTerm, ...] = ()
    avoids: bool = False


# Even a large workload has few distinct specs.
@lru_cache(maxsize=1024)
def relaxations(spec: PodSpec, relaxing: Relaxing) -> tuple[Wishes, ...]:
    """Return the relaxation steps of a pod, from all of its preferences down to only its hard requirements.

    The order follows Karpenter's preferences.go: required node terms except the last, then preferred pod affinity,
    anti-affinity, node affinity, ScheduleAnyway constraints and PreferNoSchedule taints. Within each kind, the term
    with the highest weight is dropped first. See `_in_turn` for the order of spread constraints.

    Only the first remaining required node term and the first remaining preferred one apply, because alternatives such
    as "zone a, or else zone b" cannot hold together.

    >>> from k8slab.domain.pod_spec import Requirement
    >>> a, b = (NodeTerm((Requirement("zone", "In", (zone,)),)) for zone in "ab")
    >>> steps = relaxations(PodSpec(node_preferred=((1, a), (9, b))), Relaxing(True, taints=False))
    >>> [step.terms for step in steps] == [(b,), (a,), ()]
    True
    """
    required = list(spec.node_required or ())
    several = len(required) > 1
    wished = spec if relaxing.wishes else PLAIN
    near, far = _heaviest_first(wished.near_preferred), _heaviest_first(wished.far_preferred)
    nodes, soft = _heaviest_first(wished.node_preferred), _in_turn(wished.spread)
    steps = []
    while True:
        # Spread constraints count only the nodes that the pod may use.
        ruled = replace(spec, node_required=tuple(required)) if several and spec.spread else spec
        # One spec per term, so that the exception for the first pod of a self-affine group applies to each term.
        company = [replace(ruled, affinity=(term,)) for term in near]
        spread = tuple(replace(one, hard=one.hard or place in soft) for place, one in enumerate(spec.spread))
        ruled = replace(ruled, anti_affinity=(*spec.anti_affinity, *far), spread=spread)
        # Upstream reads only the label expressions of a preferred term, and ignores a term that has none.
        liked = [NodeTerm(term.expressions) for term in nodes[:1] if term.expressions]
        steps.append(Wishes((ruled, *company), (*required[: int(several)], *liked), relaxing.taints))
        left = (required if len(required) > 1 else None) or near or far or nodes or soft
        if not left:
            break
        del left[0]
    if relaxing.taints:
        steps.append(steps[-1]._replace(avoids=False))
    return tuple(steps)


def _heaviest_first(terms: Iterable[tuple[int, T]]) -> list[T]:
    return [term for _, term in sorted(terms, key=lambda one: -one[0])]


def _in_turn(spread: Sequence[SpreadConstraint]) -> list[int]:
    """Return the indices of the ScheduleAnyway constraints in relaxation order.

    Each step removes the first soft constraint and moves the last constraint into its position.

    >>> soft, hard = (SpreadConstraint("zone", 1, hard, ()) for hard in (False, True))
    >>> _in_turn([soft, hard, soft, soft])
    [0, 3, 2]
    """
    left, found = list(range(len(spread))), []
    while soft := [turn for turn, place in enumerate(left) if not spread[place].hard]:
        found.append(left[soft[0]])
        left[soft[0]] = left[-1]
        left.pop()
    return found
