"""The plan of `cheapest_nodes`, with its text and commands.

The search chooses a destination for every pod, and `nodes` holds the pods that way. A real drain leaves the choice to
the scheduler, which may need the `spare` nodes too. So the texts distinguish "with chosen destinations" from what the
commands achieve. `Plan` describes the private methods that this class overrides.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final, Self

import pandas as pd

from k8slab._results import built, users_copies
from k8slab.operations.plans.answers.consolidation import ConsolidationPlan, drain_steps
from k8slab.operations.plans.answers.overview import Fact
from k8slab.operations.plans.answers.plan import Plan, money, some
from k8slab.operations.plans.commands.steps import (
    REMOVE_DRAINED,
    AwaitNodes,
    Comment,
    Cordon,
    Drain,
    Matching,
    MoveByHand,
    Step,
)
from k8slab.operations.what_if.answers import UNSAFE
from k8slab.units import counted

_TOLERANCE: Final = 1e-6
_MAX_REASONS: Final = 3
_KIND_COLUMNS: Final = ("group", "instance_type", "capacity_type", "zone", "like")


def migration_steps(nodes: Sequence[str], by_hand: Mapping[str, str]) -> list[Step]:
    """Return the steps that empty the old nodes, once the new ones are there. `by_hand` has the node of each pod."""
    if not nodes:
        return []
    return [Cordon(nodes), MoveByHand(by_hand), Drain(nodes)] if by_hand else [Drain(nodes)]


@users_copies("nodes", "unplaced", "spare", "drained_usage", "left_out")
@dataclass(frozen=True, eq=False, repr=False)
class CheapestNodesPlan(Plan):
    """New nodes for all pods. See `Plan` for the first seven parameters.

    Parameters
    ----------
    nodes : pandas.DataFrame
        One row per node of the cheapest packing: node, instance_type, zone, price_per_hour, like (the existing node
        whose pool labels and taints it needs), group (the node group or NodePool of that node, or ""), capacity_type
        ("spot" or "on-demand") and action: "create" if the script waits for it, "keep" for a current node, or "none"
        if the packing is rejected. A spot node whose price is unknown has the on-demand price.
    cost_per_hour : float
        The price of `nodes`.
    bound : float
        A price below which no new nodes of the catalog hold the same pods.
    current_cost_per_hour : float or None
        The price of the nodes `replaced` and `remaining`, or None if one of them is `unpriced`.
    replaced : list of str
        The existing nodes that go: all but those of the control plane and those in `kept` or `remaining`.
    kept : list of str
        The nodes that stay for a pod that no new node suits, for a finalizer, or without a price. No cost has them.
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
    awaited : sequence, default ()
        The source of the commands that wait for the new nodes.
    drained_usage : pandas.DataFrame, optional
        The rows of `usage` for the nodes at the end of the last simulation of the commands.
    left_out : pandas.DataFrame, optional
        If types of the catalog were left out, one row per value of `allow` that admits some: allow, types (their
        number), and saving_per_hour, which a shorter search with them finds. It is NaN if it is not known.
    keeps_current : bool, default False
        Whether the answer is to keep the current nodes, because they meet the requirements and no new nodes that a
        drain reaches are cheaper. There are then no commands; `nodes` and `moves` are the rejected replacement.
    max_types : int, optional
        The limit on the instance types of each node group.
    max_types_cost_per_hour : float, optional
        How much `drain_cost_per_hour` would fall without that limit. None if it is not known.
    consolidation : ConsolidationPlan, optional
        The search of `consolidate`, if it drains nodes and no new nodes are cheaper. The commands then only drain
        these nodes; `nodes`, `moves` and `cost_per_hour` are the rejected replacement.
    remaining : mapping, optional
        The price per hour of each node that stays in place of a new one. Its pods stay too, whatever `moves` says.
    consolidation_shortfall : str, default ""
        If the new nodes save no more than a consolidation, the requirement that the current nodes miss.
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
    awaited: Sequence[Matching] = field(default=(), kw_only=True)
    drained_usage: pd.DataFrame | None = field(default=None, kw_only=True)
    left_out: pd.DataFrame | None = field(default=None, kw_only=True)
    keeps_current: bool = field(default=False, kw_only=True)
    max_types: int | None = field(default=None, kw_only=True)
    max_types_cost_per_hour: float | None = field(default=None, kw_only=True)
    consolidation: ConsolidationPlan | None = field(default=None, kw_only=True)
    remaining: Mapping[str, float] | None = field(default=None, kw_only=True)
    consolidation_shortfall: str = field(default="", kw_only=True)

    built_nodes = built("nodes")
    built_unplaced = built("unplaced")
    built_spare = built("spare")
    built_drained_usage = built("drained_usage")
    built_left_out = built("left_out")

    @property
    def creates_nodes(self) -> bool:
        """Whether the answer is new nodes, and not to keep all or some of the current ones."""
        return self._uses_packing and len(self._new_nodes) > 0

    @property
    def _uses_packing(self) -> bool:
        return not self.keeps_current and self.consolidation is None

    def _keeping(self, substitutes: Mapping[str, str]) -> Self:
        """Return the plan in which current nodes stay. `substitutes` has them by the new node that they replace."""
        if not substitutes:
            return self

        def renamed(frame: pd.DataFrame, column: str = "node") -> pd.DataFrame:
            return frame.assign(**{column: frame[column].map(lambda name: substitutes.get(name, name))})

        prices = self._new_nodes.set_index("node")["price_per_hour"]
        staying = {name: float(prices[new]) for new, name in substitutes.items()}
        unmoved = set(self.built_moves.loc[self.built_moves["from_node"].isin(staying), "pod"])
        return replace(
            self,
            nodes=renamed(self.built_nodes),
            spare=None if self.built_spare is None else renamed(self.built_spare),
            usage=renamed(self.built_usage),
            moves=renamed(self.built_moves, "to_node"),
            limits=renamed(self.built_limits, "example_node"),
            remaining={**(self.remaining or {}), **staying},
            replaced=[name for name in self.replaced if name not in staying],
            drain_order=[name for name in self.drain_order if name not in staying],
            by_hand=[pod for pod in self.by_hand if pod not in unmoved],
            not_recreated=[pod for pod in self.not_recreated if pod not in unmoved],
        )

    def _with_actions(self) -> Self:
        """Return the finished plan with the column action in `nodes` and `spare`."""

        def labeled(frame: pd.DataFrame) -> pd.DataFrame:
            actions = ["keep" if name in (self.remaining or ()) else "create" for name in frame["node"]]
            return frame.assign(action=actions if self._has_commands and self._uses_packing else "none")

        return replace(
            self, nodes=labeled(self.built_nodes), spare=None if self.built_spare is None else labeled(self.built_spare)
        )

    @property
    def verdict(self) -> str:
        return UNSAFE if self._left_behind or set(self.stranded) - set(self.accepted) else super().verdict

    @property
    def summary(self) -> dict[str, Any]:
        return {
            "nodes": len(self.built_nodes),
            "nodes_to_create": int(self.to_create["nodes"].sum()),
            "cost_per_hour": self.cost_per_hour,
            "bound": self.bound,
            "current_nodes": len(self.replaced) + len(self.remaining or ()),
            "current_cost_per_hour": self.current_cost_per_hour,
            "moves": len(self.built_moves),
            "unplaced": len(self.built_unplaced),
            "spare_nodes": self._spare_count,
            "drain_cost_per_hour": self.drain_cost_per_hour,
            "keeps_current": self.keeps_current,
            **({} if self.max_types is None else {"max_types_cost_per_hour": self.max_types_cost_per_hour}),
            **self._replay_summary,
        }

    @property
    def tables(self) -> dict[str, pd.DataFrame]:
        spare = {} if self.built_spare is None else {"spare": self.built_spare}
        left_out = {} if self.built_left_out is None else {"left_out": self.built_left_out}
        tables = {"nodes": self.built_nodes, **spare, "unplaced": self.built_unplaced, **super().tables, **left_out}
        return tables | {"to_create": self.to_create}

    @property
    def to_create(self) -> pd.DataFrame:
        """The nodes that the commands wait for, from `nodes` and `spare`, with one row per kind.

        The columns are nodes (their number), those of `nodes` that describe a kind, and total_per_hour.
        """
        nodes = self._new_nodes if self._has_commands and self.creates_nodes else self._new_nodes[:0]
        keys = [name for name in _KIND_COLUMNS if name in nodes]
        kinds = nodes.groupby(keys)["price_per_hour"].agg(nodes="size", total_per_hour="sum").reset_index()
        return kinds[["nodes", *keys, "total_per_hour"]]

    @property
    def drain_cost_per_hour(self) -> float:
        """The price of the nodes that the commands need: `nodes` and `spare`, or the current nodes that stay."""
        if self.consolidation is not None and self.remaining is not None:
            return float(sum(self.remaining.values()))
        if self.keeps_current and self.current_cost_per_hour is not None:
            return self.current_cost_per_hour
        return self.cost_per_hour + (
            0.0 if self.built_spare is None else float(self.built_spare["price_per_hour"].sum())
        )

    def _steps(self) -> list[Step]:
        if self.keeps_current:
            return self._resize_first()
        if self.consolidation is not None:
            return [*self._resize_first(), *drain_steps(self.drain_order)]
        if self._left_behind:
            return []
        nodes = counted(len(self._new_nodes), "node")
        request = Comment(
            f"Create the {nodes} of the table, each with the labels and taints of the node that it is like. "
            "The script waits for them. The script's counts include the existing nodes that match."
        )
        creation: list[Step] = [request, AwaitNodes(self.awaited)] if self.creates_nodes else []
        drain = migration_steps(self.drain_order or self.replaced, self.nodes_of_manual_moves)
        return [*creation, *self._resize_first(), *drain, *([REMOVE_DRAINED] if drain else [])]

    @property
    def nodes_of_manual_moves(self) -> dict[str, str]:
        """The present node of each pod in `by_hand`."""
        nodes = dict(zip(self.built_moves["pod"], self.built_moves["from_node"], strict=True))
        return {pod: nodes[pod] for pod in self.by_hand}

    @property
    def _new_nodes(self) -> pd.DataFrame:
        nodes = (
            pd.concat([self.built_nodes, self.built_spare], ignore_index=True)
            if self._spare_count
            else self.built_nodes
        )
        return nodes[~nodes["node"].isin(list(self.remaining))] if self.remaining else nodes

    def _nodes_after(self, before: pd.DataFrame) -> pd.DataFrame:
        if not self.creates_nodes:
            return before[~before["like"].isin(self.drain_order)]
        return pd.concat([before[~before["like"].isin(self.replaced)], self._new_nodes], ignore_index=True)

    def _changes(self) -> list[Fact]:
        if not self.creates_nodes:
            return super()._changes() if self.drain_order else []
        facts = [*(Fact(line, is_optional=True) for line in self._costs()), *super()._changes()]
        if self.consolidation_shortfall:
            facts.append(Fact(f"Keeping current nodes costs no more, but they {self.consolidation_shortfall}."))
        elif pending := int((self.built_moves["from_node"] == "").sum()):
            facts.append(Fact(f"The new nodes also hold {counted(pending, 'Pending pod')}."))
        if not self.group_names:  # The groups are then the instance types.
            return facts
        types = [f"{count:,} {name}" for name, count in self._new_nodes["instance_type"].value_counts().items()]
        return [*facts, Fact("New nodes", types, is_optional=True)]

    def _manual_work(self) -> list[Fact]:
        return [Fact("Pods that you must move by hand", self.by_hand)] if self.by_hand else []

    def _plotted_usage(self) -> pd.DataFrame:
        if self.consolidation is not None:
            return self.consolidation._plotted_usage()
        before = self.built_usage[self.built_usage["when"] == "before"]
        if self.built_drained_usage is None or self.keeps_current or not self._has_commands:
            return before
        return pd.concat([before, self.built_drained_usage])

    @property
    def _spare_count(self) -> int:
        return 0 if self.built_spare is None else len(self.built_spare)

    @property
    def _left_behind(self) -> list[str]:
        """The pods that run now but get no new node. A pod that is pending now has "" as its `from_node`."""
        return list(self.built_unplaced.loc[self.built_unplaced["from_node"] != "", "pod"])

    def _result(self) -> str:
        if self.consolidation is not None:
            return f"Create no node. {self.consolidation._result()}"
        if self.keeps_current:
            price = "" if self.current_cost_per_hour is None else f" for {money(self.current_cost_per_hour)}"
            nodes = counted(len(self.replaced or self.kept), "node")
            return f"Keep the current {nodes}{price}: no cheaper nodes were found."
        if self._left_behind:
            left = counted(len(self._left_behind), "running pod")
            return f"There are no commands, because no new node was found for {left}."
        change = f"Replacing {counted(len(self.replaced), 'node')} with {len(self._new_nodes):,}"
        if not self.replaced:
            change = f"Adding {counted(len(self._new_nodes), 'node')}"
        elif not self.creates_nodes:
            change = f"Create no node. Draining {counted(len(self.replaced), 'node')}"
        if self.current_cost_per_hour is None:
            return f"{change} has an unknown saving, because {self._missing_prices}."
        saving = self.current_cost_per_hour - self.drain_cost_per_hour
        if saving > -_TOLERANCE:
            return f"{change} saves {money(max(saving, 0))}."
        return f"{change} costs {money(-saving)} more."

    def _gains_nothing_over(self, other: Self) -> bool:
        if self.current_cost_per_hour is None or other.current_cost_per_hour is None:
            return False
        saving = other.current_cost_per_hour - other.drain_cost_per_hour
        return saving > max(self.current_cost_per_hour - self.drain_cost_per_hour - _TOLERANCE, _TOLERANCE)

    def _failures(self) -> list[str]:
        return self._stranded_failure(self.stranded, self.survive)

    def _explanations(self) -> list[str]:
        left = self.built_unplaced[self.built_unplaced["from_node"] != ""].drop_duplicates("reason")[:_MAX_REASONS]
        reasons = [f"{pod}: {reason}" for pod, reason in zip(left["pod"], left["reason"], strict=True)]
        return [*reasons, *self._stranded_pods(self.stranded)]

    def _costs(self) -> list[str]:
        """Return the price of the new nodes, and what the limit on their types adds to it."""
        current = "" if self.current_cost_per_hour is None else f" instead of {self.current_cost_per_hour:,.3f}"
        # A spot node without a spot price is counted at its on-demand price.
        is_upper_bound = self.unpriced and (self._new_nodes["capacity_type"] == "spot").any()
        cost = f"{'at most ' if is_upper_bound else ''}{self.drain_cost_per_hour:,.3f} per hour{current}"
        kept = f", not counting {counted(len(self.kept), 'node')} that cannot be replaced" if self.kept else ""
        matching = f" and {counted(len(self.remaining), 'unchanged node')}" if self.remaining else ""
        sentences = [f"The new nodes{matching} cost {cost}{kept}."]
        if self.max_types is not None:
            limit = f"The limit of {counted(self.max_types, 'type')} per node group"
            if self.max_types_cost_per_hour is not None:
                sentences.append(f"{limit} costs {money(self.max_types_cost_per_hour)}.")
            elif not self.unpriced:
                sentences.append(f"{limit} has no comparable cost: the plan without it does not hold the same pods.")
        return sentences

    def _details(self) -> list[str]:
        scope = "" if self.built_left_out is None else "with the allowed types "
        if not self._uses_packing:
            bound = [f"No new nodes {scope}cost less than {self.bound:,.3f} per hour."] if self.bound else []
            reserves = [] if self.consolidation is None else self.consolidation._reserves()
            return [*bound, *reserves, *self._describe_left_out()]
        sentences = [f"No plan {scope}costs less than {self.bound:,.3f} per hour."]
        if self._spare_count or self.harm:
            sentences.insert(
                0,
                f"With chosen destinations, {counted(len(self.built_nodes), 'node')} for {money(self.cost_per_hour)} "
                "would hold them, but there are no commands for that.",
            )
        if self.unpriced:
            sentences.append(f"The catalog has no price for {some(self.unpriced)}.")
        if self._has_commands and self.creates_nodes:
            sentences += self._costs()
        if self.kept:
            sentences.append(
                f"The plan and its costs leave out {counted(len(self.kept), 'node')} that must stay: {some(self.kept)}."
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
        if pending := len(self.built_unplaced) - len(self._left_behind):
            sentences.append(
                f"No new node was found for {counted(pending, 'pod')} that cannot be scheduled now either."
            )
        if isinstance(current := self.with_current_requests, CheapestNodesPlan):
            created = len(current._new_nodes) if current.creates_nodes else 0
            nodes = counted(created + len(current.remaining or ()) or len(current.replaced), "node")
            sentences.append(
                f"With the current requests, the pods need {nodes} for {money(current.drain_cost_per_hour)}."
            )
        return [*sentences, *self._describe_left_out()]

    def _describe_left_out(self) -> list[str]:
        sentences = []
        for row in () if self.built_left_out is None else self.built_left_out.to_dict("records"):
            sentence = f"--allow {row['allow']} adds {counted(row['types'], 'type')} that the plan leaves out"
            if row["saving_per_hour"] > _TOLERANCE:
                sentence += f", which would save about {money(row['saving_per_hour'])} with chosen destinations"
            elif row["saving_per_hour"] >= 0:  # False for NaN, which is an unknown saving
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
            "remaining": list(self.remaining or ()),
        }
