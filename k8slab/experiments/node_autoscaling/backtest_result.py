"""The result of `backtest`: the metrics of each autoscaler and seed."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd

from k8slab._results import built, users_copies
from k8slab._versions import versions_field
from k8slab.analysis.frames.added_metrics import built_in_name, with_added_last
from k8slab.analysis.frames.run_metrics import BACKTEST_OUTCOMES, MAIN_METRICS, is_reported
from k8slab.analysis.methods.input_sentences import length_sentence
from k8slab.analysis.node_autoscaling.backtest_metrics import (
    OVERLOAD,
    REQUESTED,
    UNITS,
)
from k8slab.analysis.outcomes import NEVER_PLACED, candidate_outcomes
from k8slab.analysis.runtime.metric_text import format_metric, metric_label
from k8slab.analysis.runtime.window import warmup_words
from k8slab.analysis.trials.amounts import level
from k8slab.analysis.trials.guardrails import undone_work
from k8slab.analysis.trials.question import question_of
from k8slab.analysis.trials.records import records_of
from k8slab.analysis.trials.remarks import late_pod_note
from k8slab.analysis.trials.run_facts import with_facts
from k8slab.analysis.trials.trials import Trials
from k8slab.domain.copying import without_keys
from k8slab.domain.metrics.directions import as_cost
from k8slab.domain.metrics.study_metrics import FEWER_RUNNING
from k8slab.experiments.methods import backtest_methods
from k8slab.experiments.result import TakesAddedColumns
from k8slab.experiments.saved.folder import ResultReader
from k8slab.files.output import OutputFolder
from k8slab.units import counted, format_duration
lazy from k8slab.experiments.node_autoscaling.backtest_plots import BacktestPlots, render

_RUNNING = "running_mean"


@users_copies("frame", "timeline")
@dataclass(frozen=True, eq=False)
class Backtest(TakesAddedColumns):
    """The results of replaying a simulation under several autoscalers, as returned by `backtest`.

    Parameters
    ----------
    frame : pandas.DataFrame
        One row per run, with the columns `autoscaler` and `seed` and one column per metric. `summary` lists the metrics
        and their units.
    names : tuple of str
        The names of the autoscalers, in the order given. The first is the baseline.
    slo_ns : int
        The objective for a pod's pending time, in ns.
    until_ns : int
        The simulated duration of each run, in ns.
    setup : mapping, optional
        The manifest of the simulation, with the variants, the data sources and the notices.
    timeline : pandas.DataFrame, optional
        For the first seed, by `autoscaler` and `time_s`: the mean serving `replicas`, the CPU load in units of a
        replica's request (`load_replicas`), and the ready `nodes`. None if it was not kept.
    """

    frame: pd.DataFrame
    names: tuple[str, ...]
    slo_ns: int
    until_ns: int
    setup: Mapping[str, Any] | None = None
    timeline: pd.DataFrame | None = field(default=None, kw_only=True)
    _versions: Mapping[str, str] = versions_field()

    built_timeline = built("timeline")

    @classmethod
    def of(cls, rows: Sequence[Mapping[str, Any]], names: tuple[str, ...], slo_ns: int, until_ns: int) -> Backtest:
        """Create a backtest from the runs of the seeds that all autoscalers finished, or from all if there is none.

        rows   : the autoscaler, seed and metrics of each run
        names  : the autoscalers, baseline first
        slo_ns : the objective for a pod's pending time
        """
        frame = with_added_last(pd.DataFrame(rows))
        shared = frame.groupby("seed")["autoscaler"].transform("nunique") == len(names)
        return cls(frame[shared] if shared.any() else frame, names, slo_ns, until_ns)

    @cached_property
    def trials(self) -> Trials:
        """The runs by autoscaler and seed. Two identical runs show that the seed has no effect."""
        records = records_of(
            self._units,
            ["backtest"],
            question_of(self).better,
            users=[name for name in self._custom_units if not is_reported(name)],
            units=self._units,
            guardrails={} if OVERLOAD in self.built_frame else {_RUNNING: FEWER_RUNNING},
        )
        trials = Trials.by_name(self.built_frame, "autoscaler", self.names, records, exact=2, records=records)
        return self._with_users_frame(with_facts(trials, self.names, self.setup or {}))

    @cached_property
    def _units(self) -> dict[str, str]:
        """The unit of each metric: the backtest's own, those of reporters, and the other outcomes."""
        units = {name: unit for name, unit in {**UNITS, **self._custom_units}.items() if name in self.built_frame}
        for metric in BACKTEST_OUTCOMES:
            if (name := built_in_name(metric.name, self._custom_units)) in self.built_frame:
                units[name] = metric.unit
        return units

    @property
    def main_metrics(self) -> list[str]:
        """The metrics that default tables show if there is room."""
        metrics = (self.cost_metric, *MAIN_METRICS["backtest"], *self._custom_units)
        return [name for name in metrics if name in self.built_frame]

    @property
    def cost_metric(self) -> str:
        """The metric for what a variant spends: "cost", or "cpu_requested_percent" on a fixed cluster."""
        return REQUESTED if REQUESTED in self.built_frame else "cost"

    @property
    def _custom_units(self) -> Mapping[str, str]:
        units: Mapping[str, str] = (self.setup or {}).get("custom_units", {})
        return units

    def summary(self) -> pd.DataFrame:
        """Return the mean of each metric over the seeds.

        Returns
        -------
        pandas.DataFrame
            One row per autoscaler and metric. `low` and `high` bound the 95% bootstrap interval of the mean.
        """
        summary = self.trials.summary()
        return summary.assign(unit=summary["metric"].map(self._units))

    @property
    def seeds_needed(self) -> int:
        """The fewest seeds with which a difference from the baseline can be significant; 1 if all are exact."""
        return self.trials.seeds_needed(self.trials.baselines_named(question_of(self).baseline))

    def pareto(self, x: str | None = None, y: str = "cost") -> list[str]:
        """Return the autoscalers on the Pareto front of two mean metrics.

        A built-in metric has its own direction: higher is better for `useful_work_percent`, for example, and a value
        closer to 0 for `elasticity_jitter`. For a metric of your own, lower is better unless `better` says otherwise.
        An autoscaler with missing values is not on the front.

        Parameters
        ----------
        x : str, optional
            The first metric. By default `pending_p95`, or that of `plot.pareto` if the waits are equal. If all of this
            default front leaves much more work undone than another autoscaler, the front of that work is added.
        y : str, default "cost"
            The second metric. On a fixed cluster, "cost" stands for `cpu_requested_percent`.

        Returns
        -------
        list of str
            The names of the autoscalers that no other dominates.

        Raises
        ------
        UnknownName
            If a metric is unknown.
        """
        if x is None:
            return self._default_front(y)
        x, y = (self.cost_metric if metric == "cost" else metric for metric in (x, y))
        means = self.trials.ranked_means([x, y]).dropna()
        for metric in means:
            means[metric] = as_cost(means[metric].to_numpy(), self.trials.record(metric).direction)
        points = {str(name): (float(row[x]), float(row[y])) for name, row in means.iterrows()}
        # A point is dominated by another point that is at least as good in both metrics.
        return [
            name
            for name, point in points.items()
            if not any(other[0] <= point[0] and other[1] <= point[1] and other != point for other in points.values())
        ]

    @property
    def _default_x(self) -> str:
        """The first metric that was stated or that moved, apart from the cost, or else the wait."""
        return next(
            (name for name in (*self.leading_metrics, *self._effects) if name != self.cost_metric), "pending_p95"
        )

    def _default_front(self, y: str) -> list[str]:
        waits = pd.Series(self.trials.rankable_means("pending_p95"))
        front = self.pareto("pending_p95" if waits.min() < waits.max() else self._default_x, y)
        # An evicted pod is replaced, and its replacement is among the waits.
        undone = [name for name in undone_work(self.trials) if name != "evictions"]
        for metric in undone:
            means = self.trials.ranked_means([metric])[metric]
            if metric == _RUNNING:  # This metric has no direction of its own, and so no front.
                front += means.nlargest(1).index.tolist()
                continue
            moved = candidate_outcomes({metric: [means[front].min(), means.min()]})
            if moved and moved[metric].is_large:
                front += self.pareto(metric, y)
        return [name for name in self.names if name in front]

    @property
    def plot(self) -> BacktestPlots:
        """The plots of the backtest, as in ``result.plot.pareto()``.

        - `pareto`: two metrics against each other, such as cost and waits
        - `timeline`: the replicas or nodes of each autoscaler over time
        - `elasticity`: the elasticity metrics of each autoscaler
        - `means`: one metric for each variant, with its interval
        - `differences`: the paired differences from the baseline
        """
        return BacktestPlots(self)

    @property
    def _scope(self) -> str:
        cluster = " on a fixed cluster" if self.cost_metric == REQUESTED else ""
        return f"for {format_duration(self.until_ns)}{warmup_words(self._warmup_s)}{cluster}"

    @property
    def _warmup_s(self) -> float:
        return float((self.setup or {}).get("warmup", 0))

    def _default_metrics(self) -> list[str]:
        costs = [self.cost_metric] if self.built_frame[self.cost_metric].count() else []
        return list(dict.fromkeys([*super()._default_metrics(), *costs]))

    def _notes(self, metrics: Sequence[str]) -> list[str]:
        return [*self._cheapest_notes(metrics), *(self.setup or {}).get("answer_cautions", ())]

    def _cheapest_notes(self, metrics: Sequence[str]) -> list[str]:
        """Say what the cost of the cheapest variant hides: unscheduled pods, and an uncertain response time."""
        costs = self.trials.rankable_means(self.cost_metric)
        if np.isnan(costs).all():
            return [] if self.built_frame[self.cost_metric].count() else ["No node with CPU was ready."]
        cheapest = self.names[np.nanargmin(costs)]
        runs = self.built_frame[self.built_frame["autoscaler"] == cheapest]
        notes = []
        never = runs[NEVER_PLACED].mean()
        # The trade-off has a pod that only some seeds leave, and another note has one that arrived late.
        is_said = NEVER_PLACED in metrics or (never == 1 and late_pod_note(self._study(metrics), metrics))
        if never >= 1 and not is_said:
            pods = "1 pod was" if never == 1 else f"{format_metric(never, 'count')} pods were"
            notes.append(f"With {cheapest}, {pods} never scheduled.")
        for column in runs.filter(regex="response_time_p99_low$"):
            p99 = str(column).removesuffix("_low")
            record = self.trials.record(str(column))
            low, high = runs.reindex(columns=[column, f"{p99}_high"]).mean()
            if low < high:  # false for NaN
                notes.append(
                    f"With {cheapest}, the {metric_label(p99)} is {level(record, low)} to {level(record, high)}, "
                    "depending on the assumed sigma or balancer."
                )
        return notes

    def _sweep_sentences(self) -> list[str]:
        return [length_sentence(self.until_ns), *(self.setup or {}).get("input_sentences", ())]

    def methods(self) -> str:
        """Return a paragraph that describes the experiment for a paper, and cites the data."""
        return backtest_methods(self)

    def _caveats(self, metrics: Sequence[str]) -> list[str]:
        return list((self.setup or {}).get("cautions", ()))

    def manifest(self) -> dict[str, Any]:
        """Return the versions, inputs, variants and seeds that determine the result."""
        return {
            "kind": "backtest",
            "versions": self._versions,
            **(self.setup or {}),
            "names": list(self.names),
            "seeds": self.built_frame["seed"].unique().tolist(),
            "slo_ns": self.slo_ns,
            "until_ns": self.until_ns,
        }

    def write_tables(self, output: OutputFolder) -> list[Path]:
        """Add runs.csv, summary.csv, differences.csv, timeline.csv, manifest.json and result.json to an open folder."""
        frames = {"runs": self.built_frame, "summary": self.summary(), "differences": self.differences()}
        if self.built_timeline is not None:
            frames["timeline"] = self.built_timeline
        return list(self._writer(output, "backtest").write(frames, self.manifest()).values())

    @classmethod
    def from_saved(cls, reader: ResultReader) -> Backtest:
        """Reverse `write_tables`. Use `k8slab.load` instead."""
        saved = reader.manifest
        timeline = reader.frame("timeline") if "timeline" in reader.frame_names else None
        names = tuple(saved["names"])
        setup = without_keys(saved, ["kind", "names", "seeds", "slo_ns", "until_ns"])
        return cls(reader.frame("runs"), names, saved["slo_ns"], saved["until_ns"], setup, timeline=timeline)

    def _report_html(self) -> str:
        """Return the report as self-contained HTML."""
        return render(self)

    def __repr__(self) -> str:
        seeds = self.built_frame["seed"].nunique()
        needed = self.seeds_needed
        note = f", {needed} needed for significance" if seeds < needed else ""
        return f"<Backtest of {', '.join(self.names)}: {counted(seeds, 'seed')}{note}>"
