"""The plots of a replay, and its report as a self-contained HTML file."""

from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from typing import Any, Final

import numpy as np
import pandas as pd
lazy from matplotlib.axes import Axes

from k8slab._collector import infrequent_gc
from k8slab._typography import typeset
from k8slab.analysis import style
from k8slab.analysis.explain.sections import causes_section, longest_section, longest_table
from k8slab.analysis.jobs import job_plots
from k8slab.analysis.jobs.shown_waits import completion_metric, leading_times, waits_again
from k8slab.analysis.kueue.reporter import kueue_sections
from k8slab.analysis.methods.paragraphs import seeds_text
from k8slab.analysis.reports.page import embed_plot, folded, section
from k8slab.analysis.runtime.input_summary import InputRow, inputs_table
from k8slab.analysis.runtime.metric_text import format_metric, metric_label
from k8slab.analysis.runtime.sections import render_sections
from k8slab.analysis.trials.backlog import backlog_note, falls_behind, with_marks
from k8slab.analysis.trials.pairing import DOUBT_MARK, OWN
from k8slab.analysis.trials.question import question_of
from k8slab.analysis.trials.trials import stacked
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.metrics.run_metrics import WORKFLOW_JCT
from k8slab.experiments.jobs.ranking import format_ratio
from k8slab.experiments.result_plots import TrialPlots
from k8slab.experiments.result_report import differences_sections, page, title_names
from k8slab.units import counted, format_duration
lazy from k8slab.experiments.jobs.comparison import QueueComparison

_GANTT_JOBS: Final = 100
_LONGEST_WAITS: Final = 3


class ReplayPlots(TrialPlots):
    """The plots of a replay, available as `result.plot`: `means`, and `cdf`, which is `QueueComparison.cdf`.

    Parameters
    ----------
    result : QueueComparison
        The replay to plot.
    """

    _result: QueueComparison

    def __init__(self, result: QueueComparison) -> None:
        self._result = result
        self.cdf = result.cdf

    def _annotate(self, ax: Axes, metric: str) -> str:
        """If the trace was resampled, add the values of the trace itself and mark the unreliable intervals."""
        if self._result.own_summary is None:
            return ""
        trace_summary = self._result.summary_of_trace(metric)
        rows = np.arange(len(trace_summary))
        ax.scatter(trace_summary[metric], rows - 0.28, s=22, marker="D", color=style.color(1), linewidths=0)
        samples = counted(len(self._result.trials.seeds), "sample")
        doubt = style.caveat(ax, f" {DOUBT_MARK} Unreliable." if self._result.doubts(metric) else "")
        return f"95 % intervals from {samples} (gray). Diamonds: {OWN}.{doubt}"

    def _variant_names(self, metric: str) -> list[str]:
        doubts = self._result.doubts(metric)
        return [f"{queue} {typeset(DOUBT_MARK)}" if queue in doubts else queue for queue in self._result.runs]


@infrequent_gc()
def render(comparison: QueueComparison, about: Mapping[str, Any], remedies: Sequence[dict[str, Any]] = ()) -> str:
    """Return the report as self-contained HTML with embedded plots. The output is deterministic."""
    jobs = next(iter(comparison.runs.values())).built_frames.jobs
    manifest = comparison.manifest()
    source = manifest["parts"][0]["source"] or "a workload"
    seeds = len(comparison.trials.seeds)
    facts = [
        ("jobs", f"{len(jobs):,}"),
        ("tenants", f"{jobs['tenant'].nunique():,}"),
        ("cluster", about["nodes"]),
        *((label, f"{about[key]:,.0f}") for key, label in (("cores", "cores"), ("gpus", "GPUs")) if about.get(key)),
        ("load factor", f"{manifest.get('load_factor', 1):g}"),
        ("warm-up", format_duration(comparison.warmup_ns) if comparison.warmup_ns else "none"),
        ("seeds", f"{seeds:,}"),
    ]
    sections = _result_sections(comparison)
    if comparison.kueue_frames:
        sections += render_sections(kueue_sections(comparison.kueue_frames))
    distributions = _distributions(comparison) if len(jobs) else []
    # The means of a single seed have no intervals, so the distribution of JCT says more.
    shows_distribution = distributions and seeds == 1 and comparison._metrics[0] == completion_metric(comparison.trials)
    lead = distributions.pop(0) if shows_distribution else None
    details = [section("All metrics", table=metric_table(comparison, comparison.trials.metrics))]
    if len(jobs):
        sections += _waits(comparison)
        details += _sections(comparison, distributions)
    sections += [*remedies, *about.get("sections", ())]
    details.append(_inputs(comparison, source, about["inputs"]))
    title = f"{title_names(list(comparison.runs), 'queue policies')} on {source.partition(',')[0]}"
    # The note of the section "Intervals" has the warning about unreliable intervals.
    notices = [notice for notice in comparison.notices if notice.code != "unreliable-interval"]
    return page(comparison, title, lead, facts, [*sections, *folded(details)], notices, overview_call="plot.cdf()")


def _result_sections(comparison: QueueComparison) -> list[dict[str, Any]]:
    """Return the tables of metrics and differences. A resampled trace also gets a ranking and intervals."""
    names = list(dict.fromkeys(["jobs_completed", *comparison.main_metrics, *comparison._table_metrics()]))
    text = _metrics_text(comparison) + backlog_note(falls_behind(comparison.trials, *names))
    sections = [section("Metrics", text, table=metric_table(comparison, names))]
    if comparison.trials.blocks:
        shown = leading_times(comparison.trials, "wait_p50")
        legend = f"Means over the samples, with 95 % confidence intervals. {comparison._table_note(shown)}"
        ranking = [_ranking(comparison)] if len(comparison.runs) > 1 else []
        sections = [*ranking, *sections, section("Intervals", legend, table=comparison._printed_table(shown))]
    return sections + differences_sections(comparison, names[1:])


def _metrics_text(comparison: QueueComparison) -> str:
    text = (
        "A job that a time limit cuts off counts with its earliest possible start and end. Jain's index is 1 if all "
        "tenants are equal."
    )
    if "workflow" in comparison.built_jobs:
        text += " Only the workflow metrics cover whole workflows. All others count each task."
    if waits_again(comparison.built_frame):
        text += " Only the total wait includes the time for which jobs were suspended or requeued."
    if len(comparison.trials.seeds) > 1:
        text += " Values are means over the seeds. Distributions, schedules and shares show the first seed."
    if comparison.trials.blocks:
        text += " Each seed drew one sample of the trace."
    return text


def _ranking(comparison: QueueComparison) -> dict[str, Any]:
    baseline = question_of(comparison).baseline or next(iter(comparison.runs))
    text = (
        f"Each queue against {baseline}. An order can stand although the size of the difference is "
        "uncertain, because a busy sample lengthens the waits of both queues."
    )
    rows = [
        [
            rank.queue,
            comparison.heading(metric),
            f"{rank.lower:,} of {rank.samples:,}",
            format_ratio(rank.ratio),
            format_ratio(rank.own_ratio),
            f"in doubt ({rank.doubt})" if rank.doubt else "stands",
        ]
        for metric in question_of(comparison).metrics or leading_times(comparison.trials)
        for rank in comparison.ranking(metric=metric).itertuples()
    ]
    columns = ["queue", "metric", "lower in samples", "ratio", f"ratio, {OWN}", "order"]
    return section("Ranking", text, table=pd.DataFrame(rows, columns=columns))


def _inputs(comparison: QueueComparison, source: str, settings: Iterable[InputRow]) -> dict[str, Any]:
    rows = [{"kind": "" if number else "trace", "text": line} for number, line in enumerate(source.splitlines())]
    rows += [row for row in settings if row["setting"] != "seed"]
    rows.append({"kind": "seeds", "text": seeds_text(comparison.trials.seeds)})
    return section("Inputs and settings", table=inputs_table(rows), plain=True)


def metric_table(comparison: QueueComparison, metrics: Iterable[str]) -> pd.DataFrame:
    """Return one row per metric: its label, and its mean under each queue policy as text."""
    first = next(iter(comparison.metrics.values()))
    label = (lambda name: comparison.trials.record(name).label) if WORKFLOW_JCT in first else metric_label
    rows = []
    for name in filter(first.__contains__, metrics):
        cells = [format_metric(mean, first[name][1]) for mean in comparison.built_summary[name]]
        rows.append([label(name), *with_marks(cells, falls_behind(comparison.trials, name))])
    return pd.DataFrame(rows, columns=["metric", *comparison.metrics])


def _waits(comparison: QueueComparison) -> list[dict[str, Any]]:
    """Return the causes of waiting, unless no job waited or they were not saved."""
    tables = {name: run.wait_tables for name, run in comparison.runs.items() if run.wait_tables is not None}
    if not any(len(causes) for causes, _ in tables.values()):
        return []
    scope = " The table covers the first seed."
    parts = {
        name: longest_table(longest, comparison.runs[name].wait_evidence, "job").head(_LONGEST_WAITS)
        for name, (_, longest) in tables.items()
    }
    return [
        causes_section({name: causes for name, (causes, _) in tables.items()}, "job", scope),
        longest_section(stacked(parts)),
    ]


def _distributions(comparison: QueueComparison) -> list[dict[str, str]]:
    """Return the plots of distributions, starting with that of the leading completion time."""

    def draw(metric: str, ax: Axes) -> None:
        comparison.cdf(metric, ax=ax)

    wait = "total_wait" if waits_again(comparison.built_frame) else "wait"
    labels = {"jct": "job completion time", wait: "wait time", "bounded_slowdown": "bounded slowdown"}
    if completion_metric(comparison.trials) != "jct_mean":
        labels = {job_plots.WORKFLOW_CDF: "workflow completion time", **labels}
    return [embed_plot(partial(draw, name), 3.4, f"Distribution of {label}") for name, label in labels.items()]


def _sections(comparison: QueueComparison, distributions: list[dict[str, str]]) -> list[dict[str, Any]]:
    runs = comparison.runs
    column = "total_wait_s" if waits_again(comparison.built_frame) else "wait_s"
    waits = next(iter(runs.values())).built_frames.jobs[column].fillna(0).to_numpy()
    # The Gantt charts show the consecutive jobs with the longest total wait. The convolution is a moving sum.
    first = int(np.convolve(waits, np.ones(min(_GANTT_JOBS, len(waits))), "valid").argmax())
    shown_jobs = slice(first, first + _GANTT_JOBS)
    ends_s = [
        run.built_frames.jobs["end_s"].iloc[shown_jobs].fillna(run.until_ns / SECOND_NS).max() for run in runs.values()
    ]
    until_s = float(max(ends_s)) + 1  # jobs may end when they are submitted
    charts = [
        embed_plot(partial(job_plots.gantt, run, first, _GANTT_JOBS, until=until_s), 4.2, f"Gantt chart under {name}")
        for name, run in runs.items()
    ]
    shares = [
        embed_plot(partial(job_plots.shares, run), 3.4, f"Tenant shares under {queue}") for queue, run in runs.items()
    ]
    distributions_text = (
        "A job's completion time (JCT) runs from its submission to its end. Its bounded slowdown is "
        "its JCT divided by its run time, which counts as at least 10 s."
    )
    schedules_text = (
        f"The {counted(min(_GANTT_JOBS, len(waits)), 'consecutive job')} with the longest total wait "
        f"under {next(iter(runs))}. Each bar runs from a job's submission to its end, and is gray while it waits."
    )
    shares_text = "A tenant's dominant share is the largest fraction of any resource that its running jobs hold."
    return [
        section("Distributions", distributions_text, figures=distributions),
        section("Schedules", schedules_text, figures=charts),
        section("Tenant shares", shares_text, figures=shares),
    ]
