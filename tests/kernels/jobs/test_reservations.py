"""The reservation kernels agree with a table of the free resources at each second."""

import numpy as np
import pytest

from k8slab.kernels.jobs import reservations
from k8slab.kernels.jobs.capacity import NEVER, Domains, FreeCapacity, PodNeeds

NODES, HORIZON = 3, 40
NO_UNITS = np.zeros((2, 0), dtype=np.int64)


def random_case(seed):
    """Return the capacity, the needs, the events, and int64[HORIZON, NODES, 2]: what jobs other than 0 leave free."""
    random = np.random.default_rng(seed)
    resources = random.integers(4, 9, (NODES, 2))
    request = random.integers(1, 4, (12, 2))
    request[1] = request[0]
    free = np.tile(resources, (HORIZON, 1, 1))
    events = []
    for pod in range(2, 12):
        start = random.integers(0, 15)
        end = start + random.integers(1, 10)
        node = random.integers(NODES)
        job = pod % 5
        events += [(start, -1, job, pod, node), (end, 1, job, pod, node)]
        if job:
            free[start:end, node] -= request[pod]
    zeros = np.zeros(12, dtype=np.int64)
    allowed = np.ones((1, NODES), dtype=np.bool_)
    needs = PodNeeds(request, zeros, zeros, allowed, np.full(NODES, -1), zeros[:2].copy(), NO_UNITS)
    capacity = FreeCapacity(resources, np.zeros((NODES, 0), dtype=np.int64), resources.sum(axis=0))
    return capacity, needs, np.array(sorted(events, key=lambda event: (event[0], -event[1]))), free


@pytest.mark.parametrize("seed", range(30))
def test_kernels_match_the_table(seed):
    capacity, needs, events, free = random_case(seed)
    domains = Domains(np.arange(NODES), np.array([0, NODES]))
    for length in (1, 4, 9):
        lowest = np.array([free[start : start + length].min(axis=0) for start in range(30)])
        assert (reservations.free_during(capacity, needs, events, 0, 5, 5 + length).resources == lowest[5]).all()
        room = (np.maximum(lowest, 0) // needs.request[0]).min(axis=2)
        start = 5 + np.argmax(room[5:].sum(axis=1) >= 2)
        arguments = (capacity, needs, events, 0, np.arange(2), domains, 5)
        assert reservations.earliest_start(*arguments, start, length) == NEVER
        assert reservations.earliest_start(*arguments, start + 1, length) == start
        assert (np.bincount(needs.trial_node, minlength=NODES) <= room[start]).all()
    others = events[events[:, reservations.JOB] != 0]
    assert reservations.is_overbooked(capacity, needs, others, 0) == (free < 0).any()


@pytest.mark.parametrize("seed", range(10))
def test_table_of_running_pods_and_reservations_matches_a_sorted_list(seed):
    random = np.random.default_rng(seed)
    capacity, needs, _, _ = random_case(seed)
    capacity = capacity._replace(gpus=np.full((NODES, 2), 9))
    pods, nodes, units = np.arange(12), random.integers(NODES, size=12), random.integers(3, size=(12, 2))
    jobs, end_ns = np.arange(7) % 3, random.integers(-1, 5, 7)
    expected = capacity.resources.copy()
    stays = np.flatnonzero(end_ns >= 0)
    np.subtract.at(expected, nodes[stays], needs.request[stays])
    returns = np.zeros((7, reservations.UNITS + 2), dtype=np.int64)
    count = reservations.charge_until(capacity, needs, pods[:7], nodes[:7], units[:7], jobs, end_ns, returns)
    assert (capacity.resources == expected).all()
    assert capacity.gpus.sum() == 9 * NODES * 2 - units[stays].sum()

    spans = np.array([(3, random.integers(3), 3, 2), (4, 3, random.integers(4, 6), 3)])
    table = reservations.with_reservations(returns[:count], 1, spans, pods[7:], nodes[7:], units[7:])
    events = [(end_ns[pod], 1, jobs[pod], pod) for pod in stays if jobs[pod] != 1]
    for pod, (job, start, end, _) in enumerate(spans.repeat(spans[:, 3], axis=0), start=7):
        events += [(start, -1, job, pod), (end, 1, job, pod)]
    assert sorted(table.tolist()) == sorted([*event, nodes[event[3]], *units[event[3]]] for event in events)
    order = [(time, -sign) for time, sign in table[:, :2].tolist()]
    assert order == sorted(order)


def test_reservation_on_a_node_that_is_not_allowed_is_overbooked_until_it_has_begun():
    capacity, needs, _, _ = random_case(0)
    needs.allowed[0, 1] = False
    events = np.array([(5, -1, 1, 2, 1), (9, 1, 1, 2, 1)])
    assert [reservations.is_overbooked(capacity, needs, events, now) for now in (5, 6)] == [True, False]
