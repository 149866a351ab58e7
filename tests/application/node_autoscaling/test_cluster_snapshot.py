"""cluster-autoscaler's snapshot: kernels match the scalar rules, and incremental updates match a rebuild."""

from itertools import pairwise
from typing import Any

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from k8slab.kernels.node_autoscaling.cluster_snapshot import (
    ABSENT,
    CORDONED,
    MOVES,
    SCHEDULABLE,
    STAYS,
    UNREADY,
    PodsByNodeIndex,
    SnapshotArrays,
    apply_pod_events,
    count_pods_to_evict,
    list_pods_to_evict,
    pods_on,
    refresh_nodes,
    simulate_drains,
    simulate_first_fit,
    update_conditions,
)
from tests.support.simulation.refit_cases import fits, refit_cases

BOUND, UNBOUND, OTHER = 0, 1, 2


def first_fitting_node(c, request, allowed, free, takes):
    found = [n for n, has in enumerate(free) if takes[n] and allowed[c][n] and fits(request[c], has)]
    return found[0] if found else -1


def subtract(has, want):
    return [h - w for h, w in zip(has, want, strict=True)]


def snapshot_of(request, allowed, free, is_open):
    kinds, nodes = len(request), len(free)
    # The mask has spare columns for nodes added later.
    wide = np.zeros((kinds, nodes + 2), dtype=np.bool_)
    wide[:, :nodes] = np.array(allowed, dtype=np.bool_).reshape(kinds, nodes)
    return SnapshotArrays(
        np.array(free, dtype=np.int64).reshape(nodes, 3),
        np.array(is_open, dtype=np.bool_),
        wide,
        np.array(request, dtype=np.int64).reshape(-1, 3),
        np.zeros(kinds, dtype=np.int64),
        np.full(nodes, -1),
        np.zeros(nodes, dtype=np.bool_),
    )


def naive_first_fit(classes, request, allowed, free, is_open, coming, on_template, rooms):
    free = [list(has) for has in free] + [list(rooms[group]) for group in coming]
    allowed = [[*nodes, *(mine[group] for group in coming)] for nodes, mine in zip(allowed, on_template, strict=True)]
    takes, found = [*is_open, *([True] * len(coming))], []
    for c in classes:
        node = first_fitting_node(c, request, allowed, free, takes)
        found.append(node)
        if node >= 0:
            free[node] = subtract(free[node], request[c])
    return found


def naive_drains(nodes, tried, where, moves, classes, request, allowed, free, takes, budget_of, left, exempt):
    """Return which nodes can be drained in turn. Moved pods stay moved, behind the pods already on their target.

    `left` is the number of disruptions that each budget allows. An `exempt` pod uses one, but does not need it.
    """
    left = list(left)
    free, takes, where, order, goes = [list(has) for has in free], list(takes), list(where), list(range(len(where))), []
    for node, may in zip(nodes, tried, strict=True):
        before, came, mine = [list(has) for has in free], [], [p for p in order if where[p] == node and moves[p]]
        others = [there and n != node for n, there in enumerate(takes)]
        may = may and all(left[budget_of[pod]] > 0 or exempt[pod] for pod in mine)
        for pod in mine if may else []:
            there = first_fitting_node(classes[pod], request, allowed, free, others)
            if there < 0:
                break
            came.append((pod, there))
            free[there] = subtract(free[there], request[classes[pod]])
        goes.append(may and len(came) == len(mine))
        if not goes[-1]:
            free = before
            continue
        takes[node] = False
        for pod, there in came:
            left[budget_of[pod]] -= 1
            where[pod] = there
            order.remove(pod)
            order.append(pod)
    return goes


@st.composite
def reservations(draw, request, free):
    """Draw (class, node) reservations, and the free capacity that remains after them."""
    one = st.tuples(st.integers(0, max(0, len(request) - 1)), st.integers(0, max(0, len(free) - 1)))
    kept = draw(st.lists(one, max_size=3)) if request and free else []
    left = [list(has) for has in free]
    for c, node in kept:
        left[node] = subtract(left[node], request[c])
    return np.array(kept, dtype=np.int64).reshape(-1, 2).T.copy(), left


@pytest.mark.long
@pytest.mark.compiled
@given(refit_cases(), st.lists(st.integers(0, 1), max_size=3), st.data())
def test_first_fit_matches_reference_and_restores_snapshot(case, coming, data):
    request, free, allowed, classes, _, is_open = case
    yes = st.lists(st.booleans(), min_size=2, max_size=2)
    on_template = data.draw(st.lists(yes, min_size=len(request), max_size=len(request)))
    rooms = [[5, 5, 5], [9, 2, 9]]
    snapshot, found = snapshot_of(request, allowed, free, is_open), np.empty(len(classes), dtype=np.int64)
    kinds, groups = np.array(classes, dtype=np.int32), np.array(coming, dtype=np.int64)
    kept, left_free = data.draw(reservations(request, free))
    # The second pass uses the cached positions of full nodes.
    for _ in range(2):
        simulate_first_fit(kinds, kept, groups, np.array(on_template, dtype=np.bool_), np.array(rooms), snapshot, found)
        assert found.tolist() == naive_first_fit(
            classes, request, allowed, left_free, is_open, coming, on_template, rooms
        )
        assert snapshot.free.tolist() == free


@pytest.mark.long
@pytest.mark.compiled
@given(refit_cases(), st.randoms(use_true_random=False), st.data())
def test_sequential_drains_match_reference_and_restore_snapshot(case, random, data):
    request, free, allowed, classes, where, is_open = case
    nodes = data.draw(st.lists(st.integers(0, max(0, len(free) - 1)), unique=True)) if free else []
    # 0: movable, 1: removed with its node, 2: blocks removal.
    kind = random.choices([0, 1, 2], [6, 2, 1], k=len(classes))
    shut = [random.random() < 0.2 for _ in free]
    snapshot = snapshot_of(request, allowed, free, is_open)
    mine = [[p for p in range(len(classes)) if where[p] == node] for node in nodes]
    begins = np.cumsum([0, *map(len, mine)])
    rows = [p for pods in mine for p in pods]
    codes = np.array([classes[p] for p in rows], dtype=np.int32), np.array([kind[p] for p in rows], dtype=np.int8)
    tried, moves = [all(kind[p] < 2 for p in pods) for pods in mine], [one == 0 for one in kind]
    takes = [there and not closed for there, closed in zip(is_open, shut, strict=True)]
    # The last budget means "no budget".
    budget_of, left = [random.randrange(3) for _ in classes], [random.randrange(3), random.randrange(3), 99]
    guards = np.array([[budget_of[p] == b for pods in mine for p in pods] for b in (0, 1)], dtype=np.bool_)
    exempt = [random.random() < 0.2 for _ in classes]
    kept, left_free = data.draw(reservations(request, free))
    for _ in range(2):
        goes = np.empty(len(nodes), dtype=np.bool_)
        simulate_drains(
            np.array(nodes, dtype=np.int64),
            begins,
            *codes,
            np.flatnonzero(shut),
            kept,
            guards,
            np.array([exempt[p] for p in rows], dtype=np.bool_),
            np.array(left[:2]),
            snapshot,
            goes,
        )
        assert goes.tolist() == naive_drains(
            nodes, tried, where, moves, classes, request, allowed, left_free, takes, budget_of, left, exempt
        )
        assert snapshot.free.tolist() == free
        assert snapshot.is_open.tolist() == is_open
        assert (snapshot.position < 0).all()
        assert not snapshot.charged.any()


@pytest.mark.long
@given(refit_cases(), st.data())
def test_first_fit_cache_follows_node_changes(case, data):
    request, free, allowed, classes, _, is_open = case
    snapshot, found = snapshot_of(request, allowed, free, is_open), np.empty(len(classes), dtype=np.int64)
    kinds, nobody = np.array(classes, dtype=np.int32), np.zeros(0, dtype=np.int64)
    templates, rooms = np.zeros((len(request), 1), dtype=np.bool_), np.zeros((1, 3), dtype=np.int64)
    free, is_open = [list(has) for has in free], list(is_open)
    for _ in range(3):
        simulate_first_fit(kinds, nobody.reshape(2, 0), nobody, templates, rooms, snapshot, found)
        assert found.tolist() == naive_first_fit(
            classes, request, allowed, free, is_open, [], templates.tolist(), rooms
        )
        changed = data.draw(st.lists(st.integers(0, len(free) - 1), max_size=3)) if free else []
        for node in changed:
            free[node] = data.draw(st.lists(st.integers(-2, 9), min_size=3, max_size=3))
            is_open[node] = data.draw(st.booleans())
            snapshot.free[node] = free[node]
        refresh_nodes(
            np.array(changed, dtype=np.int64), np.where(is_open, SCHEDULABLE, CORDONED).astype(np.int8), snapshot
        )


@pytest.mark.long
@given(st.lists(st.tuples(st.integers(0, 4), st.integers(0, 2), st.integers(0, 2)), max_size=20))
def test_pods_by_node_index_keeps_binding_order(events: list[tuple[int, int, Any]]):
    on: dict[int, list[int]] = {0: [], 1: [], 2: []}
    record = []
    for pod, node, verb in events:
        bound = [n for n, pods in on.items() if pod in pods]
        if verb == BOUND and not bound:
            on[node].append(pod)
            record.append((verb, pod, node))
        elif verb == UNBOUND and bound:
            on[bound[0]].remove(pod)
            record.append((verb, pod, bound[0]))
        elif verb == OTHER:
            record.append((verb, pod, node))
    nodes, pods = np.full((2, 3), -1), np.full((3, 5), -1)
    request, free = np.arange(10).reshape(5, 2), np.full((3, 2), 50)
    holders = PodsByNodeIndex(*nodes, *pods)
    verbs, who, where = np.array(record, dtype=np.int64).reshape(-1, 3).T.copy()
    for part in (slice(0, 7), slice(7, None)):
        done = verbs[part].astype(np.int8), who[part], where[part]
        apply_pod_events(*done, BOUND, np.array([False, True, False]), request, holders, free)
    begins = np.empty(4, dtype=np.int64)
    found = pods_on(np.array([2, 0, 1]), holders, begins)
    assert [found[a:b].tolist() for a, b in pairwise(begins.tolist())] == [on[2], on[0], on[1]]
    assert free.tolist() == [(50 - request[on[node]].sum(axis=0)).tolist() for node in range(3)]


@given(st.lists(st.lists(st.tuples(st.integers(0, 3), st.booleans(), st.integers(0, 2)), max_size=5), max_size=4))
def test_incremental_node_counts_match_recount(rounds):
    group, by_state = np.array([0, 1, 1, -1], dtype=np.int32), np.array([SCHEDULABLE, UNREADY, CORDONED], dtype=np.int8)
    alive, state, condition = np.zeros(4, dtype=np.bool_), np.zeros(4, dtype=np.int8), np.zeros(4, dtype=np.int8)
    counts = np.zeros((2, 3), dtype=np.int64)
    for changes in rounds:
        for node, there, code in changes:
            alive[node], state[node] = there, code
        update_conditions(
            np.array([one[0] for one in changes], dtype=np.int64), alive, state, by_state, group, condition, counts
        )
        assert condition.tolist() == np.where(alive, by_state[state], ABSENT).tolist()
        assert counts.tolist() == [[sum(on & (group == g)) for g in (0, 1, -1)] for on in (alive, alive & (state == 1))]


# (node, bound rather than reserved, kind, terminating)
POD = st.tuples(st.integers(0, 3), st.booleans(), st.sampled_from([MOVES, STAYS, 2]), st.booleans())


@pytest.mark.long
@given(st.lists(POD, max_size=10), st.lists(st.integers(0, 3), unique=True))
def test_pods_to_evict_match_reference(pods, nodes):
    home, there, kind, leaving = np.array(pods, dtype=np.int64).reshape(-1, 4).T
    bound, coming, rows = np.flatnonzero(there), np.flatnonzero(there == 0), np.array(nodes, dtype=np.int64)
    holders = PodsByNodeIndex(*np.full((2, 4), -1), *np.full((3, len(pods)), -1))
    amounts = np.zeros((len(pods), 1), dtype=np.int64), holders, np.zeros((4, 1), dtype=np.int64)
    apply_pod_events(np.zeros(len(bound), dtype=np.int8), bound, home[bound], BOUND, np.array([False]), *amounts)
    known = holders, kind.astype(np.int8), leaving.astype(np.int8)
    staying = {n: [p for p in bound if home[p] == n and kind[p] != STAYS and not leaving[p]] for n in nodes}
    counts = np.empty((2, len(nodes)), dtype=np.int64)
    count_pods_to_evict(rows, *known, counts)
    assert counts.T.tolist() == [[len(staying[n]), sum(leaving[p] for p in bound if home[p] == n)] for n in nodes]

    mine = {n: staying[n] + [p for p in coming if home[p] == n and kind[p] != STAYS] for n in nodes}
    turn, ordered, begins = np.full(4, -1), np.empty_like(rows), np.empty(len(nodes) + 1, dtype=np.int64)
    found = list_pods_to_evict(rows, *known, coming, home[coming], turn, ordered, begins)
    assert ordered.tolist() == sorted(nodes, key=lambda n: bool(mine[n]))
    assert [found[a:b].tolist() for a, b in pairwise(begins)] == [mine[n] for n in ordered]
    assert (turn == -1).all()
