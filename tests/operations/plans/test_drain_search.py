"""How the search for a drain reacts to estimates and simulations, and what a consolidation gives it."""

from contextlib import nullcontext
from dataclasses import replace
from types import SimpleNamespace

import numpy as np
import pytest

from k8slab.domain.notices import Notice
from k8slab.operations.plans import consolidation, drain_estimate, drains
from k8slab.operations.plans.bounds import Cover, Solution
from k8slab.operations.plans.commands.simulated_cluster import Harm
from k8slab.operations.plans.consolidation import Consolidation
from k8slab.operations.plans.drains import DrainSearch
from k8slab.operations.plans.effort import Effort
from k8slab.operations.plans.reserves import Reserves
from k8slab.operations.plans.settled import Settled
from k8slab.operations.what_if.caveats import NO_BUDGETS
from tests.support.kubernetes.cluster_objects import budget, running
from tests.support.kubernetes.packed import app, case_of, catalogue_of, job, what_if
from tests.support.kubernetes.plan_text import said
from tests.support.scheduling.packings import ints, mask, record_calls

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # the notices about what a dump lacks
CASE = case_of("x" * 7, *(app(name, 3000 + 100 * number, name) for number, name in enumerate("abcdefg")))
ALL = np.arange(7)


def consolidation_of(cluster, prices=None):
    return Consolidation(cluster, prices, Effort(1, 0, progress=False), Reserves(cluster))


def settled(case, *more):
    return Settled(what_if(case, *more)._baseline())


def search_of(found):
    arguments = found._problem, found._rows, found._cost, found._is_optional, found._effort, found._reserves
    return DrainSearch(found._cluster, *arguments)


@pytest.fixture(scope="module")
def full():
    """Seven nodes, each with a pod that fits on no other. The pods grow from node to node."""
    return consolidation_of(settled(CASE))


@pytest.fixture(scope="module")
def mixed():
    """Node a has two pods of a budget, b has a StatefulSet's pod and an urgent one, and c may not go."""
    web, urgent = app("web", 2000, "aac"), app("urgent", 500, "b", spec={"priority": 9})
    case = case_of("xxy", web, urgent, app("shell", 100, "c", bare=True))
    case["nodes"][0]["size"] = [8000, 16000]
    status = {"status": {"disruptionsAllowed": 2}}
    return settled(case, *running("StatefulSet", "db", "b"), budget("web", maxUnavailable=2) | status)


@pytest.fixture
def search(full):
    return search_of(full)


def simulation(failed="", doubts=()):
    answer = SimpleNamespace(ok=not doubts, unevaluated=tuple(Notice(code, "Unknown.") for code in doubts))
    return drains._Simulated([Harm("fails", node) for node in failed], None, None if failed else answer)


@pytest.mark.long
def test_a_third_of_the_blamed_nodes_is_given_up_at_a_time(search, monkeypatch):
    calls = record_calls(monkeypatch, search._estimate, "blame")
    assert len(search._promising(ALL, 7.0, 0)) == 0
    assert [nodes.tolist() for nodes, _ in calls] == [list(range(count)) for count in (7, 5, 4, 3, 2, 1, *[0] * 6)]


@pytest.mark.parametrize(("count", "ceiling", "kept"), [(200, 201, 198), (199, 201, 198), (200, 200, 200)])
def test_tight_drain_gives_up_one_node_in_a_hundred(count, ceiling, kept, search, monkeypatch):
    search._cost = np.ones(count)
    record_calls(monkeypatch, search._estimate, "blame", [np.zeros(count)] * 6)
    assert search._promising(np.arange(count), ceiling, 0).tolist() == list(range(kept))


def test_node_with_the_most_blame_for_its_cost_goes_first(search):
    search._cost = np.array([4.0, 1, 2, 1])
    assert search._reduced(ints(0, 1, 2, 3), np.array([4.0, 2, 0, 0]), 1).tolist() == [0, 2, 3]
    assert search._reduced(ints(0, 1, 2, 3), np.array([4.0, 2, 0, 0]), 3).tolist() == [2]


def test_nodes_with_the_largest_pods_come_first(search):
    assert search._largest_pods_first(ints(1, 5, 3)).tolist() == [5, 3, 1]


@pytest.mark.parametrize(("sizes", "floors"), [([3, 0, 4, 0], [1, 5, 3.5, 5]), ([6, 0, 7], [1, 6.5, 6.5])])
def test_step_of_the_walks_grows_with_success_and_shrinks_to_a_quarter(sizes, floors, search, monkeypatch):
    found = []

    def walk(nodes, optional, cost, limits, orders, effort):
        assert (effort, limits[1]) == (7 * 310_000 // 4 + 1, 7 + 1e-6)
        found.append(limits[0])
        search._estimate._packing.totals[0] += effort
        return ALL[: sizes[len(found) - 1]] if sizes[len(found) - 1] else None

    completed = []
    bar = nullcontext(SimpleNamespace(set_completed=completed.append))
    record_calls(monkeypatch, drains, "progress_bar", [bar])
    monkeypatch.setattr(search._estimate, "walk", walk)
    assert len(search._enlarged(ints(0), 7.0, 4)) == max(sizes)
    assert found == pytest.approx([floor + 5e-7 for floor in floors], abs=1e-9)
    assert completed == list(range(1, len(sizes) + 1))


@pytest.mark.parametrize(("walked", "robust"), [(ints(2, 3), [2, 3]), (None, [0])])
def test_drain_that_fails_a_shuffled_order_is_replaced_or_loses_a_node(walked, robust, search, monkeypatch):
    passes, fails = np.zeros(2), np.array([0, 1.0])
    estimates = record_calls(monkeypatch, search._estimate, "blame", [passes, fails, *[passes] * 4])
    walks = record_calls(monkeypatch, search, "_walk", [walked])
    assert search._robust(ints(0, 1), 7.0, may_walk=True).tolist() == robust
    assert [np.count_nonzero(~orders.is_simultaneous) for _, orders in estimates] == [1, 4, 4, 16, 64, 256]
    assert [floor for _, floor, _, _ in walks] == [2 - 1e-6]


@pytest.mark.parametrize(("pods", "shuffles", "small", "careful"), [(112, [1, 4, 16], 14, 6), (1, [1], 13, 0)])
def test_large_cluster_gets_fewer_shuffles_and_simulations(pods, shuffles, small, careful, full, monkeypatch):
    monkeypatch.setattr(drain_estimate, "_PODS_IN_ALL_SHUFFLES", pods)
    monkeypatch.setattr(drains, "_SMALL_CLUSTER", small)
    search = search_of(full)
    assert (search._shuffles, search._careful_simulations) == (shuffles, careful)


def test_each_harm_blames_its_node(search):
    assert search._blame(simulation("aabcg").harms, ints(2, 1, 0)).tolist() == [1, 1, 2]


@pytest.mark.parametrize(
    ("careful", "failed", "rounds"),
    [
        (6, ["a", "b"], [(7, 12), (6, 2), (5, 2)]),
        (1, ["a", "b", "c"], [(7, 12), (6, 2), (5, 0), (3, 0)]),
        (0, ["a", "b", "c"], [(7, 12), (6, 0), (4, 0), (0, 0)]),
        (6, ["abcdef"], [(7, 12), (5, 2)]),
        (6, ["abcde"], [(7, 12), (6, 2)]),
        # The nodes b and c fail twice.
        (6, ["abc", "bc"], [(7, 12), (6, 2), (4, 2)]),
    ],
)
def test_failed_simulations_give_up_ever_more_nodes(careful, failed, rounds, search, monkeypatch):
    found = []

    def promising(nodes, ceiling, walks):
        found.append((len(nodes), walks))
        return np.sort(nodes)

    search._careful_simulations = careful
    monkeypatch.setattr(search, "_promising", promising)
    record_calls(monkeypatch, search, "_simulate", [*map(simulation, failed), simulation()])
    before = len(search._orders.seeds)
    assert len(search.run(mask("1111111")).nodes) == rounds[-1][0]
    assert found == rounds
    assert len(search._orders.seeds) - before == sum(range(min(careful, len(failed)) + 1))


@pytest.mark.parametrize(
    ("doubts", "nodes", "reported"),
    [(["depends-on-order"], 6, []), (["quota"], 7, ["quota"]), (["quota", "b"], 6, ["quota"])],
)
def test_first_doubt_other_than_chance_is_reported_and_not_a_failure(doubts, nodes, reported, search, monkeypatch):
    monkeypatch.setattr(search, "_promising", lambda nodes, *_: nodes)
    record_calls(monkeypatch, search, "_simulate", [*(simulation(doubts=[code]) for code in doubts), simulation()])
    drain = search.run(mask("1111111"))
    assert (len(drain.nodes), [notice.code for notice in drain.unevaluated]) == (nodes, reported)


def test_halving_keeps_only_the_nodes_of_unevaluated_workloads(search, monkeypatch):
    cluster = search._cluster
    monkeypatch.setattr(cluster, "unevaluated", lambda rows: [row for row in rows if cluster.pods[row].node in "bg"])
    search._exclude_unevaluated(search._is_optional)
    assert search._is_optional.tolist() == mask("1011110").tolist()


@pytest.mark.long
def test_drain_evicts_only_those_pods_of_a_fragile_job_that_the_plan_moves():
    found = consolidation_of(settled(case_of("xxx", app("web", 100, "c")), *job("ab", backoffLimit=1)))
    search = search_of(found)
    search._protect_jobs(mask("100"))
    assert search._is_optional.tolist() == [True, False, True]


@pytest.mark.long
def test_orders_know_priorities_budgets_and_grace_periods(mixed):
    # The pods by size are web, web, db and urgent.
    orders = search_of(consolidation_of(mixed))._orders
    assert (orders.rank_of.tolist(), orders.wait_of.tolist()) == ([1, 1, 1, 0], [0, 0, 30 // 5, 0])
    assert (orders.budget_of.tolist(), orders.allowed.tolist()) == ([0, 0, -1, -1], [2])
    assert (orders.node_start.tolist(), len(orders.counts)) == ([0, 2, 4, 4], 5)
    assert orders.seeds.tolist() == list(range(len(orders.pods)))
    owners = mixed.state.pod_owner[consolidation_of(mixed)._rows]
    forward = [0, 1, 2, 3] if owners[2] < owners[3] else [0, 1, 3, 2]
    assert orders.pods[:3].tolist() == [forward, [0, 1, forward[3], forward[2]], forward]


def test_scores_know_capacities_zones_and_the_replicas_that_stay(mixed):
    scoring = search_of(consolidation_of(mixed))._estimate._scoring
    assert (scoring.capacity[:, 0].tolist(), scoring.zone_of.tolist()) == ([8000, 4000, 4000], [0, 0, 1])
    web = scoring.workload_of[0]
    assert scoring.replicas[scoring.workload_start[web] : scoring.workload_start[web + 1]].tolist() == [0, 1, ~2]
    assert (scoring.weights[[0, 1, 4]].tolist(), scoring.weights[2:4].sum()) == ([1, 0, 2], 1)


@pytest.mark.parametrize(("priced", "guide"), [(False, [0.65, 0.8, 0]), (True, [0.19 * 0.965, 0.19 * 0.98, 0])])
def test_search_prefers_to_keep_large_and_busy_nodes(priced, guide, mixed):
    found = consolidation_of(mixed, catalogue_of(CASE) if priced else None)
    # Node b has about half the room of a, and as many pods.
    assert found._fleet.guide == pytest.approx(guide, rel=0.02)
    assert found._fleet.guide[0] == pytest.approx(guide[0])
    assert [found._rounded(bound) for bound in (2 + 1e-7, 2.1)] == ([2 + 1e-7, 2.1] if priced else [2, 3])


@pytest.mark.long
def test_verification_reopens_half_of_the_nodes_with_rejected_pods():
    found = consolidation_of(settled(case_of("xxxx", app("web", 1000, "abcd"))))
    solution, moved = found._verified(Solution(ints(0, 0, 0, 0), mask("0000")))
    assert (solution.is_open.tolist(), solution.node_of.tolist()) == ([True, True, False, False], [0, 1, 0, 0])
    assert moved.tolist() == [2, 3]
    assert {
        node: cause.workload for node, cause in found._causes(solution, ~solution.is_open).items()
    } == dict.fromkeys([0, 1], "default/web")


def test_harm_in_an_ok_simultaneous_drain_is_a_failure(search, monkeypatch):
    monkeypatch.setattr(search, "_promising", lambda nodes, *_: nodes)
    harmful = simulation()._replace(harms=[Harm("is preempted", "a")])
    record_calls(monkeypatch, search, "_simulate", [harmful, simulation()])
    assert search.run(mask("1100000")).nodes.tolist() == [1]


@pytest.mark.parametrize(("walks", "interrupted", "calls"), [(1, False, 1), (0, False, 0), (1, True, 0)])
def test_no_walk_starts_without_effort_or_after_ctrl_c(walks, interrupted, calls, search, monkeypatch):
    monkeypatch.setattr(search._effort, "interrupted", interrupted)
    enlarged = record_calls(monkeypatch, search, "_enlarged", [ints()])
    walked = record_calls(monkeypatch, search, "_walk", [None])
    search._promising(ints(), 7.0, walks)
    assert (len(enlarged), walked) == (calls, [])
    search._robust(ints(0), 7.0, may_walk=walks > 0)
    assert len(walked) == calls


@pytest.mark.parametrize(("walks", "drain"), [(0, [0]), (1, [2, 3])])
def test_search_without_walks_gives_up_a_node_instead_of_looking_for_another_drain(walks, drain, search, monkeypatch):
    # The drain of a and b passes the plain orders, but a pod of b fails in the first shuffled one.
    passes, fails = np.zeros(2), np.array([0, 1.0])
    record_calls(monkeypatch, search._estimate, "blame", [passes, fails, *[passes] * 5])
    record_calls(monkeypatch, search, "_walk", [ints(2, 3)])
    assert search._promising(ints(0, 1), 2.0, walks).tolist() == drain


def test_drain_that_costs_nearly_the_ceiling_is_not_enlarged(search, monkeypatch):
    calls = record_calls(monkeypatch, search, "_walk", [None])
    assert (search._enlarged(ints(0), 1 + 1e-7, 1).tolist(), calls) == ([0], [])


def test_walk_ends_after_its_effort_and_leaves_out_the_spare_nodes(search, monkeypatch):
    estimate = search._estimate
    estimate._packing.totals[0] = 100
    calls = record_calls(monkeypatch, drain_estimate.kernels, "walk_to_drain", [0.0, 1.0])
    arguments = ints(4, 2), ints(1, 2, 4), search._cost, (0.0, 1.0), search._orders, 7
    assert (estimate.walk(*arguments).tolist(), estimate.walk(*arguments)) == ([4, 2], None)
    assert (calls[0][4][0].sequence.tolist(), calls[0][-2]) == ([4, 2, 1], 107)


def test_bound_adds_the_gap_of_the_search_to_the_saving(full, monkeypatch):
    record_calls(monkeypatch, full, "_search", [(Solution(full._problem.model.home, mask("1111111")), 5)])
    assert (full.plan().bound, [notice.code for notice in full._caveats([])]) == (2, [NO_BUDGETS.code])


@pytest.mark.long
@pytest.mark.parametrize(("second", "removed"), [("011", ["a"]), ("111", [])])
def test_search_runs_again_without_the_nodes_that_the_filters_keep(second, removed, monkeypatch):
    found = consolidation_of(
        settled(case_of("xxx", app("web", 500, "a"), app("db", 4000, "b"), app("big", 9000, [""])))
    )
    solutions = [(Solution(ints(0, 2), mask("101")), 1), (Solution(ints(1, 2), mask(second)), 1)]
    verified = [(Solution(ints(1, 0), mask("111")), ints()), (solutions[1][0], ints(1)[: len(removed)])]
    record_calls(monkeypatch, found, "_search", solutions)
    record_calls(monkeypatch, found, "_verified", verified)
    record_calls(monkeypatch, DrainSearch, "run", [drains.ConfirmedDrain(ints(), None, None, ())])
    plan = found.plan()
    assert (plan.removed, plan.bound, found._fleet.is_optional.tolist()) == (removed, 2, [True, False, True])
    assert "no room for 1 pod that cannot be scheduled now" in said(plan)


@pytest.mark.parametrize(("cover", "exact", "lowest"), [(3.5, 4.5, 5), (4.5, 0, 5), (5.5, 99, 6)])
def test_bound_is_the_larger_of_the_cover_and_the_exact_one(cover, exact, lowest, full, monkeypatch):
    covers = record_calls(
        monkeypatch, consolidation, "cheapest_cover", [Cover(cover, np.array([1, 0, 1, 0, 1, 1, 0.4]))]
    )
    record_calls(monkeypatch, consolidation, "exact_removal", [(exact, None)])
    improved = record_calls(monkeypatch, full._effort, "improve", [None])
    monkeypatch.setattr(full, "_fleet", full._fleet._replace(is_optional=mask("0011111")))
    monkeypatch.setattr(full._cluster, "nodes", replace(full._cluster.nodes, alive=mask("1011111")))
    assert full._search()[1] == lowest
    assert [limit.tolist() for limit in covers[0][2:]] == [[1, 0, 0, 0, 0, 0, 0], [1, 0, 1, 1, 1, 1, 1]]
    # The nodes that the cover leaves out come first, and among equal ones those with the least load.
    assert improved[0][4].tolist() == [3, 6, 2, 4, 5]
