"""Pod departures during placement: every path matches a pod-by-pod loop."""

from dataclasses import replace

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import k8slab
from k8slab import policies
from k8slab.domain.cluster.columns import NodeColumns, PodColumns
from k8slab.errors import InputError
from k8slab.experiments.scheduling.placement import build_columns
from k8slab.policies import Policy
from k8slab.policies.engine import tree
from tests.support.scheduling.departures import departures
from tests.support.scheduling.scenarios import cluster_of, policy_of, sequences, workload_of
from tests.support.scheduling.taints import has_prefer_no_schedule
from tests.support.strategies import EXACT, examples, problems

# A generated profile may ignore a resource.
pytestmark = pytest.mark.filterwarnings("ignore:.*requests exceed the capacity of nodes")

SEEDS = st.integers(0, 2**63 - 1)
TIES = st.sampled_from(["lowest", "random"])


def one_by_one(policy: Policy, nodes: NodeColumns, pods: PodColumns, leave: np.ndarray, seed: int, ties) -> list[int]:
    """Return node rows from a loop that releases the departing pods before each arrival."""
    requested, rows = nodes.requested.copy(), []
    for pod in range(len(pods)):
        for gone in np.flatnonzero(leave[:pod] == pod).tolist():
            if rows[gone] >= 0:
                requested[:, rows[gone]] -= pods.requests[gone]
        row = policy.evaluate(replace(nodes, requested=requested), pods, pod, seed=seed, ties=ties).chosen
        if row >= 0:
            requested[:, row] += pods.requests[pod]
        rows.append(row)
    return rows


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.compiled
@pytest.mark.parametrize("name", ["kube-default", "best-fit"])
@settings(max_examples=examples(30))
@given(problem=problems(EXACT // 4), seed=SEEDS, ties=TIES, look=st.sampled_from([0.0, 1e9]), data=st.data())
def test_every_path_matches_reference_loop(name, problem, seed, ties, look, data):
    nodes, pods = problem
    leave = data.draw(departures(len(pods)))
    policy = policies.policy(name)
    wanted = one_by_one(policy, nodes, pods, leave, seed, ties)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(tree, "FEW_CLASSES", 0)
        patch.setattr(tree, "_SEARCH_NS", look)
        compares = name == "kube-default" and has_prefer_no_schedule(nodes)
        for path in ("stepwise", "scan") if compares else ("stepwise", "scan", "tree"):
            found = policy.place(nodes, pods, seed=seed, ties=ties, path=path, departures=leave)
            assert found.path == path
            assert found.node_rows.tolist() == wanted


@pytest.mark.long
@settings(max_examples=examples(25))
@given(sequences(), SEEDS, TIES, st.data())
def test_departed_pods_do_not_affect_inter_pod_constraints(scenario, seed, ties, data):
    inputs = build_columns(cluster_of(scenario), workload_of(scenario))
    leave, policy = data.draw(departures(len(inputs[1]))), replace(policy_of(scenario), post_filter=None)
    fast, slow = (
        policy.place(*inputs, seed=seed, ties=ties, path=path, departures=leave) for path in ("scan", "stepwise")
    )
    assert fast.node_rows.tolist() == slow.node_rows.tolist()


# -- public API ----------------------------------------------------------------------


def crowded() -> tuple[k8slab.Cluster, k8slab.Workload]:
    """A node for two pods, and four pods."""
    cluster = k8slab.Cluster.of(["n"], [[1000], [4000], [5]])
    return cluster, k8slab.Workload.of([f"p{i}" for i in range(4)], [[500, 1000, 1]] * 4)


@pytest.mark.long
def test_departures_release_capacity() -> None:
    assert k8slab.schedule(*crowded()).node_rows.tolist() == [0, 0, -1, -1]
    placement = k8slab.schedule(*crowded(), departures=[2, -1, 3, -1])
    assert placement.node_rows.tolist() == [0, 0, 0, 0]
    assert placement.rows_at_end.tolist() == [-1, 0, -1, 0]
    assert placement.requested()[:, 0].tolist() == [1000, 2000, 2]
    assert [placement.requested(before)[2, 0] for before in range(5)] == [0, 1, 1, 1, 2]
    assert placement.to_frame()["departure"].tolist() == [2, -1, 3, -1]
    assert placement.utilization()["cpu_requested_milli"].tolist() == [1000]
    assert placement.manifest()["departures"] == [2, -1, 3, -1]
    assert repr(placement) == "<Placement kube-default: 4 of 4 pods on 1 node, 2 running at the end>"
    state = placement.state()
    state.check()
    assert state.pod_alive.tolist() == [False, True, False, True]
    assert [judged.chosen for judged in placement.replay(range(4))] == [0, 0, 0, 0]


def test_departures_with_preemption_use_stepwise_path() -> None:
    cluster, workload = crowded()
    ranked = k8slab.Workload.of(["a", "b", "c", "d"], workload.requests, priority=[0, 0, 0, 9])
    placement = k8slab.schedule(cluster, ranked, departures=[-1, 2, -1, -1])
    assert placement.path == "stepwise"
    assert placement.node_rows.tolist() == [0, 0, -1, 0]
    assert [eviction.row for eviction in placement.evictions] == [2]
    with pytest.raises(InputError, match=r"'scan': pod departures are combined with preemption\. Use path='stepwise'"):
        k8slab.schedule(cluster, ranked, departures=[-1, 2, -1, -1], path="scan")


def test_departures_are_indexed_by_arrival_order() -> None:
    placement = k8slab.schedule(*crowded(), order=[3, 2, 1, 0], departures=[-1, -1, -1, 2])
    assert placement.node_rows.tolist() == [-1, 0, 0, 0]


@pytest.mark.parametrize(
    ("leave", "message"),
    [
        ([1, 2], r"departures must contain one integer for each of the workload's 4 pods; got int64 of shape \(2,\)"),
        ([0.5, 1, 1, 1], "got float64 of shape"),
        ([0, -1, -1, -1], r"departures\[0\] is 0, but the pod has arrival index 0; expected an index from 1 to 3"),
        ([-1, -1, 4, -1], r"departures\[2\] is 4, but the pod has arrival index 2; .* from 3 to 3, or -1 if the pod"),
        ([-2, -1, -1, -1], r"departures\[0\] is -2"),
    ],
)
def test_invalid_departures_raise(leave: list[float], message: str) -> None:
    with pytest.raises(InputError, match=message):
        k8slab.schedule(*crowded(), departures=leave)
