"""Encodes a pod's host ports, topology spread and pod affinity as rows of integers, which the kernels can test.

The rules follow kube-scheduler's plugins NodePorts, PodTopologySpread and InterPodAffinity. Each constraint comes down
to counting certain pods in the topology domain, such as the zone, of the node that is tested. The terms are:

- A selector class is a set of pods with the same spec, tolerations and selected labels. They share their rows.
- A group is a set of pods to count: those that a selector matches (`Selected`), or those that have a certain host port
  or affinity term themselves (`Carrying`).
- A layout maps nodes to domains. Its `LayoutRule` has the topology `key`, and the label keys that are `required` of a
  node. A node that lacks one has no domain. With the key EACH_NODE, each node is a domain of its own.
- A counter holds the number of one group's pods in each domain of one layout.

Rows refer to counters and layouts by their numbers. They become the tables of
`kernels.scheduling.inter_pod.InterPodTables`, which the kernels read by position, so keep the order of the fields.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from typing import Any, Final, NamedTuple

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
# As the `size_layout` of a soft spread over hosts: the number of domains is simply the number of nodes.
_ONE_DOMAIN_PER_NODE: Final = -1


class _HardSpreadRow(NamedTuple):
    """A DoNotSchedule spread constraint.

    counter     : counts the matching pods, on the nodes that the constraint takes into account
    layout      : gives the domain of the tested node. A node without one is rejected
    max_excess  : the most by which that domain's count may exceed the lowest count, before the pod is added
    min_domains : minDomains
    """

    counter: int
    layout: int
    max_excess: int
    min_domains: int


class _SoftSpreadRow(NamedTuple):
    """A ScheduleAnyway spread constraint. It adds count * ln(size + 2) + offset to a node's raw score.

    counter       : gives the count: the matching pods, on the nodes that the constraint takes into account
    layout        : gives the domain of the scored node. Nothing is added for a node without one
    size_layout   : the size is the number of this layout's domains among the feasible nodes
    offset        : maxSkew - 1
    scored_layout : only the nodes that have a domain in this layout get a spread score at all
    """

    counter: int
    layout: int
    size_layout: int
    offset: int
    scored_layout: int


class _ConflictRow(NamedTuple):
    """Rejects a node if the counter has a pod in its domain. `is_port` is 1 for a host port, 0 for anti-affinity."""

    counter: int
    layout: int
    is_port: int


class _AffinityRow(NamedTuple):
    """Requires that the counter has a pod in the node's domain.

    matches_itself : 1 if the pod matches its own terms. It may then be the first such pod, in any domain
    """

    counter: int
    layout: int
    matches_itself: int


class _PreferredRow(NamedTuple):
    """Adds the weight to a node's raw score for each pod that the counter has in its domain."""

    counter: int
    layout: int
    weight: int


class ConstraintRows(NamedTuple):
    """All rows of one selector class, in the order of the kernels' tables."""

    hard_spread: Sequence[_HardSpreadRow]
    soft_spread: Sequence[_SoftSpreadRow]
    conflicts: Sequence[_ConflictRow]
    affinity: Sequence[_AffinityRow]
    preferred: Sequence[_PreferredRow]


def _plugin[T](items: Iterable[Any], kind: type[T]) -> T | None:
    """Return the first plugin whose type is exactly `kind`, or None."""
    return next((item for item in items if type(item) is kind), None)


def _domains_of(key: str) -> LayoutRule:
    """Return the layout that groups nodes by their value of a topology key, and leaves out the nodes without it."""
    return LayoutRule(key, required=(key,))


class ClassConstraints:
    """Encodes the constraints of one selector class, "this class".

    groups       : all known selector classes, with their host ports and affinity terms
    class_number : the index of this class in `groups.classes`
    objects      : the cluster's namespaces, and the Services and controllers that cause default spreading
    counter_for  : returns the number of the counter for a group of pods in a layout, and creates it if it is new
    layout_for   : likewise, for a layout
    """

    def __init__(
        self,
        groups: PodGroups,
        class_number: int,
        objects: ApiObjects,
        counter_for: Callable[[PodGroup, LayoutRule], int],
        layout_for: Callable[[LayoutRule], int],
    ) -> None:
        self._groups = groups
        self._class_number = class_number
        self._spec = groups.classes[class_number].spec
        # The namespace counts as a label with the key NAMESPACE.
        self._labels = groups.labels_of(class_number)
        self._objects = objects
        self._counter_for = counter_for
        self._layout_for = layout_for

    def encode(self, policy: Policy) -> ConstraintRows:
        """Return the rows of the constraints that the policy has a plugin for."""
        scores = [score for score, _ in policy.scores]
        spread_filter = _plugin(policy.filters, PodTopologySpread)
        spread_score = _plugin(scores, PodTopologySpread)
        affinity_filter = _plugin(policy.filters, InterPodAffinity)
        affinity_score = _plugin(scores, InterPodAffinity)
        conflicts = self._port_rows() if _plugin(policy.filters, NodePorts) else []
        if affinity_filter:
            conflicts += self._anti_affinity_rows()
        return ConstraintRows(
            hard_spread=self._hard_spread_rows(spread_filter) if spread_filter else [],
            soft_spread=self._soft_spread_rows(spread_score) if spread_score else [],
            conflicts=conflicts,
            affinity=self._affinity_rows() if affinity_filter else [],
            preferred=self._preferred_rows(affinity_score) if affinity_score else [],
        )

    def _port_rows(self) -> list[_ConflictRow]:
        """Treat each host port that conflicts with one of this class as anti-affinity within one node."""
        own_ports = self._spec.ports
        if not own_ports:
            return []
        each_node = LayoutRule(EACH_NODE)
        return [
            _ConflictRow(self._counter_for(Carrying(port), each_node), self._layout_for(each_node), is_port=1)
            for port in self._groups.ports
            if any(map(port.conflicts, own_ports))
        ]

    # -- topology spread ---------------------------------------------------------------------

    def _hard_spread_rows(self, plugin: PodTopologySpread) -> list[_HardSpreadRow]:
        constraints = [item for item in plugin.constraints_of(self._spec, self._labels, self._objects) if item.hard]
        rows = []
        for constraint in constraints:
            # A node is taken into account only if it has the topology keys of all hard constraints.
            counted_nodes = self._counted_nodes(constraint, required_keys=topology_keys(constraints))
            # A pod that matches its own selector adds one to the skew.
            own_count = 1 if selects(constraint.selector, self._labels) else 0
            row = _HardSpreadRow(
                counter=self._counter_for(self._counted_pods(constraint), counted_nodes),
                layout=self._layout_for(_domains_of(constraint.topology_key)),
                max_excess=constraint.max_skew - own_count,
                min_domains=constraint.min_domains,
            )
            rows.append(row)
        return rows

    def _soft_spread_rows(self, plugin: PodTopologySpread) -> list[_SoftSpreadRow]:
        constraints = [item for item in plugin.constraints_of(self._spec, self._labels, self._objects) if not item.hard]
        # A node is scored only if it has the keys of all soft constraints. The system's default constraints need none.
        required_keys = plugin.soft_scope(self._spec, constraints) or ()
        rows = []
        for constraint in constraints:
            if constraint.topology_key == HOSTNAME:
                # kube-scheduler counts the pods of the scored node itself, even if two nodes share a hostname.
                counted_nodes = LayoutRule(EACH_NODE)
                nodes_with_key = LayoutRule(EACH_NODE, required=(HOSTNAME,))
                size_layout = _ONE_DOMAIN_PER_NODE
            else:
                counted_nodes = self._counted_nodes(constraint, required_keys)
                nodes_with_key = _domains_of(constraint.topology_key)
                # No key is required here: for the size, the nodes without the key form one more domain.
                size_layout = self._layout_for(LayoutRule(constraint.topology_key))
            row = _SoftSpreadRow(
                counter=self._counter_for(self._counted_pods(constraint), counted_nodes),
                scored_layout=self._layout_for(LayoutRule(EACH_NODE, required=required_keys)),
                layout=self._layout_for(nodes_with_key),
                size_layout=size_layout,
                offset=constraint.max_skew - 1,
            )
            rows.append(row)
        return rows

    def _counted_pods(self, constraint: SpreadConstraint) -> Selected:
        """Return the pods that a spread constraint counts: the matching ones in the namespace of this class."""
        namespaces = (self._labels[NAMESPACE],) if NAMESPACE in self._labels else ()
        # As in kube-scheduler, an empty selector counts no pods. The selector None matches none.
        return Selected(in_namespaces(namespaces, constraint.selector or None), with_terminating=False)

    def _counted_nodes(self, constraint: SpreadConstraint, required_keys: tuple[str, ...]) -> LayoutRule:
        """Return the layout of the nodes whose pods a spread constraint counts."""
        spec = self._spec
        rule = LayoutRule(constraint.topology_key, required=required_keys)
        if constraint.honor_affinity and (spec.node_selector or spec.node_required is not None):  # nodeAffinityPolicy
            # PLAIN is the empty spec. Leaving out the other fields lets more classes share the layout.
            node_rules = replace(PLAIN, node_selector=spec.node_selector, node_required=spec.node_required)
            rule = rule._replace(node_rules=node_rules)
        if constraint.honor_taints:  # nodeTaintsPolicy
            rule = rule._replace(tolerations=self._groups.classes[self._class_number].tolerations)
        return rule

    # -- pod affinity ------------------------------------------------------------------------

    def _anti_affinity_rows(self) -> list[_ConflictRow]:
        """Keep this class away from the pods that repel it, and from the pods that it repels."""
        terms = self._terms_selecting_class()
        counts = [self._count_pods_with(listed) for listed in terms if listed.kind == "required anti-affinity"]
        counts += [self._count_pods_selected_by(term) for term in self._spec.anti_affinity]
        return [_ConflictRow(counter, layout, is_port=0) for counter, layout in counts]

    def _affinity_rows(self) -> list[_AffinityRow]:
        """Return a row for each topology key of the required affinity terms."""
        terms = self._spec.affinity
        selectors = [incoming_selector(term, self._objects) for term in terms]
        # Only a pod that matches all terms counts, so their selectors are joined. The selector None matches no pod.
        joint_selector = None
        if None not in selectors:
            joint_selector = tuple(requirement for selector in selectors for requirement in selector or ())
        rows = []
        for key in dict.fromkeys(term.topology_key for term in terms):
            counter, layout = self._counter_and_layout(Selected(joint_selector), key)
            rows.append(_AffinityRow(counter, layout, matches_itself=int(selects(joint_selector, self._labels))))
        return rows

    def _preferred_rows(self, plugin: InterPodAffinity) -> list[_PreferredRow]:
        """Return a row for each term that affects the affinity score. Anti-affinity has a negative weight."""
        rows = []
        for weight, term in self._spec.near_preferred:
            rows.append(_PreferredRow(*self._count_pods_selected_by(term), weight))
        for weight, term in self._spec.far_preferred:
            rows.append(_PreferredRow(*self._count_pods_selected_by(term), -weight))
        if plugin.ignore_preferred_of_existing and not rows:  # ignorePreferredTermsOfExistingPods
            return []
        # The score is symmetric: the terms of existing pods attract or repel this class too.
        for listed in self._terms_selecting_class():
            if listed.kind in ("preferred affinity", "preferred anti-affinity"):
                rows.append(_PreferredRow(*self._count_pods_with(listed), listed.weight))
            elif listed.kind == "required affinity" and plugin.hard_weight > 0:  # hardPodAffinityWeight
                rows.append(_PreferredRow(*self._count_pods_with(listed), plugin.hard_weight))
        return rows

    def _terms_selecting_class(self) -> list[ListedTerm]:
        """Return the affinity terms, of any class, that match the labels and the namespace of this class."""
        if NAMESPACE not in self._labels:
            return []
        terms = self._groups.terms_selecting(self._class_number)
        return [listed for listed in terms if reaches(listed.term, self._labels[NAMESPACE], self._objects)]

    def _count_pods_with(self, listed: ListedTerm) -> tuple[int, int]:
        """Return the counter and the layout for the pods that have this term themselves."""
        return self._counter_and_layout(Carrying(listed), listed.term.topology_key)

    def _count_pods_selected_by(self, term: PodTerm) -> tuple[int, int]:
        """Return the counter and the layout for the pods that a term of this class selects."""
        return self._counter_and_layout(Selected(incoming_selector(term, self._objects)), term.topology_key)

    def _counter_and_layout(self, group: PodGroup, topology_key: str) -> tuple[int, int]:
        rule = _domains_of(topology_key)
        return self._counter_for(group, rule), self._layout_for(rule)
