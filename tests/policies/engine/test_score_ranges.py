"""Large amounts, large scores and missing scores give the same result on every path."""

import numpy as np
import pytest

import k8slab
from k8slab import Cluster, Workload, policy
from k8slab.errors import PluginError
from k8slab.kernels.scheduling.fused_score import MAX_AMOUNT, add_default_scores
from k8slab.policies.incremental.indexed_placer import IndexedPlacer
from k8slab.policies.resident.tables import ResidentTables

KUBE = policy("kube-default")
TWO_NODES = Cluster.from_frame({"node": ["a", "b"], "cpu": [8, 16], "memory": "8Gi", "pods": 1000})
# Over 512 pods use the kernel for array scores, and over 1,024 sizes use it without a tree.
COUNTS = [3, pytest.param(600, marks=pytest.mark.long), pytest.param(1100, marks=pytest.mark.long)]


def distinct_pods(count, cpu_milli=20):
    return Workload.of([f"p{i}" for i in range(count)], [[cpu_milli, 2**20 + i, 1] for i in range(count)])


def rows(cluster, pods, rule, path=None):
    return k8slab.schedule(cluster, pods, rule, path=path, progress=False).node_rows.tolist()


def default_scores(capacity, used):
    present = [(size, min(amount, size)) for size, amount in zip(capacity, used, strict=True) if size]
    least = sum(100 * (size - amount) // size for size, amount in present) // max(len(present), 1)
    fractions = [amount / size for size, amount in present]
    deviation = abs(fractions[0] - fractions[1]) / 2 if len(present) == 2 else 0.0
    return 2 * least + 3 * int((1 - deviation) * 100)


@pytest.mark.parametrize("largest", [4, 1000, int(MAX_AMOUNT)])
def test_default_scores_equal_integer_arithmetic_near_whole_percentages(largest):
    rng = np.random.default_rng(0)
    capacity = rng.integers(largest, size=(2, 1500))
    used = np.maximum(
        capacity * rng.integers(105, size=capacity.shape) // 100 + rng.integers(2, size=capacity.shape), 1
    )
    total = np.zeros(1490)
    add_default_scores(capacity.astype(float), used - 1.0, np.ones((2, 1)), (2.0, 3.0), 10, total)
    assert total.tolist() == [*map(default_scores, capacity.T.tolist(), used.T.tolist(), strict=False)][10:]


@pytest.mark.compiled
@pytest.mark.parametrize("path", ["scan", pytest.param("tree", marks=pytest.mark.long)])
@pytest.mark.parametrize(
    ("rule", "column", "amount"),
    [
        (KUBE, "memory_bytes", 2 * 10**12 + 1),
        (KUBE, "memory_bytes", 24 * 10**12 + 1),
        (KUBE, "ephemeral_storage_bytes", 10**15 + 1),
        (policy("best-fit", resources={"cpu": 1}), "ephemeral_storage_bytes", 10**15 + 1),
    ],
)
def test_large_odd_amounts_keep_the_kernels(rule, column, amount, path):
    cluster = Cluster.from_frame(TWO_NODES.to_frame().assign(**{column: [amount, 2**35]}))
    pods = Workload.synthetic(8)
    assert rows(cluster, pods, rule, path) == rows(cluster, pods, rule, "stepwise")
    assert ResidentTables(rule, cluster.new_state(), ()).is_exact


@k8slab.score_plugin
def tightest(free_cpu_milli, request_cpu_milli, score):
    fits = free_cpu_milli >= request_cpu_milli
    score[fits] = -free_cpu_milli[fits] / 7


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("count", COUNTS)
def test_array_score_may_skip_rejected_nodes(count):
    pods, rule = distinct_pods(count, 24_000 // count + 1), KUBE.with_score(tightest)
    assert rows(TWO_NODES, pods, rule) == rows(TWO_NODES, pods, rule, "stepwise")
    assert rows(TWO_NODES, distinct_pods(5, 5000), rule) == [0, 1, 1, 1, -1]


@pytest.mark.parametrize("count", COUNTS)
def test_static_array_score_needs_a_value_only_where_the_pod_fits(count):
    @k8slab.score_plugin
    def large_only(allocatable_cpu_milli, score):
        score[allocatable_cpu_milli > 8000] = 1

    assert rows(TWO_NODES, distinct_pods(count, 9000), large_only)[:2] == [1, -1]
    with pytest.raises(PluginError, match="first 'a'"):
        rows(TWO_NODES, distinct_pods(count), large_only)


@pytest.mark.parametrize("count", COUNTS)
@pytest.mark.parametrize("sign", [1, -1])
def test_overflow_of_an_array_score_is_an_error(sign, count):
    @k8slab.score_plugin(weight=2)
    def huge(free_cpu_milli, score):
        score[:] = sign * 1e304 * free_cpu_milli

    with pytest.raises(PluginError, match="not finite on node 'b', for pod 'p0'"):
        rows(TWO_NODES, distinct_pods(count), huge)


@pytest.mark.parametrize("count", COUNTS)
def test_overflow_of_a_built_in_score_is_an_error(count):
    with pytest.raises(PluginError, match="not finite"):
        rows(TWO_NODES, distinct_pods(count), KUBE.with_weight("NodeResourcesFit", 1e308))


@pytest.mark.long
@pytest.mark.parametrize("path", [None, "stepwise", "scan", "tree"])
def test_overflow_of_a_node_score_is_an_error(path):
    @k8slab.node_score(weight=3)
    def roomiest(node, pod):
        return 1e304 * node.free_cpu_milli

    with pytest.raises(PluginError, match="not finite"):
        rows(TWO_NODES, distinct_pods(1), roomiest, path)


@pytest.mark.long
def test_large_index_respects_a_nomination_without_building_a_tree():
    cpu = np.append([1000, 600], np.ones(3000, dtype=int))
    state = Cluster.of([f"n{i}" for i in range(len(cpu))], [cpu, cpu * 2**20, cpu]).new_state()
    pods = state.add_pods([f"p{i}" for i in range(3000)], distinct_pods(3000, 500).requests)
    placer = IndexedPlacer(policy("best-fit"), state)
    assert placer.place(pods[:1]).tolist() == [1]
    state.nominate(pods[1:2], [1])
    assert (placer.place(pods[:1]).tolist(), placer.path) == ([0], "scan")
