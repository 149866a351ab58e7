"""Worked examples of demands, covers and exact removals."""

import ctypes
import os
from dataclasses import replace
from types import SimpleNamespace

import numpy as np
import pytest

from k8slab.errors import K8slabError
from k8slab.operations.plans import bounds
from k8slab.operations.plans.bounds import cheapest_cover, checked_bound, demands, exact_removal
from k8slab.operations.plans.model import ATTACHMENTS
from tests.support.scheduling.packings import mask, problem_of, record_calls


def listed(found):
    return [(item.resource, item.supply.tolist(), item.pods.tolist()) for item in found]


def test_demands_cover_all_pods_each_node_set_and_each_class():
    problem = problem_of([8, 20], [3, 2], class_of=[0, 0, 1], allowed=["11", "10"])
    assert listed(demands(problem, mask("111"))) == [
        ("cpu", [1, 2.5], [True, True, True]),
        ("cpu", [4, 0], [False, False, True]),
        ("", [1, 1], [True, True, False]),
        ("", [1, 0], [False, False, True]),
    ]
    assert listed(demands(problem, mask("001"), mask("01"))) == [
        ("cpu", [0, 10], [False, False, True]),
        ("", [0, 0], [False, False, True]),
    ]


@pytest.mark.parametrize(("apart", "places"), [((), [1, 0.5, 1]), ((0,), [0.5, 0.5, 0.5])])
def test_node_supplies_its_own_pods_even_if_it_is_overcommitted(apart, places):
    problem = problem_of([5, 1, 9], [2], [0, 1], class_of=[0, 0], apart=apart)
    assert [item.supply.tolist() for item in demands(problem, mask("11"))] == [[1.25, 0.5, 2.25], places]


def test_only_the_most_pressing_classes_and_most_popular_node_sets_get_demands(monkeypatch):
    problem = problem_of([7, 11, 13], [3, 2, 1], class_of=[0, 1, 1, 2], allowed=["100", "010", "001"])
    monkeypatch.setattr(bounds, "_MAX_SETS", 1)
    monkeypatch.setattr(bounds, "_MAX_CLASSES", 1)
    found = demands(problem, mask("1111"))
    assert [item.supply.tolist() for item in found[1:]] == [[0, 2.75, 0], [0, 1, 0]]


def test_demands_are_limited_to_24_node_sets_and_48_classes():
    allowed = ["0" * node + "1" + "0" * (49 - node) for node in range(50)]
    resources = [item.resource for item in demands(problem_of([2] * 50, [1] * 50, allowed=allowed), mask("1" * 50))]
    assert (resources.count("cpu"), resources.count("")) == (1 + 24, 48)


def test_most_pods_on_a_node_ignore_attachments_and_resources_without_a_request():
    problem = problem_of([(7, 1), (-3, 0), (99, -1), (9, 9)], [(2, 1), (1, 0)], [-1] * 5, class_of=[0] * 4 + [1])
    assert problem.most_pods(0, problem.room).tolist() == [1, 0, 0, 4]
    assert problem.most_pods(1, problem.room).tolist() == [5, 0, 5, 5]
    assert replace(problem, resources=("cpu", ATTACHMENTS)).most_pods(0, problem.room).tolist() == [3, 0, 5, 4]


@pytest.mark.parametrize(
    ("needed", "most", "bound", "count"),
    [(2.5, np.inf, 6, 3), (49.5, np.inf, 100, 50), (50.5, np.inf, 101, 51), (2.5, 2, 2, 1), (0.5, 9, 2, 1)],
)
def test_cover_is_exact_up_to_50_new_nodes(needed, most, bound, count):
    cover = cheapest_cover(np.array([2.0]), np.array([[1 / needed]]), np.ones(1), np.array([most]))
    assert (cover.bound, cover.counts[0]) == pytest.approx((bound, count))


@pytest.mark.parametrize(("kinds", "bound"), [(200, 61), (201, 60.5)])
def test_cover_is_exact_up_to_200_optional_nodes(kinds, bound):
    most = np.append(np.ones(kinds), 0)
    cover = cheapest_cover(np.ones(kinds + 1), np.full((kinds + 1, 1), 1 / 60.5), np.zeros(kinds + 1), most)
    assert cover.bound == pytest.approx(bound)


def test_cover_without_demands_has_the_fewest_nodes():
    assert cheapest_cover(np.array([2.0, 3]), np.zeros((2, 0)), np.array([0, 2.0]), np.full(2, 9.0)).bound == 6


@pytest.mark.parametrize(
    ("room", "optional", "apart", "cost", "nodes"),
    [
        ([7, 7, 7], "111", (), 1, [0, 0, 0]),
        ([6, 7, 7], "111", (), 2, [1, 1, 1]),
        ([7, 7, 7], "110", (), 4, [2, 2, 2]),
        ([7, 2, 7], "111", (1,), 3, [0, 1, 0]),
    ],
)
def test_exact_removal_keeps_the_cheapest_nodes_that_hold_all_pods(room, optional, apart, cost, nodes):
    problem = problem_of(room, [3, 2], [0, 1, 2], class_of=[0, 1, 1], apart=apart)
    bound, solution = exact_removal(problem, np.array([1.0, 2, 4]), mask(optional))
    assert (bound, solution.node_of.tolist()) == (pytest.approx(cost), nodes)
    assert np.flatnonzero(solution.is_open).tolist() == sorted(set(nodes))


@pytest.mark.parametrize(("nodes", "bound"), [(200, 1), (201, 0)])
def test_exact_removal_takes_up_to_400_variables(nodes, bound, monkeypatch):
    problem = problem_of([2] + [0] * (nodes - 1), [1, 1], [0, 0])
    calls = record_calls(monkeypatch, bounds, "milp")
    assert exact_removal(problem, np.ones(nodes), mask("1" * nodes))[0] == pytest.approx(bound)
    assert len(calls) == bound


@pytest.mark.parametrize(("cost", "error"), [(0.01, 1e-5), (1000, 1e-2)])
def test_rounding_error_is_relative_to_a_cost_above_1(cost, error):
    assert checked_bound(cost + 0.99 * error, cost) == cost
    with pytest.raises(K8slabError):
        checked_bound(cost + 1.01 * error, cost)


def test_rounding_ignores_the_errors_of_the_solver_and_limits_its_branching(monkeypatch):
    calls = []

    def milp(cost, bounds, integrality, options, **_):
        calls.append((bounds.lb.tolist(), bounds.ub.tolist(), integrality, options["node_limit"]))
        return SimpleNamespace(status=0, fun=1.0, x=np.array([60 - 1e-10, 60 + 1e-10, 60.5]))

    monkeypatch.setattr(bounds, "milp", milp)
    cheapest_cover(np.ones(3), np.ones((3, 1)), np.zeros(3), np.full(3, 99))
    assert calls == [([0] * 3, [99] * 3, 0, 300), ([60] * 3, [60, 60, 61], 1, 300)]


@pytest.mark.skipif(os.name != "posix", reason="needs the C library")
def test_buffered_output_of_c_code_is_discarded(capfd):
    library = ctypes.CDLL(None)
    with bounds._silent_stdout():
        library.printf(b"noise")
        os.write(1, b"noise")
        os.write(2, b"error")
    library.fflush(None)
    assert capfd.readouterr() == ("", "error")


def test_exact_removal_adds_up_the_classes_that_arrive_on_a_node():
    # Node 0 has room for either of the other pods, but not for both.
    problem = problem_of([14, 5, 4], [6, 5, 4], [0, 1, 2])
    bound, solution = exact_removal(problem, np.array([1.0, 4, 2]), mask("111"))
    assert (bound, solution.node_of.tolist()) == (pytest.approx(3), [0, 0, 2])
