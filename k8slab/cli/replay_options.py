"""The options of `k8slab replay`, by their group in the help. Each group reads its arguments of `replay`."""

from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from k8slab.cli.column_options import (
    ClusterColumns,
    ClusterUnits,
    read_mapping,
    read_pairs,
)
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
from k8slab.cli.remedies import (
    MaxRunsOption,
    RemediesOption,
)
from k8slab.cli.simulate import parse_time
from k8slab.cli.usage_option import UsageOption
from k8slab.errors import InputError
lazy from k8slab.application.jobs.checkpoints import Checkpoints
lazy from k8slab.application.jobs.queue_policy import load_queue
lazy from k8slab.datasets import Cluster, Trace, example_trace, load_trace
lazy from k8slab.datasets.inputs import read_cluster, with_mapped_tables
lazy from k8slab.experiments.jobs.replay import DEFAULT_QUEUES
lazy from k8slab.policies.python_file import load_policy
lazy from k8slab.simulation.jobs.speed_file import load_speed
lazy from k8slab.simulation.kueue.settings import Kueue

_NODES_PANEL: Final = "Nodes"
_RUNS_PANEL: Final = "Runs and intervals"
_KUEUE_PANEL: Final = "Kueue"
_PROGRESS_PANEL: Final = "Progress of jobs"
_TRACE_PANEL: Final = "Reading the trace"


@dataclass(frozen=True)
class ReplayOptions:
    """The queues to compare, the question about them, and the output."""

    queue: Annotated[
        list[str] | None,
        typer.Option(
            "--queue",
            "-q",
            metavar="NAME",
            help=f"{QUEUE_NAMES}. Also tiresias:1h,10h with thresholds, or "
            "FILE.py:NAME for your own. Can be repeated. Default: fcfs and easy.",
        ),
    ] = None
    policy: PolicyOption = "kube-default"
    out: OutFolder = Path("replay")
    weight: Annotated[
        list[str] | None,
        typer.Option("--weight", metavar="TENANT=X", help="A tenant's weight under drf, by default 1. Repeatable."),
    ] = None
    workers: WorkersOption = None
    as_json: JsonOption = False
    explain: Annotated[
        list[str] | None,
        typer.Option(
            "--explain",
            metavar="JOB[@TIME]",
            help="Say why a job waits, by default in its longest wait. Repeatable.",
        ),
    ] = None
    explore: ExploreOption = False
    remedies: RemediesOption = False
    max_runs: MaxRunsOption = None
    metric: MetricOption = None
    better: BetterOption = None
    no_report: NoReportOption = False
    usage: UsageOption = None
    baseline: Annotated[
        str | None, typer.Option("--baseline", metavar="NAME", help="The reference queue. Default: the first.")
    ] = None

    def arguments(self, *, has_kueue: bool) -> dict[str, Any]:
        """Return the arguments of `replay`, apart from the usage. Kueue takes the place of the default queues."""
        defaults = () if has_kueue else DEFAULT_QUEUES
        return {
            "policy": load_policy(self.policy),
            "queues": list(dict.fromkeys(load_queue(text) for text in self.queue or defaults)),
            "tenant_weights": {tenant: _weight(text) for tenant, text in read_pairs(self.weight, "--weight").items()},
            "metric": self.metric or None,
            "baseline": self.baseline_name(),
            "better": self.better,
            "workers": self.workers,
        }

    def baseline_name(self) -> str | None:
        """Return the name of the baseline, which may be spelled as in --queue, such as FILE.py:NAME."""
        if self.baseline is not None and self.baseline in (self.queue or ()):
            return load_queue(self.baseline).name
        return self.baseline


@dataclass(frozen=True)
class NodeTableOptions:
    """The options that describe a table of nodes."""

    cluster_column: ClusterColumns = None
    cluster_unit: ClusterUnits = None


@dataclass(frozen=True)
class NodeOptions:
    """The nodes, or the size of one pool."""

    cluster: Annotated[
        list[Path] | None,
        typer.Option(
            "--cluster",
            metavar="FILE",
            rich_help_panel=_NODES_PANEL,
            help="The nodes: a table or the output of kubectl get nodes. Default: one pool of processors and GPUs.",
        ),
    ] = None
    gpus: Annotated[
        int | None,
        typer.Option(
            "--gpus",
            metavar="N",
            rich_help_panel=_NODES_PANEL,
            min=1,
            help="The GPUs of the pool. Default: the most that the trace used at once.",
        ),
    ] = None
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
    ] = None
    cores_per_pod: Annotated[
        int | None,
        typer.Option(
            "--cores-per-pod",
            metavar="N",
            min=1,
            rich_help_panel=_NODES_PANEL,
            help="The pod size of SWF and Batsim jobs on --cluster. Default: a typical node's free cores, up to 16.",
        ),
    ] = None

    def arguments(self, table: NodeTableOptions) -> dict[str, Any]:
        """Read the nodes, and return the arguments of `replay`."""
        mapping = read_mapping("--cluster-", table.cluster_column, table.cluster_unit)
        sources = with_mapped_tables(Cluster, self.cluster or [], **mapping)
        return {
            "cluster": read_cluster(sources) if self.cluster else None,
            "gpus": self.gpus,
            "processors": self.processors,
            "cores_per_pod": self.cores_per_pod,
        }


@dataclass(frozen=True)
class RunOptions:
    """The load, the length and the number of the runs."""

    load_factor: Annotated[
        float,
        typer.Option(
            "--load-factor",
            metavar="X",
            rich_help_panel=_RUNS_PANEL,
            help="Divide the submit times by X; 2 doubles the load.",
        ),
    ] = 1.0
    warmup: Annotated[
        str,
        typer.Option(
            "--warmup",
            metavar="TIME",
            rich_help_panel=_RUNS_PANEL,
            help="Leave earlier submissions out of the metrics, such as 1d.",
        ),
    ] = "0"
    until: Annotated[
        str,
        typer.Option(
            "--until", metavar="TIME", rich_help_panel=_RUNS_PANEL, help="Stop at this simulated time, such as 30d."
        ),
    ] = "completion"
    seed: Annotated[int | None, seed_option("Seed of random ties and the example. Default: 0.", panel=_RUNS_PANEL)] = (
        None
    )
    seeds: Annotated[
        int | None,
        seeds_option("Number of seeds, starting at --seed. Default: 10 if chance matters, else 1.", panel=_RUNS_PANEL),
    ] = None
    resample: Annotated[
        int | None,
        typer.Option(
            "--resample",
            metavar="N",
            rich_help_panel=_RUNS_PANEL,
            min=2,
            help="Run each queue on N samples of the trace, such as 20, to get confidence intervals from one trace.",
        ),
    ] = None
    block: Annotated[
        str | None,
        typer.Option(
            "--block",
            metavar="TIME",
            rich_help_panel=_RUNS_PANEL,
            help="The length of the blocks that --resample draws. Default: 1d.",
        ),
    ] = None

    def arguments(self, workers: int | None) -> dict[str, Any]:
        """Return the arguments of `replay`."""
        if self.resample and self.seeds not in (None, 1):
            raise InputError("each sample of --resample has its own seed; leave out --seeds")
        seeds = seed_range(self.seed or 0, self.resample or self.seeds or 1, workers)
        has_seeds = (self.seed, self.seeds, self.resample) != (None, None, None)
        return {
            "load_factor": self.load_factor,
            "warmup": parse_time(self.warmup) or 0,
            "until": parse_time(self.until),
            "seeds": seeds if has_seeds else None,
            "resample": self.resample is not None,
            "block": parse_time(self.block),
        }


@dataclass(frozen=True)
class KueueOptions:
    """Kueue's manifests and settings."""

    kueue: Annotated[
        list[Path] | None,
        typer.Option(
            "--kueue",
            metavar="FILE",
            rich_help_panel=_KUEUE_PANEL,
            help="Admit jobs by the quotas in these Kueue manifests: a file, a folder or a dump. Repeat it to "
            "compare configurations. Without --cluster, only quota limits.",
        ),
    ] = None
    local_queue: Annotated[
        list[str] | None,
        typer.Option(
            "--local-queue",
            metavar="TENANT=NAME",
            rich_help_panel=_KUEUE_PANEL,
            help="The LocalQueue of a tenant or of a value in the column queue; '*' stands for the rest. Repeatable. "
            "Default: the LocalQueue of that name, or in that namespace.",
        ),
    ] = None
    eviction_delay: Annotated[
        str | None,
        typer.Option(
            "--eviction-delay",
            metavar="TIME",
            rich_help_panel=_KUEUE_PANEL,
            help="How long a preempted job keeps its quota and nodes, such as 30s. Default: 0.",
        ),
    ] = None
    fair_sharing: Annotated[
        bool | None,
        typer.Option(
            "--fair-sharing/--no-fair-sharing",
            rich_help_panel=_KUEUE_PANEL,
            show_default=False,
            help="Default: as the Kueue Configuration among the manifests says, else off.",
        ),
    ] = None

    def configurations(self) -> list[Kueue]:
        """Read one configuration for each --kueue."""
        queue_of_tenant = read_pairs(self.local_queue, "--local-queue")
        delay = parse_time(self.eviction_delay or "0") or 0
        if not self.kueue and (self.local_queue or self.eviction_delay or self.fair_sharing is not None):
            raise InputError("--local-queue, --eviction-delay and --fair-sharing require --kueue FILE")
        return [
            Kueue(path, eviction_delay=delay, fair_sharing=self.fair_sharing, local_queues=queue_of_tenant)
            for path in self.kueue or ()
        ]


@dataclass(frozen=True)
class ProgressOptions:
    """The checkpoints and speeds of jobs."""

    checkpoint_interval: Annotated[
        str | None,
        typer.Option(
            "--checkpoint-interval",
            metavar="TIME",
            rich_help_panel=_PROGRESS_PANEL,
            help="A preempted job continues from its last checkpoint; with 0 it loses nothing. Default: srtf, srsf and "
            "tiresias suspend a job without loss, and other queues restart it from zero.",
        ),
    ] = None
    checkpoint_cost: Annotated[
        str | None,
        typer.Option(
            "--checkpoint-cost",
            metavar="TIME",
            rich_help_panel=_PROGRESS_PANEL,
            help="How long a job pauses after each checkpoint interval to write the checkpoint. Default: 0.",
        ),
    ] = None
    restart_cost: Annotated[
        str | None,
        typer.Option(
            "--restart-cost",
            metavar="TIME",
            rich_help_panel=_PROGRESS_PANEL,
            help="How long a job holds its nodes without progress after a restart or resize. Default: 0.",
        ),
    ] = None
    speed: Annotated[
        list[str] | None,
        typer.Option(
            "--speed",
            metavar="FILE",
            rich_help_panel=_PROGRESS_PANEL,
            help="The speed of jobs: a CSV table with the column speed, or a function as FILE.py:NAME. Repeatable.",
        ),
    ] = None

    def arguments(self) -> dict[str, Any]:
        """Return the arguments of `replay`."""
        return {"checkpoints": self._checkpoints(), "speed": [load_speed(text) for text in self.speed or ()]}

    def _checkpoints(self) -> Checkpoints | None:
        interval = parse_time(self.checkpoint_interval)
        restart_cost = parse_time(self.restart_cost)
        cost = parse_time(self.checkpoint_cost)
        if interval is None and restart_cost is None and cost is None:
            return None
        return Checkpoints(interval, restart_cost or 0, cost=cost or 0)


@dataclass(frozen=True)
class TraceOptions:
    """How to read the trace."""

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
    ] = None
    column: Annotated[
        list[str] | None,
        typer.Option(
            "--column",
            metavar="FIELD=HEADING",
            rich_help_panel=_TRACE_PANEL,
            help="A column of a CSV or Parquet table, such as submit=t0, or none, as in memory=. Can be repeated.",
        ),
    ] = None
    unit: Annotated[
        list[str] | None,
        typer.Option(
            "--unit",
            metavar="FIELD=UNIT",
            rich_help_panel=_TRACE_PANEL,
            help="The unit of such a column, such as submit=ms or submit=dmy. Can be repeated.",
        ),
    ] = None
    drop_negative_times: Annotated[
        bool,
        typer.Option(
            "--drop-negative-times",
            rich_help_panel=_TRACE_PANEL,
            help="Skip the rows from before the start of the trace, instead of stopping at a negative time.",
        ),
    ] = False
    repair_dependencies: Annotated[
        bool,
        typer.Option(
            "--repair-dependencies",
            rich_help_panel=_TRACE_PANEL,
            help="Ignore the parents that the trace lacks, and skip the jobs in or after a cycle, instead of stopping.",
        ),
    ] = False
    clean: Annotated[
        bool,
        typer.Option(
            "--clean",
            rich_help_panel=_TRACE_PANEL,
            help="Drop jobs with a run time of 0, and end each job at its estimate at the latest.",
        ),
    ] = False

    def read(self, path: Path | None, seed: int) -> Trace:
        """Read the trace, or generate the example with `seed`."""
        options: dict[str, Any] = {
            "format": self.trace_format,
            **read_mapping("--", self.column, self.unit),
            "drop_negative_times": self.drop_negative_times,
            "repair_dependencies": self.repair_dependencies,
        }
        if path is None and any(options.values()):
            flags = "--format, --column, --unit, --drop-negative-times and --repair-dependencies"
            raise InputError(f"{flags} describe a trace. Pass its file too")
        trace = example_trace(seed=seed) if path is None else load_trace(path, **options)
        return trace.cleaned() if self.clean else trace


def _weight(text: str) -> float:
    try:
        return float(text)
    except ValueError:
        raise InputError(f"--weight: {text!r} is not a number; expected a value such as user-3=2") from None
