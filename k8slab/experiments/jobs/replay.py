"""Replay a trace under several queue policies, and compare the results."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict, replace
from functools import cached_property, partial
from os import PathLike
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple, overload

import numpy as np
import pandas as pd

from k8slab._suggestions import MetricDict
from k8slab.analysis.explain.evidence import encode_evidence
from k8slab.analysis.jobs.job_frames import after_warmup, has_interruptions
from k8slab.analysis.jobs.sample_tables import narrow_table, replay_cautions, table_note, wide_table
from k8slab.analysis.jobs.shown_waits import mean_wait, waits_again, with_total_wait
from k8slab.analysis.kueue.reporter import KUEUE_FRAMES, queues_frame
from k8slab.analysis.methods import replay_methods, replay_sentences
from k8slab.analysis.overcommit import reporter as overcommit
from k8slab.analysis.runtime.input_summary import input_rows
from k8slab.analysis.trials.text import run_heading
from k8slab.application.jobs.queue_policy import KUBERNETES, QueueLike, QueuePolicy, as_queue
from k8slab.datasets import Cluster, Trace, Workload, example_trace, load_trace
from k8slab.datasets.traces.card import RESHAPED
from k8slab.domain.api_parsing import expect_list
from k8slab.domain.notices import Notice, collected_warnings, emit_warnings, warn_of_input
from k8slab.domain.resources import CPU, GPU, ResourceSchema, is_gpu
from k8slab.errors import InputError, Interrupted
from k8slab.experiments import statistics
from k8slab.experiments.execution.copies import copy_for_run
from k8slab.experiments.execution.executor import check_workers, execute_all
from k8slab.experiments.jobs import samples
from k8slab.experiments.jobs.answer import WARNED_METRICS, answer
from k8slab.experiments.jobs.doubts import MEDIAN_WAIT, Doubt, OwnRun, doubt_about
from k8slab.experiments.jobs.samples import Resampling, backlog_notices, blocks_of, sample_seeds, sample_speeds
from k8slab.experiments.kueue import replay_inputs as kueue_inputs
from k8slab.experiments.kueue.replay_inputs import KueueLike
from k8slab.experiments.result import TrialResult
from k8slab.experiments.runtime.simulation import Simulation
from k8slab.experiments.saved.folder import ResultWriter
from k8slab.experiments.saved.replacing import saving
from k8slab.experiments.seeds import seed_list, with_seeds_of_suite
from k8slab.experiments.trials import Trials
from k8slab.files.output import OutputFolder
from k8slab.simulation.runtime.settings import draws_ahead
from k8slab.simulation.workloads.recorded_usage import RecordedUsage
from k8slab.simulation.workloads.usage_input import is_drawn
from k8slab.units import duration_ns

if TYPE_CHECKING:
    from matplotlib.axes import Axes

    from k8slab.analysis.explorer.view import Explorer
    from k8slab.analysis.jobs.report import ReplayPlots
    from k8slab.analysis.latex import TextTable
    from k8slab.datasets.suites.catalog import SuiteLike
    from k8slab.experiments.explain.remedies.result import Remedies
    from k8slab.experiments.runtime.run import Metrics, Run
    from k8slab.experiments.suites.result import SuiteComparison
    from k8slab.simulation.node_autoscaling.instance_types import NodeGroup

Jobs = Trace | Workload | str | PathLike[str]

DEFAULT_QUEUES: Final = ("fcfs", "easy")
_MAX_CORES_PER_POD: Final = 16
_MAX_ADDED_NODES: Final = 512  # per node group, for sizing pods


class Repeat(NamedTuple):
    """The job metrics and the final notices of a queue's run with a further seed."""

    queue: str
    seed: int
    metrics: Metrics
    notices: tuple[Notice, ...]


@overload
def replay(*, suite: SuiteLike, **options: Any) -> SuiteComparison: ...
@overload
def replay(
    trace: Jobs | Cluster | None = ...,
    cluster: Cluster | Jobs | None = ...,
    queues: QueueLike | Sequence[QueueLike] = ...,
    **options: Any,
) -> QueueComparison: ...
@with_seeds_of_suite
def replay(
    trace: Jobs | Cluster | None = None,
    cluster: Cluster | Jobs | None = None,
    queues: QueueLike | Sequence[QueueLike] = DEFAULT_QUEUES,
    *,
    kueue: KueueLike | Sequence[KueueLike] = (),
    warmup: str | float = 0,
    until: str | float | None = "completion",
    cores_per_pod: int | None = None,
    processors: int | None = None,
    gpus: int | None = None,
    seeds: Iterable[int] | int = 1,
    resample: int | bool = False,
    block: str | float | None = None,
    workers: int | None = None,
    progress: bool = True,
    suite: SuiteLike | None = None,
    metric: str | None = None,
    better: str | None = None,
    **settings: Any,
) -> QueueComparison | SuiteComparison:
    """Simulate a trace under each queue policy, once for each seed.

    Parameters
    ----------
    trace : Trace, Workload or path, optional
        The jobs. A path is read with `load_trace`. By default, a generated example.
    cluster : Cluster, optional
        The nodes. By default the trace runs on one pool of processors; see `Trace.pool`. The trace and the cluster may
        be given in either order, so `replay(cluster, trace)` reads like `Simulation(cluster, trace)`.
    queues : str, QueuePolicy or callable, or a sequence of these, default ("fcfs", "easy")
        The queue policies; see `Simulation`. Different policies with the same name are numbered.
    kueue : Kueue or path, or a sequence of these, default ()
        Kueue configurations, each of which is one more queue of the comparison. They replace the default `queues`.
        Without a `cluster`, the pool is as large as their quotas, so that only quota limits.
    warmup : str or float, default 0
        Leave the jobs that were submitted before this time out of the metrics and distributions. For a
        `Trace.window`, 0 stands for the window's warm-up.
    until : str or float, default "completion"
        The end of each run; see `Simulation.run`.
    cores_per_pod : int, optional
        The size of the pods into which jobs that count processors are split on `cluster`. By default, the most common
        number of free cores of a node, up to 16.
    processors, gpus : int, optional
        The size of the pool, if there is no `cluster`; see `Trace.pool`.
    seeds : iterable of int or int, default 1
        The seeds, or their number, starting at `seed`. They determine random ties and faults, equally for all queues.
    resample : int or bool, default False
        Run every queue on this many samples of the trace, each drawn by one seed; see `Trace.resample`. True means one
        for each of `seeds`, or else 20. The intervals then show how far the result could differ on another trace of
        this length, so more samples do not narrow them. Each queue also runs on the trace itself, and an
        `InputWarning` names the intervals that the trace cannot support.
    block : str or float, optional
        The length of the blocks that `resample` draws; by default one day.
    workers : int, optional
        The number of processes for the seeds after the first. By default, one per core after a few seconds.
    progress : bool, default True
        Whether to show a progress bar during long runs.
    suite : str, path or Suite, optional
        Run on these inputs instead of one trace: "queues" or a .toml file; see `datasets.load_suite`. The suite has
        its own settings and default seeds, so only `queues`, `seeds`, `workers`, `progress` and the metric can be given
        with it. The answer is about the first queue. By default, six built-in queues without preemption are compared.
    metric : str, optional
        With `suite`, the metric to rank by instead of the suite's own, such as "wait_p95".
    better : {"higher", "lower"}, optional
        The direction of `metric`. It is known for the built-in metrics.
    **settings
        Other arguments of `Simulation`, such as `policy`, `load_factor` or `faults`. If `trace` is a path,
        ``usage="trace"`` reads the usage that it records. Without `queues`, `queue` takes its place.

    Returns
    -------
    QueueComparison or SuiteComparison
        The runs, their metrics and plots.

    Raises
    ------
    InputError
        If an argument is invalid.
    Interrupted
        After Ctrl-C. Its `partial` attribute holds the comparison of the finished runs, or None.

    Examples
    --------
    >>> waits = replay(queues=["fcfs", "easy"]).summary.set_index("queue")["wait_mean"]
    >>> bool(waits["easy"] < waits["fcfs"])
    True
    """
    if suite is not None:
        return _replay_suite(dict(locals()))
    if metric is not None or better is not None:
        raise InputError("metric and better rank the policies of a suite. Without suite, the result has every metric")
    trace, cluster = _trace_and_cluster(trace, cluster)
    check_workers(workers)
    duration_ns(warmup, "warmup")
    if "queue" in settings:  # `Simulation` accepts it, but each run replaces it.
        if queues is DEFAULT_QUEUES:
            queues = settings.pop("queue")
        else:
            warn_of_input("replay ignores queue=, because queues= is given too.")
    settings["autoscalers"] = expect_list(settings.get("autoscalers", ()), "autoscalers", "autoscalers")
    groups = [group for autoscaler in settings["autoscalers"] for group in getattr(autoscaler, "groups", ())]
    if isinstance(usage := settings.get("usage"), str) and usage == "trace" and isinstance(trace, str | PathLike):
        settings["usage"] = Path(trace)
    source = example_trace() if trace is None else trace
    source = source if isinstance(source, Trace | Workload) else load_trace(source)
    blocks = blocks_of(source, resample, block)
    configurations = kueue_inputs.configurations(kueue or (), has_cluster=cluster is not None)
    listed = [] if configurations and queues is DEFAULT_QUEUES else _listed(queues)
    policies = _named_queues(listed, [item.name for item in configurations])
    kueue_of = {policy.name: item for policy, item in zip(policies[len(listed) :], configurations, strict=True)}
    if configurations and cluster is None and cores_per_pod is None:
        inputs_of = partial(kueue_inputs.quota_pool, variants=configurations, processors=processors, gpus=gpus)
        settings.setdefault("gpu_model", "pooled")
    else:
        sizes: dict[str, Any] = {"cores_per_pod": cores_per_pod, "processors": processors, "gpus": gpus}
        inputs_of = partial(_inputs, cluster=cluster, groups=groups, **sizes)
    nodes, workload = inputs_of(source)
    base = Simulation(nodes, workload, **settings)
    if isinstance(source, Trace) and not duration_ns(warmup):
        warmup = source.warmup_s / base.load_factor
    runs: dict[str, Run] = {}
    chosen = seed_list(sample_seeds(resample, seeds), base.seed)
    resampling = None
    block_s = 0.0 if blocks is None else blocks.length_s / base.load_factor
    if blocks is not None:
        if isinstance(base.usage, RecordedUsage):
            raise InputError("resample renames and moves the jobs, so it cannot be combined with recorded usage")
        resampling = Resampling(workload.content_hash(), blocks.block_ns, blocks.count, tuple(blocks.notices()))
        emit_warnings(resampling.notices)
        if settings.get("speed") is not None:
            settings["speed"] = sample_speeds(settings["speed"])
    if "seed" in settings and chosen[0] != base.seed:
        raise InputError(f"seed={base.seed}, but seeds starts with {chosen[0]}; give only one of them")

    def simulate(policy: QueuePolicy, seed: int, show: bool = False, *, sampled: bool = True) -> Run:
        with collected_warnings():  # issued below, once for all runs
            sample = base
            if blocks is not None and sampled:
                # A sample runs on the pool of the whole trace, even if it lacks the largest job.
                sample = Simulation(nodes, inputs_of(blocks.sample(seed))[1], **settings)
            simulation = sample.replaced(queue=policy, seed=seed, kueue=kueue_of.get(policy.name))
            return copy_for_run(simulation).run(until, progress=show)

    def repeat(task: tuple[QueuePolicy, int]) -> Repeat:
        policy, seed = task
        run = simulate(policy, seed)
        return Repeat(policy.name, seed, _metrics(run, warmup), run.end_notices)

    def run_trace(policy: QueuePolicy) -> OwnRun:
        run = simulate(policy, chosen[0], sampled=False)
        return samples.own_run(_metrics(run, warmup), run.frames.jobs, duration_ns(warmup), block_s)

    for policy in policies:
        try:
            runs[policy.name] = simulate(policy, chosen[0], progress)
        except Interrupted as error:
            finished = QueueComparison(runs, warmup, resampling=resampling) if runs else None
            raise Interrupted(f"{error}, in the run of queue {policy.name}", partial=finished) from None
    tasks = [(policy, seed) for seed in chosen[1:] for policy in policies]
    try:
        repeats = execute_all(repeat, tasks, list, "replaying more seeds", workers=workers, progress=progress)
    except Interrupted as error:
        finished = QueueComparison(runs, warmup, error.partial, resampling)
        raise Interrupted(f"{error} of further seeds", partial=finished) from None
    ends = [*(run.end_notices for run in runs.values()), *(item.notices for item in repeats)]
    emit_warnings(dict.fromkeys(notice for notices in ends for notice in notices))
    if resampling is None:
        return QueueComparison(runs, warmup, repeats)
    try:
        own = execute_all(run_trace, policies, list, "replaying the trace itself", workers=workers, progress=progress)
    except Interrupted as error:
        finished = QueueComparison(runs, warmup, repeats, resampling)
        raise Interrupted(f"{error} of the trace itself", partial=finished) from None
    result = QueueComparison(runs, warmup, repeats, resampling._replace(own=dict(zip(runs, own, strict=True))))
    notices = backlog_notices(result.frame, block_s)
    if caution := result.caution():
        notices = (Notice(samples.UNRELIABLE_INTERVAL, caution), *notices)
    emit_warnings(notices)
    result.notices += notices
    return result


def _replay_suite(arguments: Mapping[str, Any]) -> SuiteComparison:
    """Run `replay` with these arguments on each input of their suite."""
    from k8slab.experiments.suites.queues import SUITE_QUEUES, QueueRuns, contestant
    from k8slab.experiments.suites.runs import checked_suite, run_suite

    suite = checked_suite(arguments["suite"], replay, arguments, ("suite", "queues", "seeds", "workers", "progress"))
    has_default_queues = arguments["queues"] is DEFAULT_QUEUES
    queues = _named_queues(SUITE_QUEUES if has_default_queues else _listed(arguments["queues"]), [])
    return run_suite(
        suite,
        list(map(contestant, queues)),
        QueueRuns(suite, queues, replay),
        seed_list(suite.seeds if arguments["seeds"] is None else arguments["seeds"]),
        subject=None if has_default_queues else queues[0].name,
        baseline=queues[0].name,
        workers=arguments["workers"],
        progress=arguments["progress"],
    )


def _listed(queues: QueueLike | Sequence[QueueLike]) -> Sequence[QueueLike]:
    return queues if isinstance(queues, Sequence) and not isinstance(queues, str) else [queues]


def _trace_and_cluster(
    first: Jobs | Cluster | None, second: Jobs | Cluster | None
) -> tuple[Jobs | None, Cluster | None]:
    """Return the first two arguments of `replay` as the trace and the cluster, whichever order they have."""
    if isinstance(first, Cluster):
        if isinstance(second, Cluster):
            raise InputError("replay got two clusters; expected a trace and a cluster. Call it once for each cluster")
        return second, first
    if second is None or isinstance(second, Cluster):
        return first, second
    if isinstance(second, Trace | Workload):
        if first is not None:
            raise InputError("replay got two traces; expected a trace and a cluster. Call it once for each trace")
        return second, None
    raise InputError(
        f"cluster has type {type(second).__name__}; expected a k8slab.Cluster. "
        "Read nodes with Cluster.load or Cluster.from_kubernetes, and name queue policies with queues="
    )


def _named_queues(queues: Sequence[QueueLike], kueue_names: Sequence[str]) -> list[QueuePolicy]:
    """Return the policies, followed by kube-scheduler's under the name of each Kueue configuration."""
    given = [as_queue(queue) for queue in queues]
    policies = [*given, *(replace(KUBERNETES, name=name) for name in kueue_names)]
    names = [policy.name for policy in policies]
    if not policies or any(given.count(policy) > 1 for policy in given):
        raise InputError(f"the queues are named {names}; expected at least one queue, and each name once")
    return [
        policy if names.index(policy.name) == at else replace(policy, name=f"{policy.name} #{at + 1}")
        for at, policy in enumerate(policies)
    ]


def _inputs(
    trace: Trace | Workload,
    cluster: Cluster | None,
    cores_per_pod: int | None,
    processors: int | None,
    gpus: int | None,
    groups: Sequence[NodeGroup],
) -> tuple[Cluster, Workload]:
    if cluster is not None and (processors, gpus) != (None, None):
        raise InputError("the numbers of processors and GPUs are the size of a pool. Pass either them or a cluster")
    if cores_per_pod is not None and (cluster is None or isinstance(trace, Workload) or not trace.counts_processors):
        raise InputError("the cores per pod apply only to a trace that counts processors, such as SWF, on a cluster")
    if isinstance(trace, Workload):
        if cluster is None:
            raise InputError("a Workload needs a cluster. Only a Trace can run on a pool of processors")
        return cluster, trace
    if cluster is None:
        return trace.pool(processors, gpus)
    nodes = _at_full_size(cluster, groups) if groups and not trace.counts_processors else cluster
    if cores_per_pod is None:
        cores_per_pod = _common_cores(_at_full_size(cluster, groups) if groups and not len(cluster) else cluster)
    pods = trace.workload(nodes, cores_per_pod=cores_per_pod)
    emit_warnings(notice for notice in pods.notices if notice.code == RESHAPED)
    return cluster, pods


def _at_full_size(cluster: Cluster, groups: Sequence[NodeGroup]) -> Cluster:
    """Return the free capacity of the nodes, and the nodes that autoscalers can add. Pods are sized for both."""
    schema = ResourceSchema.of([*cluster.schema.names, *(name for g in groups for name in g.instance_type.resources)])
    present = cluster.with_schema(schema)
    free = np.maximum(present.allocatable - present.requested(), 0)[:, present.states == 0]
    added = [min(group.max_size - group.first_size, _MAX_ADDED_NODES) for group in groups]
    sizes = np.hstack([free, np.stack([g.instance_type.vector(schema) for g in groups], axis=1).repeat(added, axis=1)])
    return Cluster.of([f"node-{at}" for at in range(sizes.shape[1])], sizes, schema)


def _common_cores(cluster: Cluster) -> int:
    """Return the most common number of free cores, among the nodes that their pods do not fill."""
    total, used = (amounts[cluster.schema.index(CPU)] for amounts in (cluster.allocatable, cluster.requested()))
    free = (total - used) // 1000
    cores, nodes = np.unique(free[(free > 0) | (used == 0)], return_counts=True)
    return int(np.clip(cores[nodes.argmax()], 1, _MAX_CORES_PER_POD)) if len(cores) else _MAX_CORES_PER_POD


def _metrics(run: Run, warmup: str | float) -> Metrics:
    """Return the job metrics, and those of overcommit and custom reporters, which cover the whole run."""
    custom = run.custom_metrics if run.simulation.reporters else []
    consequences = overcommit.OvercommitReporter().metrics(run)
    return MetricDict(run.job_metrics(warmup) | consequences | {name: run.metrics[name] for name in custom})


def _stacked(frames: Mapping[str, pd.DataFrame]) -> pd.DataFrame:
    return pd.concat(frames, names=["queue", None]).reset_index(level="queue").reset_index(drop=True)


class QueueComparison(TrialResult):
    """The runs of one trace under several queue policies, as returned by `replay`.

    Parameters
    ----------
    runs : mapping of str to Run
        The run of each queue policy.
    warmup : str or float, default 0
        The warm-up of the metrics.
    repeats : sequence of tuple, optional
        The queue, seed, job metrics and final notices of each run with a further seed.
    resampling : tuple, optional
        How the samples were drawn, if each seed ran on a sample of the trace.

    Attributes
    ----------
    runs : dict of str to Run
        The run of each queue policy with the first seed. After `k8slab.load`, it has only `frames.jobs`,
        `frames.pod_intervals` and the causes of waits.
    metrics : dict of str to dict
        The `Run.job_metrics` of each, followed by the metrics of custom reporters.
    frame : pandas.DataFrame
        One row per queue policy and seed, with one column per metric. It has the seeds that all queues finished.
    notices : tuple of Notice
        The notices of all runs, each listed once.
    """

    _resampling: Resampling | None = None

    def __init__(
        self,
        runs: Mapping[str, Run],
        warmup: str | float = 0,
        repeats: Sequence[Repeat] | None = None,
        resampling: Resampling | None = None,
    ) -> None:
        self.runs = dict(runs)
        self.warmup_ns = duration_ns(warmup, "warmup")
        self.metrics: dict[str, Metrics] = {name: _metrics(run, warmup) for name, run in self.runs.items()}
        every = [(name, run.simulation.seed, self.metrics[name], run.notices) for name, run in self.runs.items()]
        every += repeats or ()
        frame = pd.DataFrame(
            [
                {"queue": queue, "seed": seed, **{name: value for name, (value, _) in metrics.items()}}
                for queue, seed, metrics, _ in every
            ]
        )
        complete = frame.groupby("seed")["queue"].transform("size") == len(self.runs)
        self.frame = frame[complete | (frame.index < len(self.runs))].reset_index(drop=True)
        self.notices = tuple(dict.fromkeys(notice for *_, notices in every for notice in notices))
        if resampling is not None:
            self._resampling = resampling
            self.notices += resampling.notices

    @cached_property
    def trials(self) -> Trials:
        """The runs by queue policy and seed."""
        exact = 1 if self._about["deterministic"] else statistics.seeds_needed(1)
        trials = Trials.by_name(self.frame, "queue", list(self.metrics), self.frame.columns[2:], exact)
        blocks = self._about.get("blocks")
        return replace(trials, blocks=blocks, exact=[False] * len(self.metrics)) if blocks else trials

    @property
    def main_metrics(self) -> list[str]:
        """The metrics that tables and plots show by default. The number of unfinished jobs is one unless it is 0."""
        unfinished = ["jobs_unfinished"] if self.frame["jobs_unfinished"].any() else []
        used = [name for name in self.frame.filter(regex="(^cpu|^gpu|/gpu)_utilization$") if self.frame[name].count()]
        custom = self._about.get("custom_metrics", ())
        harm = [name for name in overcommit.METRICS if name in self.frame and name not in custom]
        harm = [name for name in harm if self.frame[name].any()]
        return ["jct_mean", *unfinished, mean_wait(self.frame), "bounded_slowdown_mean", *used, *harm, *custom]

    def heading(self, metric: str) -> str:
        """Return the display name of a metric, with its unit."""
        return run_heading(metric, next(iter(self.metrics.values()))[metric][1])

    @property
    def plot(self) -> ReplayPlots:
        """The plotting methods `cdf` and `means`."""
        from k8slab.analysis.jobs.report import ReplayPlots

        return ReplayPlots(self)

    @cached_property
    def jobs(self) -> pd.DataFrame:
        """The `jobs` frames of `runs`, with the first column `queue`. It includes the jobs of the warm-up."""
        return self._by_queue("jobs")

    def _by_queue(self, frame: str) -> pd.DataFrame:
        return _stacked({name: getattr(run.frames, frame) for name, run in self.runs.items()})

    @cached_property
    def kueue_frames(self) -> dict[str, pd.DataFrame]:
        """The Kueue frames of `runs` by name, with the first column `queue`. `kueue_queues` omits the warm-up."""
        runs = {name: run.frames for name, run in self.runs.items() if run.simulation.kueue is not None}
        frames = {key: {name: tables[key] for name, tables in runs.items()} for key in KUEUE_FRAMES if runs}
        for name, tables in runs.items():
            frames["kueue_queues"][name] = queues_frame(after_warmup(tables["kueue_jobs"], self.warmup_ns))
        return {key: _stacked(by_queue) for key, by_queue in frames.items()}

    @property
    def summary(self) -> pd.DataFrame:
        """One row per queue policy: the column `queue`, and each metric's mean over the seeds. Times are in seconds."""
        return self._summary

    @cached_property
    def _summary(self) -> pd.DataFrame:
        if len(self.frame) == len(self.metrics):
            return self.frame.drop(columns="seed")
        return self.means()

    @cached_property
    def own_summary(self) -> pd.DataFrame | None:
        """With `resample`, the `summary` of the runs on the trace itself. Otherwise None."""
        if not self._own_runs:
            return None
        rows = [{"queue": queue, **own.metrics} for queue, own in self._own_runs.items()]
        return pd.DataFrame(rows, columns=["queue", *self.trials.metrics])

    @cached_property
    def _own_runs(self) -> dict[str, OwnRun]:
        saved = self._about.get("own", {})
        return {queue: OwnRun(own["metrics"], list(map(Doubt, own["doubts"]))) for queue, own in saved.items()}

    def doubts(self, metric: str) -> dict[str, Doubt]:
        """Return the queues whose interval from samples is unreliable.

        Parameters
        ----------
        metric : str
            The metric.

        Returns
        -------
        dict of str to Doubt
            The main reason for each such queue. It is empty if `own_summary` is None.
        """
        rows = self.trials.intervals(metric)[["mean", "low", "high"]].to_numpy()
        intervals = {queue: statistics.Interval(*row) for queue, row in zip(self.runs, rows, strict=True)}
        found = {queue: doubt_about(metric, intervals[queue], own) for queue, own in self._own_runs.items()}
        return {queue: doubt for queue, doubt in found.items() if doubt is not None}

    def caution(self, metrics: Sequence[str] = WARNED_METRICS, queues: Sequence[str] | None = None) -> str:
        """Put `doubts` into words, with a remedy.

        Parameters
        ----------
        metrics : sequence of str, optional
            By default, the means of JCT, wait and bounded slowdown.
        queues : sequence of str, optional
            By default, all queues.

        Returns
        -------
        str
            Empty without `resample`, or if no interval is in doubt.
        """
        if not self._own_runs:
            return samples.UNCHECKED if self.trials.blocks else ""
        chosen = set(self.runs if queues is None else queues)
        metrics = with_total_wait(metrics, self.frame) if metrics is WARNED_METRICS else metrics
        doubts = {
            metric: {queue: doubt for queue, doubt in self.doubts(metric).items() if queue in chosen}
            for metric in self.trials.select(metrics)
        }
        return samples.caution_text(doubts, chosen.isdisjoint(self.doubts(MEDIAN_WAIT)), waits_again(self.frame))

    def differences(self, baseline: Any = None, metric: str | None = None) -> pd.DataFrame:
        """Return each queue's difference from a baseline, paired by seed; see `TrialResult.differences`.

        Parameters
        ----------
        baseline : str, optional
            The name of a queue; by default the first.
        metric : str, optional
            A metric; by default all.

        Returns
        -------
        DataFrame
            With `resample`, the last column, `unreliable`, says whether the interval of either queue is in `doubts`.
        """
        frame = super().differences(baseline, metric)
        if not self._own_runs:
            return frame
        doubts = {name: self.doubts(name) for name in frame["metric"].unique()}
        pairs = frame[["queue", "baseline", "metric"]].to_numpy()
        unreliable = [queue in doubts[name] or other in doubts[name] for queue, other, name in pairs]
        return frame.assign(unreliable=np.array(unreliable, dtype=np.bool_))

    def table(self, metrics: str | Iterable[str] | None = None) -> TextTable:
        """Return means and confidence intervals as text, with one row per queue.

        Parameters
        ----------
        metrics : str or iterable of str, optional
            The columns; by default `main_metrics`.

        Returns
        -------
        DataFrame
            With `resample`, further columns give the trace's own results, and explain a † after an unreliable interval.
        """
        return wide_table(self, self._selected(metrics))

    def _page_table(self, metrics: str | Iterable[str] | None) -> tuple[TextTable, str]:
        names = self._selected(metrics)
        return narrow_table(self, names), table_note(self, names)

    def _cautions(self, metrics: Sequence[str]) -> list[str]:
        return replay_cautions(self, metrics)

    def _selected(self, metrics: str | Iterable[str] | None) -> list[str]:
        return self.main_metrics if metrics is None else self.trials.select(metrics)

    def answer(self) -> str:
        """Summarize the comparison in a few sentences.

        Returns
        -------
        str
            The mean JCT of each queue policy, lowest first, and the number of unfinished jobs. With `resample`, also
            whether the trace itself agrees, and the queues that `caution` is about.
        """
        return answer(self)

    def cdf(self, metric: str = "jct", *, ax: Axes | None = None) -> Axes:
        """Plot the cumulative distribution of a job metric under each queue policy, for the first seed.

        Parameters
        ----------
        metric : {"jct", "wait", "total_wait", "bounded_slowdown"}, default "jct"
            The metric. "wait" ends at a job's first start, and "total_wait" includes its suspensions.
        ax : matplotlib.axes.Axes, optional
            The axes to draw on. By default, a new figure is created.

        Returns
        -------
        matplotlib.axes.Axes
            The axes of the plot.
        """
        from k8slab.analysis.jobs import job_plots

        return job_plots.cdf({name: run.frames.jobs for name, run in self.runs.items()}, metric, self.warmup_ns, ax)

    def wait_causes(self) -> pd.DataFrame:
        """Return `Run.wait_causes` of the first seed's runs, with the first column `queue`. It includes the warm-up.

        For a single job, use ``result.runs[queue].explain(job)``.
        """
        return _stacked({name: run.wait_causes() for name, run in self.runs.items()})

    def longest_waits(self) -> pd.DataFrame:
        """Return `Run.longest_waits` of the first seed's runs, with the first column `queue`."""
        return _stacked({name: run.longest_waits() for name, run in self.runs.items()})

    def remedies(
        self,
        name: str | None = None,
        *,
        max_runs: int = 12,
        workers: int | None = None,
        progress: bool = True,
        seeds: int = 6,
    ) -> Remedies:
        """Return `Run.remedies` of the first seed's runs, with the first column `queue`. It includes the warm-up.

        For a single queue, use ``result.runs[queue].remedies()``.

        Parameters
        ----------
        name : str, optional
            The job whose wait to shorten. By default, the total wait of all jobs.
        max_runs : int, default 12
            The most changes to test for each queue.
        workers : int, optional
            The number of processes. By default, one per core once the runs take a few seconds.
        progress : bool, default True
            Whether to show one progress bar for all runs.
        seeds : int, default 6
            As in `Run.remedies`. The further seeds use the same jobs.

        Returns
        -------
        Remedies
            A frame with one row per queue and remedy, best first within each queue.

        Raises
        ------
        InputError
            If an argument is invalid, or the result was loaded from a folder.
        Interrupted
            After Ctrl-C. Its `partial` attribute holds the remedies that were tested.
        """
        from k8slab.experiments.explain.remedies.experiment import find_remedies

        return find_remedies(dict(self.runs.items()), name, "job", max_runs, workers, progress, seeds)

    def explore(self, start: str | float | None = None, end: str | float | None = None) -> Explorer:
        """Return an interactive view of the first seed's runs, one above the other on one time axis.

        Parameters
        ----------
        start, end : str or float, optional
            Include only this part of the runs. Above 300,000 pod intervals, the view has only mean requests.

        Returns
        -------
        Explorer
            A notebook shows it, and its method `save` writes one self-contained HTML file.

        Raises
        ------
        InputError
            If the extra `explore` is not installed, or the result was loaded from a folder.
        """
        from k8slab.analysis.explorer.view import explore_runs

        return explore_runs(self.runs, start, end)

    def methods(self) -> str:
        """Return a paragraph that describes the experiment for a paper, and cites the data."""
        return replay_methods(self, self._about)

    def manifest(self) -> dict[str, Any]:
        """Return the versions, inputs and settings that determine the result.

        Returns
        -------
        dict
            The manifest that the runs share, with their queues and end times, and the warm-up.
        """
        shared = next(iter(self.runs.values())).manifest()
        queues = [{**run.simulation.queue.describe(), "until_ns": run.until_ns} for run in self.runs.values()]
        for entry, run in zip(queues, self.runs.values(), strict=True):
            entry |= {"kueue": run.simulation.kueue.describe(run.simulation.parts)} if run.simulation.kueue else {}
        per_run = ("queue", "kueue", "until_ns", "interrupted")
        shared = {key: value for key, value in shared.items() if key not in per_run}
        seeds = {"seeds": self.frame["seed"].unique().tolist()} if len(self.frame) > len(self.runs) else {}
        manifest = {"kind": "replay", "format": 1, **shared, "queues": queues, "warmup_ns": self.warmup_ns, **seeds}
        if (drawn := self._resampling) is not None:
            manifest["resampling"] = {"trace": drawn.trace, "block_ns": drawn.block_ns, "blocks": drawn.blocks}
        return manifest

    def save(self, folder: str | Path) -> dict[str, Path]:
        """Write report.html, jobs.csv, runs.csv, summary.csv, differences.csv and what `k8slab.load` needs.

        Parameters
        ----------
        folder : str or Path
            The output folder.

        Returns
        -------
        dict of str to Path
            The files that were written, by name.

        Raises
        ------
        OutputError
            If a file cannot be written.
        """
        with saving(folder, self.report) as output:
            return {**self.write_tables(output), "report": output.write_text("report.html", self.report())}

    def write_tables(self, output: OutputFolder) -> dict[str, Path]:
        """Add the files of `save`, except the report, to an open output folder, and return their paths by name."""
        frames = {"jobs": self.jobs, "summary": self.summary, "runs": self.frame, "differences": self.differences()}
        if has_interruptions(self.jobs) and all(hasattr(run.frames, "job_segments") for run in self.runs.values()):
            frames["job_segments"] = self._by_queue("job_segments")
        if all(hasattr(run.frames, "pod_intervals") for run in self.runs.values()):
            frames["pod_intervals"] = self._by_queue("pod_intervals")
        if all(run.wait_tables is not None for run in self.runs.values()):
            frames |= {"wait_causes": self.wait_causes(), "longest_waits": self.longest_waits()}
        return ResultWriter(output, "replay").write(
            frames | self.kueue_frames,
            self.manifest(),
            about=self._about,
            wait_evidence={name: encode_evidence(run.wait_evidence) for name, run in self.runs.items()},
            notices=list(map(asdict, self.notices)),
            units={name: unit for name, (_, unit) in next(iter(self.metrics.values())).items()},
            share_curves=[run.frames.share_curves._asdict() if len(self.jobs) else None for run in self.runs.values()],
        )

    @cached_property
    def _about(self) -> dict[str, Any]:
        """What the statistics and the report need to know about the simulation. A saved result keeps it."""
        run = next(iter(self.runs.values()))
        simulation = run.simulation
        has_draws = draws_ahead(simulation) or not all(isinstance(part, Workload) for part in simulation.parts)
        has_draws |= is_drawn(simulation.usage)
        # With one node and a fixed trace, only a policy that chooses among GPUs can use the seed.
        no_choice = len(simulation.cluster) == 1 and "GpuDevices" not in simulation.policy.plugin_names
        totals = zip(simulation.cluster.schema.names, simulation.cluster.totals().tolist(), strict=True)
        sections = [
            {**section, "title": f"{section['title']} under {name}"}
            for name, item in self.runs.items()
            for section in item.custom_sections
        ]
        assumptions = list(dict.fromkeys(sentence for item in self.runs.values() for sentence in item.assumptions))
        if run.simulation.usage is not None:
            assumptions[:0] = run.usage_sentences
        return {
            **({"assumptions": assumptions} if assumptions else {}),
            **({"custom_metrics": run.custom_metrics, "sections": sections} if simulation.reporters else {}),
            "gpus": sum(total / (1000 if name == GPU else 1) for name, total in totals if is_gpu(name)),
            **({} if self._resampling is None else self._resampling.about()),
            "deterministic": no_choice and not has_draws,
            "nodes": run.nodes_text(),
            "cores": float(simulation.cluster.totals()[0] / 1000),
            "policy": f"{simulation.policy.name}: {simulation.policy.summary}",
            "sources": run.input_summary.sources,
            "input_sentences": replay_sentences(self.runs),
            "inputs": input_rows([item.simulation for item in self.runs.values()]),
        }

    def report(self, remedies: Remedies | None = None) -> str:
        """Return the report as self-contained HTML.

        Parameters
        ----------
        remedies : Remedies, optional
            A result of `remedies`, which gets a section for each queue.

        Returns
        -------
        str
        """
        from k8slab.analysis.jobs.report import render

        return render(self, self._about, [] if remedies is None else remedies.sections())

    def _repr_html_(self) -> str:
        steps = "<code>.wait_causes()</code>, <code>.runs[queue].explain()</code> and <code>.explore()</code>"
        remedies = "To test what shortens the waits, use <code>.remedies()</code>."
        return f"{super()._repr_html_()}<p>To see why jobs waited, use {steps}. {remedies}</p>"

    def __repr__(self) -> str:
        return f"<QueueComparison of {', '.join(self.runs)}: {self.answer()}>"
