"""Compute the `expect` section of a scenario, for one scheduling cycle or a sequence of pods."""

from collections.abc import Callable, Iterator
from typing import Any

from tests.reference.kube.filters import NodeAffinity, Plugin, run_filters, run_prefilters
from tests.reference.kube.objects import UNRESOLVABLE, Cluster, Node, Object, Pod, Status
from tests.reference.kube.preemption import budgets_after, fit_message, preempt
from tests.reference.kube.scores import SCORES

Expectation = dict[str, Any]


def expectation(scenario: Object) -> Expectation:
    """Return kube-scheduler's expected result, without `nodeOrder` and `preFilter.skipped`."""
    cluster = Cluster(scenario)
    if "pending" in scenario:
        return {"steps": [step(cluster, Pod(obj)) for obj in scenario["pending"]["items"]]}
    pod, out = Pod(scenario["pod"]), {}
    gates = [gate["name"] for gate in pod.spec.get("schedulingGates") or []]
    if gates:
        reason = f"waiting for scheduling gates: [{' '.join(gates)}]"
        return {"preEnqueue": {"gated": True, "plugin": "SchedulingGates", "reasons": [reason]}}
    if scenario["category"] == "gates":
        out["preEnqueue"] = {"gated": False}
    out |= cycle(cluster, pod)
    if scenario["category"] == "preemption" or "preempt" in (scenario.get("tags") or []):
        out["preemption"] = preemption(cluster, pod)
    return out


Search = Callable[[list[Node], set[str]], list[Node]]


def cycle(cluster: Cluster, pod: Pod, search: Search = lambda nodes, will_do: nodes) -> Expectation:
    """Filter all nodes, and score the feasible ones among those that `search` visits."""
    plugins = run_prefilters(cluster, pod)
    prefilter, rejected = filter_nodes(cluster, plugins, pod)
    out: Expectation = {"preFilter": prefilter, "filter": {}}
    for node in cluster.nodes:
        out["filter"][node.name] = {"feasible": True}
        if node.name in rejected:
            stage, status = rejected[node.name]
            out["filter"][node.name] = {"feasible": False, "stage": stage, **status._asdict()}
    names = prefilter.get("nodeNames")
    candidates = [node for node in cluster.nodes if names is None or node.name in names]
    visited = search(candidates, {node.name for node in candidates} - set(rejected))
    feasible = [node for node in cluster.nodes if node in visited and node.name not in rejected]
    if not feasible:
        reasons = [reason for _, status in rejected.values() for reason in status.reasons]
        out["message"] = fit_message(len(cluster.nodes), reasons, ", ".join(prefilter.get("reasons", [])))
        return out
    scored = {name: score(cluster, pod, feasible) for name, (_, score) in SCORES.items()}
    out["weights"] = {name: weight for name, (weight, _) in SCORES.items()}
    out["skippedScore"] = sorted(name for name, scores in scored.items() if scores is None)
    out["scores"] = {}
    for i, node in enumerate(feasible):
        parts = {}
        for name, scores in scored.items():
            if scores is not None:
                raw, normalized = scores[0][i], scores[1][i]
                parts[name] = {"raw": raw, "normalized": normalized, "weighted": normalized * SCORES[name][0]}
        total = sum(part["weighted"] for part in parts.values())
        out["scores"][node.name] = {"plugins": parts, "total": total}
    best_total = max(entry["total"] for entry in out["scores"].values())
    out["best"] = sorted(name for name, entry in out["scores"].items() if entry["total"] == best_total)
    return out


def filter_nodes(
    cluster: Cluster, plugins: list[Plugin], pod: Pod
) -> tuple[Expectation, dict[str, tuple[str, Status]]]:
    """Return the PreFilter result, and the stage and status of each rejected node."""
    names = NodeAffinity(cluster, pod).allowed_node_names()
    if names is not None and not names:
        status = Status(UNRESOLVABLE, "NodeAffinity", ["pod affinity terms conflict"])
        return status._asdict(), {node.name: ("PreFilter", status) for node in cluster.nodes}
    outside = Status(UNRESOLVABLE, "NodeAffinity", ["node(s) didn't satisfy plugin(s) [NodeAffinity]"])
    rejected = {}
    for node in cluster.nodes:
        if names is not None and node.name not in names:
            rejected[node.name] = ("PreFilter", outside)
            continue
        status = run_filters(cluster, plugins, pod, node)
        if status is not None:
            rejected[node.name] = ("Filter", status)
    prefilter: Expectation = {"code": "Success"}
    if names is not None:
        prefilter["nodeNames"] = sorted(names)
    return prefilter, rejected


def preemption(cluster: Cluster, pod: Pod, limit: tuple[int, int] = (100, 0)) -> Expectation:
    """Run PostFilter if no node is feasible (§5)."""
    plugins = run_prefilters(cluster, pod)
    _, rejected = filter_nodes(cluster, plugins, pod)
    if len(rejected) < len(cluster.nodes):
        return {"ran": False}
    return preempt(cluster, plugins, pod, {name: status for name, (_, status) in rejected.items()}, limit)


def step(cluster: Cluster, pod: Pod, search: Search = lambda nodes, will_do: nodes) -> Expectation:
    """Schedule one pod of a sequence, and bind it to the best node, breaking ties by name."""
    result = cycle(cluster, pod, search)
    if "message" in result:
        return {"pod": pod.key, "feasible": 0, "message": result["message"]}
    totals = [entry["total"] for entry in result["scores"].values()]
    chosen = result["best"][0]
    for node in cluster.nodes:
        if node.name == chosen:
            node.add(pod)
    return {
        "pod": pod.key,
        "feasible": len(totals),
        "bestTotal": max(totals),
        "sumTotals": sum(totals),
        "best": result["best"],
        "chosen": chosen,
    }


def schedule_with_preemption(cluster: Cluster, pods: list[Pod], limit: tuple[int, int]) -> list[tuple[str, list[str]]]:
    """Schedule pods in order and return (node or "", victims) for each. Victims are removed immediately."""
    results = []
    for pod in pods:
        chosen, victims = step(cluster, pod).get("chosen", ""), []
        if not chosen:
            found = preemption(cluster, pod, limit)
            chosen, victims = found["nominatedNode"], found["victims"]
            for node in cluster.nodes:
                if node.name == chosen:
                    for other in [other for other in node.pods if other.key in victims]:
                        node.remove(other)
                        cluster.budgets = budgets_after(cluster.budgets, other)
                    node.add(pod)
        results.append((chosen, victims))
    return results


def differences(expected: Any, actual: Any, path: str = "") -> Iterator[str]:
    """Yield the differences between two expectations, ignoring `nodeOrder` and `preFilter.skipped`."""
    if isinstance(expected, dict) and isinstance(actual, dict):
        for key in sorted(set(expected) | set(actual)):
            child_path = f"{path}/{key}"
            if child_path not in ("/nodeOrder", "/preFilter/skipped"):
                yield from differences(expected.get(key, "nothing"), actual.get(key, "nothing"), child_path)
    elif isinstance(expected, list) and isinstance(actual, list) and len(expected) == len(actual):
        for i, (a, b) in enumerate(zip(expected, actual, strict=True)):
            yield from differences(a, b, f"{path}/{i}")
    elif type(expected) is not type(actual) or expected != actual:
        yield f"{path}: expected {expected!r}, got {actual!r}"
