"""The plans, with their text, commands, tables, JSON form and report."""

from __future__ import annotations

import json
import shlex
from abc import abstractmethod
from dataclasses import dataclass, field
from itertools import groupby
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import pandas as pd

from k8slab.experiments.cluster_what_if.answers import UNSAFE, Answer, ChangeAnswer
from k8slab.files.output import write_text
from k8slab.units import counted, joined

if TYPE_CHECKING:
    from matplotlib.axes import Axes

_HOURS_PER_MONTH: Final = 730
_TOLERANCE: Final = 1e-6
_MAX_NAMED: Final = 3
_DRAIN_FLAGS: Final = "--ignore-daemonsets --delete-emptydir-data"
PLAN_TAINT: Final = "k8slab.io/plan"


def _money(per_hour: float) -> str:
    return f"{per_hour:,.3f} per hour ({per_hour * _HOURS_PER_MONTH:,.0f} per month)"


def _some(names: list[str]) -> str:
    rest = [f"{len(names) - _MAX_NAMED:,} more"] if len(names) > _MAX_NAMED else []
    return joined([*names[:_MAX_NAMED], *rest])


@dataclass(frozen=True, eq=False, repr=False)
class Plan(Answer):
    """What all plans have in common. See `Answer` for the first three parameters.

    Parameters
    ----------
    moves : pandas.DataFrame
        One row per pod that moves, in an order in which each passes the filters: pod, from_node, to_node and workload.
        DaemonSet pods are left out.
    usage : pandas.DataFrame
        One row per node before and after the plan: when, node, instance_type, zone, and the CPU and memory that is
        allocatable and requested.
    limits : pandas.DataFrame
        One row per cause that limits the plan, with the most nodes first: nodes, workload, reason and example_node.
    interrupted : bool
        Whether Ctrl-C ended the search. The plan is verified all the same.
    resized : pandas.DataFrame, optional
        With other requests, one row per container that gets them: workload, container, pods, and the old and new
        CPU and memory.
    with_current_requests : Plan, optional
        With other requests, the plan without them.
    """

    moves: pd.DataFrame
    usage: pd.DataFrame
    limits: pd.DataFrame
    interrupted: bool
    resized: pd.DataFrame | None = field(default=None, kw_only=True)
    with_current_requests: Plan | None = field(default=None, kw_only=True)

    @property
    def headline(self) -> str:
        doubt = " The plan is not confirmed, because a part of it was not evaluated." if self.unevaluated else ""
        condition = "" if self.resized is None else "With the new requests: "
        return f"{condition}{self._result()}{doubt}"

    @property
    def notes(self) -> list[str]:
        sentences = self._details()
        if len(self.limits):
            first = self.limits.iloc[0]
            subject = f"{first['workload']}: " if first["workload"] else ""
            sentences.append(f"The main limit, on {counted(first['nodes'], 'node')}: {subject}{first['reason']}.")
        if self.interrupted:
            sentences.append("The search was interrupted, so a better plan may exist.")
        if not self.unevaluated and len(self.moves):
            sentences.append("Every move passes the scheduler's filters.")
        return sentences

    @property
    def text(self) -> str:
        doubts = [notice.message for notice in (*self.unevaluated, *self.caveats)]
        return " ".join([self.headline, *self.notes, *doubts])

    @property
    def tables(self) -> dict[str, pd.DataFrame]:
        tables = {"limits": self.limits, "moves": self.moves, "usage": self.usage}
        return tables if self.resized is None else {**tables, "resized": self.resized}

    def to_dict(self) -> dict[str, Any]:
        """Return the plan as `k8slab what-if --json` prints it.

        Returns
        -------
        dict
            The keys of `Answer.to_dict`, and commands, interrupted and the plan's lists of nodes and pods.
        """
        document = {**super().to_dict(), **self._lists(), "commands": self.commands, "interrupted": self.interrupted}
        if self.with_current_requests is not None:
            document["with_current_requests"] = self.with_current_requests.summary
        return document

    def to_html(self, path: str | Path) -> Path:
        """Write the report as a self-contained HTML file.

        Parameters
        ----------
        path : str or Path
            The output file.

        Returns
        -------
        Path
            The file that was written.
        """
        from k8slab.analysis.plans.report import render

        return write_text(Path(path), render(self))

    def plot(self, ax: Axes | None = None, resource: str = "cpu") -> Axes:
        """Plot the nodes before and after the plan, each as wide as its capacity and filled by its requests.

        Parameters
        ----------
        ax : matplotlib.axes.Axes, optional
            The axes to draw on. By default, a new figure.
        resource : {"cpu", "memory"}, default "cpu"
            The resource.

        Returns
        -------
        matplotlib.axes.Axes
            The axes.
        """
        from k8slab.analysis.plans.plots import plot_nodes

        return plot_nodes(self.usage, resource, ax)

    @abstractmethod
    def _result(self) -> str:
        """Return the answer in one sentence."""

    @abstractmethod
    def _details(self) -> list[str]:
        """Return the sentences that follow it."""

    def _lists(self) -> dict[str, list[str]]:
        return {}

    def _resize_first(self) -> list[str]:
        return (
            []
            if self.resized is None
            else ["# First set the requests in the table `resized`, and let the pods roll out."]
        )


@dataclass(frozen=True, eq=False, repr=False)
class ConsolidationPlan(Plan):
    """The nodes that can go together. See `Plan` for the first seven parameters.

    Parameters
    ----------
    removed : list of str
        The nodes that can go if their pods move as `moves` says.
    drainable : list of str
        The nodes that a plain drain empties, with the scheduler choosing the destinations.
    bound : int or float
        The most nodes that any plan removes, or with prices the most that it saves per hour.
    saving_per_hour, drain_saving_per_hour : float or None
        The price of the nodes `removed` and `drainable`. None without prices.
    drain : ChangeAnswer or None
        The simulated drain of `drainable`, unless that is empty.
    order_dependent : list of str
        The nodes of `drainable` that may have to stay if the scheduler gets the pods in another order than in the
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
        if first := [node for node in self.drainable if node not in self.order_dependent]:
            lines.append(f"kubectl drain {_DRAIN_FLAGS} {shlex.join(first)}")
        if self.order_dependent:
            # Otherwise the pods of the first drain would land on these nodes.
            lines.insert(len(self._resize_first()), f"kubectl cordon {shlex.join(self.order_dependent)}")
            lines.append("# Run these one at a time. If a pod stays Pending, uncordon the node and keep it.")
            lines += [f"kubectl drain {_DRAIN_FLAGS} {shlex.quote(node)}" for node in self.order_dependent]
        return [*lines, "# When the evicted pods are ready again, remove the drained nodes from their node groups."]

    @property
    def _node_count(self) -> int:
        return int((self.usage["when"] == "before").sum())

    def _result(self) -> str:
        if not self.drainable:
            return f"A plain drain can remove none of the {counted(self._node_count, 'node')}."
        saving = "" if self.drain_saving_per_hour is None else f", which saves {_money(self.drain_saving_per_hour)}"
        result = f"{len(self.drainable):,} of {counted(self._node_count, 'node')} can be drained together{saving}."
        if self.order_dependent:
            return f"{result} {len(self.order_dependent):,} of them may have to stay if pods come in an unlucky order."
        return result

    def _details(self) -> list[str]:
        sentences = []
        if self.drain is not None:
            sentences.append(
                f"In a simulation of that drain, {counted(len(self.drain.moved), 'evicted pod')} ran again."
            )
            if outages := self.drain.workloads.loc[self.drain.workloads["outage"], "workload"].tolist():
                sentences.append(f"For a moment, {_some(outages)} had no ready pod; a disruption budget prevents that.")
        saving = "" if self.saving_per_hour is None else f" and save {_money(self.saving_per_hour)}"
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
                ""
                if current.drain_saving_per_hour is None
                else f", which saves {_money(current.drain_saving_per_hour)}"
            )
            sentences.append(
                f"With the current requests, {counted(len(current.drainable), 'node')} can be drained{saving}."
            )
        return sentences

    def _lists(self) -> dict[str, list[str]]:
        return {"drainable": self.drainable, "removed": self.removed, "order_dependent": self.order_dependent}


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
        return [*lines, f"kubectl drain {_DRAIN_FLAGS} {shlex.join(self.replaced)}"]

    @property
    def _left_behind(self) -> list[str]:
        return list(self.unplaced.loc[self.unplaced["from_node"] != "", "pod"])

    def _result(self) -> str:
        nodes = f"{counted(len(self.nodes), 'new node')} for {_money(self.cost_per_hour)}"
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
        change = f"saves {_money(saving)}" if saving > -_TOLERANCE else f"costs {_money(-saving)} more"
        return f"The pods fit on {nodes}. Compared with the current {len(self.replaced):,}, that {change}."

    def _details(self) -> list[str]:
        sentences = [f"No plan costs less than {self.bound:,.3f} per hour."]
        if self.current_cost_per_hour is None:
            sentences.append("The catalog lacks types of the current nodes, so the saving is unknown.")
        if self.kept:
            sentences.append(
                f"The plan and its costs leave out {counted(len(self.kept), 'node')} whose pods no new node suits: "
                f"{_some(self.kept)}."
            )
        if self.headroom:
            sentences.append(f"Each node keeps {100 * self.headroom:g}% of its CPU and memory free.")
        if self.stranded:
            sentences.append(
                f"Volumes, selectors, spread or affinity tie {_some(self.stranded)} to their {self.survive}."
            )
        if self.survive:
            pods = "other pods" if self.stranded else "pods"
            sentences.append(
                f"If any one {self.survive} is lost, the {pods} of its new nodes fit on the remaining ones."
            )
        if self.not_recreated:
            sentences.append(f"No controller would recreate {_some(self.not_recreated)}.")
        if pending := len(self.unplaced) - len(self._left_behind):
            sentences.append(
                f"No new node was found for {counted(pending, 'pod')} that cannot be scheduled now either."
            )
        if isinstance(current := self.with_current_requests, CheapestNodesPlan):
            sentences.append(
                f"With the current requests, the pods need {counted(len(current.nodes), 'node')} "
                f"for {_money(current.cost_per_hour)}."
            )
        return sentences

    def _lists(self) -> dict[str, list[str]]:
        return {
            "replaced": self.replaced,
            "kept": self.kept,
            "not_recreated": self.not_recreated,
            "stranded": self.stranded,
        }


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
        if not len(self.moves) or any(notice.code == "tolerates-all-taints" for notice in self.unevaluated):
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
        moves = f"after {counted(len(self.moves), 'move')}" if len(self.moves) else "without any move"
        return f"There is room for {subject} {moves}."

    def _details(self) -> list[str]:
        sentences = [f"Without moves: {self.reason}"] if self.reason else []
        if self.bound:
            sentences.append(f"No plan has fewer than {counted(self.bound, 'move')}.")
        return sentences


def _eviction(pod: str) -> str:
    """Return a command that evicts a pod. Unlike `kubectl delete`, it respects disruption budgets."""
    namespace, _, name = pod.partition("/")
    body = json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}})
    path = f"/api/v1/namespaces/{namespace}/pods/{name}/eviction"
    return f"echo {shlex.quote(body)} | kubectl create --raw {shlex.quote(path)} -f -"
