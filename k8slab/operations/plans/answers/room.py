"""The plan of `make_room`, with its text and commands."""

from __future__ import annotations

import json
import shlex
from dataclasses import dataclass
from itertools import groupby
from typing import Any, Final

import pandas as pd

from k8slab.operations.plans.answers.plan import Plan
from k8slab.operations.what_if.answers import UNSAFE
from k8slab.units import counted

PLAN_TAINT: Final = "k8slab.io/plan"
# The notices with which the commands would fail, do harm or not help.
_WITHOUT_COMMANDS: Final = ("tolerates-all-taints", "job-retries", "gang-topology")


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
    """

    workload: str
    pods: int
    placements: pd.DataFrame
    bound: int | None
    reason: str

    @property
    def verdict(self) -> str:
        return super().verdict if len(self.placements) else UNSAFE

    @property
    def summary(self) -> dict[str, Any]:
        fits = bool(len(self.placements))
        return {
            "workload": self.workload,
            "pods": self.pods,
            "fits": fits,
            "moves": len(self.moves),
            "bound": self.bound,
        }

    @property
    def tables(self) -> dict[str, pd.DataFrame]:
        return {"placements": self.placements, **super().tables}

    @property
    def commands(self) -> list[str]:
        if not len(self.moves) or any(notice.code in _WITHOUT_COMMANDS for notice in self.unevaluated):
            return []
        lines = [
            "# kubectl cannot choose a pod's node, so a taint closes all other nodes to new pods during each move.",
            "# An eviction that a budget refuses fails. Repeat it when the workload's pods are ready.",
            f"kubectl taint nodes --all {PLAN_TAINT}:NoSchedule",
        ]
        for node, moves in groupby(
            zip(self.moves["to_node"], self.moves["pod"], strict=True), key=lambda item: item[0]
        ):
            lines.append(f"kubectl taint node {shlex.quote(node)} {PLAN_TAINT}-")
            for _, pod in moves:
                lines += [
                    _eviction(pod),
                    f"read -p {shlex.quote(f'Press Enter when its replacement runs on {node}: ')}",
                ]
            lines.append(f"kubectl taint node {shlex.quote(node)} {PLAN_TAINT}:NoSchedule")
        return [*lines, f"kubectl taint nodes --all {PLAN_TAINT}-"]

    def _result(self) -> str:
        subject = f"{self.workload} ({counted(self.pods, 'pod')})" if self.pods > 1 else self.workload
        if not len(self.placements):
            return f"No moves {'can make' if self.bound is None else 'were found that make'} room for {subject}."
        if any(notice.code == "gang-topology" for notice in self.unevaluated):
            return f"Whether there is room for {subject} in one topology domain is unknown."
        moves = f"after {counted(len(self.moves), 'move')}" if len(self.moves) else "without any move"
        return f"There is room for {subject} {moves}."

    def _details(self) -> list[str]:
        sentences = [f"Without moves: {self.reason.rstrip('.')}."] if self.reason else []
        if self.bound:
            sentences.append(f"No plan has fewer than {counted(self.bound, 'move')}.")
        return sentences


def _eviction(pod: str) -> str:
    """Return a command that evicts a pod. Unlike `kubectl delete`, it respects disruption budgets."""
    namespace, _, name = pod.partition("/")
    body = json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}})
    path = f"/api/v1/namespaces/{namespace}/pods/{name}/eviction"
    return f"echo {shlex.quote(body)} | kubectl create --raw {shlex.quote(path)} -f -"
