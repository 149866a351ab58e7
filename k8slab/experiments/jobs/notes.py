"""What a replay adds to the text of an experiment: the ranking of its samples, and notes on its jobs.

With `resample`, each seed runs on a *sample* that is drawn from the blocks of the trace, and `trials.blocks` is set.
The queues are then also run on the trace itself, and `own_summary` has these results to check the samples against.
"""

from collections.abc import Sequence
from typing import Final

import numpy as np

from k8slab.analysis.jobs.shown_waits import completion_metric, mean_wait, omitted_wait_sentence
from k8slab.analysis.methods.paragraphs import paragraph
from k8slab.analysis.overcommit import reporter as overcommit
from k8slab.analysis.trials.amounts import level
from k8slab.analysis.trials.findings import Finding, sentence
from k8slab.domain.metrics.directions import HIGHER, LOWER
from k8slab.domain.metrics.run_metrics import STRANDED, WORKFLOW_JCT
from k8slab.experiments.jobs.doubts import Doubt
from k8slab.experiments.jobs.ranking import OrderDoubt, Rank
from k8slab.units import counted, joined
lazy from k8slab.analysis.trials.contrast import Contrast
lazy from k8slab.experiments.jobs.comparison import QueueComparison

_EQUAL_SEEDS: Final = (
    "The seeds gave equal runs, so there are no intervals. For intervals from one trace, use resample=20 or "
    "--resample 20."
)
_ORDER_DOUBTS: Final[dict[str, str]] = {
    OrderDoubt.SPREAD: "the samples vary too much",
    OrderDoubt.DISAGREEMENT: "the trace itself disagrees",
    OrderDoubt.OMISSIONS: "other jobs completed",
}


def scope(result: QueueComparison) -> str:
    """Count the jobs or the workflows."""
    runs = result.built_frame
    count = int(runs["jobs_submitted"].max())
    noun = "task" if result.trials.column(WORKFLOW_JCT) else "job"
    if completion_metric(result.trials) != "jct_mean":
        completed, unfinished = (result.trials.column(f"workflows_{status}") for status in ("completed", "unfinished"))
        count = int((runs[completed] + runs[unfinished]).max())
        noun = "workflow"
    return f"for {'up to ' if result.trials.blocks else ''}{counted(count, noun)}"


def replay_notes(result: QueueComparison, metrics: Sequence[str]) -> list[str]:
    """Return what limits a text about these metrics."""
    runs = result.built_frame
    trials = result.trials
    harm = ""
    if set(overcommit.METRICS) <= set(runs).difference(metrics):
        harm = overcommit.summary(runs[list(overcommit.METRICS)].max().to_dict(), "up to ").strip()
    lacks_workflows = (
        trials.column(WORKFLOW_JCT) and completion_metric(result.trials) == "jct_mean" and result.warmup_ns
    )
    checked = list(dict.fromkeys([*metrics, mean_wait(runs)]))
    return [
        "No workflow began after the warm-up, so the metrics count single tasks." if lacks_workflows else "",
        _unfinished(result),
        harm,
        omitted_wait_sentence(metrics, runs),
        _trace_itself(result, checked),
        result.caution(checked),
        _EQUAL_SEEDS if len(trials.seeds) > 1 and trials.seed_independent.all() else "",
    ]


def _unfinished(result: QueueComparison) -> str:
    runs = result.built_frame
    counts = runs["jobs_unfinished"]
    # Another note counts the unfinished workflows.
    if not counts.any() or completion_metric(result.trials) != "jct_mean":
        return ""
    fewest = "Up to " if counts.min() < counts.max() else ""
    too_large = runs.get("jobs_too_large", 0)
    may_be_cut_off = STRANDED not in runs and (counts > too_large).any()
    return paragraph(
        f"{fewest}{counted(int(counts.max()), 'job')} did not complete.",
        "The times leave out a job that is too large for the cluster." if np.any(too_large) else "",
        "A job that a time limit cut off counts with its earliest possible end." if may_be_cut_off else "",
    )


def with_ranking(result: QueueComparison, contrast: Contrast, finding: Finding, *, is_asked: bool) -> Finding:
    """Add the ranking of the samples to the finding about a metric, if that metric is stated or comes first.

    An order can stand although the size of the difference is unclear. The ranking then replaces a finding that would
    deny that order.
    """
    ranks = _ranks(result, contrast.metric)
    unequal = [rank for rank in ranks if rank.lower or rank.higher]
    if not unequal:
        return finding
    if contrast.direction == HIGHER:
        unequal.reverse()
    standing = [rank for rank in unequal if not rank.doubt]
    unproven = [rank for rank in standing if not contrast.is_distinguishable(contrast.names.index(rank.queue))]
    doubts = _order_doubts(contrast, ranks)
    if finding.is_tie and unproven:
        favored = contrast.better_sides(contrast.names.index(unproven[0].queue))
        return Finding([_sample_count(contrast, unproven[0], has_means=True)], favored, notes=[doubts])
    if not is_asked:
        return finding
    quoted = [rank for rank in unequal if contrast.names.index(rank.queue) in finding.quoted]
    counts = [_sample_count(contrast, rank, has_means=False) for rank in quoted[:1]]
    return finding._replace(notes=[*finding.notes, paragraph(*counts, doubts)])


def _ranks(result: QueueComparison, metric: str) -> list[Rank]:
    """Return the rows of the ranking. Only samples of the trace give one."""
    if not result.trials.blocks:
        return []
    return [Rank(*row) for row in result.ranking(metric=metric).itertuples(index=False) if row.samples]


def _sample_count(contrast: Contrast, rank: Rank, *, has_means: bool) -> str:
    """Say in how many samples a queue is on its usual side of the baseline."""
    is_lower = rank.ratio < 1 if rank.lower == rank.higher else rank.lower > rank.higher
    side, count = (LOWER, rank.lower) if is_lower else (HIGHER, rank.higher)
    claim = f"{contrast.record.subject} is {side} with {rank.queue} than with {rank.baseline}"
    claim += f" in {count:,} of {counted(rank.samples, 'sample')}"
    if has_means:
        means = contrast.shared_means([contrast.names.index(rank.queue), contrast.names.index(rank.baseline)])
        claim += f": {contrast.level(means[0])} against {contrast.level(means[1])} on average"
    return sentence(claim)


def _order_doubts(contrast: Contrast, ranks: list[Rank]) -> str:
    """Name the queues whose order is in doubt. Another note says if nothing was checked against the trace."""
    clauses = []
    for doubt, reason in _ORDER_DOUBTS.items():
        if queues := [rank.queue for rank in ranks if rank.doubt == doubt]:
            clauses.append(f"for {joined(queues)} ({reason})")
    if clauses:
        return f"The ranking by {contrast.record.subject} is in doubt {joined(clauses)}."
    if not any(rank.doubt for rank in ranks):
        return f"The trace itself gives the same order in {contrast.record.subject}."
    return ""


def _trace_itself(result: QueueComparison, metrics: Sequence[str]) -> str:
    """Give the first result of the trace itself that contradicts the samples."""
    for metric in metrics:
        for queue, doubt in result.doubts(metric).items():
            if doubt is Doubt.DISAGREEMENT:
                record = result.trials.record(metric)
                row = list(result.runs).index(queue)
                own = level(record, result.summary_of_trace(metric)[metric][row])
                sampled = level(record, result.trials.used_means(metric)[row])
                return f"On the trace itself, {record.subject} is {own} with {queue}, not {sampled}."
    return ""
