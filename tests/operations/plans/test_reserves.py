"""`consolidate` with `headroom` and `survive`, and what its overview says is given up without them."""

import pytest

import k8slab
from k8slab.errors import InputError, UnknownName
from k8slab.operations.plans.commands.rehearsal import rehearse
from k8slab.operations.plans.commands.steps import Drain
from k8slab.operations.plans.reserves import Reserves
from k8slab.operations.plans.settled import Settled
from tests.support.kubernetes.cluster_objects import live_pod, node, pod_spec, running
from tests.support.kubernetes.packed import app, case_of, what_if
from tests.support.kubernetes.plan_text import said

# The warnings are the notices about what a dump lacks.
pytestmark = [pytest.mark.filterwarnings("ignore::UserWarning"), pytest.mark.usefixtures("one_order")]
SPOT = {"eks.amazonaws.com/capacityType": "SPOT"}


def consolidated(objects, **settings):
    return k8slab.ClusterWhatIf(objects, progress=False).consolidate(effort=0.1, **settings)


def given_up(objects):
    return consolidated(objects).to_dict()["given_up"]


def staying(*nodes, cpu="100m"):
    """Return pods without a controller, which keep their nodes."""
    return [live_pod(f"shell-{name}", name, pod_spec(cpu)) for name in nodes]


def harms(case, nodes, **settings):
    cluster = Settled(what_if(case)._baseline())
    return rehearse(cluster.baseline, [Drain(nodes)], (), Reserves(cluster, **settings).check).harms


@pytest.mark.long
def test_overview_names_the_zones_that_lose_all_nodes():
    objects = [node("ash", "north"), node("elm", "south"), node("oak", "west"), *staying("elm")]
    objects.append(node("boss", "west", labels={"node-role.kubernetes.io/control-plane": ""}))
    plan = consolidated([*objects, *running("Deployment", "cart", ["ash", "elm", "oak"], pod_spec("500m"))])
    assert (len(plan.drainable), plan.overview[-1]) == (2, "The plan leaves no worker node in zones north and west.")
    assert "use --headroom or --survive" in said(plan)


@pytest.mark.long
@pytest.mark.parametrize(
    ("nodes", "expected"), [("ab", ["The plan can put all pods of default/web on one node."]), ("b", [])]
)
def test_overview_names_a_workload_that_ends_in_one_zone(nodes, expected):
    objects = [node("a", "x"), node("b", "y"), node("c", "x"), *staying("b"), *staying("c", cpu="4")]
    assert given_up([*objects, *running("Deployment", "web", nodes)]) == expected


@pytest.mark.long
@pytest.mark.parametrize(
    ("labels", "expected"),
    [([{}, SPOT], ["The plan leaves only spot nodes."]), ([SPOT, SPOT], []), ([SPOT, {}], []), ([{}, {}], [])],
)
def test_overview_says_if_only_spot_nodes_remain(labels, expected):
    assert given_up([node("a", labels=labels[0]), node("b", labels=labels[1]), *staying("b")]) == expected


@pytest.mark.long
def test_overview_names_a_workload_that_keeps_two_nodes_of_one_zone():
    objects = [
        node("a", "x"),
        node("b", "y"),
        node("c", "x"),
        node("d", "y"),
        *staying("b", "d"),
        *staying("c", cpu="4"),
    ]
    web = running("Deployment", "web", "ab", pod_spec("3"))
    assert given_up([*objects, *web])[0] == "The plan can put all pods of default/web in one zone."


@pytest.mark.long
def test_overview_names_the_workloads_that_move_to_spot_nodes_and_no_others():
    objects = [node("a"), node("b", labels=SPOT), node("c"), *staying("b"), *staying("c", cpu="4")]
    workloads = [*running("Deployment", "web", "a"), *running("Deployment", "worker", "b")]
    assert given_up([*objects, *workloads]) == ["The plan can move pods of default/web to spot nodes."]


@pytest.mark.long
def test_pod_that_already_runs_on_a_spot_node_loses_no_on_demand_node():
    tainted = node("gpu", taints=[{"key": "gpu", "effect": "NoSchedule"}])
    objects = [node("a"), node("b", labels=SPOT), tainted, *staying("b", "gpu"), *running("Deployment", "web", "b")]
    assert given_up(objects) == []


@pytest.mark.long
def test_on_demand_node_that_the_pods_cannot_use_does_not_count():
    tainted = node("gpu", taints=[{"key": "gpu", "effect": "NoSchedule"}])
    objects = [node("a"), node("b", labels=SPOT), tainted, *staying("b", "gpu"), *running("Deployment", "web", "a")]
    assert given_up(objects) == ["The plan leaves only spot nodes for default/web."]


@pytest.mark.long
@pytest.mark.parametrize(
    ("kind", "cpu", "fields", "is_blocked"),
    [
        ("Deployment", "1300m", {}, True),
        ("Deployment", "1000m", {}, False),
        ("Deployment", "1300m", {"strategy": {"rollingUpdate": {"maxUnavailable": 1}}}, False),
        ("Deployment", "1300m", {"strategy": {"type": "Recreate"}}, False),
        ("StatefulSet", "1300m", {}, False),
    ],
)
def test_overview_says_if_the_next_rollout_has_no_room(kind, cpu, fields, is_blocked):
    plan = consolidated([*map(node, "abc"), *running(kind, "cart", "abc", pod_spec(cpu), **fields)])
    assert len(plan.drainable) == 2
    assert plan.overview[-1].endswith("no room for the next rollout of default/cart.") == is_blocked


@pytest.mark.long
def test_rollout_that_has_no_room_now_is_not_blamed_on_the_plan():
    assert given_up([node("a"), node("b", cpu="1"), *running("Deployment", "cart", "a", pod_spec("3"))]) == []


@pytest.mark.long
@pytest.mark.parametrize(("headroom", "count"), [(0.025, 2), (0.026, 1), (0.35, 1), (0.36, 0)])
def test_nodes_that_get_pods_keep_the_headroom(headroom, count):
    plan = what_if(case_of("xxx", app("web", 1300, "abc"))).consolidate(effort=0.1, headroom=headroom)
    assert (len(plan.drainable), len(plan.removed), plan.bound, plan.ok) == (count, count, count, True)
    assert (f"keeps {100 * headroom:g}% of its CPU" in said(plan)) == bool(count)


@pytest.mark.long
@pytest.mark.parametrize(("headroom", "drainable"), [(0.25, ["b"]), (0.26, [])])
def test_empty_node_stays_if_the_others_lack_the_headroom(headroom, drainable):
    plan = what_if(case_of("xx", app("web", 3000, "a", bare=True))).consolidate(effort=0.1, headroom=headroom)
    assert plan.drainable == plan.removed == drainable


@pytest.mark.long
def test_total_headroom_counts_the_pods_that_move():
    case = case_of("xxx", app("full", 4000, "a", bare=True), app("web", 1000, "bc"))
    assert [what_if(case).consolidate(effort=0.1, headroom=share).removed != [] for share in (0.25, 0.26)] == [
        True,
        False,
    ]


@pytest.mark.long
def test_scheduler_that_fills_a_node_beyond_the_headroom_is_harm():
    case = case_of("xxx", app("web", 1000, "ab"), app("full", 3900, "c"))
    assert harms(case, "a", headroom=0.5) == []
    assert [harm.text for harm in harms(case, "a", headroom=0.51)] == ["b has less than the headroom free"]


@pytest.mark.long
@pytest.mark.ci_cases(2)
@pytest.mark.compiled
@pytest.mark.parametrize(("survive", "zones", "count"), [("node", "xxxx", 2), ("zone", "xxxy", 2), (None, "xxxy", 3)])
def test_remaining_nodes_hold_all_pods_after_any_loss(survive, zones, count):
    cluster = what_if(case_of(zones, app("web", 1000, "abcd")))
    plan = cluster.consolidate(effort=0.1, survive=survive)
    assert (len(plan.drainable), len(plan.removed), plan.ok) == (count, count, True)
    if survive:
        assert cluster.lose_any(survive, drain=plan.drainable).ok
        assert f"If any one {survive} is lost afterward, its pods fit" in said(plan)


@pytest.mark.long
def test_pods_of_a_node_that_must_stay_survive_its_loss_too():
    case = case_of("xxx", app("shell", 100, "a", bare=True), app("web", 3000, "a"))
    assert len(what_if(case).consolidate(effort=0.1, survive="node").drainable) == 1


@pytest.mark.long
def test_stranded_pod_blames_a_drained_node_outside_its_domain():
    case = case_of("xxyyy", app("web", 3000, "ae"), app("api", 100, "cd"))
    assert harms(case, "d", survive="zone") == []
    (harm,) = harms(case, "cdb", survive="zone")
    assert (harm.text, harm.node) == ("default/web-0 finds no node after the loss of a zone", "d")


@pytest.mark.long
def test_pod_that_cannot_survive_now_either_is_named_and_not_ok():
    case = case_of("xxyy", app("db", 1000, "a", zone="x"), app("web", 500, "c"))
    plan = what_if(case).consolidate(effort=0.1, survive="zone")
    assert (len(plan.drainable), plan.to_dict()["stranded"], plan.ok) == (2, ["default/db-0"], False)
    assert "With or without the plan, 1 pod cannot move after the loss of a zone." in plan.headline


@pytest.mark.mostly_long
@pytest.mark.parametrize("options", [{"headroom": 1}, {"headroom": -0.1}, {"survive": "rack"}, {"survive": "zone"}])
def test_invalid_reserves_are_an_error(options):
    with pytest.raises((InputError, UnknownName)):
        what_if(case_of("xx", app("web", 100, "a"))).consolidate(**options)


def test_stranded_pod_blames_the_drained_node_of_another_zone_on_which_its_workload_ran():
    assert [harm.node for harm in harms(case_of("xyyx", app("web", 100, "bd")), "bcd", survive="zone")] == ["b"]
