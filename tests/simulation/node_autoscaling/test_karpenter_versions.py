"""The rules of consolidation that depend on the version of Karpenter."""

from dataclasses import replace

import pytest

import k8slab
from k8slab.errors import InputError
from k8slab.simulation import InstanceCatalogue, InstanceType, Karpenter
from tests.support.kubernetes.cluster_objects import node, pod_spec, running

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
CATALOGUE = InstanceCatalogue(
    InstanceType(name=name, resources={"cpu": 4, "memory": "16Gi"}, price_per_hour=price)
    for name, price in (("cheap", 0.1), ("dear", 0.8))
)
ONE_AT_A_TIME = ({"nodes": "1"},)


def member(name):
    return node(name, labels={"karpenter.sh/nodepool": "main", "node.kubernetes.io/instance-type": name})


def removed(*objects, budgets=ONE_AT_A_TIME, outside=True, consolidate_after="0s", **settings):
    """Return the nodes that go, in order. The node "cheap" has one pod of a Deployment, and "dear" has two."""
    spec = {"disruption": {"consolidateAfter": consolidate_after, "budgets": list(budgets)}, "template": {"spec": {}}}
    pool = {"apiVersion": "karpenter.sh/v1", "kind": "NodePool", "metadata": {"name": "main"}, "spec": spec}
    nodes = [member("dear"), member("cheap"), *([node("outside")] if outside else [])]
    web = running("Deployment", "web", ["cheap", "dear", "dear"], pod_spec("500m"))
    simulation = k8slab.Simulation.from_kubernetes([*nodes, pool, *web, *objects], catalogue=CATALOGUE)
    karpenter = replace(simulation.autoscalers[0], **settings)
    log = simulation.replaced(autoscalers=[karpenter]).run("10m", progress=False).frames.node_scaling
    return log.loc[log["action"] == "removed", "node"].tolist()


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("version", "first"),
    [
        *((version, "cheap") for version in (None, "1.13.0", "1.14", "1.14.5", "1.15.3", "v1.16.0", "2.0.0")),
        *((version, "dear") for version in ("1.14.0", "1.14.4", "1.15.0", "1.15.2")),
    ],
)
def test_version_decides_which_node_is_consolidated_first(version, first):
    assert removed(version=version)[0] == first


@pytest.mark.long
@pytest.mark.parametrize(("age", "first"), [("350h", "cheap"), ("370h", "dear")])
def test_node_past_half_of_its_lifetime_costs_less_than_a_new_one_with_half_as_many_pods(age, first):
    assert removed(node_ages={"dear": age, "cheap": 0})[0] == first


@pytest.mark.long
def test_pods_of_daemon_sets_count_toward_the_disruption_cost():
    spec = pod_spec("100m", nodeSelector={"kubernetes.io/hostname": "cheap"})
    agents = [item for name in ("logs", "metrics") for item in running("DaemonSet", name, ["cheap"], spec)]
    assert removed(*agents)[0] == "dear"


@pytest.mark.long
@pytest.mark.parametrize(("version", "nodes"), [("1.13", ["cheap"]), ("1.14", [])])
def test_node_within_its_consolidate_after_takes_consolidated_pods_only_before_1_14(version, nodes):
    ages = {"cheap": "2h", "dear": 0}
    assert removed(outside=False, consolidate_after="1h", pod_event_ages=ages, version=version) == nodes


@pytest.mark.long
@pytest.mark.parametrize(("reasons", "count"), [(["Unhealthy"], 2), (["Unhealthy", "Underutilized"], 0)])
def test_budget_for_unhealthy_nodes_does_not_limit_consolidation(reasons, count):
    assert len(removed(budgets=[{"nodes": "0", "reasons": reasons}])) == count


@pytest.mark.parametrize("version", ["latest", "1", 1.14])
def test_invalid_version_is_refused(version):
    with pytest.raises(InputError, match="version"):
        Karpenter(version=version)
