"""What a consolidation says about its saving, its bound and its reserves."""

import pandas as pd
import pytest

from k8slab.operations.plans.answers.consolidation import drain_steps
from k8slab.operations.plans.answers.disruptions import Disruptions
from k8slab.operations.plans.commands.steps import REMOVE_DRAINED, Drain
from k8slab.operations.what_if.answers import ChangeAnswer
from tests.support.kubernetes.plan_answers import assert_says, consolidation, notices


def priced(drain_saving, saving=1.0, **changes):
    return consolidation(drain_saving_per_hour=drain_saving, saving_per_hour=saving, **changes)


def test_order_is_pointed_out_only_for_several_nodes():
    assert drain_steps("a") == [Drain("a"), REMOVE_DRAINED]
    assert drain_steps("ab")[1:] == [Drain("ab"), REMOVE_DRAINED]


def test_summary_has_savings_only_with_a_catalog():
    counts = {"nodes": 3, "drainable": 1, "removed": 2, "bound": 2, "moves": 2}
    assert consolidation(drainable=["a"]).summary == counts
    assert priced(0.5, drainable=["a"]).summary == counts | {"drain_saving_per_hour": 0.5, "saving_per_hour": 1}
    assert consolidation(unpriced=["a"]).summary["saving_per_hour"] is None


@pytest.mark.parametrize(
    ("changes", "ending"),
    [
        ({}, "drained together."),
        ({"drain_saving_per_hour": 1, "unpriced": ["c"]}, "saves 1.000 per hour (730 per month)."),
        ({"unpriced": ["a"], "notices": notices("other")}, "lacks prices."),
        ({"unpriced": ["a"], "notices": notices("other", "spot-prices")}, "lacks spot prices."),
    ],
)
def test_headline_has_the_saving_or_why_it_is_unknown(changes, ending):
    assert consolidation(**changes).headline.endswith(ending)


@pytest.mark.parametrize(
    ("plan", "phrases"),
    [
        (consolidation(bound=3, rejected_harm="x"), ["any plan is 3."]),
        (consolidation(drainable=["a"]), ["2 pods, 2 nodes could go, but", "No plan removes more."]),
        (priced(0.5, rejected_harm="db fails"), ["go and save 1.000", "simulation db fails.", "more than 2.000"]),
        (priced(1, drainable=["a"]), ["more than 2.000"]),
        (priced(1, None, drainable=["a"], unpriced=["b"]), ["no price for b.", "could go, but", "more than 2.000"]),
        (priced(1, with_current_requests=priced(0.5)), ["more than", "2 nodes can be drained, which saves 0.500"]),
        (consolidation(disruptions=Disruptions(unguarded=frozenset("w"))), ["Two replicas", "No plan"]),
        (consolidation(disruptions=Disruptions(outages=frozenset("w"))), ["Two replicas", "No plan"]),
    ],
)
def test_details_state_the_bound_and_what_chosen_destinations_would_gain(plan, phrases):
    assert_says(plan._details(), *phrases)


@pytest.mark.parametrize(
    ("changes", "phrases"),
    [
        ({"headroom": 0.2}, ["keeps 20% of", "--headroom or --survive"]),
        ({"survive": "zone", "stranded": "p"}, ["zone is lost afterward, its other pods", "--headroom or --survive"]),
        ({"headroom": 0.2, "survive": "node"}, ["keeps 20% of", "node is lost afterward, its pods"]),
        ({"headroom": 0.2, "drainable": []}, []),
    ],
)
def test_reserves_are_stated_and_missing_ones_are_suggested(changes, phrases):
    assert_says(consolidation(given_up=notices("fewer-zones"), **changes)._reserves(), *phrases)


@pytest.mark.parametrize(
    ("plan", "other", "expected"),
    [
        (consolidation(), consolidation(), True),
        (consolidation(), consolidation(drainable=["a"]), False),
        (consolidation(drainable=[]), consolidation(drainable=["a"]), True),
        (consolidation(drainable=[]), consolidation(drainable=[]), False),
        (priced(1), consolidation(unpriced=["a"]), False),
        (consolidation(unpriced=["a"]), priced(1), False),
        (priced(1), priced(1, drainable=["a"]), True),
        (priced(1), priced(0.9), False),
        (priced(0, drainable=[]), priced(0, drainable=[]), False),
    ],
)
def test_plan_gains_nothing_over_one_that_saves_something_and_as_much(plan, other, expected):
    assert plan._gains_nothing_over(other) == expected


def test_picture_shows_the_nodes_that_the_simulated_drain_leaves():
    nodes = pd.DataFrame({"node": list("abc"), "after_cpu_milli": [0, 0, 900]})
    pods = pd.DataFrame({"outcome": ["moved", "moved"]})
    drain = ChangeAnswer("", {}, (), pods=pods, workloads=pd.DataFrame(), nodes=nodes, settled_s=0)
    plan = consolidation(drain=drain)
    usage = plan._plotted_usage()
    assert usage["when"].tolist() == ["before"] * 3 + ["after the drain"]
    assert usage.iloc[-1][["node", "requested_cpu_milli"]].tolist() == ["c", 900]
    assert "2 evicted pods ran again" in plan._details()[0]
    assert consolidation(drain=drain, harm="db fails")._plotted_usage()["node"].tolist() == list("abc")
