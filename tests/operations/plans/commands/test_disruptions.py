"""What one simulation of a plan's steps does to a mix of workloads."""

import pytest

import k8slab
from k8slab.operations.plans.answers.room import move_steps
from k8slab.operations.plans.commands.rehearsal import rehearse
from k8slab.operations.plans.commands.steps import Cordon, Drain, Evict, MoveByHand
from k8slab.operations.plans.settled import Settled
from tests.support.kubernetes.cluster_objects import budget
from tests.support.kubernetes.eks import deployment, eks_node
from tests.support.kubernetes.packed import app, case_of, job, what_if

pytestmark = [pytest.mark.filterwarnings("ignore::UserWarning"), pytest.mark.usefixtures("one_order")]


def rehearsed(cluster, *steps):
    baseline = cluster._baseline()
    return rehearse(baseline, steps, Settled(baseline).fail_on)


@pytest.mark.long
def test_drain_sorts_workloads_by_what_they_lose():
    cache = app("cache", 100, "a", spec={"volumes": [{"name": "data", "emptyDir": {}}]})
    case = case_of("xx", cache, app("web", 100, "ab"), app("db", 100, "aa"), app("idle", 0, "b"))
    budgets = budget("db", maxUnavailable=1), budget("cache", maxUnavailable=1)
    result = rehearsed(what_if(case, *budgets, *job("a")), Drain("a"))
    found = result.disruptions
    assert (result.orders, result.harms) == (1, [])
    assert found.outages == found.unguarded == found.local_data == {"default/cache"}
    assert (found.jobs, found.one_node, found.unsized) == ({"default/train"}, {"default/web"}, {"default/idle"})


@pytest.mark.long
def test_move_by_hand_passes_a_budget_and_stops_a_pod_without_a_controller():
    case = case_of("xx", app("shell", 100, "a", bare=True), app("web", 200, "ab"))
    cluster = what_if(case, budget("web", maxUnavailable=0), *job("a", 0, backoffLimit=0))
    pods = {f"default/{name}-0": "a" for name in ("shell", "web", "train")}
    result = rehearsed(cluster, Cordon("a"), MoveByHand(pods), Drain("a"))
    assert (result.harms, result.disruptions.outages) == ([], {"default/shell-0"})
    assert result.end.world.state.requested[0].tolist() == [0, 500]


@pytest.mark.long
def test_move_reaches_the_fuller_node_although_another_pod_is_pending():
    case = case_of("xxx", app("web", 100, "a"), app("db", 2000, "c"), app("huge", 9000, [""]))
    result = rehearsed(what_if(case), *move_steps([Evict("default/web-0", "c")]))
    state = result.end.world.state
    assert (result.harms, state.requested[0].tolist()) == ([], [0, 0, 2100])
    assert not any(map(state.node_taints, range(3)))


def test_preemption_is_blamed_on_the_drained_node_and_its_victim_on_its_own():
    case = case_of("xx", app("high", 3000, "a", spec={"priority": 9}), app("low", 3000, "b"))
    harms = rehearsed(what_if(case), Drain("a")).harms
    assert [(harm.node, harm.lacks_room) for harm in harms] == [("a", True), ("b", True)]
    assert "default/high " in harms[0].text
    assert "default/low-0" in harms[1].text


@pytest.mark.long
def test_only_the_pod_that_changes_its_architecture_is_harmed():
    nodes = eks_node("a"), eks_node("b", "m6g.xlarge"), eks_node("c", "m6g.xlarge")
    cluster = k8slab.ClusterWhatIf([*nodes, *deployment("web", "a"), *deployment("db", "b")], progress=False)
    assert [(harm.node, harm.lacks_room) for harm in rehearsed(cluster, Drain("ab")).harms] == [("a", False)]
