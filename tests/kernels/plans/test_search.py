"""Worked examples of the steps of the search for the cheapest open nodes."""

from typing import NamedTuple

import numpy as np
import pytest

from k8slab.kernels.plans import search as kernels
from k8slab.kernels.plans.packing import AT_MOST, CLOCK, EFFORT, NEAR, Model, Packing
from k8slab.kernels.plans.search import CHECKED_AT, JOURNAL, NO_DOMAIN, POOL, Fleet, Search
from tests.support.scheduling.packings import fleet_of, interpret, ints, mask, packing_of, problem_of, record_calls


class Arguments(NamedTuple):
    model: Model
    packing: Packing
    fleet: Fleet
    search: Search

    @property
    def without_fleet(self):
        return self.model, self.packing, self.search

    @property
    def nodes(self):
        return self.packing.node_of.tolist()

    @property
    def open(self):
        return np.flatnonzero(self.packing.is_open).tolist()

    @property
    def pool(self):
        return self.search.pool[: self.search.sizes[POOL]].tolist()

    def step(self, *toggled, ejections=0):
        self.search.toggled[: len(toggled)] = toggled
        return kernels._step(*self, len(toggled), ejections)


def start(problem, nodes=None, is_open=None, **fields):
    packing = packing_of(problem, nodes, is_open)
    fleet = fleet_of(problem, **fields)
    return Arguments(problem.model, packing, fleet, kernels.new_search(fleet, packing))


@pytest.fixture(autouse=True)
def draws(monkeypatch):
    return interpret(monkeypatch)


def test_new_search_starts_from_the_packing():
    supply = np.array([[0.5], [4], [0.75]])
    problem = problem_of([9] * 3, [1, 1], [0, 2])
    search = start(problem, is_open="101", cost=[1, 2, 4], supply=supply, demand=np.ones(1)).search
    assert (search.slack.tolist(), search.group_open.tolist(), search.best_cost.tolist()) == ([0.25], [2], [5])
    assert search.sizes.tolist() == [0, 0, 2, 0, 0]
    assert search.fallback.tolist() == search.best_fallback.tolist() == [-1, -1]


def test_fill_opens_a_node_only_for_a_pod_that_fits_no_open_one():
    run = start(problem_of([4, 4, 4], [3, 1, 3, 5]), is_open="000")
    kernels.fill(*run, ints(0, 1, 2, 3), ints(0, 2, 1))
    assert (run.nodes, run.open) == ([0, 0, 2, -1], [0, 2])


@pytest.mark.parametrize(("limit", "lost", "expected"), [(2, NO_DOMAIN, 2), (1, NO_DOMAIN, 3), (2, 0, 3), (1, 1, -1)])
def test_opened_node_is_closed_large_enough_within_its_limit_and_not_lost(limit, lost, expected):
    fields = {"group_of": ints(0, 0, 0, 1), "group_limit": ints(limit, 1), "failure_domain": ints(-1, -1, 0, 1)}
    run = start(problem_of([9, 1, 9, 9], [2]), is_open="1000", **fields)
    assert kernels.open_node_for(*run, 0, ints(0, 1, 2, 3), lost) == expected


@pytest.mark.parametrize(
    ("demand", "toggled", "expected"),
    [(2, [0], True), (2.001, [0], False), (3, [1, 2], True), (3, [0, 1, 2], False), (9, [1, 2], True), (9, [0], False)],
)
def test_step_may_not_cause_or_enlarge_a_shortage(demand, toggled, expected):
    run = start(problem_of([9] * 3, [1]), is_open="110", supply=np.array([[1.0], [2], [2]]), demand=np.array([demand]))
    run.search.toggled[: len(toggled)] = toggled
    assert kernels._is_supplied(*run[1:], len(toggled)) is expected


def test_nodes_close_in_turn_while_the_demand_is_met():
    run = start(problem_of([9] * 3, [1, 1], [0, 1]), supply=np.full((3, 1), 0.5), demand=np.ones(1))
    kernels.close_in_turn(*run, ints(1, 0), 0)
    assert (run.open, run.search.slack.tolist(), run.search.group_open.tolist()) == ([0, 2], [0], [2])


def test_choices_list_the_open_optional_nodes_first():
    run = start(problem_of([9] * 5, [1]), is_open="01101", is_optional=mask("11011"))
    assert kernels._list_choices(*run[1:]) == (2, 4)
    assert run.search.choices[:4].tolist() == [1, 4, 3, 0]


@pytest.mark.parametrize(
    ("numbers", "temperature", "expected"),
    [
        # The numbers of nodes to close and to open, each node, and the acceptance.
        ([0.57, 0.24, 0, 0], 0, [0]),
        ([0.58, 0.25, 0, 0, 0, 0], 0, [0, 1, 3]),
        ([0.82, 0.49, 0, 0, 0, 0, 0], 0, [0, 1, 2, 3]),
        ([0.81, 0.5, 0.99, 0.99, 0.99, 0.99, 0.99], 1, [2, 0, 5, 3]),
        ([0.99, 0.75, 0, 0, 0, 0, 0, 0, 0.99], 1, [0, 1, 2, 3, 4, 5]),
        # The guide rises by 1, which is tried with a probability of exp(-1 / 2) = 0.607.
        ([0, 0.25, 0.4, 0.4, 0.4], 2, [1, 4]),
        ([0, 0.25, 0.4, 0.4, 0.39], 2, None),
    ],
)
def test_annealing_draws_distinct_nodes_and_accepts_by_temperature(numbers, temperature, expected, draws, monkeypatch):
    run = start(problem_of([9] * 6, [1]), is_open="111000", cost=[1, 1, 1, 2, 2, 2])
    steps = record_calls(monkeypatch, kernels, "_step", [False])
    draws += numbers
    kernels.anneal(*run, temperature, 12, False)
    assert [(run.search.toggled[:count].tolist(), ejections) for *_, count, ejections in steps] == (
        [(expected, 60)] if expected else []
    )
    assert (draws, run.packing.totals[EFFORT]) == ([], 12)


def test_annealing_toggles_no_more_nodes_than_there_are_and_ends_without_open_ones(draws):
    run = start(problem_of([9], [1]))
    draws += [0.99, 0.99]
    kernels.anneal(*run, 0.0, 1000, False)
    assert (run.open, run.search.best_cost[0], run.packing.totals[EFFORT]) == ([], 0, 12)


def test_successful_step_is_kept_as_the_best():
    run = start(problem_of([4, 4], [2, 2], [0, 1]), cost=[1, 3])
    run.search.fallback[:] = [1, 0]
    assert run.step(1)
    search = run.search
    assert (search.best_nodes.tolist(), search.best_open.tolist(), search.best_cost[0]) == ([0, 0], [True, False], 1)
    assert (search.best_fallback.tolist(), search.sizes.tolist()) == ([1, 0], [0, 0, 4, 0, 0])


def test_reopened_node_gets_its_pods_back_and_an_equal_cost_is_not_better():
    run = start(problem_of([4, 4], [2, 2], [0, 1]), [0, 0], "10")
    assert run.step(0, 1)
    assert (run.nodes, run.search.best_nodes.tolist()) == ([1, 1], [0, 0])
    assert run.step(0)
    assert (run.nodes, run.search.best_cost[0]) == ([0, 1], 1)


def test_failed_step_is_undone():
    run = start(problem_of([4, 4], [2, 2, 1], [0, 1, 1]))
    assert not run.step(1, ejections=3)
    assert (run.nodes, run.open, run.search.best_cost[0]) == ([0, 1, 1], [0, 1], 2)
    assert (run.search.misses.tolist(), run.search.sizes[[POOL, JOURNAL]].tolist()) == ([0] * 3, [0, 0])


@pytest.mark.parametrize(("limit", "succeeds"), [(1, False), (2, True)])
def test_step_respects_the_limit_of_a_group(limit, succeeds):
    assert start(problem_of([4, 4], [1], [0]), is_open="10", group_limit=ints(limit)).step(1) == succeeds


@pytest.mark.parametrize(("domains", "succeeds"), [(0, True), (1, False)])
def test_step_must_leave_room_for_the_loss_of_a_domain(domains, succeeds):
    assert start(problem_of([4, 4], [1], [0]), failure_domain=ints(0, -1), domains=domains).step(1) == succeeds


@pytest.mark.parametrize(("ejections", "nodes"), [(0, [2, 0]), (1, [0, 1])])
def test_each_pod_that_fits_nowhere_uses_one_ejection(ejections, nodes):
    run = start(problem_of([3, 1, 3], [3, 1]), [2, 0])
    run.step(2, ejections=ejections)
    assert run.nodes == nodes


@pytest.mark.parametrize(("misses", "placed"), [([0, 0, 0], 1), ([0, 0, 1], 2), ([2, 0, 0], 0), ([3, 0, 1], 0)])
def test_heaviest_pod_of_the_pool_is_placed_first(misses, placed, monkeypatch):
    run = start(problem_of([99], [3, 7, 4]))
    run.search.misses[:] = misses
    for pod in range(3):
        kernels._to_pool(*run.without_fleet, pod)
    calls = record_calls(monkeypatch, kernels, "best_node")
    assert kernels._empty_pool(*run.without_fleet, 0)
    assert (calls[0][2], run.nodes, run.search.misses.tolist()) == (placed, [0, 0, 0], misses)


def test_pod_that_fits_nowhere_gains_weight():
    run = start(problem_of([1], [3]))
    kernels._to_pool(*run.without_fleet, 0)
    assert not kernels._empty_pool(*run.without_fleet, 5)
    assert kernels._weight(run.model, run.search, 0) == 6


@pytest.mark.parametrize(("home", "checked_at", "pool"), [(-1, 3, [0]), (-1, 4, []), (0, 3, [])])
def test_moved_pod_is_checked_again_if_its_counter_has_changed(home, checked_at, pool):
    rules = dict.fromkeys([0, 1, 2], (AT_MOST, 0))
    run = start(
        problem_of([9, 9], [1] * 5, [home, -1, -1, -1, -1], counted=[0, 1, 3, 4], rules=rules), [0, 1, -1, 0, 0]
    )
    run.search.sizes[CHECKED_AT] = checked_at
    kernels._pool_rule_breakers(*run.without_fleet)
    assert (run.pool, run.search.sizes[CHECKED_AT], run.packing.totals[EFFORT]) == (pool, 4, 1)
    assert run.packing.counts.tolist() == [4 - len(pool), 3 - len(pool), 1]


@pytest.mark.parametrize(("ejections", "nodes"), [(0, [0, 1]), (1, [2, 2])])
def test_pod_that_loses_its_companion_uses_one_ejection_to_follow_it(ejections, nodes):
    problem = problem_of([9] * 3, [1, 1], allowed=["101", "111"], slots=[1, 1, 2], counted=[0], rules={1: (NEAR, 0)})
    run = start(problem, [0, 1])
    run.step(0, ejections=ejections)
    assert run.nodes == nodes


def test_effort_of_returning_home_is_an_eighth_of_the_pods():
    run = start(problem_of([99], [1] * 72))
    kernels._return_home(*run.without_fleet, 0)
    kernels._pool_rule_breakers(*run.without_fleet)
    assert (run.packing.totals[EFFORT], run.packing.totals[CLOCK]) == (9, 0)


def test_ejection_keeps_the_heaviest_pods_by_noisy_weight(draws):
    run = start(problem_of([7], [3, 3, 2, 1, 1], [-1, -1, -1, -1, 0]), [-1, 0, 0, 0, 0])
    # The node lists its pods from the last. Their weights are 1 * 1.0, 2 * 1.3 and 3 * 0.7.
    draws += [0.5, 1, 0, 0.25]
    assert kernels._try_ejection(*run.without_fleet, 0, 0) == (pytest.approx(3 * 0.95), 1)
    assert run.search.weights[:3] == pytest.approx([2.6, 2.1, 1])
    assert run.search.members[0] == 1


def test_pod_at_home_is_never_ejected():
    run = start(problem_of([3], [3, 1], [-1, 0]))
    assert kernels._try_ejection(*run.without_fleet, 0, 0) == (np.inf, 0)
    assert kernels._eject_for(*run.without_fleet, 0) == -1


@pytest.mark.parametrize(
    ("is_open", "allowed", "node", "pool"), [("111", "111", 2, [3]), ("110", "111", 0, [1]), ("111", "010", 1, [2])]
)
def test_ejection_takes_the_first_usable_node_with_the_least_weight(is_open, allowed, node, pool):
    run = start(problem_of([4] * 3, [4, 1, 2, 1], allowed=[allowed, *["111"] * 3]), [-1, 0, 1, 2], is_open)
    assert (kernels._eject_for(*run.without_fleet, 0), run.pool) == (node, pool)


def test_ejection_compares_24_nodes_that_can_take_the_pod(draws, monkeypatch):
    run = start(problem_of([1] * 4 + [4] * 30, [4]))
    calls = record_calls(monkeypatch, kernels, "_try_ejection")
    draws.append(0)
    assert kernels._eject_for(*run.without_fleet, 0) == 4
    assert len(calls) == 3 + 24


@pytest.mark.parametrize(
    ("first", "exempt", "stranded", "fallback"),
    [(0, "000", 1, [1, -1, -1]), (0, "010", -1, [1, -1, 0]), (2, "000", -1, [-1, -1, 0]), (0, "110", -1, [-1, -1, 0])],
)
def test_each_domain_is_lost_in_turn(first, exempt, stranded, fallback):
    problem = problem_of([2, 5, 1], [1, 4, 1], [0, 1, 2])
    run = start(problem, failure_domain=ints(0, 1, 2), domains=3, is_exempt=mask(exempt))
    assert kernels.first_stranded(*run, first, ints()) == stranded
    assert (run.search.fallback.tolist(), run.nodes, run.open) == (fallback, [0, 1, 2], [0, 1, 2])


def test_first_pod_can_be_stranded_and_a_domain_without_open_nodes_costs_little():
    run = start(problem_of([1, 1], [1], [1]), is_open="01", failure_domain=ints(0, 1), domains=2)
    assert kernels.first_stranded(*run, 0, ints()) == 0
    # Two scans of the nodes for a domain, one of the pods, and one of the nodes for the pod.
    assert (run.packing.totals[EFFORT], run.open) == (2 * 2 + 1 + 2, [1])


def test_spare_nodes_are_opened_outside_the_lost_domain_and_other_pods_become_exempt():
    problem = problem_of([2, 9, 9, 9], [1, 5, 1, 1], [1] * 4, allowed=["1111", "0110", "1111", "0001"])
    run = start(problem, is_open="0100", failure_domain=ints(1, 0, 0, 1), domains=1, is_exempt=mask("0001"))
    assert kernels.first_stranded(*run, 0, ints(2, 0, 3)) == -1
    assert (run.open, run.search.fallback.tolist()) == ([0, 1], [0, -1, 0, -1])
    assert run.fleet.is_exempt.tolist() == [False, True, False, True]
