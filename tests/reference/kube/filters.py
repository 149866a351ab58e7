"""Filter plugins (§2, §4). Each instance is built for one pod and checks one node at a time.

The constructor is the PreFilter step, which computes counts over all nodes. `filter(node)` is the Filter step.
`update(pod, node, delta)` adds or removes another pod, for nominated pods and preemption.
"""

import copy
from abc import ABC, abstractmethod
from collections import Counter

from tests.reference.kube.objects import (
    PREFERRED,
    REQUIRED,
    UNRESOLVABLE,
    UNSCHEDULABLE,
    Cluster,
    Node,
    Object,
    Pod,
    Status,
    is_extended,
    node_selector_matches,
    requirements,
    selector_matches,
    tolerates,
    untolerated,
)

HARD_EFFECTS = ("NoSchedule", "NoExecute")
HOSTNAME, ZONE = "kubernetes.io/hostname", "topology.kubernetes.io/zone"


class Plugin(ABC):
    def __init__(self, cluster: Cluster, pod: Pod) -> None:
        self.cluster, self.pod = cluster, pod

    @property
    def name(self) -> str:
        return type(self).__name__

    def skipped(self) -> bool:
        """Return whether PreFilter skips the plugin for this pod."""
        return False

    @abstractmethod
    def filter(self, node: Node) -> Status | None:
        """Return the reason for rejecting the node, or None if it is feasible."""

    def update(self, pod: Pod, node: Node, delta: int) -> None:  # noqa: B027  (optional hook)
        """Account for an added (+1) or removed (-1) pod. Most plugins read the node directly instead."""

    def copy(self) -> Plugin:
        return copy.copy(self)

    def resolvable(self, *reasons: str) -> Status:
        """Return a rejection that preemption might resolve."""
        return Status(UNSCHEDULABLE, self.name, list(reasons))

    def unresolvable(self, *reasons: str) -> Status:
        """Return a rejection that preemption cannot resolve."""
        return Status(UNRESOLVABLE, self.name, list(reasons))


class NodeUnschedulable(Plugin):
    def filter(self, node: Node) -> Status | None:
        taint = {"key": "node.kubernetes.io/unschedulable", "value": "", "effect": "NoSchedule"}
        if node.unschedulable and not any(tolerates(t, taint) for t in self.pod.tolerations):
            return self.unresolvable("node(s) were unschedulable")
        return None


class NodeName(Plugin):
    def filter(self, node: Node) -> Status | None:
        if self.pod.spec.get("nodeName") and self.pod.spec["nodeName"] != node.name:
            return self.unresolvable("node(s) didn't match the requested node name")
        return None


class TaintToleration(Plugin):
    def filter(self, node: Node) -> Status | None:
        for taint in untolerated(node.taints, self.pod.tolerations, HARD_EFFECTS):
            return self.unresolvable(f"node(s) had untolerated taint {{{taint['key']}: {taint.get('value') or ''}}}")
        return None


class NodeAffinity(Plugin):
    def __init__(self, cluster: Cluster, pod: Pod) -> None:
        super().__init__(cluster, pod)
        self.added = (cluster.args(self.name).get("addedAffinity") or {}).get(REQUIRED)

    def skipped(self) -> bool:
        has_constraints = self.added or self.pod.spec.get("nodeSelector") or self.pod.required_node_affinity is not None
        return not has_constraints

    def filter(self, node: Node) -> Status | None:
        if not node_selector_matches(self.added, node):
            return self.unresolvable("node(s) didn't match scheduler-enforced node affinity")
        if not self.pod.may_run_on(node):
            return self.unresolvable("node(s) didn't match Pod's node affinity/selector")
        return None

    def allowed_node_names(self) -> set[str] | None:
        """Return the node names that the required terms allow, or None unless every term lists names."""
        names: set[str] = set()
        terms = (self.pod.required_node_affinity or {}).get("nodeSelectorTerms") or []
        for term in terms:
            fields = term.get("matchFields") or []
            listed = [set(f["values"]) for f in fields if (f["key"], f["operator"]) == ("metadata.name", "In")]
            if not listed:
                return None
            names |= set.intersection(*listed)
        return names if terms else None


class NodePorts(Plugin):
    def skipped(self) -> bool:
        return not self.pod.host_ports

    def filter(self, node: Node) -> Status | None:
        for ip, protocol, port in self.pod.host_ports:
            for other_ip, other_protocol, other_port in node.used_ports:
                same_ip = ip == other_ip or "0.0.0.0" in (ip, other_ip)
                if same_ip and (protocol, port) == (other_protocol, other_port):
                    return self.resolvable("node(s) didn't have free ports for the requested pod ports")
        return None


class NodeResourcesFit(Plugin):
    def filter(self, node: Node) -> Status | None:
        request, reasons, exceeds_allocatable = self.pod.filter_request, [], False
        if len(node.pods) + 1 > node.allowed_pods:
            reasons.append("Too many pods")
        for name in self.checked(request):
            allocatable = node.allocatable.get(name, 0)
            # An overcommitted node still accepts a pod that does not request the exhausted resource.
            if request[name] and request[name] > allocatable - node.requested(name):
                reasons.append(f"Insufficient {name}")
                exceeds_allocatable = exceeds_allocatable or request[name] > allocatable
        if not reasons:
            return None
        return self.unresolvable(*reasons) if exceeds_allocatable else self.resolvable(*reasons)

    def checked(self, request: Object) -> list[str]:
        native = ["cpu", "memory", "ephemeral-storage"]
        scalars = sorted(name for name in request if name not in native and not self.ignored(name))
        return [name for name in native if name in request] + scalars

    def ignored(self, name: str) -> bool:
        args = self.cluster.args(self.name)
        groups, names = args.get("ignoredResourceGroups") or [], args.get("ignoredResources") or []
        return is_extended(name) and (name in names or name.split("/")[0] in groups)


# -- topology spread -------------------------------------------------------------


class Constraint:
    """A topology spread constraint, with defaults applied and matchLabelKeys merged into its selector."""

    def __init__(self, obj: Object, pod: Pod, selector: Object | None) -> None:
        self.pod = pod
        self.key: str = obj["topologyKey"]
        self.max_skew: int = obj["maxSkew"]
        self.when: str = obj["whenUnsatisfiable"]
        self.min_domains: int = obj.get("minDomains") or 1
        self.honor_affinity = (obj.get("nodeAffinityPolicy") or "Honor") == "Honor"
        self.honor_taints = (obj.get("nodeTaintsPolicy") or "Ignore") == "Honor"
        self.selector = selector
        if selector is not None:
            keys = [key for key in obj.get("matchLabelKeys") or [] if key in pod.labels]
            folded = [{"key": key, "operator": "In", "values": [pod.labels[key]]} for key in keys]
            self.selector = {"matchExpressions": requirements(selector) + folded}

    def includes(self, node: Node) -> bool:
        if self.honor_affinity and not self.pod.may_run_on(node):
            return False
        return not (self.honor_taints and untolerated(node.taints, self.pod.tolerations, HARD_EFFECTS))

    def matches(self, pod: Pod) -> bool:
        return pod.namespace == self.pod.namespace and selector_matches(self.selector, pod.labels)

    def count(self, node: Node) -> int:
        """Count the matching pods on a node. As in v1.34, an empty selector counts no pods."""
        if self.selector is None or not requirements(self.selector):
            return 0
        return sum(not pod.terminating and self.matches(pod) for pod in node.pods)


def spread_constraints(cluster: Cluster, pod: Pod, when: str) -> list[Constraint]:
    """Return the pod's constraints of one kind, or the defaults if it has no constraints at all."""
    explicit = pod.spec.get("topologySpreadConstraints") or []
    if explicit:
        found = [Constraint(obj, pod, obj.get("labelSelector")) for obj in explicit]
    else:
        selector = default_selector(cluster, pod)
        found = [Constraint(obj, pod, selector) for obj in default_constraints(cluster) if requirements(selector)]
    return [constraint for constraint in found if constraint.when == when]


def uses_list_defaulting(cluster: Cluster) -> bool:
    return cluster.args("PodTopologySpread").get("defaultingType") == "List"


def default_constraints(cluster: Cluster) -> list[Object]:
    if uses_list_defaulting(cluster):
        return cluster.args("PodTopologySpread").get("defaultConstraints") or []
    return [
        {"topologyKey": HOSTNAME, "maxSkew": 3, "whenUnsatisfiable": "ScheduleAnyway"},
        {"topologyKey": ZONE, "maxSkew": 5, "whenUnsatisfiable": "ScheduleAnyway"},
    ]


def default_selector(cluster: Cluster, pod: Pod) -> Object:
    """Combine (AND) the selectors of the pod's services and of its controller."""
    labels: dict[str, str] = {}
    for service in cluster.services:
        service_selector = service["spec"].get("selector")
        same_namespace = (service["metadata"].get("namespace") or "default") == pod.namespace
        if (
            same_namespace
            and service_selector is not None
            and all(pod.labels.get(k) == v for k, v in service_selector.items())
        ):
            labels.update(service_selector)
    expressions = []
    for owner in pod.metadata.get("ownerReferences") or []:
        if not owner.get("controller"):
            continue
        for obj in cluster.controllers.get((owner["apiVersion"], owner["kind"]), []):
            if (obj["metadata"].get("namespace") or "default", obj["metadata"]["name"]) == (
                pod.namespace,
                owner["name"],
            ):
                selector = obj["spec"].get("selector") or {}
                if owner["kind"] == "ReplicationController":
                    labels.update(selector)  # a plain map, as in a Service
                else:
                    expressions += requirements(selector)
        break  # a pod has one controller
    return {"matchLabels": labels, "matchExpressions": expressions}


class PodTopologySpread(Plugin):
    def __init__(self, cluster: Cluster, pod: Pod) -> None:
        super().__init__(cluster, pod)
        self.constraints = spread_constraints(cluster, pod, "DoNotSchedule")
        self.counts: list[Counter[str]] = [Counter() for _ in self.constraints]
        # Every node with all topology keys defines a domain, including cordoned and full nodes.
        for node in cluster.nodes:
            for constraint, counts in self.countable(node):
                counts[node.labels[constraint.key]] += constraint.count(node)

    def countable(self, node: Node) -> list[tuple[Constraint, Counter[str]]]:
        """Return the constraints that include this node, with their counts."""
        if any(constraint.key not in node.labels for constraint in self.constraints):
            return []
        return [(c, n) for c, n in zip(self.constraints, self.counts, strict=True) if c.includes(node)]

    def skipped(self) -> bool:
        return not self.constraints

    def filter(self, node: Node) -> Status | None:
        problem = "node(s) didn't match pod topology spread constraints"
        for constraint, counts in zip(self.constraints, self.counts, strict=True):
            if constraint.key not in node.labels:
                return self.unresolvable(f"{problem} (missing required label)")
            min_count = min(counts.values(), default=2**31 - 1)
            if len(counts) < constraint.min_domains:
                min_count = 0
            self_match = int(selector_matches(constraint.selector, self.pod.labels))
            if counts.get(node.labels[constraint.key], 0) + self_match - min_count > constraint.max_skew:
                return self.resolvable(problem)
        return None

    def update(self, pod: Pod, node: Node, delta: int) -> None:
        # Terminating pods and empty selectors are not checked here (§5), so removing a pod that was never counted still
        # lowers the count.
        for constraint, counts in self.countable(node):
            if constraint.matches(pod):
                counts[node.labels[constraint.key]] += delta

    def copy(self) -> Plugin:
        clone = copy.copy(self)
        clone.counts = [Counter(counts) for counts in self.counts]
        return clone


# -- inter-pod affinity ----------------------------------------------------------


class Term:
    """A pod affinity or anti-affinity term. Only preferred terms have a weight."""

    def __init__(self, owner: Pod, obj: Object, weight: int = 0) -> None:
        self.key: str = obj["topologyKey"]
        self.weight = weight
        self.selector: Object | None = obj.get("labelSelector")
        self.namespace_selector: Object | None = obj.get("namespaceSelector")
        self.namespaces = set(obj.get("namespaces") or [])
        if not self.namespaces and self.namespace_selector is None:
            self.namespaces = {owner.namespace}

    def resolved(self, cluster: Cluster) -> Term:
        """Return a copy with the namespace selector resolved to known namespaces, for the incoming pod."""
        clone = copy.copy(self)
        if self.namespace_selector and requirements(self.namespace_selector):
            for name, labels in cluster.namespaces.items():
                if selector_matches(self.namespace_selector, labels):
                    clone.namespaces = clone.namespaces | {name}
        return clone

    def matches(self, pod: Pod, namespace_labels: Object) -> bool:
        """Return whether the term selects the pod.

        For terms of existing pods, `namespace_labels` holds the labels of the pod's namespace. For terms of the
        incoming pod, v1.34 passes empty labels and still evaluates the namespace selector.
        """
        namespace_matches = pod.namespace in self.namespaces or selector_matches(
            self.namespace_selector, namespace_labels
        )
        return namespace_matches and selector_matches(self.selector, pod.labels)


def required_terms(pod: Pod, kind: str) -> list[Term]:
    return [Term(pod, obj) for obj in pod.pod_terms(kind, REQUIRED)]


def preferred_terms(pod: Pod, kind: str) -> list[Term]:
    return [Term(pod, obj["podAffinityTerm"], obj["weight"]) for obj in pod.pod_terms(kind, PREFERRED)]


class InterPodAffinity(Plugin):
    def __init__(self, cluster: Cluster, pod: Pod) -> None:
        super().__init__(cluster, pod)
        self.affinity = [term.resolved(cluster) for term in required_terms(pod, "podAffinity")]
        self.anti_affinity = [term.resolved(cluster) for term in required_terms(pod, "podAntiAffinity")]
        # E, A and N of §4: matches per (key, value).
        self.existing_anti_affinity_counts: Counter[tuple[str, str]] = Counter()
        self.affinity_counts: Counter[tuple[str, str]] = Counter()
        self.anti_affinity_counts: Counter[tuple[str, str]] = Counter()
        for node in cluster.nodes:
            for other in node.pods:
                self.update(other, node, 1)

    def update(self, pod: Pod, node: Node, delta: int) -> None:
        namespace_labels = self.cluster.namespace_labels(self.pod.namespace)
        for term in required_terms(pod, "podAntiAffinity"):
            if term.matches(self.pod, namespace_labels):
                self.count(self.existing_anti_affinity_counts, term, node, delta)
        if self.affinity and all(term.matches(pod, {}) for term in self.affinity):
            for term in self.affinity:
                self.count(self.affinity_counts, term, node, delta)
        for term in self.anti_affinity:
            if term.matches(pod, {}):
                self.count(self.anti_affinity_counts, term, node, delta)

    @staticmethod
    def count(counts: Counter[tuple[str, str]], term: Term, node: Node, delta: int) -> None:
        if term.key in node.labels:
            pair = (term.key, node.labels[term.key])
            counts[pair] += delta
            if not counts[pair]:
                del counts[pair]  # an empty counter must mean no match anywhere

    def skipped(self) -> bool:
        return not (self.existing_anti_affinity_counts or self.affinity or self.anti_affinity)

    def filter(self, node: Node) -> Status | None:
        if not self.affinity_satisfied(node):
            return self.unresolvable("node(s) didn't match pod affinity rules")
        domains = [(term.key, node.labels[term.key]) for term in self.anti_affinity if term.key in node.labels]
        if any(self.anti_affinity_counts[pair] > 0 for pair in domains):
            return self.resolvable("node(s) didn't match pod anti-affinity rules")
        if any(self.existing_anti_affinity_counts[pair] > 0 for pair in node.labels.items()):
            return self.resolvable("node(s) didn't satisfy existing pods anti-affinity rules")
        return None

    def affinity_satisfied(self, node: Node) -> bool:
        if any(term.key not in node.labels for term in self.affinity):
            return False
        if all(self.affinity_counts[term.key, node.labels[term.key]] > 0 for term in self.affinity):
            return True
        # The first pod of a group with affinity to itself may be placed anywhere.
        return not self.affinity_counts and all(term.matches(self.pod, {}) for term in self.affinity)

    def copy(self) -> Plugin:
        clone = copy.copy(self)
        clone.existing_anti_affinity_counts, clone.affinity_counts = (
            Counter(self.existing_anti_affinity_counts),
            Counter(self.affinity_counts),
        )
        clone.anti_affinity_counts = Counter(self.anti_affinity_counts)
        return clone


# -- running the filters ---------------------------------------------------------

# In the order of §2, without the volume and resource claim plugins.
FILTERS: list[type[Plugin]] = [
    NodeUnschedulable,
    NodeName,
    TaintToleration,
    NodeAffinity,
    NodePorts,
    NodeResourcesFit,
    PodTopologySpread,
    InterPodAffinity,
]


def run_prefilters(cluster: Cluster, pod: Pod) -> list[Plugin]:
    """Run PreFilter and return the plugins that are not skipped. Nominated pods do not undo a skip (§2)."""
    return [plugin for plugin in (plugin_class(cluster, pod) for plugin_class in FILTERS) if not plugin.skipped()]


def first_failure(plugins: list[Plugin], node: Node) -> Status | None:
    for plugin in plugins:
        status = plugin.filter(node)
        if status is not None:
            return status
    return None


def run_filters(cluster: Cluster, plugins: list[Plugin], pod: Pod, node: Node) -> Status | None:
    """Run all filters with the node's nominated pods, then without them. Both runs must pass (§2)."""
    nominated = [
        other
        for other in cluster.nominated
        if other.status.get("nominatedNodeName") == node.name
        and other.priority >= pod.priority
        and other.key != pod.key
    ]
    if nominated:
        with_nominated, plugin_copies = node.copy(), [plugin.copy() for plugin in plugins]
        for other in nominated:
            with_nominated.add(other)
            for plugin in plugin_copies:
                plugin.update(other, node, 1)
        status = first_failure(plugin_copies, with_nominated)
        if status is not None:
            return status
    return first_failure(plugins, node)
