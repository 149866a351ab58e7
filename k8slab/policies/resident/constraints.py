"""The inter-pod constraints of one selector class, in terms of groups of pods and layouts.

The rules follow the plugins NodePorts, PodTopologySpread and InterPodAffinity. Each constraint becomes a row of
`kernels.scheduling.inter_pod.InterPodTables`. A layout maps nodes to topology domains (see `layouts`), and a counter
counts one group of pods (see `pod_groups`) in each domain of one layout.
"""

from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import Any

from k8slab.domain.cluster.api_objects import ApiObjects
from k8slab.domain.cluster.pod_spec import HOSTNAME, PLAIN, PodTerm, SpreadConstraint
from k8slab.domain.cluster.selectors import NAMESPACE, in_namespaces, selects
from k8slab.policies.plugins import InterPodAffinity, NodePorts, PodTopologySpread
from k8slab.policies.plugins.inter_pod_affinity import incoming_selector, reaches
from k8slab.policies.plugins.pod_topology_spread import topology_keys
from k8slab.policies.policy import Policy
from k8slab.policies.resident.layouts import EACH_NODE, LayoutRule
from k8slab.policies.resident.pod_groups import Carrying, PodGroup, PodGroups, Selected
from k8slab.policies.selection.specs import ListedTerm

Row = tuple[int, ...]


def _plugin[T](items: Iterable[Any], kind: type[T]) -> T | None:
    """Return the first plugin whose type is exactly `kind`, or None."""
    return next((item for item in items if type(item) is kind), None)


def _nodes_with(key: str) -> LayoutRule:
    """Return the layout that groups the nodes that have a topology key by its value."""
    return LayoutRule(key, (key,))


class ClassConstraints:
    """Encodes the constraints of the selector class `number`.

    counter : returns the number of the counter for a group of pods in a layout
    layout  : returns the number of a layout
    """

    def __init__(
        self,
        groups: PodGroups,
        number: int,
        objects: ApiObjects,
        counter: Callable[[PodGroup, LayoutRule], int],
        layout: Callable[[LayoutRule], int],
    ) -> None:
        self._groups = groups
        self._number = number
        self._spec = groups.classes[number].spec
        self._labels = groups.labels_of(number)
        self._objects = objects
        self._counter = counter
        self._layout = layout

    def lists(self, policy: Policy) -> list[list[Row]]:
        """Return the rows of HARD_SPREAD, SOFT_SPREAD, ANTI_AFFINITY, AFFINITY and PREFERRED."""
        scores = [score for score, _ in policy.scores]
        spread_filter = _plugin(policy.filters, PodTopologySpread)
        spread_score = _plugin(scores, PodTopologySpread)
        affinity_filter = _plugin(policy.filters, InterPodAffinity)
        affinity_score = _plugin(scores, InterPodAffinity)
        conflicts = self._ports() if _plugin(policy.filters, NodePorts) else []
        if affinity_filter:
            conflicts += self._anti_affinity()
        return [
            self._hard_spread(spread_filter) if spread_filter else [],
            self._soft_spread(spread_score) if spread_score else [],
            conflicts,
            self._affinity() if affinity_filter else [],
            self._preferred(affinity_score) if affinity_score else [],
        ]

    def _ports(self) -> list[Row]:
        """Return the conflicting host ports as anti-affinity within one node, marked in the column IS_PORT."""
        rule = LayoutRule(EACH_NODE)
        wanted = self._spec.ports
        taken = [port for port in self._groups.ports if any(map(port.conflicts, wanted))] if wanted else []
        return [(self._counter(Carrying(port), rule), self._layout(rule), 1) for port in taken]

    # -- topology spread ---------------------------------------------------------------------

    def _hard_spread(self, plugin: PodTopologySpread) -> list[Row]:
        """Return a row of HARD_SPREAD for each DoNotSchedule constraint.

        The columns are the counter, the layout of the nodes that have the topology key, the most by which a domain's
        count may exceed the lowest count before the pod is placed, and minDomains.
        """
        hard = [item for item in plugin.constraints_of(self._spec, self._labels, self._objects) if item.hard]
        rows: list[Row] = []
        for constraint in hard:
            counter = self._counter(self._spread_pods(constraint), self._spread_nodes(constraint, topology_keys(hard)))
            # A pod that matches its own selector adds one to the skew.
            limit = constraint.max_skew - selects(constraint.selector, self._labels)
            rows.append((counter, self._layout(_nodes_with(constraint.topology_key)), limit, constraint.min_domains))
        return rows

    def _soft_spread(self, plugin: PodTopologySpread) -> list[Row]:
        """Return a row of SOFT_SPREAD for each ScheduleAnyway constraint.

        A constraint adds count * ln(size + 2) + maxSkew - 1 to a node's raw score, where size is the number of domains
        among the feasible nodes. The columns are the counter, the layout of the nodes that have the topology key, the
        layout whose domains give the size, maxSkew - 1, and the layout of the nodes that get a score.
        """
        soft = [item for item in plugin.constraints_of(self._spec, self._labels, self._objects) if not item.hard]
        scope = plugin.soft_scope(self._spec, soft) or ()
        rows: list[Row] = []
        for constraint in soft:
            if constraint.topology_key == HOSTNAME:
                counted_nodes = LayoutRule(EACH_NODE)
                nodes_with_key = LayoutRule(EACH_NODE, (HOSTNAME,))
                size_layout = -1  # No layout is needed, because the size is the number of nodes.
            else:
                counted_nodes = self._spread_nodes(constraint, scope)
                nodes_with_key = _nodes_with(constraint.topology_key)
                size_layout = self._layout(LayoutRule(constraint.topology_key))
            counter = self._counter(self._spread_pods(constraint), counted_nodes)
            scored_layout = self._layout(LayoutRule(EACH_NODE, scope))
            rows.append((counter, self._layout(nodes_with_key), size_layout, constraint.max_skew - 1, scored_layout))
        return rows

    def _spread_pods(self, constraint: SpreadConstraint) -> Selected:
        namespaces = (self._labels[NAMESPACE],) if NAMESPACE in self._labels else ()
        # An empty selector matches all pods but counts none.
        return Selected(in_namespaces(namespaces, constraint.selector or None), with_terminating=False)

    def _spread_nodes(self, constraint: SpreadConstraint, scope: tuple[str, ...]) -> LayoutRule:
        """Return the layout of the nodes whose pods a constraint counts. They must have all label keys of `scope`."""
        spec = self._spec
        rule = LayoutRule(constraint.topology_key, scope)
        if constraint.honor_affinity and (spec.node_selector or spec.node_required is not None):
            node_rules = replace(PLAIN, node_selector=spec.node_selector, node_required=spec.node_required)
            rule = rule._replace(node_rules=node_rules)
        if constraint.honor_taints:
            rule = rule._replace(tolerations=self._groups.classes[self._number].tolerations)
        return rule

    # -- pod affinity ------------------------------------------------------------------------

    def _anti_affinity(self) -> list[Row]:
        """Return the rows for the required anti-affinity of existing pods to this class, and of this class."""
        # A `ListedTerm` is (kind, weight, term). The kind "anti" is required anti-affinity.
        existing = [self._existing(listed) for listed in self._existing_terms() if listed[0] == "anti"]
        return [*existing, *map(self._incoming, self._spec.anti_affinity)]

    def _affinity(self) -> list[Row]:
        """Return the AFFINITY row of each topology key: counter, layout, and whether the pod matches itself."""
        terms = self._spec.affinity
        selectors = [incoming_selector(term, self._objects) for term in terms]
        # Only a pod that matches all terms counts.
        selector = (
            None if None in selectors else tuple(rule for term_selector in selectors for rule in term_selector or ())
        )
        keys = dict.fromkeys(term.topology_key for term in terms)
        return [(*self._count(Selected(selector), key), int(selects(selector, self._labels))) for key in keys]

    def _preferred(self, plugin: InterPodAffinity) -> list[Row]:
        """Return the rows of PREFERRED: counter, layout and weight, which is negative for anti-affinity."""
        rows: list[Row] = [(*self._incoming(term), weight) for weight, term in self._spec.near_preferred]
        rows += [(*self._incoming(term), -weight) for weight, term in self._spec.far_preferred]
        if plugin.ignore_preferred_of_existing and not rows:
            return []
        # The terms of existing pods count too. "near" and "far" are preferred terms, and "hard" is required affinity.
        for listed in self._existing_terms():
            kind, weight, _ = listed
            if kind in ("near", "far"):
                rows.append((*self._existing(listed), weight))
            elif kind == "hard" and plugin.hard_weight > 0:
                rows.append((*self._existing(listed), plugin.hard_weight))
        return rows

    def _existing_terms(self) -> list[ListedTerm]:
        """Return the terms of all classes that match this class, each as (kind, weight, term)."""
        if NAMESPACE not in self._labels:
            return []
        terms = self._groups.terms_selecting(self._number)
        return [listed for listed in terms if reaches(listed[2], self._labels[NAMESPACE], self._objects)]

    def _existing(self, listed: ListedTerm) -> tuple[int, int]:
        """Return the counter and the layout for the existing pods that carry a term."""
        term = listed[2]
        return self._count(Carrying(listed), term.topology_key)

    def _incoming(self, term: PodTerm) -> tuple[int, int]:
        """Return the counter and the layout for the pods that a term of this class selects."""
        return self._count(Selected(incoming_selector(term, self._objects)), term.topology_key)

    def _count(self, group: PodGroup, key: str) -> tuple[int, int]:
        return self._counter(group, _nodes_with(key)), self._layout(_nodes_with(key))
