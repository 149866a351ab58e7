"""The capacity test of gangs agrees with an exhaustive search."""

from itertools import product

import numpy as np
import pytest

from k8slab.kernels.jobs import capacity

NODES = 4


def fits_somehow(free, requests, allowed, needed):
    for nodes in product(range(-1, NODES), repeat=len(requests)):
        placed = [(pod, node) for pod, node in enumerate(nodes) if node >= 0]
        left = free.copy()
        for pod, node in placed:
            left[node] -= requests[pod]
        if len(placed) >= needed and (left >= 0).all() and all(allowed[node] for _, node in placed):
            return True
    return False


@pytest.mark.parametrize("seed", range(40))
def test_shadow_time_is_the_first_time_at_which_any_packing_exists(seed):
    rng = np.random.default_rng(seed)
    shape, count = rng.integers(2, 5, 2), int(rng.integers(1, 4))
    gang = np.array([shape] * (count - 1) + [shape - rng.integers(0, 2, 2)])
    needed, allowed = int(rng.integers(1, count + 1)), rng.random(NODES) < 0.8
    held, node, end_ns = rng.integers(0, 3, (6, 2)), rng.integers(0, NODES, 6), np.sort(rng.integers(1, 5, 6))
    free = rng.integers(0, 4, (NODES, 2))

    expected = capacity.NEVER
    for time_ns in sorted(set(end_ns), reverse=True):
        later = free.copy()
        np.add.at(later, node[end_ns <= time_ns], held[end_ns <= time_ns])
        expected = time_ns if fits_somehow(later, gang, allowed, needed) else expected

    def zeros(*size):
        return np.zeros(size, dtype=np.int64)

    needs = capacity.PodNeeds(
        np.concatenate([gang, held]),
        zeros(count + 6),
        zeros(count + 6),
        allowed[None],
        zeros(NODES),
        zeros(count),
        zeros(count, 0),
    )
    state = capacity.FreeCapacity(free.copy(), zeros(NODES, 0), free.sum(axis=0))
    pods, domains = np.arange(count), capacity.Domains(np.arange(NODES), np.array([0, NODES]))
    fits_now = capacity.first_domain(state, needs, pods, needed, domains, 0) == 0
    assert fits_now == fits_somehow(free, gang, allowed, needed)
    assert (state.resources == free).all()
    running = capacity.RunningPods(end_ns, np.arange(6), np.arange(count, count + 6), node, zeros(6, 0))
    assert capacity.shadow_time(state, needs, pods, needed, zeros(2), domains, running, 0) == expected
