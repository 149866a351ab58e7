"""The single steps of the search for new nodes, from the first candidates to the answer."""

import math
from copy import copy
from dataclasses import replace

import numpy as np
import pytest

from k8slab.domain.notices import Notice
from k8slab.operations.plans.effort import Effort
from k8slab.operations.plans.new_nodes import node_search, verified_nodes
from k8slab.operations.plans.new_nodes.cheapest import CheapestNodes, _lost_runs
from k8slab.operations.plans.new_nodes.left_out import _saving
from k8slab.operations.plans.new_nodes.node_kinds import Offer
from k8slab.operations.plans.new_nodes.node_search import Survive
from k8slab.operations.plans.new_nodes.shrinking import Kinds, Layout, shrunk_kinds
from k8slab.operations.plans.new_nodes.type_limit import GroupTypes
from k8slab.operations.plans.settled import Settled
from k8slab.simulation import InstanceCatalogue
from tests.support.kubernetes.packed import app, case_of, catalogue_of, job, what_if
from tests.support.kubernetes.plan_answers import new_nodes, replacement
from tests.support.scheduling.packings import ints

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # the notices about what a dump lacks
# The types have 2, 4 and 8 CPUs, and cost 0.10, 0.19 and 0.36.
SMALL, MEDIUM, LARGE = catalogue_of(case_of("x")).values()
SCRATCH = {"volumes": [{"name": "data", "emptyDir": {}}]}


def search_of(case, *more, types=(SMALL, MEDIUM, LARGE), headroom=0.0, survive=None):
    """Return a search that does not anneal, as after Ctrl-C."""
    effort = Effort(0.001, 0, progress=False)
    effort.interrupted = True
    return CheapestNodes(Settled(what_if(case, *more)._baseline()), InstanceCatalogue(types), headroom, survive, effort)


@pytest.fixture(scope="module")
def crowded():
    """With the headroom, the types hold 1, 2 and 4 pods of web. No type holds db, which keeps node c, or huge."""
    web = app("web", 1500, "aab", spec=SCRATCH)
    case = case_of("xxx", web, app("db", 7000, "c", spec=SCRATCH), app("huge", 20000, [""]))
    case["nodes"][2]["size"] = [16000, 16000]
    return search_of(case, *job("b", 0, backoffLimit=0), headroom=0.25)


@pytest.fixture(scope="module")
def candidates(crowded):
    return crowded._search._filled(ints(0, 1, 2), ints(1, 1, 0), np.ones(3))


@pytest.fixture(scope="module")
def answer(crowded, candidates):
    return crowded._answer(verified_nodes.verify(crowded._search, candidates), 0.25)


@pytest.mark.long
def test_node_that_stays_is_free_and_cannot_be_closed(candidates):
    fleet = candidates.fleet
    assert (fleet.cost.tolist(), fleet.is_optional.tolist()) == ([0.1, 0.19, 0.36, 0], [True, True, True, False])
    assert (fleet.failure_domain.tolist(), fleet.domains) == ([-1] * 4, 0)
    assert candidates.packing.is_open.tolist() == [True, True, False, False]


@pytest.mark.long
def test_answer_leaves_the_kept_node_out_of_its_costs_and_moves(answer):
    assert (answer.kept, answer.replaced, answer.not_recreated) == (["c"], ["a", "b"], [])
    assert (answer.cost_per_hour, answer.current_cost_per_hour, answer.bound) == pytest.approx((0.29, 0.38, 0.25))
    assert set(answer.moves["to_node"]) == {"new-node-0", "new-node-1"}
    assert answer.nodes["capacity_type"].tolist() == ["on-demand"] * 2
    assert answer.limits.set_index("example_node")["workload"]["c"] == "default/db"
    assert (answer.survive, answer.inputs["effort"]) == (None, 0.001)


def test_usage_shows_the_new_nodes_with_their_whole_size(answer):
    after = answer.usage.loc[3:]
    assert after["node"].tolist() == ["new-node-0", "new-node-1", "c"]
    assert after["allocatable_cpu_milli"].tolist() == [2000, 4000, 16000]
    assert after["requested_cpu_milli"].tolist() == [1500, 3000, 7000]


def test_pod_that_fits_no_kind_is_explained_on_one_node_of_each(answer):
    assert answer.unplaced["pod"].tolist() == ["default/huge-0"]
    assert answer.unplaced["reason"][0].startswith("With one empty node of each kind, 0/3 ")


def test_drain_blockers_are_those_of_the_replaced_nodes(crowded, answer):
    blockers = crowded._drain_blockers(answer.replaced)
    assert [notice.count for notice in blockers] == [3, 1]
    assert "default/web: it has local storage" in blockers[0].message
    assert "default/train: the eviction makes its Job fail" in blockers[1].message


def test_kinds_of_a_plan_include_its_spare_nodes(crowded, answer):
    assert crowded._kinds_of(answer).tolist() == [0, 1]
    assert crowded._kinds_of(replace(answer, spare=new_nodes(("spare", "large", 0.36)))).tolist() == [0, 1, 2]
    assert crowded._kinds_of(replace(answer, keeps_current=True)).tolist() == []


@pytest.mark.parametrize(("economical", "cheap", "expected"), [(0, 0, [0, 2]), (2, 0, [0, 1, 2]), (0, 2, [0, 1, 2])])
def test_promising_kinds_are_the_most_economical_and_the_cheapest(economical, cheap, expected, crowded, monkeypatch):
    monkeypatch.setattr(node_search, "_ECONOMICAL_KINDS", economical)
    monkeypatch.setattr(node_search, "_CHEAP_KINDS", cheap)
    assert (
        np.flatnonzero(crowded._search._promising_kinds(crowded._search.one_of_each, np.array([3.0, 2, 1]))).tolist()
        == expected
    )


@pytest.mark.parametrize(
    ("chosen", "economy", "expected"), [(2, [3, 2, 1], [0]), (2, [3, 1, 2], [0, 1]), (1, [3, 2, 1], [])]
)
def test_spare_kinds_are_the_most_economical_up_to_shares_of_the_highest_price(chosen, economy, expected, crowded):
    # Half of the price of a large node buys only a small one. Half of that of a medium node buys none.
    search = copy(crowded)
    search._chosen_kinds = ints(chosen)
    search._search.kind_economy = np.array(economy)
    assert search._spare_kinds().tolist() == expected


def test_only_notices_about_cron_jobs_count_as_lost_runs():
    given_up = Notice("no-room-for-cron-jobs", "", 2), Notice("fewer-zones", "", 5)
    assert _lost_runs(replacement(given_up=given_up)) == 2


@pytest.fixture(scope="module")
def search():
    """Three pods of 2 CPUs."""
    return search_of(case_of("xx", app("web", 2000, "aab")))


@pytest.mark.long
def test_filters_add_a_node_for_the_pod_that_they_reject_and_that_node_shrinks(search):
    candidates = search._search._filled(ints(1, 1), ints(0, 1, 0), np.ones(3))

    def overfull():
        return candidates._replace(packing=candidates.problem.packing(ints(0, 0, 0), ints(1, 0) == 1, 0))

    verified = verified_nodes.verify(search._search, overfull())
    assert (verified.node_of().tolist(), verified.diverged.tolist()) == ([0, 0, 1], [0, 1])
    assert verified_nodes.shrink_and_verify(search._search, overfull()).rank() == (0, 0, 0.29)


def test_largest_first_opens_the_most_expensive_candidate(search):
    search = copy(search)
    search._search.candidate_counts = ints(3, 2, 1)
    assert search._search.largest_first().rank() == (0, 0, 0.36)


def shrunk(search, kinds, node_of, *, fallback=(-1, -1, -1), domain=(0, 1, 2), limit=(9, 9, 9), opened=(0, 1, 2)):
    layout = Layout(ints(*kinds), ints(*opened), ints(*node_of), ints(*fallback), ints(*domain))
    offered = Kinds(search._search.price, ints(0, 0, 0), ints(0, 1, 2), ints(*limit))
    return shrunk_kinds(search._search.one_of_each, offered, layout, layout.opened).tolist()


def test_most_expensive_node_shrinks_first_and_frees_a_node_of_its_type(search):
    assert shrunk(search, [1, 2, 2], [0, 1, 1], limit=(1, 1, 9), opened=(0, 1)) == [0, 2, 2]
    assert shrunk(search, [1, 2, 0], [0, 1, 2], limit=(2, 9, 9)) == [1, 0, 0]
    # The medium node costs less than the large ones, so it shrinks too late for them.
    assert shrunk(search, [2, 2, 1], [0, 1, 2], limit=(1, 2, 9)) == [0, 1, 1]


@pytest.mark.parametrize(("domain", "expected"), [((0, 1, 2), [1, 0, 0]), ((0, 1, 1), [2, 0, 0])])
def test_node_keeps_room_for_the_pods_of_any_one_lost_domain(domain, expected, search):
    assert shrunk(search, [2, 2, 2], [0, 1, 2], fallback=(-1, 0, 0), domain=domain) == expected


@pytest.mark.long
def test_saving_of_another_search_is_unknown_if_it_keeps_other_nodes(search):
    assert math.isnan(_saving(replacement(kept=["a"]), copy(search)))


def test_pod_that_is_tied_to_its_zone_is_the_only_one_stranded():
    case = case_of("xy", app("db", 2000, "a", zone="x"), app("web", 2000, "b"))
    search = search_of(case, types=[MEDIUM], survive=Survive.ZONE)
    candidates = search._search._filled(ints(0, 1), ints(1, 1), np.ones(2))
    verified = verified_nodes.verify(search._search, candidates)
    assert candidates.rank() == verified.rank() == (0, 1, 0.38)
    assert search._search.offers.cluster.subject(candidates.rows[verified.stranded[0]]) == "default/db"


def test_types_are_counted_by_group_or_else_by_role_and_not_by_zone():
    kinds = [
        Offer(SMALL, "x", "a", group="main"),
        Offer(SMALL, "y", "b", group="main", role="other"),
        Offer(MEDIUM, "x", "a", group="main"),
        Offer(SMALL, "x", "c", role="db"),
        Offer(LARGE, "x", "d", role="ml"),
    ]
    groups = GroupTypes(kinds)
    assert groups.like(ints(0)).tolist() == [True, True, False, False, False]
    assert groups.like(ints(3)).tolist() == [False, False, False, True, False]
    assert [groups.most_types(used) for used in (ints(), ints(0, 1, 3, 4), ints(1, 2))] == [0, 1, 2]


@pytest.mark.parametrize(
    ("max_types", "most", "allowed", "expected"),
    [
        (1, [3, 2, 1], [[1, 1, 1]], [1, 0, 0]),  # 3 small nodes cost 0.30.
        (2, [3, 2, 1], [[1, 1, 1]], [1, 1, 0]),  # A small and a medium node cost 0.29.
        (1, [2, 2, 1], [[1, 1, 1]], [0, 0, 1]),  # A large node costs 0.36, and two medium ones 0.38.
        (1, [3, 2, 0], [[0, 1, 1]], [0, 1, 0]),
        (1, [3, 2, 1], [[1, 0, 0], [0, 0, 1]], [1, 0, 1]),  # No single type suits all pods.
        (1, [1, 0, 0], [[1, 1, 1]], [1, 0, 0]),  # Nothing meets the demand, so all kinds with nodes stay.
    ],
)
def test_group_gets_the_cheapest_types_for_six_cpus(max_types, most, allowed, expected):
    groups = GroupTypes([Offer(listed, "x", "a") for listed in (SMALL, MEDIUM, LARGE)])
    price = np.array([0.1, 0.19, 0.36])
    supply = np.array([[2], [4], [8]]) / 6
    found = groups.cheapest(price, supply, np.array(most, dtype=float), np.array(allowed, dtype=bool), max_types)
    assert found.tolist() == expected


def test_each_group_chooses_its_own_type():
    groups = GroupTypes([Offer(listed, "x", "a", group=group) for group in ("db", "web") for listed in (SMALL, LARGE)])
    # The pods of db need 2 CPUs, and those of web 8.
    supply = np.array([[1, 0], [4, 0], [0, 1 / 4], [0, 1]])
    found = groups.cheapest(np.array([0.1, 0.36] * 2), supply, np.full(4, 4.0), np.ones((1, 4), dtype=bool), 1)
    assert found.tolist() == [True, False, False, True]


def test_limit_that_the_plan_meets_costs_nothing_if_the_prices_are_known(crowded, answer):
    limited = crowded.with_type_limit(answer, 2, None, None)
    assert (limited.max_types, limited.max_types_cost_per_hour, limited.bound) == (2, 0, 0.25)
    assert crowded.with_type_limit(replace(answer, harm="db fails"), 2, None, None).max_types_cost_per_hour is None
