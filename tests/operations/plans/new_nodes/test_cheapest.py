"""`cheapest_nodes`: valid plans, true bounds, pools, volumes, headroom and the loss of a node or a zone."""

from dataclasses import replace

import pytest

import k8slab
from k8slab.errors import InputError
from k8slab.simulation import InstanceCatalogue
from tests.support.kubernetes.packed import (
    RECORDED,
    app,
    case_of,
    catalogue_of,
    destinations,
    is_valid,
    job,
    new_nodes_of,
    objects_of,
    what_if,
)
from tests.support.kubernetes.plan_text import caveat_notices, said

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # the notices about what a dump lacks
SIX_CORES = case_of("xyz", app("web", 1000, "aabbcc"))


def cheapest(case, **options):
    return what_if(case).cheapest_nodes(catalogue_of(case), effort=0.3, **options)


@pytest.mark.long
@pytest.mark.usefixtures("one_order")
@pytest.mark.compiled
@pytest.mark.parametrize("count", [1, pytest.param(len(RECORDED), marks=pytest.mark.release)])
def test_recorded_clusters_get_valid_plans_at_the_best_known_price(count):
    cases = RECORDED[:count]
    plans = [what_if(case).cheapest_nodes(catalogue_of(case)) for case in cases]
    for case, plan in zip(cases, plans, strict=True):
        assert is_valid(case, destinations(plan.moves), new_nodes_of(case, plan))
        assert plan.cost_per_hour == pytest.approx(plan.nodes["price_per_hour"].sum())
        assert 0.8 * plan.cost_per_hour < plan.bound <= case["cheapest_known"] + 1e-6
    assert sum(plan.cost_per_hour for plan in plans) <= 1.01 * sum(case["cheapest_known"] for case in cases)


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.usefixtures("one_order")
def test_many_pods_go_to_the_types_that_suit_their_shapes():
    sizes = [[cpu, cpu * ratio] for cpu in (500, 1000, 2000) for ratio in (1, 2, 3, 4)]
    case = case_of("x", *(app(f"app{number}", 0, [""] * 200, size=size) for number, size in enumerate(sizes)))
    case["types"] = [["compute", 36000, 68000, 1.53], ["general", 32000, 122000, 1.536]]
    plan = what_if(case).cheapest_nodes(catalogue_of(case), effort=0.01)
    assert is_valid(case, destinations(plan.moves), new_nodes_of(case, plan))
    assert plan.cost_per_hour <= 1.03 * plan.bound


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.usefixtures("one_order")
def test_daemon_sets_and_headroom_take_room_on_each_node():
    plan = cheapest(SIX_CORES)
    assert plan.cost_per_hour == pytest.approx(plan.bound) == 0.29
    assert "saves 0.280 per hour" in plan.headline
    assert cheapest(SIX_CORES | {"daemon": [100, 0]}).cost_per_hour == 0.36
    assert cheapest(SIX_CORES, headroom=0.25).cost_per_hour == 0.36


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(("survive", "column", "cost"), [("node", "node", 0.4), ("zone", "zone", 0.48)])
def test_remaining_nodes_hold_all_pods_after_any_loss(survive, column, cost):
    plan = cheapest(SIX_CORES, survive=survive)
    cores = plan.usage[plan.usage["when"] == "after"].groupby(column)["allocatable_cpu_milli"].sum()
    assert plan.ok
    assert cores.sum() - cores.max() >= 6000
    assert plan.bound <= plan.cost_per_hour == pytest.approx(cost)


@pytest.mark.long
@pytest.mark.compiled
def test_pod_that_is_tied_to_a_zone_cannot_survive_its_loss():
    plan = cheapest(case_of("xy", app("db", 1000, "a", zone="x"), app("web", 500, "b")), survive="zone")
    assert (plan.stranded, plan.ok) == (["default/db-0"], False)


@pytest.mark.long
def test_pods_without_a_controller_and_pending_pods_get_nodes():
    plan = cheapest(case_of("x", app("shell", 1000, "a", bare=True), app("large", 6000, [""])))
    assert plan.not_recreated == ["default/shell-0"]
    assert plan.nodes["instance_type"].tolist() == ["large"]


@pytest.mark.long
def test_running_pod_that_fits_no_type_is_not_ok():
    case = case_of("x", app("web", 3000, "a"), app("api", 500, "a"))
    plan = what_if(case).cheapest_nodes(catalogue_of({"types": case["types"][:1]}))
    assert (plan.ok, plan.commands, plan.current_cost_per_hour) == (False, [], None)
    assert plan.unplaced["pod"].tolist() == ["default/web-0"]
    assert "Insufficient cpu" in plan.unplaced["reason"][0]


@pytest.mark.long
@pytest.mark.compiled
def test_limit_of_a_type_holds_over_all_zones():
    small, medium, _ = catalogue_of(SIX_CORES).values()
    plan = what_if(SIX_CORES).cheapest_nodes(InstanceCatalogue([replace(small, price_per_hour=0.01, limit=1), medium]))
    assert sorted(plan.nodes["instance_type"]) == ["medium", "small"]
    assert plan.bound == pytest.approx(0.2)


@pytest.mark.long
def test_new_nodes_keep_the_pools_and_leave_the_control_plane():
    spec = {"nodeSelector": {"pool": "db"}, "tolerations": [{"key": "db", "operator": "Exists"}]}
    case = case_of("xxx", app("db", 500, "a", spec=spec), app("web", 500, "b"), app("dns", 100, "c"))
    objects = objects_of(case)
    objects[0]["metadata"]["labels"]["pool"] = "db"
    objects[0]["spec"] = {"taints": [{"key": "db", "effect": "NoSchedule"}]}
    objects[2]["metadata"]["labels"]["node-role.kubernetes.io/control-plane"] = ""
    plan = k8slab.ClusterWhatIf(objects).cheapest_nodes(catalogue_of(case), effort=0.1)
    like = plan.nodes.set_index("node")["like"]
    assert {pod: like[node] for pod, node in destinations(plan.moves).items()} == {
        "default/db-0": "a",
        "default/web-0": "b",
    }
    # The control plane has no taint, so it takes the pod of b, which costs less than any new node.
    assert (plan.replaced, list(plan.remaining)) == (["b"], ["a"])


@pytest.mark.long
@pytest.mark.compiled
def test_pods_stay_in_the_zones_of_their_volumes():
    cluster = k8slab.ClusterWhatIf(k8slab.datasets.example_snapshot())
    plan = cluster.cheapest_nodes(InstanceCatalogue.example(), effort=0.1)
    zones = plan.usage.set_index("node")["zone"]
    stateful = plan.moves[plan.moves["workload"].isin(["default/kafka", "default/postgres"])]
    assert len(stateful) >= 4
    assert plan.ok
    assert {"general-a3", "general-b1"} < set(plan.kept)  # They have local volumes.
    assert zones[stateful["from_node"]].tolist() == zones[stateful["to_node"]].tolist()


@pytest.mark.mostly_long
@pytest.mark.parametrize("options", [{"headroom": 20}, {"survive": "rack"}, {"survive": "zone"}, {"effort": 0}])
def test_invalid_options_are_an_error(options):
    case = case_of("x", app("web", 100, "a"))
    with pytest.raises((InputError, k8slab.errors.UnknownName)):
        what_if(case).cheapest_nodes(catalogue_of(case), **options)


@pytest.mark.long
def test_notices_name_protected_pods_missing_requests_and_abandoned_zones():
    volumes = {"volumes": [{"name": "data", "emptyDir": {}}]}
    plan = cheapest(case_of("xy", app("cache", 100, "a", spec=volumes), app("idle", 0, "b")))
    assert {"drain-blocker", "no-requests", "fewer-zones"} <= {notice.code for notice in caveat_notices(plan)}
    assert any("default/cache: it has local storage" in line for line in plan.commands)


@pytest.mark.long
def test_notice_names_a_job_that_the_drain_would_fail():
    case = case_of("xx")
    plan = what_if(case, *job("ab", backoffLimit=1)).cheapest_nodes(catalogue_of(case), effort=0.1)
    assert "default/train: the eviction makes its Job fail" in said(plan)


@pytest.mark.long
@pytest.mark.usefixtures("one_order")
def test_pods_that_fill_over_half_of_a_small_node_share_a_large_one():
    case = case_of("xxxxx", app("web", 2100, "abcde"))
    case["types"] = [["small", 4000, 16000, 0.2], ["large", 16000, 64000, 0.81]]
    assert cheapest(case).nodes["instance_type"].tolist() == ["large"]
