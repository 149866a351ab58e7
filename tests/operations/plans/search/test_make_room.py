"""The parts of `make_room`: the pods that a name means, the verified moves, and their commands."""

from dataclasses import replace

import pandas as pd
import pytest

from k8slab.domain.cluster.job_columns import GANG
from k8slab.errors import InputError
from k8slab.operations.plans import make_room
from k8slab.operations.plans.commands.steps import Evict, Matching
from k8slab.operations.plans.effort import Effort
from k8slab.operations.plans.room import Move
from tests.support.kubernetes.cluster_objects import live_pod, node, pod_spec, running
from tests.support.kubernetes.settled_clusters import bare_pod, names_of, replicas, rows_of, running_job, settled

# The warnings are the notices about what a dump lacks.
pytestmark = [pytest.mark.filterwarnings("ignore::UserWarning"), pytest.mark.usefixtures("one_order")]


@pytest.fixture(scope="module")
def chain():
    """The big pod needs all of a. The pod on a fits on b once the pod on b has moved to c."""
    return settled(
        *map(node, "abc"),
        *replicas("mid", "a", "2"),
        *running("StatefulSet", "low", "b"),
        bare_pod("first", "b", "1500m"),
        bare_pod("second", "c", "3"),
        bare_pod("big", None, "4"),
    )


@pytest.fixture(scope="module")
def varied():
    web = replicas("web", "aab", "100m")
    web[1]["metadata"]["labels"] = {"app": "web", "extra": "yes"}
    return settled(
        *map(node, "ab"),
        *web,
        live_pod("namesake", "b", pod_spec("100m"), labels={"app": "web"}, namespace="shop"),
        *running("Deployment", "api", "a", pod_spec("100m", tolerations=[{"operator": "Exists"}])),
        *running_job("train", "ab", "100m", retries=1, tolerations=[{"key": "gpu", "operator": "Exists"}]),
        *(live_pod(name, None, pod_spec("9"), labels={GANG: "team"}) for name in ("lead", "member")),
        live_pod("gated", None, pod_spec(schedulingGates=[{"name": "quota"}])),
        bare_pod("small", None, "100m"),
    )


def planner_of(cluster, name):
    return make_room._Planner(make_room._named(cluster, name, None), Effort(1, 0, progress=False))


def moves_of(planner, *moves):
    """Return moves of the model, from pairs of a pod's name and its new node."""
    names = names_of(planner._cluster, planner._rows)
    return [Move(names.index(name), number) for name, number in moves]


@pytest.mark.parametrize(
    ("name", "namespace", "matches"),
    [
        ("web", None, ["shop/web", "lab/web"]),
        ("web", "lab", ["lab/web"]),
        ("shop/web", "lab", ["shop/web"]),
        ("Deploy/web", "lab", ["lab/web"]),
        ("sts/shop/web", "lab", ["shop/web"]),
        ("other/web", None, []),
    ],
)
def test_name_may_have_a_kind_and_a_namespace(name, namespace, matches):
    assert make_room._matching_names(["shop/web", "lab/web", "lab/db"], name, namespace) == matches


@pytest.mark.parametrize("name", ["team", "member"])
def test_gang_or_its_member_stands_for_all_members(name, varied):
    request = make_room._named(varied, name, None)
    assert (request.name, names_of(varied, request.rows)) == (f"default/{name}", ["lead", "member"])


@pytest.mark.long
def test_victim_displaces_a_smaller_pod_first(chain):
    plan = make_room.make_room(chain.baseline, "big", None, Effort(1, 0, progress=False), move_local_data=False)
    assert plan.moves[["pod", "to_node"]].to_numpy().tolist() == [["default/low-0", "c"], ["default/mid-0", "b"]]
    assert plan.placements.to_numpy().tolist() == [["default/big", "a"]]
    assert plan.usage.loc[plan.usage["when"] == "after", "requested_cpu_milli"].tolist() == [4000, 3500, 4000]
    assert (plan.ok, plan.pods, plan.bound, plan.orders, plan.harm) == (True, 1, 1, 1, "")
    assert (plan.is_manifest, plan.unevaluated, plan.inputs["effort"]) == (False, (), 1)
    assert [step.keeps_name for step in plan.evictions] == [True, False]
    assert plan.limits["workload"].tolist() == ["default/first", "default/second"]
    assert "Insufficient cpu" in plan.reason

    after = make_room._after_moves(chain.baseline, plan)
    assert after.dump.get("Pod", "default/mid-0").spec.text("nodeName") == "b"
    assert chain.baseline.dump.get("Pod", "default/mid-0").spec.text("nodeName") == "a"


@pytest.mark.long
def test_commands_that_leave_the_pod_pending_are_harm(chain):
    request = make_room._named(chain, "big", None)
    plan = replace(planner_of(chain, "big").plan(chain.baseline), evictions=())
    harms = make_room._rehearsed(plan, request, chain.baseline).harms
    assert [harm.text for harm in harms] == ["default/big stays Pending"]


def test_moves_are_verified_in_an_order_in_which_each_has_room(chain):
    planner = planner_of(chain, "big")
    mid, low, big = moves_of(planner, ("mid-0", 1), ("low-0", 2), ("big", 0))
    moves, nodes, is_schedulers_choice = planner._verified([mid, low, big])
    assert (moves, nodes.tolist(), is_schedulers_choice) == ([low, mid], [0], True)
    for incomplete in ([mid, big], [low, big], []):
        moves, nodes, is_schedulers_choice = planner._verified(incomplete)
        assert (moves, nodes.tolist(), is_schedulers_choice) == ([], [], False)


def test_pod_that_the_scheduler_places_needs_no_move(varied):
    plan = planner_of(varied, "small").plan(varied.baseline)
    assert (len(plan.placements), len(plan.moves), len(plan.limits), plan.bound, plan.reason) == (1, 0, 0, 0, "")
    assert plan.unevaluated == ()


def test_pods_larger_than_any_node_have_no_plan_and_no_bound(varied):
    plan = planner_of(varied, "team").plan(varied.baseline)
    assert (plan.ok, plan.pods, len(plan.placements), plan.bound, plan.unevaluated) == (False, 2, 0, None, ())
    assert plan.limits[["nodes", "workload"]].to_numpy().tolist() == [[2, ""]]
    assert "too little cpu" in plan.limits["reason"][0]


def test_notices_name_the_gates_the_tolerant_pods_and_the_failing_jobs(varied):
    planner = planner_of(varied, "gated")
    moved = rows_of(varied, "web-0", "train-0", "api-5d9-0", "train-1")
    (gates,) = planner._gates()
    (tolerant,) = planner._tolerating_all_taints(moved)
    (failing,) = planner._failing_jobs(moved)
    assert gates.message.endswith("gates quota.")
    assert (tolerant.count, "default/api," in tolerant.message) == (1, True)
    assert (failing.count, "default/train " in failing.message) == (1, True)
    assert planner._tolerating_all_taints(moved[:2]) == planner._failing_jobs(moved[:2]) == []


def test_eviction_waits_for_the_pods_of_its_controller_on_the_new_node(varied):
    pods = ["default/web-0", "default/web-2", "default/api-5d9-0"]
    steps = make_room._evictions(varied, pd.DataFrame({"pod": pods, "to_node": ["b", "a", "b"]}))
    # The dump lacks the ReplicaSet of api, so the labels of its pod stand for the selector.
    assert steps == (
        Evict(pods[0], "b", Matching(2, "app=web")),
        Evict(pods[1], "a", Matching(2, "app=web")),
        Evict(pods[2], "b", Matching(1, "app=api,pod-template-hash=5d9")),
    )


def test_name_is_an_error_in_a_dump_without_pending_pods():
    with pytest.raises(InputError, match="no Pending pod"):
        make_room._named(settled(node("a")), "web", None)


def test_plan_of_the_search_replaces_a_choice_of_the_scheduler_that_runs_out_of_room():
    # The scheduler spreads the small pods, so the large one finds no empty node.
    pods = [bare_pod("p", None, "2"), bare_pod("q", None, "2"), bare_pod("r", None, "4")]
    cluster = settled(node("a"), node("b"), *pods)
    request = make_room._Request("all", cluster, rows_of(cluster, "p", "q", "r"), [])
    plan = make_room._Planner(request, Effort(1, 0, progress=False)).plan(cluster.baseline)
    first, second, large = plan.placements["to_node"]
    assert first == second != large
    assert [notice.code for notice in plan.unevaluated] == ["scheduler-choice"]
