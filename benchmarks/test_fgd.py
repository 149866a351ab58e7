"""One FGD run (1,213 nodes, about 10,900 pods, fragmentation after each pod) against the naive reference."""

import time
from typing import Any

import pytest

from benchmarks.figures import publish_duration
from benchmarks.measuring import report
from benchmarks.sizes import assert_full_size, check_answer, sized
from k8slab.experiments.fgd.run import POLICIES, run_fgd
from k8slab.experiments.fgd.trace import Shape, Trace, read_trace
from tests.reference import naive_gpu as naive

SEED = 42
NAIVE_PODS = sized(8, 2)  # the reference takes half a second per pod
MIN_SPEEDUP = 5_000


@pytest.fixture(scope="module")
def trace() -> Trace:
    return read_trace(None, "default")


def naive_pods(trace: Trace, rows: list[int]) -> list[naive.Pod]:
    return [pod_of(trace, trace.shape_names[trace.pod_shape[row]], int(trace.pod_memory[row])) for row in rows]


def pod_of(trace: Trace, shape: Shape, memory: int = 0) -> naive.Pod:
    cpu, milli, devices, spec = shape
    accepted = [m for m, model in enumerate(trace.models) if not spec or model in spec.split("|")]
    return naive.Pod(cpu, memory, milli, devices, frozenset(accepted))


def run_naive(trace: Trace) -> list[tuple[int, list[int], float]]:
    """Place the first pods with the naive reference. Nodes are numbered in the run's shuffled order."""
    arrivals = trace.arrivals(SEED)
    rows = arrivals.node_rows.tolist()
    nodes = trace.nodes
    naive_nodes = [
        naive.Node(int(nodes.cpu[i]), int(nodes.memory[i]), [1000] * int(nodes.devices[i]), int(nodes.model[i]))
        for i in rows
    ]
    taken = {shape: pod_of(trace, shape) for shape in trace.shape_names}
    typical_rows = zip(*(column.tolist() for column in trace.typical.shapes[:3]), strict=True)
    typical = list(zip(trace.typical.weight.tolist(), [taken[*row, ""] for row in typical_rows], strict=True))
    return naive.naive_place("06-FGD", naive_nodes, naive_pods(trace, arrivals.pod_rows[:NAIVE_PODS].tolist()), typical)


# CPU time, so that other load on the machine does not change the ratios.
@pytest.mark.benchmark(timer=time.process_time)
@pytest.mark.parametrize("policy", POLICIES)
def test_one_run(benchmark: Any, trace: Trace, policy: str) -> None:
    arrivals = trace.arrivals(SEED)
    run = benchmark.pedantic(run_fgd, (trace, policy, SEED, arrivals), rounds=7, warmup_rounds=1)
    check_answer(run.node)
    assert len(run.pods) > 10_500
    assert run.used[-1] + run.nodes.idle.sum() == 6_212_000
    assert 0.94 < run.used[-1] / 6_212_000 < 0.97 or policy != "06-FGD"


@pytest.mark.published
@pytest.mark.benchmark(timer=time.process_time)
def test_speedup_over_naive_reference(benchmark: Any, trace: Trace) -> None:
    arrivals = trace.arrivals(SEED)
    run = benchmark.pedantic(run_fgd, (trace, "06-FGD", SEED, arrivals), rounds=7, warmup_rounds=1)
    start = time.process_time()
    expected = run_naive(trace)
    naive_seconds = (time.process_time() - start) / NAIVE_PODS
    check_answer(run.node)
    ranks = {row: rank for rank, row in enumerate(arrivals.node_rows.tolist())}
    assert [ranks[row] for row in run.node[:NAIVE_PODS].tolist()] == [node for node, *_ in expected]
    ratio = naive_seconds / (benchmark.stats.stats.median / len(run.pods))
    benchmark.extra_info["times_faster_than_naive"] = round(ratio)
    report("The FGD study, against the naive reference", f"{round(ratio, -3):,.0f} times as fast")
    case = f"One run of the FGD study: 1,213 nodes and {len(run.pods):,} pods"
    publish_duration(case, benchmark.stats.stats.median, limit=0.6)
    assert_full_size(ratio > MIN_SPEEDUP)
