"""What all plans have in common: their text, tables, JSON form and report."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Sequence
from copy import deepcopy
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import pandas as pd

from k8slab.files.output import write_text
from k8slab.operations.plans.answers.replayed import Replayed
from k8slab.operations.plans.steps import DRAIN as DRAIN
from k8slab.operations.plans.steps import Comment, Patch, Step, script
from k8slab.operations.what_if.answers import UNSAFE, Answer
from k8slab.units import counted, joined

if TYPE_CHECKING:
    from matplotlib.axes import Axes

_HOURS_PER_MONTH: Final = 730
_MAX_NAMED: Final = 3


def money(per_hour: float) -> str:
    """Return a price per hour and per month."""
    return f"{per_hour:,.3f} per hour ({per_hour * _HOURS_PER_MONTH:,.0f} per month)"


def some(names: Sequence[str]) -> str:
    """Return the first few names, and the number of the others."""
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
    orders : int, default 0
        In how many orders of placement the commands were simulated.
    harm : str, default ""
        What the commands would do in one of these orders. The plan then has no commands, and is not `ok`.
    resize_steps : tuple, default ()
        With other requests, the source of `patches` and of their commands.
    replayed : object, optional
        With other requests, the source of `replay`.
    already_stranded : sequence of str, default ()
        With `survive`, the pods of `stranded` that a loss takes down with or without the plan. `accepted` lists the
        ones that `accept` names.
    """

    moves: pd.DataFrame
    usage: pd.DataFrame
    limits: pd.DataFrame
    interrupted: bool
    resized: pd.DataFrame | None = field(default=None, kw_only=True)
    with_current_requests: Plan | None = field(default=None, kw_only=True)
    orders: int = field(default=0, kw_only=True)
    harm: str = field(default="", kw_only=True)
    resize_steps: tuple[Step, ...] = field(default=(), kw_only=True)
    replayed: Replayed | None = field(default=None, kw_only=True)
    already_stranded: Sequence[str] = field(default=(), kw_only=True)

    @property
    def patches(self) -> list[dict[str, Any]]:
        """With other requests, a strategic merge patch for each workload, for `kubectl patch` or Kustomize."""
        return [deepcopy(dict(step.patch)) for step in self.resize_steps if isinstance(step, Patch)]

    @property
    def replay(self) -> pd.DataFrame | None:
        """What happens to each workload with the new requests, or None if there is no history and no HPA to test.

        The columns are workload, peak_replicas, wait_s (of all its pods together), evictions, oom_kills, rejections (by
        a quota), longest_wait_s, cpu_shortage_percent (the most that a full node withheld from one pod) and the HPA's
        max_replicas. Those that begin with old_ are from the same replay with the current requests and all nodes.
        """
        return None if self.replayed is None else self.replayed.frame

    @property
    def _is_harmful(self) -> bool:
        return bool(self.harm or (self.replayed is not None and self.replayed.harm))

    @property
    def _replay_summary(self) -> dict[str, Any]:
        return {} if self.replayed is None else self.replayed.summary

    @property
    def verdict(self) -> str:
        return UNSAFE if self._is_harmful else super().verdict

    @property
    def commands(self) -> list[str]:
        return [] if self._is_harmful else script(self._steps())

    @property
    def headline(self) -> str:
        harm = f" There are no commands, because in their simulation {self.harm}." if self.harm else ""
        doubt = " The plan is not confirmed, because a part of it was not evaluated." if self.unevaluated else ""
        condition = "" if self.resized is None else "With the new requests: "
        replay = "" if self.replayed is None else f" {' '.join(self.replayed.sentences)}"
        return f"{condition}{self._result()}{replay}{harm}{doubt}"

    @property
    def notes(self) -> list[str]:
        sentences = self._details()
        if self.orders and not self._is_harmful:
            sentences.insert(
                0,
                f"The commands were simulated in {counted(self.orders, 'order')} of placement, "
                "and none preempts a pod, fails a Job or leaves a pod Pending.",
            )
        if self.replayed is not None:
            sentences[:0] = self.replayed.details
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
        optional = {"resized": self.resized, "replay": self.replay}
        return tables | {name: frame for name, frame in optional.items() if frame is not None}

    def to_dict(self) -> dict[str, Any]:
        """Return the plan as `k8slab what-if --json` prints it.

        Returns
        -------
        dict
            The keys of `Answer.to_dict`, and commands, interrupted, orders, harm and the plan's lists of nodes and
            pods. With other requests, it also has patches.
        """
        document = {**super().to_dict(), **self._lists(), "commands": self.commands, "interrupted": self.interrupted}
        document |= {"orders": self.orders, "harm": self.harm}
        if self.resized is not None:
            document["patches"] = self.patches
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

        return plot_nodes(self._plotted_usage(), resource, ax)

    @abstractmethod
    def _result(self) -> str:
        """Return the answer in one sentence."""

    @abstractmethod
    def _details(self) -> list[str]:
        """Return the sentences that follow it."""

    def _steps(self) -> list[Step]:
        """Return the steps that carry out the plan. They are printed as `commands`, and simulated."""
        return []

    def _plotted_usage(self) -> pd.DataFrame:
        """Return `usage`, with the label of each row of the picture in the column when."""
        return self.usage

    def _lists(self) -> dict[str, list[str]]:
        return {}

    def _resize_first(self) -> list[Step]:
        if self.resized is None:
            return []
        return [
            Comment("First set the requests in the table `resized`, and let the pods roll out."),
            *self.resize_steps,
        ]
