"""Throughput against the number of nodes, request classes and plugins, which `python -m benchmarks.table` plots."""

import time
from typing import Any

import pytest

import k8slab
from benchmarks.baselines import numpy_scan, python_loop
from benchmarks.measuring import Baseline, library_baseline, measure
from benchmarks.objects import (
    HARD,
    HOSTNAME,
    SOFT,
    ZONE,
    SpecFactory,
    affinity,
    deployments,
    disk_affinity,
    host_anti_affinity,
    no_constraints,
    spread,
    zone_affinity,
)
from benchmarks.sizes import sized

in_cpu_time = pytest.mark.benchmark(timer=time.process_time)
NODES = 10_000


def measure_synthetic(benchmark: Any, nodes: int, pods: int, classes: int, **info: Any) -> None:
    """Measure pods that fill 80 % of a cluster. Each baseline places about one second's worth of them."""
    nodes, pods, classes = sized((nodes, pods, classes), (nodes // 100, pods // 100, -(-classes // 100)))
    cluster = k8slab.Cluster.synthetic(nodes=nodes, seed=0)
    workload = k8slab.Workload.synthetic(pods=pods, classes=classes, seed=0, cluster=cluster)
    looped, vectorized, scanned = 1_000_000 // nodes, max(10_000_000 // nodes, 200), max(50_000_000 // nodes, 1_000)
    looped, vectorized = sized((looped, vectorized), (20, 50))
    baselines = [
        Baseline("plain Python", looped, lambda: python_loop(cluster, workload, looped, "kube-default")()),
        Baseline("numpy", vectorized, lambda: numpy_scan(cluster, workload, vectorized, "kube-default")()),
        library_baseline("scan", cluster, workload, min(scanned, pods)),
    ]
    placement = measure(benchmark, cluster, workload, baselines, classes=classes, **info)
    assert placement.placed == pods


@pytest.mark.published
@in_cpu_time
@pytest.mark.parametrize("nodes", [1_000, 3_000, 10_000, 30_000, 100_000])
def test_against_nodes(benchmark: Any, nodes: int) -> None:
    """100 classes, ten pods per node."""
    measure_synthetic(benchmark, nodes, 10 * nodes, 100, sweep="nodes", x=nodes)


@pytest.mark.published
@in_cpu_time
@pytest.mark.parametrize("classes", [1, 10, 100, 1_000, 10_000, 50_000])
def test_against_classes(benchmark: Any, classes: int) -> None:
    """10,000 nodes and 50,000 pods. At the last point, all requests are distinct."""
    measure_synthetic(benchmark, NODES, 5 * NODES, classes, sweep="classes", x=classes)


def combined(*spec_of: SpecFactory) -> SpecFactory:
    return lambda app: {key: value for each in spec_of for key, value in each(app).items()}


SPREAD = spread({"topologyKey": ZONE, **HARD}, {"topologyKey": HOSTNAME, **SOFT})
# The pod constraints and node taints that activate each further score plugin of kube-default.
PLUGINS: dict[str, tuple[SpecFactory, bool]] = {
    "resources": (no_constraints, False),
    "+ taints": (no_constraints, True),
    "+ node affinity": (affinity(disk_affinity), True),
    "+ spread": (combined(SPREAD, affinity(disk_affinity)), True),
    "+ pod affinity": (combined(SPREAD, affinity(disk_affinity, host_anti_affinity, zone_affinity)), True),
}


@pytest.mark.published
@in_cpu_time
@pytest.mark.parametrize("name", PLUGINS)
def test_against_plugins(benchmark: Any, name: str) -> None:
    """5,000 nodes and 20,000 pods of 100 Deployments. Each step activates one more plugin."""
    spec_of, tainted = PLUGINS[name]
    inputs = deployments(sized(5_000, 100), 100, sized(20_000, 1_000), spec_of, tainted=tainted)
    baselines = [
        Baseline("plain Python", 5, lambda: inputs.place_by_reference(5), rounds=1),
        library_baseline("stepwise", inputs.cluster, inputs.workload, 50),
        library_baseline("scan", inputs.cluster, inputs.workload, sized(2_000, 200)),
    ]
    placement = measure(benchmark, inputs.cluster, inputs.workload, baselines, classes=100, sweep="plugins", x=name)
    assert placement.placed == len(inputs.workload)
