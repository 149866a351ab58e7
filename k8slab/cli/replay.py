"""The `k8slab replay` command."""

from functools import partial
from pathlib import Path
from typing import Annotated, Any

import typer

from k8slab.cli.column_options import UsageTableOptions
from k8slab.cli.console import report_spinner, show_paths
from k8slab.cli.loading import importing
from k8slab.cli.option_groups import with_option_groups
from k8slab.cli.output.early_answer import EarlyAnswer
from k8slab.cli.output.replay_output import explain_jobs, print_replay_answer, print_replay_json, print_replay_tables
from k8slab.cli.output.results import (
    REPLAY_FILES,
    REPORT,
    explorer_files,
    partial_result_saved,
    report_files,
    result_folder,
    saved_on_interrupt,
    write_explorer,
)
from k8slab.cli.remedies import remedy_files, write_remedies
from k8slab.cli.replay_options import (
    KueueOptions,
    NodeOptions,
    NodeTableOptions,
    ProgressOptions,
    ReplayOptions,
    RunOptions,
    TraceOptions,
)
from k8slab.cli.suite import SuiteOption, suite_command
from k8slab.cli.usage_option import read_usage_option
from k8slab.errors import Interrupted, UnknownName
lazy from k8slab.analysis.kueue.reporter import KUEUE_FRAMES
lazy from k8slab.application.jobs.queue_policy import load_queue
lazy from k8slab.datasets import Trace
lazy from k8slab.datasets.inputs import read_cluster
lazy from k8slab.experiments.explain.remedies.result import Remedies
lazy from k8slab.experiments.jobs.comparison import QueueComparison
lazy from k8slab.experiments.jobs.replay import replay
lazy from k8slab.policies.python_file import load_policy
lazy from k8slab.simulation.jobs.speed_file import load_speed


@with_option_groups
def replay_command(
    context: typer.Context,
    *,
    trace: Annotated[
        Path | None,
        typer.Argument(metavar="TRACE", help="A job trace, or - for stdin. Default: a generated example."),
    ] = None,
    options: ReplayOptions,
    nodes: NodeOptions,
    runs: RunOptions,
    quotas: KueueOptions,
    progress: ProgressOptions,
    reading: TraceOptions,
    suite: SuiteOption = None,
    node_table: NodeTableOptions,
    usage_table: UsageTableOptions,
) -> None:
    """Replay a job trace, and compare queue policies by wait and completion time.

    A job with several pods is a gang: all of them start together. Without
    --cluster, an SWF log runs on one pool of its MaxProcs processors, with no
    other limit and no latency.

    [bold]Examples[/bold]

      k8slab replay
      k8slab replay log.swf.gz --queue easy --queue fcfs --out results
      k8slab replay log.swf --cluster nodes.csv --policy best-fit -q easy
      k8slab replay --suite queues-v2 -q mine.py:queue -q easy -q sjf
      k8slab replay log.swf -q fcfs --remedies
      k8slab replay log.swf -q drf --weight user-3=2 --load-factor 1.5
      k8slab replay sacct.txt --gpus 64 --resample 20 --block 7d
      k8slab replay jobs.csv --kueue today.yaml --kueue lending.yaml
      k8slab replay jobs.csv --gpus 64 -q srtf -q tiresias --restart-cost 30s
      k8slab replay jobs.csv --column submit=t0 --unit submit=ms
      k8slab replay tasks.csv --column job=task_id --column workflow=job_id

    [bold]Output files[/bold]

      report.html       the comparison, a self-contained page
      explorer.html     the jobs over time under each queue, with --explore
      jobs.csv          one row per queue and job, for the first seed
      workflows.csv     the same for workflows, with --column workflow=HEADING
      runs.csv          one row of metrics per queue and seed
      summary.csv       the means of each queue
      differences.csv   paired differences from the baseline
      remedies.csv      tested changes and the wait they remove, with --remedies
      kueue_*.csv       with --kueue: queues, jobs, events and quota usage
      manifest.json     versions, inputs and settings
      result.json       format version and checksums, for k8slab.load()

    [bold]Exit status[/bold]

      0   success, even if some jobs could not start
      2   an error, or Ctrl-C; the finished queues and tested remedies are saved
    """
    if suite is not None:
        return _replay_suite(context, options)
    with importing():
        _ = KUEUE_FRAMES, read_cluster, replay, load_policy, load_speed

    later_files = remedy_files(options.remedies, options.max_runs)
    arguments = runs.arguments(options.workers) | options.arguments(has_kueue=bool(quotas.kueue))
    arguments["kueue"] = quotas.configurations()
    arguments |= progress.arguments()
    jobs = reading.read(trace, runs.seed or 0)
    arguments["usage"] = read_usage_option(options.usage, trace, **usage_table.mapping())
    arguments |= nodes.arguments(node_table)
    later_files += explorer_files(options.explore)
    _run(jobs, arguments, options, later_files)


def _run(jobs: Trace, arguments: dict[str, Any], options: ReplayOptions, later_files: list[str]) -> None:
    """Replay with these arguments, and save and print the result. `later_files` are the remedies and the explorer."""
    has_kueue = bool(arguments["kueue"])
    kueue_files = [f"{name}.csv" for name in KUEUE_FRAMES] if has_kueue else []
    explain = partial(explain_jobs, questions=options.explain or [], only_kueue=has_kueue)

    def print_answer(comparison: QueueComparison, tested: Remedies | None) -> None:
        explanations = explain(comparison)
        print_replay_tables(comparison, jobs.card.credit, is_resampled=arguments["resample"])
        print_replay_answer(comparison, explanations, tested)

    with (
        EarlyAnswer(as_json=options.as_json) as early,
        result_folder(options.out, [*REPLAY_FILES, *kueue_files, *later_files], no_report=options.no_report) as output,
    ):
        with partial_result_saved(output, "the tables of the finished queues", (Interrupted, UnknownName)):
            comparison = replay(jobs, **arguments)
        files = comparison.write_tables(output)
        with saved_on_interrupt(output, "the tables", [*later_files, *report_files(options.no_report)]):
            tested = None
            if options.remedies:
                tested = write_remedies(comparison, output, files, options.max_runs, options.workers)
            early.show(print_answer, comparison, tested)
            with report_spinner():
                if not options.no_report:
                    files["report"] = output.write_text(REPORT, comparison._report_html(tested))
                if options.explore:
                    files["explorer"] = write_explorer(output, comparison.explore())
    if options.as_json:
        print_replay_json(comparison, explain(comparison), tested, files, is_resampled=arguments["resample"])
    else:
        show_paths(files.get("report"), files.get("explorer"))


def _replay_suite(context: typer.Context, options: ReplayOptions) -> None:
    with importing():
        _ = load_queue, replay

    queue_of_text = {text: load_queue(text) for text in options.queue or ()}
    queues = list(queue_of_text.values()) or None
    run = partial(replay, queues=queues, baseline=options.baseline_name(), workers=options.workers)
    suite_command(context, ["queue", "baseline"], {queue.name: text for text, queue in queue_of_text.items()}, run)
