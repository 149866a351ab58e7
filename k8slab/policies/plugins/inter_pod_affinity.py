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
from k8slab.policies.plugins.base import Decision, Rejection
from k8slab.policies.snapshot import DomainCounter, SchedulingSnapshot

Weighted = tuple[int, PodTerm]


@dataclass(frozen=True, eq=False)
class TermCount:
    """The pod count of an affinity term in each domain of its topology key.

    domain : int32[N]  each node's domain; -1 if the node lacks the key
    weight : the score contribution of each pod
    """

    counter: DomainCounter
    domain: npt.NDArray[np.int32]
    weight: int = 0

    @property
    def per_node(self) -> Ints:
        """int64[N]: the count in each node's domain."""
        return np.append(self.counter.amounts, 0)[self.domain]

    @property
    def anywhere(self) -> bool:
        """Whether any domain has a nonzero count."""
        return bool(self.counter.amounts.any())


@dataclass(frozen=True, eq=False)
class AffinityState:
    """The counts that the pods of one selector class depend on.

    existing      : pods whose required anti-affinity terms match this class
    affinity      : pods that match all of the class's required affinity terms, per topology key
    matches_self  : whether the class matches all those terms itself, so that it may be the first of its group
    anti_affinity : pods that match one of the class's required anti-affinity terms
    scored        : the weighted counts that the score sums
    """

    existing: tuple[TermCount, ...] = ()
    affinity: tuple[TermCount, ...] = ()
    matches_self: bool = False
    anti_affinity: tuple[TermCount, ...] = ()
    scored: tuple[TermCount, ...] = ()


_NO_TERMS: Final = AffinityState()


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

    def idle(self, snapshot: SchedulingSnapshot) -> bool:
        """Return whether no pod has affinity or anti-affinity terms."""
        return not any(spec.pod_terms for spec in snapshot.specs)

    def label_keys(self, snapshot: SchedulingSnapshot) -> set[str]:
        """Return the label keys that the terms' selectors use."""
        return {rule.key for spec in snapshot.specs for term in spec.pod_terms for rule in term.selector or ()}

    def prepare(self, snapshot: SchedulingSnapshot) -> dict[int, AffinityState]:
        """Register the counters, and return the state of each selector class with pods to schedule."""
        return _StateBuilder(snapshot, self.hard_weight, self.ignore_preferred_of_existing).build()

    def _state_for(self, decision: Decision) -> AffinityState:
        prepared: dict[int, AffinityState] | None = decision.snapshot.prepared(self)
        return prepared[decision.kin] if prepared else _NO_TERMS

    def heeds_others(self, decision: Decision) -> bool:
        """Return whether the pod has terms, or matches a term of another pod, bound or not."""
        state = self._state_for(decision)
        return bool(state.existing or state.affinity or state.anti_affinity or state.scored)

    # -- filter -----------------------------------------------------------------

    def skips(self, decision: Decision) -> bool:
        """Return whether the pod has no required terms and matches no placed pod's anti-affinity."""
        state = self._state_for(decision)
        return not (state.affinity or state.anti_affinity or any(item.anywhere for item in state.existing))

    def refuse(self, decision: Decision) -> Sequence[Rejection]:
        """Reject nodes by the pod's affinity, then its anti-affinity, then existing pods' anti-affinity."""
        state = self._state_for(decision)
        unmet = ~self._satisfied(decision, state)
        no_nodes = np.zeros(len(decision.nodes), dtype=np.bool_)
        conflicts = (
            np.logical_or.reduce([decision.at(item.per_node) > 0 for item in state.anti_affinity] or [no_nodes])
            & ~unmet
        )
        repelled = np.logical_or.reduce([decision.at(item.per_node) > 0 for item in state.existing] or [no_nodes])
        return [
            Rejection("node(s) didn't match pod affinity rules", unmet, final=True),
            Rejection("node(s) didn't match pod anti-affinity rules", conflicts),
            Rejection("node(s) didn't satisfy existing pods anti-affinity rules", repelled & ~unmet & ~conflicts),
        ]

    @staticmethod
    def _satisfied(decision: Decision, state: AffinityState) -> Mask:
        has_keys, has_match = (np.ones(len(decision.nodes), dtype=np.bool_) for _ in range(2))
        for item in state.affinity:
            has_keys &= decision.at(item.domain) >= 0
            has_match &= decision.at(item.per_node) > 0
        # The first pod of a group with affinity to itself may go to any node that has the topology keys.
        first = state.matches_self and not any(item.anywhere for item in state.affinity)
        return has_keys if first else has_keys & has_match

    # -- score ------------------------------------------------------------------

    def passes_over(self, decision: Decision) -> bool:
        """Return whether no placed pod contributes to this pod's score."""
        return not any(item.anywhere for item in self._state_for(decision).scored)

    def raw(self, decision: Decision) -> Floats:
        """Return the sum of the weights of matching terms, in both directions, over each node's domains."""
        total = np.zeros(len(decision.nodes), dtype=np.int64)
        for item in self._state_for(decision).scored:
            total += item.weight * decision.at(item.per_node)
        return total.astype(np.float64)

    def normalize(self, raw: Floats, decision: Decision) -> Floats:
        """Scale the feasible scores to 0..100. All are 0 if they are equal."""
        feasible_scores = raw[decision.feasible]
        if not len(feasible_scores) or feasible_scores.min() == feasible_scores.max():
            return np.zeros(len(raw))
        lowest = feasible_scores.min()
        return np.asarray(np.trunc(100.0 * ((raw - lowest) / (feasible_scores.max() - lowest))))

    def arguments(self) -> dict[str, Any]:
        """Return the settings that differ from the defaults, for manifests."""
        changed = {"hard_weight": self.hard_weight} if self.hard_weight != 1 else {}
        ignoring = {"ignore_preferred_of_existing": True} if self.ignore_preferred_of_existing else {}
        return changed | ignoring


class _StateBuilder:
    """Registers the counters of all terms, and assigns them to selector classes."""

    def __init__(self, snapshot: SchedulingSnapshot, hard_weight: int, ignore_preferred: bool) -> None:
        self._snapshot = snapshot
        self._classes = snapshot.selector_classes
        self._hard_weight = hard_weight
        self._ignore_preferred = ignore_preferred
        self._namespace_labels = snapshot.nodes.objects.namespaces
        self._matches: dict[PodTerm, Mask] = {}

    def build(self) -> dict[int, AffinityState]:
        """Return the state of each selector class with pods to schedule."""
        hard = self._hard_weight
        existing = self._existing_terms("anti", lambda spec: [(1, term) for term in spec.anti_affinity])
        scoring = self._existing_terms("near", lambda spec: spec.near_preferred)
        scoring += self._existing_terms("far", lambda spec: [(-weight, term) for weight, term in spec.far_preferred])
        if hard > 0:
            scoring += self._existing_terms("hard", lambda spec: [(hard, term) for term in spec.affinity])
        repelling, scoring_matches = self._matching_classes(existing), self._matching_classes(scoring)
        states: dict[int, AffinityState] = {}
        shared: dict[object, AffinityState] = {}
        for class_id in self._snapshot.incoming_classes:
            repels, scores = repelling[:, class_id], scoring_matches[:, class_id]
            # Classes without terms of their own differ only in the existing terms that match them.
            key = class_id if self._classes.spec(class_id).pod_terms else (repels.tobytes(), scores.tobytes())
            if key not in shared:
                shared[key] = self._build_class(
                    class_id,
                    tuple(existing[i][1] for i in np.flatnonzero(repels)),
                    tuple(scoring[i][1] for i in np.flatnonzero(scores)),
                )
            states[class_id] = shared[key]
        return states

    def _build_class(
        self, class_id: int, existing: tuple[TermCount, ...], scoring: tuple[TermCount, ...]
    ) -> AffinityState:
        spec = self._classes.spec(class_id)
        preferred = (*spec.near_preferred, *((-weight, term) for weight, term in spec.far_preferred))
        matches_all = np.logical_and.reduce([self._matched(term) for term in spec.affinity])
        keys = dict.fromkeys(term.topology_key for term in spec.affinity)
        return AffinityState(
            existing=existing,
            affinity=tuple(self._term_count(("all", spec.affinity, key), key, matches_all) for key in keys),
            matches_self=bool(spec.affinity) and bool(matches_all[class_id]),
            anti_affinity=tuple(self._incoming_term(term, 0) for term in spec.anti_affinity),
            # With ignorePreferredTermsOfExistingPods, a pod without preferred terms is not scored at all.
            scored=(*(self._incoming_term(term, weight) for weight, term in preferred), *scoring)
            if preferred or not self._ignore_preferred
            else (),
        )

    # -- terms of existing pods, matched against the incoming pod ----------------------

    def _existing_terms(
        self, kind: str, terms_of: Callable[[PodSpec], Sequence[Weighted]]
    ) -> list[tuple[PodTerm, TermCount]]:
        """Return each distinct term with a count of the pods that have it, once per occurrence."""
        specs = self._classes.specs
        occurrences: dict[Weighted, Ints] = {}
        for code, spec in enumerate(specs.values):
            for weighted in terms_of(spec):
                occurrences.setdefault(weighted, np.zeros(len(specs.values) + 1, dtype=np.int64))[code] += 1
        return [
            (term, self._term_count((kind, weight, term), term.topology_key, owners[specs.codes], weight))
            for (weight, term), owners in occurrences.items()
        ]

    def _matching_classes(self, terms: list[tuple[PodTerm, TermCount]]) -> Mask:
        """Return which classes each existing term matches, bool[T, G]. An unknown namespace has no labels."""
        matches = np.zeros((len(terms), len(self._classes)), dtype=np.bool_)
        for row, (term, _) in enumerate(terms):

            def reaches(namespace: str, term: PodTerm = term) -> bool:
                return namespace in term.namespaces or selects(term.among, self._namespace_labels.get(namespace, {}))

            matches[row] = self._classes.in_namespaces(reaches) & self._classes.selected(term.selector)
        return matches

    # -- terms of the incoming pod ------------------------------------------------

    def _incoming_term(self, term: PodTerm, weight: int) -> TermCount:
        return self._term_count(("term", term), term.topology_key, self._matched(term), weight)

    def _matched(self, term: PodTerm) -> Mask:
        """Return which classes, bool[G], a term of the incoming pod matches."""
        if term in self._matches:
            return self._matches[term]
        names = {*term.namespaces, *self._selected_namespaces(term.among)}
        # A quirk of v1.34: the namespace selector, already resolved to names above, is evaluated again against an empty
        # label set. A selector with only negative requirements therefore matches every namespace.
        everywhere = selects(term.among, {})
        in_scope = self._classes.in_namespaces(lambda name: everywhere or name in names)
        self._matches[term] = in_scope & self._classes.selected(term.selector)
        return self._matches[term]

    def _selected_namespaces(self, namespace_selector: Selector | None) -> list[str]:
        return [
            name
            for name, labels in self._namespace_labels.items()
            if namespace_selector and selects(namespace_selector, labels)
        ]

    def _term_count(self, identity: tuple[Any, ...], key: str, gain: npt.NDArray[Any], weight: int = 0) -> TermCount:
        column = self._snapshot.domains(key)
        counter = self._snapshot.counter(("pods", *identity), (column.codes, len(column.values)), gain)
        return TermCount(counter, column.codes, weight)
