"""The sentences, summaries and commands of plans that are built by hand."""

from types import SimpleNamespace

import pandas as pd
import pytest

from k8slab.domain.notices import Notice
from k8slab.operations.plans.answers import CheapestNodesPlan, ConsolidationPlan, RoomPlan
from k8slab.operations.plans.answers.plan import DRAIN, money, some

NO_ROWS = pd.DataFrame({"pod": [], "from_node": [], "to_node": []}, dtype=object)
MOVES = pd.DataFrame({"pod": ["shop/p", "shop/q", "shop/r"], "to_node": ["a", "a", "b"]})
COMMON = {
    "question": "?",
    "inputs": {},
    "notices": (),
    "moves": NO_ROWS,
    "usage": pd.DataFrame({"when": ["before"] * 3 + ["after"]}),
    "limits": NO_ROWS,
    "interrupted": False,
}
VERIFIED = "Every move passes the scheduler's filters."


def cheapest(**fields):
    own = {"nodes": MOVES[:2], "cost_per_hour": 1.0, "bound": 0.5, "current_cost_per_hour": 3.0, "replaced": ["a"]}
    own |= {"kept": [], "not_recreated": [], "unplaced": NO_ROWS, "stranded": [], "headroom": 0.0, "survive": None}
    return CheapestNodesPlan(**COMMON | own | fields)


def consolidation(**fields):
    own = {"removed": [], "drainable": [], "bound": 0, "saving_per_hour": None, "drain_saving_per_hour": None}
    return ConsolidationPlan(**COMMON | own | {"drain": None, "order_dependent": []} | fields)


def room(**fields):
    return RoomPlan(**COMMON | {"workload": "big", "pods": 1, "placements": MOVES, "bound": 0, "reason": ""} | fields)


def unplaced(*nodes):
    return pd.DataFrame({"pod": [f"p{number}" for number in range(len(nodes))], "from_node": nodes})


def test_money_and_names_are_abbreviated():
    assert money(2) == "2.000 per hour (1,460 per month)"
    assert [some(list(names)) for names in ("abc", "abcde")] == ["a, b and c", "a, b, c and 2 more"]


@pytest.mark.parametrize(("workload", "subject"), [("db", "db: "), ("", "")])
def test_notes_name_the_first_limit_and_an_interruption(workload, subject):
    limits = pd.DataFrame({"nodes": [2, 1], "workload": [workload, "web"], "reason": ["tied", "full"]})
    assert room(limits=limits, interrupted=True, moves=MOVES).notes == [
        f"The main limit, on 2 nodes: {subject}tied.",
        "The search was interrupted, so a better plan may exist.",
        VERIFIED,
    ]


def test_plan_with_an_unevaluated_part_is_not_confirmed():
    assert room(moves=MOVES, unevaluated=(Notice("other", "Unknown."),)).text == (
        "There is room for big after 3 moves. The plan is not confirmed, "
        "because a part of it was not evaluated. Unknown."
    )


def test_new_requests_come_first_in_the_headline_and_the_commands():
    plan = cheapest(resized=MOVES, with_current_requests=cheapest(nodes=MOVES, cost_per_hour=2.0))
    assert plan.headline.startswith("With the new requests: The pods fit")
    assert plan.commands[0].startswith("# First set the requests")
    assert plan.notes[-1] == f"With the current requests, the pods need 3 nodes for {money(2)}."
    assert list(plan.tables) == ["nodes", "unplaced", "limits", "moves", "usage", "resized"]
    assert plan.to_dict()["with_current_requests"]["nodes"] == 3
    assert "with_current_requests" not in cheapest().to_dict()
    assert "resized" not in cheapest().tables


@pytest.mark.parametrize(
    ("fields", "ending", "ok"),
    [
        ({}, f". Compared with the current 1, that saves {money(2)}.", True),
        ({"current_cost_per_hour": 1.0}, f". Compared with the current 1, that saves {money(0)}.", True),
        ({"current_cost_per_hour": 0.75}, f". Compared with the current 1, that costs {money(0.25)} more.", True),
        ({"current_cost_per_hour": None, "kept": ["k"]}, ", plus 1 kept node that this price leaves out.", True),
        ({"stranded": ["p"], "survive": "zone"}, ", but 1 pod cannot move after the loss of a zone.", False),
    ],
)
def test_headline_of_cheapest_nodes(fields, ending, ok):
    plan = cheapest(**fields)
    assert (plan.headline, plan.ok) == (f"The pods fit on 2 new nodes for {money(1)}{ending}", ok)


@pytest.mark.parametrize(
    ("fields", "notes"),
    [
        ({}, []),
        ({"current_cost_per_hour": None}, ["The catalog lacks prices of the current nodes, so the saving is unknown."]),
        ({"kept": ["k"]}, ["The plan and its costs leave out 1 node whose pods no new node suits: k."]),
        ({"headroom": 0.25}, ["Each node keeps 25% of its CPU and memory free."]),
        ({"survive": "node"}, ["If any one node is lost, its pods fit on the remaining new nodes."]),
        (
            {"survive": "zone", "stranded": ["p"]},
            [
                "Volumes, selectors, spread or affinity tie p to their zone.",
                "If any one zone is lost, its other pods fit on the remaining new nodes.",
            ],
        ),
        ({"not_recreated": ["p"]}, ["No controller would recreate p."]),
        (
            {"unplaced": unplaced("a", "", "")},
            ["No new node was found for 2 pods that cannot be scheduled now either."],
        ),
    ],
)
def test_notes_of_cheapest_nodes(fields, notes):
    assert cheapest(**fields).notes == ["No plan costs less than 0.500 per hour.", *notes]


@pytest.mark.parametrize("reserve", [{}, {"headroom": 0.1}, {"survive": "node"}])
def test_reserves_of_cheapest_nodes_are_not_claimed_for_the_drain(reserve):
    assert ("holds for the chosen destinations" in cheapest(orders=3, **reserve).text) == bool(reserve)


def test_only_a_running_pod_without_a_node_prevents_the_commands():
    plan = cheapest(unplaced=unplaced("a", "", ""))
    assert (plan.ok, plan.commands) == (False, [])
    assert plan.headline.startswith("No new node was found for 1 running pod.")
    notices = Notice("drain-blocker", "Waits."), Notice("other", "Unrelated.")
    plan = cheapest(unplaced=unplaced(""), by_hand=["p"], notices=notices)
    assert plan.ok
    words = [line.split()[1] for line in plan.commands]
    assert words == ["Create", "Waits.", "cordon", "Move", "'Press", "-r", "drain", "When"]
    assert plan.headline.endswith("You must first move 1 pod by hand.")
    assert len(cheapest().commands) == 3


@pytest.mark.parametrize(
    ("fields", "text"),
    [
        ({}, "A plain drain can remove none of the 3 nodes. No plan removes more."),
        (
            {"drainable": ["a", "b"], "removed": ["a", "c"], "bound": 3, "orders": 7},
            "2 of 3 nodes can be drained together. The commands were simulated in 7 orders of placement, and none "
            "preempts a pod, fails a Job or leaves a pod Pending. The upper bound for any plan is 3.",
        ),
        (
            {"drainable": ["a"], "removed": ["a"], "saving_per_hour": 2, "drain_saving_per_hour": 1, "bound": 3},
            f"1 of 3 nodes can be drained together, which saves {money(1)}. With chosen destinations for 0 pods, "
            f"1 node could go and save {money(2)}, but there are no commands for that. "
            "No plan saves more than 3.000 per hour.",
        ),
    ],
)
def test_text_of_a_consolidation(fields, text):
    assert consolidation(**fields).text == text


@pytest.mark.parametrize(("saving", "ending"), [(None, "."), (1, f", which saves {money(1)}.")])
def test_consolidation_tells_of_outages_and_of_the_current_requests(saving, ending):
    drain = SimpleNamespace(moved=MOVES, workloads=pd.DataFrame({"workload": ["db", "web"], "outage": [True, False]}))
    current = consolidation(drainable=["a"], drain_saving_per_hour=saving)
    assert consolidation(drain=drain, with_current_requests=current).notes == [
        "In a simulation of that drain, 3 evicted pods ran again.",
        "For a moment, db had no ready pod; two replicas and a disruption budget would prevent that.",
        "No plan removes more.",
        f"With the current requests, 1 node can be drained{ending}",
    ]


def test_summary_and_commands_of_a_consolidation():
    assert consolidation().summary == {"nodes": 3, "drainable": 0, "removed": 0, "bound": 0, "moves": 0}
    assert consolidation(saving_per_hour=2).summary["saving_per_hour"] == 2
    assert consolidation().commands == []
    assert consolidation(drainable=["a"]).commands[:-1] == [f"{DRAIN} a"]
    assert consolidation(drainable=["b", "a"]).commands[0].startswith("# Keep the order")


@pytest.mark.parametrize(
    ("fields", "text"),
    [
        ({"pods": 2}, "There is room for big (2 pods) without any move."),
        (
            {"placements": NO_ROWS, "bound": None, "reason": "Full."},
            "No moves can make room for big. Without moves: Full.",
        ),
        (
            {"placements": NO_ROWS, "bound": 2},
            "No moves were found that make room for big. No plan has fewer than 2 moves.",
        ),
    ],
)
def test_text_of_a_plan_for_room(fields, text):
    plan = room(**fields)
    assert (plan.text, plan.commands) == (text, [])
    assert plan.ok == plan.summary["fits"] == ("placements" not in fields)


def test_each_destination_is_opened_once_for_its_moves():
    commands = room(moves=MOVES, unevaluated=(Notice("other", "Unknown."),)).commands
    assert [line.removeprefix("kubectl taint ") for line in commands if line.startswith("kubectl")] == [
        "nodes --all k8slab.io/plan:NoSchedule",
        "node a k8slab.io/plan-",
        "node a k8slab.io/plan:NoSchedule",
        "node b k8slab.io/plan-",
        "node b k8slab.io/plan:NoSchedule",
        "nodes --all k8slab.io/plan-",
    ]
    assert commands[4].endswith(
        """{"name": "p"}}' | kubectl create --raw /api/v1/namespaces/shop/pods/p/eviction -f -"""
    )


def test_one_harmful_notice_among_others_prevents_the_commands():
    plan = room(moves=MOVES, unevaluated=(Notice("other", "Unknown."), Notice("gang-topology", "Unknown.")))
    assert (plan.commands, plan.headline.split()[0]) == ([], "Whether")
