"""PodTopologySpread: spread matching pods evenly over zones, hosts or other topology domains."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Sequence
from dataclasses import asdict, dataclass, replace
from functools import cached_property, partial
from typing import Any, Final

import numpy as np
import numpy.typing as npt

from k8slab.domain.api_objects import ApiObjects
from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.domain.pod_spec import HOSTNAME, ZONE, Owner, Requirement, Selector, SpreadConstraint
from k8slab.domain.scheduling.queueing import PodInfo
from k8slab.domain.selectors import selects
from k8slab.policies.plugins.base import Decision, Rejection
from k8slab.policies.plugins.node_affinity import matching_nodes
from k8slab.policies.plugins.taint_toleration import tainted
from k8slab.policies.snapshot import DomainCounter, SchedulingSnapshot

SYSTEM_DEFAULTS: Final = (
    SpreadConstraint(HOSTNAME, 3, False, None),
    SpreadConstraint(ZONE, 5, False, None),
)
SKEWED: Final = "node(s) didn't match pod topology spread constraints"
# The minimum count when there is no eligible domain.
_NO_DOMAIN_MINIMUM: Final = 2**31 - 1


@dataclass(frozen=True, eq=False)
class SpreadCount:
    """The pod counts of one constraint of one selector class.

    counter    : matching pods per domain; per node for a soft hostname constraint
    domain     : int32[N]  each node's domain, even if the node is excluded from counting; -1 if it lacks the key
    has_key    : bool[N]
    self_match : 1 if the pod matches its own selector, otherwise 0
    """

    constraint: SpreadConstraint
    counter: DomainCounter
    domain: npt.NDArray[np.int32]
    has_key: Mask
    self_match: int

    @cached_property
    def eligible(self) -> Mask:
        """bool[D]: the domains that contain an eligible node."""
        eligible = np.zeros(len(self.counter.amounts), dtype=np.bool_)
        eligible[self.counter.domain[self.counter.domain >= 0]] = True
        return eligible

    @property
    def per_node(self) -> Ints:
        """int64[N]: the number of matching pods in each node's domain."""
        return np.append(self.counter.amounts, 0)[self.domain]


@dataclass(frozen=True, eq=False)
class SpreadState:
    """The constraints of one selector class. `usable`, bool[N], marks the nodes that are scored."""

    hard: tuple[SpreadCount, ...]
    soft: tuple[SpreadCount, ...]
    usable: Mask


_NO_SPREADS: Final = SpreadState((), (), np.ones(0, dtype=np.bool_))


@dataclass(frozen=True)
class PodTopologySpread:
    """Filters by DoNotSchedule constraints, and scores by ScheduleAnyway constraints.

    Parameters
    ----------
    defaults : tuple of SpreadConstraint, optional
        The constraints of pods that have none. Their selector is derived from the pod's services and controller. By
        default kube-scheduler's system defaults: ScheduleAnyway, with maxSkew 3 by hostname and 5 by zone.
    """

    defaults: tuple[SpreadConstraint, ...] | None = None

    name = "PodTopologySpread"
    highest = 100.0

    # -- counters ----------------------------------------------------------------

    def idle(self, snapshot: SchedulingSnapshot) -> bool:
        """Return whether no pod to schedule can have constraints."""
        objects = snapshot.nodes.objects
        by_default = bool(objects.services or objects.controllers) and self.defaults != ()
        return not by_default and not any(spec.spread for spec in snapshot.pods.specs.values)

    def label_keys(self, snapshot: SchedulingSnapshot) -> set[str]:
        """Return the label keys that the constraints' selectors may use."""
        objects = snapshot.nodes.objects
        selectors = [service.selector for service in objects.services]
        selectors += [controller.selector for controller in objects.controllers]
        explicit = [constraint.selector for spec in snapshot.pods.specs.values for constraint in spec.spread]
        return {rule.key for selector in (*selectors, *explicit) for rule in selector or ()}

    def prepare(self, snapshot: SchedulingSnapshot) -> dict[int, SpreadState]:
        """Register the counters, and return the state of each selector class that has constraints."""
        spreads = {class_id: self._spreads(snapshot, class_id) for class_id in snapshot.incoming_classes}
        return {class_id: state for class_id, state in spreads.items() if state is not None}

    def _spreads(self, snapshot: SchedulingSnapshot, class_id: int) -> SpreadState | None:
        explicit = snapshot.selector_classes.spec(class_id).spread
        constraints = explicit or self._defaults(snapshot, class_id)
        if not constraints:
            return None
        hard, soft = (tuple(c for c in constraints if c.hard is is_hard) for is_hard in (True, False))
        scope = _keys(soft) if explicit or self.defaults is not None else None
        return SpreadState(
            tuple(_count_by_domain(snapshot, class_id, constraint, _keys(hard)) for constraint in hard),
            tuple(_count_for_score(snapshot, class_id, constraint, scope) for constraint in soft),
            _nodes_with_keys(snapshot, scope),
        )

    def _defaults(self, snapshot: SchedulingSnapshot, class_id: int) -> tuple[SpreadConstraint, ...]:
        defaults = SYSTEM_DEFAULTS if self.defaults is None else self.defaults
        return _with_selector(defaults, default_selector(snapshot, class_id))

    def hard_defaults(self, pod: PodInfo, objects: ApiObjects) -> tuple[SpreadConstraint, ...]:
        """Return the default DoNotSchedule constraints for a pod that has no constraints."""
        hard = [constraint for constraint in self.defaults or () if constraint.hard]
        if not hard:
            return ()
        matches = partial(selects, labels=pod.labels)
        return _with_selector(hard, _selector_of_owners(objects, pod.namespace, pod.spec.owner, matches))

    def _state_for(self, decision: Decision) -> SpreadState:
        prepared: dict[int, SpreadState] = decision.snapshot.prepared(self) or {}
        return prepared.get(decision.kin, _NO_SPREADS) if prepared else _NO_SPREADS

    def heeds_others(self, decision: Decision) -> bool:
        """Return whether the pod has constraints other than those that `soft_alone` returns."""
        return self._state_for(decision) is not _NO_SPREADS and not self.soft_alone(decision)

    def soft_alone(self, decision: Decision) -> tuple[SpreadConstraint, ...]:
        """Return the pod's constraints if all are soft and count matching pods on every node; otherwise ()."""
        spreads, spec = self._state_for(decision), decision.spec
        constraints = tuple(spread.constraint for spread in spreads.soft)
        has_node_constraints = spec.node_selector or spec.node_required
        restricted = any(
            (constraint.honor_affinity and has_node_constraints) or constraint.honor_taints or not constraint.selector
            for constraint in constraints
        )
        return () if spreads.hard or restricted else constraints

    # -- filter -----------------------------------------------------------------

    def skips(self, decision: Decision) -> bool:
        """Return whether the pod has no DoNotSchedule constraint."""
        return not self._state_for(decision).hard

    def refuse(self, decision: Decision) -> Sequence[Rejection]:
        """Reject the nodes that lack a topology key, and those where the pod would exceed maxSkew."""
        missing_key, skewed = (np.zeros(len(decision.nodes), dtype=np.bool_) for _ in range(2))
        for spread in self._state_for(decision).hard:
            has_key = decision.at(spread.has_key)
            missing_key |= ~has_key & ~skewed
            constraint, counts = spread.constraint, spread.counter.amounts[spread.eligible]
            minimum = int(counts.min(initial=_NO_DOMAIN_MINIMUM)) if len(counts) >= constraint.min_domains else 0
            skew = decision.at(spread.per_node) + spread.self_match - minimum
            skewed |= has_key & ~missing_key & (skew > constraint.max_skew)
        return [Rejection(f"{SKEWED} (missing required label)", missing_key, final=True), Rejection(SKEWED, skewed)]

    # -- score ------------------------------------------------------------------

    def passes_over(self, decision: Decision) -> bool:
        """Return whether the pod has no ScheduleAnyway constraint."""
        return not self._state_for(decision).soft

    def raw(self, decision: Decision) -> Floats:
        """Return the rounded sum over constraints of matching pods * ln(domains + 2) + maxSkew - 1."""
        spreads = self._state_for(decision)
        candidates = decision.feasible & decision.at(spreads.usable)
        total = np.zeros(len(decision.nodes))
        for spread in spreads.soft:
            by_host = spread.constraint.topology_key == HOSTNAME
            size = int(candidates.sum()) if by_host else len(np.unique(decision.at(spread.domain)[candidates]))
            amount = decision.at(spread.per_node).astype(np.float64) * math.log(size + 2)
            amount += float(spread.constraint.max_skew - 1)
            total += np.where(decision.at(spread.has_key), amount, 0.0)
        truncated = np.trunc(total)
        return np.where(candidates, truncated + (total - truncated >= 0.5), 0.0)

    def normalize(self, raw: Floats, decision: Decision) -> Floats:
        """Map the lowest raw score to 100 and the highest to 100 * min / max. Nodes that lack a key get 0."""
        usable = decision.at(self._state_for(decision).usable)
        candidates = decision.feasible & usable
        if not candidates.any():
            return np.zeros(len(raw))
        minimum, maximum = raw[candidates].min(), raw[candidates].max()
        scaled = np.trunc(100.0 * (maximum + minimum - raw) / maximum) if maximum > 0 else np.full(len(raw), 100.0)
        return np.where(candidates, scaled, 0.0)

    def arguments(self) -> dict[str, Any]:
        """Return the settings that differ from the defaults, for manifests."""
        return {} if self.defaults is None else {"defaults": [asdict(constraint) for constraint in self.defaults]}


def _with_selector(defaults: Iterable[SpreadConstraint], selector: Selector) -> tuple[SpreadConstraint, ...]:
    return tuple(replace(constraint, selector=selector) for constraint in defaults) if selector else ()


def _keys(constraints: Iterable[SpreadConstraint]) -> tuple[str, ...]:
    return tuple(sorted({constraint.topology_key for constraint in constraints}))


def _nodes_with_keys(snapshot: SchedulingSnapshot, keys: tuple[str, ...] | None) -> Mask:
    """Return the nodes, bool[N], that have all these label keys; all nodes if `keys` is None."""
    mask = np.ones(len(snapshot.nodes), dtype=np.bool_)
    for key in keys or ():
        mask &= snapshot.domains(key).codes >= 0
    return mask


def _count_by_domain(
    snapshot: SchedulingSnapshot, class_id: int, constraint: SpreadConstraint, scope: tuple[str, ...] | None
) -> SpreadCount:
    """Count a constraint's pods by domain, on the nodes that it includes and that have the keys in `scope`.

    If `scope` is None, a node without the topology key belongs to the domain of the empty value.
    """
    column = snapshot.domains(constraint.topology_key)
    has_key, domain = column.codes >= 0, column.codes
    if scope is None and "" in column.values:
        domain = np.where(has_key, domain, column.values.index("")).astype(np.int32)
    classes, spec = snapshot.selector_classes, snapshot.selector_classes.spec(class_id)
    namespace = classes.namespaces[class_id]
    tolerations = classes.tolerations[class_id] or ()
    identity = (
        "spread",
        namespace,
        constraint.selector,
        constraint.topology_key,
        scope,
        (spec.node_selector, spec.node_required) if constraint.honor_affinity else None,
        tolerations if constraint.honor_taints else None,
    )

    def included_nodes() -> Mask:
        mask = _nodes_with_keys(snapshot, scope)
        if constraint.honor_affinity:
            mask &= matching_nodes(spec, snapshot.nodes)
        if constraint.honor_taints:
            mask &= ~tainted(snapshot.nodes, tolerations)
        return mask

    same_namespace, selected = (
        classes.in_namespaces(lambda name: name == namespace),
        classes.selected(constraint.selector),
    )
    counter = snapshot.counter(
        identity,
        (domain, len(column.values)),
        # A quirk of v1.34: an empty selector matches all pods but counts none.
        same_namespace & selected & ~classes.terminating & bool(constraint.selector),
        node_filter=included_nodes,
        # Another quirk: pods added or removed within a cycle count even if the selector is empty or they are
        # terminating.
        trial_gain=same_namespace & selected,
    )
    return SpreadCount(constraint, counter, domain, has_key, int(selected[class_id]))


def _count_for_score(
    snapshot: SchedulingSnapshot, class_id: int, constraint: SpreadConstraint, scope: tuple[str, ...] | None
) -> SpreadCount:
    """Count a soft constraint's pods: per node for the hostname key, otherwise per domain."""
    if constraint.topology_key != HOSTNAME:
        return _count_by_domain(snapshot, class_id, constraint, scope)
    classes = snapshot.selector_classes
    namespace, selected = classes.namespaces[class_id], classes.selected(constraint.selector)
    same_namespace = classes.in_namespaces(lambda name: name == namespace)
    gain = same_namespace & selected & ~classes.terminating & bool(constraint.selector)
    rows = np.arange(len(snapshot.nodes), dtype=np.int32)
    counter = snapshot.counter(("node", namespace, constraint.selector), (rows, len(rows)), gain)
    return SpreadCount(constraint, counter, rows, snapshot.domains(HOSTNAME).codes >= 0, int(selected[class_id]))


def default_selector(snapshot: SchedulingSnapshot, class_id: int) -> Selector:
    """Return the merged selectors of a class's services and controller, or () if it has none."""
    classes = snapshot.selector_classes

    def matches(selector: Selector | None) -> bool:
        return bool(classes.selected(selector)[class_id])

    return _selector_of_owners(
        snapshot.nodes.objects, classes.namespaces[class_id], classes.spec(class_id).owner, matches
    )


def _selector_of_owners(
    objects: ApiObjects, namespace: str | None, owner: Owner | None, matches: Callable[[Selector | None], bool]
) -> Selector:
    """Merge the selectors of a pod's controller and of the services for which `matches` is true."""
    equal: dict[str, Requirement] = {}
    for service in objects.services:
        if service.namespace == namespace and matches(service.selector):
            equal |= {rule.key: rule for rule in service.selector or ()}
    others: Selector = ()
    if controller := objects.controllers_by_owner.get((namespace, owner)):
        if controller.owner.kind == "ReplicationController":  # its selector is a plain map, like a service's
            equal |= {rule.key: rule for rule in controller.selector or ()}
        else:
            others = controller.selector or ()
    return (*equal.values(), *others)
