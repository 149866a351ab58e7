"""The choices between placements, between types, and between new and current nodes."""

from dataclasses import replace

import numpy as np
import pytest

from k8slab.operations.plans.effort import Effort
from k8slab.operations.plans.new_nodes import verified_nodes
from k8slab.operations.plans.new_nodes.cheapest import CheapestNodes
from k8slab.operations.plans.new_nodes.current_nodes import CurrentNodes
from k8slab.operations.plans.new_nodes.node_search import Survive
from k8slab.operations.plans.new_nodes.type_limit import GroupTypes
from k8slab.operations.plans.reserves import Reserves
from k8slab.operations.plans.settled import Settled
from k8slab.simulation import InstanceCatalogue
from tests.support.kubernetes.packed import app, case_of, catalogue_of, what_if
from tests.support.scheduling.packings import ints

pytestmark = [pytest.mark.filterwarnings("ignore::UserWarning"), pytest.mark.usefixtures("one_order")]
QUICK = Effort(0.001, 0, progress=False)
# Three nodes for 0.19 each have one pod of 2 CPUs. The types have 2, 4 and 8 CPUs, and cost 0.10, 0.19 and 0.36.
CASE = case_of("xxx", app("web", 2000, "abc"))
SMALL, MEDIUM, LARGE = catalogue_of(CASE).values()


def search_of(cluster, *types, survive=None):
    return CheapestNodes(cluster, InstanceCatalogue(types), 0.0, survive, QUICK)


@pytest.fixture(scope="module")
def cluster():
    return Settled(what_if(CASE)._baseline())


@pytest.fixture(scope="module")
def search(cluster):
    return search_of(cluster, SMALL, MEDIUM, LARGE)


@pytest.fixture(scope="module")
def plan(search):
    return search.plan()


@pytest.fixture(scope="module")
def current(cluster):
    return CurrentNodes(cluster, catalogue_of(CASE), Reserves(cluster, 0.0, None), QUICK, None, ())


@pytest.mark.long
def test_six_cpus_get_a_small_and_a_medium_node(plan):
    assert sorted(plan.nodes["instance_type"]) == ["medium", "small"]
    assert (plan.cost_per_hour, plan.bound, plan.current_cost_per_hour) == pytest.approx((0.29, 0.29, 0.57))
    assert (plan.not_recreated, plan.kept) == ([], [])


def test_rank_counts_the_pods_without_a_node(search):
    candidates = search._search._filled(ints(1), ints(0, 1, 0), np.ones(3))
    verified = verified_nodes.verify(search._search, candidates)
    assert candidates.rank() == verified.rank() == (1, 0, 0.19)
    assert (sorted(verified.node_of()), len(verified.diverged)) == ([-1, 0, 0], 0)


def test_half_empty_node_shrinks_and_the_full_one_does_not(search):
    candidates = search._search._filled(ints(1, 1), ints(0, 2, 0), np.ones(3))
    assert verified_nodes.shrink_and_verify(search._search, candidates).rank() == (0, 0, 0.29)


@pytest.mark.parametrize(("limit", "opened"), [(3, [0, 3]), (2, [3, 0])])
def test_second_search_starts_from_the_current_nodes_if_their_limit_allows(limit, opened, cluster):
    search = search_of(cluster, SMALL, replace(MEDIUM, limit=limit))
    search._search.candidate_counts = ints(4, 1)
    candidates = search._search.like_current_nodes()
    assert np.bincount(candidates.kinds[candidates.packing.is_open], minlength=2).tolist() == opened


def test_economy_is_the_price_of_all_pods_but_at_least_that_of_one_node(search):
    assert search._search._economy(search._search.one_of_each, np.ones(3, dtype=bool)) == pytest.approx(
        [0.3, 0.285, 0.36]
    )


@pytest.mark.long
@pytest.mark.usefixtures("plan")
def test_single_type_is_chosen_among_the_used_types_and_among_all(search):
    # One large node costs 0.36, two medium ones 0.38, and three small ones 0.30.
    choices = search._type_choices(GroupTypes(search._search.offers.kinds), ints(1, 2), 1)
    assert [choice.tolist() for choice in choices] == [[False, False, True], [True, False, False]]


@pytest.mark.long
@pytest.mark.parametrize(("max_types", "types", "cost"), [(1, ["small"] * 3, 0.01), (2, ["medium", "small"], 0)])
def test_limit_on_types_costs_the_difference_and_keeps_the_bound(max_types, types, cost, search, plan, current):
    limited = search.with_type_limit(plan, max_types, current, None)
    assert sorted(limited.nodes["instance_type"]) == types
    assert (limited.max_types_cost_per_hour, limited.bound) == pytest.approx((cost, 0.29))
    assert "type-limit" not in {notice.code for notice in limited.notices}


@pytest.mark.long
def test_limit_has_no_cost_if_a_price_is_unknown(search, plan, current):
    assert search.with_type_limit(replace(plan, unpriced=["a"]), 2, current, None).max_types_cost_per_hour is None


@pytest.mark.parametrize(
    ("cost", "sources", "harm", "creates"),
    [(0.37, "abc", "", True), (0.38, "abc", "", False), (0.5, ["a", "b", ""], "", True), (0.1, "abc", "fails", False)],
)
def test_new_nodes_must_work_and_cost_less_or_hold_a_pending_pod(cost, sources, harm, creates, plan, current):
    other = replace(plan, cost_per_hour=cost, harm=harm, moves=plan.moves.assign(from_node=list(sources)))
    assert current.or_cheaper(other).creates_nodes == creates


def test_two_current_nodes_remain_in_place_of_dearer_ones(plan, current):
    unplaced = plan.moves[:2].assign(from_node=["a", ""], reason="")
    found = current.or_cheaper(replace(plan, cost_per_hour=0.5, bound=0.45, kept=["other"], unplaced=unplaced))
    assert (found.current_cost_per_hour, found.drain_cost_per_hour, found.bound) == pytest.approx((0.57, 0.38, 0.38))
    assert (sorted([*found.replaced, *found.remaining]), found.kept) == (["a", "b", "c"], ["other"])
    assert (found.summary["current_nodes"], len(found.to_create)) == (3, 0)
    assert found.unplaced["from_node"].tolist() == [""]
    assert found.node_groups["nodes_after"].tolist() == [2]


@pytest.mark.long
def test_node_stays_only_for_the_pod_that_no_type_holds():
    case = case_of("xy", app("db", 3000, "a"), app("web", 500, "b", zone="y"), app("shell", 500, "b", bare=True))
    plan = search_of(Settled(what_if(case)._baseline()), SMALL).plan()
    assert (plan.kept, plan.replaced, plan.not_recreated) == (["a"], ["b"], ["default/shell-0"])
    assert plan.nodes["zone"].tolist() == ["y"]
    assert not {"drain-blocker", "fewer-zones"} & {notice.code for notice in plan.notices}


@pytest.mark.long
def test_only_the_pod_that_may_leave_its_zone_gets_room_in_the_other():
    case = case_of("xy", app("db", 2000, "a", zone="x"), app("web", 2000, "b"))
    search = search_of(Settled(what_if(case)._baseline()), SMALL, survive=Survive.ZONE)
    found = search._search.first_demands(search._search.one_of_each)
    assert search._search._cover(found).counts.tolist() == [1, 1]
    assert search.plan().stranded == ["default/db-0"]
