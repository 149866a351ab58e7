"""Questions in which the dump's Karpenter or cluster-autoscaler reacts."""

import pytest

import k8slab
from tests.support.kubernetes import autoscaled
from tests.support.kubernetes.cluster_objects import manifest, pod_spec
from tests.support.kubernetes.plan_text import caveat_notices
from tests.support.paths import ROOT

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")

DRIFT = ROOT / "tests/recorded/inputs/cases-3/04-nodepool-drift"
PODS = [*autoscaled.replicas("web", ["a", "b"], {"cpu": "3"}), manifest("DaemonSet", "agent", pod_spec("100m"))]


def karpenter(**spec):
    spec = {"disruption": {"consolidationPolicy": "WhenEmpty"}, **spec}
    nodes = [autoscaled.node(name, {"karpenter.sh/nodepool": "main"}, zone=name) for name in "ab"]
    return [*nodes, {"kind": "NodePool", "metadata": {"name": "main"}, "spec": spec}]


def cluster_autoscaler():
    nodes = [autoscaled.node(name, {"eks.amazonaws.com/nodegroup": f"pool-{name}"}, zone=name) for name in "ab"]
    return [*nodes, autoscaled.status({"pool-a": (0, 1, 3), "pool-b": (0, 1, 3)})]


@pytest.mark.long
@pytest.mark.parametrize(
    ("objects", "name"), [(karpenter(), "Karpenter"), (cluster_autoscaler(), "cluster-autoscaler")]
)
def test_autoscaler_launches_a_node_outside_a_lost_zone(objects, name):
    cluster = k8slab.ClusterWhatIf([*objects, *PODS])
    without = cluster.lose_zone("a")
    assert (without.ok, f"{name} is left out" in without.text) == (False, True)
    answer = cluster.change(lose_zone="a", with_autoscalers=True)
    assert (answer.verdict, answer.pods["outcome"].tolist()) == ("safe", ["moved"])
    assert answer.autoscaling.nodes.query("action == 'launched'")["zone"].tolist() == ["b"]
    assert f"{name} launches 1 node" in answer.text


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("objects", [karpenter(), cluster_autoscaler()])
@pytest.mark.usefixtures("three_orders")
def test_autoscaler_replaces_drained_nodes_one_by_one(objects):
    answer = k8slab.ClusterWhatIf([*objects, *PODS]).change(drain=["a", "b"], one_by_one=True, with_autoscalers=True)
    assert (answer.ok, answer.summary["nodes_launched"], answer.summary["nodes_removed"]) == (True, 2, 2)
    launched = answer.autoscaling.nodes.query("action == 'launched'")
    assert answer.autoscaling.cost_after == pytest.approx(launched["price_per_hour"].sum())


@pytest.mark.long
def test_limit_of_a_pool_leaves_pods_pending():
    cluster = k8slab.ClusterWhatIf([*karpenter(limits={"cpu": "12"}), *PODS])
    answer = cluster.change(apply=manifest("Deployment", "api", pod_spec("3"), replicas=2), with_autoscalers=True)
    assert (answer.verdict, answer.summary["pending"], answer.summary["nodes_launched"]) == ("unsafe", 1, 1)


@pytest.mark.long
@pytest.mark.usefixtures("three_orders")
def test_edit_of_a_node_pool_shows_its_drift_and_cost():
    cluster = k8slab.ClusterWhatIf(DRIFT / "dump.yaml")
    assert cluster.apply(DRIFT / "change.yaml").verdict == "not evaluated"
    answer = cluster.change(apply=DRIFT / "change.yaml", with_autoscalers=True, catalogue=str(DRIFT / "types.csv"))
    expected = {"moved": 3, "nodes_drifted": 3, "nodes_launched": 3, "nodes_removed": 3}
    assert answer.ok
    assert answer.summary.items() >= (expected | {"cost_per_hour_before": 0.6, "cost_per_hour_after": 0.66}).items()


@pytest.mark.long
def test_drift_that_a_budget_holds_back_is_not_evaluated():
    *_, pool = karpenter(template={"metadata": {"labels": {"team": "a"}}}, disruption={"budgets": [{"nodes": "0"}]})
    answer = k8slab.ClusterWhatIf([*karpenter(), *PODS]).change(apply=pool, with_autoscalers=True)
    assert (answer.verdict, answer.autoscaling.still_drifted) == ("not evaluated", ("a", "b"))


@pytest.mark.long
def test_edit_of_a_node_pool_that_the_dump_lacks_is_not_evaluated():
    *nodes, pool = karpenter()
    answer = k8slab.ClusterWhatIf([*nodes, *PODS]).change(apply=pool, with_autoscalers=True)
    assert (answer.verdict, "drift is unknown" in answer.text) == ("not evaluated", True)


def test_answer_says_that_the_dump_has_no_autoscaler():
    answer = k8slab.ClusterWhatIf([*karpenter()[:2], *PODS]).change(drain="a", with_autoscalers=True)
    assert (answer.ok, answer.autoscaling) == (False, None)
    assert "no autoscaler acts" in answer.text


@pytest.mark.long
@pytest.mark.parametrize(("cores", "verdict"), [("2", "not evaluated"), ("100m", "safe")])
def test_autoscaler_cannot_launch_the_node_that_its_own_pod_needs(cores, verdict):
    own = autoscaled.replicas("karpenter", ["a"], {"cpu": cores}, namespace="kube-system")
    web = autoscaled.replicas("web", ["b"], {"cpu": "3"})
    answer = k8slab.ClusterWhatIf([*karpenter(), *own, *web]).change(lose_zone="a", with_autoscalers=True)
    assert answer.verdict == verdict
    assert ("Karpenter itself has no pod left" in answer.text) == (verdict != "safe")


@pytest.mark.long
def test_cost_without_a_catalog_is_called_an_estimate():
    answer = k8slab.ClusterWhatIf([*karpenter(), *PODS]).change(lose_zone="a", with_autoscalers=True)
    assert "At estimated prices, its nodes cost" in answer.text
    assert any("available as spot capacity" in notice.message for notice in caveat_notices(answer))


@pytest.mark.long
def test_limit_of_a_node_pool_is_named_as_the_cause():
    cluster = k8slab.ClusterWhatIf([*karpenter(limits={"cpu": "8"}), *PODS])
    larger = manifest("Deployment", "api", pod_spec("3"))
    (finding,) = cluster.change(apply=larger, with_autoscalers=True).findings.to_dict("records")
    assert "NodePool main (cpu: 8)" in finding["cause"]
    assert finding["remedy"] == "cpu: 16 in the limits of NodePool main"
    assert any("NodePool main (cpu: 8)" in notice.message for notice in caveat_notices(cluster.apply(larger)))


@pytest.mark.long
@pytest.mark.usefixtures("one_order")
def test_drain_begins_before_the_autoscaler_removes_an_empty_node():
    cluster = k8slab.ClusterWhatIf([*karpenter(), *autoscaled.replicas("web", ["a"], {"cpu": "3"})])
    answer = cluster.change(drain="a", with_autoscalers=True)
    assert answer.pods[["outcome", "to_node"]].to_numpy().tolist() == [["moved", "b"]]
