"""The kernels for Karpenter's candidates and simulation inputs, against NumPy references on random clusters."""

from types import SimpleNamespace

import numpy as np
import pytest

from k8slab.application.node_autoscaling import running_pods
from k8slab.domain.cluster.columns import NEVER
from k8slab.kernels.node_autoscaling import disruption, node_claims, node_claims_inputs

NODES, PODS, EVENTS, OPTIONS, POOLS, RESOURCES = 9, 30, 8, 4, 2, 3


@pytest.fixture(params=range(12))
def random(request):
    return np.random.default_rng(request.param)


@pytest.fixture
def cluster(random):
    """Random pods, nodes and events. `changed` holds the node of each event, or -1."""
    pod_node = random.integers(-1, NODES, PODS).astype(np.int32)
    first, after = np.full(NODES, -1), np.full(PODS, -1)
    for pod in np.flatnonzero(pod_node >= 0)[::-1]:
        after[pod], first[pod_node[pod]] = first[pod_node[pod]], pod
    event_pod = random.integers(0, PODS, EVENTS)
    event_node = np.where(random.random(EVENTS) < 0.5, -1, random.integers(0, NODES, EVENTS))
    status = random.choice(np.array([0, 0, 0, 1, 2], dtype=np.int8), PODS)
    terminating = random.choice(np.array([0, 0, 1, 2], dtype=np.int8), PODS)
    later = random.random(PODS) < 0.5
    return SimpleNamespace(
        pod_node=pod_node,
        status=status,
        terminating=terminating,
        pods=(first, after, status, terminating, later),
        moves=(status == running_pods.MOVES) & ((terminating == 0) | later),
        events=(event_pod, event_node),
        changed=np.where(event_node < 0, pod_node[event_pod], event_node),
        alive=random.random(NODES) < 0.8,
        marked=random.random(NODES) < 0.3,
        node_state=random.integers(0, 3, NODES).astype(np.int8),
    )


def test_constants_equal_those_of_the_other_layers():
    assert (disruption.MOVES, disruption.STAYS, disruption.NEVER) == (running_pods.MOVES, running_pods.STAYS, NEVER)


def test_reschedulable_pods_are_grouped_by_node(cluster, random):
    nodes = random.permutation(NODES)[:5]
    rows, node_index = disruption.reschedulable_pods(nodes, *cluster.pods)
    expected = np.nonzero((cluster.pod_node == nodes[:, None]) & cluster.moves)
    assert [node_index.tolist(), rows.tolist()] == [column.tolist() for column in expected]


def test_costs_change_only_on_the_nodes_of_events(cluster, random):
    blockers, pod_cost = random.random(PODS) < 0.1, random.integers(-4, 9, PODS) / 4
    before = np.full(NODES, 77), np.full(NODES, 77.0), np.full(NODES, 77.0), random.random(NODES) < 0.5
    totals = [column.copy() for column in before]
    disruption.update_node_costs(*cluster.events, cluster.pod_node, *cluster.pods, blockers, pod_cost, *totals)
    on_node = cluster.pod_node == np.arange(NODES)[:, None]
    blocks = ((cluster.status > running_pods.STAYS) | blockers) & (cluster.terminating == 0)
    moving = on_node & cluster.moves
    expected = moving.sum(axis=1), moving @ np.maximum(pod_cost, 0), on_node @ pod_cost, on_node @ blocks
    for found, new, old in zip(totals, expected, before, strict=True):
        assert found.tolist() == np.where(np.isin(np.arange(NODES), cluster.changed), new, old).tolist()


def test_last_event_of_a_node_ignores_other_types_and_pods_that_stay(cluster, random):
    event_type, counts = random.integers(0, 3, EVENTS).astype(np.int8), np.array([True, False, True])
    at_ns, last_ns = np.sort(random.integers(0, 50, EVENTS)), random.integers(0, 20, NODES)
    expected = last_ns.copy()
    counted = counts[event_type] & (cluster.changed >= 0) & (cluster.status[cluster.events[0]] != running_pods.STAYS)
    np.maximum.at(expected, cluster.changed[counted], at_ns[counted])
    disruption.record_pod_events(event_type, *cluster.events, at_ns, counts, cluster.pod_node, cluster.status, last_ns)
    assert last_ns.tolist() == expected.tolist()


def test_nodes_settle_after_their_delay_and_their_nomination(cluster, random):
    nodes, now_ns = random.permutation(NODES)[:8], int(random.integers(2, 6))
    pool, delay_ns = random.integers(-1, 3, NODES), np.array([0, 2, NEVER])
    last_ns, nominated_ns = random.integers(-2, 5, NODES), random.integers(0, 6, NODES)
    due, next_ns = disruption.settled_nodes(
        nodes, cluster.alive, cluster.marked, pool, delay_ns, last_ns, nominated_ns, now_ns
    )
    nodes = nodes[(cluster.alive & ~cluster.marked & np.isin(pool, (0, 1)))[nodes]]
    later_ns = np.maximum(last_ns[nodes] + delay_ns[pool[nodes]], nominated_ns[nodes])
    assert due.tolist() == nodes[later_ns <= now_ns].tolist()
    assert next_ns == later_ns[later_ns > now_ns].min(initial=NEVER)


def test_pools_count_live_and_disrupted_nodes(cluster, random):
    pool, is_unready = random.integers(-1, POOLS, NODES), np.array([False, True, False])
    counts = disruption.count_by_pool(pool, cluster.alive, cluster.marked, cluster.node_state, is_unready, POOLS)
    members = (pool == np.arange(POOLS)[:, None]) & cluster.alive
    disrupted = members & (cluster.marked | (cluster.node_state == 1))
    assert counts.tolist() == [members.sum(axis=1).tolist(), disrupted.sum(axis=1).tolist()]


def test_listed_nodes_that_gain_room_lower_the_starts(cluster, random):
    existing, upcoming = random.permutation(NODES)[:7], random.integers(0, OPTIONS, 2)
    allocatable, requested = random.integers(4, 9, (RESOURCES, NODES)), random.integers(0, 5, (RESOURCES, NODES))
    available, request = random.integers(1, 9, (OPTIONS, RESOURCES)), random.integers(0, 5, (4, RESOURCES))
    was_open, free = random.random(NODES) < 0.7, random.integers(4, 12, (NODES + 2, RESOURCES))
    start, room = np.full(4, len(existing)), (allocatable - requested).T[existing]
    expected = (cluster.alive & (cluster.node_state == 0) & ~cluster.marked)[existing]
    has_gained = expected & (~was_open[existing] | (room > free[existing]).any(axis=1))
    nodes = existing, cluster.alive, cluster.node_state, 0, cluster.marked, allocatable, requested
    rows, is_open = node_claims_inputs.list_nodes(*nodes, upcoming, available, request, was_open, free, start)
    assert rows.tolist() == [*existing, NODES, NODES + 1]
    assert is_open.tolist() == [*expected, True, True]
    assert was_open[existing].tolist() == expected.tolist()
    assert free[rows[is_open]].tolist() == room[expected].tolist() + available[upcoming].tolist()
    fits = (request[:, None] <= room).all(axis=2) & has_gained
    assert start.tolist() == np.where(fits, np.arange(len(existing)), len(existing)).min(axis=1).tolist()


def test_limits_count_upcoming_and_unmarked_nodes_unless_released(cluster, random):
    limits, taken = random.integers(0, 50, (POOLS, RESOURCES)), random.integers(0, 5, (OPTIONS, RESOURCES))
    option_of, pool = random.integers(-1, OPTIONS, NODES).astype(np.int32), random.integers(0, POOLS, OPTIONS)
    upcoming, counted = random.integers(0, 3, OPTIONS), cluster.alive & ~cluster.marked

    def expected(nodes):
        sizes = np.bincount(option_of[nodes] + 1, minlength=OPTIONS + 1)[1:] + upcoming
        return (limits - ((pool == np.arange(POOLS)[:, None]) * sizes) @ taken).tolist()

    left = node_claims_inputs.remaining_limits(limits, option_of, cluster.alive, cluster.marked, upcoming, pool, taken)
    rows = random.permutation(np.flatnonzero(counted))
    released = node_claims.released_limits(left, np.arange(len(rows[:2])), rows, option_of, pool, taken)
    assert left.tolist() == expected(rows)
    assert released.tolist() == expected(rows[2:])
