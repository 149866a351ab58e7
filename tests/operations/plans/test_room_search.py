"""Worked examples of the search for the fewest moves."""

import math
from types import SimpleNamespace

import numpy as np
import pytest

from k8slab.kernels.plans.packing import EFFORT, NEAR
from k8slab.operations.plans import room
from k8slab.operations.plans.effort import Effort
from k8slab.operations.plans.room import Move, RoomSearch
from tests.support.scheduling.packings import mask, problem_of, record_calls


def search_of(*arguments, **fields):
    problem = problem_of(*arguments, **fields)
    return RoomSearch(problem, mask("1" * len(problem.room)), Effort(1, 0, progress=False))


def test_new_pods_share_four_times_the_effort(monkeypatch):
    search = search_of([9], [1, 1, 1], [-1, -1, 0])
    shares = []
    insert = search._insert

    def measured(pod):
        shares.append(search._end - search._packing.totals[EFFORT])
        return insert(pod)

    monkeypatch.setattr(search, "_insert", measured)
    assert search.run() == [(0, 0), (1, 0)]
    assert shares == [4 * 930_000 // 2] * 2
    # Each pod takes two calls and looks at one node.
    assert search._packing.totals[EFFORT] == 2 * (2 * 2000 + 1)


def test_pod_takes_the_fullest_node_that_has_room():
    assert search_of([9, 3, 1, 5], [2]).run() == [(0, 1)]


def test_pod_is_tried_again_after_its_companion():
    assert search_of([9], [1, 1], counted=[1], rules={0: (NEAR, 0)}).run() == [(1, 0), (0, 0)]
    assert search_of([2], [3, 1]).run() is None


@pytest.mark.parametrize(("count", "bound"), [(1, 0), (2, 1), (3, 3), (4, 5), (5, math.inf)])
def test_bound_takes_the_cheapest_places(count, bound):
    # Node 0 takes one pod at once and another after two moves. Nodes 1 and 2 take one after one and two moves.
    search = search_of([8, 4, 4], [4, 2], [-1] * count + [0, 0, 1, 2, 2], class_of=[0] * count + [1] * 5)
    assert search.lower_bound() == bound


def test_bound_is_that_of_the_hardest_class():
    assert search_of([4], [4, 1, 2, 2], [-1, -1, 0, 0]).lower_bound() == 2
    assert search_of([4], [4, 2, 2], [-1, 0, 0]).lower_bound() == 2


def test_later_node_wins_with_fewer_moves():
    # The victim on node 0 has to displace another pod. That on node 1 does not.
    search = search_of([6, 5, 3, 1], [5, 3, 1, 2], [-1, 0, 2, 1], allowed=["1100", "1010", "0011", "0110"])
    search._end = 10**9
    assert [*search._ever_shorter(0, math.inf, 0)] == [[(2, 3), (1, 2), (0, 0)], [(3, 2), (0, 1)]]
    assert [*search._ever_shorter(0, 2, 0)] == [[(3, 2), (0, 1)]]
    assert [*search._ever_shorter(0, 1, 0)] == []
    assert search._packing.node_of.tolist() == [-1, 0, 2, 1]


@pytest.mark.parametrize(("limit", "found"), [(3, False), (4, True)])
def test_limit_counts_the_moves_of_all_victims(limit, found):
    search = search_of([5, 3, 1, 2], [5, 3, 2, 1], [-1, 0, 0, 1], allowed=["1000", "1100", "1001", "0110"])
    search._end = 10**9
    moves = search._displace(0, 0, [1, 2], limit, 0)
    assert moves == ([(3, 2), (1, 1), (2, 3), (0, 0)] if found else None)


@pytest.mark.parametrize(
    ("depth", "end", "interrupted", "limit", "nodes"),
    [
        (0, 10**9, False, math.inf, 66),
        (0, 0, False, math.inf, 64),
        (0, 10**9, True, math.inf, 64),
        (0, 0, False, 5, 0),
        (0, 10**9, False, 1, 0),
        (1, 10**9, False, math.inf, 6),
        (1, 0, False, math.inf, 0),
        (2, 10**9, False, math.inf, 0),
    ],
)
def test_width_of_the_search_depends_on_the_depth_and_the_effort(depth, end, interrupted, limit, nodes, monkeypatch):
    search = search_of([2] * 66 + [1], [2], [-1, *range(66)], class_of=[0] * 67)
    search._end = end
    search._effort.interrupted = interrupted
    calls = record_calls(monkeypatch, search, "_victim_sets", [[]] * 99)
    assert [*search._ever_shorter(0, limit, depth)] == []
    assert len(calls) == nodes


def test_nodes_are_tried_by_their_victims_and_then_by_their_room(monkeypatch):
    search = search_of([4, 4, 4, 4], [4, 1, 1, 3, 2, 1], [-1, 0, 0, 1, 2, 3], allowed=["1110", *["1111"] * 5])
    calls = record_calls(monkeypatch, search, "_victim_sets", [[]] * 9)
    assert [*search._ever_shorter(0, math.inf, 0)] == []
    assert [node for _, node, _ in calls] == [2, 1, 0]


@pytest.mark.parametrize(
    ("depth", "noises"), [(0, [0, 0, 0.2, 0.2, 0.4, 0.4, 0.6, 0.6, 0.8, 0.8, 1, 1]), (1, [0, 0, 0.2])]
)
def test_orders_of_victims_alternate_and_get_noisier(depth, noises, monkeypatch):
    # Pod 1 frees the most, but fits nowhere else. Pods 2 and 3 free equally much.
    search = search_of([(6, 9), (1, 9)], [(2, 0), (4, 0), (1, 0), (1, 5)], [-1, 0, 0, 0])
    sigmas = []

    def lognormal(sigma, size):
        sigmas.append(sigma)
        return np.ones(size)

    search._random = SimpleNamespace(lognormal=lognormal)
    assert search._victim_sets(0, 0, depth) == [[1], [2, 3]]
    assert sigmas == pytest.approx(noises)
    calls = record_calls(monkeypatch, room, "select_victims", [0] * 12)
    assert search._victim_sets(0, 0, depth) == []
    assert [call[-1].tolist() for call in calls[:3]] == [[1, 3, 2], [3, 2, 1], [1, 3, 2]]


def test_relief_is_the_share_of_each_deficit_that_a_pod_frees(monkeypatch):
    # The deficit is 2 CPUs and 10 of memory, so the pods free 1, 0.9, 0.5 + 0.6 and 0.5 of it.
    search = search_of([(11, 15)], [(2, 10), (9, 0), (0, 9), (1, 6), (1, 0)], [-1, 0, 0, 0, 0])
    calls = record_calls(monkeypatch, room, "select_victims", [0] * 3)
    search._victim_sets(0, 0, 1)
    assert calls[0][-1].tolist() == [4, 2, 1, 3]


def test_ctrl_c_restores_the_packing_and_takes_the_first_plan(monkeypatch):
    search = search_of([4, 2], [4, 2], [-1, 0])
    displace = search._displace

    def interrupted(*_):
        monkeypatch.setattr(search, "_displace", displace)
        search._apply([Move(1, -1)])
        raise KeyboardInterrupt

    monkeypatch.setattr(search, "_displace", interrupted)
    assert search.run() == [(1, 1), (0, 0)]


def test_node_whose_every_pod_must_go_is_tried_but_not_one_that_is_too_small(monkeypatch):
    search = search_of([4, 3], [4, 1], [-1, 0])
    record_calls(monkeypatch, search, "_victims_needed", [np.array([2, 3])])
    calls = record_calls(monkeypatch, search, "_victim_sets", [[]] * 2)
    assert ([*search._ever_shorter(0, math.inf, 0)], calls) == ([], [(0, 0, 0)])


def test_moves_of_an_earlier_victim_count_against_a_later_one(monkeypatch):
    search = search_of([4, 9], [4, 2, 2], [-1, 0, 0])
    calls = record_calls(monkeypatch, search, "_ever_shorter", [[[Move(1, 1)]], [[Move(2, 1)]]])
    search._displace(0, 0, [1, 2], 9, 0)
    assert calls == [(1, 7, 1), (2, 7, 1)]


def test_pod_that_waits_for_another_new_pod_needs_no_move():
    assert search_of([9], [1, 1], counted=[1], rules={0: (NEAR, 0)}).lower_bound() == 0


def test_noise_multiplies_the_relief(monkeypatch):
    search = search_of([10], [10, 9, 1], [-1, 0, 0])
    search._random = SimpleNamespace(lognormal=lambda **_: np.array([1, 5]))
    calls = record_calls(monkeypatch, room, "select_victims", [0] * 3)
    search._victim_sets(0, 0, 1)
    assert calls[0][-1].tolist() == [2, 1]
