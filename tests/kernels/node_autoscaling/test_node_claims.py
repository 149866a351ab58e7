"""Karpenter's scheduling kernels against the reference implementation."""

from dataclasses import replace

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from k8slab.kernels.node_autoscaling import node_claims
from k8slab.kernels.node_autoscaling.node_claims import lower_starts
from k8slab.kernels.node_autoscaling.node_claims_columns import ClaimNodes, ClaimPods, LaunchOptions
from tests.reference.naive_karpenter import MOVING, Problem, can_hold, simulate_scheduling
from tests.support.simulation.refit_cases import fits as has_room_for
from tests.support.simulation.refit_cases import refit_cases
from tests.support.strategies import examples

FAILED = {"STUCK": node_claims.UNSCHEDULABLE, "MANY": node_claims.CLAIM_LIMIT, "UPCOMING": node_claims.UPCOMING}


@st.composite
def problems(draw, most_pods=9, least_options=0):
    """Draw small amounts, so that capacity is often borderline. Any list may be empty."""
    resources = draw(st.integers(1, 2))
    amounts = st.lists(st.integers(0, 4), min_size=resources, max_size=resources)
    classes = draw(st.integers(1, 4))
    nodes, options, pools = draw(st.integers(0, 4)), draw(st.integers(least_options, 5)), draw(st.integers(1, 2))
    pods = draw(st.integers(0, most_pods))

    def some(item, count):
        return draw(st.lists(item, min_size=count, max_size=count))

    yes = st.sampled_from([True, True, True, False])
    roomy = st.lists(st.integers(-1, 9), min_size=resources, max_size=resources)
    return Problem(
        pod_role=some(st.integers(0, 2), pods),
        pod_class=some(st.integers(0, classes - 1), pods),
        request=some(amounts, classes),
        allowed=[some(yes, nodes) for _ in range(classes)],
        free=some(roomy, nodes),
        is_open=some(yes, nodes),
        ready=draw(st.integers(0, nodes)),
        on_option=[some(yes, options) for _ in range(classes)],
        allocatable=some(roomy, options),
        capacity=some(amounts, options),
        pool=some(st.integers(0, pools - 1), options),
        remaining=some(st.lists(st.integers(-1, 20), min_size=resources, max_size=resources), pools),
        family=some(st.integers(-1, 2), options),
        min_families=some(st.sampled_from([0, 0, 1, 2, 3]), pools),
    )


def arrays(problem, price=None):
    resources, classes = len(problem.request[0]), len(problem.request)

    def whole(rows, *shape):
        return np.array(rows, dtype=np.int64).reshape(shape)

    allowed = np.array(problem.allowed, dtype=np.bool_).reshape(classes, len(problem.free))
    count, options = len(problem.free), len(problem.allocatable)
    pods = ClaimPods(
        np.array(problem.pod_role, dtype=np.int8),
        np.array(problem.pod_class, dtype=np.int32),
        whole(problem.request, classes, resources),
        np.arange(len(problem.pod_class)),
    )
    nodes = ClaimNodes(
        np.arange(count),
        problem.ready,
        np.arange(count - problem.ready),
        np.array(problem.is_open, dtype=np.bool_),
        whole(problem.free, count, resources),
        np.ascontiguousarray(allowed[:, : problem.ready]),
        np.ascontiguousarray(allowed[:, problem.ready :]),
        np.zeros(classes, dtype=np.int64),
    )
    choice = LaunchOptions(
        np.array(problem.on_option, dtype=np.bool_).reshape(classes, options),
        whole(problem.allocatable, options, resources),
        whole(problem.capacity, options, resources),
        whole(problem.pool, options),
        np.array(price if price is not None else [0.0] * options, dtype=np.float64),
        whole(problem.remaining, len(problem.remaining), resources),
        whole(problem.family, 1, options),
        whole(problem.min_families, len(problem.remaining), 1),
    )
    return pods, nodes, choice


@pytest.mark.long
@settings(max_examples=examples(200), deadline=None)
@given(problems(), st.booleans(), st.integers(1, 9), st.booleans())
def test_schedule_matches_reference(problem, strict, most, with_starts):
    pods, given_ = len(problem.pod_class), arrays(problem)
    if with_starts:
        node_claims.advance_starts(*map(tuple, given_[:2]))
    target = np.full(pods, -1, dtype=np.int64)
    left = np.zeros((most + 1, len(problem.allocatable)), dtype=np.bool_)
    used, count = np.zeros((most + 1, len(problem.request[0])), dtype=np.int64), np.zeros(most + 1, dtype=np.int64)
    found = node_claims.schedule(np.arange(pods), strict, *given_, most, target, left, used, count)
    expected = simulate_scheduling(problem, range(pods), strict=strict, max_claims=most)
    if isinstance(expected, str):
        assert found == FAILED[expected]
        return
    where, opened = expected
    assert found == len(opened)
    for number, claim in enumerate(opened):
        assert np.flatnonzero(left[number]).tolist() == claim.options
        assert np.flatnonzero(target == len(problem.free) + number).tolist() == claim.pods
        # Every option of a claim must fit all of the claim's pods.
        assert all(can_hold(problem, g, claim.pods[: n + 1]) for g in claim.options for n in range(len(claim.pods)))
    assert {pod: int(node) for pod, node in enumerate(target) if 0 <= node < len(problem.free)} == where
    assert given_[1].free.tolist() == problem.free


@pytest.mark.long
@settings(max_examples=examples(200), deadline=None)
@given(problems(least_options=1), st.data())
def test_find_consolidatable_matches_reference(problem, data):
    pods, options = len(problem.pod_class), len(problem.allocatable)
    nodes = data.draw(st.permutations(range(problem.ready))) if problem.ready else []
    home = data.draw(st.lists(st.integers(-1, max(len(nodes) - 1, -1)), min_size=pods, max_size=pods))
    price = data.draw(st.lists(st.integers(0, 9), min_size=len(nodes), max_size=len(nodes)))
    option = data.draw(st.lists(st.integers(0, options - 1), min_size=len(nodes), max_size=len(nodes)))
    option_price = data.draw(st.lists(st.integers(0, 9), min_size=options, max_size=options))
    problem.pod_role = [MOVING if n >= 0 else duty % 2 for n, duty in zip(home, problem.pod_role, strict=True)]
    expected, outcomes = None, []
    for n, node in enumerate(nodes):
        queue = [pod for pod in range(pods) if home[pod] in (-1, n)]
        answer = simulate_scheduling(
            release_pool_limit(problem, option[n]), queue, closed=(node,), strict=True, max_claims=1
        )
        if isinstance(answer, str):
            outcomes.append(
                {
                    "STUCK": node_claims.NO_CAPACITY,
                    "MANY": node_claims.MULTIPLE_CLAIMS,
                    "UPCOMING": node_claims.NEEDS_UPCOMING,
                }[answer]
            )
            continue
        cheaper = not answer[1] or any(option_price[g] < price[n] for g in answer[1][0].options)
        outcomes.append(
            (node_claims.REPLACE if answer[1] else node_claims.DELETE) if cheaper else node_claims.TOO_EXPENSIVE
        )
        if cheaper:
            expected = answer
            break
    given_ = arrays(problem, option_price)
    if data.draw(st.booleans()):
        node_claims.advance_starts(*map(tuple, given_[:2]))
    outcome = np.zeros(len(nodes), dtype=np.int8)
    target, left = np.full(pods, -1, dtype=np.int64), np.zeros((2, options), dtype=np.bool_)
    by_node = [[pod for pod in range(pods) if home[pod] == n] for n in range(len(nodes))]
    head = np.cumsum([0, *map(len, by_node)])
    base = np.array([pod for pod in range(pods) if home[pod] < 0], dtype=np.int64)
    arguments = (
        0,
        np.array(nodes, dtype=np.int64),
        np.array(price, dtype=np.float64),
        np.array(option, dtype=np.int64),
        head,
        np.array([pod for mine in by_node for pod in data.draw(st.permutations(mine))], dtype=np.int64),
        base,
        *given_,
        outcome,
        target,
        left,
        np.full((len(given_[1].start), data.draw(st.integers(0, 4))), -1),
    )
    for _ in range(data.draw(st.integers(1, 3))):  # A later call starts with the lists of the earlier ones.
        found = node_claims.find_consolidatable(*arguments)
    assert outcome[: len(outcomes)].tolist() == outcomes
    assert (outcome[len(outcomes) :] == node_claims.UNTRIED).all()
    assert found == (len(nodes) if expected is None else len(outcomes) - 1)
    assert given_[1].free.tolist() == problem.free
    if expected is not None:
        where, opened = expected
        assert all(target[pod] == node for pod, node in where.items())
        assert not opened or np.flatnonzero(left[0]).tolist() == opened[0].options


def release_pool_limit(problem, option):
    """Return the problem with one node of this option credited to its pool's limits."""
    remaining = [list(row) for row in problem.remaining]
    pool = problem.pool[option]
    remaining[pool] = [left + size for left, size in zip(remaining[pool], problem.capacity[option], strict=True)]
    return replace(problem, remaining=remaining)


def test_reference_narrows_claim_options_as_pods_are_added():
    """Pods of 3, 3 and 2 on options of 4 and 8: the first opens a claim, the second narrows it, the third fits."""
    problem = Problem(
        pod_role=[0, 0, 0],
        pod_class=[0, 0, 1],
        request=[[3], [2]],
        allowed=[[], []],
        free=[],
        is_open=[],
        ready=0,
        on_option=[[True, True], [True, True]],
        allocatable=[[4], [8]],
        capacity=[[4], [8]],
        pool=[0, 0],
        remaining=[[100]],
    )
    where, opened = simulate_scheduling(problem, range(3))
    assert where == {}
    assert [(claim.options, claim.pods) for claim in opened] == [([1], [0, 1, 2])]
    problem.remaining = [[7]]
    assert simulate_scheduling(problem, range(3), max_claims=5)[1][0].options == [0]


@pytest.mark.long
@settings(max_examples=examples(40), deadline=None)
@given(problems(), st.booleans(), st.randoms(use_true_random=False))
def test_schedule_without_nodes_matches_reference_and_opens_them_again(problem, strict, random):
    closed = random.sample(range(problem.ready), random.randint(0, problem.ready))
    pods, nodes, options = arrays(problem)
    queue = np.arange(len(problem.pod_class))
    option_of = [random.randrange(-1, len(problem.pool)) for _ in problem.free]
    found, target, left = node_claims.schedule_without(
        np.array(closed, dtype=np.int64),
        queue,
        strict,
        *map(tuple, (pods, nodes, options)),
        2,
        np.array(option_of, dtype=np.int32),
        options.capacity,
    )
    assert nodes.is_open.tolist() == list(problem.is_open)
    without = replace(problem, is_open=[is_open and node not in closed for node, is_open in enumerate(problem.is_open)])
    for node in closed:
        if option_of[node] >= 0:
            without = release_pool_limit(without, option_of[node])
    expected = simulate_scheduling(without, queue.tolist(), strict=strict, max_claims=2)
    if isinstance(expected, str):
        assert found == FAILED[expected]
        return
    where, opened = expected
    assert [np.flatnonzero(kept).tolist() for kept in left[:found]] == [claim.options for claim in opened]
    assert {pod: int(node) for pod, node in enumerate(target) if 0 <= node < len(problem.free)} == where


@pytest.mark.long
@given(refit_cases(), st.randoms(use_true_random=False))
def test_lower_starts_moves_to_first_node_with_free_capacity(case, random):
    request, free, *_ = case
    place = random.sample(range(len(free)), len(free))
    rows, before = place[: random.randint(0, len(free))], [random.randint(0, len(free)) for _ in request]
    start = np.array(before, dtype=np.int64)
    for row in rows:
        lower_starts(place[row], np.array(free[row]), np.array(request, dtype=np.int64).reshape(-1, 3), start)
    with_room = [[place[row] for row in rows if has_room_for(want, free[row])] for want in request]
    assert start.tolist() == [min([old, *new]) for old, new in zip(before, with_room, strict=True)]
