"""What all plans have in common: their text, tables, JSON form and report.

`Plan` assembles these from methods that each kind of plan overrides. A subclass must provide `_result` and `_details`,
and it provides `_steps` if it has commands. A plan whose simulation or replay shows harm has no commands. A pod is
"stranded" if it could not run elsewhere after the loss of its node or zone.
"""

from abc import abstractmethod
from collections.abc import Mapping, Sequence
from copy import deepcopy
from dataclasses import dataclass, field
from textwrap import shorten
from typing import Any, Final, Self

import pandas as pd
lazy from matplotlib.axes import Axes

from k8slab._results import built, users_copies, users_copy
from k8slab.domain.notices import Notice
from k8slab.operations.plans.answers.disruptions import Disruptions
from k8slab.operations.plans.answers.overview import Fact, Overview, overview, paragraph
from k8slab.operations.plans.answers.replayed import Replayed
from k8slab.operations.plans.commands.steps import DRAIN as DRAIN
from k8slab.operations.plans.commands.steps import LEAST_MINUTES, Comment, Patch, Step, script
from k8slab.operations.what_if.answers import UNSAFE, Answer
from k8slab.units import counted, joined, shortened
lazy from k8slab.operations.plans.output.plots import plot_nodes
lazy from k8slab.operations.plans.output.report import notebook_view, render

_HOURS_PER_MONTH: Final = 730
_MAX_NAMED: Final = 3
_MAX_QUOTED: Final = 200
NOT_SIMULATED: Final = Notice(
    "interrupted", "Ctrl-C left no time to simulate the commands. For a shorter search, lower the effort."
)
# The notices about what can make the real commands fail although their simulation passes. The commands repeat them.
_BEFORE_COMMANDS: Final = (
    "drain-blocker", "new-accelerators", "new-architecture", "node-autoscaler", "other-pending",
    "several-architectures", "stale-dump", "type-limit",
)  # fmt: skip
_WITHOUT_SCRIPT: Final = "See .notes and .caveats() for bounds, alternatives and notices."
# By the code of a notice in `given_up`, its subject in a few words.
_LOSSES: Final = {
    "fewer-zones": "zones",
    "one-node": "replicas on separate nodes",
    "no-requests": "room for pods without requests",
    "only-spot-nodes": "on-demand nodes",
    "moved-to-spot": "on-demand nodes",
    "no-room-for-rollouts": "room for rollouts",
    "qos-class": "the Guaranteed class",
    "no-room-for-cron-jobs": "room for CronJobs",
}


def money(per_hour: float) -> str:
    """Return a price per hour and per month."""
    return f"{per_hour:,.3f} per hour ({per_hour * _HOURS_PER_MONTH:,.0f} per month)"


def some(names: Sequence[str]) -> str:
    """Return the first few names, and the number of the others."""
    return shortened(names, _MAX_NAMED)


@users_copies("moves", "usage", "limits", "resized", "left_alone")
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
        One row per cause that keeps nodes after the commands, or keeps the pods of `make_room` off nodes, with the
        most nodes first: nodes, workload, reason and example_node.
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
    unpriced : sequence of str, default ()
        The nodes that the plan removes whose price the catalog lacks, such as spot nodes without a spot price. A cost
        or a saving that includes one of them is None.
    disruptions : object, optional
        The source of `outages`, `possible_outages`, `restarted_jobs` and `lost_local_data`.
    given_up : tuple of Notice, default ()
        What the commands give up although all pods run, such as zones, on-demand nodes and room for the next rollout.
    group_names : mapping, optional
        The node group of each existing node whose labels name one.
    left_alone : pandas.DataFrame, optional
        With other requests, the changes that the plan does not make: the columns of `resized`, and reason.
    timeout_minutes : int, default 30
        How long the script waits for the drain of one node, or for one move. Each rollout has a timeout of its own.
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
    unpriced: Sequence[str] = field(default=(), kw_only=True)
    disruptions: Disruptions = field(default=Disruptions(), kw_only=True)
    given_up: tuple[Notice, ...] = field(default=(), kw_only=True)
    group_names: Mapping[str, str] | None = field(default=None, kw_only=True)
    left_alone: pd.DataFrame | None = field(default=None, kw_only=True)
    timeout_minutes: int = field(default=LEAST_MINUTES, kw_only=True)

    built_moves = built("moves")
    built_usage = built("usage")
    built_limits = built("limits")
    built_resized = built("resized")
    built_left_alone = built("left_alone")

    @property
    def outages(self) -> list[str]:
        """The workloads that have no ready pod at some time, in any simulation of the commands or in a rollout."""
        return sorted(self._disruptions.outages)

    @property
    def possible_outages(self) -> list[str]:
        """The other workloads whose ready pods are all drained, while no disruption budget keeps one ready.

        Such a workload goes down if its first replacement is not ready when its last pod is evicted.
        """
        return sorted(self._disruptions.unguarded - self._disruptions.outages)

    @property
    def restarted_jobs(self) -> list[str]:
        """The Jobs of which the commands evict a pod, whose work then starts again."""
        return sorted(self._disruptions.jobs)

    @property
    def lost_local_data(self) -> list[str]:
        """The workloads of which the commands move a pod that has emptyDir or hostPath volumes."""
        return sorted(self._disruptions.local_data)

    @property
    def node_groups(self) -> pd.DataFrame:
        """One row per node group: group, nodes_before and nodes_after the commands. The largest change comes first.

        A node without the label of a node group counts under its instance type. A new node counts for the group of
        the node that it is `like`.
        """
        before = self.built_usage[self.built_usage["when"] == "before"].rename(columns={"node": "like"})
        after = self._nodes_after(before) if self._has_commands else before
        counts = {"nodes_before": self._count_by_group(before), "nodes_after": self._count_by_group(after)}
        frame = pd.DataFrame(counts).fillna(0).astype("int64").sort_index().rename_axis("group").reset_index()
        change = (frame["nodes_after"] - frame["nodes_before"]).abs()
        return frame.loc[change.sort_values(ascending=False, kind="stable").index].reset_index(drop=True)

    @property
    def overview(self) -> list[str]:
        """At most ten lines about the commands: the saving, the node groups, outages, restarts and what is given up."""
        return self._overview.lines

    @property
    def complete_lists(self) -> list[str]:
        """The lines with all items of each list that `overview` shortens."""
        return [line for fact in self._overview.shortened for line in fact.lines(len(fact.items))]

    @property
    def explanations(self) -> list[str]:
        """If the plan is not `ok`, the sentences that explain its headline, besides those in `unevaluated`."""
        sentences = self._explanations()
        if self.replayed is not None and self.replayed.harm:
            sentences.append("More nodes did not prevent that. Try a larger --margin or --percentile.")
            if self.replayed.grown:
                sentences.append(f"The history has more pods than the dump for {some(self.replayed.grown)}.")
        if self.harm:
            sentences += [notice.message for notice in self.notices if notice.code in _BEFORE_COMMANDS]
        return sentences

    @property
    def patches(self) -> list[dict[str, Any]]:
        """With other requests, a strategic merge patch for each workload, for `kubectl patch` or Kustomize."""
        return [deepcopy(dict(step.patch)) for step in self.resize_steps if isinstance(step, Patch)]

    @property
    def replay(self) -> pd.DataFrame | None:
        """What happens to each workload with the new requests, or None if there is no history and no HPA to test.

        The columns are workload, peak_replicas, wait_s (of all its pods together), evictions, oom_kills, rejections (by
        a quota), longest_wait_s, cpu_shortage_percent (the most that a full node withheld from one pod) and the HPA's
        max_replicas. Those that begin with `old_` are from the same replay with the current requests and all nodes.
        """
        return users_copy(self, "replay", self.built_replay)

    @property
    def built_replay(self) -> pd.DataFrame | None:
        """`replay` without the user's edits. It is internal."""
        return None if self.replayed is None else self.replayed.frame

    @property
    def _missing_prices(self) -> str:
        """Why the saving is unknown."""
        lacks_spot_prices = any(notice.code == "spot-prices" for notice in self.notices)
        return "the catalog lacks spot prices" if lacks_spot_prices else "the catalog lacks prices"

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
        if not self._has_commands:
            return []
        warnings = [Comment(notice.message) for notice in self.notices if notice.code in _BEFORE_COMMANDS]
        return script([*warnings, *self._steps()], self.timeout_minutes)

    @property
    def headline(self) -> str:
        return " ".join(self.headline_lines)

    @property
    def _answer_notes(self) -> list[str]:
        return self.notes

    @property
    def notes(self) -> list[str]:
        """The checks, bounds and alternatives."""
        sentences = self._details()
        if self.orders and not self._is_harmful:
            sentences.insert(
                0,
                f"The commands were simulated in {counted(self.orders, 'order')} of placement, "
                "and none preempts a pod, fails a Job or leaves a pod Pending.",
            )
        if self.replayed is not None:
            sentences[:0] = [*self.replayed.peaks, self.replayed.verdict, *self.replayed.details]
        sentences += self._main_limit()
        if self.accepted:
            sentences.append(f"Accepted as stranded with or without the plan: {some(self.accepted)}.")
        if self.interrupted:
            sentences.append("The search was interrupted, so a better plan may exist.")
        if not self.unevaluated and len(self.built_moves):
            sentences.append("Every move passes the scheduler's filters.")
        shown = {*self.overview, *self.explanations}
        return [sentence for sentence in sentences if sentence not in shown]

    @property
    def text(self) -> str:
        return paragraph(self._facts(), self._losses(), self._brief_losses())

    @property
    def tables(self) -> dict[str, pd.DataFrame]:
        tables = {"limits": self.built_limits, "moves": self.built_moves, "usage": self.built_usage}
        optional = {"resized": self.built_resized, "replay": self.built_replay}
        tables |= {name: frame for name, frame in optional.items() if frame is not None}
        tables["node_groups"] = self.node_groups
        return tables if self.built_left_alone is None else tables | {"left_alone": self.built_left_alone}

    def to_dict(self) -> dict[str, Any]:
        """Return the plan as `k8slab what-if --json` prints it.

        Returns
        -------
        dict
            The keys of `Answer.to_dict`, and overview, explanations, notes, commands, interrupted, orders, harm and the
            plan's lists of nodes, pods and workloads. With other requests, it also has patches.
        """
        document = {**super().to_dict(), **self._lists(), "commands": self.commands, "interrupted": self.interrupted}
        document |= {"orders": self.orders, "harm": self.harm, "unpriced": list(self.unpriced)}
        document |= {
            "overview": self.overview,
            "explanations": self.explanations,
            "notes": self.notes,
            "outages": self.outages,
            "possible_outages": self.possible_outages,
            "restarted_jobs": self.restarted_jobs,
            "lost_local_data": self.lost_local_data,
            "given_up": [notice.message for notice in self.given_up],
        }
        if self.built_resized is not None:
            document["patches"] = self.patches
        if self.with_current_requests is not None:
            document["with_current_requests"] = self.with_current_requests.summary
        return document

    def _report_html(self) -> str:
        return render(self)

    def plot(self, ax: Axes | None = None, resource: str = "cpu") -> Axes:
        """Plot the nodes before and after the commands, each as wide as its capacity and filled by its requests.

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
        note = "All rows show the new requests." if self.resize_steps else ""
        return plot_nodes(self._plotted_usage(), resource, ax, note)

    def __str__(self) -> str:
        failures = [*map(str, self.unevaluated), *self.explanations]
        rest = "See .commands for the script, and .notes and .caveats() for bounds, alternatives and notices."
        return "\n".join([*self.overview, *failures, rest if self._has_commands else _WITHOUT_SCRIPT])

    def _repr_html_(self) -> str:
        return notebook_view(self)

    @property
    def _has_commands(self) -> bool:
        return not self._is_harmful and NOT_SIMULATED not in self.unevaluated and bool(self._steps())

    @property
    def _disruptions(self) -> Disruptions:
        """The disruptions of the commands. A plan without commands disrupts nothing."""
        return self.disruptions if self._has_commands else Disruptions()

    @property
    def _overview(self) -> Overview:
        return overview(self._facts(), self._losses(), self._brief_losses())

    @property
    def headline_lines(self) -> list[str]:
        """The start of `overview`: the result of the commands or why there are none, and why the plan is not `ok`."""
        if self.harm:
            lines = [f"There are no commands, because in their simulation {self.harm}."]
        elif self.replayed is not None and self.replayed.harm:
            lines = ["The plan is not confirmed, so there are no commands.", self.replayed.verdict]
        else:
            lines = [
                self._result()
                if self.built_resized is None or self.built_resized.empty
                else f"With the new requests: {self._result()}"
            ]
        lines += self._failures()
        if warning := next((notice for notice in self.unevaluated if notice.code == "prometheus-warning"), None):
            lines.append(f"The plan is not confirmed ({shorten(warning.message, _MAX_QUOTED)}).")
        elif self.unevaluated:
            lines.append("The plan is not confirmed, because a part of it was not evaluated.")
        return lines

    def _facts(self) -> list[Fact]:
        """Return the content of `overview` and `text`, apart from the losses."""
        facts = [Fact(line) for line in self.headline_lines]
        if self.interrupted:
            facts.append(Fact("The search was interrupted, so a better plan may exist.", is_optional=True))
        if self.built_left_alone is not None and len(self.built_left_alone):
            reasons = self.built_left_alone.groupby("workload", sort=False)["reason"].unique()
            facts.append(Fact("Some requests left alone", [f"{name} ({joined(own)})" for name, own in reasons.items()]))
        facts += [Fact(notice.message) for notice in self.notices if notice.code in ("gpu-prices", "type-prices")]
        if not self._has_commands:
            return facts
        facts += [*self._changes(), *self._new_requests()]
        lists = {
            "Workloads that go down": self.outages,
            "Workloads that go down if pods start slowly": self.possible_outages,
            "Jobs that restart": self.restarted_jobs,
        }
        facts += [Fact(label, names) for label, names in lists.items() if names]
        if self.orders and not (self.outages or self.possible_outages):
            facts.append(Fact(f"No workload goes down{'' if self.restarted_jobs else ', and no Job restarts'}."))
        return [*facts, *self._manual_work()]

    def _changes(self) -> list[Fact]:
        """Return what the commands do to the nodes."""
        groups = self.node_groups
        rows = groups[groups["nodes_before"] != groups["nodes_after"]].itertuples(index=False)
        changes = [f"{group} from {before:,} to {after:,}" for group, before, after in rows]
        return [Fact("Nodes by group", changes)] if changes else [Fact("Each node group keeps its number of nodes.")]

    def _new_requests(self) -> list[Fact]:
        """Return the facts about the workloads that get other requests, if there are any."""
        if self.built_resized is None or self.built_resized.empty:
            return []
        count = self.built_resized["workload"].nunique()
        doubts = [notice.message for notice in self.notices if notice.code == "single-sample"]
        facts = [Fact(" ".join([f"The requests of {counted(count, 'workload')} change.", *doubts]))]
        facts += [Fact(notice.message, is_optional=True) for notice in self.notices if notice.code == "partial-usage"]
        current = self.with_current_requests
        if current is not None and current.ok and self._gains_nothing_over(current):
            facts.append(Fact("The current requests allow at least the same saving."))
        if self.replayed is not None:
            facts += [Fact(line, is_optional=not self.replayed.changes_peaks) for line in self.replayed.peaks]
            facts.append(Fact(self.replayed.verdict, is_optional=True))
        return facts

    def _losses(self) -> list[Fact]:
        """Return what the commands give up."""
        if not self._has_commands:
            return []
        facts = [Fact(notice.message) for notice in self.given_up]
        if self.lost_local_data:
            facts.append(Fact("Workloads that lose local data", self.lost_local_data))
        return facts if self.replayed is None else [*facts, *map(Fact, self.replayed.cpu_shortage)]

    def _brief_losses(self) -> list[Fact]:
        """Return the subjects of `_losses` in one line."""
        subjects = [_LOSSES.get(notice.code, notice.code.replace("-", " ")) for notice in self.given_up]
        if self.lost_local_data:
            subjects.append("local data")
        if self.replayed is not None and self.replayed.cpu_shortage:
            subjects.append("CPU at peaks")
        return [Fact(f"The plan gives up {joined(dict.fromkeys(subjects))}.")] if self._losses() else []

    def _count_by_group(self, nodes: pd.DataFrame) -> pd.Series:
        """Count nodes by node group, or else by instance type. The column like names the node whose group counts."""
        names = self.group_names or {}
        pairs = zip(nodes["like"], nodes["instance_type"], strict=True)
        return pd.Series([names.get(node) or kind or "unnamed" for node, kind in pairs], dtype=object).value_counts()

    def _nodes_after(self, before: pd.DataFrame) -> pd.DataFrame:
        """Return the nodes after the commands. Like `before`, they have the columns like and instance_type."""
        return before

    def _gains_nothing_over(self, other: Self) -> bool:
        """Return whether the commands of another plan save something, and at least as much as these."""
        return False

    def _failures(self) -> list[str]:
        """Return at most one further sentence on why the plan is not `ok`."""
        return []

    def _stranded_failure(self, stranded: Sequence[str], survive: str | None) -> list[str]:
        """Return the sentence on the stranded pods that are not accepted."""
        failing = set(stranded) - set(self.accepted)
        already = failing.intersection(self.already_stranded)
        if not failing:
            return []
        loss = f"{counted(len(failing), 'pod')} cannot move after the loss of a {survive}"
        if already == failing:
            return [f"With or without the plan, {loss}."]
        return [f"{loss}, {len(already):,} of them also without the plan." if already else f"{loss}."]

    def _stranded_pods(self, stranded: Sequence[str]) -> list[str]:
        """Return the sentences that name these pods."""
        sentences = []
        if new := sorted(set(stranded) - set(self.already_stranded)):
            sentences.append(f"Only the plan strands {some(new)}.")
        if already := sorted(set(self.already_stranded) - set(self.accepted)):
            sentences.append(f"Stranded with or without the plan: {some(already)}.")
            sentences.append("To let those pods pass, use --accept already-stranded, or name their workloads.")
        return sentences

    def _explanations(self) -> list[str]:
        """Return the sentences that this kind of plan adds to `explanations`."""
        return []

    def _manual_work(self) -> list[Fact]:
        """Return what the operator must do by hand while the commands run."""
        return []

    def _main_limit(self) -> list[str]:
        """Return the sentence on the first row of `limits`, which is the cause that affects the most nodes."""
        if not len(self.built_limits):
            return []
        first = self.built_limits.iloc[0]
        subject = f" is {first['workload']}" if first["workload"] else ""
        return [f"The main limit for {counted(first['nodes'], 'node')}{subject}: {first['reason']}."]

    @abstractmethod
    def _result(self) -> str:
        """Return the answer in one sentence."""

    @abstractmethod
    def _details(self) -> list[str]:
        """Return the bounds, the alternatives and the other sentences of `notes`."""

    def _steps(self) -> list[Step]:
        """Return the steps that carry out the plan. They are printed as `commands`, and simulated."""
        return []

    def _plotted_usage(self) -> pd.DataFrame:
        """Return `usage`, with the label of each row of the picture in the column when."""
        return self.built_usage

    def _lists(self) -> dict[str, list[str]]:
        """Return the lists of names that this kind of plan adds to `to_dict`."""
        return {}

    def _resize_first(self) -> list[Step]:
        """Return the steps that set the new requests. A subclass puts them at the start of `_steps`."""
        if not self.resize_steps:
            return []
        return [Comment("Set the new requests, and let the pods roll out."), *self.resize_steps]
