"""A scan that reuses the totals of per-node scores decides as one that evaluates every node."""

import numpy as np
import pytest

import k8slab
from k8slab import Cluster, Workload, policy
from k8slab.errors import PluginError
from k8slab.experiments.scheduling.placement_inputs import build_columns
from k8slab.kernels.scheduling import node_plugins
from k8slab.kernels.scheduling.score_cache import allocate_cache, earlier_equal_node, record_change
from k8slab.policies.engine.node_plugins import PluginEncoder, with_cache

pytestmark = pytest.mark.filterwarnings("ignore:.*random numbers")


@k8slab.node_score
def fullest(node, pod, slope=1.0, fails_at=-1.0):
    return np.inf if node.free_cpu_milli == fails_at else -slope * node.free_cpu_milli


def lottery(node, pod):
    return np.random.random()  # noqa: NPY002  (A compiled score cannot use a global generator.)


def cluster_of(cpu):
    return Cluster.of([f"n{i}" for i in range(len(cpu))], [cpu, cpu, cpu])


def workload_of(cpu):
    return Workload.of([f"p{i}" for i in range(len(cpu))], [[size, 1, 1] for size in cpu])


@pytest.mark.parametrize("seed", range(3))
def test_only_nodes_with_equal_inputs_share_a_score(seed):
    draw = np.random.default_rng(seed)
    inputs, gpus, cache = np.zeros((2, 7)), np.zeros((7, 1)), allocate_cache(1, 7)
    for node in range(7):
        record_change(cache, inputs, gpus, node)
    assert [earlier_equal_node(cache, node) for node in range(7)] == [-1, 0, 1, 2, 3, 4, 5]
    for changed in draw.integers(7, size=30).tolist():
        inputs[:, changed], gpus[changed] = draw.integers(2, size=2), draw.integers(2)
        record_change(cache, inputs, gpus, changed)
        rows = np.hstack([inputs.T, gpus]).tolist()
        for node in range(7):
            other = earlier_equal_node(cache, node)
            assert other == -1 or (other < node and rows[other] == rows[node])


def test_cache_has_a_row_for_each_pod_input_unless_it_is_too_large():
    unused = dict.fromkeys(node_plugins.NodePlugins._fields, 0)
    plain = node_plugins.NodePlugins(**unused | {"pods": np.array([[5.0, 7, 5, 5], [1, 1, 1, 2]])})
    cached = with_cache(plain, 4)
    assert (cached.pods[-1].tolist(), cached.cache.totals.shape) == ([0, 1, 0, 2], (3, 4))
    assert with_cache(plain, 2**21) is plain


def test_score_is_cacheable_only_if_it_follows_from_the_node():
    def is_cacheable(function, base="first-fit"):
        rule = policy(base).with_score(k8slab.node_score(function))
        return PluginEncoder(rule, rule.snapshot(*build_columns(cluster_of([9]), workload_of([1])))).is_cacheable

    assert is_cacheable(lambda node, pod: node.pod_count)
    assert not is_cacheable(lambda node, pod: node.pod_count, "best-fit")
    assert not is_cacheable(lambda node, pod: node.pod_count * node.time_s)
    assert not is_cacheable(lottery)


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.parametrize("ties", ["lowest", "random"])
@pytest.mark.parametrize("nodes", [5, 300])
def test_cached_scan_matches_numpy(nodes, ties):
    draw = np.random.default_rng(nodes)
    inputs = cluster_of(draw.choice([1000, 2000], nodes)), workload_of(draw.integers(1, 20, 400) * 100)
    # Pods leave in waves, which overflow the ring buffer of the small cluster.
    departures = np.where(np.arange(400) < 350, np.arange(400) // 50 * 50 + 50, -1)
    scan, stepwise = (
        k8slab.schedule(*inputs, fullest, path=path, ties=ties, departures=departures).node_rows
        for path in ("scan", "stepwise")
    )
    assert scan.tolist() == stepwise.tolist()


@pytest.mark.long
@pytest.mark.compiled
def test_cached_scores_are_added_and_fail_only_where_the_pod_fits():
    cpu = np.full(600, 1000)
    cpu[[300, 400]] = 950, 300
    inputs = cluster_of(cpu), workload_of([700, 400, 500, 200])
    # The first score outweighs the second. Pod p0 leaves 250 on n300, and p1 and p2 leave 100 on n0.
    emptiest = k8slab.node_score(fullest.source.function, name="emptiest").with_parameters(slope=-1)
    rule = policy("first-fit").with_score(fullest).with_score(emptiest, 0.5)
    assert k8slab.schedule(*inputs, rule, path="scan").node_rows.tolist() == [300, 0, 0, 300]
    with pytest.raises(PluginError, match=r"(?s)(?=.*'p3')(?=.*n300)"):
        k8slab.schedule(*inputs, fullest.with_parameters(fails_at=250), path="scan")


@pytest.mark.long
@pytest.mark.compiled
def test_random_score_is_neither_kept_nor_shared():
    placement = k8slab.schedule(
        cluster_of([10_000] * 20), workload_of([1] * 4000), k8slab.node_score(lottery), path="scan"
    )
    # Fresh draws give each node 200 pods, with a standard deviation of 14.
    assert np.abs(np.bincount(placement.node_rows, minlength=20) - 200).max() < 100
