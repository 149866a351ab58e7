"""What every plan says, shown on a consolidation."""

from dataclasses import replace

import pandas as pd
import pytest

from k8slab.domain.notices import Notice
from k8slab.operations.plans.answers.disruptions import Disruptions
from k8slab.operations.plans.answers.plan import money
from k8slab.operations.plans.commands.steps import Comment, Patch
from tests.support.kubernetes.plan_answers import assert_says, consolidation, limits, moves, notices, replayed

PATCH = {"kind": "Deployment", "metadata": {"name": "web", "namespace": "default"}, "spec": {"replicas": 1}}
RESIZED = {
    "resized": pd.DataFrame({"workload": ["web", "web", "db"]}),
    "resize_steps": (Comment("First web."), Patch(PATCH, waits=False)),
}
SHORT_OF_CPU = replayed({"workload": "web", "peak_replicas": 2, "max_replicas": 9, "cpu_shortage_percent": 20})
EVICTING = replayed({"workload": "web", "evictions": 2}, grown=("web",))
DISRUPTIONS = Disruptions(
    outages=frozenset({"db"}),
    unguarded=frozenset({"db", "web"}),
    jobs=frozenset({"train"}),
    local_data=frozenset({"cache"}),
)


def test_month_has_730_hours():
    assert money(2) == "2.000 per hour (1,460 per month)"


def test_disruptions_of_several_orders_add_up():
    assert (DISRUPTIONS | Disruptions(jobs=frozenset({"etl"}))) == replace(DISRUPTIONS, jobs={"train", "etl"})


def test_document_lists_the_disruptions_and_the_losses():
    document = consolidation(disruptions=DISRUPTIONS, orders=3, given_up=notices("fewer-zones")).to_dict()
    lists = [document[key] for key in ("outages", "possible_outages", "restarted_jobs", "lost_local_data", "drainable")]
    assert lists == [["db"], ["web"], ["train"], ["cache"], ["a", "b"]]
    assert_says(
        document["overview"],
        "2 of 3 nodes",
        "medium from 3 to 1.",
        "go down: db.",
        "start slowly: web.",
        "restart: train.",
        "fewer-zones",
        "local data: cache.",
    )
    assert_says(document["notes"], "3 orders", "Two replicas", "--headroom", "No plan removes more", "Every move")
    assert (document["orders"], document["given_up"]) == (3, ["About fewer-zones."])
    assert not {"patches", "with_current_requests"} & document.keys()


@pytest.mark.parametrize(
    ("orders", "disruptions", "last"),
    [
        (1, Disruptions(), "No workload goes down, and no Job restarts."),
        (1, Disruptions(jobs=frozenset({"train"})), "No workload goes down."),
        (1, Disruptions(unguarded=frozenset({"web"})), "slowly: web."),
        (0, Disruptions(), "from 3 to 1."),
    ],
)
def test_only_a_simulation_without_outages_promises_none(orders, disruptions, last):
    assert consolidation(orders=orders, disruptions=disruptions).text.endswith(last)


def test_node_groups_with_the_largest_change_come_first():
    usage = pd.DataFrame({"when": "before", "node": list("abcde"), "instance_type": ["m5", "m5", "m5", "m5", ""]})
    plan = consolidation(usage=usage, drainable=list("abe"), group_names={"a": "web", "b": "web", "c": "db"})
    expected = [[0, "web", 2, 0], [1, "unnamed", 1, 0], [2, "db", 1, 1], [3, "m5", 1, 1]]
    assert [list(row) for row in plan.node_groups.itertuples()] == expected
    assert plan.overview[1].endswith(": web from 2 to 0, unnamed from 1 to 0.")


def test_commands_repeat_the_notices_that_can_make_them_fail():
    commands = consolidation(notices=notices("stale-dump", "other-region"), **RESIZED).commands
    starts = "set -e", "# About stale-dump", "# Set the new", "# First web", "kubectl patch", "# Keep the order"
    assert_says(commands, *starts, "kubectl drain", "terminate")


def test_harmful_plan_has_no_commands_disruptions_or_losses():
    plan = consolidation(
        harm="web-0 stays Pending",
        orders=2,
        disruptions=DISRUPTIONS,
        given_up=notices("fewer-zones"),
        notices=notices("stale-dump", "other-region"),
    )
    assert (plan.verdict, plan.commands, plan.outages) == ("unsafe", [], [])
    assert_says(str(plan).splitlines(), "simulation web-0 stays Pending.", "stale-dump", "See .notes")
    assert plan.node_groups["nodes_after"].tolist() == [3]
    assert "2 orders" not in " ".join(plan.notes)
    assert plan._brief_losses() == []


def test_harm_in_the_replay_is_explained():
    plan = consolidation(replayed=EVICTING)
    assert (plan.verdict, plan.commands, plan.summary["added_evictions"]) == ("unsafe", [], 2)
    assert_says(plan.headline_lines, "not confirmed", "2 evictions (web)")
    assert_says(plan.explanations, "--margin", "more pods than the dump for web.")
    assert_says(replace(plan, replayed=replace(EVICTING, grown=())).explanations, "--margin")


@pytest.mark.long
def test_new_requests_are_stated_with_their_replay():
    left_alone = pd.DataFrame({"workload": ["web", "web", "api"], "reason": ["VPA", "quota", "VPA"]})
    plan = consolidation(replayed=SHORT_OF_CPU, left_alone=left_alone, **RESIZED)
    assert_says(
        plan.overview,
        "With the new requests: 2 of 3",
        "web (VPA and quota), api (VPA).",
        "from 3 to 1",
        "2 workloads change",
        "peaks at 2 replicas",
        "add no wait",
        "up to 20%",
    )
    assert list(plan.tables) == ["limits", "moves", "usage", "resized", "replay", "node_groups", "left_alone"]
    assert [fact.is_optional for fact in plan._new_requests()] == [False, False, True]


def test_document_has_copies_of_the_patches_and_the_plan_with_the_current_requests():
    document = consolidation(with_current_requests=consolidation(drainable=["a"]), **RESIZED).to_dict()
    assert (document["patches"], document["with_current_requests"]["drainable"]) == ([PATCH], 1)
    assert document["patches"][0]["spec"] is not PATCH["spec"]
    assert_says(document["notes"], "No plan removes more", "1 node can be drained.", "Every move")


def test_notes_start_with_the_replay():
    notes = consolidation(drainable=[], removed=[], replayed=SHORT_OF_CPU).notes
    assert_says(notes, "peaks at 2 replicas", "add no wait", "CPU percentile", "upper bound", "Every move")


def test_empty_tables_of_new_requests_are_not_mentioned():
    plan = consolidation(resized=RESIZED["resized"][:0], left_alone=pd.DataFrame({"workload": [], "reason": []}))
    lines = str(plan).splitlines()
    assert_says(lines, "2 of 3", "from 3 to 1", "See .commands")
    assert lines[0].startswith("2 of 3")


@pytest.mark.parametrize(("harm", "count"), [("", 2), ("web-0 stays Pending", 1)])
def test_current_requests_are_recommended_only_if_their_plan_is_ok(harm, count):
    plan = consolidation(with_current_requests=consolidation(harm=harm), **RESIZED)
    assert len(plan._new_requests()) == count


def test_brief_losses_name_each_subject_once():
    given_up = notices("only-spot-nodes", "moved-to-spot", "some-code")
    (fact,) = consolidation(given_up=given_up, disruptions=DISRUPTIONS, replayed=SHORT_OF_CPU)._brief_losses()
    assert fact.label.split(", ") == ["The plan gives up on-demand nodes", "some code", "local data and CPU at peaks."]
    assert consolidation(given_up=notices("fewer-zones"), replayed=EVICTING)._brief_losses() == []
    (fact,) = consolidation(given_up=notices("fewer-zones"), replayed=replayed({"workload": "web"}))._brief_losses()
    assert fact.label == "The plan gives up zones."


def test_complete_lists_have_the_names_that_the_overview_leaves_out():
    names = [f"service-{number:03}" for number in range(100)]
    lines = consolidation(disruptions=Disruptions(outages=frozenset(names))).complete_lists
    assert " ".join(lines).count("service-") == 100


def test_interruption_and_unpriced_gpus_are_stated_even_without_commands():
    plan = consolidation(drainable=[], interrupted=True, notices=notices("other-region", "gpu-prices"))
    assert_says(plan.overview, "none of the 3 nodes", "interrupted", "gpu-prices")
    assert [fact.is_optional for fact in plan._facts()] == [False, True, False]


def test_notes_say_that_the_search_was_interrupted_if_the_overview_is_full():
    plan = consolidation(interrupted=True, given_up=notices(*"abcdefgh"), moves=moves())
    assert "interrupted" in plan.notes[-1]


@pytest.mark.parametrize(
    ("code", "ending"), [("prometheus-warning", "(The data is partial.)."), ("other", "was not evaluated.")]
)
def test_plan_with_an_unevaluated_part_is_not_confirmed(code, ending):
    plan = consolidation(drainable=[], unevaluated=(Notice(code, "The data is partial."),))
    assert (plan.verdict, plan.headline.endswith(ending)) == ("not evaluated", True)
    assert "Every move" not in plan.notes[-1]


@pytest.mark.parametrize(("workload", "ending"), [("db", "2 nodes is db: a budget."), ("", "2 nodes: a budget.")])
def test_main_limit_is_the_first_one(workload, ending):
    plan = consolidation(drainable=[], moves=moves(), limits=limits((2, workload, "a budget"), (1, "web", "a volume")))
    assert plan.notes[-1].endswith(ending)


@pytest.mark.parametrize(
    ("already", "failure", "explanations"),
    [
        ("", "loss of a zone.", ["strands p, q and r."]),
        ("p", "zone, 1 of them also without", ["strands q and r.", "the plan: p.", "--accept"]),
        ("pqr", "With or without the plan, 3 pods", ["the plan: p, q and r.", "--accept"]),
    ],
)
def test_stranded_pods_are_told_apart_from_those_without_the_plan(already, failure, explanations):
    plan = consolidation(stranded="pqr", already_stranded=already, survive="zone")
    assert plan.verdict == "unsafe"
    assert_says(plan.headline_lines, "2 of 3", failure)
    assert_says(plan.explanations, *explanations)


def test_accepted_pods_fail_no_plan():
    plan = consolidation(drainable=[], stranded="p", already_stranded="p", accepted=("p",), survive="zone")
    assert (plan.ok, len(plan.headline_lines), plan.explanations) == (True, 1, [])
    assert plan.notes[-2].startswith("Accepted as stranded")
