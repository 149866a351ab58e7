"""Worked examples of moves, rules and victims in a packing."""

import numpy as np
import pytest

from k8slab.kernels.plans import packing as kernels
from k8slab.kernels.plans.packing import AT_MOST, CLOCK, EFFORT, NEAR, SKEW, uniform
from tests.support.scheduling.packings import interpret, ints, mask, packing_of, problem_of


@pytest.fixture(autouse=True)
def draws(monkeypatch):
    return interpret(monkeypatch)


def test_random_numbers_are_those_of_splitmix64():
    packing = packing_of(problem_of([1], [1]))
    with np.errstate(over="ignore"):
        drawn = [uniform.py_func(packing) for _ in range(2)]
    assert drawn == [(word >> 11) / 2**53 for word in (0xE220A8397B1DCDAF, 0x6E789E6AA1B965F4)]


@pytest.mark.parametrize(
    ("node", "count", "expected"), [(0, 47, 1), (46, 47, 0), (0, 48, 2), (45, 48, 47), (46, 48, 1), (47, 48, 0)]
)
def test_cycle_skips_nodes_from_48_on(node, count, expected):
    assert kernels.next_node(node, count) == expected


def test_move_updates_room_counts_and_clock():
    problem = problem_of([9, 9, 9], [2, 3], slots=[2, 1, 0], counted=[0])
    model = problem.model._replace(gains=ints((0, 5)))
    packing = packing_of(problem)
    for node, free, counts in [(0, [7, 9, 9], [5, 0, 5]), (1, [9, 7, 9], [5, 5, 0]), (2, [9, 9, 7], [0, 0, 0])]:
        kernels.move(model, packing, 0, node)
        assert (packing.free[:, 0].tolist(), packing.counts.tolist()) == (free, counts)
    kernels.move(model, packing, 1, 0)
    assert (packing.totals[CLOCK], packing.changed_at.tolist()) == (4, [3])


@pytest.mark.parametrize("order", [(0, 1, 2), (1, 0, 2), (2, 1, 0), (1, 2, 0)])
@pytest.mark.parametrize("leaving", range(3))
def test_list_of_a_node_stays_linked_in_both_directions(order, leaving):
    problem = problem_of([9], [1, 1, 1])
    packing = packing_of(problem)
    for pod in order:
        kernels.move(problem.model, packing, pod, 0)
    kernels.move(problem.model, packing, leaving, -1)
    last, first = (pod for pod in order if pod != leaving)
    assert packing.head[0] == first
    assert packing.following[[first, last]].tolist() == [last, -1]
    assert packing.preceding[[first, last]].tolist() == [-1, first]


def test_only_requested_resources_need_room():
    problem = problem_of([(1, -5), (0, 9)], [(1, 0)])
    assert [kernels.has_room(problem.model, packing_of(problem), 0, node) for node in range(2)] == [True, False]


@pytest.mark.parametrize(
    ("rule", "counts", "expected"),
    [
        ((AT_MOST, 1), [2, 1, 2], "0101"),
        ((AT_MOST, 0), [0, 1, 0], "1011"),
        ((SKEW, 1), [1, 2, 3], "1101"),
        ((SKEW, 1), [4, 3, 2], "0111"),
        ((SKEW, 0), [1, 0, 0], "0111"),
        ((NEAR, 1), [0, 0, 0], "1111"),
        ((NEAR, 0), [0, 0, 0], "0001"),
        ((NEAR, 1), [0, 1, 0], "0101"),
        ((NEAR, 0), [2, 0, 0], "1001"),
    ],
)
def test_rules_apply_to_nodes_with_a_domain(rule, counts, expected):
    problem = problem_of([9] * 4, [1], slots=[1, 2, 3, 0], rules={0: rule})
    packing = packing_of(problem)
    packing.counts[:] = [sum(counts), *counts]
    assert [kernels.obeys_rules(problem.model, packing, 0, node) for node in range(4)] == mask(expected).tolist()


def test_admitting_node_is_open_allowed_roomy_and_within_the_rules():
    problem = problem_of([9, 9, 1, 9, 2], [2, 1], [-1, 3], allowed=["10111"] * 2, counted=[1], rules={0: (AT_MOST, 0)})
    packing = packing_of(problem, is_open="01111")
    found = mask("11110")
    kernels.admitting_nodes(problem.model, packing, 0, found)
    assert (np.flatnonzero(found).tolist(), packing.totals[EFFORT]) == ([4], 5)


@pytest.mark.parametrize(
    ("room", "wanted", "expected"),
    [
        ([(40, 40), (4, 2), (90, 10)], (2, 1), 1),
        ([(40, 20), (4, 4), (3, 2)], (2, 1), 0),
        ([(5, 1), (2, -9), (9, 9)], (2, 0), 1),
        ([(4, 2), (4, 2), (4, 2)], (2, 1), 2),  # The cycle starts after node 1.
        ([(1, 1), (1, 1), (1, 1)], (2, 1), -1),
    ],
)
def test_best_node_has_room_in_the_proportions_of_the_request(room, wanted, expected):
    problem = problem_of(room, [wanted])
    packing = packing_of(problem)
    assert kernels.best_node(problem.model, packing, 0) == expected
    assert packing.totals[EFFORT] == 3


def test_best_node_compares_scaled_amounts():
    problem = problem_of([(2, 10), (1, 14)], [(1, 10)])
    # Scaled, the request is (4, 5), and the nodes have (8, 5) and (4, 7), with cosines of 0.94 and 0.99.
    model = problem.model._replace(scale=np.array([4, 0.5]))
    assert kernels.best_node(model, packing_of(problem), 0) == 1
    assert kernels.best_node(model, packing_of(problem, is_open="10"), 0) == 0


def test_best_node_stops_after_48_feasible_nodes():
    problem = problem_of([9] * 60, [1])
    packing = packing_of(problem)
    kernels.best_node(problem.model, packing, 0)
    assert packing.totals[EFFORT] == 48


@pytest.mark.parametrize(
    ("size", "order", "victims"),
    [(3, [1, 2, 3], [2, 3]), (3, [3, 2, 1], [1]), (6, [1, 2, 3], [1, 2, 3]), (7, [1, 2, 3], None)],
)
def test_node_keeps_its_pods_in_order_as_far_as_they_fit(size, order, victims):
    problem = problem_of([6], [size, 3, 2, 1], [-1, 0, 0, 0])
    packing = packing_of(problem)
    members = ints(*order)
    count = kernels.select_victims(problem.model, packing, 0, 0, members)
    assert (None if count == -1 else members[:count].tolist()) == victims
    assert (packing.free[0, 0], packing.totals[EFFORT]) == (0, 2 + 6 * 3)


@pytest.mark.parametrize(
    ("wanted", "expected"),
    [((0, 0), 0), ((1, 0), 0), ((2, 0), 1), ((5, 0), 1), ((6, 0), 2), ((9, 0), 2), ((10, 0), 3), ((11, 0), 4),
     ((12, 0), 6), ((2, 3), 3), ((6, 1), 2)],
)  # fmt: skip
def test_fewest_victims_are_the_largest_pods_that_are_at_home(wanted, expected):
    # One CPU and no memory are free. The last pod is a guest.
    problem = problem_of([(16, 5)], [(4, 1), (1, 1), (4, 1), (1, 1), (5, 1)], [0, 0, 0, 0, -1])
    packing = packing_of(problem, [0] * 5)
    found = ints(99)
    kernels.fewest_victims(problem.model, packing, ints(*wanted), found)
    assert (found[0], packing.totals[EFFORT]) == (expected, 5)


def test_overcommitted_resource_that_is_not_requested_needs_no_victim():
    problem = problem_of([(5, 0)], [(1, 1)], [0])
    found = ints(99)
    kernels.fewest_victims(problem.model, packing_of(problem), ints(1, 0), found)
    assert found[0] == 0
