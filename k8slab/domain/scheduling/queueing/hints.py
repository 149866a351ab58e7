"""Queueing hints: whether an event could make a pod pass the plugin that rejected it.

Each plugin registers for kinds of events, with a function that inspects the changed objects. The hints match
kube-scheduler v1.34, including its gaps. For example, a pod rejected by an existing pod's anti-affinity is not requeued
when that pod is deleted, or when its own labels change. It waits for another event or for the five-minute timeout.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Final

from k8slab.domain.columns import Taint
from k8slab.domain.pod_spec import NodeTerm, NodeTerms, PodTerm, SpreadConstraint
from k8slab.domain.resources import PODS
from k8slab.domain.scheduling.queueing.events import (
    NODE_ADD,
    NODE_ALLOCATABLE,
    NODE_DELETE,
    NODE_LABEL,
    NODE_TAINT,
    POD_ADD,
    POD_DELETE,
    POD_GATES_ELIMINATED,
    POD_LABEL,
    POD_SCALE_DOWN,
    POD_TOLERATION,
    Event,
    EventKinds,
    ForcedRetry,
    NodeAdded,
    NodeDeleted,
    NodeInfo,
    NodeUpdated,
    PodAdded,
    PodDeleted,
    PodInfo,
    PodUpdated,
    event_kinds,
)
from k8slab.domain.selectors import node_value_matches, selects, value_matches

HintFunction = Callable[[Event, PodInfo], bool]


@dataclass(frozen=True)
class Registration:
    """The kinds of events that may help a pod rejected by a plugin. `helps` checks a specific event."""

    kinds: EventKinds
    helps: HintFunction


# Registrations by plugin. For a plugin without an entry, every event may help.
Hints = Mapping[str, tuple[Registration, ...]]


def hint(plugin: str, event: Event, pod: PodInfo, hints: Hints | None = None) -> bool:
    """Return whether an event could make a pod pass the plugin that rejected it.

    `hints` defaults to those of kube-scheduler's in-tree plugins.

    >>> hint("NodeName", NodeAdded(NodeInfo("n")), PodInfo("p"))
    True
    """
    return helps(plugin, event, event_kinds(event), pod, IN_TREE if hints is None else hints)


def helps(plugin: str, event: Event, kinds: EventKinds, pod: PodInfo, hints: Hints) -> bool:
    """Like `hint`, for an event whose kinds are already computed."""
    if isinstance(event, ForcedRetry):
        return event.key in (None, pod.key)
    if plugin not in hints:
        return bool(kinds)
    return any(not kinds.isdisjoint(item.kinds) and item.helps(event, pod) for item in hints[plugin])


def registered(plugin: str, kinds: EventKinds, hints: Hints) -> bool:
    """Return whether a plugin is registered for any of these event kinds."""
    return plugin not in hints or any(not kinds.isdisjoint(item.kinds) for item in hints[plugin])


def in_tree_hints(
    added_required: NodeTerms | None = None,
    default_spread: Callable[[PodInfo], tuple[SpreadConstraint, ...]] = lambda pod: (),
) -> dict[str, tuple[Registration, ...]]:
    """Return the registrations of kube-scheduler's plugins, with QueueingHints enabled.

    added_required : the required terms of NodeAffinity's addedAffinity
    default_spread : returns the hard constraints of a pod that specifies none; System defaulting has none
    """

    def affinity(event: Event, pod: PodInfo) -> bool:
        return _node_affinity(event, pod, added_required)

    def spread(event: Event, pod: PodInfo) -> bool:
        hard = tuple(item for item in pod.spec.spread if item.hard)
        return _spread_hint(event, pod, hard if pod.spec.spread else default_spread(pod))

    return {
        "SchedulingGates": (_on(_gates_removed, POD_GATES_ELIMINATED),),
        "NodeUnschedulable": (_on(_unschedulable, NODE_ADD, NODE_TAINT, POD_TOLERATION),),
        "NodeName": (_on(_always, NODE_ADD),),
        "TaintToleration": (_on(_taints, NODE_ADD, NODE_TAINT, POD_TOLERATION),),
        "NodeAffinity": (_on(affinity, NODE_ADD, NODE_LABEL),),
        "NodePorts": (_on(_always, NODE_ADD), _on(_ports_freed, POD_DELETE)),
        "NodeResourcesFit": (
            _on(_node_may_fit, NODE_ADD, NODE_ALLOCATABLE),
            _on(_capacity_freed, POD_DELETE, POD_SCALE_DOWN),
        ),
        "PodTopologySpread": (
            _on(spread, NODE_ADD, NODE_DELETE, NODE_LABEL, NODE_TAINT, POD_ADD, POD_LABEL, POD_TOLERATION, POD_DELETE),
        ),
        "InterPodAffinity": (_on(_pod_affinity, NODE_ADD, NODE_LABEL, POD_ADD, POD_LABEL, POD_DELETE),),
        # This plugin gates a preemptor until its victims' deletions are sent, so it must be registered for deletions.
        # The plugin that rejected the pod decides which deletions help.
        "DefaultPreemption": (_on(_never, POD_DELETE),),
    }


def _on(function: HintFunction, *kinds: str) -> Registration:
    return Registration(frozenset(kinds), function)


def _always(event: Event, pod: PodInfo) -> bool:
    return True


def _never(event: Event, pod: PodInfo) -> bool:
    return False


# -- changes of one node, or of the pod itself ---------------------------------------

_CORDONED: Final = Taint("node.kubernetes.io/unschedulable")


def _gates_removed(event: Event, pod: PodInfo) -> bool:
    return isinstance(event, PodUpdated) and event.after.key == pod.key and not event.after.spec.gates


def _unschedulable(event: Event, pod: PodInfo) -> bool:
    match event:
        case NodeAdded(node):
            return not node.unschedulable
        case NodeUpdated(before, after):
            return before.unschedulable and not after.unschedulable
        case PodUpdated(_, after):
            return after.key == pod.key and any(item.tolerates(_CORDONED) for item in after.tolerations)
    return False


def _taints(event: Event, pod: PodInfo) -> bool:
    match event:
        case NodeAdded(node):
            return _tolerated(pod, node)
        case NodeUpdated(before, after):
            return not _tolerated(pod, before) and _tolerated(pod, after)
        case PodUpdated(_, after):
            return after.key == pod.key
    return False


def _tolerated(pod: PodInfo, node: NodeInfo) -> bool:
    hard = (taint for taint in node.taints if taint.effect in ("NoSchedule", "NoExecute"))
    return all(any(item.tolerates(taint) for item in pod.tolerations) for taint in hard)


def _node_affinity(event: Event, pod: PodInfo, added: NodeTerms | None) -> bool:
    match event:
        case NodeAdded(node):
            return _terms_match(added, node) and _matches_node(pod, node)
        case NodeUpdated(before, after):
            # The profile's terms are checked only against the new node, so v1.34 misses a change that makes a node
            # match just those terms.
            return _terms_match(added, after) and _matches_node(pod, after) and not _matches_node(pod, before)
    return False


def _matches_node(pod: PodInfo, node: NodeInfo) -> bool:
    selected = all(node.labels.get(key) == value for key, value in pod.spec.node_selector)
    return selected and _terms_match(pod.spec.node_required, node)


def _terms_match(terms: NodeTerms | None, node: NodeInfo) -> bool:
    return terms is None or any(_term_matches(term, node) for term in terms)


def _term_matches(term: NodeTerm, node: NodeInfo) -> bool:
    if not term.expressions and not term.fields:
        return False
    # The only supported field is the name, with In or NotIn and one value. Anything else matches no node.
    return all(node_value_matches(rule, node.labels.get(rule.key)) for rule in term.expressions) and all(
        rule.key == "metadata.name"
        and rule.operator in ("In", "NotIn")
        and len(rule.values) == 1
        and value_matches(rule, node.name)
        for rule in term.fields
    )


# -- capacity and ports ----------------------------------------------------------


def _node_may_fit(event: Event, pod: PodInfo) -> bool:
    match event:
        case NodeAdded(node):
            return _fits_empty(pod, node)
        case NodeUpdated(before, after):
            return _fits_empty(pod, after) and any(
                after.allocatable.get(name, 0) > before.allocatable.get(name, 0)
                for name in (PODS, *_nonzero_requests(pod))
            )
    return False


def _fits_empty(pod: PodInfo, node: NodeInfo) -> bool:
    # The event carries the node without its pods, so the check assumes an empty node.
    enough = all(amount <= node.allocatable.get(name, 0) for name, amount in _nonzero_requests(pod).items())
    return enough and node.allocatable.get(PODS, 0) >= 1


def _nonzero_requests(pod: PodInfo) -> dict[str, int]:
    return {name: amount for name, amount in pod.requests.items() if amount > 0 and name != PODS}


def _capacity_freed(event: Event, pod: PodInfo) -> bool:
    match event:
        case PodDeleted(gone):
            return _had_node(gone)
        case PodUpdated(before, after):
            return after.key == pod.key or (
                after.node != ""
                and any(after.requests.get(name, 0) < before.requests.get(name, 0) for name in _nonzero_requests(pod))
            )
    return False


def _ports_freed(event: Event, pod: PodInfo) -> bool:
    if not isinstance(event, PodDeleted) or not _had_node(event.pod):
        return False
    return any(requested.conflicts(freed) for requested in pod.spec.ports for freed in event.pod.spec.ports)


def _had_node(pod: PodInfo) -> bool:
    return pod.node != "" or pod.nominated != ""


# -- other pods --------------------------------------------------------------------


def _spread_hint(event: Event, pod: PodInfo, constraints: tuple[SpreadConstraint, ...]) -> bool:
    match event:
        case NodeAdded(node) | NodeDeleted(node):
            return _has_keys(node, constraints)
        case NodeUpdated(before, after):
            return _domains_changed(before, after, constraints)
        case PodAdded(other) | PodDeleted(other):
            return _counts_for_spread(other, pod) and any(selects(item.selector, other.labels) for item in constraints)
        case PodUpdated(before, after):
            if not (_counts_for_spread(before, pod) and _counts_for_spread(after, pod)):
                return False
            tolerates_more = after.key == pod.key and before.tolerations != after.tolerations
            return any(
                (tolerates_more and item.honor_taints) or _match_changed(item, before, after) for item in constraints
            )
    return False


def _match_changed(constraint: SpreadConstraint, before: PodInfo, after: PodInfo) -> bool:
    return selects(constraint.selector, before.labels) != selects(constraint.selector, after.labels)


def _counts_for_spread(other: PodInfo, pod: PodInfo) -> bool:
    return other.key == pod.key or (other.node != "" and other.namespace == pod.namespace)


def _has_keys(node: NodeInfo, constraints: tuple[SpreadConstraint, ...]) -> bool:
    return all(item.topology_key in node.labels for item in constraints)


def _domains_changed(before: NodeInfo, after: NodeInfo, constraints: tuple[SpreadConstraint, ...]) -> bool:
    had, has = _has_keys(before, constraints), _has_keys(after, constraints)
    if had != has:
        return True
    moved = any(before.labels.get(item.topology_key) != after.labels.get(item.topology_key) for item in constraints)
    return has and (moved or before.taints != after.taints)


def _pod_affinity(event: Event, pod: PodInfo) -> bool:
    affinity, anti_affinity = pod.spec.affinity, pod.spec.anti_affinity
    match event:
        case NodeAdded(node):
            return bool(anti_affinity) or any(term.topology_key in node.labels for term in affinity)
        case NodeUpdated(before, after):
            entered = any(_entered_domain(term, before, after) for term in affinity)
            return entered or any(_left_domain(term, before, after) for term in anti_affinity)
        case PodAdded(other):
            return other.node != "" and _matches_all(affinity, other)
        case PodDeleted(other):
            return other.node != "" and _matches_all(anti_affinity, other)
        case PodUpdated(before, after):
            if before.node == "" or after.node == "":
                return False
            now_matches = not _matches_all(affinity, before) and _matches_all(affinity, after)
            stopped_matching = _matches_all(anti_affinity, before) and not _matches_all(anti_affinity, after)
            return now_matches or stopped_matching
    return False


def _entered_domain(term: PodTerm, before: NodeInfo, after: NodeInfo) -> bool:
    value = after.labels.get(term.topology_key)
    return value is not None and value != before.labels.get(term.topology_key)


def _left_domain(term: PodTerm, before: NodeInfo, after: NodeInfo) -> bool:
    value = before.labels.get(term.topology_key)
    return value is not None and value != after.labels.get(term.topology_key)


def _matches_all(terms: tuple[PodTerm, ...], other: PodInfo) -> bool:
    return bool(terms) and all(_pod_term_matches(term, other) for term in terms)


def _pod_term_matches(term: PodTerm, other: PodInfo) -> bool:
    # In v1.34, the namespace selector is evaluated against an empty label set here.
    in_namespace = other.namespace in term.namespaces or selects(term.among, {})
    return in_namespace and selects(term.selector, other.labels)


IN_TREE: Final[Hints] = in_tree_hints()
