"""The plan of `cheapest_nodes`, with its text and commands."""

from __future__ import annotations

import shlex
from dataclasses import dataclass
from typing import Any, Final

import pandas as pd

from k8slab.operations.plans.answers.plan import DRAIN, Plan, money, some
from k8slab.operations.what_if.answers import UNSAFE
from k8slab.units import counted

_TOLERANCE: Final = 1e-6


@dataclass(frozen=True, eq=False, repr=False)
class CheapestNodesPlan(Plan):
    """New nodes for all pods. See `Plan` for the first seven parameters.

    Parameters
    ----------
    nodes : pandas.DataFrame
        One row per new node: node, instance_type, zone, price_per_hour, and like, the existing node whose pool labels
        and taints it needs.
    cost_per_hour : float
        The price of the new nodes.
    bound : float
        A price below which no nodes of the catalog hold the same pods.
    current_cost_per_hour : float or None
        The price of the nodes `replaced`, or None if the catalog lacks one of their types.
    replaced : list of str
        The existing nodes that go: all but those of the control plane and those in `kept`.
    kept : list of str
        The nodes that stay with their pods, because no new node suits one of these. No cost includes them.
    not_recreated : list of str
        The pods in `moves` that no controller would recreate.
    unplaced : pandas.DataFrame
        One row per pod that gets no new node: pod, from_node, workload and reason. If one of them runs now, the plan
        is not `ok`.
    stranded : list of str
        With `survive`, the pods that cannot run elsewhere if their node or zone is lost. If there are any, the plan
        is not `ok`.
    headroom : float
        The share of each node's CPU and memory that stays free.
    survive : {"node", "zone"} or None
        What the plan can lose any one of.
    """

    nodes: pd.DataFrame
    cost_per_hour: float
    bound: float
    current_cost_per_hour: float | None
    replaced: list[str]
    kept: list[str]
    not_recreated: list[str]
    unplaced: pd.DataFrame
    stranded: list[str]
    headroom: float
    survive: str | None

    @property
    def verdict(self) -> str:
        return UNSAFE if self._left_behind or self.stranded else super().verdict

    @property
    def summary(self) -> dict[str, Any]:
        return {
            "nodes": len(self.nodes),
            "cost_per_hour": self.cost_per_hour,
            "bound": self.bound,
            "current_nodes": len(self.replaced),
            "current_cost_per_hour": self.current_cost_per_hour,
            "moves": len(self.moves),
            "unplaced": len(self.unplaced),
        }

    @property
    def tables(self) -> dict[str, pd.DataFrame]:
        return {"nodes": self.nodes, "unplaced": self.unplaced, **super().tables}

    @property
    def commands(self) -> list[str]:
        if self._left_behind:
            return []
        lines = [*self._resize_first(), "# Create the new nodes with your provider, and wait until they are Ready."]
        if self.not_recreated:
            lines.append(
                "# Recreate the pods without a controller there. The drain refuses until the old ones are gone."
            )
        lines += [f"# {notice.message}" for notice in self.notices if notice.code == "drain-blocker"]
        lines.append("# The scheduler chooses its own destinations, so it may need more room than the plan.")
        return [*lines, f"{DRAIN} {shlex.join(self.replaced)}"]

    @property
    def _left_behind(self) -> list[str]:
        return list(self.unplaced.loc[self.unplaced["from_node"] != "", "pod"])

    def _result(self) -> str:
        nodes = f"{counted(len(self.nodes), 'new node')} for {money(self.cost_per_hour)}"
        if self.kept:
            nodes += f", plus {counted(len(self.kept), 'kept node')} that this price leaves out"
        if self._left_behind:
            left = counted(len(self._left_behind), "running pod")
            return f"No new node was found for {left}. The other pods fit on {nodes}."
        if self.stranded:
            return (
                f"The pods fit on {nodes}, but {counted(len(self.stranded), 'pod')} "
                f"cannot move after the loss of a {self.survive}."
            )
        if self.current_cost_per_hour is None:
            return f"The pods fit on {nodes}."
        saving = self.current_cost_per_hour - self.cost_per_hour
        change = f"saves {money(saving)}" if saving > -_TOLERANCE else f"costs {money(-saving)} more"
        return f"The pods fit on {nodes}. Compared with the current {len(self.replaced):,}, that {change}."

    def _details(self) -> list[str]:
        sentences = [f"No plan costs less than {self.bound:,.3f} per hour."]
        if self.current_cost_per_hour is None:
            sentences.append("The catalog lacks types of the current nodes, so the saving is unknown.")
        if self.kept:
            sentences.append(
                f"The plan and its costs leave out {counted(len(self.kept), 'node')} whose pods no new node suits: "
                f"{some(self.kept)}."
            )
        if self.headroom:
            sentences.append(f"Each node keeps {100 * self.headroom:g}% of its CPU and memory free.")
        if self.stranded:
            sentences.append(
                f"Volumes, selectors, spread or affinity tie {some(self.stranded)} to their {self.survive}."
            )
        if self.survive:
            pods = "other pods" if self.stranded else "pods"
            sentences.append(
                f"If any one {self.survive} is lost, the {pods} of its new nodes fit on the remaining ones."
            )
        if self.not_recreated:
            sentences.append(f"No controller would recreate {some(self.not_recreated)}.")
        if pending := len(self.unplaced) - len(self._left_behind):
            sentences.append(
                f"No new node was found for {counted(pending, 'pod')} that cannot be scheduled now either."
            )
        if isinstance(current := self.with_current_requests, CheapestNodesPlan):
            sentences.append(
                f"With the current requests, the pods need {counted(len(current.nodes), 'node')} "
                f"for {money(current.cost_per_hour)}."
            )
        return sentences

    def _lists(self) -> dict[str, list[str]]:
        return {
            "replaced": self.replaced,
            "kept": self.kept,
            "not_recreated": self.not_recreated,
            "stranded": self.stranded,
        }
