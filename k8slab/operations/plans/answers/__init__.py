"""The plans that the questions return."""

from k8slab.operations.plans.answers.cheapest import CheapestNodesPlan
from k8slab.operations.plans.answers.consolidation import ConsolidationPlan
from k8slab.operations.plans.answers.plan import Plan
from k8slab.operations.plans.answers.room import PLAN_TAINT, RoomPlan

__all__ = ["PLAN_TAINT", "CheapestNodesPlan", "ConsolidationPlan", "Plan", "RoomPlan"]
