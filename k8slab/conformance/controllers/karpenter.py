"""Adapters for the Karpenter kinds in clusterautoscaler_cases."""

import math
from datetime import datetime, timedelta
from typing import Any

from k8slab.domain.node_autoscaling.karpenter.budgets import REASONS, ActiveBudget, NodeBudget, allowed_disruptions
from k8slab.domain.node_autoscaling.karpenter.disruption_cost import ConsolidationMove, approves, balanced_score
from k8slab.errors import InputError

Json = dict[str, Any]


def _budget_value(case: Json) -> Json:
    budget = ActiveBudget(NodeBudget(case["nodes"]), case["active"])
    try:
        return {"allowed": budget.allowed(case["num_nodes"])}
    except InputError:
        return {"error": "invalid_nodes", "allowed": allowed_disruptions("Empty", [budget], case["num_nodes"])}


def _budget(case: Json) -> Json:
    budgets = [_one_budget(record) for record in case["budgets"]]
    return {"allowed": {reason: allowed_disruptions(reason, budgets, case["num_nodes"]) for reason in REASONS}}


def _one_budget(record: Json) -> ActiveBudget:
    reasons = record.get("reasons")
    return ActiveBudget(NodeBudget(record["nodes"], reasons and tuple(reasons)), record.get("active", True))


def _budget_active(case: Json) -> Json:
    duration = case.get("duration_s")
    budget = NodeBudget(
        schedule=case.get("schedule"), duration=None if duration is None else timedelta(seconds=duration)
    )
    try:
        return {"active": budget.is_active(datetime.fromisoformat(case["now_utc"]))}
    except InputError:
        return {"error": "invalid_schedule"}


def _score(case: Json) -> Json:
    move = ConsolidationMove(
        case["savings"], case["disruption_cost"], case["pool_total_cost"], case["pool_total_disruption_cost"]
    )
    score = balanced_score(move)
    score_field = {} if math.isinf(score) else {"score": score}
    return {"approved": approves(move, case["k"]), **score_field}


KINDS = {
    "karpenter_budget_value": _budget_value,
    "karpenter_budget": _budget,
    "karpenter_budget_active": _budget_active,
    "karpenter_score": _score,
}
