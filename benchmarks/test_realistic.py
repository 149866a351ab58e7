"""CPU time in realistic use, each case against a comparable fast run or a tenth of its size.

In a `-growth` case, a ratio of 10 is linear. Times exclude generating the inputs, and compiling or loading kernels.
Each case asserts a digest of its results, so that an optimization cannot change a decision.
"""

from collections.abc import Callable
from functools import cache, partial
from typing import NamedTuple

import numpy as np
import pytest

import k8slab
from benchmarks.figures import publish_duration, publish_growth
from benchmarks.generated import (
    DAEMONS,
    FAULTS,
    GPU_NODE_TYPE,
    NODE_TYPE,
    constraint,
    dump,
    gpu_cluster,
    gpu_jobs,
    manifest,
)
from benchmarks.measuring import data_path, digest, report
from benchmarks.sizes import assert_full_size, check_answer, sized
from benchmarks.timing import Timing, cpu
from k8slab import Cluster, Workload
from k8slab import simulation as sim

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # the notices about what a dump or trace lacks
MOVES = ["pod", "outcome", "to_node"]
BINDINGS = ["pod", "node", "bound_s"]
# The nodes of the two dumps of a growth case.
TENTH, WHOLE = sized((50, 500), (20, 30))
GPU_NODES, GPU_JOBS = sized((64, 500), (32, 100))
DAILY_LOAD_UNTIL = sized("6h", "1h")


# -- What-if questions -------------------------------------------------------------------


@cache
def what_if(nodes):
    """Return a loaded dump that has answered two questions, so that its baseline is known and its start is recorded.

    Otherwise only the large case, which is timed once, would include the recording.
    """
    cluster = k8slab.ClusterWhatIf(dump(nodes))
    for _ in range(2):
        assert cluster.drain("node-0").ok
    return cluster


@cache
def drain(nodes):
    """Drain a tenth of the nodes."""

    def job():
        answer = cluster.drain([f"node-{row}" for row in range(nodes // 10)])
        assert answer.ok
        assert (answer.pods["outcome"] == "moved").sum() > nodes
        return answer.pods[MOVES]

    cluster = what_if(nodes)
    return cpu(job)


@cache
def lose_zone(nodes):
    def job():
        pods = cluster.lose_zone("a").pods
        outcomes = pods["outcome"].value_counts()
        assert outcomes["moved"] > 4 * nodes
        assert outcomes["terminating"] > 0
        return pods[MOVES]

    cluster = what_if(nodes)
    return cpu(job)


def removable(nodes):
    def job():
        names = list(cluster.removable_nodes().removable)
        assert names
        return " ".join(names)

    cluster = what_if(nodes)
    return cpu(job)


def add_nodes(nodes):
    def job():
        pods = cluster.add_nodes(3).pods
        assert (pods["outcome"] == "scheduled").sum() == 3 * len(DAEMONS)
        return pods[MOVES]

    cluster = what_if(nodes)
    return cpu(job)


def drain_one(nodes):
    cluster = what_if(nodes)
    return cpu(lambda: cluster.drain("node-1").pods[MOVES])


def unplaced(nodes):
    """Return the empty nodes of a dump, and all its pods."""
    objects = dump(nodes, volumes=False)
    return Cluster.from_kubernetes(objects).without_pods(), Workload.from_kubernetes(objects, "all")


def place(cluster, pods, policy="kube-default", least=0.95):
    def job():
        placement = k8slab.schedule(cluster, pods, policy, progress=False)
        assert placement.placed >= least * len(pods)
        return digest(placement.node_rows)

    return cpu(job)


def schedule_dump(nodes):
    cluster, pods = unplaced(nodes)
    return place(Cluster.synthetic(nodes), Workload.synthetic(len(pods)), least=0.5), place(cluster, pods)


@k8slab.node_score
def tetris(node, pod):
    return (
        pod.cpu_milli * node.free_cpu_milli / node.allocatable_cpu_milli**2
        + pod.memory_bytes * node.free_memory_bytes / node.allocatable_memory_bytes**2
    )


# -- Simulations of a dump ---------------------------------------------------------------


def simulate(simulation, until, least_placed):
    def job():
        run = simulation.run(until, progress=False)
        assert run.metrics["pods_placed"][0] >= least_placed
        return lambda: run.frames.pods[BINDINGS]

    return cpu(job)


@cache
def batch_work(nodes, as_jobs, policy="kube-default"):
    """Simulate an hour of a dump with 12 short pods per node: bare, or in Jobs of 100."""
    requests, count = {"cpu": "500m", "memory": "1Gi"}, 12 * nodes
    if as_jobs:
        work = [
            sim.Job(f"job-{number}", requests, completions=100, parallelism=4, durations=sim.Exponential("2m"))
            for number in range(count // 100)
        ]
    else:
        shape = Workload.from_frame({"pod": ["batch"], "cpu": ["500m"], "memory": ["1Gi"]})
        work = sim.PodStream("batch", shape, sim.Poisson(3600 / count), sim.Exponential("2m"))
    return simulate(k8slab.Simulation.from_kubernetes(dump(nodes), workload=work, policy=policy), "1h", 0.8 * count)


@cache
def daily_load(nodes, until=DAILY_LOAD_UNTIL, policy="kube-default"):
    """Simulate a dump with one more Deployment per five nodes, each under an HPA, whose load rises until 14:00."""
    names = [f"web-{number}" for number in range(nodes // 5)]
    web = [
        sim.Deployment(
            name,
            {"cpu": "250m", "memory": "512Mi"},
            labels={"app": name},
            replicas=10,
            startup="20s",
            load=sim.Load(cpu=3 + number % 7 / 5, swing=0.6),
            spec=constraint(("", "", "soft-anti", "hard-spread")[number % 4], name),
        )
        for number, name in enumerate(names)
    ]
    scalers = [sim.HorizontalAutoscaler(name, 2, 60) for name in names]
    simulation = k8slab.Simulation.from_kubernetes(dump(nodes), workload=web, autoscalers=scalers, policy=policy)
    return simulate(simulation, until, 10 * len(names))


def karpenter(nodes, until="10m"):
    """Simulate a dump with a NodePool that consolidates, and without it."""
    disruption = {"consolidationPolicy": "WhenEmptyOrUnderutilized", "consolidateAfter": "1m"}
    pool = manifest(
        "NodePool",
        "default",
        apiVersion="karpenter.sh/v1",
        spec={"template": {"spec": {"requirements": []}}, "disruption": disruption},
    )

    def job():
        run = managed.run(until, progress=False)
        assert len(run.frames.disruptions) > 0
        return lambda: run.frames.pods[BINDINGS]

    managed = k8slab.Simulation.from_kubernetes([*dump(nodes), pool])
    return simulate(k8slab.Simulation.from_kubernetes(dump(nodes)), until, 0), cpu(job)


# -- Job queues --------------------------------------------------------------------------


def replay(cluster, jobs, **settings):
    def job():
        run = k8slab.Simulation(cluster, jobs, **settings).run("completion", progress=False)
        assert (run.frames.jobs["status"] == "completed").mean() > 0.95
        return lambda: run.frames.pods[BINDINGS]

    return cpu(job)


def against_easy(nodes=GPU_NODES, jobs=GPU_JOBS, load=0.85, columns=None, **settings):
    """Replay GPU jobs under plain `easy`, and with one more feature."""
    cluster = gpu_cluster(nodes)
    base = replay(cluster, gpu_jobs(nodes, jobs, load), queue="easy")
    return base, replay(cluster, gpu_jobs(nodes, jobs, load, **columns or {}), **{"queue": "easy", **settings})


def with_autoscaler(nodes=GPU_NODES, jobs=GPU_JOBS):
    groups = [
        sim.NodeGroup(name="gpu", instance_type=GPU_NODE_TYPE, initial=nodes // 2, min_size=nodes // 4, max_size=nodes)
    ]
    workload, scaler = gpu_jobs(nodes, jobs), sim.ClusterAutoscaler(groups=groups)
    base = replay(gpu_cluster(nodes), workload, queue="easy")
    return base, replay(sim.cluster_of(groups), workload, queue="easy", autoscalers=[scaler])


def overloaded(nodes, jobs, **settings):
    nodes, jobs = sized((nodes, jobs), (nodes // 4, jobs // 10))
    return replay(gpu_cluster(nodes), gpu_jobs(nodes, jobs, load=1.5), queue="easy", **settings)


def dlrm(until="1m"):
    """Start the 7,280 instances that run at the beginning of the DLRM trace: by `schedule()`, and under `easy`."""
    trace = k8slab.datasets.load_trace(data_path("traces", "dlrm2025.csv"))
    cluster = Cluster.load(data_path("traces", "spot2026_nodes.csv"))
    pods = trace.select(trace.jobs["submit_s"] == 0).workload()
    queued = k8slab.Simulation(cluster, pods, queue="easy")
    return place(cluster, pods, least=0.5), simulate(queued, until, len(pods) / 2)


def preemption(nodes, priorities):
    """Simulate an hour of a cluster that is asked for a third more than it has."""
    shape = {"pod": list("abc"), "cpu": [1, 2, 4], "memory": ["2Gi", "4Gi", "8Gi"]}
    cluster = sim.cluster_of([sim.NodeGroup(name="general", instance_type=NODE_TYPE, initial=nodes, max_size=nodes)])
    every = 3 * 600 * (7 / 3) / (16 * nodes * 4 / 3)
    streams = [
        sim.PodStream(
            f"tier-{tier}",
            Workload.from_frame({**shape, "priority": [priority] * 3}),
            sim.Poisson(every),
            sim.Exponential("10m"),
        )
        for tier, priority in enumerate(priorities)
    ]
    return simulate(k8slab.Simulation(cluster, streams), "1h", 20 * nodes)


AGING = k8slab.QueuePolicy(lambda job: job.estimate_s - job.wait_s / 2, when_blocked="backfill", name="aging")
RACKS = {"topology_key": lambda jobs: np.where(jobs["pods"] > 1, "rack", "")}
PRIORITIES = {"priority": lambda jobs: np.arange(len(jobs)) % 3}
WITH_TETRIS = k8slab.policy("kube-default").with_score(tetris, weight=500)


class Case(NamedTuple):
    """`measure` returns the timings of the base and of the case. `limit` is about twice their usual ratio."""

    description: str
    measure: Callable[[], tuple[Timing, Timing]]
    answer: str
    limit: float


CASES = {
    "drain-growth": Case(
        "What-if: drain a tenth of the nodes of a dump of 50 nodes",
        lambda: (drain(TENTH), drain(WHOLE)),
        "bf3863dd43d5",
        limit=11,
    ),
    "zone-growth": Case(
        "What-if: lose a zone of a dump of 50 nodes",
        lambda: (lose_zone(TENTH), lose_zone(WHOLE)),
        "d3d063a93f35",
        limit=15,
    ),
    "add-nodes": Case(
        "What-if: add three nodes to 200, against draining one",
        lambda: (drain_one(sized(200, 30)), add_nodes(sized(200, 30))),
        "cf811d59a378",
        limit=4,
    ),
    "removable-growth": Case(
        "What-if: find the removable nodes of a dump of 20 nodes",
        lambda: (removable(20), removable(sized(200, 30))),
        "cc7a5139d6c8",
        limit=20,
    ),
    "dump-schedule": Case(
        "`schedule()` all pods of a dump of 500 nodes, against synthetic pods",
        partial(schedule_dump, WHOLE),
        "f60c4b13d700",
        limit=75,
    ),
    "dump-jobs": Case(
        "An hour of a dump of 100 nodes with Jobs, against bare pods",
        lambda: (batch_work(sized(100, 20), False), batch_work(sized(100, 20), True)),
        "88352da92efb",
        limit=2.5,
    ),
    "dump-node-score": Case(
        "Six hours of a dump of 50 nodes with HPAs and a `node_score`, against none",
        lambda: (daily_load(TENTH), daily_load(TENTH, policy=WITH_TETRIS)),
        "84721aba9a50",
        limit=2.5,
    ),
    "dump-karpenter": Case(
        "Simulate ten minutes of a dump of 50 nodes that Karpenter consolidates",
        partial(karpenter, sized(50, 12)),
        "e6cff8bfe5e0",
        limit=48,
    ),
    "replay-faults": Case(
        "500 GPU jobs with rare node failures, against plain `easy`",
        partial(against_easy, faults=FAULTS),
        "54e57a3f8d19",
        limit=4.5,
    ),
    "replay-own-order": Case(
        "500 GPU jobs with a custom order that reads `wait_s`, against plain `easy`",
        partial(against_easy, queue=AGING),
        "54e57a1465ea",
        limit=3.5,
    ),
    "replay-topology": Case(
        "500 GPU jobs with each gang in one rack, against plain `easy`",
        partial(against_easy, columns=RACKS),
        "54e57a337920",
        limit=2.5,
    ),
    "replay-priorities": Case(
        "500 GPU jobs with three priorities and preemption, against plain `easy`",
        partial(against_easy, columns=PRIORITIES, queue="kubernetes"),
        "54e57aeab921",
        limit=8,
    ),
    "replay-autoscaler": Case(
        "Replay 500 GPU jobs under `easy`, on up to 64 nodes of cluster-autoscaler",
        with_autoscaler,
        "54e57a82d869",
        limit=160,
    ),
    "overload-faults": Case(
        "1,200 GPU jobs on 80 nodes at 150 % load with node failures, against none",
        lambda: (overloaded(80, 1200), overloaded(80, 1200, faults=FAULTS)),
        "f1b834eab577",
        limit=4,
    ),
    "overload-growth": Case(
        "Replay 1,000 GPU jobs under `easy`, on 64 nodes at 150 % load",
        lambda: (overloaded(64, 1000), overloaded(640, 10_000)),
        "4a4678653409",
        limit=32,
    ),
    "preemption": Case(
        "Simulate an hour of 30 overloaded nodes, with preemption among three priorities",
        lambda: (preemption(sized(30, 4), (0, 0, 0)), preemption(sized(30, 4), (0, 10, 20))),
        "33a451f398e3",
        limit=190,
    ),
    "dlrm-easy": Case(
        "The first instant of the DLRM trace under `easy`, against `schedule()`", dlrm, "95c64ffef60d", limit=11
    ),
}
# The performance page shows the growth cases, and the time of these cases, with these limits.
DURATION_LIMITS = {"dump-karpenter": 45, "replay-autoscaler": 25, "preemption": 36}


@pytest.mark.published
@pytest.mark.parametrize("name", CASES)
def test_ratio(name):
    case = CASES[name]
    base, measured = case.measure()
    ratio = measured.seconds / base.seconds
    report(
        f"{name}: {case.description}", f"base {base.seconds:.3f} s, case {measured.seconds:.3f} s, ratio {ratio:.1f}"
    )
    check_answer(base.answer, measured.answer)
    assert_full_size(base.answer + measured.answer == case.answer, f"the answer is {base.answer}{measured.answer}")
    if name.endswith("-growth"):
        publish_growth(case.description, base.seconds, measured.seconds, limit=case.limit)
    if name in DURATION_LIMITS:
        publish_duration(case.description, measured.seconds, limit=DURATION_LIMITS[name])
    miss = f"{case.description}: the ratio {ratio:.1f} is above the limit of {case.limit:g}"
    assert_full_size(ratio <= case.limit, miss)
