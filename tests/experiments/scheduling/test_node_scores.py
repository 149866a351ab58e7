"""`score_nodes` gives the totals of `explain`, without binding a pod."""

import numpy as np
import pytest

import k8slab
from k8slab import Cluster, Placement, Workload
from k8slab.errors import InputError

NODES = Cluster.from_frame(
    {"node": list("abc"), "cpu": [4, 16, 16], "memory": "32Gi", "taints": ["", "", "t=1:NoSchedule"]}
)
PODS = Workload.from_frame({"pod": ["web", "db", "huge"], "cpu": [2, 8, 99], "memory": "8Gi"})


def test_scores_match_a_worked_example_even_with_sampling():
    for policy in "most-allocated", k8slab.policy("most-allocated").sampled(1, at_least=1):
        frame = k8slab.score_nodes(NODES, PODS, policy)
        assert (list(frame.index), list(frame.columns)) == (["web", "db", "huge"], ["a", "b", "c"])
        assert frame.fillna(-1).to_numpy().tolist() == [[37, 18, -1], [-1, 37, -1], [-1, -1, -1]]


@pytest.mark.mostly_long
@pytest.mark.parametrize("policy", ["kube-default", "best-fit", "least-used"])
def test_each_row_equals_the_explanation_of_that_pod_arriving_first(policy):
    frame = k8slab.score_nodes(NODES, PODS, policy)
    for row, pod in enumerate(PODS.names):
        explained = k8slab.schedule(NODES, PODS.take([row]), policy).explain(pod).to_frame()
        np.testing.assert_array_equal(frame.loc[pod, explained["node"]], explained["total"])


def test_frame_above_the_limit_is_refused():
    with pytest.raises(InputError, match="5,000 pods on 5,000 nodes: 25,000,000 scores exceed"):
        k8slab.score_nodes(Cluster.synthetic(5000), Workload.synthetic(5000))


def test_best_nodes_are_a_valid_assignment_and_a_rejected_node_is_not():
    best = k8slab.score_nodes(NODES, PODS, "most-allocated").dropna(how="all").idxmax(axis=1)
    assert Placement.from_assignment(NODES, PODS, best).node_rows.tolist() == [0, 1, -1]
    with pytest.raises(InputError, match="'db' cannot run on node 'c'"):
        Placement.from_assignment(NODES, PODS, ["a", "c", None])


@pytest.mark.long
def test_scores_follow_an_edited_value():
    weight = 1
    score = k8slab.node_score(lambda node, pod: weight * node.free_cpu_milli, name="free")
    assert k8slab.score_nodes(NODES, PODS, score).loc["web", "a"] == 4000
    weight = 2
    assert k8slab.score_nodes(NODES, PODS, score).loc["web", "a"] == 8000


@pytest.mark.long
def test_pods_that_differ_in_any_input_keep_their_own_rows():
    pods = Workload.from_frame(
        {
            "pod": list("vwxyz"),
            "cpu": [1, 1, 1, 2, 1],
            "memory": "1Gi",
            "tolerations": ["", "t", "", "", ""],
            "array:gain": [1, 1, 5, 1, 1],
        }
    )
    policy = k8slab.policy("kube-default").with_score(k8slab.node_score(lambda node, pod: pod.gain))
    frame = k8slab.score_nodes(NODES, pods, policy)
    assert frame.duplicated().tolist() == [False, False, False, False, True]
    for row in range(5):
        assert frame.iloc[[row]].equals(k8slab.score_nodes(NODES, pods.take(np.array([row])), policy))


def test_plugin_with_state_is_called_for_each_of_equal_pods():
    turns = iter(range(3))

    @k8slab.score_plugin
    def counting(request, score):
        score[:] = next(turns)

    pods = Workload.from_frame({"pod": list("xyz"), "cpu": 1, "memory": "1Gi"})
    assert k8slab.score_nodes(NODES, pods, counting)["a"].tolist() == [0, 1, 2]
