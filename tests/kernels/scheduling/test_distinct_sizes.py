"""The scan's chunks, the blocks and the index without a tree place pods of distinct sizes as the references do."""

from dataclasses import replace

import numpy as np
import pytest
from hypothesis import Phase, given, settings
from hypothesis import strategies as st

import k8slab
from k8slab import Cluster, Workload, policy
from k8slab.errors import PluginError
from k8slab.kernels.scheduling import blocks, scores
from k8slab.policies import plugins
from k8slab.policies.engine import index, tree
from k8slab.policies.engine.compiled import KERNEL_INDEX, EncodedProblem
from k8slab.policies.incremental.indexed_placer import IndexedPlacer
from tests.reference import naive
from tests.support.strategies import examples

DISK = "example.com/disk"
THREE = {"cpu": 2, "memory": 1, DISK: 3}


def alone(kind):
    """Return a policy with one score. It weighs three resources, so that the fused scorer does not apply."""
    return policy("first-fit").with_score(kind(resources=THREE)).renamed(kind.__name__)


BOUNDED = [
    *(alone(kind) for kind, number in KERNEL_INDEX.items() if number in scores.BOUNDED),
    policy("requested-to-capacity", resources=THREE, shape=[(10, 9), (40, 0), (60, 0), (90, 10)]),
    *map(policy, ["best-fit", "requested-to-capacity"]),
    policy("most-allocated", resources=THREE).with_score(plugins.WorstFit(), 2),
]


@k8slab.node_score
def coarse(node, pod, fails_at=-1.0):
    return np.inf if node.allocatable_cpu_milli == fails_at else (pod.cpu_milli - node.free_cpu_milli) // 700 / 3


@k8slab.node_filter
def uncrowded(node, pod):
    return node.pod_count < 2


OWN = policy("first-fit").with_score(coarse)
SCANNED = [
    *map(policy, ["first-fit", "kube-default", "least-used"]),
    OWN,
    policy("first-fit").with_filter(uncrowded),
    policy("cosine").with_score(coarse, 0.1).with_score(plugins.MostAllocated()).with_filter(uncrowded),
]


def inputs(seed, nodes, pods):
    """Return nodes of which some lack disks or are tainted, and pods that fill them at about three pods per node."""
    draw = np.random.default_rng(seed)
    node_columns = {
        "node": [f"n{i}" for i in range(nodes)],
        "cpu_milli": draw.choice([4000, 8000], nodes),
        "memory_bytes": 8000 - seed % 2 * draw.integers(0, 3000, nodes),
        DISK: draw.choice([0, 100], nodes),
        "taints": draw.choice(["", "a=b:NoSchedule"], nodes, p=[0.9, 0.1]),
    }
    pod_columns = {
        "pod": [f"p{i}" for i in range(pods)],
        "cpu_milli": draw.integers(1, 4000, pods),
        "memory_bytes": draw.integers(1, 4000, pods),
        DISK: draw.integers(-60, 60, pods).clip(0),
        "tolerations": draw.choice(["", "a=b:NoSchedule"], pods),
    }
    return Cluster.from_frame(node_columns, units={"memory": "bytes"}), Workload.from_frame(pod_columns)


def columns(cluster, workload):
    return cluster.new_state().node_columns(), workload.columns(cluster.schema)


@pytest.mark.mostly_long
@pytest.mark.parametrize("ties", ["lowest", "random"])
@pytest.mark.parametrize("name", ["first-fit", "best-fit"])
def test_scan_chooses_among_the_best_nodes_of_all_chunks(name, ties):
    cpu = np.full(600, 10)
    cpu[[5, 255, 256, 300, 512, 599]] = 900, 800, 500, 500, 500, 500
    cluster = Cluster.of([f"n{i}" for i in range(600)], [cpu, cpu, cpu])
    problem = columns(cluster, Workload.of(list("abcd"), [[size, 1, 1] for size in (500, 499, 901, 498)]))
    rows = policy(name).place(*problem, path="scan", ties=ties).node_rows.tolist()
    assert rows == naive.place(name, *problem, 0, ties)
    if ties == "lowest":
        assert rows == {"first-fit": [5, 255, -1, 256], "best-fit": [256, 300, -1, 512]}[name]


@pytest.mark.mostly_long
@pytest.mark.parametrize("kind", [plugins.BestFit, *(kind for kind in KERNEL_INDEX if kind is not plugins.BestFit)])
def test_blocks_are_used_only_for_scores_with_a_declared_bound(kind, monkeypatch):
    monkeypatch.setattr(tree, "_FEW_PAIRS", 0)
    rule = alone(kind)
    problem = EncodedProblem.from_snapshot(rule, rule.snapshot(*columns(*inputs(0, 3, 2))))
    assert tree._has_range_bounds(problem) == (KERNEL_INDEX[kind] in scores.BOUNDED)
    monkeypatch.setattr(tree, "BOUNDED", tuple(set(scores.BOUNDED) - {KERNEL_INDEX[kind]}))
    assert not tree._has_range_bounds(problem)


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.parametrize("name", ["score_strategy", "score_packing"])
def test_score_index_without_a_branch_is_an_error(name):
    rule = policy("best-fit")
    problem = EncodedProblem.from_snapshot(rule, rule.snapshot(*columns(*inputs(0, 2, 2))))
    amounts = problem.requested, problem.allocatable, problem.request
    with pytest.raises(NotImplementedError, match=f"{name} has no branch"):
        getattr(scores, name)(scores.BALANCED_ALLOCATION, *amounts, problem.scoring, np.zeros(2))


@pytest.mark.long
@pytest.mark.parametrize("rule", BOUNDED, ids=lambda rule: rule.name)
def test_block_bounds_hold_for_every_feasible_node(rule, as_python):
    nodes, pods = columns(*inputs(0, 12, 5))
    nodes = replace(nodes, requested=nodes.allocatable * np.random.default_rng(0).integers(0, 70, (4, 12)) // 100)
    rule = replace(rule, filters=(plugins.NodeResourcesFit(),))
    problem = EncodedProblem.from_snapshot(rule, rule.snapshot(nodes, pods))
    allowed = np.full((1, 5), -1, np.int32)
    leaves = tree.leaf_inputs(problem, np.full(5, -1), allowed, np.zeros(12, np.int32), None)
    filled = tree.empty_blocks(problem, leaves, None)
    as_python(blocks.fill_blocks, filled, leaves, None)
    for pod in range(5):
        row = as_python(blocks.best_in_blocks, filled, problem.request, pod, allowed, None, None, False, 0.0)
        assert row == rule.place(nodes, pods.take(np.array([pod]))).node_rows[0]
        expected = rule.evaluate(nodes, pods, pod)
        assert (filled.bound[filled.slot // blocks.SIZE] > expected.total)[expected.feasible].all()


@pytest.mark.long
@pytest.mark.parametrize("rule", [*BOUNDED, *SCANNED], ids=lambda rule: rule.name)
@settings(max_examples=examples(2), phases=[Phase.generate])  # A seed cannot be shrunk.
@given(seed=st.integers(0, 2**32), ties=st.sampled_from(["lowest", "random"]), departs=st.booleans())
def test_compiled_paths_match_numpy(rule, seed, ties, departs):
    problem = columns(*inputs(seed, 270, 700))
    departures = np.arange(700) + np.random.default_rng(seed).integers(1, 700, 700) if departs else None
    options = {"seed": seed, "ties": ties, "departures": departures}
    expected = rule.place(*problem, path="stepwise", **options).node_rows.tolist()
    assert rule.place(*problem, path="scan", **options).node_rows.tolist() == expected
    if rule in BOUNDED:
        with pytest.MonkeyPatch.context() as patch:
            # Three classes get a column, and the others use the blocks.
            patch.setattr(tree, "_frequent_classes", lambda problem, ties: np.arange(3))
            patch.setattr(tree, "_FEW_PAIRS", 0)
            patch.setattr(tree, "_dtype", lambda problem: np.uint16)
            assert rule.place(*problem, path="tree", **options).node_rows.tolist() == expected


@pytest.mark.long
@pytest.mark.parametrize("ties", ["lowest", "random"])
def test_blocks_without_tree_match_numpy(ties, monkeypatch):
    monkeypatch.setattr(tree, "_frequent_classes", lambda problem, ties: np.arange(0))
    monkeypatch.setattr(tree, "_FEW_PAIRS", 0)
    problem = columns(*inputs(1, 100, 400))
    found, expected = (policy("best-fit").place(*problem, path=path, ties=ties) for path in ("tree", "stepwise"))
    assert found.node_rows.tolist() == expected.node_rows.tolist()


@pytest.mark.long
def test_own_score_reads_many_resources_after_full_chunks():
    @k8slab.node_score
    def tightest(node, pod):
        return (pod.request[-1] - node.free[-1]) / node.allocatable[-1]

    resources = ["cpu_milli", "memory_bytes", *(f"example.com/r{i}" for i in range(14))]
    size = np.ones(600, int)
    size[[550, 560]] = 9, 6
    cluster = Cluster.from_frame(
        {"node": [f"n{i}" for i in range(600)], **dict.fromkeys(resources, size)}, units={"memory": "bytes"}
    )
    workload = Workload.from_frame({"pod": list("abc"), **{name: [5, 5, 5] for name in resources}})
    placement = k8slab.schedule(cluster, workload, tightest, path="scan", progress=False)
    assert placement.node_rows.tolist() == [560, 550, -1]


@pytest.mark.long
def test_failed_score_in_a_later_chunk_counts_only_if_the_pod_fits():
    cpu = np.full(600, 1000)
    cpu[400] = 300
    cluster = Cluster.of([f"n{i}" for i in range(600)], [cpu, cpu, cpu])
    workload = Workload.of(["large", "small"], [[900, 1, 1], [50, 1, 1]])
    with pytest.raises(PluginError, match=r"(?s)(?=.*small)(?=.*n400)"):
        k8slab.schedule(cluster, workload, coarse.with_parameters(fails_at=300), path="scan", progress=False)


def test_index_without_tree_gets_one_for_a_nominated_pod(monkeypatch):
    monkeypatch.setattr(index, "_FEW_COLUMNS", 0)
    state = Cluster.of(["a", "b"], [[1000, 600], [9, 9], [9, 9]]).new_state()
    pods = state.add_pods(list("pqr"), [[500, 1, 1], [400, 1, 1], [700, 1, 1]])
    placer = IndexedPlacer(policy("best-fit"), state)
    assert (placer.place(pods).tolist(), placer.path) == ([1, 0, -1], "scan")
    state.nominate(pods[1:2], [1])
    assert (placer.place(pods[:1]).tolist(), placer.path) == ([0], "tree")


# A run with a per-node plugin compiles the loop twice.
COMPILING = [pytest.param(rule, marks=[pytest.mark.long, pytest.mark.release]) for rule in SCANNED[3:]]


@pytest.mark.long
@pytest.mark.parametrize("rule", ["kube-default", *COMPILING])
def test_simulation_is_identical_without_the_tree(rule, monkeypatch):
    cluster, workload = inputs(1, 5, 12)
    stream = k8slab.PodStream("batch", workload, k8slab.Poisson(1), k8slab.Exponential(20))
    with_tree = k8slab.Simulation(cluster, stream, policy=rule).run(40, progress=False)
    monkeypatch.setattr(index, "_FEW_COLUMNS", 0)
    assert (
        k8slab.Simulation(cluster, stream, policy=rule)
        .run(40, progress=False)
        .frames.pods.equals(with_tree.frames.pods)
    )
