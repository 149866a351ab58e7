"""The plan of `consolidate`, with its text and commands.

The plan has two results: the nodes `removed` could go if each pod's destination could be chosen, and the nodes
`drainable` can go with a plain drain. `Plan` describes the private methods that this class overrides.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, Final, Self

import pandas as pd

from k8slab.operations.plans.answers.plan import NOT_SIMULATED, Plan, money, some
from k8slab.operations.plans.commands.steps import REMOVE_DRAINED, Comment, Drain, Step
from k8slab.operations.what_if.answers import UNSAFE, ChangeAnswer
from k8slab.units import counted

_TOLERANCE: Final = 1e-6


def drain_steps(nodes: Sequence[str]) -> list[Step]:
    """Return the steps that empty some nodes for good."""
    order = [Comment("Keep the order of the nodes, because it decides where their pods go.")] if len(nodes) > 1 else []
    return [*order, Drain(nodes), REMOVE_DRAINED]


@dataclass(frozen=True, eq=False, repr=False)
class ConsolidationPlan(Plan):
    """The nodes that can go together. See `Plan` for the first seven parameters.

    Parameters
    ----------
    removed : list of str
        The nodes that could go if their pods moved as `moves` says. No commands reach that.
    drainable : list of str
        The nodes that the commands drain, in this order, with the scheduler choosing the destinations.
    bound : int or float
        The most nodes that any plan removes, or with prices the most that it saves per hour.
    saving_per_hour, drain_saving_per_hour : float or None
        The price of the nodes `removed` and `drainable`. None without prices, or if one of these nodes is `unpriced`.
    drain : ChangeAnswer or None
        The simultaneous drain of `drainable`, unless that is empty.
    order_dependent : list of str
        The nodes of `drainable` that may have to stay in another order. It is empty, because the plan keeps them.
    rejected_harm : str, default ""
        What went wrong in the simulation of the last drain that was rejected.
    headroom : float, default 0.0
        The share of CPU and memory that stays free.
    survive : {"node", "zone"}, optional
        What the plan can lose any one of.
    stranded : sequence of str, default ()
        With `survive`, the pods that cannot run elsewhere if their node or zone is lost. The drain adds none. If there
        are any that are not `accepted`, the plan is not `ok`.
    """

    removed: list[str]
    drainable: list[str]
    bound: float
    saving_per_hour: float | None
    drain_saving_per_hour: float | None
    drain: ChangeAnswer | None
    order_dependent: list[str]
    rejected_harm: str = field(default="", kw_only=True)
    headroom: float = field(default=0.0, kw_only=True)
    survive: str | None = field(default=None, kw_only=True)
    stranded: Sequence[str] = field(default=(), kw_only=True)

    @property
    def verdict(self) -> str:
        return UNSAFE if set(self.stranded) - set(self.accepted) else super().verdict

    @property
    def summary(self) -> dict[str, Any]:
        summary: dict[str, Any] = {
            "nodes": self._node_count,
            "drainable": len(self.drainable),
            "removed": len(self.removed),
        }
        summary |= {"bound": self.bound, "moves": len(self.built_moves)}
        if self.saving_per_hour is not None or self.unpriced:
            summary |= {"drain_saving_per_hour": self.drain_saving_per_hour, "saving_per_hour": self.saving_per_hour}
        return summary | self._replay_summary

    def _steps(self) -> list[Step]:
        return [*self._resize_first(), *drain_steps(self.drainable)] if self.drainable else self._resize_first()

    @property
    def _node_count(self) -> int:
        return int((self.built_usage["when"] == "before").sum())

    @property
    def _removes_more(self) -> bool:
        """Whether chosen destinations would gain more than the drain: more money if prices are known, else nodes."""
        if self.saving_per_hour is None or self.drain_saving_per_hour is None:
            return len(self.removed) > len(self.drainable)
        return self.saving_per_hour > self.drain_saving_per_hour + _TOLERANCE

    def _result(self) -> str:
        nodes = counted(self._node_count, "node")
        saving = "" if self.drain_saving_per_hour is None else f", which saves {money(self.drain_saving_per_hour)}"
        if self.unpriced and self.drain_saving_per_hour is None:
            saving = f". The saving is unknown, because {self._missing_prices}"
        if self.drainable:
            return f"{len(self.drainable):,} of {nodes} can be drained together{saving}."
        if NOT_SIMULATED in self.unevaluated:
            return f"The pods of {len(self.removed):,} of {nodes} fit on the other nodes."
        return f"A plain drain can remove none of the {nodes}."

    def _nodes_after(self, before: pd.DataFrame) -> pd.DataFrame:
        return before[~before["like"].isin(self.drainable)]

    def _gains_nothing_over(self, other: Self) -> bool:
        if self.drain_saving_per_hour is None or other.drain_saving_per_hour is None:
            return not (self.unpriced or other.unpriced) and len(other.drainable) >= max(len(self.drainable), 1)
        return bool(other.drainable) and other.drain_saving_per_hour > self.drain_saving_per_hour - _TOLERANCE

    def _failures(self) -> list[str]:
        return self._stranded_failure(self.stranded, self.survive)

    def _explanations(self) -> list[str]:
        return self._stranded_pods(self.stranded)

    def _reserves(self) -> list[str]:
        """Return the room that the drain leaves, or how to ask for some."""
        sentences: list[str] = []
        if not self.drainable:
            return sentences
        if self.headroom:
            sentences.append(
                f"Each node that gets pods keeps {100 * self.headroom:g}% of its CPU and memory free, "
                "and so do all worker nodes together."
            )
        if self.survive:
            pods = "other pods" if self.stranded else "pods"
            sentences.append(f"If any one {self.survive} is lost afterward, its {pods} fit on the remaining nodes.")
        if self.given_up and not (self.headroom and self.survive):
            sentences.append("To keep more in reserve, use --headroom or --survive.")
        return sentences

    def _details(self) -> list[str]:
        sentences = []
        if self.drain is not None:
            sentences.append(
                f"In a simulation of that drain, {counted(len(self.drain.moved), 'evicted pod')} ran again."
            )
        if self.outages or self.possible_outages:
            sentences.append("Two replicas and a disruption budget prevent the outage of a workload in a drain.")
        sentences += self._reserves()
        if self.unpriced:
            sentences.append(f"The catalog has no price for {some(self.unpriced)}.")
        saving = "" if self.saving_per_hour is None else f" and save {money(self.saving_per_hour)}"
        if self._removes_more:
            sentences.append(
                f"With chosen destinations for {counted(len(self.built_moves), 'pod')}, "
                f"{counted(len(self.removed), 'node')} could go{saving}, but there are no commands for that."
            )
            if self.rejected_harm:
                sentences.append(f"Another drain was rejected, because in its simulation {self.rejected_harm}.")
        if self.saving_per_hour is None and not self.unpriced:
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
        before = self.built_usage[self.built_usage["when"] == "before"]
        if self.drain is None or not self._has_commands:
            return before
        nodes = self.drain.nodes[~self.drain.nodes["node"].isin(self.drainable)]
        drained = nodes.rename(columns=lambda name: name.replace("after_", "requested_")).assign(when="after the drain")
        return pd.concat([before, drained])

    def _lists(self) -> dict[str, list[str]]:
        return {
            "drainable": self.drainable,
            "removed": self.removed,
            "order_dependent": self.order_dependent,
            "stranded": list(self.stranded),
            "already_stranded": list(self.already_stranded),
        }
