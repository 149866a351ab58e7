"""Bounds on placements, against exhaustive search and against the policies."""

from dataclasses import replace

import numpy as np
import pytest

import k8slab
from k8slab import Cluster, Workload, placement_bound
from k8slab.errors import InputError
from k8slab.experiments.bin_packing import shape_lp
from k8slab.experiments.scheduling.output.comparison_notes import bound_note
from k8slab.experiments.scheduling.output.report import render
from k8slab.experiments.scheduling.placement_metrics import measured_row
from tests.reference.naive_packing import all_placements

METRICS = ("nodes_used", "placed", "placed_percent", "cpu_allocated_percent", "memory_allocated_percent")


def small_case(seed):
    """Three nodes, one of which may run a pod of low priority, and six pods."""
    rng = np.random.default_rng(seed)
    allocatable = np.vstack([rng.choice([6, 8, 12], size=(2, 3)), rng.integers(2, 5, size=3)])
    running = Workload.of(["old"], [[*rng.integers(1, 6, size=2), 1]], priority=[-1])
    bound = {"bound": running, "bound_node": [0]} if seed % 2 else {}
    requests = np.column_stack([rng.integers(0, 8, size=(6, 2)), np.ones(6, dtype=int)])
    return Cluster.of(list("abc"), allocatable, **bound), Workload.of(list("uvwxyz"), requests)


@pytest.mark.long
@pytest.mark.parametrize("coarse", [False, True])
def test_no_placement_beats_a_bound_and_most_bounds_are_optima(coarse, monkeypatch):
    if coarse:
        monkeypatch.setattr(shape_lp, "_MAX_GROUPS", 1)
        monkeypatch.setattr(shape_lp, "_MAX_CLASSES", 2)
    exact = []
    for seed in range(16):
        cluster, workload = small_case(seed)
        rows = all_placements(workload.requests, (cluster.allocatable - cluster.requested()).T)
        placed = (rows >= 0).sum(axis=1)
        cpu = 100 * ((rows >= 0) @ workload.requests[:, 0] + cluster.requested()[0].sum()).max() / cluster.totals()[0]
        used = sum((rows == node).any(axis=1) | (node in cluster.bound_node) for node in range(3))
        distances = [
            placement_bound(cluster, workload, "placed").distance(placed.max()),
            placement_bound(cluster, workload, "cpu_allocated_percent").distance(round(cpu, 6)),
        ]
        for count in (2, placed.max()):
            distances.append(placement_bound(cluster, workload, placed=count).distance(used[placed >= count].min()))
        assert min(distances) >= 0
        exact += [distance == 0 for distance in distances]
    assert np.mean(exact) > (0.4 if coarse else 0.65)


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:.*requests exceed the capacity of nodes")
def test_gaps_are_not_negative_with_preemption_departures_or_no_capacity_check():
    fitting = k8slab.policy("first-fit")
    policies = [fitting, fitting.with_post_filter(k8slab.DefaultPreemption()), replace(fitting, filters=())]
    evictions = 0
    for seed in range(1, 12, 2):
        for policy in policies:
            departures = [2, -1, 5, -1, -1, -1] if seed % 4 == 1 else None
            placement = k8slab.schedule(*small_case(seed), policy, departures=departures, path="stepwise")
            evictions += len(placement.evictions)
            row = measured_row(placement, {})
            assert min(placement.bound(metric).distance(row[metric]) for metric in METRICS) >= 0
    assert evictions


def test_lp_sees_that_pods_need_different_shapes():
    cluster = Cluster.from_frame({"count": [10, 10], "cpu": [16, 2], "memory": ["2Gi", "16Gi"]})
    workload = Workload.from_frame({"count": [16, 16], "cpu": [4, 0], "memory": ["0", "4Gi"]})
    assert placement_bound(cluster, workload).value == 8  # each resource alone needs 4 nodes


def test_impossible_requests_are_rejected():
    cluster = Cluster.from_frame({"count": [2], "cpu": 8, "memory": "8Gi"})
    workload = Workload.from_frame({"count": [3], "cpu": 5, "memory": "1Gi"})
    assert placement_bound(cluster, workload, "cpu_allocated_percent").value == 62.5
    with pytest.raises(InputError, match="no placement fits 3 pods"):
        placement_bound(cluster, workload)
    with pytest.raises(InputError, match="unknown metric with a bound"):
        placement_bound(cluster, workload, "imbalance_percent")


@pytest.mark.long
@pytest.mark.parametrize(
    ("nodes", "bound", "gaps"),
    [(9, "lower bound 3", [0, 200]), (2, "upper bound 100.00", [0, 0])],
)
@pytest.mark.usefixtures("undrawn")
def test_comparison_has_a_bound_and_a_gap_for_each_policy(nodes, bound, gaps):
    cluster = Cluster.from_frame({"count": [nodes], "cpu": 8, "memory": "8Gi"})
    workload = Workload.from_frame({"count": [12], "cpu": 2, "memory": "1Gi"})
    comparison = k8slab.compare(cluster, workload, ["first-fit", "worst-fit"], seeds=[0])
    assert comparison.gaps()["gap_percent"].tolist() == gaps
    assert bound_note(comparison).startswith(bound[:11].capitalize())
    if gaps[1]:
        html = render(comparison)
        assert f"{bound[:11].capitalize()} on nodes used: {bound[12:]}," in html
        assert "<td>200.0\u00a0%</td>" in html
