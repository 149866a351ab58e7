"""What `k8slab replay` prints."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from rich.console import Console

from k8slab.cli.console import plain, print_json, print_table, show_answer
from k8slab.cli.remedies import print_remedies, remedies_document
from k8slab.cli.simulate import parse_time
lazy from k8slab.analysis.jobs.shown_waits import completion_metric, with_total_wait
lazy from k8slab.analysis.kueue.reporter import queue_tables
lazy from k8slab.analysis.trials.guardrails import with_guardrails
lazy from k8slab.analysis.trials.question import question_of
lazy from k8slab.analysis.trials.table import question_table
lazy from k8slab.experiments.explain.remedies.result import Remedies
lazy from k8slab.experiments.jobs.comparison import QueueComparison
lazy from k8slab.experiments.jobs.report import metric_table

_INTERVAL_METRICS: Final = ("jct_mean", "wait_mean", "wait_p50")
_SHOWN_METRICS: Final = (
    "workflows_completed", "workflow_jct_mean", "workflow_jct_p95", "jobs_completed", "jobs_unfinished", "wait_mean",
    "wait_p95", "jct_mean", "jct_p95", "bounded_slowdown_mean", "makespan",
)  # fmt: skip


def explain_jobs(comparison: QueueComparison, questions: Sequence[str], *, only_kueue: bool) -> list[str]:
    """Answer each question of the form JOB[@TIME] for each queue, or only for the queues that have Kueue."""
    runs = {name: run for name, run in comparison.runs.items() if run.simulation.kueue is not None or not only_kueue}
    explanations = []
    for question in questions:
        job, _, time = question.partition("@")
        at = parse_time(time) if time else None
        explanations += [f"{name}: {run.explain_job(job, at)}" for name, run in runs.items()]
    return explanations


def print_replay_json(
    comparison: QueueComparison,
    explanations: list[str],
    remedies: Remedies | None,
    files: Mapping[str, Path],
    *,
    is_resampled: bool,
) -> None:
    """Print the result as one JSON document."""
    document: dict[str, Any] = {
        "answer": comparison.answer(),
        "summary": comparison.summary,
        "differences": comparison.differences(),
    }
    if is_resampled:
        document["ranking"] = comparison.ranking()
    by_queue = comparison.kueue_frames.get("kueue_queues")
    if by_queue is not None:
        document["kueue_queues"] = by_queue
    if explanations:
        document["explanations"] = explanations
    print_json(**document, **remedies_document(remedies), files=files)


def print_replay_tables(comparison: QueueComparison, credit: str, *, is_resampled: bool) -> None:
    """Print the trace's credit, the metrics of each queue, Kueue's queues and the confidence intervals."""
    Console().print(plain(f"{credit}\n"))
    metrics = [name for name in with_total_wait(_SHOWN_METRICS, comparison.frame) if name in comparison.frame]
    if any(comparison.frame["job_preemptions"]):
        metrics += ["job_preemptions", "overhead_mean"]
    utilization = [name for name in comparison.main_metrics if name.endswith("_utilization")]
    metrics += ["deadline_misses", *utilization, "jain_slowdown"]
    print_table(metric_table(comparison, with_guardrails(comparison.trials, metrics)))
    by_queue = comparison.kueue_frames.get("kueue_queues")
    if by_queue is not None:
        for table in filter(len, queue_tables(by_queue)):
            print()
            print_table(table, text_columns=2)
    if is_resampled:
        print()
        shown = dict.fromkeys([completion_metric(comparison.trials), *_INTERVAL_METRICS])
        print_table(comparison._printed_table(with_total_wait(shown, comparison.frame)))
        legend = "95 % confidence intervals are in parentheses, and (*) marks unreliable ones."
        Console().print(plain(f"{legend} The report has paired differences."))
    if question_of(comparison):
        print()
        print_table(question_table(comparison._study(), []))


def print_replay_answer(comparison: QueueComparison, explanations: Sequence[str], remedies: Remedies | None) -> None:
    """Print the explanations, the tested remedies and the answer."""
    for text in explanations:
        Console().print(plain(f"\n{text}"))
    print_remedies(remedies)
    show_answer(comparison.answer())
