"""The `k8slab replay` command."""

from functools import partial
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from k8slab.cli.column_options import (
    ClusterColumns,
    ClusterUnits,
    UsageColumns,
    UsageRows,
    UsageUnits,
    read_mapping,
    read_pairs,
)
from k8slab.cli.console import report_spinner
from k8slab.cli.loading import importing
from k8slab.cli.options import (
    QUEUE_NAMES,
    BetterOption,
    ExploreOption,
    JsonOption,
    MetricOption,
    NoReportOption,
    OutFolder,
    PolicyOption,
    WorkersOption,
    seed_option,
    seed_range,
    seeds_option,
)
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
from k8slab.cli.remedies import (
    MaxRunsOption,
    RemediesOption,
    remedy_files,
    write_remedies,
)
from k8slab.cli.simulate import parse_time
from k8slab.cli.suite import SuiteOption, suite_command
from k8slab.cli.usage_option import UsageOption, read_usage_option
from k8slab.errors import InputError, Interrupted, UnknownName
lazy from k8slab.analysis.kueue.reporter import KUEUE_FRAMES
lazy from k8slab.application.jobs.progress import Checkpoints
lazy from k8slab.application.jobs.queue_policy import QueuePolicy, load_queue
lazy from k8slab.datasets import Cluster, Trace, example_trace, load_trace
lazy from k8slab.datasets.inputs import read_cluster, with_mapped_tables
lazy from k8slab.experiments.jobs.replay import DEFAULT_QUEUES, replay
lazy from k8slab.policies.python_file import load_policy
lazy from k8slab.simulation.jobs.speed_file import load_speed
lazy from k8slab.simulation.kueue.settings import Kueue

_NODES_PANEL: Final = "Nodes"
_RUNS_PANEL: Final = "Runs and intervals"
_KUEUE_PANEL: Final = "Kueue"
_PROGRESS_PANEL: Final = "Progress of jobs"
_TRACE_PANEL: Final = "Reading the trace"


def replay_command(
    context: typer.Context,
    trace: Annotated[
        Path | None,
        typer.Argument(metavar="TRACE", help="A job trace, or - for stdin. Default: a generated example."),
    ] = None,
    cluster: Annotated[
        list[Path] | None,
        typer.Option(
            "--cluster",
            metavar="FILE",
            rich_help_panel=_NODES_PANEL,
            help="The nodes: a table or the output of kubectl get nodes. Default: one pool of processors and GPUs.",
        ),
    ] = None,
    gpus: Annotated[
        int | None,
        typer.Option(
            "--gpus",
            metavar="N",
            rich_help_panel=_NODES_PANEL,
            min=1,
            help="The GPUs of the pool. Default: the most that the trace used at once.",
        ),
    ] = None,
    processors: Annotated[
        int | None,
        typer.Option(
            "--processors",
            "--cpus",
            metavar="N",
            rich_help_panel=_NODES_PANEL,
            min=1,
            help="The processors of the pool. Default: as the trace states, else no limit with --gpus, else the most "
            "that the trace used at once.",
        ),
    ] = None,
    queue: Annotated[
        list[str] | None,
        typer.Option(
            "--queue",
            "-q",
            metavar="NAME",
            help=f"{QUEUE_NAMES}. Also tiresias:1h,10h with thresholds, or "
            "FILE.py:NAME for your own. Can be repeated. Default: fcfs and easy.",
        ),
    ] = None,
    policy: PolicyOption = "kube-default",
    out: OutFolder = Path("replay"),
    load_factor: Annotated[
        float,
        typer.Option(
            "--load-factor",
            metavar="X",
            rich_help_panel=_RUNS_PANEL,
            help="Divide the submit times by X; 2 doubles the load.",
        ),
    ] = 1.0,
    warmup: Annotated[
        str,
        typer.Option(
            "--warmup",
            metavar="TIME",
            rich_help_panel=_RUNS_PANEL,
            help="Leave earlier submissions out of the metrics, such as 1d.",
        ),
    ] = "0",
    until: Annotated[
        str,
        typer.Option(
            "--until", metavar="TIME", rich_help_panel=_RUNS_PANEL, help="Stop at this simulated time, such as 30d."
        ),
    ] = "completion",
    weight: Annotated[
        list[str] | None,
        typer.Option("--weight", metavar="TENANT=X", help="A tenant's weight under drf, by default 1. Repeatable."),
    ] = None,
    seed: Annotated[int, seed_option("Seed of random ties and the example.", panel=_RUNS_PANEL)] = 0,
    seeds: Annotated[int, seeds_option(panel=_RUNS_PANEL)] = 1,
    resample: Annotated[
        int | None,
        typer.Option(
            "--resample",
            metavar="N",
            rich_help_panel=_RUNS_PANEL,
            min=2,
            help="Run each queue on N samples of the trace, such as 20, to get confidence intervals from one trace.",
        ),
    ] = None,
    block: Annotated[
        str | None,
        typer.Option(
            "--block",
            metavar="TIME",
            rich_help_panel=_RUNS_PANEL,
            help="The length of the blocks that --resample draws. Default: 1d.",
        ),
    ] = None,
    workers: WorkersOption = None,
    as_json: JsonOption = False,
    kueue: Annotated[
        list[Path] | None,
        typer.Option(
            "--kueue",
            metavar="FILE",
            rich_help_panel=_KUEUE_PANEL,
            help="Admit jobs by the quotas in these Kueue manifests: a file, a folder or a dump. Repeat it to "
            "compare configurations. Without --cluster, only quota limits.",
        ),
    ] = None,
    local_queue: Annotated[
        list[str] | None,
        typer.Option(
            "--local-queue",
            metavar="TENANT=NAME",
            rich_help_panel=_KUEUE_PANEL,
            help="The LocalQueue of a tenant or of a value in the column queue; '*' stands for the rest. Repeatable. "
            "Default: the LocalQueue of that name, or in that namespace.",
        ),
    ] = None,
    eviction_delay: Annotated[
        str | None,
        typer.Option(
            "--eviction-delay",
            metavar="TIME",
            rich_help_panel=_KUEUE_PANEL,
            help="How long a preempted job keeps its quota and nodes, such as 30s. Default: 0.",
        ),
    ] = None,
    fair_sharing: Annotated[
        bool | None,
        typer.Option(
            "--fair-sharing/--no-fair-sharing",
            rich_help_panel=_KUEUE_PANEL,
            show_default=False,
            help="Default: as the Kueue Configuration among the manifests says, else off.",
        ),
    ] = None,
    explain: Annotated[
        list[str] | None,
        typer.Option(
            "--explain",
            metavar="JOB[@TIME]",
            help="Say why a job waits, by default in its longest wait. Repeatable.",
        ),
    ] = None,
    checkpoint_interval: Annotated[
        str | None,
        typer.Option(
            "--checkpoint-interval",
            metavar="TIME",
            rich_help_panel=_PROGRESS_PANEL,
            help="A preempted job continues from its last checkpoint; with 0 it loses nothing. Default: srtf, srsf and "
            "tiresias suspend a job without loss, and other queues restart it from zero.",
        ),
    ] = None,
    checkpoint_cost: Annotated[
        str | None,
        typer.Option(
            "--checkpoint-cost",
            metavar="TIME",
            rich_help_panel=_PROGRESS_PANEL,
            help="How long a job pauses after each checkpoint interval to write the checkpoint. Default: 0.",
        ),
    ] = None,
    restart_cost: Annotated[
        str | None,
        typer.Option(
            "--restart-cost",
            metavar="TIME",
            rich_help_panel=_PROGRESS_PANEL,
            help="How long a job holds its nodes without progress after a restart or resize. Default: 0.",
        ),
    ] = None,
    speed: Annotated[
        list[str] | None,
        typer.Option(
            "--speed",
            metavar="FILE",
            rich_help_panel=_PROGRESS_PANEL,
            help="The speed of jobs: a CSV table with the column speed, or a function as FILE.py:NAME. Repeatable.",
        ),
    ] = None,
    trace_format: Annotated[
        str | None,
        typer.Option(
            "--format",
            metavar="NAME",
            rich_help_panel=_TRACE_PANEL,
            help="swf, batsim, evalys, sacct, slurm-db, wfformat, philly, pollux, tiresias, chronus, shockwave, "
            "helios, acme, alibaba-pai, alibaba-2018, alibaba-dlrm, alibaba-spot, azure-vm, azure-functions, huawei, "
            "google-2011, opendc, opendc-vm, wta, workload (one row per pod) or table (one row per job). "
            "Default: detected.",
        ),
    ] = None,
    column: Annotated[
        list[str] | None,
        typer.Option(
            "--column",
            metavar="FIELD=HEADING",
            rich_help_panel=_TRACE_PANEL,
            help="A column of a CSV or Parquet table, such as submit=t0, or none, as in memory=. Can be repeated.",
        ),
    ] = None,
    unit: Annotated[
        list[str] | None,
        typer.Option(
            "--unit",
            metavar="FIELD=UNIT",
            rich_help_panel=_TRACE_PANEL,
            help="The unit of such a column, such as submit=ms or submit=dmy. Can be repeated.",
        ),
    ] = None,
    drop_negative_times: Annotated[
        bool,
        typer.Option(
            "--drop-negative-times",
            rich_help_panel=_TRACE_PANEL,
            help="Skip the rows from before the start of the trace, instead of stopping at a negative time.",
        ),
    ] = False,
    repair_dependencies: Annotated[
        bool,
        typer.Option(
            "--repair-dependencies",
            rich_help_panel=_TRACE_PANEL,
            help="Ignore the parents that the trace lacks, and skip the jobs in or after a cycle, instead of stopping.",
        ),
    ] = False,
    clean: Annotated[
        bool,
        typer.Option(
            "--clean",
            rich_help_panel=_TRACE_PANEL,
            help="Drop jobs with a run time of 0, and end each job at its estimate at the latest.",
        ),
    ] = False,
    cores_per_pod: Annotated[
        int | None,
        typer.Option(
            "--cores-per-pod",
            metavar="N",
            min=1,
            rich_help_panel=_NODES_PANEL,
            help="The pod size of SWF and Batsim jobs on --cluster. Default: a typical node's free cores, up to 16.",
        ),
    ] = None,
    explore: ExploreOption = False,
    remedies: RemediesOption = False,
    max_runs: MaxRunsOption = None,
    suite: SuiteOption = None,
    metric: MetricOption = None,
    better: BetterOption = None,
    no_report: NoReportOption = False,
    usage: UsageOption = None,
    baseline: Annotated[
        str | None, typer.Option("--baseline", metavar="NAME", help="The reference queue. Default: the first.")
    ] = None,
    cluster_column: ClusterColumns = None,
    cluster_unit: ClusterUnits = None,
    usage_column: UsageColumns = None,
    usage_unit: UsageUnits = None,
    usage_where: UsageRows = None,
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
        return _replay_suite(context, queue or [], baseline, workers)
    with importing():
        _ = KUEUE_FRAMES, read_cluster, replay, load_policy, load_speed

    if resample and seeds > 1:
        raise InputError("each sample of --resample has its own seed; leave out --seeds")
    optional_files = remedy_files(remedies, max_runs)
    chosen_seeds = seed_range(seed, resample or seeds, workers)
    placer = load_policy(policy)
    queues = _read_queues(queue, has_kueue=bool(kueue))
    configurations = _read_kueue(kueue, local_queue, eviction_delay, fair_sharing)
    weights = {tenant: _weight(text) for tenant, text in read_pairs(weight, "--weight").items()}
    checkpoints = _read_checkpoints(checkpoint_interval, restart_cost, checkpoint_cost)
    speeds = [load_speed(text) for text in speed or ()]
    jobs = _read_trace(
        trace,
        seed,
        format=trace_format,
        **read_mapping("--", column, unit),
        drop_negative_times=drop_negative_times,
        repair_dependencies=repair_dependencies,
    )
    given_usage = read_usage_option(usage, trace, **read_mapping("--usage-", usage_column, usage_unit, usage_where))
    node_sources = with_mapped_tables(
        Cluster, cluster or [], **read_mapping("--cluster-", cluster_column, cluster_unit)
    )
    nodes = read_cluster(node_sources) if cluster else None
    kueue_files = [f"{name}.csv" for name in KUEUE_FRAMES] if kueue else []
    optional_files += explorer_files(explore)
    with result_folder(out, [*REPLAY_FILES, *kueue_files, *optional_files], no_report=no_report) as output:
        with partial_result_saved(output, "the tables of the finished queues", (Interrupted, UnknownName)):
            comparison = replay(
                jobs.cleaned() if clean else jobs,
                nodes,
                queues,
                warmup=parse_time(warmup) or 0,
                until=parse_time(until),
                cores_per_pod=cores_per_pod,
                policy=placer,
                load_factor=load_factor,
                processors=processors,
                gpus=gpus,
                checkpoints=checkpoints,
                speed=speeds,
                usage=given_usage,
                kueue=configurations,
                tenant_weights=weights,
                seeds=chosen_seeds,
                resample=resample is not None,
                block=parse_time(block),
                metric=metric or None,
                baseline=_queue_name(baseline, queue or []),
                better=better,
                workers=workers,
            )
        files = comparison.write_tables(output)
        with saved_on_interrupt(output, "the tables", [*optional_files, *report_files(no_report)]):
            tested = write_remedies(comparison, output, files, max_runs, workers) if remedies else None
            with report_spinner():
                if not no_report:
                    files["report"] = output.write_text(REPORT, comparison._report_html(tested))
                if explore:
                    files["explorer"] = write_explorer(output, comparison.explore())
    explanations = explain_jobs(comparison, explain or [], only_kueue=bool(kueue))
    if as_json:
        print_replay_json(comparison, explanations, tested, files, is_resampled=bool(resample))
    else:
        print_replay_tables(comparison, jobs.card.credit, is_resampled=bool(resample))
        print_replay_answer(comparison, explanations, tested, files)


def _replay_suite(context: typer.Context, texts: list[str], baseline: str | None, workers: int | None) -> None:
    with importing():
        _ = load_queue, replay

    queue_of_text = {text: load_queue(text) for text in texts}
    run = partial(
        replay, queues=list(queue_of_text.values()) or None, baseline=_queue_name(baseline, texts), workers=workers
    )
    suite_command(context, ["queue", "baseline"], {queue.name: text for text, queue in queue_of_text.items()}, run)


def _queue_name(text: str | None, queues: list[str]) -> str | None:
    """Return the name of a queue that is spelled as in --queue, such as FILE.py:NAME. Other text is a name already."""
    return load_queue(text).name if text is not None and text in queues else text


def _read_queues(texts: list[str] | None, *, has_kueue: bool) -> list[QueuePolicy]:
    """Return the distinct queues. Kueue configurations take the place of the default queues."""
    defaults = () if has_kueue else DEFAULT_QUEUES
    return list(dict.fromkeys(load_queue(text) for text in texts or defaults))


def _read_checkpoints(interval: str | None, restart_cost: str | None, cost: str | None) -> Checkpoints | None:
    interval_time = parse_time(interval)
    restart_time = parse_time(restart_cost)
    if interval_time is None and restart_time is None and cost is None:
        return None
    return Checkpoints(interval_time, restart_time or 0, cost=parse_time(cost) or 0)


def _read_kueue(
    paths: list[Path] | None, local_queues: list[str] | None, delay: str | None, fair_sharing: bool | None
) -> list[Kueue]:
    queue_of_tenant = read_pairs(local_queues, "--local-queue")
    delay_time = parse_time(delay or "0") or 0
    if not paths and (local_queues or delay or fair_sharing is not None):
        raise InputError("--local-queue, --eviction-delay and --fair-sharing require --kueue FILE")
    return [
        Kueue(path, eviction_delay=delay_time, fair_sharing=fair_sharing, local_queues=queue_of_tenant)
        for path in paths or ()
    ]


def _read_trace(path: Path | None, seed: int, **options: Any) -> Trace:
    if path is not None:
        return load_trace(path, **options)
    if any(options.values()):
        flags = "--format, --column, --unit, --drop-negative-times and --repair-dependencies"
        raise InputError(f"{flags} describe a trace. Pass its file too")
    return example_trace(seed=seed)


def _weight(text: str) -> float:
    try:
        return float(text)
    except ValueError:
        raise InputError(f"--weight: {text!r} is not a number; expected a value such as user-3=2") from None
