"""The simulation of a plan's steps: the harm that it finds, and the orders that it tries."""

import gzip
import json

import pytest

import k8slab
from k8slab.experiments.progress import progress_bar
from k8slab.operations.plans.answers.room import move_steps
from k8slab.operations.plans.commands import rehearsal
from k8slab.operations.plans.commands.rehearsal import rehearse
from k8slab.operations.plans.commands.simulated_cluster import Harm, SimulatedCluster, harms_of
from k8slab.operations.plans.commands.steps import Comment, Cordon, Drain, Evict, MoveByHand
from k8slab.operations.plans.settled import Settled
from k8slab.operations.what_if.outcomes import MOVED, Outcome
from k8slab.operations.what_if.reasons import Cause, Reason
from tests.support.kubernetes.cluster_objects import budget, pod_spec, running
from tests.support.kubernetes.packed import app, case_of, job, objects_of, what_if
from tests.support.kubernetes.plan_text import said
from tests.support.paths import ROOT

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # the notices about what a dump lacks
PREEMPTS = "a pod of default/large preempts other pods"


def tight(large_on, priority=0):
    """The large pod fits only on c, which the small pod of node a prefers too. The small one also fits on d."""
    fixed = {"bare": True, "spec": {"priority": 99}}
    large = app("large", 2000, large_on, spec={"priority": priority})
    return case_of("xxxx", app("small", 1000, "a"), large, app("p", 2000, "c", **fixed), app("q", 3000, "d", **fixed))


def rehearsed(cluster, *steps, **settings):
    baseline = cluster._baseline()
    return rehearse(baseline, steps, Settled(baseline).fail_on, **settings)


def moves(**to_nodes):
    return move_steps([Evict(f"default/{name}-0", node) for name, node in to_nodes.items()])


@pytest.mark.long
def test_preemption_is_found_although_the_simultaneous_drain_has_none():
    cluster = what_if(tight("b", priority=9))
    assert cluster.drain(["a", "b"]).ok
    assert rehearsed(cluster, Drain("ab"))[:2] == (1, [Harm(PREEMPTS, "b", lacks_room=True)])
    assert rehearsed(cluster, Drain("ba"))[:2] == (7, [])


@pytest.mark.long
def test_pod_of_a_lower_priority_can_come_first_only_in_the_shuffled_orders():
    cluster = what_if(tight("a", priority=9))
    result = rehearsed(cluster, Cordon("b"), Drain("a"))
    assert result.orders > 3
    assert result.harms == [Harm(PREEMPTS, "a", lacks_room=True)]


@pytest.mark.long
def test_stateful_pod_comes_first_only_if_it_stops_at_once():
    case = tight("a")
    case["apps"].pop(0)
    cluster = what_if(case, *running("StatefulSet", "db", "a", pod_spec("1")))
    result = rehearsed(cluster, Cordon("b"), Drain("a"))
    assert result.orders in (4, 6)
    assert result.harms == [Harm("default/large-0 stays Pending", "a", lacks_room=True)]


@pytest.mark.long
@pytest.mark.parametrize(
    ("order", "shuffles", "waits"), [(1, False, True), (3, True, False), (4, True, True), (5, True, False)]
)
def test_pods_use_their_grace_period_except_in_every_other_shuffled_order(order, shuffles, waits):
    baseline = what_if(case_of("xx"), *running("StatefulSet", "db", "a"))._baseline()
    with progress_bar("draining", 1, show=False) as bar:
        cluster = SimulatedCluster(baseline, order, bar, shuffles=shuffles)
        start_ns = cluster._now()
        cluster.drain("a")
    assert (cluster._now() - start_ns >= 30 * 10**9) == waits


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("apps", "more", "harm"),
    [
        ([], job("aa", backoffLimit=1), "the Job default/train fails"),
        ([app("web", 100, "a")], [budget("web", maxUnavailable=0)], "the drain of a does not finish"),
        (
            [app("web", 100, "a", spec={"tolerations": [{"operator": "Exists"}]}), app("p", 4000, "b")],
            [],
            "default/web-0 returns to a drained node",
        ),
    ],
)
def test_harm_of_a_drain_blames_its_node(apps, more, harm):
    assert rehearsed(what_if(case_of("xx", *apps), *more), Drain("a")).harms[0] == Harm(harm, "a")


@pytest.mark.long
def test_pod_that_lands_on_another_architecture_is_harm():
    objects = objects_of(case_of("xx", app("web", 100, "a")))
    for item, architecture in zip(objects, ["amd64", "arm64"], strict=False):
        item["metadata"]["labels"]["kubernetes.io/arch"] = architecture
    cluster = k8slab.ClusterWhatIf(objects, progress=False)
    (harm,) = rehearsed(cluster, Drain("a")).harms
    assert (harm.node, harm.text.startswith("default/web-0 lands on b")) == ("a", True)
    assert rehearse(cluster._baseline(), [Drain("a")], fail_on=()).harms == []


def test_preempted_pod_that_runs_again_is_harm():
    outcome = Outcome("p", "web", MOVED, "a", "b", reason=Reason.of(Cause.PREEMPTED))
    assert list(harms_of([outcome, outcome._replace(reason=Reason.of(Cause.NODE_DRAINED))])) == [
        Harm("p is preempted", "a")
    ]


@pytest.mark.long
def test_pod_that_is_pending_anyway_is_no_harm():
    assert rehearsed(what_if(case_of("xx", app("web", 100, "a"), app("huge", 9000, [""]))), Drain("a")).harms == []


@pytest.mark.long
@pytest.mark.parametrize(("cpu", "harms"), [(2000, []), (3900, ["default/shell-0 stays Pending"])])
def test_pods_that_are_moved_by_hand_need_room_but_no_permission(cpu, harms):
    case = case_of("xx", app("shell", cpu, "a", bare=True), app("web", 50, "a"), app("other", 200, "b"))
    cluster = what_if(case, budget("web", maxUnavailable=0), *job("a", 50, backoffLimit=0))
    pods = {f"default/{name}-0": "a" for name in ("shell", "web", "train")}
    assert [harm.text for harm in rehearsed(cluster, Cordon("a"), MoveByHand(pods), Drain("a")).harms] == harms


@pytest.mark.long
@pytest.mark.parametrize(
    ("step", "small", "at_least", "orders"),
    [(Drain("a"), 3, 0, 7), (Drain("a"), 2, 0, 3), (Drain("a"), 2, 4, 4), (Cordon("a"), 3, 0, 3)],
)
def test_every_size_gets_three_orders_and_a_small_drain_four_more(step, small, at_least, orders, monkeypatch):
    monkeypatch.setattr(rehearsal, "_SMALL_CLUSTER", small)
    assert rehearsed(what_if(case_of("xx", app("web", 100, "a"))), step, at_least=at_least).orders == orders


@pytest.mark.long
def test_taints_send_a_replacement_to_its_node_and_are_removed():
    result = rehearsed(what_if(tight("b")), *moves(small="d"))
    state = result.end.world.state
    assert (result.harms, state.requested[0].tolist()) == ([], [0, 2000, 2000, 4000])
    assert not any(map(state.node_taints, range(4)))


@pytest.mark.long
@pytest.mark.parametrize(
    ("more", "harm"),
    [([], "the replacement of default/large-0 stays Pending"), ([budget("large", maxUnavailable=0)], "is refused")],
)
def test_move_that_cannot_finish_is_harm(more, harm):
    assert rehearsed(what_if(tight("b"), *more), *moves(large="d")).harms[0].text.endswith(harm)


@pytest.mark.long
def test_room_that_a_pending_pod_takes_during_the_moves_is_no_plan():
    # The plan moves low from b to c, and then mid from a to b. As soon as b is open, the other Pending pod takes it.
    apps = app("mid", 2000, "a"), app("low", 1000, "b"), app("fixed", 1500, "bcc", bare=True), app("big", 4000, [""])
    case = case_of("xxx", *apps, app("other", 2500, [""]))
    case["apps"].append(app("filler", 100, "a"))
    plan = what_if(case).make_room("big")
    assert (plan.verdict, plan.commands) == ("unsafe", [])
    assert "There are no commands, because in their simulation " in plan.headline


@pytest.mark.long
def test_manifest_is_applied_after_the_moves():
    cluster = what_if(case_of("xx", app("web", 1000, "aabb")))
    plan = cluster.make_room({"kind": "Pod", "metadata": {"name": "new"}, "spec": pod_spec("3")})
    assert (plan.ok, plan.orders, plan.commands[-1]) == (True, 3, "# Only now apply the given objects.")


def test_line_break_does_not_end_a_comment():
    assert Comment("two\nlines").lines() == [r"# two\nlines"]


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.parametrize("orders", [1, pytest.param(3, marks=pytest.mark.release)])
def test_printed_drain_of_a_mixed_cluster_fails_no_job(orders):
    objects = json.loads(gzip.decompress((ROOT / "tests/recorded/plans/mixed_cluster.json.gz").read_bytes()))
    plan = k8slab.ClusterWhatIf(objects, progress=False).consolidate()
    assert (plan.ok, plan.to_dict()["orders"]) == (True, 7)
    assert len(plan.drainable) >= 16
    assert "one order" not in said(plan)
    for seed in range(8, 8 + orders):
        cluster = k8slab.ClusterWhatIf(objects, seed=seed, progress=False)
        answer = cluster.change(cordon=plan.drainable, drain=plan.drainable, one_by_one=True)
        assert answer.ok
        assert "Preempted" not in " ".join(answer._answer_notes)
