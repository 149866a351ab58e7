"""Savings at real prices: spot nodes, the current nodes as a candidate, small nodes, and the limit on types."""

import json

import numpy as np
import pytest

import k8slab
from k8slab.errors import InputError
from k8slab.operations.plans.effort import Effort
from k8slab.operations.plans.new_nodes import verified_nodes
from k8slab.operations.plans.new_nodes.cheapest import CheapestNodes
from k8slab.operations.plans.new_nodes.node_kinds import NodeKinds
from k8slab.operations.plans.new_nodes.shrinking import Kinds, Layout, shrunk_kinds
from k8slab.operations.plans.new_nodes.type_limit import GroupTypes
from k8slab.operations.plans.settled import Settled
from k8slab.simulation import InstanceCatalogue
from tests.support.kubernetes.cluster_objects import budget
from tests.support.kubernetes.eks import deployment, eks_node, price_list
from tests.support.kubernetes.packed import app, case_of, catalogue_of, what_if
from tests.support.kubernetes.plan_text import caveat_notices

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # the notices about what a dump lacks
SPOT = {"eks.amazonaws.com/capacityType": "SPOT"}
GROUP = "eks.amazonaws.com/nodegroup"
QUICK = Effort(0.01, 0, progress=False)


def ask(*objects):
    return k8slab.ClusterWhatIf(list(objects), progress=False)


def codes(plan):
    return {notice.code for notice in caveat_notices(plan)}


def search_of(case, headroom=0.0):
    return CheapestNodes(Settled(what_if(case)._baseline()), catalogue_of(case), headroom, None, QUICK)


@pytest.fixture
def spot_list(tmp_path):
    rows = ["API Name,vCPUs,Memory,On Demand,SpotPrice", "m5.xlarge,4,16 GiB,0.2,0.06", "m5.large,2,8 GiB,0.1,0.04"]
    (tmp_path / "spot.csv").write_text("\n".join([*rows, "c5.large,2,4 GiB,0.09,"]), encoding="utf-8")
    return tmp_path / "spot.csv"


def offered(catalogue, *objects):
    cluster = Settled(ask(*objects)._baseline())
    offers = NodeKinds(cluster, cluster.workers, InstanceCatalogue.load(catalogue)).offers()
    return {(item.like, item.instance_type.name): item.instance_type.price_per_hour for item in offers}


def test_spot_pool_gets_the_types_that_have_a_spot_price(spot_list):
    assert offered(spot_list, eks_node("a"), eks_node("b", labels=SPOT)) == {
        ("a", "m5.xlarge"): 0.2,
        ("a", "m5.large"): 0.1,
        ("a", "c5.large"): 0.09,
        ("b", "m5.xlarge"): 0.06,
        ("b", "m5.large"): 0.04,
    }


def test_pool_keeps_its_architecture(tmp_path):
    arm = eks_node("b", "m6g.xlarge") | {"spec": {"taints": [{"key": "arm", "effect": "NoSchedule"}]}}
    found = offered(price_list(tmp_path, "m5.large", "m6g.large"), eks_node("a"), arm)
    assert set(found) == {("a", "m5.large"), ("b", "m6g.large")}


@pytest.mark.long
@pytest.mark.usefixtures("one_order")
def test_pods_of_on_demand_nodes_are_not_moved_to_cheaper_spot_nodes(spot_list):
    nodes = [eks_node("a", labels={GROUP: "base"}), eks_node("b", labels={GROUP: "extra", **SPOT})]
    plan = ask(*nodes, *deployment("web", "ab", "1500m"), budget("web", maxUnavailable=0)).cheapest_nodes(
        spot_list, effort=0.1
    )
    assert sorted(plan.nodes[["group", "capacity_type", "instance_type"]].to_numpy().tolist()) == [
        ["base", "on-demand", "c5.large"],
        ["extra", "spot", "m5.large"],
    ]
    assert (plan.current_cost_per_hour, plan.drain_cost_per_hour) == pytest.approx((0.26, 0.13))


@pytest.mark.long
def test_first_placement_leaves_the_on_demand_nodes_to_the_pods_that_need_them(spot_list):
    pods = [*deployment("db", "aa", "1500m"), *deployment("batch", "b", "3")]
    cluster = Settled(ask(eks_node("a"), eks_node("b", labels=SPOT), *pods)._baseline())
    types = InstanceCatalogue([InstanceCatalogue.load(spot_list)["m5.xlarge"]])
    search = CheapestNodes(cluster, types, 0, None, QUICK)
    candidates = search._search._filled(np.array([0, 0, 1]), np.array([1, 1]), np.ones(2))
    assert candidates.rank() == (0, 0, pytest.approx(0.26))


@pytest.mark.long
@pytest.mark.usefixtures("one_order")
def test_saving_from_spot_nodes_needs_their_price(spot_list, tmp_path):
    cluster = ask(*(eks_node(name, labels=SPOT) for name in "abc"), *deployment("web", "ab"))
    assert cluster.consolidate(spot_list, effort=0.01).drain_saving_per_hour == pytest.approx(0.12)
    drain = cluster.consolidate(price_list(tmp_path), effort=0.01)
    assert (drain.drain_saving_per_hour, drain.saving_per_hour, len(drain.drainable)) == (None, None, 2)
    plan = cluster.cheapest_nodes(price_list(tmp_path), effort=0.01)
    assert (plan.current_cost_per_hour, plan.unpriced, "spot-prices" in codes(plan)) == (None, ["a", "b", "c"], True)
    assert plan.left_out["saving_per_hour"].isna().all()


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.usefixtures("one_order")
def test_new_nodes_get_the_lower_pod_limit_of_custom_networking(tmp_path):
    cluster = ask(*(eks_node(name, pods="44") for name in "ab"), *deployment("hook", "ab" * 25, "10m"))
    plan = cluster.cheapest_nodes(price_list(tmp_path, "m5.large"), effort=0.01)
    assert (len(plan.nodes), plan.moves["to_node"].value_counts().max() <= 20) == (3, True)


@pytest.mark.long
def test_current_nodes_are_kept_if_a_drain_needs_more_nodes(tmp_path):
    pods = [*deployment("index", "abc", "2700m"), *deployment("web", "abcabc", "550m")]
    plan = ask(*map(eks_node, "abc"), *pods).cheapest_nodes(price_list(tmp_path, "m5.xlarge"), effort=0.01)
    assert (plan.keeps_current, plan.ok, plan.commands) == (True, True, [])
    assert plan.drain_cost_per_hour == plan.current_cost_per_hour == pytest.approx(0.63)
    assert json.loads(json.dumps(plan.to_dict()))["summary"]["keeps_current"] is True


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(
    ("nodes", "cpu", "options", "keeps"),
    [
        (["a"], 3000, {}, True),
        (["a"], 1000, {}, False),
        (["a", ""], 3000, {}, False),
        (["a"], 3000, {"headroom": 0.5}, False),
        (["a"], 3000, {"survive": "node"}, False),
    ],
)
@pytest.mark.usefixtures("one_order")
def test_current_nodes_must_cost_no_more_and_meet_the_requirements(nodes, cpu, options, keeps):
    case = case_of("x", app("web", cpu, nodes))
    assert what_if(case).cheapest_nodes(catalogue_of(case), effort=0.01, **options).keeps_current == keeps


def test_node_shrinks_to_the_cheapest_kind_with_room_for_its_pods_and_those_of_a_lost_node():
    search = search_of(case_of("x", app("web", 1500, "aa")))
    small, medium, large = range(3)

    def shrunk(fallback=(-1, -1), small_limit=9, pool=(0, 0, 0)):
        kinds = Kinds(search._search.price, np.array(pool), np.arange(3), np.array([small_limit, 9, 9]))
        both = np.arange(2)
        layout = Layout(np.array([large, large]), both, both, np.array(fallback), both)
        return shrunk_kinds(search._search.one_of_each, kinds, layout, both).tolist()

    assert shrunk() == [small, small]
    assert shrunk(fallback=(1, -1)) == [small, medium]
    assert shrunk(small_limit=1) == [small, medium]
    assert shrunk(pool=(1, 0, 0)) == [medium, medium]


@pytest.mark.long
@pytest.mark.usefixtures("one_order")
def test_search_ends_with_small_nodes_even_if_it_was_offered_only_large_ones():
    search = search_of(case_of("x", app("web", 500, "aa")))
    candidates = search._search._filled(np.array([2, 2]), np.array([0, 0, 1]), np.ones(3))
    assert search._answer(verified_nodes.shrink_and_verify(search._search, candidates), 0).nodes[
        "instance_type"
    ].tolist() == ["small"]


@pytest.mark.long
@pytest.mark.parametrize(
    ("allowed", "expected"),
    [([[1, 1, 1]], [0, 1, 0]), ([[0, 0, 1]], [0, 0, 1]), ([[1, 0, 0], [0, 0, 1]], [1, 0, 1])],
)
def test_group_gets_the_cheapest_type_that_all_pods_can_use_or_else_more_types(allowed, expected):
    groups = GroupTypes(search_of(case_of("x", app("web", 500, "a")))._search.offers.kinds)
    supply = np.array([[0.25], [0.5], [1]])
    found = groups.cheapest(np.array([1.1, 2, 4.1]), supply, np.full(3, 4.0), np.array(allowed, dtype=bool), 1)
    assert found.tolist() == expected


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(("max_types", "types", "cost"), [(1, ["small"] * 3, 0.01), (2, ["medium", "small"], 0)])
def test_limit_on_types_holds_and_has_its_price(max_types, types, cost):
    case = case_of("xyz", app("web", 1000, "aabbcc"))
    plan = what_if(case).cheapest_nodes(catalogue_of(case), effort=0.3, max_types=max_types)
    assert (sorted(plan.nodes["instance_type"]), len(plan.spare), plan.ok) == (types, 0, True)
    assert (plan.max_types_cost_per_hour, plan.bound) == pytest.approx((cost, 0.29))


@pytest.mark.long
def test_group_with_two_architectures_exceeds_the_limit_with_a_notice(tmp_path):
    nodes = [eks_node("a", labels={GROUP: "all"}), eks_node("b", "m6g.xlarge", labels={GROUP: "all"})]
    pods = [
        deployment(arch, [node], nodeSelector={"kubernetes.io/arch": arch})
        for node, arch in (("a", "amd64"), ("b", "arm64"))
    ]
    plan = ask(*nodes, *pods[0], *pods[1]).cheapest_nodes(price_list(tmp_path), effort=0.01, max_types=1)
    assert (sorted(plan.nodes["instance_type"]), "type-limit" in codes(plan)) == (["m5.large", "m6g.large"], True)


@pytest.mark.mostly_long
@pytest.mark.parametrize("max_types", [0, 1.5, "2"])
def test_invalid_limit_on_types_is_an_error(max_types, tmp_path):
    with pytest.raises(InputError, match="max_types"):
        ask(eks_node("a")).cheapest_nodes(price_list(tmp_path), max_types=max_types)
