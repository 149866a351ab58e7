"""The sentences, summaries and commands of plans that are built by hand."""

from types import SimpleNamespace

import pandas as pd
import pytest

from k8slab.domain.notices import Notice
from k8slab.operations.plans.answers import CheapestNodesPlan, ConsolidationPlan, RoomPlan
from k8slab.operations.plans.answers.disruptions import Disruptions
from k8slab.operations.plans.answers.plan import money, some
from k8slab.operations.plans.answers.room import RULED_OUT
from k8slab.operations.plans.commands.steps import Drain
from tests.support.kubernetes.plan_text import said

NO_ROWS = pd.DataFrame(columns=["pod", "from_node", "to_node", "workload", "reason", "nodes", "example_node"])
MOVES = pd.DataFrame({"pod": ["shop/p", "shop/q", "shop/r"], "to_node": ["a", "a", "b"]})
MOVES = MOVES.assign(from_node="c", workload="shop/web")
NODES = pd.DataFrame({"like": list("aab"), "instance_type": "small", "capacity_type": "spot", "price_per_hour": 0.5})
COMMON = {
    "question": "?",
    "inputs": {},
    "notices": (),
    "moves": NO_ROWS,
    "usage": pd.DataFrame({"when": ["before"] * 3 + ["after"], "node": list("abca"), "instance_type": "large"}),
    "limits": NO_ROWS,
    "interrupted": False,
}
VERIFIED = "Every move passes the scheduler's filters."


def cheapest(**fields):
    own = {"nodes": NODES[:2], "cost_per_hour": 1.0, "bound": 0.5, "current_cost_per_hour": 3.0, "replaced": ["a"]}
    own |= {"kept": [], "not_recreated": [], "unplaced": NO_ROWS, "stranded": [], "headroom": 0.0, "survive": None}
    return CheapestNodesPlan(**COMMON | own | fields)


def consolidation(**fields):
    own = {"removed": [], "drainable": [], "bound": 0, "saving_per_hour": None, "drain_saving_per_hour": None}
    return ConsolidationPlan(**COMMON | own | {"drain": None, "order_dependent": []} | fields)


def room(**fields):
    return RoomPlan(**COMMON | {"workload": "big", "pods": 1, "placements": MOVES, "bound": 0, "reason": ""} | fields)


def unplaced(*nodes):
    return pd.DataFrame({"pod": [f"p{number}" for number in range(len(nodes))], "from_node": nodes, "reason": "Full."})


def test_money_and_names_are_abbreviated():
    assert money(2) == "2.000 per hour (1,460 per month)"
    assert [some(list(names)) for names in ("abc", "abcde")] == ["a, b and c", "a, b, c and 2 more"]


@pytest.mark.parametrize(("workload", "subject"), [("db", " is db"), ("", "")])
def test_notes_name_the_first_limit_and_an_interruption(workload, subject):
    limits = pd.DataFrame({"nodes": [2, 1], "workload": [workload, "web"], "reason": ["tied", "full"]})
    plan = room(limits=limits, interrupted=True, moves=MOVES)
    assert plan.notes == [f"The main limit for 2 nodes{subject}: tied.", VERIFIED]
    assert plan.overview[1] == "The search was interrupted, so a better plan may exist."


@pytest.mark.long
def test_plan_with_an_unevaluated_part_is_not_confirmed():
    plan = room(moves=MOVES, unevaluated=(Notice("other", "Unknown."),))
    assert plan.overview[1] == "The plan is not confirmed, because a part of it was not evaluated."
    assert plan.overview[1] in plan.headline
    assert all("Unknown." in view for view in (str(plan), plan._repr_html_()))


@pytest.mark.long
def test_new_requests_come_first_in_the_headline():
    plan = cheapest(resized=MOVES, with_current_requests=cheapest(nodes=NODES, cost_per_hour=2.0))
    assert plan.headline.startswith("With the new requests: Replacing")
    assert plan.notes[-1] == f"With the current requests, the pods need 3 nodes for {money(2)}."
    assert list(plan.tables) == ["nodes", "unplaced", "limits", "moves", "usage", "resized", "node_groups", "to_create"]
    assert plan.to_dict()["with_current_requests"]["nodes"] == 3
    assert "with_current_requests" not in cheapest().to_dict()
    assert "resized" not in cheapest().tables


@pytest.mark.parametrize(
    ("fields", "ending", "ok"),
    [
        ({}, f"saves {money(2)}.", True),
        ({"current_cost_per_hour": 1.0}, f"saves {money(0)}.", True),
        ({"current_cost_per_hour": 0.75}, f"costs {money(0.25)} more.", True),
        (
            {"spare": NODES[:0], "current_cost_per_hour": None},
            "has an unknown saving, because the catalog lacks prices.",
            True,
        ),
        (
            {"stranded": ["p"], "survive": "zone"},
            f"saves {money(2)}. 1 pod cannot move after the loss of a zone.",
            False,
        ),
    ],
)
def test_headline_of_cheapest_nodes(fields, ending, ok):
    plan = cheapest(**fields)
    assert (plan.headline, plan.ok) == (f"Replacing 1 node with 2 {ending}", ok)


def test_overview_counts_the_spare_nodes_and_the_price_of_the_type_limit():
    plan = cheapest(spare=NODES[2:], group_names={"a": "web", "b": "db"}, max_types=1, max_types_cost_per_hour=0.1)
    assert plan.overview == [
        f"Replacing 1 node with 3 saves {money(1.5)}.",
        "The new nodes cost 1.500 per hour instead of 3.000.",
        f"The limit of 1 type per node group costs {money(0.1)}.",
        "Nodes by group: db from 1 to 2, web from 1 to 2.",
        "New nodes: 3 small.",
    ]
    assert plan.to_create[["nodes", "like", "total_per_hour"]].to_numpy().tolist() == [[2, "a", 1.0], [1, "b", 0.5]]


@pytest.mark.parametrize("fields", [{"keeps_current": True}, {"harm": "p stays Pending"}, {"unplaced": unplaced("a")}])
def test_plan_without_commands_claims_no_saving_change_or_outage(fields):
    plan = cheapest(disruptions=Disruptions(outages=frozenset("w")), **fields)
    assert (plan.commands, plan.outages, len(plan.to_create), len(plan.overview)) == ([], [], 0, 1)
    assert plan.node_groups.to_numpy().tolist() == [["large", 3, 3]]
    assert "saves" not in plan.text


@pytest.mark.long
def test_plan_with_everything_has_ten_lines_and_a_text_that_is_not_cut_off():
    names = [f"payments/service-{number}" for number in range(50)]
    losses = tuple(
        Notice(code, "The plan leaves no room at all for this.") for code in ("fewer-zones", "only-spot-nodes")
    )
    disruptions = Disruptions(*(frozenset(names[start::4]) for start in range(4)))
    fields = {"stranded": ["p"], "survive": "zone", "unevaluated": (Notice("other", "Unknown."),), "interrupted": True}
    plan = cheapest(disruptions=disruptions, given_up=losses, moves=MOVES, by_hand=["shop/p"], resized=MOVES, **fields)
    assert (len(plan.overview), plan.overview[-1]) == (10, "The plan gives up zones, on-demand nodes and local data.")
    assert plan.text.endswith(plan.overview[-1])
    assert 0 < len(set(names) & {word.rstrip(",.") for word in plan.text.split()}) <= 4 * 5
    assert set(names) <= {word.rstrip(",.") for word in " ".join(plan.complete_lists).split()}


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("fields", "start"),
    [
        ({"already_stranded": ["p", "q"]}, "With or without the plan, 2 pods cannot move"),
        ({"already_stranded": ["p"]}, "2 pods cannot move after the loss of a zone, 1 of them also without the plan."),
        ({"already_stranded": ["p"], "accepted": ("p",)}, "1 pod cannot move after the loss of a zone."),
    ],
)
def test_pods_that_are_stranded_without_the_plan_are_listed_apart(fields, start):
    plan = cheapest(stranded=["p", "q"], survive="zone", **fields)
    assert plan.overview[1].startswith(start)
    assert ("--accept already-stranded" in str(plan)) == ("accepted" not in fields)


@pytest.mark.parametrize(
    ("fields", "notes"),
    [
        ({}, []),
        ({"current_cost_per_hour": None, "unpriced": ["a"]}, ["The catalog has no price for a."]),
        ({"kept": ["k"]}, ["The plan and its costs leave out 1 node that must stay: k."]),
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
    assert ("holds for the chosen destinations" in said(cheapest(orders=3, **reserve))) == bool(reserve)


def test_only_a_running_pod_without_a_node_prevents_the_commands():
    plan = cheapest(unplaced=unplaced("a", "", ""))
    assert (plan.ok, plan.commands) == (False, [])
    assert plan.headline == "There are no commands, because no new node was found for 1 running pod."
    assert plan.explanations == ["p0: Full."]
    notices = Notice("drain-blocker", "Waits."), Notice("other", "Unrelated.")
    plan = cheapest(unplaced=unplaced(""), moves=MOVES, by_hand=["shop/p"], notices=notices)
    assert plan.ok
    words = [line.split()[1] for line in plan.commands]
    assert words == ["-e", "Waits.", "Create", "cordon", "Move", "{", "drain", "When"]
    assert plan.commands[-3].endswith("wait_gone shop p c")
    assert plan.overview[-1] == "Pods that you must move by hand: shop/p."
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
def test_headline_and_notes_of_a_consolidation(fields, text):
    plan = consolidation(**fields)
    assert " ".join([plan.headline, *plan.notes]) == text


@pytest.mark.parametrize(("saving", "ending"), [(None, "."), (1, f", which saves {money(1)}.")])
def test_consolidation_tells_of_the_current_requests(saving, ending):
    drain = SimpleNamespace(moved=MOVES)
    current = consolidation(drainable=["a"], drain_saving_per_hour=saving)
    assert consolidation(drain=drain, with_current_requests=current).notes == [
        "In a simulation of that drain, 3 evicted pods ran again.",
        "No plan removes more.",
        f"With the current requests, 1 node can be drained{ending}",
    ]


def test_summary_and_commands_of_a_consolidation():
    assert consolidation().summary == {"nodes": 3, "drainable": 0, "removed": 0, "bound": 0, "moves": 0}
    assert consolidation(saving_per_hour=2).summary["saving_per_hour"] == 2
    assert consolidation().commands == []
    assert consolidation(drainable=["a"]).commands[:-1] == Drain(["a"]).lines()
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
    assert (said(plan), plan.commands) == (text, [])
    assert plan.ok == plan.summary["fits"] == ("placements" not in fields)


def test_plan_without_room_explains_its_main_limit():
    limits = pd.DataFrame({"nodes": [12], "workload": [""], "reason": [RULED_OUT]})
    explanations = room(placements=NO_ROWS, limits=limits).explanations
    assert explanations == ["The selectors, tolerations or volumes of the new pods rule out 12 nodes."]


def test_each_destination_is_opened_once_for_its_moves():
    commands = room(moves=MOVES, unevaluated=(Notice("other", "Unknown."),)).commands
    assert [line.removeprefix("kubectl taint ") for line in commands if line.startswith("kubectl taint")] == [
        "nodes --all k8slab.io/plan:NoSchedule",
        "node a k8slab.io/plan-",
        "node a k8slab.io/plan:NoSchedule",
        "node b k8slab.io/plan-",
        "node b k8slab.io/plan:NoSchedule",
        "nodes --all k8slab.io/plan-",
    ]
    assert commands[6].endswith(
        """{"name": "p"}}' |\n  kubectl create --raw /api/v1/namespaces/shop/pods/p/eviction -f -"""
    )


def test_one_harmful_notice_among_others_prevents_the_commands():
    plan = room(moves=MOVES, unevaluated=(Notice("other", "Unknown."), Notice("gang-topology", "Unknown.")))
    assert (plan.commands, plan.headline.split()[0]) == ([], "Whether")
