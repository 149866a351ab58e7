"""The plans that the questions return."""

from k8slab.experiments.plans.answers.cheapest import CheapestNodesPlan
from k8slab.experiments.plans.answers.consolidation import ConsolidationPlan
from k8slab.experiments.plans.answers.plan import Plan
from k8slab.experiments.plans.answers.room import PLAN_TAINT, RoomPlan

__all__ = ["PLAN_TAINT", "CheapestNodesPlan", "ConsolidationPlan", "Plan", "RoomPlan"]
