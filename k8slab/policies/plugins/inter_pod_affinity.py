"""InterPodAffinity: pod affinity and anti-affinity."""

from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, NamedTuple

import numpy as np

from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.domain.cluster.api_objects import ApiObjects
from k8slab.domain.cluster.pod_spec import PodTerm, Requirement, Selector
from k8slab.domain.cluster.selectors import NAMESPACE, in_namespaces, selects
from k8slab.policies.plugins.base import Decision, Rejection
from k8slab.policies.selection.classes import SelectorClasses
from k8slab.policies.selection.counters import DomainCounter, Gains, Layout
from k8slab.policies.selection.specs import spec_table
from k8slab.policies.snapshot import SchedulingSnapshot


class TermCount(NamedTuple):
    """The pod count of an affinity term in each domain of its topology key.

    layout : the domains of all nodes, including removed ones
    weight : the score contribution of each pod
    """

    counter: DomainCounter
    layout: Layout
    weight: int = 0

    @property
    def per_node(self) -> Ints:
        """int64[N]: the count in each node's domain."""
        return self.counter.counts.take(self.layout.slot)

    @property
    def anywhere(self) -> bool:
        """Whether any domain has a nonzero count."""
        return bool(np.count_nonzero(self.counter.counts))


class AffinityState(NamedTuple):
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
        return not any(table.terms for table in snapshot.spec_tables)

    def label_keys(self, snapshot: SchedulingSnapshot) -> set[str]:
        """Return the label keys that the terms' selectors use."""
        return {key for table in snapshot.spec_tables for key in table.term_keys}

    def prepare(self, snapshot: SchedulingSnapshot) -> dict[int, AffinityState]:
        """Return the store for the results of `class_state`."""
        return {}

    def class_state(self, snapshot: SchedulingSnapshot, class_id: int) -> AffinityState:
        """Return the state of a selector class. The first call registers its counters."""
        states: dict[int, AffinityState] | None = snapshot.prepared(self)
        if states is None:
            return _NO_TERMS
        if class_id not in states:
            states[class_id] = self._build_state(snapshot, class_id)
        return states[class_id]

    def _build_state(self, snapshot: SchedulingSnapshot, class_id: int) -> AffinityState:
        spec, labels = snapshot.selector_classes.spec(class_id), snapshot.selector_classes.labels_of(class_id)
        key = "existing", id(labels), self.hard_weight
        existing, scoring = snapshot.cached(key, lambda: _existing_terms(snapshot, labels, self.hard_weight))
        preferred = (*spec.near_preferred, *((-weight, term) for weight, term in spec.far_preferred))
        if not (existing or scoring or preferred or spec.affinity or spec.anti_affinity):
            return _NO_TERMS
        matched = [_matched(snapshot, term) for term in spec.affinity]
        by_all = {other: 1 for other in matched[0] if all(other in each for each in matched)} if matched else {}
        keys = dict.fromkeys(term.topology_key for term in spec.affinity)
        return AffinityState(
            existing=tuple(existing),
            affinity=tuple(_term_count(snapshot, ("all", spec.affinity), key, by_all) for key in keys),
            matches_self=class_id in by_all,
            anti_affinity=tuple(_incoming_term(snapshot, term, 0) for term in spec.anti_affinity),
            # With ignorePreferredTermsOfExistingPods, a pod without preferred terms is not scored at all.
            scored=(*(_incoming_term(snapshot, term, weight) for weight, term in preferred), *scoring)
            if preferred or not self.ignore_preferred_of_existing
            else (),
        )

    def _state_for(self, decision: Decision) -> AffinityState:
        snapshot = decision.snapshot
        return _NO_TERMS if snapshot.placements is None else self.class_state(snapshot, decision.selector_class)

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
            has_keys &= decision.at(item.layout.slot) > 0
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


def _existing_terms(
    snapshot: SchedulingSnapshot, labels: Mapping[str, str], hard_weight: int
) -> tuple[list[TermCount], list[TermCount]]:
    """Count the pods whose terms match labels: for required anti-affinity, and for the terms that are scored."""
    classes = snapshot.selector_classes
    table = spec_table(classes.specs.values)
    repelling: list[TermCount] = []
    scoring: list[TermCount] = []
    if NAMESPACE not in labels:
        return repelling, scoring
    for number in table.term_index.matching(labels):
        (kind, weight, term), owners = table.terms[number]
        is_hard = kind == "required affinity"
        if reaches(term, labels[NAMESPACE], snapshot.nodes.objects) and (not is_hard or hard_weight > 0):
            gain = snapshot.cached(("owners", number), partial(_classes_of_specs, classes, owners))
            count = _term_count(snapshot, number, term.topology_key, gain, hard_weight if is_hard else weight)
            (repelling if kind == "required anti-affinity" else scoring).append(count)
    return repelling, scoring


def reaches(term: PodTerm, namespace: str, objects: ApiObjects) -> bool:
    """Return whether a term of an existing pod applies to the pods of a namespace."""
    # An unknown namespace has no labels.
    return namespace in term.namespaces or selects(term.among, objects.namespaces.get(namespace, {}))


def incoming_selector(term: PodTerm, objects: ApiObjects) -> Selector | None:
    """Return the selector of a term of the incoming pod, for labels that include NAMESPACE."""
    # A quirk of v1.34: the namespace selector is resolved to names, and then evaluated again against an empty label
    # set. A selector with only negative requirements therefore matches every namespace.
    if term.selector is not None and selects(term.among, {}):
        return (*term.selector, Requirement(NAMESPACE, "Exists"))
    known = objects.namespaces.items() if term.among else ()
    names = (*term.namespaces, *(name for name, labels in known if selects(term.among, labels)))
    return in_namespaces(names, term.selector)


def _classes_of_specs(classes: SelectorClasses, occurrences: Mapping[int, int]) -> Gains:
    return {class_id: times for code, times in occurrences.items() for class_id in classes.by_spec[code].tolist()}


def _incoming_term(snapshot: SchedulingSnapshot, term: PodTerm, weight: int) -> TermCount:
    return _term_count(snapshot, term, term.topology_key, _matched(snapshot, term), weight)


def _matched(snapshot: SchedulingSnapshot, term: PodTerm) -> Gains:
    """Return the classes that a term of the incoming pod matches."""

    def search() -> Gains:
        selector = incoming_selector(term, snapshot.nodes.objects)
        return dict.fromkeys(snapshot.selector_classes.selected(selector), 1)

    matched: Gains = snapshot.cached(term, search)
    return matched


def _term_count(snapshot: SchedulingSnapshot, identity: Hashable, key: str, gain: Gains, weight: int = 0) -> TermCount:
    counter = snapshot.counter(("pods", identity), snapshot.layout(key, alive=True), gain)
    return TermCount(counter, snapshot.layout(key), weight)
