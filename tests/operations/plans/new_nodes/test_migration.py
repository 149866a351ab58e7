"""The drain to the cheapest nodes: its spare nodes, its order, and the pods that must be moved by hand."""

from dataclasses import replace

import pytest

from k8slab.operations.plans.new_nodes import spare_nodes
from k8slab.operations.plans.new_nodes.migration import Migration
from k8slab.operations.what_if.output.text import sections
from k8slab.simulation import InstanceCatalogue
from tests.support.kubernetes.cluster_objects import budget
from tests.support.kubernetes.packed import app, case_of, catalogue_of, job, what_if
from tests.support.kubernetes.plan_text import drained, said

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # the notices about what a dump lacks
# Two medium nodes hold these pods only if both small ones share a node, but the scheduler spreads them.
UNEVEN = case_of("xx", app("small", 2000, "aa"), app("large", 4000, "a"))
UNEVEN["nodes"][0]["size"] = [8000, 16000]
MEDIUM = catalogue_of(UNEVEN)["medium"]


def cheapest(case, *more, limit=None):
    """Return the plan that replaces the nodes, whose own type is too expensive to keep."""
    types = [replace(MEDIUM, name="new", limit=limit), replace(MEDIUM, price_per_hour=1, limit=0)]
    return what_if(case, *more).cheapest_nodes(InstanceCatalogue(types), effort=0.1)


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("finder", ["trial of each kind", "blamed nodes", "simulation"])
def test_headline_has_the_price_with_the_spare_node_that_the_scheduler_needs(finder, monkeypatch):
    if finder == "blamed nodes":
        monkeypatch.setattr(spare_nodes, "_FEW_PODS", 2)
    elif finder == "simulation":
        monkeypatch.setattr(Migration, "_estimate_spare_nodes", lambda *_: [])
    plan = cheapest(UNEVEN)
    assert (plan.ok, plan.orders, plan.spare["node"].tolist()) == (True, 7, ["new-node-2"])
    assert (plan.cost_per_hour, plan.summary["drain_cost_per_hour"]) == pytest.approx((0.38, 0.57))
    assert plan.headline.startswith("Replacing 2 nodes with 3 saves 1.430 per hour")
    assert "2 nodes for 0.380 per hour (277 per month) would hold them, but there are no commands" in said(plan)
    assert plan.commands[1].startswith("# Create the 3 nodes")
    assert [kind.at_least for kind in plan.awaited] == [3]
    assert len(plan.drained_usage) == 3
    assert "terminate the drained nodes" in plan.commands[-1]
    (table,) = [section for section in sections(plan) if section.title == "Kinds of nodes to create"]
    assert [(row[0], row[-1]) for row in table.groups[0].rows] == [("3", "0.57")]


@pytest.mark.long
def test_there_are_no_commands_if_the_catalog_allows_no_spare_node():
    assert drained(cheapest(UNEVEN, limit=2)) == ["b"]  # The empty node can still go.
    plan = cheapest(UNEVEN | {"nodes": UNEVEN["nodes"][:1]}, limit=2)
    assert (plan.verdict, plan.commands, plan.harm) == ("unsafe", [], "default/large-0 stays Pending")
    assert "saves" not in plan.headline


@pytest.mark.long
def test_node_with_the_largest_pod_is_drained_first():
    plan = cheapest(case_of("xxx", app("small", 2000, "aa"), app("large", 4000, "c")))
    assert (drained(plan), len(plan.spare), plan.replaced) == (["c", "a", "b"], 0, ["a", "b", "c"])


@pytest.mark.long
@pytest.mark.parametrize(("retries", "of_job"), [(1, ["default/train-0", "default/train-1"]), (2, [])])
def test_pods_that_a_drain_would_refuse_or_harm_are_moved_by_hand(retries, of_job):
    case = case_of("x", app("shell", 100, "a", bare=True), app("db", 100, "a"), app("web", 100, "a"))
    strict = budget("db", maxUnavailable=0) | {"status": {"disruptionsAllowed": 0}}
    plan = cheapest(case, strict, *job("aa", backoffLimit=retries))
    assert (plan.ok, sorted(plan.by_hand)) == (True, ["default/db-0", "default/shell-0", *of_job])
