"""The individual constraints that can keep a pod off a node, and their descriptions."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any, Final

import numpy as np

from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import Codes, NodeColumns, PlacedPods, PodColumns, Taint
from k8slab.domain.cluster.devices import SPEC_LABEL, milli_units
from k8slab.domain.cluster.pod_spec import HostPort, PodTerm, Requirement, Selector, SpreadConstraint
from k8slab.domain.cluster.resources import PODS
from k8slab.domain.cluster.selectors import selects
from k8slab.policies.claims.filters import ClaimFilter
from k8slab.policies.gpu_shapes import accepted_models
from k8slab.policies.plugins import (
    Decision,
    GpuDeviceFit,
    GpuDevices,
    GpuModelFit,
    InterPodAffinity,
    NodeAffinity,
    NodeName,
    NodePorts,
    NodeResourcesFit,
    NodeUnschedulable,
    PodTopologySpread,
    TaintToleration,
)
from k8slab.policies.plugins.node_state import TAINT_BY_STATE
from k8slab.units import counted, joined
lazy from k8slab.policies import Policy

BUILTIN_FILTERS: Final = (
    NodeUnschedulable, NodeName, TaintToleration, NodeAffinity, NodePorts, NodeResourcesFit, PodTopologySpread,
    InterPodAffinity, GpuDevices, GpuDeviceFit, GpuModelFit,
)  # fmt: skip
_MAX_NAMES_SHOWN: Final = 3
# Taints that reflect a node's state. Restoring the node removes them.
_NODE_STATE_REMEDIES: Final = {
    "node.kubernetes.io/unschedulable": "were uncordoned",
    "node.kubernetes.io/not-ready": "were ready",
    "node.kubernetes.io/unreachable": "were reachable",
}


@dataclass(frozen=True)
class Constraint:
    """One constraint that keeps a pod off some nodes and that could be relaxed.

    Attributes
    ----------
    kind : str
        One of the kinds listed below.
    value : object
        The item to relax, such as a label, an affinity term or a resource name.
    what : str
        The value as text, as it appears in frames.
    lifted : str
        The relaxation as a clause that follows "if", such as "it tolerated {dedicated: gpu}". For the kinds "request"
        and "pods" it omits the amount.

    Notes
    -----
    Relaxing a constraint has the following meaning, by kind:

    - scheduling gates: the gates are removed.
    - node name, node selector, node affinity, host port, affinity, anti-affinity: the pod drops its node name, one
      label, port or term, or its entire required node affinity.
    - taint: the pod tolerates this key and value, with any effect.
    - request: on each node, the pod requests at most the free amount of the resource. If GPUs are tracked per device,
      this is the amount that the devices can provide to one pod.
    - gpu model: the pod accepts any GPU model.
    - pods: the node's pod limit is raised to admit this pod.
    - spread, default spread: ScheduleAnyway replaces DoNotSchedule.
    - existing anti-affinity: no existing pod has the term.
    - added node affinity: the profile adds no required node affinity.
    - filter: the policy omits this custom filter, or this filter for volumes or resource claims.
    """

    kind: str
    value: Any
    what: str = field(compare=False)
    lifted: str = field(compare=False)

    @property
    def resource(self) -> str:
        """The resource of a "request" or "pods" constraint; "" for other kinds."""
        return str(self.value) if self.kind in ("request", "pods") else ""


# A set of constraints that are relaxed together.
Relaxation = frozenset[Constraint]


class PodConstraints:
    """All constraints that can keep one pod off a node under a policy.

    all : in the order of kube-scheduler's filters, with custom filters last
    rows : for taints, gates and the terms of existing pods, the rows of the nodes that each one rejects
    matched_by_nominated : whether an anti-affinity term of a nominated pod matches this pod
    """

    def __init__(self, policy: Policy, nodes: NodeColumns, pods: PodColumns) -> None:
        self._policy = policy
        self._nodes = nodes
        self._pods = pods
        self._spec = pods.spec(0)
        self.placed = PlacedPods.none(nodes.schema) if nodes.bound is None else nodes.bound()
        self.rows: dict[Constraint, Ints] = {}
        self.matched_by_nominated = False
        self.all = tuple(dict.fromkeys(self._collect()))

    def of_kind(self, *kinds: str) -> list[Constraint]:
        """Return the constraints of the given kinds."""
        return [item for item in self.all if item.kind in kinds]

    def _filter[P](self, kind: type[P]) -> P | None:
        return next((item for item in self._policy.filters if isinstance(item, kind)), None)

    def _collect(self) -> Iterator[Constraint]:
        yield from self._gates_and_node_name()
        yield from self._taints()
        yield from self._node_affinity()
        yield from self._ports_and_requests()
        yield from self._gpu_models()
        yield from self._inter_pod()
        for index, item in enumerate(self._policy.filters):
            if isinstance(item, ClaimFilter):
                if self._spec.claims is not None:
                    yield Constraint("filter", index, item.name, f"its claims passed the filter {item.name}")
            elif not isinstance(item, BUILTIN_FILTERS):
                yield Constraint("filter", index, item.name, f"the policy had no filter {item.name}")

    def _gates_and_node_name(self) -> Iterator[Constraint]:
        spec = self._spec
        if spec.gates:
            description = f"[{' '.join(spec.gates)}]"
            gates = Constraint(
                "scheduling gates", spec.gates, description, f"its scheduling gates {description} were removed"
            )
            self.rows[gates] = np.flatnonzero(self._nodes.alive)
            yield gates
        if spec.node_name and self._filter(NodeName) is not None:
            yield Constraint("node name", spec.node_name, spec.node_name, f"its nodeName were not {spec.node_name}")

    def _node_affinity(self) -> Iterator[Constraint]:
        plugin, spec = self._filter(NodeAffinity), self._spec
        if plugin is None:
            return
        for key, value in spec.node_selector:
            description = f"{key}={value}"
            yield Constraint(
                "node selector", (key, value), description, f"its node selector did not require {description}"
            )
        if spec.node_required is not None:
            yield Constraint("node affinity", True, "required", "it had no required node affinity")
        if plugin.added_required is not None:
            yield Constraint("added node affinity", True, "required", "the profile added no required node affinity")

    def _ports_and_requests(self) -> Iterator[Constraint]:
        if self._filter(NodePorts):
            yield from map(_port_constraint, self._spec.ports)
        if self._filter(NodeResourcesFit) or self._filter(GpuDeviceFit):
            for name, request in zip(self._nodes.schema.names, self._pods.requests[0].tolist(), strict=True):
                if request > 0:
                    kind, clause = ("pods", "the node allowed") if name == PODS else ("request", "it requested")
                    yield Constraint(kind, name, name, clause)

    def _gpu_models(self) -> Iterator[Constraint]:
        gpu_milli = int(self._pods.requests[0] @ milli_units(self._nodes.schema.names))
        models = accepted_models((self._pods.labels.get(SPEC_LABEL) or Codes.none(1))[0] or "") if gpu_milli else []
        if models and any(isinstance(item, GpuDevices | GpuModelFit) for item in self._policy.filters):
            yield Constraint("gpu model", True, "|".join(models), f"it accepted GPU models other than {joined(models)}")

    def _inter_pod(self) -> Iterator[Constraint]:
        plugin, spec = self._filter(PodTopologySpread), self._spec
        if plugin is not None:
            kind, constraints = ("spread", spec.spread) if spec.spread else ("default spread", plugin.defaults or ())
            yield from (_spread_constraint(kind, constraint) for constraint in constraints if constraint.hard)
        if self._filter(InterPodAffinity):
            for kind, terms in ("affinity", spec.affinity), ("anti-affinity", spec.anti_affinity):
                yield from (_term_constraint(kind, term) for term in terms)
            yield from self._existing_anti_affinity()

    # -- taints ------------------------------------------------------------------------

    def _taints(self) -> Iterator[Constraint]:
        """Yield the taints that the pod does not tolerate, and record the nodes that have them."""
        rows_by_taint: dict[Constraint, list[Ints]] = {}
        for taint, rows in self._untolerated_taints():
            rows_by_taint.setdefault(_taint_constraint(taint), []).append(rows)
        self.rows |= {item: np.unique(np.concatenate(rows)) for item, rows in rows_by_taint.items()}
        yield from rows_by_taint

    def _untolerated_taints(self) -> Iterator[tuple[Taint, Ints]]:
        nodes, tolerations = self._nodes, self._pods.tolerations[0] or ()
        plugin = self._filter(NodeUnschedulable)
        failures = plugin.refuse(Decision.of(nodes, self._pods, 0)) if plugin is not None else ()
        rejected = np.logical_or.reduce([np.zeros_like(nodes.alive), *(failure.nodes for failure in failures)])
        masks = [(taint, rejected & (nodes.state == state)) for state, taint in TAINT_BY_STATE.items()]
        if self._filter(TaintToleration) is not None:
            for code, taints in enumerate(nodes.taints.values):
                blocking = [
                    taint for taint in taints if taint.hard and not any(item.tolerates(taint) for item in tolerations)
                ]
                masks += [(taint, nodes.taints.codes == code) for taint in blocking]
        for taint, mask in masks:
            rows = np.flatnonzero(mask & nodes.alive)
            if len(rows):
                yield taint, rows

    # -- anti-affinity of existing pods ---------------------------------------------------

    def _existing_anti_affinity(self) -> Iterator[Constraint]:
        """Yield the anti-affinity terms of existing pods that match this pod."""
        nominated = self._nodes.nominated
        nominees = PodColumns.none(self._nodes.schema) if nominated is None else nominated.pods
        specs = (*self._nodes.bound_specs, *nominees.specs.values)
        for term in dict.fromkeys(term for spec in specs for term in spec.anti_affinity):
            if self._matches_pod(term):
                owners = _pods_with_term(self.placed.pods, term)
                nominee_rows = [
                    row for row in _pods_with_term(nominees, term) if nominees.names[row] != self._pods.names[0]
                ]
                self.matched_by_nominated |= bool(nominee_rows)
                names = [self.placed.pods.names[row] for row in owners] + [nominees.names[row] for row in nominee_rows]
                if names:
                    item = _existing_term_constraint(names, term)
                    self.rows[item] = self._same_domain_rows(self.placed.node_rows[owners], term.topology_key)
                    yield item

    def _matches_pod(self, term: PodTerm) -> bool:
        namespace = self._pods.namespaces[0] or ""
        namespace_labels = self._nodes.objects.namespaces.get(namespace, {})
        in_namespace = namespace in term.namespaces or selects(term.among, namespace_labels)
        return in_namespace and selects(term.selector, self._pods.labels_of(0))

    def _same_domain_rows(self, rows: Ints, key: str) -> Ints:
        """Return the rows of the nodes that share a topology domain with the given nodes."""
        domains, alive = self._nodes.labels.get(key) or Codes.none(len(self._nodes)), self._nodes.alive
        occupied = np.unique(domains.codes[rows[alive[rows]]])
        return np.flatnonzero(np.isin(domains.codes, occupied[occupied >= 0]) & alive)


def _pods_with_term(pods: PodColumns, term: PodTerm) -> list[int]:
    spec_codes = [code for code, spec in enumerate(pods.specs.values) if term in spec.anti_affinity]
    return [int(row) for row in np.flatnonzero(np.isin(pods.specs.codes, spec_codes))]


# -- descriptions -----------------------------------------------------------------


def _taint_constraint(taint: Taint) -> Constraint:
    lifted = f"it tolerated {taint}"
    if taint.key in _NODE_STATE_REMEDIES:
        lifted = f"the node {_NODE_STATE_REMEDIES[taint.key].replace('were', 'was')} or {lifted}"
    return Constraint("taint", (taint.key, taint.value), str(taint), lifted)


def _port_constraint(port: HostPort) -> Constraint:
    prefix = "" if port.ip == "0.0.0.0" else f"{port.ip}:"
    description = f"{prefix}{port.port}/{port.protocol}"
    return Constraint("host port", port, description, f"it did not request host port {description}")


def _spread_constraint(kind: str, constraint: SpreadConstraint) -> Constraint:
    owner = "its" if kind == "spread" else "the profile's default"
    lifted = f"{owner} spread over {constraint.topology_key} were soft (ScheduleAnyway)"
    return Constraint(kind, constraint, f"{constraint.topology_key}, max skew {constraint.max_skew}", lifted)


def _term_constraint(kind: str, term: PodTerm) -> Constraint:
    description = f"{_describe_selector(term.selector)} over {term.topology_key}"
    return Constraint(kind, term, description, f"it had no {kind} to {description}")


def _existing_term_constraint(names: list[str], term: PodTerm) -> Constraint:
    rest = len(names) - _MAX_NAMES_SHOWN
    owner = joined([*names[:_MAX_NAMES_SHOWN], counted(rest, "more pod")] if rest > 0 else names)
    target = f"to {_describe_selector(term.selector)} over {term.topology_key}"
    return Constraint("existing anti-affinity", term, f"{owner} {target}", f"{owner} had no anti-affinity {target}")


def _describe_selector(selector: Selector | None) -> str:
    if selector is None:
        return "no pods"
    return f"pods of {','.join(map(_format_requirement, selector))}" if selector else "all pods"


def _format_requirement(rule: Requirement) -> str:
    """Format a requirement in kubectl's selector syntax.

    >>> _format_requirement(Requirement("app", "In", ("web",)))
    'app=web'
    >>> _format_requirement(Requirement("app", "NotIn", ("a", "b")))
    'app notin (a,b)'
    """
    if rule.operator in ("Exists", "DoesNotExist"):
        return rule.key if rule.operator == "Exists" else f"!{rule.key}"
    if rule.operator == "In" and len(rule.values) == 1:
        return f"{rule.key}={rule.values[0]}"
    return f"{rule.key} {rule.operator.lower()} ({','.join(rule.values)})"
