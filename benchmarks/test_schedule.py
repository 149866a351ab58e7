"""`schedule()` on 1,000 to 100,000 nodes, and against the Python and NumPy baselines."""

import json
import statistics
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pytest

import k8slab
from benchmarks.baselines import numpy_scan, python_loop
from benchmarks.measuring import cpu_seconds
from benchmarks.sizes import assert_full_size, check_answer, sized

ROOT = Path(__file__).parent.parent
CLASSES = 100


def inputs(nodes: int, pods: int) -> tuple[k8slab.Cluster, k8slab.Workload]:
    """Return a cluster, and pods that fill 80 % of it."""
    cluster = k8slab.Cluster.synthetic(nodes=nodes, seed=0)
    return cluster, k8slab.Workload.synthetic(pods=pods, classes=CLASSES, seed=0, cluster=cluster)


def assert_sound(placement: k8slab.Placement, pods: int) -> None:
    """Check that every pod is placed and that no node is overcommitted."""
    check_answer(placement.node_rows)
    assert placement.placed == pods
    assert (placement.requested() <= placement.cluster.allocatable).all()


@pytest.mark.parametrize("policy", ["most-allocated", "least-allocated", "kube-default", "best-fit"])
@pytest.mark.parametrize("nodes", [1_000, 5_000])
def test_schedule(benchmark: Any, nodes: int, policy: str) -> None:
    nodes = sized(nodes, nodes // 10)
    cluster, workload = inputs(nodes, 10 * nodes)
    placement = benchmark.pedantic(k8slab.schedule, (cluster, workload, policy), rounds=5, warmup_rounds=1)
    assert_sound(placement, 10 * nodes)
    first = workload.take(np.arange(1_000))
    scanned = k8slab.schedule(cluster, first, policy, path="scan")
    assert scanned.node_rows.tolist() == placement.node_rows[:1_000].tolist()
    benchmark.extra_info["pods_per_second"] = 10 * nodes / benchmark.stats.stats.median


# name: (baseline, number of pods that it places, rounds, minimum speedup of schedule())
BASELINES: dict[str, tuple[Callable[..., Any], int, int, int]] = {
    "plain Python": (python_loop, 150, 3, 1_000),
    "numpy": (numpy_scan, 1_000, 5, 100),
}


# CPU time, so that other load on the machine does not change the ratios.
@pytest.mark.benchmark(timer=time.process_time)
@pytest.mark.parametrize("policy", ["most-allocated", "least-allocated"])
def test_speedup_over_python_and_numpy(benchmark: Any, policy: str) -> None:
    """5,000 nodes and 100 classes, with equal placements."""
    cluster, workload = inputs(*sized((5_000, 500_000), (200, 2_000)))
    placement = benchmark.pedantic(k8slab.schedule, (cluster, workload, policy), rounds=5, warmup_rounds=1)
    assert_sound(placement, len(workload))
    ours = len(workload) / benchmark.stats.stats.median
    print(f"\n{policy}: {ours:,.0f} pods/s")
    row = f"{policy}, 100 classes"
    benchmark.extra_info.update(row=row, nodes=5_000, pods=500_000, path=placement.path, engine=ours)
    slow = []
    for name, (baseline, pods, rounds, min_speedup) in BASELINES.items():
        rate = pods / statistics.median(
            timed(baseline(cluster, workload, pods, policy), placement.node_rows[:pods].tolist())
            for _ in range(sized(rounds, 1))
        )
        benchmark.extra_info[name] = rate
        print(f"    {name}: {rate:,.0f} pods/s; {ours / rate:,.0f} times, target {min_speedup:,}")
        if ours < min_speedup * rate:
            slow.append(name)
    assert_full_size(not slow, f"too slow against {slow}, see above")


def timed(place: Callable[[], list[int]], expected: list[int]) -> float:
    """Return the CPU seconds of a baseline, and check its placement."""
    start = time.process_time()
    rows = place()
    seconds = time.process_time() - start
    assert rows == expected
    return seconds


MILLION = """
import json, sys, time
import numpy as np
import k8slab
nodes = int(sys.argv[3])
start = time.perf_counter()
cluster = k8slab.Cluster.synthetic(nodes=nodes, zones=3, seed=0)
workload = k8slab.Workload.synthetic(pods=10 * nodes, classes=100, seed=0)
made = time.perf_counter()
placement = k8slab.schedule(cluster, workload, policy=sys.argv[1])
done = time.perf_counter()
np.save(sys.argv[2], placement.node_rows)
with open("/proc/self/status") as status:
    peak = next(int(line.split()[1]) for line in status if line.startswith("VmHWM"))
print(json.dumps({"inputs_s": made - start, "schedule_s": done - made, "peak_bytes": 1024 * peak}))
"""


@pytest.mark.skipif(not sys.platform.startswith("linux"), reason="reads the peak memory from /proc")
@pytest.mark.parametrize("policy", ["most-allocated", "least-allocated"])
def test_a_million_pods_on_a_hundred_thousand_nodes(benchmark: Any, tmp_path: Path, policy: str) -> None:
    """In a new interpreter with cached kernels: under 10 s, and under 2 GB including the inputs."""
    warm, small = inputs(1_000, 10_000)
    k8slab.schedule(warm, small, policy, path="tree")
    nodes = sized(100_000, 1_000)
    rows = tmp_path / "rows.npy"
    results: list[dict[str, float]] = []

    def run() -> None:
        command = [sys.executable, "-c", MILLION, policy, str(rows), str(nodes)]
        results.append(json.loads(subprocess.run(command, cwd=ROOT, check=True, capture_output=True).stdout))

    benchmark.pedantic(run, rounds=3)
    schedule_s = statistics.median(run["schedule_s"] for run in results)
    peak = max(run["peak_bytes"] for run in results)
    benchmark.extra_info.update(schedule_s=schedule_s, peak_bytes=peak, inputs_s=results[0]["inputs_s"])
    print(f"\n{policy}: {schedule_s:.2f} s, {1_000_000 / schedule_s:,.0f} pods/s, {peak / 2**20:,.0f} MiB")

    cluster = k8slab.Cluster.synthetic(nodes=nodes, zones=3, seed=0)
    workload = k8slab.Workload.synthetic(pods=10 * nodes, classes=100, seed=0)
    node_rows = np.load(rows)
    assert (node_rows >= 0).all()
    check_answer(node_rows)
    requested = np.zeros((nodes, 3), dtype=np.int64)
    np.add.at(requested, node_rows, workload.requests)
    assert (requested <= cluster.allocatable.T).all()
    assert node_rows[:200].tolist() == numpy_scan(cluster, workload, 200, policy)()
    assert_full_size(schedule_s < 10.0)
    assert_full_size(peak < 2e9)


def test_checking_an_assignment_takes_at_most_twice_as_long_as_scheduling() -> None:
    problem = inputs(*sized((20_000, 200_000), (20, 200)))
    placement, schedule_s = cpu_seconds(lambda: k8slab.schedule(*problem, progress=False), rounds=3)
    given, check_s = cpu_seconds(lambda: k8slab.Placement.from_assignment(*problem, placement.node_rows), rounds=3)
    assert (given.node_rows == placement.node_rows).all()
    check_answer(given.node_rows)
    assert_full_size(check_s <= 2 * schedule_s)
