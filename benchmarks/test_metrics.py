"""The CPU time that PrometheusExporter adds to `schedule_pod`, with one scrape per 2,000 pods."""

import gc
from collections.abc import Iterator
from time import process_time

import pytest

from benchmarks.measuring import report
from benchmarks.sizes import assert_full_size, check_answer, sized
from k8slab import KubernetesOrchestrator
from k8slab.domain.models import Node, NodeState
from k8slab.infrastructure import PrometheusExporter, VirtualClock
from tests.support.orchestrator.orchestrators import pod

# Short alternating batches expose both orchestrators to the same noise.
BATCH, BATCHES_PER_SCRAPE, SCRAPES = 20, sized(100, 3), sized(4, 1)


@pytest.fixture(autouse=True)
def _without_garbage_collection() -> Iterator[None]:
    """A full collection would be charged to whichever orchestrator happens to run."""
    gc.disable()
    yield
    gc.enable()


def orchestrator_with(nodes: int) -> KubernetesOrchestrator:
    orchestrator = KubernetesOrchestrator(clock=VirtualClock())
    for number in range(nodes - 3):
        orchestrator.nodes.save_node(Node(f"n-{number}", f"n-{number}", NodeState.READY))
    return orchestrator


def seconds_for_batch(orchestrator: KubernetesOrchestrator, batch: int) -> float:
    pods = [pod(f"p-{batch}-{number}", cpu_request=0.001, memory_request=1) for number in range(BATCH)]
    start = process_time()
    assert all(map(orchestrator.schedule_pod, pods))
    return process_time() - start


@pytest.mark.parametrize("nodes", [3, 5_000])
def test_metrics_add_under_five_percent(nodes: int) -> None:
    plain, measured = orchestrator_with(nodes), orchestrator_with(nodes)
    exporter = PrometheusExporter(measured, port=None)
    warm_up = sized(210, 0)  # Enough batches for the scheduler to have loaded its kernels.
    for batch in range(warm_up):
        seconds_for_batch(plain, -1 - batch)
        seconds_for_batch(measured, -1 - batch)
    seconds = {plain: 0.0, measured: 0.0}
    for batch in range(BATCHES_PER_SCRAPE * SCRAPES):
        for orchestrator in (plain, measured) if batch % 2 else (measured, plain):
            seconds[orchestrator] += seconds_for_batch(orchestrator, batch)
        if (batch + 1) % BATCHES_PER_SCRAPE == 0:
            start = process_time()
            text = exporter.text()
            seconds[measured] += process_time() - start
    calls = BATCH * BATCHES_PER_SCRAPE * SCRAPES
    assert f'attempts_total{{profile="least-used",result="scheduled"}} {calls + warm_up * BATCH}.0' in text
    assert [one.node_id for one in plain.pods.list_pods()] == [one.node_id for one in measured.pods.list_pods()]
    check_answer([one.node_id for one in measured.pods.list_pods()])
    ratio = seconds[measured] / seconds[plain]
    name = f"`schedule_pod` in memory on {nodes:,} nodes, and the cost of metrics with a scrape every 2,000 pods"
    report(name, f"{1e6 * seconds[plain] / calls:.0f} µs; {100 * (ratio - 1):+.1f} %")
    assert_full_size(ratio < 1.05)
