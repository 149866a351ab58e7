"""Adapters for pdb_cases: budget status, evictions, and integer-or-percentage values.

Each adapter turns a recorded case into a call of the domain code, and returns the result in the recorded form. The
current time of a case is 0.
"""

from typing import Any

from k8slab.conformance.controllers.times import ns
from k8slab.domain.disruption.budgets import (
    NO_STATUS,
    BudgetPod,
    BudgetSpec,
    BudgetStatus,
    EvictedPod,
    admit_eviction,
    budget_status,
    scaled_value,
)
from k8slab.errors import InputError

Json = dict[str, Any]


def _status(case: Json) -> Json:
    try:
        status = NO_STATUS if case["selector"] == "unparsable" else _synced(case)
    except InputError:
        status = NO_STATUS  # the controller cannot determine the expected pods, so it allows no disruption
    return {
        "disruptions_allowed": status.disruptions_allowed,
        "current_healthy": status.current_healthy,
        "desired_healthy": status.desired_healthy,
        "expected_pods": status.expected_pods,
        "disrupted_pods": sorted(status.disrupted_pods),
    }


def _synced(case: Json) -> BudgetStatus:
    pods = [
        BudgetPod(pod["name"], pod.get("owner"), pod.get("ready", False), pod.get("deleted", False))
        for pod in case["pods"]
    ]
    spec = BudgetSpec(case["min_available"], case["max_unavailable"])
    disrupted = {pod: ns(time_s) for pod, time_s in case["disrupted_pods"].items()}
    return budget_status(spec, pods, case["controllers"], disrupted, 0)


def _eviction(case: Json) -> Json:
    record = case["pod"]
    budget = case["budget"]
    pod = EvictedPod("pod", record.get("phase") or "", record.get("ready") == "True", record.get("deleting", False))
    spec = BudgetSpec(unhealthy_pod_eviction_policy=case["policy"])
    # A case omits the condition. The disruption controller sets it together with the counts.
    allowed = budget["disruptions_allowed"]
    reason = "SufficientPods" if allowed > 0 else "InsufficientPods"
    status = BudgetStatus(allowed, budget["current_healthy"], budget["desired_healthy"], reason=reason)
    matching = [(spec, status)] if budget["selector"] != "not matching" else []
    result = admit_eviction(pod, matching, 0, dry_run=case.get("dry_run", False))
    after = result.status if result.status is not None else status
    return {
        "outcome": result.outcome.value,
        "disruptions_allowed_after": after.disruptions_allowed,
        "condition_reason_after": after.reason,
    }


def _int_or_percent(case: Json) -> Json:
    try:
        return {"value": scaled_value(case["value"], case["total"], round_up=case["round_up"])}
    except InputError:
        return {"error": "invalid"}


KINDS = {"status": _status, "eviction": _eviction, "int_or_percent": _int_or_percent}
