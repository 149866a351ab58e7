"""The first lines of a plan: their limits, and the outages, restarts and node groups that they state."""

import pandas as pd
import pytest

import k8slab
from k8slab.operations.plans.answers.overview import Fact, overview
from k8slab.operations.plans.commands.rehearsal import rehearse
from k8slab.operations.plans.commands.steps import Drain
from k8slab.operations.plans.drains import DrainSearch
from k8slab.operations.plans.settled import Settled
from k8slab.operations.plans.sizing.resizing import resized
from k8slab.simulation import InstanceCatalogue, InstanceType
from tests.support.kubernetes.cluster_objects import budget, live_pod, node, pod_spec, running
from tests.support.kubernetes.packed import job

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # the notices about what a dump lacks
NAMES = [f"payments/service-{number}" for number in range(200)]
SMALL = pod_spec("100m")
GROUP = "eks.amazonaws.com/nodegroup"
TYPE = "node.kubernetes.io/instance-type"


def what_if(*objects):
    return k8slab.ClusterWhatIf(list(objects), progress=False)


def workloads():
    """Only web keeps a pod outside a and b, and only api has a budget that keeps one ready."""
    return [
        *running("Deployment", "alone", "a", SMALL),
        *running("Deployment", "pair", "ab", SMALL),
        *running("Deployment", "api", "ab", SMALL),
        budget("api", maxUnavailable=1),
        *running("Deployment", "lax", "ab", SMALL),
        budget("lax", maxUnavailable=2),
        *running("Deployment", "web", "ac", SMALL),
        *job("b", backoffLimit=3),
    ]


def test_long_lists_share_the_ten_lines_and_count_the_names_that_they_leave_out():
    found = overview([Fact("Saves 1."), Fact("Down", NAMES), Fact("Jobs", NAMES[:8]), Fact("Other", NAMES)], [], [])
    assert len(found.lines) == 10
    assert max(map(len, found.lines)) <= 100
    assert [fact.label for fact in found.shortened] == ["Down", "Other"]
    down = " ".join(found.lines).partition("Jobs")[0]
    assert down.count("payments/") + int(down.split()[-2]) == len(NAMES)


@pytest.mark.parametrize(
    ("required", "last"), [(7, ["extra", "zones", "spot"]), (8, ["zones", "spot"]), (9, ["zones and spot"])]
)
def test_optional_facts_give_way_first_and_then_the_losses_share_a_line(required, last):
    facts = [*[Fact("fact")] * required, Fact("extra", is_optional=True)]
    assert overview(facts, [Fact("zones"), Fact("spot")], [Fact("zones and spot")]).lines == ["fact"] * required + last


@pytest.mark.long
def test_drain_finds_outages_unguarded_workloads_and_jobs(one_order):
    baseline = what_if(*map(node, "abc"), *workloads())._baseline()
    found = rehearse(baseline, [Drain("ab")], Settled(baseline).fail_on).disruptions
    assert (found.outages, found.jobs) == ({"default/alone"}, {"default/train"})
    assert found.unguarded == {"default/alone", "default/pair", "default/lax"}


@pytest.mark.long
def test_consolidation_states_what_the_drains_of_its_nodes_do():
    nodes = [node(name, labels={GROUP: group}) for name, group in zip("abc", ["old", "old", "main"], strict=True)]
    cluster = what_if(*nodes, *workloads(), live_pod("shell", "c"))
    plan = cluster.consolidate()
    assert plan.overview == [
        "2 of 3 nodes can be drained together.",
        "Nodes by group: old from 2 to 0.",
        "Workloads that go down: default/alone.",
        "Workloads that go down if pods start slowly: default/lax, default/pair.",
        "Jobs that restart: default/train.",
        "The plan can put all pods of default/api, default/lax, default/pair and 1 more on one node.",
    ]
    assert plan.outages == cluster.change(cordon=plan.drainable, drain=plan.drainable, one_by_one=True).outages
    assert sorted([*plan.outages, *plan.possible_outages]) == cluster.drain(plan.drainable).outages
    assert plan.to_dict()["node_groups"][0] == {"group": "old", "nodes_before": 2, "nodes_after": 0}
    assert str(plan).startswith("\n".join(plan.overview))
    assert all(line in plan._repr_html_() for line in plan.overview)


@pytest.mark.long
def test_cheapest_nodes_state_outages_restarts_and_losses(one_order):
    scratch = running("Deployment", "cache", "ab", pod_spec("100m", volumes=[{"name": "tmp", "emptyDir": {}}]))
    nodes = [node(name, zone, labels={GROUP: "main", TYPE: "four"}) for name, zone in zip("abc", "xxy", strict=True)]
    four = {"resources": {"cpu": 4, "memory": "16Gi"}, "price_per_hour": 1}
    catalogue = InstanceCatalogue([InstanceType(name="four", limit=0, **four), InstanceType(name="new", **four)])
    plan = what_if(*nodes, *workloads(), *scratch).cheapest_nodes(catalogue, effort=0.1)
    assert plan.headline == "Replacing 3 nodes with 1 saves 2.000 per hour (1,460 per month)."
    assert "Nodes by group: main from 3 to 1." in plan.overview
    assert (plan.outages, plan.restarted_jobs) == (["default/alone"], ["default/train"])
    assert plan.possible_outages == ["default/cache", "default/lax", "default/pair", "default/web"]
    assert plan.lost_local_data == ["default/cache"]
    assert [notice.code for notice in plan.given_up] == ["one-node", "fewer-zones"]
    assert len(plan.overview) <= 10
    assert len(plan.text.split()) <= 80


@pytest.mark.long
def test_make_room_states_the_outage_of_the_pod_that_it_moves():
    pods = [*running("StatefulSet", "db", "a", pod_spec("2")), live_pod("shell", "b", pod_spec("2"))]
    plan = what_if(node("a"), node("b"), *pods, live_pod("big", None, pod_spec("3"))).make_room("big")
    assert (plan.outages, plan.possible_outages) == (["default/db"], [])
    assert "metadata.name=db-0,spec.nodeName=b" in "\n".join(plan.commands)


ROLLOUTS = [
    *running("Deployment", "recreate", "ab", SMALL, strategy={"type": "Recreate"}),
    *running("Deployment", "surge", "a", SMALL),
    *running("Deployment", "tight", "a", SMALL, strategy={"rollingUpdate": {"maxSurge": 1, "maxUnavailable": 1}}),
    *running("StatefulSet", "one", "a", SMALL),
    *running("StatefulSet", "two", "ab", SMALL),
]
ROLLED = ["default/one", "default/recreate", "default/surge", "default/tight", "default/two"]
DOWN = ["default/one", "default/recreate", "default/tight"]


@pytest.mark.long
def test_rollout_has_an_outage_if_all_pods_may_be_unavailable():
    baseline = what_if(node("a"), node("b"), *ROLLOUTS)._baseline()
    assert (
        sorted(resized(baseline, pd.DataFrame({"workload": ROLLED, "cpu": "50m"})).baseline.disruptions().outages)
        == DOWN
    )


@pytest.mark.long
def test_new_requests_state_the_outages_of_a_simulated_rollout(one_order):
    cluster = what_if(node("a"), node("b"), node("c"), live_pod("x", "a"), live_pod("y", "b"), *ROLLOUTS)
    plan = cluster.consolidate(requests=pd.DataFrame({"workload": ROLLED, "cpu": "50m"}))
    # The rollout moves the only pod of surge to the empty node, which is then drained.
    assert (plan.drainable, plan.outages) == (["c"], sorted([*DOWN, "default/surge"]))
    assert cluster.change(restart=ROLLED).outages == DOWN


@pytest.mark.long
def test_limits_name_each_node_that_the_commands_leave_and_no_other(monkeypatch, one_order):
    """Two of the three nodes could go, and the drain is made to keep one of them."""
    search = DrainSearch._promising
    monkeypatch.setattr(DrainSearch, "_promising", lambda *arguments: search(*arguments)[:1])
    plan = what_if(*map(node, "abc"), *running("Deployment", "web", "abc")).consolidate()
    assert (len(plan.removed), len(plan.drainable), plan.limits["nodes"].sum()) == (2, 1, 2)
    assert set(plan.limits["example_node"]).isdisjoint(plan.drainable)
