"""The endings of rollouts, their remedies, and the rows that the text names."""

import pytest

import k8slab
from k8slab.operations.what_if.rollouts import RolloutRow, as_table, describe_rollouts
from tests.support.kubernetes.cluster_objects import manifest, node, pod_spec, running

pytestmark = [pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning"), pytest.mark.usefixtures("one_order")]


@pytest.mark.parametrize(
    ("state", "is_new", "is_named"), [("stuck", True, True), ("stuck", False, False), ("held", True, False)]
)
def test_only_a_newly_stuck_rollout_names_its_serving_pods_and_its_remedy(state, is_new, is_named):
    row = RolloutRow("web", state, is_new, 1, 0, 1, serving="web-7", remedy="REMEDY")
    text = " ".join(describe_rollouts(as_table([row])))
    assert ("web-7" in text, "REMEDY" in text) == (is_named, is_named)


def test_rollouts_after_the_first_three_are_counted_by_their_ending():
    states = ["stuck"] * 5 + ["held"] + ["complete"] * 4
    rows = [RolloutRow("web", state, False, 0, 0, 7) for state in states]
    sentences = describe_rollouts(as_table(rows))
    assert [word for word in " ".join(sentences).split() if word.isdigit()] == ["2", "1", "4", "7"]


@pytest.mark.long
def test_stuck_held_and_complete_rollouts_of_one_change():
    # The node has no room for a third pod of web.
    objects = running("Deployment", "web", "aa", pod_spec("1500m"))
    objects += running("StatefulSet", "db", "a", pod_spec("10m"), updateStrategy={"type": "OnDelete"})
    objects += running("Deployment", "api", "a", pod_spec("10m"))
    answer = k8slab.ClusterWhatIf([node("a"), *objects], progress=False).restart(["web", "db", "api"])
    assert answer.rollouts[["workload", "rollout", "running_old", "pending_old", "remedy"]].to_numpy().tolist() == [
        ["default/web", "stuck", 2, 0, "maxUnavailable: 1"],
        ["default/db", "held", 1, 0, ""],
        ["default/api", "complete", 0, 0, ""],
    ]
    assert answer.rollouts["serving"].tolist() == ["default/web-5d9-0, default/web-5d9-1", "default/db-0", ""]
    assert "maxUnavailable" in answer.rollouts["reason"][0]
    assert "OnDelete" in answer.rollouts["reason"][1]


@pytest.mark.long
def test_stateful_set_that_outgrows_its_node_needs_another_node():
    cluster = k8slab.ClusterWhatIf([node("a"), *running("StatefulSet", "db", "aa", pod_spec("2"))], progress=False)
    (row,) = cluster.apply(manifest("StatefulSet", "db", pod_spec("3"))).rollouts.itertuples()
    assert (row.rollout, row.min_ready, row.remedy) == ("stuck", 1, "1 more node")
    assert "maxUnavailable" not in row.reason
