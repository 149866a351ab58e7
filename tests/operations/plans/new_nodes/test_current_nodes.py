"""When the current nodes win against new ones, if none of them can be drained."""

from dataclasses import replace

import pytest

import k8slab
from k8slab.operations.plans.effort import Effort
from k8slab.operations.plans.new_nodes.current_nodes import CurrentNodes
from k8slab.operations.plans.new_nodes.left_out import plan_usual_types
from k8slab.operations.plans.reserves import Reserves
from k8slab.operations.plans.settled import Settled
from k8slab.simulation import InstanceCatalogue
from tests.support.kubernetes.cluster_objects import live_pod, node, pod_spec
from tests.support.kubernetes.packed import TYPE, app, case_of, catalogue_of, what_if
from tests.support.kubernetes.plan_answers import moves, notices, replacement

pytestmark = [pytest.mark.filterwarnings("ignore::UserWarning"), pytest.mark.usefixtures("one_order")]
QUICK = Effort(0.001, 0, progress=False)
# The only node costs 0.19, and has 3 of its 4 CPUs requested.
CASE = case_of("x", app("web", 3000, "a"))


@pytest.fixture(scope="module")
def cluster():
    return Settled(what_if(CASE)._baseline())


def current_nodes(cluster, headroom=0.0, survive=None):
    return CurrentNodes(cluster, catalogue_of(CASE), Reserves(cluster, headroom, survive), QUICK, None, ())


@pytest.fixture(scope="module")
def current(cluster):
    return current_nodes(cluster)


def offer(cost=0.19, **changes):
    return replacement(replaced=["a"], cost_per_hour=cost, **changes)


@pytest.mark.long
def test_current_node_stays_at_the_same_price_without_the_notices_of_the_new_ones(current):
    found = current.or_cheaper(offer(notices=notices("new-architecture"), unevaluated=notices("gang-topology")))
    assert (found.keeps_current, found.spare, found.consolidation, found.ok) == (True, None, None, True)
    assert (found.current_cost_per_hour, found.unpriced) == (0.19, [])
    assert "new-architecture" not in {notice.code for notice in found.notices}


@pytest.mark.long
def test_cheaper_new_nodes_win_without_a_shortfall(current):
    cheaper = offer(0.18)
    assert current.or_cheaper(cheaper) is cheaper


def test_dearer_new_nodes_win_if_they_hold_a_pending_pod(current):
    found = current.or_cheaper(offer(0.5, moves=moves(("p", "a", "n", ""), ("q", "", "n", ""), ("r", "", "n", ""))))
    assert (found.creates_nodes, found.consolidation_shortfall) == (True, "leave 2 pods Pending")


def test_dearer_new_nodes_win_if_only_they_survive_a_loss_or_have_the_headroom(cluster):
    current = current_nodes(cluster, headroom=0.3, survive="node")
    assert current.or_cheaper(offer(0.5)).consolidation_shortfall == "do not survive the loss of a node"
    assert current.or_cheaper(offer(0.5, stranded=["default/web-0"])).consolidation_shortfall == "lack the headroom"


@pytest.mark.long
def test_cluster_whose_gpus_have_no_price_is_left_alone():
    labels = {TYPE: "n1-standard-4", "cloud.google.com/gke-accelerator": "t4"}
    objects = [
        node("a", labels=labels),
        node("v", labels={"type": "virtual-kubelet"}),
        live_pod("huge", None, pod_spec("9")),
    ]
    cluster = Settled(k8slab.ClusterWhatIf(objects, progress=False)._baseline())
    types = InstanceCatalogue([replace(catalogue_of(CASE)["medium"], name="n1-standard-4")])
    plan = plan_usual_types(cluster, types, 0.0, None, QUICK)
    assert (plan.keeps_current, plan.kept, plan.replaced) == (True, ["a"], [])
    assert (plan.cost_per_hour, plan.bound, plan.current_cost_per_hour) == (0, 0, None)
    assert plan.unplaced[["pod", "from_node"]].to_numpy().tolist() == [["default/huge", ""]]
