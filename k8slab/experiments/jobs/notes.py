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
from k8slab.analysis.trials.amounts import change, level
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

    An order can stand although the size of the difference is unclear. The ranking then replaces the finding, which
    would deny that order.
    """
    ranks = _ranks(result, contrast.metric)
    unequal = [rank for rank in ranks if rank.lower or rank.higher]
    if not unequal:
        return finding
    if contrast.direction == HIGHER:
        ranks.reverse()
    sentences = [_sample_counts(contrast, ranks), _order_doubts(ranks)]
    standing = [contrast.names.index(rank.queue) for rank in unequal if not rank.doubt]
    if all(map(contrast.is_distinguishable, standing)):
        return finding._replace(sentences=[*finding.sentences, *sentences]) if is_asked else finding
    favored = []
    for variant in contrast.others:
        favored += contrast.better_sides(variant, contrast.means[variant], contrast.means[contrast.baselines[variant]])
    baseline = f"With {contrast.baseline}, it is {contrast.level(contrast.means[contrast.baselines[0]])}."
    return Finding([sentences[0], baseline, sentences[1]], favored, is_firm=bool(standing))


def _ranks(result: QueueComparison, metric: str) -> list[Rank]:
    """Return the rows of the ranking. Only samples of the trace give one."""
    if not result.trials.blocks:
        return []
    return [Rank(*row) for row in result.ranking(metric=metric).itertuples(index=False) if row.samples]


def _sample_counts(contrast: Contrast, ranks: list[Rank]) -> str:
    """Say in how many samples each queue is below or above the baseline, and by how much on average."""
    ties = [rank.queue for rank in ranks if not rank.lower and not rank.higher]
    first, *others = (rank for rank in ranks if rank.queue not in ties)
    side, count = _usual_side(first)
    claim = f"{contrast.record.subject} is {side} with {first.queue} than with {first.baseline}"
    share = f"{count:,} of {counted(first.samples, 'sample')}"
    sentences = [sentence(f"{claim} in {share}, {_average_gap(contrast, first)} on average")]
    clauses = []
    for rank in others:
        side, count = _usual_side(rank)
        clauses.append(f"{side} with {rank.queue} in {counted(count, 'sample')} ({_average_gap(contrast, rank)})")
    if clauses:
        sentences.append(f"It is {joined(clauses)}.")
    if ties:
        sentences.append(f"In every sample, {joined(ties)} tied with {first.baseline}.")
    return " ".join(sentences)


def _usual_side(rank: Rank) -> tuple[str, int]:
    """Return whether a queue is lower or higher than the baseline in more samples, and the number of these."""
    is_lower = rank.ratio < 1 if rank.lower == rank.higher else rank.lower > rank.higher
    return (LOWER, rank.lower) if is_lower else (HIGHER, rank.higher)


def _average_gap(contrast: Contrast, rank: Rank) -> str:
    """Give the size of a queue's mean difference, and its direction if most samples have the other one."""
    variant = contrast.names.index(rank.queue)
    value, reference = contrast.shared_means([variant, contrast.names.index(rank.baseline)]).tolist()
    size = change(contrast.record, value - reference, contrast.percent_base(variant, reference))
    side = LOWER if value < reference else HIGHER
    usual_side, _ = _usual_side(rank)
    if side != usual_side:
        return f"but {size} {side}"
    return size if size.endswith("-fold") else f"by {size}"


def _order_doubts(ranks: list[Rank]) -> str:
    """Name the queues whose order is in doubt. Another note says if nothing was checked against the trace."""
    clauses = []
    for doubt, reason in _ORDER_DOUBTS.items():
        if queues := [rank.queue for rank in ranks if rank.doubt == doubt]:
            clauses.append(f"for {joined(queues)} ({reason})")
    if clauses:
        return f"The ranking is in doubt {joined(clauses)}."
    if ranks and not any(rank.doubt for rank in ranks):
        return "The trace itself gives the same order."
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
