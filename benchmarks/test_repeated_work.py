"""Work that repeats: scores for equal pods, and the short runs and small placements of a sweep."""

import sys

import numpy as np

import k8slab
from benchmarks.measuring import cpu_seconds, report
from benchmarks.sizes import assert_full_size, check_answer, sized
from k8slab import simulation as sim
from k8slab.policies.incremental import scan_cache


def numpy_scores(cluster, workload):
    """Score an empty cluster by least allocation of CPU and memory."""
    allocatable = cluster.allocatable
    totals = np.empty((len(workload), len(cluster)))
    for pod, request in enumerate(workload.requests):
        left = allocatable - request[:, None]
        score = (100 * left[:2] // allocatable[:2]).sum(axis=0) // 2
        totals[pod] = np.where((left >= 0).all(axis=0), score, np.nan)
    return totals


def test_score_nodes():
    cluster, workload = k8slab.Cluster.synthetic(sized(1_000, 20)), k8slab.Workload.synthetic(sized(8_000, 100))
    frame, seconds = cpu_seconds(lambda: k8slab.score_nodes(cluster, workload, "least-allocated"))
    expected, numpy_s = cpu_seconds(lambda: numpy_scores(cluster, workload))
    np.testing.assert_array_equal(frame, expected)
    check_answer(np.nan_to_num(expected).astype(np.int64))
    report("`score_nodes` against NumPy by hand", f"{seconds:.2f} s, {seconds / numpy_s:.2f} times the time")
    assert_full_size(seconds <= 0.5 * numpy_s)


def heal(timeout_s, seed):
    tolerations = [f"node.kubernetes.io/unreachable:NoExecute@{timeout_s}"]
    web = sim.Deployment("web", {"cpu": 1}, replicas=100, startup="20s", tolerations=tolerations)
    faults = [sim.NodeFailures(mtbf="12h", repair="15m")]
    return k8slab.Simulation(k8slab.Cluster.synthetic(20), web, faults=faults, seed=seed).run("12h")


def test_sweep_of_short_runs(monkeypatch):
    def study():
        return k8slab.sweep(heal, {"timeout_s": [30, 120, 300]}, sized(10, 2), workers=1, progress=False).frame

    frame, seconds = cpu_seconds(study, rounds=3)
    monkeypatch.setattr(scan_cache, "SHORT_RUNS_TOTAL", sys.maxsize)
    expected, numpy_s = cpu_seconds(study, rounds=1)
    assert frame.equals(expected)
    check_answer(frame["attempts"].to_numpy(np.int64))
    report(
        "A sweep of short runs, against placing in NumPy", f"{seconds:.1f} s, {seconds / numpy_s:.2f} times the time"
    )
    assert_full_size(seconds <= 0.7 * numpy_s)


@k8slab.node_score
def fullest(node, pod, weight=1.0):
    return -node.free_cpu_milli / 1000 - weight * node.free_memory_bytes / 2**30


def test_sweep_of_small_placements(monkeypatch):
    cluster, workload = k8slab.Cluster.synthetic(50), k8slab.Workload.synthetic(400)

    def place(weight, seed):
        return k8slab.schedule(cluster, workload, fullest.with_parameters(weight=weight), seed=seed, order="shuffled")

    def study():
        return k8slab.sweep(place, {"weight": [0, 0.1, 0.25, 0.5, 1]}, sized(10, 1), workers=1, progress=False).frame

    first, first_s = cpu_seconds(study, rounds=1)
    second, second_s = cpu_seconds(study, rounds=1)
    monkeypatch.setattr(scan_cache, "SHORT_RUNS_TOTAL", sys.maxsize)
    expected, numpy_s = cpu_seconds(study, rounds=1)
    assert first.equals(expected)
    assert second.equals(expected)
    check_answer(expected["nodes_used"].to_numpy(np.int64))
    report("Two sweeps of small placements, against NumPy", f"{first_s:.1f} and {second_s:.2f} s, {numpy_s:.1f} s")
    assert_full_size(second_s <= 0.2 * numpy_s)
