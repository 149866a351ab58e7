"""The plan of `make_room`, with its text and commands."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import groupby
from typing import Any, Final

import pandas as pd

from k8slab._results import built, users_copies
from k8slab.operations.plans.answers.overview import Fact
from k8slab.operations.plans.answers.plan import Plan
from k8slab.operations.plans.commands.steps import PLAN_TAINT as PLAN_TAINT
from k8slab.operations.plans.commands.steps import Comment, Evict, PrepareMoves, SetTaint, Step
from k8slab.operations.what_if.answers import UNSAFE
from k8slab.units import counted

# The notices with which the commands would fail, do harm or not help.
_WITHOUT_COMMANDS: Final = ("tolerates-all-taints", "job-retries", "gang-topology")
RULED_OUT: Final = "the selectors, tolerations or volumes of the new pods rule out the node"


@users_copies("placements")
@dataclass(frozen=True, eq=False, repr=False)
class RoomPlan(Plan):
    """The moves after which some pods fit. See `Plan` for the first seven parameters.

    Parameters
    ----------
    workload : str
        The pod, gang, workload or manifest.
    pods : int
        The number of its pods that need a node.
    placements : pandas.DataFrame
        One row for each of these pods: pod and to_node. Empty if no plan was found, and the plan is then not `ok`.
    bound : int or None
        The fewest moves that any plan needs, or None if no moves help.
    reason : str
        Why the scheduler cannot place the pods now, or "" if it can.
    is_manifest : bool, default False
        Whether the pods come from manifests, which are applied after the moves.
    evictions : tuple, default ()
        The source of the commands for `moves`.
    """

    workload: str
    pods: int
    placements: pd.DataFrame
    bound: int | None
    reason: str
    is_manifest: bool = field(default=False, kw_only=True)
    evictions: tuple[Evict, ...] = field(default=(), kw_only=True)

    built_placements = built("placements")

    @property
    def verdict(self) -> str:
        return super().verdict if len(self.built_placements) else UNSAFE

    @property
    def summary(self) -> dict[str, Any]:
        fits = bool(len(self.built_placements))
        return {
            "workload": self.workload,
            "pods": self.pods,
            "fits": fits,
            "moves": len(self.built_moves),
            "bound": self.bound,
        }

    @property
    def tables(self) -> dict[str, pd.DataFrame]:
        return {"placements": self.built_placements, **super().tables}

    def _steps(self) -> list[Step]:
        if any(notice.code in _WITHOUT_COMMANDS for notice in self.unevaluated):
            return []
        steps = move_steps(
            self.evictions or list(map(Evict, self.built_moves["pod"], self.built_moves["to_node"], strict=False))
        )
        if steps and self.is_manifest:
            steps.append(Comment(f"Only now apply {self.workload}."))
        return steps

    def _result(self) -> str:
        subject = f"{self.workload} ({counted(self.pods, 'pod')})" if self.pods > 1 else self.workload
        if not len(self.built_placements):
            return f"No moves {'can make' if self.bound is None else 'were found that make'} room for {subject}."
        if any(notice.code == "gang-topology" for notice in self.unevaluated):
            return f"Whether there is room for {subject} in one topology domain is unknown."
        moves = f"after {counted(len(self.built_moves), 'move')}" if len(self.built_moves) else "without any move"
        return f"There is room for {subject} {moves}."

    def _changes(self) -> list[Fact]:
        counts = self.built_moves["workload"].value_counts(sort=False)
        moved = [f"{counted(count, 'pod')} of {workload}" for workload, count in counts.items()]
        return [Fact("Moves", moved), Fact("No node is added or removed.", is_optional=True)]

    def _explanations(self) -> list[str]:
        return [] if len(self.built_placements) else [*self._without_moves(), *self._main_limit()]

    def _details(self) -> list[str]:
        bound = [f"No plan has fewer than {counted(self.bound, 'move')}."] if self.bound else []
        return [*self._without_moves(), *bound]

    def _without_moves(self) -> list[str]:
        return [f"Without moves: {self.reason.rstrip('.')}."] if self.reason else []

    def _main_limit(self) -> list[str]:
        if len(self.built_limits) and self.built_limits["reason"].iloc[0] == RULED_OUT:
            nodes = counted(self.built_limits["nodes"].iloc[0], "node")
            return [f"The selectors, tolerations or volumes of the new pods rule out {nodes}."]
        return super()._main_limit()


def move_steps(evictions: Sequence[Evict]) -> list[Step]:
    """Return the steps that give the replacement of each evicted pod its node."""
    if not evictions:
        return []
    steps: list[Step] = [
        PrepareMoves(),
        Comment("kubectl cannot choose a pod's node, so a taint closes all other nodes during each move."),
        SetTaint(None, is_present=True),
    ]
    for node, group in groupby(evictions, key=lambda step: step.to_node):
        steps += [SetTaint(node, is_present=False), *group, SetTaint(node, is_present=True)]
    return [*steps, SetTaint(None, is_present=False)]
