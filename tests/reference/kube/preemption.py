"""DefaultPreemption (§5): select the victims and the node to nominate."""

from typing import Any

from tests.reference.kube.filters import Plugin, run_filters
from tests.reference.kube.objects import (
    UNRESOLVABLE,
    UNSCHEDULABLE,
    Cluster,
    Node,
    Object,
    Pod,
    Status,
    requirements,
    selector_matches,
)

NOW = "9999-12-31T23:59:59Z"  # a pod without a start time sorts after all started pods


def preempt(
    cluster: Cluster,
    plugins: list[Plugin],
    pod: Pod,
    rejected: dict[str, Status],
    limit: tuple[int, int] = (100, 0),
) -> dict[str, Any]:
    """Run preemption, given the pod's filter `plugins` and the status of each `rejected` node.

    `limit` is (percentage of nodes, minimum number): the search may stop after finding the larger of the two numbers of
    candidates. It starts at the first node, whereas kube-scheduler starts at a random one.
    """
    no_candidates: dict[str, Any] = {"nominatedNode": "", "nominatedTies": [], "victims": [], "candidates": {}}
    result = {"ran": True, "code": UNSCHEDULABLE, **no_candidates}
    problem = ineligibility_reason(cluster, pod, rejected)
    if problem:
        return {**result, "message": post_filter_message(problem)}
    potential = [node for node in cluster.nodes if rejected[node.name].code == UNSCHEDULABLE]
    candidates: dict[str, tuple[list[Pod], int]] = {}
    failed: dict[str, Status] = {}
    max_candidates = min(max(len(potential) * limit[0] // 100, limit[1]), len(potential))
    for node in potential:
        if len(candidates) >= max_candidates and any(violations == 0 for _, violations in candidates.values()):
            break
        outcome = dry_run(cluster, plugins, pod, node)
        if isinstance(outcome, Status):
            failed[node.name] = outcome
        elif outcome[1] == 0 or sum(violations > 0 for _, violations in candidates.values()) < max_candidates:
            candidates[node.name] = outcome  # the list of candidates that violate budgets is bounded
    if failed:
        result["nonCandidates"] = {name: not_a_candidate(status) for name, status in failed.items()}
    if not candidates:
        unhelpful = ["Preemption is not helpful for scheduling"] * (len(cluster.nodes) - len(failed))
        reasons = [reason for status in failed.values() for reason in status.reasons]
        return {**result, "message": post_filter_message(fit_message(len(cluster.nodes), reasons + unhelpful))}
    result["candidates"] = {
        name: {"victims": [victim.key for victim in victims], "numPDBViolations": violations}
        for name, (victims, violations) in candidates.items()
    }
    ties = best_candidates(candidates)
    chosen = ties[0]
    victims = result["candidates"][chosen]["victims"]
    return {**result, "code": "Success", "nominatedNode": chosen, "nominatedTies": ties, "victims": victims}


def fit_message(nodes: int, reasons: list[str], prefilter: str = "") -> str:
    """Format the FitError message (§2): each reason with its count, sorted as strings."""
    counted = sorted(f"{reasons.count(reason)} {reason}" for reason in set(reasons))
    return f"0/{nodes} nodes are available: {prefilter or ', '.join(counted)}."


def post_filter_message(message: str) -> str:
    """Prefix the message of DynamicResources, whose PostFilter runs before DefaultPreemption."""
    return f"no new claims to deallocate, preemption: {message}"


def not_a_candidate(status: Status) -> dict[str, Any]:
    plugin = {"plugin": status.plugin} if status.plugin else {}
    return {"feasible": False, "code": status.code, **plugin, "reasons": status.reasons}


def ineligibility_reason(cluster: Cluster, pod: Pod, rejected: dict[str, Status]) -> str:
    if pod.spec.get("preemptionPolicy") == "Never":
        return "not eligible due to preemptionPolicy=Never."
    nominated = pod.status.get("nominatedNodeName")
    for node in cluster.nodes:
        if node.name == nominated and rejected[node.name].code != UNRESOLVABLE:
            for other in node.pods:
                if other.priority < pod.priority and is_terminating_by_preemption(other):
                    return "not eligible due to a terminating pod on the nominated node."
    return ""


def is_terminating_by_preemption(pod: Pod) -> bool:
    targets = [c for c in pod.status.get("conditions") or [] if c["type"] == "DisruptionTarget"]
    if not pod.terminating or not targets:
        return False
    return targets[0].get("status") == "True" and targets[0].get("reason") == "PreemptionByScheduler"


def start_time(pod: Pod) -> str:
    """Return the start time. RFC 3339 timestamps in UTC and whole seconds sort correctly as strings."""
    return pod.status.get("startTime") or NOW


def importance(pod: Pod) -> tuple[int, str]:
    """Return a sort key that orders pods by highest priority, then earliest start."""
    return -pod.priority, start_time(pod)


def dry_run(cluster: Cluster, plugins: list[Plugin], pod: Pod, node: Node) -> tuple[list[Pod], int] | Status:
    """Return a node's victims, most important first, and the number that violate a disruption budget."""
    trial, plugin_copies = node.copy(), [plugin.copy() for plugin in plugins]

    def move(other: Pod, delta: int) -> None:
        if delta > 0:
            trial.add(other)
        else:
            trial.remove(other)
        for plugin in plugin_copies:
            plugin.update(other, node, delta)

    lower = sorted((other for other in node.pods if other.priority < pod.priority), key=importance)
    if not lower:
        return Status(UNRESOLVABLE, "", ["No preemption victims found for incoming pod"])
    for other in lower:
        move(other, -1)
    status = run_filters(cluster, plugin_copies, pod, trial)
    if status is not None:
        return status
    violating = pods_violating_budgets(cluster.budgets, lower)
    victims, violations = [], 0
    for other in [p for p in lower if p in violating] + [p for p in lower if p not in violating]:
        move(other, 1)
        if run_filters(cluster, plugin_copies, pod, trial) is not None:
            move(other, -1)
            victims.append(other)
            violations += other in violating
    if not victims:
        return Status("Error", "", [f'expected at least one victim pod on node "{node.name}"'])
    return sorted(victims, key=importance), violations


def pods_violating_budgets(budgets: list[Object], pods: list[Pod]) -> list[Pod]:
    """Return the pods whose eviction, in order, violates a budget. Each pod uses all matching budgets."""
    allowed = [budget["status"].get("disruptionsAllowed", 0) for budget in budgets]
    violating = []
    for pod in pods:
        for i, budget in enumerate(budgets):
            if pod.labels and protects(budget, pod):
                allowed[i] -= 1
                if allowed[i] < 0 and pod not in violating:
                    violating.append(pod)
    return violating


def budgets_after(budgets: list[Object], pod: Pod) -> list[Object]:
    """Return the budgets after a pod is deleted. A terminating pod was not counted, so it uses none."""
    left = []
    for budget in budgets:
        used = int(bool(pod.labels) and protects(budget, pod) and not pod.terminating)
        allowed = budget["status"].get("disruptionsAllowed", 0) - used
        left.append({**budget, "status": {**budget["status"], "disruptionsAllowed": allowed}})
    return left


def protects(budget: Object, pod: Pod) -> bool:
    selector = budget["spec"].get("selector")
    return (
        (budget["metadata"].get("namespace") or "default") == pod.namespace
        and bool(selector and requirements(selector))
        and selector_matches(selector, pod.labels)
        and pod.metadata["name"] not in (budget["status"].get("disruptedPods") or {})
    )


def best_candidates(candidates: dict[str, tuple[list[Pod], int]]) -> list[str]:
    """Return the sorted names of the nodes that tie on all criteria. The scheduler may pick any of them."""
    criteria = [
        lambda victims, violations: violations,
        lambda victims, violations: victims[0].priority,
        lambda victims, violations: sum(victim.priority + 2**31 for victim in victims),
        lambda victims, violations: len(victims),
    ]
    names = sorted(candidates)
    for criterion in criteria:
        lowest = min(criterion(*candidates[name]) for name in names)
        names = [name for name in names if criterion(*candidates[name]) == lowest]
    latest = max(earliest_start(candidates[name][0]) for name in names)
    return [name for name in names if earliest_start(candidates[name][0]) == latest]


def earliest_start(victims: list[Pod]) -> str:
    """Return the earliest start time among the victims with the highest priority."""
    return min(start_time(victim) for victim in victims if victim.priority == victims[0].priority)
