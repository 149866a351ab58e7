"""The plan of `cheapest_nodes`, with its text and commands."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, Final

import pandas as pd

from k8slab.operations.plans.answers.plan import Plan, money, some
from k8slab.operations.plans.steps import REMOVE_DRAINED, Comment, Cordon, Drain, MoveByHand, Step
from k8slab.operations.what_if.answers import UNSAFE
from k8slab.units import counted

_TOLERANCE: Final = 1e-6


def migration_steps(nodes: Sequence[str], by_hand: Sequence[str]) -> list[Step]:
    """Return the steps that empty the old nodes, once the new ones are there."""
    return [Cordon(nodes), MoveByHand(by_hand), Drain(nodes)] if by_hand else [Drain(nodes)]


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
        With `survive`, the pods that cannot run elsewhere if their node or zone is lost. If there are any that are not
        `accepted`, the plan is not `ok`.
    headroom : float
        The share of each node's CPU and memory that stays free.
    survive : {"node", "zone"} or None
        What the plan can lose any one of.
    spare : pandas.DataFrame, optional
        The further nodes that the commands need, because the scheduler does not pack pods as `moves` does. It has
        the columns of `nodes`.
    drain_order : sequence of str, default ()
        The nodes `replaced`, in the order in which the commands drain them.
    by_hand : sequence of str, default ()
        The pods that you must move first, because a drain would refuse them, wait forever, or make their Job fail.
    left_out : pandas.DataFrame, optional
        If types of the catalog were left out, one row per value of `allow` that admits some: allow, types (their
        number), and saving_per_hour, which a shorter search with them finds. It is NaN if it is not known.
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
    spare: pd.DataFrame | None = field(default=None, kw_only=True)
    drain_order: Sequence[str] = field(default=(), kw_only=True)
    by_hand: Sequence[str] = field(default=(), kw_only=True)
    left_out: pd.DataFrame | None = field(default=None, kw_only=True)

    @property
    def verdict(self) -> str:
        return UNSAFE if self._left_behind or set(self.stranded) - set(self.accepted) else super().verdict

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
            "spare_nodes": self._spare_count,
            "drain_cost_per_hour": self.drain_cost_per_hour,
            **self._replay_summary,
        }

    @property
    def tables(self) -> dict[str, pd.DataFrame]:
        spare = {} if self.spare is None else {"spare": self.spare}
        left_out = {} if self.left_out is None else {"left_out": self.left_out}
        return {"nodes": self.nodes, **spare, "unplaced": self.unplaced, **super().tables, **left_out}

    @property
    def drain_cost_per_hour(self) -> float:
        """The price of the nodes that the commands need: `nodes` and `spare`."""
        return self.cost_per_hour + (0.0 if self.spare is None else float(self.spare["price_per_hour"].sum()))

    def _steps(self) -> list[Step]:
        if self._left_behind:
            return []
        tables = "`nodes` and `spare`" if self._spare_count else "`nodes`"
        nodes = counted(len(self.nodes) + self._spare_count, "new node")
        return [
            *self._resize_first(),
            Comment(f"Create the {nodes} ({tables}) with your provider, and wait until all are Ready."),
            *(Comment(notice.message) for notice in self.notices if notice.code == "drain-blocker"),
            *migration_steps(self.drain_order or self.replaced, self.by_hand),
            REMOVE_DRAINED,
        ]

    @property
    def _spare_count(self) -> int:
        return 0 if self.spare is None else len(self.spare)

    @property
    def _left_behind(self) -> list[str]:
        return list(self.unplaced.loc[self.unplaced["from_node"] != "", "pod"])

    def _result(self) -> str:
        nodes = f"{counted(len(self.nodes) + self._spare_count, 'new node')} for {money(self.drain_cost_per_hour)}"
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
        by_hand = f" You must first move {counted(len(self.by_hand), 'pod')} by hand." if self.by_hand else ""
        if self.harm:
            return f"With chosen destinations, the pods fit on {nodes}."
        if self.current_cost_per_hour is None:
            return f"The pods fit on {nodes}.{by_hand}"
        saving = self.current_cost_per_hour - self.drain_cost_per_hour
        change = f"saves {money(saving)}" if saving > -_TOLERANCE else f"costs {money(-saving)} more"
        return f"The pods fit on {nodes}. Compared with the current {len(self.replaced):,}, that {change}.{by_hand}"

    def _details(self) -> list[str]:
        scope = "" if self.left_out is None else "with the allowed types "
        sentences = [f"No plan {scope}costs less than {self.bound:,.3f} per hour."]
        if self._spare_count:
            sentences.insert(
                0,
                f"With chosen destinations, {counted(len(self.nodes), 'node')} for {money(self.cost_per_hour)} "
                "would hold them, but there are no commands for that.",
            )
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
            sentences.append(f"If any one {self.survive} is lost, its {pods} fit on the remaining new nodes.")
        if self.orders and (self.headroom or self.survive):
            sentences.append("That holds for the chosen destinations; in the drain, single nodes can get more pods.")
        if self.not_recreated:
            sentences.append(f"No controller would recreate {some(self.not_recreated)}.")
        if pending := len(self.unplaced) - len(self._left_behind):
            sentences.append(
                f"No new node was found for {counted(pending, 'pod')} that cannot be scheduled now either."
            )
        if isinstance(current := self.with_current_requests, CheapestNodesPlan):
            sentences.append(
                f"With the current requests, the pods need "
                f"{counted(len(current.nodes) + current._spare_count, 'node')} "
                f"for {money(current.drain_cost_per_hour)}."
            )
        return [*sentences, *self._describe_left_out()]

    def _describe_left_out(self) -> list[str]:
        sentences = []
        for row in () if self.left_out is None else self.left_out.to_dict("records"):
            sentence = f"--allow {row['allow']} adds {counted(row['types'], 'type')} that the plan leaves out"
            if row["saving_per_hour"] > _TOLERANCE:
                sentence += f", which would save about {money(row['saving_per_hour'])} with chosen destinations"
            elif row["saving_per_hour"] >= 0:
                sentence += ", which would save nothing"
            sentences.append(f"{sentence}.")
        return sentences

    def _lists(self) -> dict[str, list[str]]:
        return {
            "replaced": self.replaced,
            "kept": self.kept,
            "not_recreated": self.not_recreated,
            "stranded": self.stranded,
            "already_stranded": list(self.already_stranded),
            "by_hand": list(self.by_hand),
        }
