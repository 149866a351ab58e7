"""Plans for clusters with Fargate, spot nodes, a node autoscaler, or budgets from manifests."""

import pytest

import k8slab
from k8slab.simulation import InstanceCatalogue, InstanceType
from tests.support.kubernetes.cluster_objects import budget, node
from tests.support.kubernetes.eks import deployment, eks_node, price_list
from tests.support.kubernetes.plan_text import caveat_notices, said

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # the notices about what a dump lacks
SPOT = {"eks.amazonaws.com/capacityType": "SPOT"}
VIRTUAL = node("v", "eu-west-1a", "1000", {"eks.amazonaws.com/compute-type": "fargate"})
VIRTUAL["spec"] = {"taints": [{"key": "eks.amazonaws.com/compute-type", "value": "fargate", "effect": "NoSchedule"}]}


def ask(*objects):
    return k8slab.ClusterWhatIf(list(objects), progress=False)


def messages(plan):
    return {notice.code: notice.message for notice in caveat_notices(plan)}


@pytest.mark.long
@pytest.mark.parametrize("survive", [None, "node"])
def test_virtual_node_stays_and_needs_no_price(tmp_path, survive):
    on_fargate = deployment("dns", ["v"], "100", schedulerName="fargate-scheduler")
    cluster = ask(*map(eks_node, "abc"), VIRTUAL, *deployment("web", ["a"]), *on_fargate)
    plan = cluster.consolidate(price_list(tmp_path), survive=survive, effort=0.01)
    assert (plan.ok, len(plan.drainable)) == (True, 1 if survive else 2)
    assert plan.limits.set_index("example_node")["reason"]["v"] == "it is a virtual node"
    assert ("virtual-nodes" in messages(plan)) == bool(survive)


@pytest.mark.long
def test_virtual_node_is_neither_headroom_nor_an_on_demand_node():
    full = deployment("db", ["a"], "3900m")
    assert ask(eks_node("a"), eks_node("b"), VIRTUAL, *full).consolidate(headroom=0.2, effort=0.01).drainable == []
    pinned = deployment("web", ["a"], nodeSelector=SPOT)
    plan = ask(eks_node("a", labels=SPOT), eks_node("b"), VIRTUAL, *pinned).consolidate(effort=0.01)
    assert (len(plan.drainable), plan.overview[-1]) == (1, "The plan leaves only spot nodes.")


@pytest.mark.long
@pytest.mark.parametrize(("kept", "has_notice"), [("a", False), ("b", True)])
def test_saving_names_the_drained_spot_nodes(tmp_path, kept, has_notice):
    pinned = deployment("web", [kept], nodeSelector={"keep": kept})
    cluster = ask(eks_node("a", labels={"keep": "a", **SPOT}), eks_node("b", labels={"keep": "b"}), *pinned)
    plan = cluster.consolidate(price_list(tmp_path), effort=0.01)
    assert ("spot-prices" in messages(plan), plan.drain_saving_per_hour is None) == (has_notice, has_notice)


@pytest.mark.mostly_long
@pytest.mark.parametrize(("zone", "has_notice"), [("us-east-1a", True), ("eu-west-1b", False), ("use1-az1", False)])
def test_plan_says_if_the_prices_are_those_of_another_region(zone, has_notice):
    listed = InstanceType(name="m5.xlarge", resources={"cpu": 4, "memory": "16Gi"}, price_per_hour=1, zones=[zone])
    plan = ask(eks_node("a"), *deployment("web", ["a"])).consolidate(InstanceCatalogue([listed]), effort=0.01)
    assert ("lists zones of us-east-1, but the nodes are in eu-west-1" in said(plan)) == has_notice
    assert ("other-region" in messages(plan)) == has_notice


@pytest.mark.long
@pytest.mark.parametrize("labels", [{}, {"karpenter.sh/nodepool": "general"}])
def test_cheapest_nodes_say_that_the_node_autoscaler_is_left_out(tmp_path, labels):
    cluster = ask(eks_node("a", labels=labels), *deployment("web", ["a"]))
    plan = cluster.cheapest_nodes(price_list(tmp_path, "m5.large"), effort=0.01)
    assert ("node-autoscaler" in messages(plan)) == bool(labels)


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(
    ("unavailable", "status", "drained"), [(1, {}, 1), (0, {}, 0), (1, {"disruptionsAllowed": 0}, 0)]
)
def test_budget_without_a_status_allows_what_its_spec_says(unavailable, status, drained):
    limit = budget("web", maxUnavailable=unavailable) | {"status": status}
    plan = ask(*map(eks_node, "ab"), *deployment("web", ["a", "b"]), limit).consolidate(effort=0.01)
    assert len(plan.removed) == len(plan.drainable) == drained
