"""The sentences that answer a replay: the mean job completion times, and the caveats that apply to them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from k8slab.analysis.jobs.shown_waits import mean_wait, with_total_wait
from k8slab.analysis.jobs.small_pool import is_pool_too_small
from k8slab.analysis.methods import paragraph
from k8slab.analysis.overcommit import reporter as overcommit
from k8slab.analysis.runtime.metric_text import format_metric
from k8slab.analysis.trials.text import omission_sentences
from k8slab.experiments.jobs.doubts import Doubt
from k8slab.units import counted, joined

if TYPE_CHECKING:
    import pandas as pd

    from k8slab.experiments.jobs.comparison import QueueComparison

WARNED_METRICS: Final = ("jct_mean", "wait_mean", "bounded_slowdown_mean")
_EQUAL_SEEDS: Final = (
    "The seeds gave equal runs, so there are no intervals. For intervals from one trace, use resample=20 or "
    "--resample 20."
)
_SMALL_POOL: Final = "Nearly all of that time is waiting, and the pool may be too small: its size is an assumption."


def answer(result: QueueComparison) -> str:
    """Give the mean JCT of each queue, lowest first. A queue that lacks the value of a run comes last."""
    trials = result.trials
    rows = result.summary.assign(_unranked=~trials.omissions("jct_mean").ranked)
    rows = rows.sort_values(["_unranked", "jct_mean"], kind="stable")
    if not rows["jobs_completed"].any():
        return f"None of the {counted(int(rows['jobs_submitted'].max()), 'job')} completed."
    text = _completion_times(result, rows)
    if set(overcommit.METRICS) <= set(result.frame):
        text += overcommit.summary(result.frame[list(overcommit.METRICS)].max().to_dict(), "up to ")
    return paragraph(
        text,
        *omission_sentences(trials, "jct_mean", list(result.metrics).__getitem__, "the completion time"),
        _trace_itself(result, rows),
        _unreliable(result),
        _SMALL_POOL if is_pool_too_small(result.notices, result.summary) else "",
        _EQUAL_SEEDS if len(trials.seeds) > 1 and trials.seed_independent.all() else "",
    )


def _completion_times(result: QueueComparison, rows: pd.DataFrame) -> str:
    means, seeds = _by_queue(rows, "jct_mean"), len(result.trials.seeds)
    total = counted(int(rows["jobs_submitted"].max()), "job")
    if result.trials.blocks:
        means += f", over {counted(seeds, 'sample')} of the trace"
        total = f"about {total}"
    elif seeds > 1:
        means += f", over {seeds:,} seeds"
    fewest, most = int(result.frame["jobs_unfinished"].min()), int(result.frame["jobs_unfinished"].max())
    if not most:
        return f"The mean job completion time of {total} was {means}."
    unfinished = f"{most:,}" if fewest == most else f"{fewest:,} to {most:,}"
    return f"The mean job completion time was {means}. It leaves out {unfinished} of {total} that did not complete."


def _trace_itself(result: QueueComparison, rows: pd.DataFrame) -> str:
    """Give the results of the trace itself if they contradict those of the samples."""
    if result.own_summary is None:
        return ""
    own, wait = result.own_summary.loc[rows.index], mean_wait(result.frame)
    if Doubt.DISAGREEMENT in result.doubts("jct_mean").values() or not own["jct_mean"].is_monotonic_increasing:
        return f"On the trace itself, it was {_by_queue(own, 'jct_mean')}."
    disagrees = rows["queue"].map(result.doubts(wait)) == Doubt.DISAGREEMENT
    if disagrees.any():
        own_waits, sampled = _by_queue(own[disagrees], wait), _by_queue(rows[disagrees], wait)
        return f"On the trace itself, the mean wait was {own_waits}; in the samples, {sampled}."
    return "The trace itself gives the same order." if len(rows) > 1 else ""


def _unreliable(result: QueueComparison) -> str:
    """Name the queues with unreliable intervals. The warning and the tables give the reasons and the remedy."""
    if result.own_summary is None:
        return result.caution()
    doubts = [result.doubts(metric) for metric in with_total_wait(WARNED_METRICS, result.frame)]
    queues = [queue for queue in result.metrics if any(queue in found for found in doubts)]
    return f"Some intervals are unreliable under {joined(queues)}." if queues else ""


def _by_queue(summary: pd.DataFrame, metric: str) -> str:
    times = summary[["queue", metric]].to_numpy()
    return ", ".join(f"{format_metric(seconds, 's')} under {queue}" for queue, seconds in times)
