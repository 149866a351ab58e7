"""Replay a trace under several queue policies, and compare the results."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from os import PathLike
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, overload

import numpy as np

from k8slab.application.jobs.queue_policy import KUBERNETES, QueueLike, QueuePolicy, as_queue
from k8slab.datasets import Cluster, Trace, Workload, example_trace, load_trace
from k8slab.datasets.traces.card import RESHAPED
from k8slab.domain.api_parsing import expect_list
from k8slab.domain.notices import Notice, collected_warnings, emit_warnings, warn_of_input
from k8slab.domain.resources import CPU, ResourceSchema
from k8slab.errors import InputError, Interrupted
from k8slab.experiments.execution.copies import copy_for_run
from k8slab.experiments.execution.executor import check_workers, execute_all
from k8slab.experiments.jobs import samples

# The pickles of earlier releases name QueueComparison and Repeat in this module.
from k8slab.experiments.jobs.comparison import QueueComparison, Repeat, replay_metrics
from k8slab.experiments.jobs.doubts import OwnRun
from k8slab.experiments.jobs.drift import load_drifts
from k8slab.experiments.jobs.samples import Resampling, backlog_notices, blocks_of, sample_seeds, sample_speeds
from k8slab.experiments.kueue import replay_inputs as kueue_inputs
from k8slab.experiments.kueue.replay_inputs import KueueLike
from k8slab.experiments.runtime.simulation import Simulation
from k8slab.experiments.seeds import seed_list, with_seeds_of_suite
from k8slab.simulation.workloads.recorded_usage import RecordedUsage
from k8slab.units import duration_ns

if TYPE_CHECKING:
    from k8slab.datasets.suites.catalog import SuiteLike
    from k8slab.experiments.runtime.run import Run
    from k8slab.experiments.suites.result import SuiteComparison
    from k8slab.simulation.node_autoscaling.instance_types import NodeGroup

Jobs = Trace | Workload | str | PathLike[str]

DEFAULT_QUEUES: Final = ("fcfs", "easy")
_MAX_CORES_PER_POD: Final = 16
_MAX_ADDED_NODES: Final = 512  # per node group, for sizing pods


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
        this length, so more samples do not narrow them. Each queue also runs on the trace itself. The answer ranks
        the queues against the first, and an `InputWarning` names the intervals that the trace cannot support.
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
    drifts = blocks is not None and load_drifts(blocks)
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
        return Repeat(policy.name, seed, replay_metrics(run, warmup), run.end_notices)

    def run_trace(policy: QueuePolicy) -> OwnRun:
        run = simulate(policy, chosen[0], sampled=False)
        metrics = replay_metrics(run, warmup)
        return samples.own_run(metrics, run.frames.jobs, duration_ns(warmup), block_s, drifts=drifts)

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
