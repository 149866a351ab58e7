"""The sharing of CPU, against worked answers and progressive filling."""

from math import inf

import numpy as np
import pytest

from k8slab.kernels.overcommit import cpu_shares
from tests.reference import naive_cpu_shares


def share(capacity, *columns):
    used, available = np.empty((2, len(columns[0])))
    cpu_shares.share_cpu(float(capacity), *(np.array(column, dtype=float) for column in columns), used, available)
    return used.tolist(), available.tolist()


def random_pods(rng, count):
    demands = rng.choice([0, 100, 500, 1000, 1700, 6000], count).tolist()
    requests = rng.choice([*[int(cpu_shares.BEST_EFFORT)] * 3, 0, 1, 250, 500, 1000, 300_000], count).tolist()
    return demands, requests, [inf if rng.random() < 0.6 else int(rng.integers(1, 3000)) for _ in range(count)]


@pytest.mark.long
def test_busy_pods_share_a_node_in_the_ratio_of_their_requests():
    assert share(4000, [9000, 9000], [500, 1500], [inf, inf])[0] == [1000, 3000]


@pytest.mark.long
def test_cpu_that_a_pod_leaves_goes_to_the_others():
    assert share(4000, [9000, 500], [500, 1500], [inf, inf]) == ([3500, 500], [3500, 3000])


@pytest.mark.long
def test_limit_caps_a_pod_on_an_idle_node():
    assert share(4000, [2000], [500], [800]) == ([800], [800])


@pytest.mark.long
def test_pod_without_a_request_has_the_smallest_weight():
    assert share(1026, [9000, 9000], [0, 1000], [inf, inf])[0] == [2, 1024]


@pytest.mark.long
def test_shares_match_progressive_filling():
    rng = np.random.default_rng(1)
    for _ in range(300):
        capacity, pods = int(rng.choice([0, 1000, 4000, 9000])), random_pods(rng, rng.integers(1, 8))
        used, available = share(capacity, *pods)
        assert used == pytest.approx(naive_cpu_shares.used(capacity, *pods), abs=1e-6)
        assert available == pytest.approx(naive_cpu_shares.available(capacity, *pods), abs=1e-6)


def test_each_node_is_shared_on_its_own():
    rng = np.random.default_rng(2)
    capacity, counts = [2000, 500, 3000, 100], [3, 0, 5, 1]
    nodes = [random_pods(rng, count) for count in counts]
    columns = [np.concatenate(column).astype(float) for column in zip(*nodes, strict=True)]
    used = np.empty(sum(counts))
    cpu_shares.share_cpu_by_node(np.array(capacity, dtype=float), np.repeat(range(4), counts), *columns, used)
    expected = [naive_cpu_shares.used(size, *pods) for size, pods in zip(capacity, nodes, strict=True)]
    assert used == pytest.approx(np.concatenate(expected))


@pytest.mark.ci_cases(4)
@pytest.mark.parametrize("seed", range(10))
def test_integrals_match_a_sum_over_every_nanosecond(seed):
    rng, count, edges = np.random.default_rng(seed), 6, np.array([0, 7, 14, 20])
    node, start = rng.integers(2, size=count), rng.integers(0, 12, count)
    end, (demand, request, limit) = start + rng.integers(2, 9, count), random_pods(rng, count)
    change, later = rng.integers(start + 1, end), random_pods(rng, count)[0]
    expected = np.zeros((3, count, 3))
    expected_excess = 0
    for at in range(20):
        for host in (0, 1):
            own = np.flatnonzero((node == host) & (start <= at) & (at < end))
            now = [later[c] if at >= change[c] else demand[c] for c in own]
            pods = 1500 * (host + 1), now, [request[c] for c in own], [limit[c] for c in own]
            expected[:, own, at // 7] += [naive_cpu_shares.used(*pods), naive_cpu_shares.available(*pods), now]
            expected_excess += max(np.minimum(now, pods[3]).sum() - pods[0], 0)

    kinds = cpu_shares.START, cpu_shares.DEMAND, cpu_shares.REQUEST, cpu_shares.LIMIT, cpu_shares.DEMAND, cpu_shares.END
    container, at_ns = np.tile(np.arange(count), 6), np.concatenate([start, start, start, start, change, end])
    value = np.concatenate([start, demand, request, limit, later, end]).astype(float)
    order = np.lexsort((at_ns, node[container]))
    events = cpu_shares.CpuEvents(container[order], at_ns[order], np.repeat(kinds, count)[order], value[order])
    cells, totals = 3 * np.arange(count), np.zeros((3, 3 * count))
    excess = cpu_shares.integrate_shares(events, 1500.0 * (node + 1), edges, cells, totals[0], totals[1])
    assert excess[:-1].clip(0) @ np.diff(events.at_ns) == pytest.approx(expected_excess)
    steps = np.append(start, change), np.append(change, end), np.append(demand, later).astype(float)
    cpu_shares.integrate_steps(container[: 2 * count], *steps, edges, cells, totals[2])
    assert totals.reshape(expected.shape) == pytest.approx(expected)
