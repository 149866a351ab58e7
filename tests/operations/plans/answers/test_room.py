"""What a plan that makes room says, and the order of its steps."""

import pytest

from k8slab.operations.plans.answers.room import RULED_OUT, move_steps
from k8slab.operations.plans.commands.steps import Comment, Evict, PrepareMoves, SetTaint
from tests.support.kubernetes.plan_answers import assert_says, limits, moves, notices, room

NO_PLAN = {"placements": room().placements[:0], "moves": moves()}


def test_only_the_destination_is_open_during_its_moves():
    first, second, third = Evict("p", "b"), Evict("q", "b"), Evict("r", "c")
    steps = [step for step in move_steps([first, second, third]) if not isinstance(step, Comment)]
    assert steps[:2] == [PrepareMoves(), SetTaint(None, is_present=True)]
    assert steps[2:6] == [SetTaint("b", is_present=False), first, second, SetTaint("b", is_present=True)]
    assert steps[6:9] == [SetTaint("c", is_present=False), third, SetTaint("c", is_present=True)]
    assert steps[9:] == [SetTaint(None, is_present=False)]


def test_plan_counts_its_moves_by_workload():
    plan = room()
    assert plan.summary == {"workload": "default/big", "pods": 1, "fits": True, "moves": 2, "bound": 1}
    assert_says(plan.overview, "for default/big after 2 moves.", "Moves: 2 pods of default/web.", "No node is added")
    assert [fact.is_optional for fact in plan._changes()] == [False, True]
    assert_says(plan.notes, "Without moves: Insufficient cpu.", "fewer than 1 move.", "Every move")
    assert (plan.ok, plan.explanations, next(iter(plan.tables))) == (True, [], "placements")


@pytest.mark.parametrize(
    ("changes", "phrase"),
    [
        ({"pods": 2, "moves": moves()}, "default/big (2 pods) without any move."),
        (NO_PLAN, "No moves were found"),
        (NO_PLAN | {"bound": None}, "No moves can make"),
        ({"unevaluated": notices("other", "gang-topology")}, "topology domain is unknown."),
    ],
)
def test_headline_says_whether_there_is_room(changes, phrase):
    assert phrase in room(**changes).headline


def test_pods_that_fit_now_need_no_reason_and_no_bound():
    assert room(moves=moves(), reason="", bound=0).notes == []


@pytest.mark.parametrize(("reason", "phrase"), [(RULED_OUT, "rule out 3 nodes."), ("too small", "3 nodes: too small.")])
def test_missing_plan_is_explained_by_the_main_limit(reason, phrase):
    plan = room(**NO_PLAN, limits=limits((3, "", reason), (1, "db", "a budget")))
    assert (plan.verdict, plan.summary["fits"]) == ("unsafe", False)
    assert_says(plan.explanations, "Insufficient cpu", phrase)


def test_manifest_is_applied_last_and_only_after_moves():
    assert room(is_manifest=True).commands[-1] == "# Only now apply default/big."
    assert room().commands[-1].startswith("kubectl taint")
    assert room(is_manifest=True, moves=moves()).commands == []


def test_given_evictions_take_the_place_of_those_of_the_moves():
    stateful = Evict("default/db-0", "b", keeps_name=True)
    assert [step for step in room(evictions=(stateful,))._steps() if isinstance(step, Evict)] == [stateful]
    assert Evict("default/web-1", "c") in room()._steps()


@pytest.mark.parametrize(
    ("code", "has_commands"), [("job-retries", False), ("tolerates-all-taints", False), ("x", True)]
)
def test_moves_that_would_fail_have_no_commands(code, has_commands):
    assert bool(room(unevaluated=notices("other", code)).commands) == has_commands
