"""Autoscaling at scale: removable nodes, VPA recommendations, cluster-autoscaler and Karpenter."""

import hashlib
import time
from dataclasses import replace

import numpy as np
import pytest

from benchmarks.figures import assert_duration, publish_duration
from benchmarks.measuring import report
from benchmarks.sizes import SMALL, assert_full_size, check_answer, sized
from benchmarks.test_simulation import CONCURRENT_PODS, full_simulation
from k8slab import Cluster, Simulation, Workload, removable_nodes, schedule
from k8slab.application.pod_autoscaling.vertical_recommender import VerticalRecommender
from k8slab.experiments.runtime.run import Run
from k8slab.simulation import (
    ClusterAutoscaler,
    Diurnal,
    Exponential,
    InstanceCatalogue,
    Karpenter,
    NodeGroup,
    NodePool,
    PodStream,
    cluster_of,
)

DAY_NS = 86_400 * 10**9
# At the small size, nodes and pods are this many times fewer, and a simulated day is shorter.
SHRINK = sized(1, 100)
DAY_S = sized(86_400.0, 3_600.0)
# The placements under Karpenter, by simulated days.
KARPENTER_DIGESTS = {0.2: "2e4b6b317027", 1: "5a1deefedfb3"}


@pytest.mark.parametrize(("nodes", "pods", "limit"), [(1_000, 30_000, 5), (5_000, 150_000, 60)])
@pytest.mark.parametrize("policy", ["least-allocated", "most-allocated"])
def test_removable_nodes(nodes, pods, limit, policy, record_property):
    nodes //= SHRINK
    pods //= SHRINK
    cluster = Cluster.synthetic(nodes=nodes, seed=0)
    state = schedule(cluster, Workload.synthetic(pods=pods, classes=100, cluster=cluster, seed=0), policy).state()
    removable_nodes(schedule(Cluster.synthetic(3), Workload.synthetic(pods=9)), bare_pods_move=True, progress=False)
    start = time.process_time()
    found = removable_nodes(state, bare_pods_move=True, progress=False)
    seconds = time.process_time() - start
    record_property("cpu_s", seconds)
    print(f"{nodes:,} nodes, {pods:,} pods, {policy}: {seconds:.2f} s of CPU; {found}")
    check_answer(found.moves)
    moved = found.moves.groupby("node", sort=False).size()
    removable = found.frame[found.frame["removable"] & (found.frame["pods"] > 0)].set_index("node")["pods"]
    assert (moved.reindex(removable.index) == removable).all()
    assert (found.moves["node"] != found.moves["target"]).all()
    assert_duration("Removable nodes", seconds, limit=limit)


def test_vpa_cpu_and_memory_samples(record_property):
    rng = np.random.default_rng(0)
    count, workloads = 1_000_000 // SHRINK, 10_000 // SHRINK
    workload, cores = rng.integers(workloads, size=count), rng.gamma(2.0, 0.3, count)
    memory = np.floor(rng.gamma(3.0, 2e8, count))
    at = np.arange(count) * (7 * DAY_NS // count)
    VerticalRecommender(1, 1).recommend()
    for each in (VerticalRecommender(1, 1), VerticalRecommender(workloads, workloads)):
        samples = slice(1) if each.confidence().size == 1 else slice(None)
        owners = np.zeros(1, dtype=np.int64) if each.confidence().size == 1 else workload
        start = time.process_time()
        each.add_cpu(owners, cores[samples], at[samples])
        each.add_memory(owners, owners, memory[samples], at[samples])
        found = each.recommend()
    seconds = time.process_time() - start
    record_property("cpu_s", seconds)
    print(f"1,000,000 CPU and memory samples, 10,000 workloads: {seconds:.2f} s of CPU")
    check_answer(found.target_cpu_milli)
    # The 90th percentile of gamma(2, 0.3) is 1.167 cores: the target adds bucket rounding and a 15 % margin.
    assert 1.167 * 1.10 < np.median(found.target_cpu_milli) / 1000 < 1.167 * 1.30
    assert_duration("VPA samples", seconds, limit=8)


SHAPES = Workload.synthetic(pods=30_000, classes=100, cluster=Cluster.synthetic(nodes=5_000, seed=0), seed=0)


def autoscaled(pods: int, days: float) -> Simulation:
    """About 28,000 long-running pods at a time. About 6,000 nodes are added and few are removed."""
    catalogue = InstanceCatalogue.example()
    groups = [
        NodeGroup(
            name="general",
            instance_type=catalogue["general-32"],
            min_size=500 // SHRINK,
            initial=1_000 // SHRINK,
            max_size=8_000,
        ),
        NodeGroup(name="memory", instance_type=catalogue["memory-32"], min_size=0, max_size=8_000),
    ]
    every = SHRINK * days * 86_400 / pods
    stream = PodStream("batch", SHAPES, Diurnal(every, swing=0.6), Exponential(28_000 * every / SHRINK))
    autoscaler = ClusterAutoscaler(
        groups=groups,
        evict_bare_pods=True,
        max_drain_parallelism=10,
        max_scale_down_parallelism=50,
        max_bulk_soft_taint_count=0,
    )
    return Simulation(cluster_of(groups), stream, autoscalers=[autoscaler])


@pytest.mark.parametrize("share", [0.03, 0.1, pytest.param(1.0, marks=pytest.mark.long)])
def test_cluster_autoscaler_with_steady_load(share, record_property):
    """The time should be nearly linear in the simulated duration."""
    simulation = autoscaled(500_000, 7)
    simulation.run("20m")
    start = time.process_time()
    run = simulation.run(7 * share * DAY_S)
    seconds = time.process_time() - start
    record_property("cpu_s", seconds)
    nodes = run.frames.node_groups.groupby("start_ns")["nodes"].sum()
    pods = hashlib.sha256(run.frames.pods.to_csv().encode()).hexdigest()[:12]
    print(
        f"{share:g} of the week: {seconds:.1f} s of CPU; {nodes.min():,.0f} to {nodes.max():,.0f} nodes; {run}; "
        f"{run.metrics['node_hours'][0]:,.0f} node hours, pods {pods}"
    )
    assert_full_size(run.metrics["nodes_launched"][0] > 0)
    check_answer(run.frames.pods[["pod", "node", "bound_s"]])
    assert run.metrics["pods_placed"][0] + run.metrics["pods_never_placed"][0] == run.metrics["pods_arrived"][0]
    assert_full_size(run.metrics["pods_never_placed"][0] < 0.01 * run.metrics["pods_arrived"][0])
    # Booting nodes are billed too, so the node hours are at least those of the ready nodes.
    assert run.metrics["node_hours"][0] >= run.metrics["nodes_ready_mean"][0] * 7 * DAY_S / 3600 * share * 0.999
    if share < 1:
        assert_duration("A day of steady load", seconds / (7 * share), limit=220)


@pytest.mark.published
def test_cost_of_soft_taints(record_property):
    """Soft taints are on by default."""
    without = autoscaled(50_000, 0.7)
    default = without.replaced(autoscalers=[replace(without.autoscalers[0], max_bulk_soft_taint_count=10)])
    seconds = [timed(simulation, 0.7, record_property)[0] for simulation in (without, default)]
    report("Soft taints, against the run without them", f"{seconds[1] / seconds[0]:.1f} times the time")
    publish_duration(
        "Simulate 17 hours and 50,000 pods without constraints under cluster-autoscaler", seconds[1], limit=100
    )
    assert_full_size(seconds[1] < 3 * seconds[0])


def daily_cycle(pods: int, days: float) -> Simulation:
    """Four-hour pods with a strong daily cycle. About 4,500 nodes are added and removed each day."""
    catalogue = InstanceCatalogue.example()
    groups = [
        NodeGroup(
            name="general",
            instance_type=catalogue["general-16"],
            min_size=1_000 // SHRINK,
            initial=1_000 // SHRINK,
            max_size=8_000,
        ),
        NodeGroup(name="memory", instance_type=catalogue["memory-16"], min_size=0, max_size=8_000),
    ]
    stream = PodStream("batch", SHAPES, Diurnal(SHRINK * days * 86_400 / pods, swing=0.95), Exponential("4h"))
    autoscaler = ClusterAutoscaler(
        groups=groups,
        evict_bare_pods=True,
        max_drain_parallelism=10,
        max_scale_down_parallelism=50,
        max_nodes_total=8_000,
        max_bulk_soft_taint_count=0,
    )
    return Simulation(cluster_of(groups), stream, autoscalers=[autoscaler])


def timed(simulation: Simulation, days: float, record_property) -> tuple[float, Run]:
    """Run an autoscaled simulation, check its invariants, and return the CPU seconds and the run."""
    simulation.run("8h" if days > 1 and not SMALL else "20m")
    start = time.process_time()
    run = simulation.run(days * DAY_S)
    seconds = time.process_time() - start
    record_property("cpu_s", seconds)
    nodes = run.frames.node_groups.groupby("start_ns")["nodes"].sum()
    found = {name: int(run.metrics[name][0]) for name in ("nodes_launched", "nodes_removed", "pods_evicted")}
    print(f"{days:g} days: {seconds:.1f} s of CPU; {nodes.min():,.0f} to {nodes.max():,.0f} nodes; {run}; {found}")
    check_answer(run.frames.pods[["pod", "node", "bound_s"]])
    assert run.metrics["pods_placed"][0] + run.metrics["pods_never_placed"][0] == run.metrics["pods_arrived"][0] > 0
    # A few pods are still waiting for booting nodes when the run ends.
    assert_full_size(run.metrics["pods_never_placed"][0] < 0.01 * run.metrics["pods_arrived"][0])
    assert (run.frames.node_intervals["end"] == "removed").sum() == found["nodes_removed"]
    # No pod is bound to a removed node.
    state = run._world.state
    assert state.node_alive[state.pod_node[state.pod_node >= 0]].all()
    return seconds, run


def assert_placements(run: Run, expected: str) -> None:
    """At the full size, compare a digest of where and when each pod was bound."""
    found = hashlib.sha256(run.frames.pods[["pod", "node", "bound_s"]].to_csv().encode()).hexdigest()[:12]
    assert_full_size(found == expected, f"the digest of the placements is {found}, and not {expected}")


@pytest.mark.parametrize(
    ("days", "joined", "removed"),
    [
        pytest.param(1, 5_500, 1_500, marks=pytest.mark.published),
        (2, 10_000, 5_500),
        pytest.param(7, 32_000, 27_000, marks=pytest.mark.long),
    ],
)
def test_cluster_autoscaler_with_daily_cycle(days, joined, removed, record_property):
    """Pods arrive at a rate of 500,000 per week."""
    seconds, run = timed(daily_cycle(500_000, 7), days, record_property)
    assert_full_size(run.metrics["nodes_launched"][0] > joined)
    assert_full_size(run.metrics["nodes_removed"][0] > removed)
    assert_full_size(run.frames.node_groups.groupby("start_ns")["nodes"].sum().between(1_000, 8_000).all())
    if days == 1:
        publish_duration("Simulate a day in which cluster-autoscaler adds over 5,500 nodes", seconds, limit=180)


def full_autoscaled_simulation() -> Simulation:
    """`full_simulation` with cluster-autoscaler. One wave of pods grows 1,000 nodes to 8,000, then half are removed."""
    week, catalogue, every = full_simulation(7), InstanceCatalogue.example(), SHRINK * 7 * 86_400 / 500_000
    groups = [
        NodeGroup(
            name=f"{kind}-{zone}", instance_type=catalogue[kind], zone=zone, min_size=least // SHRINK, max_size=8_000
        )
        for kind, zone, least in [("general-32", "a", 500), ("general-32", "b", 500), ("memory-32", "c", 0)]
    ]
    wave = Diurnal(every, swing=0.62, peak="3d", period="7d")
    autoscaler = ClusterAutoscaler(
        groups=groups,
        evict_bare_pods=True,
        max_drain_parallelism=10,
        max_scale_down_parallelism=50,
        max_bulk_soft_taint_count=0,
    )
    return week.replaced(
        cluster=cluster_of(groups),
        workload=[PodStream("batch", SHAPES, wave, Exponential(CONCURRENT_PODS * every)), *week.parts[1:]],
        autoscalers=[*week.autoscalers, autoscaler],
    )


def test_day_of_cluster_autoscaler_with_all_controllers(record_property):
    seconds, run = timed(full_autoscaled_simulation(), 1, record_property)
    assert_placements(run, "83bfe6f3604d")
    assert_duration("A day of cluster-autoscaler with all controllers", seconds, limit=400)


@pytest.mark.long
def test_cluster_autoscaler_with_all_controllers(record_property):
    _, run = timed(full_autoscaled_simulation(), 7, record_property)
    assert_full_size(run.metrics["nodes_launched"][0] > 7_000)
    assert_full_size(run.metrics["nodes_removed"][0] > 4_000)
    assert_full_size({"restart", "evict", "drain"} <= set(run.frames.healing["action"]))
    assert_full_size(run.frames.scaling["workload"].nunique() == 200)


@pytest.mark.filterwarnings("ignore:Karpenter is in a consolidation loop")
@pytest.mark.parametrize("days", KARPENTER_DIGESTS)
def test_karpenter_with_daily_cycle(days, record_property):
    """The pods of `daily_cycle`."""
    types = ["general-16", "general-32", "memory-16", "memory-32", "compute-16", "compute-36"]
    pool = NodePool(instance_types=types, initial={"general-16": 1_000 // SHRINK}, consolidate_after="5m")
    karpenter = Karpenter(node_pools=[pool])
    simulation = daily_cycle(500_000, 7).replaced(cluster=cluster_of(karpenter.groups), autoscalers=[karpenter])
    _, run = timed(simulation, days, record_property)
    assert_placements(run, KARPENTER_DIGESTS[days])
    # The 1,000 initial nodes are idle at night and are consolidated.
    assert_full_size(run.metrics["nodes_removed"][0] > 900)
