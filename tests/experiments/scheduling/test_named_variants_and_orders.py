"""Mappings that name variants, and arrival orders that are given by name."""

import numpy as np
import pytest

import k8slab
from k8slab.application.jobs.queue_policy import KUBERNETES
from k8slab.errors import InputError, UnknownName
from k8slab.experiments.fgd.reproduce import _policies
from k8slab.experiments.kueue.replay_inputs import configurations
from k8slab.experiments.scheduling.output.report_code import example_code
from k8slab.policies import as_policies

CLUSTER = k8slab.Cluster.from_frame({"node": list("abcd"), "cpu": 10, "memory": "32Gi"})
# First-fit needs three nodes in this order, and two if the large pods come first.
PODS = k8slab.Workload.from_frame({"pod": list("pqrs"), "cpu": [4, 4, 6, 6], "memory": "1Gi"})
QUIET = {"workers": 1, "progress": False}


@pytest.mark.long
def test_compare_runs_the_values_of_a_mapping_under_its_keys():
    result = k8slab.compare(
        CLUSTER, PODS, {"tetris": "first-fit", "mine": "least-allocated"}, 1, order="given", **QUIET
    )
    assert result.frame[["policy", "nodes_used"]].values.tolist() == [["tetris", 3], ["mine", 4]]
    assert "add your own policies: tetris, mine" in example_code(result, None)


@pytest.mark.long
def test_named_policies_can_be_loaded_and_rerun(tmp_path):
    named = {"tetris": k8slab.policy("first-fit")}
    result = k8slab.compare(CLUSTER, PODS, named, 1, **QUIET)
    result.save(tmp_path / "result")
    for policies in ((), named):
        assert k8slab.rerun(result.manifest(), CLUSTER, PODS, policies=policies, **QUIET).frame.equals(result.frame)
        assert k8slab.load(tmp_path / "result", policies=policies).policies[0].scores == named["tetris"].scores


@pytest.mark.parametrize("listed", [dict.fromkeys(["best-fit"]), {k8slab.policy("best-fit"): "a note"}])
def test_mapping_without_named_policies_lists_its_keys(listed):
    assert [policy.name for policy in as_policies(listed)] == ["best-fit"]


@pytest.mark.long
def test_replay_runs_the_values_of_a_mapping_under_its_keys(tmp_path):
    jobs = {"pod": list("pqr"), "cpu": 10, "memory": "1Gi", "arrival_s": [0, 1, 2], "duration_s": [10, 100, 1]}
    inputs = k8slab.Workload.from_frame(jobs), k8slab.Cluster.from_frame({"node": ["a"], "cpu": 10, "memory": "8Gi"})
    result = k8slab.replay(*inputs, {"sjf": "fcfs", "mine": "sjf", "default": "kubernetes"}, progress=False)
    result.save(tmp_path / "result")
    for summary in (result.summary, k8slab.load(tmp_path / "result").summary):
        waits = summary.set_index("queue")["wait_mean"]
        assert (waits["sjf"], waits["mine"]) == ((9 + 108) / 3, (10 + 8) / 3)
        assert "default" in waits
    assert result.runs["default"].simulation.queue == KUBERNETES


def test_mapping_names_kueue_configurations():
    queue = {"apiVersion": "kueue.x-k8s.io/v1beta1", "kind": "ClusterQueue", "metadata": {"name": "a"}, "spec": {}}
    kueue = k8slab.Kueue(queue)
    assert [item.name for item in configurations({"strict": kueue, "lax": queue}, has_cluster=True)] == [
        "strict",
        "lax",
    ]
    assert [item.name for item in (kueue, *configurations(queue, has_cluster=True))] == ["kueue", "kueue"]


def test_mapping_names_the_policies_of_the_fgd_study():
    chosen = _policies({"fgd": "fgd", "mine": "best-fit"})
    assert list(chosen) == ["06-FGD", "mine"]
    assert chosen["mine"].scores == k8slab.policy("best-fit").scores
    with pytest.raises(InputError, match="two policies are named '06-FGD'"):
        _policies({"06-FGD": "best-fit"})


def test_first_fit_decreasing_saves_a_node():
    assert k8slab.schedule(CLUSTER, PODS, "first-fit").node_rows.tolist() == [0, 0, 1, 2]
    assert k8slab.schedule(CLUSTER, PODS, "first-fit", order="decreasing").node_rows.tolist() == [0, 1, 0, 1]
    result = k8slab.compare(CLUSTER, PODS, ["first-fit"], 1, order="decreasing", **QUIET)
    assert result.frame["nodes_used"].tolist() == [2]
    assert "by decreasing sum of their shares" in result.methods()


def test_decreasing_order_adds_the_shares_of_all_resources():
    pods = k8slab.Workload.from_frame({"pod": list("pqr"), "cpu": [5, 1, 4], "memory": ["1Gi", "16Gi", "12Gi"]})
    assert k8slab.schedule(CLUSTER, pods, order="decreasing").order.tolist() == [2, 1, 0]


@pytest.mark.parametrize("order", ["given", "shuffled", "decreasing"])
def test_named_order_gives_schedule_the_run_of_compare(order):
    options = {"order": order, "departures": np.array([2, -1, 3, -1])}
    expected = k8slab.compare(CLUSTER, PODS, ["first-fit"], [3], **options, **QUIET).placement("first-fit", 3)
    assert k8slab.schedule(CLUSTER, PODS, "first-fit", seed=3, **options).to_frame().equals(expected.to_frame())


def test_misspelled_order_gets_a_suggestion():
    with pytest.raises(UnknownName, match="did you mean 'decreasing'"):
        k8slab.schedule(CLUSTER, PODS, order="decreasng")
