"""GPU placement kernels: equivalence with the reference implementation, invariants and examples."""

from dataclasses import replace
from typing import NamedTuple

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st
from numba import njit

from k8slab.experiments.fgd.go_random import GoRandom
from k8slab.experiments.fgd.run import _CODES, LARGEST
from k8slab.kernels._numba import jit, versions
from k8slab.kernels.scheduling import gpu
from k8slab.policies.gpu_shapes import build_typical, to_kernel_shapes
from tests.reference import naive_gpu as naive
from tests.support.gpus.gpu_cases import CASES, MODELS, SHAPES, pod_of

policies = pytest.mark.parametrize("policy", naive.SCORES)


def empty_nodes(rows):
    """rows : [(cpu, memory, devices, model)]"""
    cpu, memory, devices, model = (np.array(column, dtype=np.int64) for column in zip(*rows, strict=True))
    return gpu.idle_nodes(cpu, memory, devices, model, int(devices.max()))


def naive_nodes(nodes):
    rows = zip(*(column.tolist() for column in nodes[:5]), strict=True)
    return [naive.Node(cpu, memory, milli[:n], model) for cpu, memory, milli, n, model in rows]


def placed_by_kernel(policy, nodes, shapes, pods, typical, seed=1):
    pod_shape, pod_memory = (np.array([pod[part] for pod in pods], dtype=np.int64) for part in (0, 1))
    compiled = to_kernel_shapes(shapes, MODELS)
    placed = gpu.GpuPlacement(*(np.zeros(len(pods), dtype=np.int64) for _ in range(3)))
    scratch = gpu.scratch_for(nodes, compiled, len(pods))
    state = GoRandom(seed).state()
    gpu.place(_CODES[policy], nodes, compiled, pod_shape, pod_memory, typical, LARGEST, scratch, *state, placed)
    return placed


@pytest.mark.long
@policies
@given(case=CASES)
def test_placement_matches_reference(policy, case):
    rows, (shapes, pods, counts) = case
    nodes = empty_nodes(rows)
    references = naive_nodes(nodes)
    taken = list(zip(shapes, counts, strict=True))
    typical = build_typical(taken, sum(counts) + 3, MODELS)
    weighed = [(weight, pod_of(shape)) for weight, shape in zip(typical.weight.tolist(), shapes, strict=True)]
    expected = naive.naive_place(policy, references, [pod_of(shapes[s], memory) for s, memory in pods], weighed)
    placed = placed_by_kernel(policy, nodes, shapes, pods, typical)
    assert placed.node.tolist() == [node for node, _, _ in expected]
    assert placed.devices.tolist() == [sum(1 << j for j in devices) for _, devices, _ in expected]
    assert placed.fragmented / typical.total == pytest.approx([amount for *_, amount in expected], abs=1e-6)
    check_nodes(nodes, references)


def check_nodes(nodes, references):
    """Assert that the cached per-node totals match the devices."""
    assert nodes.milli.min() >= 0
    assert nodes.cpu.tolist() == [node.cpu for node in references]
    assert nodes.memory.tolist() == [node.memory for node in references]
    for i, node in enumerate(references):
        assert nodes.milli[i, : nodes.devices[i]].tolist() == node.gpus
        assert not nodes.milli[i, nodes.devices[i] :].any()
        assert (nodes.idle[i], nodes.whole[i]) == (sum(node.gpus), node.gpus.count(1000))
        tags = [node.tags.get("share", 0), *(node.tags.get(f"{k}-gpu", 0) for k in range(1, nodes.tags.shape[1]))]
        assert nodes.tags[i].tolist() == tags
        assert nodes.distinct_tags[i] == len(node.tags)


@pytest.mark.long
@given(case=CASES, seed=st.integers(0, 2**63 - 1))
def test_random_placement_respects_capacity_and_fails_only_if_nothing_fits(case, seed):
    rows, (shapes, pods, counts) = case
    nodes = empty_nodes(rows)
    references = naive_nodes(nodes)
    typical = build_typical(list(zip(shapes, counts, strict=True)), sum(counts), MODELS)
    placed = placed_by_kernel("01-Random", nodes, shapes, pods, typical, seed)
    for (s, memory), node, bits in zip(pods, placed.node.tolist(), placed.devices.tolist(), strict=True):
        pod = pod_of(shapes[s], memory)
        feasible = [i for i, reference in enumerate(references) if naive.naive_fits(reference, pod)]
        assert node in (feasible or [-1])
        if node >= 0:
            devices = [j for j in range(8) if bits >> j & 1]
            assert len(devices) == pod.count
            naive.naive_bind(references[node], pod, devices)
    check_nodes(nodes, references)


@pytest.mark.long
def test_random_placement_is_uniform_over_nodes_and_devices():
    nodes = empty_nodes([(128_000, 9, 2, 0)] * 4)
    shape = (0, 1, 1, "")
    typical = build_typical([(shape, 1)], 1, MODELS)
    placed = placed_by_kernel("01-Random", nodes, [shape], [(0, 0)] * 4000, typical)
    chosen = np.bincount(2 * placed.node + placed.devices - 1, minlength=8)
    # 500 each, give or take five standard deviations.
    assert (np.abs(chosen - 500) < 5 * np.sqrt(4000 * 1 / 8 * 7 / 8)).all()


@pytest.mark.long
def test_random_placement_draws_the_node_and_then_each_device_as_go_does():
    shape = (0, 1, 1, "")
    typical = build_typical([(shape, 1)], 1, MODELS)
    placed = placed_by_kernel("01-Random", empty_nodes([(128_000, 9, 5, 0)] * 3), [shape], [(0, 0)] * 30, typical)
    random = GoRandom(1)
    for node, bits in zip(placed.node, placed.devices, strict=True):
        assert node == random.intn(3)
        assert bits == 1 << max(device for device in range(5) if random.intn(device + 1) == 0)


GPUS = st.lists(st.integers(0, 1000), min_size=1, max_size=8)


@pytest.mark.long
@given(GPUS, st.integers(0, 40_000), st.integers(0, 1), st.lists(st.tuples(SHAPES, st.integers(1, 9)), min_size=1))
def test_both_fragmentation_kernels_match_reference(gpus, cpu, model, taken):
    typical = build_typical(taken, sum(count for _, count in taken) + 1, MODELS)
    weighed = [(weight, pod_of(shape)) for weight, (shape, _) in zip(typical.weight.tolist(), taken, strict=True)]
    classes = np.empty(7)
    total = gpu.fragment(cpu, np.array(gpus), len(gpus), model, typical, classes)
    expected = naive.naive_classes(cpu, gpus, model, weighed)
    assert total == naive.naive_fragment(cpu, gpus, model, weighed)
    assert classes.tolist() == [expected[name] for name in ("q1", "q2", "q3", "q4", "xl", "xr", "no_access")]
    assert classes.sum() == pytest.approx(sum(gpus))
    node = empty_nodes([(cpu, 0, len(gpus), model)])
    node.milli[0], node.idle[0], node.whole[0] = gpus, sum(gpus), gpus.count(1000)
    assert gpu.fragment_exactly(node, 0, typical) / typical.total == pytest.approx(total, abs=1e-6)


@pytest.mark.long
def test_fragmentation_matches_worked_example():
    """A node with 4 cores and devices of 300 and 1000; typical pods in quarters, each in another class."""
    typical = build_typical(
        [((1000, 0, 0, ""), 1), ((1000, 500, 1, ""), 1), ((9000, 500, 1, ""), 1), ((1000, 500, 1, "P100"), 1)],
        4,
        MODELS,
    )
    classes = np.empty(7)
    total = gpu.fragment(4000, np.array([300, 1000]), 2, 0, typical, classes)
    # q1; q2: 300 is too little; q3: 1000 fits; q4: 9 cores do not fit; xl; xr; no access
    assert classes.tolist() == [0.0, 75.0, 250.0, 325.0, 325.0, 0.0, 325.0]
    assert total == 1050.0


@pytest.mark.long
def test_scores_match_worked_examples():
    node = empty_nodes([(64_000, 0, 8, 0)])
    assert gpu.dot_product(64_000, 4000, 128_000, 8000, LARGEST) == 50
    assert gpu.best_fit(64_000, 4000, 64_000, 4000, LARGEST) == 100
    assert gpu.best_fit(128_000, 8000, 0, 0, LARGEST) == 0
    assert gpu.gpu_packing(node, 0, 1000, 1) == 25  # an idle node of 8
    assert gpu.gpu_clustering(node, 0, 500, 1, LARGEST) == 25  # empty
    shapes = to_kernel_shapes([(0, 300, 1, "")], MODELS)
    gpu.allocate_pod(node, 0, shapes, 0, 0, gpu.first_whole_devices(node, 0, 1))
    assert node.milli[0].tolist() == [700, *[1000] * 7]
    assert gpu.gpu_packing(node, 0, 300, 1) == 93
    assert gpu.gpu_packing(node, 0, 1000, 2) == 48
    assert gpu.gpu_clustering(node, 0, 500, 1, LARGEST) == 75
    assert gpu.gpu_clustering(node, 0, 1000, 1, LARGEST) == 0


@pytest.mark.long
def test_fgd_prefers_device_unusable_by_typical_pods():
    """A 250-milli pod takes the device with 250 free, which keeps the one with 600 for the typical 500."""
    node = empty_nodes([(64_000, 0, 2, 0)])
    node.milli[0], node.idle[0], node.whole[0] = [600, 250], 850, 0
    shapes = to_kernel_shapes([(0, 250, 1, "")], MODELS)
    typical = build_typical([((0, 500, 1, ""), 1)], 1, MODELS)
    before = gpu.fragment_exactly(node, 0, typical)
    score, device = gpu.fgd(node, 0, before, shapes, 0, typical, gpu.scratch_for(node, shapes, 1))
    assert (before, device) == (250, 1)
    assert score == int(100 / (1 + np.exp(-0.25)))


def test_reference_fgd_matches_worked_example():
    """The reference's score depends on the device, so the comparison detects a wrong device."""
    node = naive.Node(8000, 0, [1000, 600], 0)
    pod = naive.Pod(0, 0, 500, 1, frozenset({0}))
    typical = [(1.0, replace(pod, milli=1000))]
    assert naive.naive_fgd(node, pod, typical) == (62, [1])


class Pair(NamedTuple):
    first: np.ndarray
    second: np.ndarray


def _sum_of(pair):
    return pair.first[0] + pair.second[0]


@pytest.mark.long
@pytest.mark.parametrize(("options", "counted"), [({}, True), ({"_nrt": False}, False)])
def test_nrt_option_disables_reference_counting(options, counted):
    """`no_refcount_kernel` relies on this numba option. Without it, placement is 2.7 times slower."""
    inner = njit(**options)(_sum_of)
    outer = njit(**options)(lambda pair: inner(pair) + inner(pair))
    assert outer(Pair(np.array([1]), np.array([2]))) == 6
    compiled = "".join(text for function in (inner, outer) for text in function.inspect_llvm().values())
    assert ("NRT_incref" in compiled or "NRT_decref" in compiled) == counted


@pytest.mark.skipif(versions.is_newer_than_tested(), reason="Numba is newer than the tested one")
def test_gpu_kernel_has_no_reference_counting():
    assert gpu.place.targetoptions["_nrt"] is False


def test_no_refcount_kernel_of_a_newer_numba_lacks_the_private_option(monkeypatch):
    monkeypatch.setattr("numba.__version__", "99.0.0")
    assert "_nrt" not in jit.no_refcount_kernel(_sum_of).targetoptions
