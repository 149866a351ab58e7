"""What a plan for new nodes says about its costs, and which commands it has."""

import math

import pandas as pd
import pytest

from k8slab.operations.plans.answers.cheapest import migration_steps
from k8slab.operations.plans.commands.steps import REMOVE_DRAINED, AwaitNodes, Cordon, Drain, MoveByHand
from tests.support.kubernetes.plan_answers import (
    assert_says,
    consolidation,
    moves,
    new_nodes,
    replacement,
    unplaced,
)

SPARE = new_nodes(("new-node-2", "large", 0.3))
SPOT_SPARE = new_nodes(("new-node-2", "large", 0.3), capacity_type="spot")
LEFT_OUT = pd.DataFrame(
    {
        "allow": ["burstable", "other-architecture", "special"],
        "types": [1, 2, 3],
        "saving_per_hour": [0.05, 0, math.nan],
    }
)
PENDING = moves(("p", "a", "new-node-0", ""), ("q", "", "new-node-0", ""), ("r", "", "new-node-0", ""))
# Node c stays, and no node is created.
DRAINING = {
    "consolidation": consolidation(headroom=0.1),
    "replaced": ["a", "b"],
    "drain_order": ["b", "a"],
    "remaining": {"c": 0.25},
}


def test_spare_nodes_count_in_the_cost_the_groups_and_the_nodes_to_create():
    plan = replacement(spare=SPARE, replaced=["a", "b"], max_types=2, max_types_cost_per_hour=0.1, left_out=LEFT_OUT)
    summary = plan.summary
    assert (summary["nodes"], summary["spare_nodes"], summary["current_nodes"]) == (2, 1, 2)
    assert (summary["drain_cost_per_hour"], summary["max_types_cost_per_hour"]) == (0.5, 0.1)
    tables = plan.tables
    assert list(tables)[:3] + list(tables)[-2:] == ["nodes", "spare", "unplaced", "left_out", "to_create"]
    to_create = tables["to_create"][["nodes", "instance_type", "total_per_hour"]]
    assert to_create.to_numpy().tolist() == [[1, "large", 0.3], [2, "small", 0.2]]
    assert tables["node_groups"].to_numpy().tolist() == [["medium", 3, 1], ["small", 0, 2], ["large", 0, 1]]
    assert plan.commands[0].startswith("# Create the 3 nodes")


@pytest.mark.parametrize(
    ("changes", "phrase"),
    [
        ({"spare": SPARE}, "3 nodes with 3 saves 0.100 per"),
        ({"cost_per_hour": 0.6 + 1e-9}, "with 2 saves 0.000 per"),
        ({"cost_per_hour": 0.7}, "costs 0.100 per hour (73 per month) more."),
        ({"current_cost_per_hour": None}, "unknown saving"),
        ({"keeps_current": True}, "current 3 nodes for 0.600 per"),
        ({"keeps_current": True, "current_cost_per_hour": None, "replaced": [], "kept": ["a"]}, "current 1 node: no"),
        (DRAINING, "Create no node. 2 of 3 nodes"),
        ({"stranded": ["p"], "survive": "zone"}, "1 pod cannot move"),
    ],
)
def test_headline_compares_the_commands_with_the_current_nodes(changes, phrase):
    assert phrase in replacement(**changes).headline


def test_manual_moves_come_between_the_cordon_and_the_drain():
    plan = replacement(by_hand=["default/web-1"], drain_order="cba")
    steps = [AwaitNodes(()), Cordon("cba"), MoveByHand({"default/web-1": "b"}), Drain("cba"), REMOVE_DRAINED]
    assert plan._steps()[1:] == steps
    assert plan.overview[-1].endswith("by hand: default/web-1.")
    assert migration_steps("ab", {}) == [Drain("ab")]
    assert replacement()._steps()[2] == Drain(["a", "b", "c"])


def test_current_nodes_that_stay_have_no_commands_and_their_own_cost():
    plan = replacement(keeps_current=True, bound=0)
    assert (plan.creates_nodes, plan.commands, plan.drain_cost_per_hour) == (False, [], 0.6)
    assert (plan._changes(), plan._details(), len(plan.to_create)) == ([], [], 0)
    assert "max_types_cost_per_hour" not in plan.summary
    assert plan._lists()["remaining"] == []
    assert replacement(keeps_current=True, current_cost_per_hour=None).drain_cost_per_hour == 0.2


def test_consolidation_only_drains_and_costs_the_remaining_nodes():
    plan = replacement(**DRAINING)
    assert plan._steps()[1:] == [Drain(["b", "a"]), REMOVE_DRAINED]
    assert (plan.drain_cost_per_hour, plan.summary["current_nodes"], len(plan.to_create)) == (0.25, 3, 0)
    assert plan.overview[1:] == ["Nodes by group: medium from 3 to 1."]
    assert_says(plan._details(), "No new nodes cost less than 0.150", "keeps 10%")
    assert plan._lists()["remaining"] == ["c"]


def test_only_running_pods_without_a_node_fail_the_plan_and_three_reasons_are_given():
    rows = [(f"web-{number}", "a", reason) for number, reason in enumerate(["cpu", "cpu", "memory", "gpu", "disk"])]
    plan = replacement(unplaced=unplaced(("huge", "", "size"), *rows))
    assert (plan.verdict, plan.commands) == ("unsafe", [])
    assert plan.headline.endswith("for 5 running pods.")
    assert plan.explanations == ["web-0: cpu", "web-2: memory", "web-3: gpu"]
    assert_says(plan._details(), "less than 0.150", "for 1 pod that cannot")
    assert replacement(unplaced=unplaced(("huge", "", "size"))).ok


def test_stranded_pods_fail_the_plan_unless_they_are_accepted():
    assert replacement(stranded=["p"]).verdict == "unsafe"
    assert replacement(stranded=["p"], accepted=("p",)).ok


def test_changes_name_the_types_only_if_the_groups_do_not():
    facts = replacement(moves=PENDING, group_names=dict.fromkeys("abc", "main"), spare=SPARE)._changes()
    assert_says([fact.label for fact in facts], "cost 0.500", "keeps its number", "2 Pending pods", "New nodes")
    assert [fact.is_optional for fact in facts] == [True, False, False, True]
    assert facts[-1].items == ["2 small", "1 large"]


def test_changes_say_what_the_current_nodes_lack():
    facts = replacement(moves=PENDING, consolidation_shortfall="lack the headroom")._changes()
    assert_says([fact.label for fact in facts], "cost 0.200", "by group", "but they lack the headroom.")


@pytest.mark.parametrize(
    ("changes", "phrases"),
    [
        ({"spare": SPOT_SPARE}, ["cost 0.500 per hour instead of 0.600."]),
        ({"spare": SPOT_SPARE, "unpriced": ["a"], "current_cost_per_hour": None}, ["cost at most 0.500 per hour."]),
        ({"unpriced": ["a"], "kept": ["d"], "max_types": 1}, ["cost 0.200"]),
        ({"kept": ["d", "e"]}, ["not counting 2 nodes that cannot be replaced."]),
        ({"max_types": 2, "max_types_cost_per_hour": 0.1}, ["cost 0.200", "2 types per node group costs 0.100"]),
        ({"max_types": 1}, ["cost 0.200", "no comparable cost"]),
    ],
)
def test_costs_include_the_spare_nodes_and_the_limit_on_types(changes, phrases):
    assert_says(replacement(**changes)._costs(), *phrases)


BOUND = "No plan costs less than 0.150"
COST = "The new nodes cost"


@pytest.mark.parametrize(
    ("changes", "phrases"),
    [
        ({"orders": 3}, [BOUND, COST]),
        ({"spare": SPARE}, ["destinations, 2 nodes for 0.200", BOUND, COST]),
        ({"harm": "db fails"}, ["destinations, 2 nodes for 0.200", BOUND]),
        ({"unpriced": ["a"], "kept": ["d"]}, [BOUND, "no price for a.", COST, "1 node that must stay: d."]),
        ({"headroom": 0.2, "orders": 3}, [BOUND, COST, "keeps 20% of", "single nodes"]),
        ({"survive": "node", "orders": 3}, [BOUND, COST, "node is lost, its pods", "single nodes"]),
        ({"survive": "zone", "stranded": ["p"]}, [BOUND, COST, "tie p to their zone.", "its other pods"]),
        ({"not_recreated": ["shell"]}, [BOUND, COST, "recreate shell."]),
        ({"with_current_requests": replacement(spare=SPARE[:0])}, [BOUND, COST, "need 2 nodes for 0.200"]),
        ({"with_current_requests": replacement(keeps_current=True)}, [BOUND, COST, "need 3 nodes for 0.600"]),
        ({"with_current_requests": replacement(**DRAINING)}, [BOUND, COST, "need 1 node for 0.250"]),
        ({"left_out": LEFT_OUT}, ["allowed types", COST, "save about 0.050", "save nothing.", "leaves out."]),
    ],
)
def test_details_state_the_bound_and_each_requirement(changes, phrases):
    assert_says(replacement(**changes)._details(), *phrases)


@pytest.mark.parametrize(
    ("own", "other", "expected"),
    [
        ({}, {}, True),
        ({}, {"cost_per_hour": 0.3}, False),
        ({"cost_per_hour": 0.7}, {"keeps_current": True}, False),
        ({"current_cost_per_hour": None}, {}, False),
        ({}, {"current_cost_per_hour": None}, False),
    ],
)
def test_plan_gains_nothing_over_one_that_saves_something_and_as_much(own, other, expected):
    assert replacement(**own)._gains_nothing_over(replacement(**other)) == expected


@pytest.mark.parametrize(
    ("changes", "nodes"),
    [({}, "abcn"), ({"drained_usage": None}, "abc"), ({"harm": "db fails"}, "abc"), (DRAINING, "abc")],
)
def test_picture_shows_the_new_nodes_only_if_commands_reach_them(changes, nodes):
    drained = pd.DataFrame({"when": ["after the drain"], "node": ["n"]})
    assert "".join(replacement(**{"drained_usage": drained} | changes)._plotted_usage()["node"]) == nodes
