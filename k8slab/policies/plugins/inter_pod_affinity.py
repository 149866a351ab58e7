"""InterPodAffinity: pod affinity and anti-affinity."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Final

import numpy as np
import numpy.typing as npt

from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.domain.pod_spec import PodSpec, PodTerm, Selector
from k8slab.domain.selectors import selects
from k8slab.policies.plugins.base import Decision, Refusal
from k8slab.policies.snapshot import Counter, Snapshot

Weighted = tuple[int, PodTerm]


@dataclass(frozen=True, eq=False)
class Neighbour:
    """The pod count of an affinity term in each domain of its topology key.

    domain : int32[N]  each node's domain; -1 if the node lacks the key
    weight : the score contribution of each pod
    """

    counter: Counter
    domain: npt.NDArray[np.int32]
    weight: int = 0

    @property
    def here(self) -> Ints:
        """int64[N]: the count in each node's domain."""
        return np.append(self.counter.amounts, 0)[self.domain]

    @property
    def anywhere(self) -> bool:
        """Whether any domain has a nonzero count."""
        return bool(self.counter.amounts.any())


@dataclass(frozen=True, eq=False)
class Neighbours:
    """The counts that the pods of one selector class depend on.

    existing      : pods whose required anti-affinity terms match this class
    affinity      : pods that match all of the class's required affinity terms, per topology key
    matches_self  : whether the class matches all those terms itself, so that it may be the first of its group
    anti_affinity : pods that match one of the class's required anti-affinity terms
    scored        : the weighted counts that the score sums
    """

    existing: tuple[Neighbour, ...] = ()
    wanted: tuple[Neighbour, ...] = ()
    alone: bool = False
    unwanted: tuple[Neighbour, ...] = ()
    liked: tuple[Neighbour, ...] = ()


_NOBODY: Final = Neighbours()


@dataclass(frozen=True)
class InterPodAffinity:
    """Filters by required pod affinity and symmetric anti-affinity, and scores by preferred terms.

    Parameters
    ----------
    hard_weight : int, default 1
        hardPodAffinityWeight: the score of an existing pod's required affinity term that matches the incoming pod.
    ignore_preferred_of_existing : bool, default False
        ignorePreferredTermsOfExistingPods: skip scoring for a pod that has no preferred terms itself.
    """

    hard_weight: int = 1
    ignore_preferred_of_existing: bool = False

    name = "InterPodAffinity"
    highest = 100.0

    # -- counters ----------------------------------------------------------------

    def idle(self, snapshot: Snapshot) -> bool:
        """Return whether no pod has affinity or anti-affinity terms."""
        return not any(spec.pod_terms for spec in snapshot.specs)

    def label_keys(self, snapshot: Snapshot) -> set[str]:
        """Return the label keys that the terms' selectors use."""
        return {rule.key for spec in snapshot.specs for term in spec.pod_terms for rule in term.selector or ()}

    def prepare(self, snapshot: Snapshot) -> dict[int, Neighbours]:
        """Register the counters, and return the state of each selector class with pods to schedule."""
        return _Compiler(snapshot, self.hard_weight, self.ignore_preferred_of_existing).neighbours()

    def _of(self, decision: Decision) -> Neighbours:
        prepared: dict[int, Neighbours] | None = decision.snapshot.prepared(self)
        return prepared[decision.kin] if prepared else _NOBODY

    def heeds_others(self, decision: Decision) -> bool:
        """Return whether the pod has terms, or matches a term of another pod, bound or not."""
        kin = self._of(decision)
        return bool(kin.existing or kin.wanted or kin.unwanted or kin.liked)

    # -- filter -----------------------------------------------------------------

    def skips(self, decision: Decision) -> bool:
        """Return whether the pod has no required terms and matches no placed pod's anti-affinity."""
        kin = self._of(decision)
        return not (kin.wanted or kin.unwanted or any(item.anywhere for item in kin.existing))

    def refuse(self, decision: Decision) -> Sequence[Refusal]:
        """Reject nodes by the pod's affinity, then its anti-affinity, then existing pods' anti-affinity."""
        kin = self._of(decision)
        unmet = ~self._satisfied(decision, kin)
        none = np.zeros(len(decision.nodes), dtype=np.bool_)
        near = np.logical_or.reduce([decision.at(item.here) > 0 for item in kin.unwanted] or [none]) & ~unmet
        away = np.logical_or.reduce([decision.at(item.here) > 0 for item in kin.existing] or [none])
        return [
            Refusal("node(s) didn't match pod affinity rules", unmet, final=True),
            Refusal("node(s) didn't match pod anti-affinity rules", near),
            Refusal("node(s) didn't satisfy existing pods anti-affinity rules", away & ~unmet & ~near),
        ]

    @staticmethod
    def _satisfied(decision: Decision, kin: Neighbours) -> Mask:
        has_keys, near = (np.ones(len(decision.nodes), dtype=np.bool_) for _ in range(2))
        for item in kin.wanted:
            has_keys &= decision.at(item.domain) >= 0
            near &= decision.at(item.here) > 0
        # The first pod of a group with affinity to itself may go to any node that has the topology keys.
        first = kin.alone and not any(item.anywhere for item in kin.wanted)
        return has_keys if first else has_keys & near

    # -- score ------------------------------------------------------------------

    def passes_over(self, decision: Decision) -> bool:
        """Return whether no placed pod contributes to this pod's score."""
        return not any(item.anywhere for item in self._of(decision).liked)

    def raw(self, decision: Decision) -> Floats:
        """Return the sum of the weights of matching terms, in both directions, over each node's domains."""
        total = np.zeros(len(decision.nodes), dtype=np.int64)
        for item in self._of(decision).liked:
            total += item.weight * decision.at(item.here)
        return total.astype(np.float64)

    def normalize(self, raw: Floats, decision: Decision) -> Floats:
        """Scale the feasible scores to 0..100. All are 0 if they are equal."""
        some = raw[decision.feasible]
        if not len(some) or some.min() == some.max():
            return np.zeros(len(raw))
        least = some.min()
        return np.asarray(np.trunc(100.0 * ((raw - least) / (some.max() - least))))

    def arguments(self) -> dict[str, Any]:
        """Return the settings that differ from the defaults, for manifests."""
        changed = {"hard_weight": self.hard_weight} if self.hard_weight != 1 else {}
        ignoring = {"ignore_preferred_of_existing": True} if self.ignore_preferred_of_existing else {}
        return changed | ignoring


class _Compiler:
    """Registers the counters of all terms, and assigns them to selector classes."""

    def __init__(self, snapshot: Snapshot, hard_weight: int, ignoring: bool) -> None:
        self._snapshot = snapshot
        self._kin = snapshot.kin
        self._hard_weight = hard_weight
        self._ignoring = ignoring
        self._known = snapshot.nodes.objects.namespaces
        self._matches: dict[PodTerm, Mask] = {}

    def neighbours(self) -> dict[int, Neighbours]:
        """Return the state of each selector class with pods to schedule."""
        hard = self._hard_weight
        existing = self._owned("anti", lambda spec: [(1, term) for term in spec.anti_affinity])
        liking = self._owned("near", lambda spec: spec.near_preferred)
        liking += self._owned("far", lambda spec: [(-weight, term) for weight, term in spec.far_preferred])
        if hard > 0:
            liking += self._owned("hard", lambda spec: [(hard, term) for term in spec.affinity])
        away, towards = self._meant(existing), self._meant(liking)
        return {
            kin: self._of(
                kin,
                tuple(existing[i][1] for i in np.flatnonzero(away[:, kin])),
                tuple(liking[i][1] for i in np.flatnonzero(towards[:, kin])),
            )
            for kin in self._snapshot.incoming_kin
        }

    def _of(self, kin: int, existing: tuple[Neighbour, ...], liking: tuple[Neighbour, ...]) -> Neighbours:
        spec = self._kin.spec(kin)
        preferred = (*spec.near_preferred, *((-weight, term) for weight, term in spec.far_preferred))
        every = np.logical_and.reduce([self._matched(term) for term in spec.affinity])
        keys = dict.fromkeys(term.topology_key for term in spec.affinity)
        return Neighbours(
            existing=existing,
            wanted=tuple(self._counting(("all", spec.affinity, key), key, every) for key in keys),
            alone=bool(spec.affinity) and bool(every[kin]),
            unwanted=tuple(self._near(term, 0) for term in spec.anti_affinity),
            # With ignorePreferredTermsOfExistingPods, a pod without preferred terms is not scored at all.
            liked=(*(self._near(term, weight) for weight, term in preferred), *liking)
            if preferred or not self._ignoring
            else (),
        )

    # -- terms of existing pods, matched against the incoming pod ----------------------

    def _owned(
        self, kind: str, terms_of: Callable[[PodSpec], Sequence[Weighted]]
    ) -> list[tuple[PodTerm, Neighbour]]:
        """Return each distinct term with a count of the pods that have it, once per occurrence."""
        specs = self._kin.specs
        times: dict[Weighted, Ints] = {}
        for code, spec in enumerate(specs.values):
            for weighted in terms_of(spec):
                times.setdefault(weighted, np.zeros(len(specs.values) + 1, dtype=np.int64))[code] += 1
        return [
            (term, self._counting((kind, weight, term), term.topology_key, owners[specs.codes], weight))
            for (weight, term), owners in times.items()
        ]

    def _meant(self, owned: list[tuple[PodTerm, Neighbour]]) -> Mask:
        """Return which classes each existing term matches, bool[T, G]. An unknown namespace has no labels."""
        meant = np.zeros((len(owned), len(self._kin)), dtype=np.bool_)
        for row, (term, _) in enumerate(owned):

            def reaches(namespace: str, term: PodTerm = term) -> bool:
                return namespace in term.namespaces or selects(term.among, self._known.get(namespace, {}))

            meant[row] = self._kin.in_namespaces(reaches) & self._kin.selected(term.selector)
        return meant

    # -- terms of the incoming pod ------------------------------------------------

    def _near(self, term: PodTerm, weight: int) -> Neighbour:
        return self._counting(("term", term), term.topology_key, self._matched(term), weight)

    def _matched(self, term: PodTerm) -> Mask:
        """Return which classes, bool[G], a term of the incoming pod matches."""
        if term in self._matches:
            return self._matches[term]
        names = {*term.namespaces, *self._selected_namespaces(term.among)}
        # A quirk of v1.34: the namespace selector, already resolved to names above, is evaluated again against an empty
        # label set. A selector with only negative requirements therefore matches every namespace.
        everywhere = selects(term.among, {})
        there = self._kin.in_namespaces(lambda name: everywhere or name in names)
        self._matches[term] = there & self._kin.selected(term.selector)
        return self._matches[term]

    def _selected_namespaces(self, among: Selector | None) -> list[str]:
        return [name for name, labels in self._known.items() if among and selects(among, labels)]

    def _counting(self, identity: tuple[Any, ...], key: str, gain: npt.NDArray[Any], weight: int = 0) -> Neighbour:
        column = self._snapshot.domains(key)
        counter = self._snapshot.counter(("pods", *identity), (column.codes, len(column.values)), gain)
        return Neighbour(counter, column.codes, weight)
