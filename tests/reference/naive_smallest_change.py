"""Reference search for the smallest change that makes a pod schedulable.

It removes every subset of constraints from the Kubernetes objects and runs the reference scheduler on the result.
"""

import copy
from collections.abc import Iterator
from itertools import combinations
from typing import Any

from tests.reference.kube.filters import run_prefilters
from tests.reference.kube.objects import REQUIRED, Cluster, Node, Pod
from tests.reference.kube.scenario import filter_nodes

Json = dict[str, Any]
Atom = tuple[Any, ...]
UNSCHEDULABLE = ("node.kubernetes.io/unschedulable", "")


def naive_smallest_changes(scenario: Json, pod: Json, max_size: int) -> dict[frozenset[Atom], set[str]]:
    """Map each smallest set of constraints to the nodes that become feasible without it.

    The result is empty if no set within the size limit makes a node feasible.
    """
    found = sorted(set(relaxable_constraints(scenario, pod)))
    for size in range(max_size + 1):
        feasible = {
            frozenset(subset): set(feasible_nodes(scenario, pod, set(subset))) for subset in combinations(found, size)
        }
        feasible = {subset: nodes for subset, nodes in feasible.items() if nodes}
        if feasible:
            return feasible
    return {}


# -- constraints that can be relaxed ---------------------------------------------


def relaxable_constraints(scenario: Json, pod: Json) -> Iterator[Atom]:
    spec = pod["spec"]
    if spec.get("schedulingGates"):
        yield ("scheduling gates",)
    if spec.get("nodeName"):
        yield ("node name",)
    yield from (("node selector", key, value) for key, value in (spec.get("nodeSelector") or {}).items())
    if required_node_affinity(spec):
        yield ("node affinity",)
    for node in scenario["nodes"]["items"]:
        yield from (("taint", *taint) for taint in taints(node))
    yield from (("host port", port) for port in ports(spec))
    yield from (("request", name) for name in requests(pod))
    yield ("pods",)
    yield from (("spread", *constraint_id(item)) for item in hard_constraints(spec.get("topologySpreadConstraints")))
    for kind in ("podAffinity", "podAntiAffinity"):
        yield from ((kind, *term_id(term)) for term in terms(spec, kind))
    for other in (*scenario["pods"]["items"], *scenario["nominatedPods"]["items"]):
        yield from (("existing", *term_id(term)) for term in terms(other["spec"], "podAntiAffinity"))
    for entry in scenario["pluginConfig"]:
        if entry["name"] == "NodeAffinity":
            yield ("added",)
        elif not spec.get("topologySpreadConstraints"):
            yield from (
                ("default spread", *constraint_id(item))
                for item in hard_constraints(entry["args"]["defaultConstraints"])
            )


def required_node_affinity(spec: Json) -> Any:
    return ((spec.get("affinity") or {}).get("nodeAffinity") or {}).get(REQUIRED)


def taints(node: Json) -> list[tuple[str, str]]:
    found = [(taint["key"], taint.get("value", "")) for taint in node["spec"].get("taints") or []]
    return [*found, *([UNSCHEDULABLE] if node["spec"].get("unschedulable") else [])]


def ports(spec: Json) -> list[int]:
    return [port["hostPort"] for port in spec["containers"][0].get("ports") or []]


def requests(pod: Json) -> dict[str, int]:
    """Return the requests of a single-container pod, in milli-CPU or whole units."""
    return Pod(pod).filter_request


def hard_constraints(constraints: list[Json] | None) -> list[Json]:
    return [item for item in constraints or [] if item["whenUnsatisfiable"] == "DoNotSchedule"]


def constraint_id(item: Json) -> Atom:
    return item["topologyKey"], item["maxSkew"]


def terms(spec: Json, kind: str) -> list[Json]:
    return ((spec.get("affinity") or {}).get(kind) or {}).get(REQUIRED) or []


def term_id(term: Json) -> Atom:
    return term["labelSelector"]["matchLabels"]["app"], term["topologyKey"]


# -- relaxing constraints ---------------------------------------------------------


def feasible_nodes(scenario: Json, pod: Json, relaxed: set[Atom]) -> Iterator[str]:
    """Yield the nodes that are feasible once the given constraints are relaxed."""
    if pod["spec"].get("schedulingGates") and ("scheduling gates",) not in relaxed:
        return
    cluster = Cluster(relaxed_cluster(scenario, relaxed))
    candidate = relaxed_pod(pod, relaxed)
    verdicts: dict[str, set[str]] = {}
    for node in cluster.nodes:
        fitting = cap_requests(candidate, {atom[1] for atom in relaxed if atom[0] == "request"}, cluster, node)
        key = str(fitting)
        if key not in verdicts:
            parsed = Pod(fitting)
            _, rejected = filter_nodes(cluster, run_prefilters(cluster, parsed), parsed)
            verdicts[key] = {other.name for other in cluster.nodes} - set(rejected)
        if node.name in verdicts[key]:
            yield node.name


def cap_requests(pod: Json, resources: set[str], cluster: Cluster, node: Node) -> Json:
    """Return the pod with `resources` capped at the node's free capacity, less the requests of nominated pods."""
    pod, incoming = copy.deepcopy(pod), Pod(pod)
    nominated = [other for other in cluster.nominated if other.status["nominatedNodeName"] == node.name]
    competing = [other for other in nominated if other.priority >= incoming.priority and other.key != incoming.key]
    for name in resources:
        reserved = node.requested(name) + sum(other.requested.get(name, 0) for other in competing)
        free = max(node.allocatable.get(name, 0) - reserved, 0)
        if incoming.filter_request[name] > free:
            amount = f"{free}m" if name == "cpu" else str(free)
            pod["spec"]["containers"][0]["resources"]["requests"][name] = amount
    return pod


def relaxed_pod(pod: Json, relaxed: set[Atom]) -> Json:
    pod = copy.deepcopy(pod)
    spec = pod["spec"]
    if ("node name",) in relaxed:
        del spec["nodeName"]
    if ("node affinity",) in relaxed:
        del spec["affinity"]["nodeAffinity"]
    labels = spec.get("nodeSelector") or {}
    spec["nodeSelector"] = {key: labels[key] for key in labels if ("node selector", key, labels[key]) not in relaxed}
    tolerations = [
        {"key": rest[0], "operator": "Equal", "value": rest[1]} for kind, *rest in relaxed if kind == "taint"
    ]
    spec["tolerations"] = [*(spec.get("tolerations") or []), *tolerations]
    container = spec["containers"][0]
    kept = [port for port in container.get("ports") or [] if ("host port", port["hostPort"]) not in relaxed]
    container["ports"] = kept
    spec["topologySpreadConstraints"] = softened(spec.get("topologySpreadConstraints") or [], "spread", relaxed)
    for kind in ("podAffinity", "podAntiAffinity"):
        drop_terms(spec, kind, {atom[1:] for atom in relaxed if atom[0] == kind})
    return pod


def relaxed_cluster(scenario: Json, relaxed: set[Atom]) -> Json:
    scenario = copy.deepcopy(scenario)
    for node in scenario["nodes"]["items"] if ("pods",) in relaxed else ():
        node["status"]["allocatable"]["pods"] = "1000"
    removed = {atom[1:] for atom in relaxed if atom[0] == "existing"}
    for other in (*scenario["pods"]["items"], *scenario["nominatedPods"]["items"]):
        drop_terms(other["spec"], "podAntiAffinity", removed)
    for entry in list(scenario["pluginConfig"]):
        if entry["name"] == "NodeAffinity" and ("added",) in relaxed:
            scenario["pluginConfig"].remove(entry)
        elif entry["name"] == "PodTopologySpread":
            args = entry["args"]
            args["defaultConstraints"] = softened(args["defaultConstraints"], "default spread", relaxed)
    return scenario


def softened(constraints: list[Json], kind: str, relaxed: set[Atom]) -> list[Json]:
    return [
        {**item, "whenUnsatisfiable": "ScheduleAnyway"} if (kind, *constraint_id(item)) in relaxed else item
        for item in constraints
    ]


def drop_terms(spec: Json, kind: str, removed: set[Atom]) -> None:
    kept = [term for term in terms(spec, kind) if term_id(term) not in removed]
    if (spec.get("affinity") or {}).get(kind):
        spec["affinity"][kind][REQUIRED] = kept
