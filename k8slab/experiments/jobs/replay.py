"""Replay a trace under several queue policies, and compare the results."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from os import PathLike
from pathlib import Path
from typing import Any, Final, overload

from k8slab.analysis.trials.question import Better, MetricNames, Question
from k8slab.application.jobs.queue_policy import KUBERNETES, QueueLike, QueuePolicy, as_queue, as_queues
from k8slab.datasets import Cluster, Trace, Workload, example_trace, load_trace
from k8slab.datasets.traces.loading import warn_without_run_times
from k8slab.domain.cluster.api_parsing import expect_list
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.notices import warn_of_input
from k8slab.errors import InputError
from k8slab.experiments.execution.executor import check_workers

# The pickles of earlier releases name QueueComparison and Repeat in this module.
from k8slab.experiments.jobs.comparison import QueueComparison
from k8slab.experiments.jobs.comparison import Repeat as Repeat
from k8slab.experiments.jobs.queue_runner import InputsOf, QueueRunner
from k8slab.experiments.jobs.replay_inputs import nodes_and_pods
from k8slab.experiments.jobs.samples import blocks_of, sample_seeds
from k8slab.experiments.kueue import replay_inputs as kueue_inputs
from k8slab.experiments.kueue.replay_inputs import KueueLike
from k8slab.experiments.seeds import seed_list
from k8slab.units import duration_ns
lazy from k8slab.datasets.suites.catalog import SuiteLike
lazy from k8slab.datasets.suites.suite import Suite
lazy from k8slab.experiments.suites.queues import SUITE_QUEUES, QueueRuns, contestant
lazy from k8slab.experiments.suites.result import SuiteComparison
lazy from k8slab.experiments.suites.runs import checked_suite, run_suite
lazy from k8slab.simulation.kueue.settings import Kueue
lazy from k8slab.simulation.node_autoscaling.instance_types import NodeGroup

Jobs = Trace | Workload | str | PathLike[str]
Queues = QueueLike | Sequence[QueueLike] | Mapping[str, QueueLike]

DEFAULT_QUEUES: Final = ("fcfs", "easy")


@overload
def replay(*, suite: SuiteLike, **options: Any) -> SuiteComparison: ...
@overload
def replay(
    trace: Jobs | Cluster | None = ...,
    cluster: Cluster | Jobs | None = ...,
    queues: Queues | None = ...,
    **options: Any,
) -> QueueComparison: ...
def replay(
    trace: Jobs | Cluster | None = None,
    cluster: Cluster | Jobs | None = None,
    queues: Queues | None = None,
    *,
    kueue: KueueLike | Sequence[KueueLike] | Mapping[str, KueueLike] = (),
    warmup: str | float = 0,
    until: str | float | None = "completion",
    cores_per_pod: int | None = None,
    processors: int | None = None,
    gpus: int | None = None,
    seeds: Iterable[int] | int | None = None,
    resample: int | bool = False,
    block: str | float | None = None,
    workers: int | None = None,
    progress: bool = True,
    suite: SuiteLike | None = None,
    metric: MetricNames = None,
    better: Better = None,
    baseline: str | None = None,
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
    queues : str, QueuePolicy or callable, or a sequence or mapping of these, optional
        The queue policies, by default "fcfs" and "easy"; see `Simulation`. The keys of a mapping name them. In a
        sequence, different policies with the same name are numbered. Do not confuse this with the setting `queue`:
        with `kueue`, ``queue="sjf"`` orders the jobs that Kueue admits, whereas ``queues=["sjf"]`` adds a run
        without Kueue.
    kueue : Kueue or path, or a sequence or mapping of these, default ()
        Kueue configurations, each of which is one more queue of the comparison. They replace the default `queues`.
        The jobs that they admit start in the order of `queue`, as in `Simulation`. Without a `cluster`, the pool is as
        large as their quotas, so that only quota limits.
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
    seeds : iterable of int or int, optional
        The seeds, or their number, starting at `seed`. They determine random ties and faults, equally for all queues.
        The default is one. Without a `seed`, queues that draw more than ties get 10, or as many as a verdict needs.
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
        its own settings and default seeds, so only `queues`, `seeds`, `workers`, `progress` and a question can be given
        with it. The answer is about the first queue. By default, six built-in queues without preemption are compared.
    metric : str or list of str, optional
        The metrics that the text, the table, the plot and the report are about; see `TrialResult.focus`.
        With `suite`, the one metric to rank by instead of the suite's own, such as "wait_p95".
    better : {"higher", "lower"}, optional
        The direction of `metric`. It is known for the built-in metrics.
    baseline : str, optional
        The name of the reference queue; by default the first.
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
        set_by_suite = {
            "trace": trace,
            "cluster": cluster,
            "kueue": kueue,
            "warmup": warmup,
            "until": until,
            "cores_per_pod": cores_per_pod,
            "processors": processors,
            "gpus": gpus,
            "resample": resample,
            "block": block,
            **settings,
        }
        loaded = checked_suite(suite, replay, set_by_suite, metric=metric, better=better)
        return _replay_suite(loaded, queues, seeds, baseline, workers=workers, progress=progress)
    question = Question().updated(metric, getattr(baseline, "name", baseline), better)
    trace, cluster = _trace_and_cluster(trace, cluster)
    check_workers(workers)
    duration_ns(warmup, "warmup")
    queue = settings.get("queue")  # `Simulation` accepts it, but each run replaces it.
    settings = _run_settings(settings, trace)
    source = _read_jobs(trace)
    blocks = blocks_of(source, resample, block)
    configurations = kueue_inputs.configurations(kueue or (), has_cluster=cluster is not None)
    policies, kueue_of = _queues_with_kueue(queues, queue, configurations)
    question.check_baseline([policy.name for policy in policies])

    # Without a cluster, Kueue runs on a pool of the size of its quotas.
    inputs_of: InputsOf
    if configurations and cluster is None and cores_per_pod is None:
        inputs_of = partial(kueue_inputs.quota_pool, variants=configurations, processors=processors, gpus=gpus)
        settings.setdefault("gpu_model", "pooled")
    else:
        inputs_of = partial(
            nodes_and_pods,
            cluster=cluster,
            cores_per_pod=cores_per_pod,
            processors=processors,
            gpus=gpus,
            groups=_node_groups(settings["autoscalers"]),
        )
    runs = QueueRunner(source, inputs_of, settings, blocks=blocks, kueue_of=kueue_of, warmup=warmup, until=until)
    chosen_seeds = sample_seeds(resample, seeds)
    return question.run(partial(runs.compare, policies, chosen_seeds, workers=workers, progress=progress))


def _replay_suite(
    suite: Suite,
    queues: Queues | None,
    seeds: Iterable[int] | int | None,
    baseline: str | None,
    *,
    workers: int | None,
    progress: bool,
) -> SuiteComparison:
    """Run `replay` on each input of a suite."""
    policies = _named_queues(as_queues(SUITE_QUEUES if queues is None else queues), [])
    Question(baseline=baseline).check_baseline([policy.name for policy in policies])
    return run_suite(
        suite,
        list(map(contestant, policies)),
        QueueRuns(suite, policies, replay),
        seed_list(suite.seeds if seeds is None else seeds),
        subject=None if queues is None else policies[0].name,
        baseline=baseline or policies[0].name,
        workers=workers,
        progress=progress,
    )


def _queues_or_queue(queues: Queues | None, queue: QueueLike) -> Queues:
    """Return the queues of a call that has the argument `queue` of `Simulation`."""
    if queues is None:
        return queue
    warn_of_input("replay ignores queue=, because queues= is given too.")
    return queues


def _run_settings(given: Mapping[str, Any], trace: Jobs | None) -> dict[str, Any]:
    """Return the arguments of `Simulation` that all runs share."""
    settings = {name: value for name, value in given.items() if name != "queue"}
    settings["autoscalers"] = expect_list(settings.get("autoscalers", ()), "autoscalers", "autoscalers")
    usage = settings.get("usage")
    if isinstance(usage, str) and usage == "trace" and isinstance(trace, str | PathLike):
        settings["usage"] = Path(trace)
    return settings


def _read_jobs(trace: Jobs | None) -> Trace | Workload:
    """Return the jobs, with a warning if none has a run time."""
    if trace is None:
        return example_trace()
    if isinstance(trace, Workload):
        if trace.duration_ns is None or (trace.duration_ns == NEVER).all():
            warn_of_input("No pod has a run time, so none ends. Load the table with columns={'duration': 'HEADING'}.")
        return trace
    if isinstance(trace, Trace):
        warn_without_run_times(trace)
        return trace
    return load_trace(trace)


def _node_groups(autoscalers: Iterable[object]) -> list[NodeGroup]:
    return [group for autoscaler in autoscalers for group in getattr(autoscaler, "groups", ())]


def _queues_with_kueue(
    queues: Queues | None, queue: QueueLike | None, configurations: Sequence[Kueue]
) -> tuple[list[QueuePolicy], dict[str, Kueue]]:
    """Return all queues to compare, and the Kueue configuration of each queue that has one, by the queue's name."""
    if queue is not None and not configurations:
        queues = _queues_or_queue(queues, queue)
    defaults = () if configurations else DEFAULT_QUEUES
    listed = as_queues(defaults if queues is None else queues)
    under_kueue = as_queue(queue) if queue is not None and configurations else KUBERNETES
    policies = _named_queues(listed, [replace(under_kueue, name=kueue.name) for kueue in configurations])
    with_kueue = policies[len(listed) :]
    return policies, {policy.name: kueue for policy, kueue in zip(with_kueue, configurations, strict=True)}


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
        "Read nodes with Cluster.load, from_frame or from_kubernetes, and name queue policies with queues="
    )


def _named_queues(given: Sequence[QueuePolicy], under_kueue: Sequence[QueuePolicy]) -> list[QueuePolicy]:
    """Return the policies, followed by those that have the names of Kueue configurations."""
    policies = [*given, *under_kueue]
    names = [policy.name for policy in policies]
    if not policies or any(given.count(policy) > 1 for policy in given):
        raise InputError(f"the queues are named {names}; expected at least one queue, and each name once")
    # A policy whose name is already taken gets its position as a suffix.
    return [
        policy if names.index(policy.name) == index else replace(policy, name=f"{policy.name} #{index + 1}")
        for index, policy in enumerate(policies)
    ]
