"""What Karpenter makes of a pod's preferences: rules, as long as some node keeps them. Pure."""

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
    """What is a rule at first, and is given up for a pod that fits nowhere.

    wishes : all that pods prefer; False for upstream's preference policy Ignore
    taints : PreferNoSchedule taints; False where they are never given up, as no node pool has one
    """

    wishes: bool
    taints: bool

    @classmethod
    def of(cls, taints: Iterable[Taints], *, wishes: bool) -> Relaxing:
        """taints : of what the node pools launch"""
        return cls(wishes, bool(disliked(taints)))


class Wishes(NamedTuple):
    """What a place must be like.

    specs  : the pod with preferences about other pods as its rules; a place must suit it by each of these
    terms  : a node must match each of these
    avoids : no PreferNoSchedule taint but those that the pod tolerates
    """

    specs: tuple[PodSpec, ...]
    terms: tuple[NodeTerm, ...] = ()
    avoids: bool = False


# A workload of many pods has few specs.
@lru_cache(maxsize=1024)
def relaxations(spec: PodSpec, relaxing: Relaxing) -> tuple[Wishes, ...]:
    """All that a pod wants, then one thing less each time, at last only what it must have.

    The order is that of Karpenter's preferences.go: first required node terms, all but the last, then preferred pod
    affinity, anti-affinity, node affinity, ScheduleAnyway constraints, and PreferNoSchedule taints. Of one kind of
    preferred terms the heaviest goes first; for constraints see `_in_turn`.
    Of node terms, required or preferred, the first that is left counts alone, as "zone a, or else b" can't be had at
    once.

    >>> from k8slab.domain.pod_spec import Requirement
    >>> a, b = (NodeTerm((Requirement("zone", "In", (zone,)),)) for zone in "ab")
    >>> wishes = relaxations(PodSpec(node_preferred=((1, a), (9, b))), Relaxing(wishes=True, taints=False))
    >>> [one.terms for one in wishes] == [(b,), (a,), ()]
    True
    """
    required = list(spec.node_required or ())
    several = len(required) > 1
    wished = spec if relaxing.wishes else PLAIN
    near, far = _heaviest_first(wished.near_preferred), _heaviest_first(wished.far_preferred)
    nodes, soft = _heaviest_first(wished.node_preferred), _in_turn(wished.spread)
    steps = []
    while True:
        # Constraints look at the nodes alone that the pod may use.
        ruled = replace(spec, node_required=tuple(required)) if several and spec.spread else spec
        # Each by itself: the first of its app may go anywhere, whatever else it wants to be near.
        company = [replace(ruled, affinity=(term,)) for term in near]
        spread = tuple(replace(one, hard=one.hard or place in soft) for place, one in enumerate(spec.spread))
        ruled = replace(ruled, anti_affinity=(*spec.anti_affinity, *far), spread=spread)
        # Of a preferred term upstream reads the labels alone, and one without any prefers nothing.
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
    """The places of ScheduleAnyway constraints as they are given up: the first there is, whose place the last takes.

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
