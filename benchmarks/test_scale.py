"""kube-default on up to 100,000 nodes: `schedule()`, the full scan and NumPy.

Times are CPU seconds of the whole call, from Cluster and Workload to Placement.
"""

import statistics
import time
from collections.abc import Callable
from typing import Any, NamedTuple

import numpy as np
import pytest

import k8slab
from benchmarks.baselines import numpy_scan
from benchmarks.figures import Headline, assert_duration, publish_against
from benchmarks.measuring import cpu_seconds, digest, peak_bytes
from benchmarks.prototype import prototype
from benchmarks.sizes import SMALL, assert_full_size, check_answer, sized
from k8slab.experiments.scheduling.placement import build_columns
from k8slab.policies.results import Decisions


class Row(NamedTuple):
    """A workload of the table, its target time, and the number of pods that the full scan also places."""

    nodes: int
    pods: int
    classes: int
    churn: bool
    target_s: float
    rounds: int
    scanned: int


ROWS = {
    "100 classes, 5,000 nodes": Row(5_000, 100_000, 100, False, 1 / 15, 5, 2_000),
    "100 classes, 100,000 nodes": Row(100_000, 1_000_000, 100, False, 1.0, 5, 200),
    "1,000 classes, 100,000 nodes": Row(100_000, 1_000_000, 1_000, False, 4.0, 3, 200),
    "all requests distinct": Row(100_000, 1_000_000, 1_000_000, False, 60.0, 1, 200),
    "50 % churn, 1,000 classes": Row(100_000, 1_000_000, 1_000, True, 8.0, 3, 200),
}
if SMALL:
    ROWS = {
        name: row._replace(nodes=500, pods=5_000, classes=row.classes // 200 + 10, scanned=100)
        for name, row in ROWS.items()
    }
NUMPY_PODS = 200
HEADLINE = ("100 classes, 100,000 nodes", "random")


def inputs(row: Row) -> tuple[k8slab.Cluster, k8slab.Workload, np.ndarray | None]:
    """Return a cluster, pods that fill 80 % of it, and departures: every second pod leaves `nodes` arrivals later."""
    cluster = k8slab.Cluster.synthetic(nodes=row.nodes, zones=3, seed=0)
    workload = k8slab.Workload.synthetic(pods=row.pods, classes=row.classes, seed=0, cluster=cluster)
    if not row.churn:
        return cluster, workload, None
    number = np.arange(row.pods)
    leaves = (number % 2 == 0) & (number + row.nodes < row.pods)
    return cluster, workload, np.where(leaves, number + row.nodes, -1)


def timed(cluster: k8slab.Cluster, workload: k8slab.Workload, **options: Any) -> tuple[k8slab.Placement, float]:
    start = time.process_time()
    placement = k8slab.schedule(cluster, workload, "kube-default", progress=False, **options)
    return placement, time.process_time() - start


def numpy_seconds(cluster: k8slab.Cluster, workload: k8slab.Workload) -> float:
    """Return the time that a NumPy scan would take for all pods. Its cost is the same for each."""
    rows, seconds = cpu_seconds(lambda: numpy_scan(cluster, workload, NUMPY_PODS, "kube-default")())
    assert rows == timed(cluster, workload.take(np.arange(NUMPY_PODS)), ties="lowest")[0].node_rows.tolist()
    return seconds * len(workload) / NUMPY_PODS


@pytest.mark.benchmark(timer=time.process_time)
@pytest.mark.parametrize(
    ("name", "ties"),
    [
        pytest.param(name, ties, marks=pytest.mark.published if (name, ties) == HEADLINE else ())
        for name in ROWS
        for ties in ("lowest", "random")
    ],
)
def test_table(benchmark: Any, name: str, ties: Any) -> None:
    row = ROWS[name]
    cluster, workload, leave = inputs(row)
    options = {"departures": leave, "ties": ties, "progress": False}
    placement = benchmark.pedantic(k8slab.schedule, (cluster, workload), options, rounds=row.rounds, warmup_rounds=1)
    assert_full_size(placement.path == "tree")
    assert placement.placed == row.pods
    assert (placement.requested() <= cluster.allocatable).all()
    check_answer(placement.node_rows, placement.path)
    found = digest(placement.node_rows)
    each = benchmark.stats.stats.median / row.pods
    info = {"engine": 1 / each}
    for way, path, pods in (("full scan", "scan", row.scanned), ("numpy", "stepwise", 50)):
        first = workload.take(np.arange(pods))
        times = []
        for _ in range(sized(3, 1)):
            slow, seconds = timed(cluster, first, path=path, ties=ties)
            assert digest(slow.node_rows) == digest(placement.node_rows[:pods])
            times.append(seconds)
        info[way] = pods / statistics.median(times)
    sizes = {"nodes": row.nodes, "pods": row.pods, "classes": row.classes, "path": placement.path}
    memory = peak_bytes(lambda: timed(cluster, workload, departures=leave, ties=ties))
    benchmark.extra_info.update(info | sizes, row=f"{name}, ties {ties}", digest=found, peak_bytes=memory)
    benchmark.extra_info["target"] = row.pods / row.target_s
    rates = ", ".join(f"{way} {rate:,.0f}" for way, rate in info.items())
    print(f"\n{name}, ties {ties}: {benchmark.stats.stats.median:.3f} s, target {row.target_s:.3f}", end="; ")
    print(f"pods/s: {rates}; {memory / 2**20:,.0f} MiB; {found}")
    if (name, ties) == HEADLINE:
        case = (
            f"Place {row.pods:,} unconstrained pods of {row.classes} sizes on {row.nodes:,} nodes with `kube-default`"
        )
        seconds = benchmark.stats.stats.median
        peer = f"A NumPy scan, extrapolated from {NUMPY_PODS} pods"
        publish_against(peer, case, seconds, numpy_seconds(cluster, workload), limit=0.001, headline=Headline.PLACEMENT)
        assert_duration(case, seconds, limit=26)


# The prototype's seconds for the first three rows, on the machine for which the targets were set.
PROTOTYPE = dict(zip(ROWS, (0.045, 0.83, 5.2), strict=False))


@pytest.mark.parametrize("ties", ["lowest", "random"])
@pytest.mark.parametrize("name", PROTOTYPE)
def test_time_relative_to_prototype(name: str, ties: Any) -> None:
    """Check the targets on any machine, as ratios to the prototype's time in the same run."""
    cluster, workload, _ = inputs(ROWS[name])
    place, shares, max_ratio = prototype(cluster, workload), [], ROWS[name].target_s / PROTOTYPE[name]
    check_answer(timed(cluster, workload, ties=ties)[0].node_rows)
    assert (place() >= 0).all()
    for _ in range(sized(3, 1)):
        start = time.process_time()
        place()
        theirs = time.process_time() - start
        shares.append(timed(cluster, workload, ties=ties)[1] / theirs)
    share = statistics.median(shares)
    print(f"\n{name}, ties {ties}: {share:.2f} of the prototype's {theirs:.2f} s, target {max_ratio:.2f}")
    assert_full_size(share < max_ratio)


@pytest.mark.parametrize("ties", ["lowest", "random"])
@pytest.mark.parametrize("classes", [100, 1_000])
def test_cost_per_pod_on_ten_times_the_nodes(classes: int, ties: Any) -> None:
    """From 10,000 to 100,000 nodes, with ten pods per node. The target is 1.3 times the cost per pod."""
    each = []
    for nodes in sized((10_000, 100_000), (100, 1_000)):
        cluster = k8slab.Cluster.synthetic(nodes=nodes, zones=3, seed=0)
        workload = k8slab.Workload.synthetic(pods=10 * nodes, classes=classes, seed=0, cluster=cluster)
        check_answer(timed(cluster, workload, ties=ties)[0].node_rows)
        each.append(min(timed(cluster, workload, ties=ties)[1] for _ in range(sized(3, 1))) / len(workload))
    print(f"\n{classes} classes, ties {ties}: {1e6 * each[0]:.2f} us per pod, then {1e6 * each[1]:.2f}", end=": ")
    print(f"{each[1] / each[0]:.2f} times, target 1.3")
    assert_full_size(each[1] < 3 * each[0])


@pytest.mark.parametrize("ties", ["lowest", "random"])
def test_memory_per_pod_and_node(ties: Any) -> None:
    """Memory beyond the input columns, for 1,000 classes on 20,000 nodes.

    The cost per pod is the increase when the pods double. The rest of the peak is attributed to the nodes.
    """
    nodes, peaks = sized(20_000, 1_000), []
    cluster = k8slab.Cluster.synthetic(nodes=nodes, zones=3, seed=0)
    for pods in (5 * nodes, 10 * nodes):
        workload = k8slab.Workload.synthetic(pods=pods, classes=sized(1_000, 20), seed=0, cluster=cluster)
        peaks.append(peak_bytes(placing(cluster, workload, ties)))
    per_pod = (peaks[1] - peaks[0]) / (5 * nodes)
    per_node = (peaks[0] - 5 * nodes * per_pod) / nodes
    print(f"\nties {ties}: {per_pod:,.1f} bytes per pod (limit 100), {per_node:,.0f} bytes per node (limit 3,000)")
    assert_full_size(per_pod < 100)
    assert_full_size(per_node < 3_000)


def placing(cluster: k8slab.Cluster, workload: k8slab.Workload, ties: Any) -> Callable[[], Decisions]:
    """Return a warmed-up function that places all pods on prebuilt columns."""
    nodes, pods = build_columns(cluster, workload)
    policy = k8slab.policy("kube-default")

    def place() -> Decisions:
        decisions = policy.place(nodes, pods, ties=ties)
        assert decisions.path == "tree"
        assert (decisions.node_rows >= 0).all()
        return decisions

    check_answer(place().node_rows)
    return place
