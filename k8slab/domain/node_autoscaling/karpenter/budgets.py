"""Karpenter's NodePool disruption budgets, which limit how many nodes are disrupted at once."""

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import lru_cache
from typing import Final

from k8slab.domain.disruption.budgets import scaled_value
from k8slab.domain.node_autoscaling.karpenter.cron import Cron
from k8slab.errors import InputError

REASONS: Final = ("Empty", "Underutilized", "Drifted")
# A budget can also limit node repair, which is not simulated.
BUDGET_REASONS: Final = (*REASONS, "Unhealthy")
UNLIMITED: Final = 2**31 - 1


@dataclass(frozen=True)
class NodeBudget:
    """One disruption budget of a node pool. Field names match the NodePool API.

    nodes    : a count such as "10", or a percentage such as "10%"
    reasons  : the disruption reasons that it applies to, or None for all
    schedule : a cron schedule in UTC; without `schedule` and `duration` the budget is always active
    """

    nodes: str = "10%"
    reasons: tuple[str, ...] | None = None
    schedule: str | None = None
    duration: timedelta | None = None

    def __post_init__(self) -> None:
        if (self.schedule is None) != (self.duration is None):
            raise InputError(f"budget of {self.nodes!r} nodes: expected both schedule and duration, or neither")

    def is_active(self, now: datetime) -> bool:
        """Return whether the schedule fires in (now - duration, now]. Raises InputError if it is invalid."""
        return self.active_until(now)[0]

    def active_until(self, now: datetime) -> tuple[bool, datetime | None]:
        """Return whether the budget is active, and the earliest time that this can change (None for never).

        Raises InputError if the schedule is invalid.
        """
        if self.schedule is None or self.duration is None:
            return True, None
        activation = Cron.parse(self.schedule).next_after(now - self.duration)
        if activation is None:
            return False, None
        return (True, activation + self.duration) if activation <= now else (False, activation)

    def allowed(self, nodes: int) -> int:
        """Return the allowed disruptions among `nodes` nodes. A percentage is rounded up.

        Raises InputError if `self.nodes` is invalid.
        """
        return _allowed(self.nodes, nodes)


@dataclass(frozen=True)
class ActiveBudget:
    """A budget, and whether it is currently active."""

    budget: NodeBudget
    active: bool = True

    def allowed(self, nodes: int) -> int:
        """Return the allowed disruptions, or UNLIMITED if inactive. Raises InputError if invalid."""
        return self.budget.allowed(nodes) if self.active else UNLIMITED


def allowed_disruptions(reason: str, budgets: Iterable[ActiveBudget], nodes: int) -> int:
    """Return how many of a pool's initialized nodes may be disrupted for a reason.

    The result is the minimum over the budgets that apply. An invalid active budget allows no disruption, whatever its
    reasons are. The caller subtracts nodes that are already being disrupted or are not ready.
    """
    limit = UNLIMITED
    for entry in budgets:
        try:
            allowed = entry.allowed(nodes)
        except InputError:
            return 0
        if entry.budget.reasons is None or reason in entry.budget.reasons:
            limit = min(limit, allowed)
    return limit


@lru_cache(maxsize=1024)
def _allowed(text: str, nodes: int) -> int:
    is_integer = text.lstrip("+-").isdigit() and text.isascii()
    return scaled_value(int(text) if is_integer else text, nodes, round_up=True)
