"""The usage of nodes equals a sum over every nanosecond."""

import numpy as np
import pytest

from k8slab.kernels.runtime.node_usage import SampledLoad, add_shared_load, node_integrals

EDGES = np.array([0, 40, 80, 100])


@pytest.mark.parametrize("seed", range(20))
def test_integrals_equal_a_sum_over_time(seed):
    rng = np.random.default_rng(seed)
    spans = np.sort(rng.integers(0, 21, (2, seed)), axis=0) * 5
    order = spans.ravel().argsort(kind="stable")
    hosts = rng.integers(0, 3, seed)
    changes = spans.ravel()[order], np.tile(hosts, 2)[order], np.repeat([1, -1], seed)[order]
    demand = rng.integers(0, 4, 101)
    bounds = np.arange(0, 101, 20)

    pods, expected = np.zeros((2, 3, 3))
    grid = {*bounds, *spans.ravel()}
    for now in range(100):
        middle = (max(at for at in grid if at <= now) + min(at for at in grid if at > now)) // 2
        running = hosts[(spans[0] <= now) & (now < spans[1])]
        for host in running:
            pods[host, now // 40] += 1
            expected[host, now // 40] += demand[middle] / len(running)

    assert (node_integrals(*changes, EDGES, 3) == pods).all()
    used = np.ones((3, 3))
    add_shared_load(used, SampledLoad(demand.take, bounds, demand[bounds[:-1] + 10]), *changes, EDGES)
    assert used == pytest.approx(expected + 1)
