"""Pod eviction cost and the score of the Balanced consolidation policy, from Karpenter's disruption package."""

import math
from dataclasses import dataclass
from typing import Final

from k8slab.errors import InputError

MAX_EVICTION_COST: Final = 10.0
BALANCED_K: Final = 2.0


def eviction_cost(deletion_cost: int = 0, priority: int = 0) -> float:
    """Return a pod's eviction cost: 1 + deletion cost / 2^27 + priority / 2^25, clamped to [-10, 10].

    >>> eviction_cost(), eviction_cost(deletion_cost=2**27), eviction_cost(priority=-(2**31))
    (1.0, 2.0, -10.0)
    """
    cost = 1.0 + deletion_cost / 2.0**27 + priority / 2.0**25
    return min(max(cost, -MAX_EVICTION_COST), MAX_EVICTION_COST)


@dataclass(frozen=True)
class ConsolidationMove:
    """The savings and disruption cost of a consolidation, and the totals of its node pool."""

    savings: float
    disruption_cost: float
    pool_total_cost: float
    pool_total_disruption_cost: float


def balanced_score(move: ConsolidationMove) -> float:
    """Return the fraction of the pool's price saved, divided by the fraction of its disruption cost.

    The score is 0 without savings, and infinite for savings without a disruption cost.
    """
    if move.savings <= 0 or move.pool_total_cost <= 0:
        return 0.0
    if move.disruption_cost <= 0 or move.pool_total_disruption_cost <= 0:
        return math.inf
    share_saved = move.savings / move.pool_total_cost
    return share_saved / (move.disruption_cost / move.pool_total_disruption_cost)


def approves(move: ConsolidationMove, k: float = BALANCED_K) -> bool:
    """Return whether the Balanced policy accepts the move, which requires a score of at least 1 / k."""
    if k <= 0:
        raise InputError(f"Balanced policy: k={k!r}; expected more than 0")
    return balanced_score(move) >= 1 / k
