"""The plan of `consolidate`, with its text and commands."""

from __future__ import annotations

import shlex
from dataclasses import dataclass
from itertools import groupby
from typing import Any

import pandas as pd

from k8slab.operations.plans.answers.plan import DRAIN, Plan, money, some
from k8slab.operations.what_if.answers import ChangeAnswer
from k8slab.units import counted


@dataclass(frozen=True, eq=False, repr=False)
class ConsolidationPlan(Plan):
    """The nodes that can go together. See `Plan` for the first seven parameters.

    Parameters
    ----------
    removed : list of str
        The nodes that can go if their pods move as `moves` says.
    drainable : list of str
        The nodes that a plain drain empties, with the scheduler choosing the destinations. Drain them in this order.
    bound : int or float
        The most nodes that any plan removes, or with prices the most that it saves per hour.
    saving_per_hour, drain_saving_per_hour : float or None
        The price of the nodes `removed` and `drainable`. None without prices.
    drain : ChangeAnswer or None
        The simulated drain of `drainable`, unless that is empty.
    order_dependent : list of str
        The nodes of `drainable` that may have to stay if ties or the order of a node's pods differ from the
        simulation. This is an estimate from random orders.
    """

    removed: list[str]
    drainable: list[str]
    bound: float
    saving_per_hour: float | None
    drain_saving_per_hour: float | None
    drain: ChangeAnswer | None
    order_dependent: list[str]

    @property
    def summary(self) -> dict[str, Any]:
        summary: dict[str, Any] = {
            "nodes": self._node_count,
            "drainable": len(self.drainable),
            "removed": len(self.removed),
        }
        summary |= {"bound": self.bound, "moves": len(self.moves)}
        if self.saving_per_hour is not None:
            summary |= {"drain_saving_per_hour": self.drain_saving_per_hour, "saving_per_hour": self.saving_per_hour}
        return summary

    @property
    def commands(self) -> list[str]:
        if not self.drainable:
            return []
        lines = self._resize_first()
        if len(self.drainable) > 1:
            lines.append("# Keep the order of the nodes, because it decides where their pods go.")
        if self.order_dependent:
            # Otherwise the pods of one command would land on the nodes of the next.
            lines.append(f"kubectl cordon {shlex.join(self.drainable)}")
        for may_stay, nodes in groupby(self.drainable, key=self.order_dependent.__contains__):
            if may_stay:
                lines.append("# Run these one at a time. If a pod stays Pending, uncordon the node and keep it.")
                lines += [f"{DRAIN} {shlex.quote(node)}" for node in nodes]
            else:
                lines.append(f"{DRAIN} {shlex.join(nodes)}")
        return [*lines, "# When the evicted pods are ready again, remove the drained nodes from their node groups."]

    @property
    def _node_count(self) -> int:
        return int((self.usage["when"] == "before").sum())

    def _result(self) -> str:
        if not self.drainable:
            return f"A plain drain can remove none of the {counted(self._node_count, 'node')}."
        saving = "" if self.drain_saving_per_hour is None else f", which saves {money(self.drain_saving_per_hour)}"
        result = f"{len(self.drainable):,} of {counted(self._node_count, 'node')} can be drained together{saving}."
        if self.order_dependent:
            return f"{result} {len(self.order_dependent):,} of them may have to stay if pods come in another order."
        return result

    def _details(self) -> list[str]:
        sentences = []
        if self.drain is not None:
            sentences.append(
                f"In a simulation of that drain, {counted(len(self.drain.moved), 'evicted pod')} ran again."
            )
            if outages := self.drain.workloads.loc[self.drain.workloads["outage"], "workload"].tolist():
                sentences.append(f"For a moment, {some(outages)} had no ready pod; a disruption budget prevents that.")
        saving = "" if self.saving_per_hour is None else f" and save {money(self.saving_per_hour)}"
        if self.removed:
            sentences.append(
                f"With chosen destinations for {counted(len(self.moves), 'pod')}, "
                f"{counted(len(self.removed), 'node')} can go{saving}."
            )
        if self.saving_per_hour is None:
            is_best = self.bound == len(self.removed)
            sentences.append("No plan removes more." if is_best else f"The upper bound for any plan is {self.bound:,}.")
        else:
            sentences.append(f"No plan saves more than {self.bound:,.3f} per hour.")
        if isinstance(current := self.with_current_requests, ConsolidationPlan):
            saving = (
                "" if current.drain_saving_per_hour is None else f", which saves {money(current.drain_saving_per_hour)}"
            )
            sentences.append(
                f"With the current requests, {counted(len(current.drainable), 'node')} can be drained{saving}."
            )
        return sentences

    def _plotted_usage(self) -> pd.DataFrame:
        if self.drain is None:
            return self.usage
        nodes = self.drain.nodes[~self.drain.nodes["node"].isin(self.drainable)]
        drained = nodes.rename(columns=lambda name: name.replace("after_", "requested_")).assign(when="after the drain")
        is_before = self.usage["when"] == "before"
        return pd.concat([self.usage[is_before], drained, self.usage[~is_before].assign(when="chosen destinations")])

    def _lists(self) -> dict[str, list[str]]:
        return {"drainable": self.drainable, "removed": self.removed, "order_dependent": self.order_dependent}
