"""Workloads that leave a fast path, each against a comparable one that stays on it, in CPU time.

A case fails if its answer changes, or its ratio exceeds the limit, which is about twice the usual ratio.
The `dump-` and `openb-` cases need the environment variable K8SLAB_DATA: a folder with `kubernetes` and `openb`.
"""

import time
import warnings
from collections.abc import Callable
from functools import partial
from typing import Any, Final, NamedTuple

import numpy as np
import pytest

import k8slab
from benchmarks.measuring import cpu_seconds, data_path, digest, report
from benchmarks.sizes import assert_full_size, check_answer, sized
from k8slab import Cluster, Workload
from k8slab import simulation as sim
from k8slab.errors import InputWarning

Job = Callable[[], Any]
SELECTOR: Final = {"labelSelector": {"matchLabels": {"app": "web"}}}
PER_HOST: Final = [{**SELECTOR, "topologyKey": "kubernetes.io/hostname"}]
ANTI_AFFINITY: Final = {"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": PER_HOST}}}
ZONE_SPREAD: Final = {
    "topologySpreadConstraints": [
        {**SELECTOR, "topologyKey": "topology.kubernetes.io/zone", "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}
    ]
}


@k8slab.score_plugin
def tetris_numpy(free, allocatable, request, score):
    score[:] = (request[:2] / allocatable[:2].max(axis=1).astype(float) ** 2 * free[:2].T).sum(axis=1)


@k8slab.score_plugin
@k8slab.kernel
def tetris_kernel(free, allocatable, request, score):
    cpu, memory = request[0] / float(allocatable[0].max()) ** 2, request[1] / float(allocatable[1].max()) ** 2
    for node in range(len(score)):
        score[node] = cpu * free[0, node] + memory * free[1, node]


def scheduling(cluster: Cluster, pods: Workload, policy: Any = "kube-default") -> Job:
    return partial(k8slab.schedule, cluster, pods, policy, progress=False)


def simulating(cluster: Cluster, parts: Any, until: str, **options: Any) -> Job:
    return partial(k8slab.Simulation(cluster, parts, **options).run, until, progress=False)


def stream(nodes: int = 500, pods: int = 2000, gpu_milli: int = 0) -> Job:
    """Return an hour of Poisson arrivals that run for ten minutes on average."""
    cluster, shapes = Cluster.synthetic(nodes), Workload.synthetic(200)
    if gpu_milli:
        cluster = Cluster.from_frame(cluster.to_frame().assign(gpu_milli=8000))
        shapes = Workload.from_frame(shapes.to_frame().assign(gpu_milli=gpu_milli))
    return simulating(
        cluster, sim.PodStream("batch", shapes, sim.Poisson(3600 / pods), sim.Exponential("10m")), sized("1h", "15m")
    )


class CustomDurations:
    """The pods of a Job with a user's distribution are created step by step, as are those with constraints."""

    draw = sim.Exponential("5m").draw


def job(spec: dict[str, Any], durations: Any = None) -> Job:
    """Return a Job of 1,000 pods with this spec, 100 at a time."""
    part = sim.Job(
        "web",
        {"cpu": "1"},
        labels={"app": "web"},
        spec=spec,
        completions=sized(1000, 200),
        parallelism=100,
        durations=durations or sim.Exponential("5m"),
    )
    return simulating(Cluster.synthetic(500), part, "2h")


def openb(policy: str, count: int) -> tuple[Job, Job]:
    """Return the replay of a trace with its timestamps, and `schedule` of the same pods."""
    cluster, pods = k8slab.datasets.openb(data_path("openb"))
    pods = pods.take(np.arange(sized(count, count // 10)))
    return simulating(cluster, pods, "150d", policy=policy), scheduling(cluster, pods, policy)


def dump() -> tuple[Job, Job]:
    """Return the placement of all pods of a cluster dump, and of as many synthetic pods."""
    path = data_path("kubernetes", "large-kubectl-nodes-pods.json.gz")
    with warnings.catch_warnings(action="ignore", category=InputWarning):
        cluster, pods = Cluster.from_kubernetes(path).without_pods(), Workload.from_kubernetes(path, "all")
    return scheduling(cluster, pods), scheduling(Cluster.synthetic(len(cluster)), Workload.synthetic(len(pods)))


def plugin(score: Any) -> tuple[Job, Job]:
    inputs = Cluster.synthetic(1000), Workload.synthetic(sized(3000, 300))
    return scheduling(*inputs, k8slab.policy("first-fit").with_score(score)), scheduling(*inputs, "dot-product")


def node_autoscalers() -> tuple[Job, Job]:
    """Return the same stream of pods under Karpenter and under cluster-autoscaler."""
    kind = sim.InstanceCatalogue.example()["general-16"]
    shapes = Workload.from_frame({"pod": list("abc"), "cpu": [1, 2, 6], "memory": ["2Gi", "12Gi", "20Gi"]})
    pods = sim.PodStream("batch", shapes, sim.Poisson("5s"), sim.Exponential("30m"))
    karpenter = sim.Karpenter(node_pools=[sim.NodePool(instance_types=[kind], initial={"general-16": 4})])
    group = sim.NodeGroup(name="g", instance_type=kind, initial=4, max_size=2000)
    autoscaler = sim.ClusterAutoscaler(groups=[group], max_bulk_soft_taint_count=0)
    runs = [
        simulating(sim.cluster_of(one.groups), pods, sized("4h", "30m"), autoscalers=[one])
        for one in (karpenter, autoscaler)
    ]
    return runs[0], runs[1]


class Cliff(NamedTuple):
    """build : returns the case and its base; answer : the number of placed pods, and a digest of their nodes"""

    build: Callable[[], tuple[Job, Job]]
    limit: float
    answer: tuple[int, str]


CLIFFS: Final = {
    "sim-gpu": Cliff(lambda: (stream(gpu_milli=500), stream()), 2.5, (2083, "15b69f68bee3")),
    "sim-plain-job": Cliff(lambda: (job({}), stream(pods=1000)), 3, (1000, "4c06c20b35ec")),
    "sim-anti-job": Cliff(lambda: (job(ANTI_AFFINITY), job({}, CustomDurations())), 4.5, (1000, "4c06c20b35ec")),
    "sim-spread-job": Cliff(lambda: (job(ZONE_SPREAD), job({}, CustomDurations())), 4, (1000, "12022eb2243a")),
    "openb-replay": Cliff(partial(openb, "kube-default", 2000), 7, (2000, "0ed6f6ac99e1")),
    # The first pods often renew the estimate of the workload, which takes a step in Python.
    "openb-fgd": Cliff(partial(openb, "fgd", 300), 60, (300, "159373e5749a")),
    # The kernel scans all nodes for each of 1,000 pods that are pinned to one.
    "dump-schedule": Cliff(dump, 45, (2847, "b64d8047c541")),
    "plugin-kernel-1k": Cliff(partial(plugin, tetris_kernel), 14, (3000, "5dd600393010")),
    "plugin-numpy-1k": Cliff(partial(plugin, tetris_numpy), 24, (3000, "5dd600393010")),
    # Ten times the nodes and pods, so a ratio of 10 is linear.
    "growth-overload": Cliff(lambda: (stream(100, 20_000), stream(10, 2000)), 9, (10923, "c72aaa8b5b62")),
    # The disruption scan runs in Python; its profile is flat.
    "karpenter": Cliff(node_autoscalers, 35, (2980, "ebbbdb4d341e")),
}

DESCRIPTIONS: Final = {
    "sim-gpu": "2,000 arrivals that share GPUs, against the same without GPUs",
    "sim-plain-job": "A Job of 1,000 pods, against as many bare pods",
    "sim-anti-job": "A Job with anti-affinity, against the plain Job without fast-forwarding",
    "sim-spread-job": "A Job with hard zone spread, against the plain Job without fast-forwarding",
    "openb-replay": "2,000 pods of openb with their timestamps, against `schedule()`",
    "openb-fgd": "300 pods of openb under `fgd`, against `schedule()`",
    "dump-schedule": "All pods of a cluster dump, against as many synthetic pods",
    "plugin-kernel-1k": "A compiled whole-array score on 1,000 nodes, against `dot-product`",
    "plugin-numpy-1k": "A whole-array score in NumPy on 1,000 nodes, against `dot-product`",
    "growth-overload": "An overloaded cluster, against a tenth of its nodes and pods",
    "karpenter": "Karpenter, against cluster-autoscaler without soft taints",
}


def answer_of(result: Any) -> tuple[int, str]:
    if isinstance(result, k8slab.Placement):
        return result.placed, digest(result.node_rows)
    nodes = result.frames.pods["node"].astype(object)
    numbers = {name: number for number, name in enumerate(sorted(set(nodes.dropna())))}
    return result.metrics["pods_placed"][0], digest(np.array([numbers.get(name, -1) for name in nodes]))


@pytest.mark.benchmark(timer=time.process_time)
@pytest.mark.parametrize("name", CLIFFS)
def test_cliff(benchmark, name):
    cliff = CLIFFS[name]
    case, base = cliff.build()
    result = benchmark.pedantic(case, rounds=3, warmup_rounds=1)
    check_answer(*answer_of(result))
    assert_full_size(answer_of(result) == cliff.answer)
    base()
    seconds, base_seconds = benchmark.stats.stats.median, cpu_seconds(base, rounds=5)[1]
    ratio = benchmark.extra_info["ratio"] = round(seconds / base_seconds, 1)
    report(DESCRIPTIONS[name], f"{seconds:.2f} s; {ratio} times the time")
    assert_full_size(ratio <= cliff.limit)
