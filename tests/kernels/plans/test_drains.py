"""Worked examples of the estimate of a drain, and of the changes that a walk makes to one."""

import numpy as np
import pytest

from k8slab.kernels.plans import drains as kernels
from k8slab.kernels.plans.drains import Drain, Orders, Scoring
from k8slab.kernels.plans.packing import EFFORT
from tests.support.scheduling.packings import interpret, ints, mask, packing_of, problem_of, record_calls


@pytest.fixture(autouse=True)
def draws(monkeypatch):
    return interpret(monkeypatch)


def scoring_of(problem, **fields):
    """Return scores without weights, for one workload in one zone."""
    nodes, pods = len(problem.room), len(problem.order)
    scoring = Scoring(
        weights=np.zeros(5),
        resources=ints(0, len(problem.resources) - 1),
        capacity=np.full((nodes, 2), 16.0),
        headroom=np.zeros((nodes, 2), dtype=np.int64),
        zone_of=np.zeros(nodes, dtype=np.int64),
        has_zone=np.ones(nodes, dtype=np.bool_),
        max_skew=ints(*[(3, 5)] * len(problem.model.request)),
        workload_of=np.zeros(pods, dtype=np.int64),
        workload_start=ints(0, pods),
        replicas=np.arange(pods),
        on_node=np.zeros(nodes, dtype=np.int64),
        in_zone=ints(0, 0),
        seen_zones=mask("11"),
        feasible=np.arange(nodes),
        crowding=np.zeros(nodes),
    )
    return scoring._replace(**fields)


def orders_of(pods, node_start=(), **fields):
    count = len(pods[0])
    orders = Orders(
        pods=ints(*pods),
        node_start=ints(*node_start),
        seeds=np.arange(len(pods), dtype=np.uint64),
        first_row=10,
        counts=np.full(count + 1, len(pods)),
        is_simultaneous=np.zeros(len(pods), dtype=np.bool_),
        rank_of=np.zeros(count, dtype=np.int64),
        wait_of=np.zeros(count, dtype=np.int64),
        budget_of=np.full(count, -1),
        allowed=ints(),
    )
    return orders._replace(**fields)


def drain_of(sequence, size, pods=0, blame=None):
    return Drain(ints(*sequence), ints(size), np.array(blame or [0] * len(sequence), dtype=float), ints(*[0] * pods))


def idle_packing():
    return packing_of(problem_of([1], [1]))


@pytest.mark.parametrize(
    ("strategy", "expected"),
    [
        (kernels.LEAST_ALLOCATED, (62 + 12) // 2),
        (kernels.MOST_ALLOCATED, (37 + 87) // 2),
        (kernels.BALANCE, 75),
        (kernels.BALANCE_IMPROVEMENT, (50 + 75 - 87) // 2),
    ],
)
def test_resource_scores_are_those_of_kube_scheduler(strategy, expected):
    # The usage rises from 2/8 and 8/16 to 3/8 and 14/16.
    problem = problem_of([(6, 8)], [(1, 6)])
    scoring = scoring_of(problem, capacity=np.array([[8.0, 16.0]]), weights=3.0 * (np.arange(5) == strategy))
    assert kernels._resource_score(problem.model, packing_of(problem), scoring, 0, 0) == 3 * expected


@pytest.mark.parametrize(("wanted", "expected"), [(0, 100 + 100), (16, 10 * 100 + 100)])
def test_scores_of_an_empty_and_a_full_node(wanted, expected):
    problem = problem_of([(16, 16)], [(wanted, wanted)])
    scoring = scoring_of(problem, weights=np.array([1.0, 10, 1, 0, 0]))
    assert kernels._resource_score(problem.model, packing_of(problem), scoring, 0, 0) == expected


@pytest.mark.parametrize(("draw", "expected"), [(0.33, 0), (0.34, 1), (0.67, 2)])
def test_spread_score_counts_replicas_by_node_and_zone(draw, expected, monkeypatch):
    problem = problem_of([9] * 3, [1])
    fields = {"zone_of": ints(0, 0, 1), "on_node": ints(20, 0, 9), "in_zone": ints(20, 9)}
    scoring = scoring_of(problem, weights=np.array([0, 0, 0, 0, 2.0]), **fields)
    # The spread scores are 50, 98 and 100. These resource scores make all totals equal.
    record_calls(monkeypatch, kernels, "_resource_score", [2 * 50, 2 * 2, 0])
    assert kernels._best(problem.model, packing_of(problem), scoring, 0, 3, draw) == expected
    # Each is 6 more than the rounded sum of ln 5 for each replica on the node and ln 4 for each in the zone.
    assert scoring.crowding.tolist() == [66, 34, 33]


@pytest.mark.parametrize(
    ("max_skew", "has_zone", "crowding"),
    [
        ((0, 0), "111", [0, 0, 0]),
        ((1, 0), "111", [32, 0, 14]),
        ((0, 2), "111", [29, 29, 13]),
        ((3, 5), "110", [66, 34, 16]),
    ],
)
def test_spread_score_counts_only_the_constraints_of_the_pod_and_the_keys_of_the_node(max_skew, has_zone, crowding):
    problem = problem_of([9] * 3, [1])
    fields = {"zone_of": ints(0, 0, 1), "on_node": ints(20, 0, 9), "in_zone": ints(20, 9), "has_zone": mask(has_zone)}
    scoring = scoring_of(problem, weights=np.array([0, 0, 0, 0, 2.0]), max_skew=ints(max_skew), **fields)
    assert kernels._best(problem.model, packing_of(problem), scoring, 0, 3, 0.0) == np.argmin(crowding)
    assert scoring.crowding.tolist() == crowding


@pytest.mark.parametrize(
    ("scores", "expected"), [([1, 2, 1], 1), ([2, 1, 1], 0), ([2, 2, 1], 1), ([5], 0), ([1, 2], 1)]
)
def test_only_the_highest_scores_tie(scores, expected, monkeypatch):
    problem = problem_of([9] * 3, [1])
    record_calls(monkeypatch, kernels, "_resource_score", scores)
    assert kernels._best(problem.model, packing_of(problem), scoring_of(problem), 0, len(scores), 0.9) == expected


def test_replicas_count_where_they_are_now():
    problem = problem_of([9] * 3, [1, 1, 1], [0, -1, 1])
    fields = {"workload_start": ints(0, 1, 5), "replicas": ints(2, 0, 1, ~2, ~0), "zone_of": ints(0, 0, 1)}
    scoring = scoring_of(problem, **fields)
    kernels._count_replicas(packing_of(problem), scoring, 1, 1)
    assert (scoring.on_node.tolist(), scoring.in_zone.tolist()) == ([2, 0, 1], [2, 1])


@pytest.mark.parametrize(("nodes", "expected"), [(200, range(200)), (201, [199, 200, *range(198)]), (3, range(3))])
def test_large_cluster_offers_200_nodes_from_a_start_that_rotates(nodes, expected):
    problem = problem_of([9] * nodes, [1])
    packing, scoring = packing_of(problem), scoring_of(problem)
    count = kernels._find_feasible(problem.model, packing, scoring, 0, 2)
    assert scoring.feasible[:count].tolist() == list(expected)
    assert packing.totals[EFFORT] == 3 * count


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({}, [0, 1, 2, 3]),
        ({"rank_of": ints(1, 0, 1, 0)}, [1, 3, 0, 2]),
        ({"wait_of": ints(1, 1, 0, 0), "rank_of": ints(0, 0, 3, 2)}, [3, 2, 1, 0]),
        ({"wait_of": ints(1, 1, 1, 1), "rank_of": ints(0, 1, 1, 1)}, [0, 3, 2, 1]),
        ({"budget_of": ints(0, 0, 0, -1), "allowed": ints(1)}, [0, 3, 1, 2]),
        ({"budget_of": ints(0, 0, 0, -1), "allowed": ints(2)}, [0, 1, 3, 2]),
        # The budget's pods come in rounds 3 and 6.
        ({"budget_of": ints(0, 0, -1, -1), "allowed": ints(1), "wait_of": ints(3, 3, 5, 7)}, [0, 2, 1, 3]),
        ({"budget_of": ints(0, 0, -1, -1), "allowed": ints(1), "wait_of": ints(0, 0, 2, 1)}, [0, 3, 1, 2]),
    ],
)
def test_pods_arrive_by_round_then_priority_then_workload(fields, expected):
    pods = np.arange(4)
    kernels._sort_by_arrival(orders_of([range(4)], **fields), ints(3, 2, 1, 0), pods)
    assert pods.tolist() == expected


@pytest.mark.parametrize(
    ("fields", "limit", "blame"),
    [
        ({}, np.inf, 2 + 2 + 3 + 2),
        ({"counts": ints(0, 0, 0, 1)}, np.inf, 2 + 2),
        ({}, 1, 2),
        ({}, 2, 2 + 2),
        ({}, 4, 2 + 2 + 3),
        ({"is_simultaneous": mask("01"), "rank_of": ints(0, 1, 1)}, np.inf, 2 + 2 + 2 + 2),
    ],
)
def test_blame_is_the_size_of_the_failing_pods_in_all_orders(fields, limit, blame):
    # Node 0 has room for one of the pods of node 1: the large one in the first order, and a small one in the second.
    problem = problem_of([3, 9], [3, 2, 2], [1, 1, 1])
    packing, scoring = packing_of(problem), scoring_of(problem)
    orders = orders_of([[0, 1, 2], [1, 0, 2]], [0, 0, 3], **fields)
    drain = drain_of([1, 0], 1, pods=3, blame=[7, 7])
    assert kernels.estimate(problem.model, packing, scoring, orders, drain, limit) == blame
    assert (drain.blame.tolist(), packing.node_of.tolist(), packing.is_open.all()) == ([0, blame], [1, 1, 1], True)
    assert (scoring.on_node.tolist(), scoring.in_zone.tolist()) == ([0, 0], [0, 0])


@pytest.mark.parametrize(
    ("wanted", "headroom", "fails"),
    [((2, 2), (6, 6), False), ((2, 2), (7, 6), True), ((2, 2), (6, 7), True), ((2, 0), (6, 9), False)],
)
def test_pod_fails_if_it_takes_the_headroom_of_a_resource_that_it_requests(wanted, headroom, fails):
    problem = problem_of([(8, 8), (8, 8)], [wanted], [1])
    scoring = scoring_of(problem, headroom=ints(headroom, (0, 0)))
    orders, drain = orders_of([[0]], [0, 0, 1]), drain_of([1, 0], 1, pods=1)
    assert (kernels.estimate(problem.model, packing_of(problem), scoring, orders, drain, np.inf) > 0) == fails


def test_estimate_spreads_replicas_and_draws_ties_by_seed_and_row(monkeypatch):
    problem = problem_of([9] * 4, [1, 1, 1], [0, 1, 1])
    packing, scoring = packing_of(problem), scoring_of(problem, weights=np.array([0, 0, 0, 0, 1.0]))
    ties = record_calls(monkeypatch, kernels, "draw01")
    moves = record_calls(monkeypatch, kernels, "move")
    orders = orders_of([[0, 1, 2]], [0, 1, 3, 3, 3])
    assert kernels.estimate(problem.model, packing, scoring, orders, drain_of([1, 0, 2, 3], 1, pods=3), np.inf) == 0
    assert ties == [(0, 10), (0, 11)]
    # Each pod leaves its node only in its turn.
    assert [call[2:] for call in moves[:6]] == [(1, 1), (2, 1), (1, -1), (1, 3), (2, -1), (2, 2)]
    # Each pod visits four nodes and scores three.
    assert packing.totals[EFFORT] == 2 * (4 + 2 * 3) + 4 + 2


@pytest.mark.parametrize(
    ("size", "numbers", "expected"),
    [
        (0, [], [0, 1, 2, 3, 4]),
        # Unguided, the choice passes to the second node below 1/2, and to the third below 1/3.
        (3, [0.3, 0, 0.49, 0.34, 0.5, 0.99], [0, 2, 1, 3, 4]),
        (3, [0.3, 0, 0.5, 0.33, 0.5, 0], [2, 0, 1, 3, 4]),
        (3, [0.3, 0, 0.5, 0.34, 0.49, 0.5, 0.49], [4, 1, 2, 3, 0]),
        (3, [0.3, 0, 0.5, 0.34, 0.49, 0.49, 0.5, 0.4], [1, 3, 2, 0, 4]),
        # Guided, the node with the blame is chosen, and moves only forward.
        (3, [0.29, 0, 0.99, 0.01, 0.5, 0.49], [1, 0, 2, 3, 4]),
        (3, [0.29, 0, 0.99, 0.01, 0.5, 0.99], [0, 1, 2, 3, 4]),
        (5, [0.3, 0, 0.9, 0.9, 0.9, 0.9, 0.4], [1, 2, 0, 3, 4]),
    ],
)
def test_change_moves_or_replaces_one_node(size, numbers, expected, draws):
    drain = drain_of(range(5), size, blame=[0, 5, 0, 0, 0])
    draws += [*numbers, 0.125]
    kernels._change(idle_packing(), drain)
    assert (drain.sequence.tolist(), draws) == (expected, [0.125])


@pytest.mark.parametrize(
    ("size", "floor", "nodes", "cost"),
    [
        (2, 2.5, [0, 1], 3),
        (2, 3, [3], 8),
        (2, 9, [1, 3], 10),
        (2, 1, [1], 2),
        (3, 2, [0, 1], 3),
        (1, 99, [0, 2, 3, 1], 15),
    ],
)
def test_resized_drain_costs_just_more_than_the_floor(size, floor, nodes, cost):
    drain = drain_of(range(4), size)
    assert kernels._resize(idle_packing(), drain, np.array([1.0, 2, 4, 8]), floor) == cost
    assert drain.sequence[: drain.size[0]].tolist() == nodes
    assert sorted(drain.sequence) == [0, 1, 2, 3]


def test_copy_has_the_nodes_and_the_blame():
    copy = drain_of([0, 1], 2)
    kernels._copy(drain_of([1, 0], 1, blame=[3, 4]), copy)
    assert (copy.sequence.tolist(), copy.size[0], copy.blame.tolist()) == ([1, 0], 1, [3, 4])


@pytest.mark.parametrize(
    ("blames", "limits", "end", "tried", "succeeds"),
    [
        ([10, 15, 14, 0], (0.5, 1), 99, [np.inf, 14, 14, 19.6], True),
        ([0.5, 0.5], (0.5, 1), 4, [np.inf, 0.7], False),
        ([], (0.5, 0.9), 4, [], False),
        ([], (2, 3), 4, [], False),
    ],
)
def test_walk_accepts_slightly_more_blame_until_none_is_left(blames, limits, end, tried, succeeds, monkeypatch):
    estimates = record_calls(monkeypatch, kernels, "estimate", blames)
    changes = record_calls(monkeypatch, kernels, "_change")
    drains = drain_of([0, 1], 1), drain_of([0, 1], 1)
    blame = kernels.walk_to_drain(None, idle_packing(), None, None, drains, np.ones(2), limits, end, np.nan)
    assert (blame == 0) == succeeds
    assert [call[-1] for call in estimates] == pytest.approx(tried)
    assert len(changes) == max(len(tried), 2) - 1
