"""kube-default with inter-pod constraints on 5,000 nodes: `schedule()`, full scan, NumPy and the Python reference."""

import time
from typing import Any, NamedTuple

import pytest

from benchmarks.figures import publish_duration
from benchmarks.measuring import Baseline, library_baseline, measure
from benchmarks.objects import (
    HARD,
    HOSTNAME,
    SOFT,
    ZONE,
    SpecFactory,
    affinity,
    deployments,
    host_anti_affinity,
    no_constraints,
    spread,
    zone_affinity,
)
from benchmarks.sizes import assert_full_size, check_answer, sized

NODES = sized(5_000, 200)
# The number of pods that each baseline places.
SCANNED_PODS, STEPWISE_PODS, REFERENCE_PODS = sized((4_000, 100, 15), (200, 20, 3))
SPREAD = spread({"topologyKey": ZONE, **HARD}, {"topologyKey": HOSTNAME, **SOFT}, {"topologyKey": ZONE, **SOFT})
BY_ZONE_AND_HOST = spread({"topologyKey": ZONE, **HARD}, {"topologyKey": HOSTNAME, **SOFT})


class Row(NamedTuple):
    """A workload, the minimum rates (pods/s) of the full scan and of `schedule()`, and the expected path."""

    spec_of: SpecFactory
    apps: int
    pods: int
    min_scan_rate: int
    min_rate: int
    path: str = "groups"
    with_services: bool = False


PUBLISHED = "hard zone spread, soft hostname spread"
ROWS = {
    "no constraints": Row(no_constraints, 20, 4_000, 10_000, 10_000, path="tree"),
    "system default spread": Row(no_constraints, 20, 4_000, 2_000, 2_000, with_services=True),
    "hard and soft spread": Row(SPREAD, 20, 4_000, 2_000, 2_000, with_services=True),
    "hard hostname anti-affinity": Row(affinity(host_anti_affinity), 20, 4_000, 2_000, 2_000),
    "soft zone affinity": Row(affinity(zone_affinity), 20, 4_000, 2_000, 2_000),
    "hard zone spread, soft hostname spread": Row(BY_ZONE_AND_HOST, 200, 100_000, 2_000, 50_000),
    "hard hostname anti-affinity, soft zone affinity": Row(
        affinity(host_anti_affinity, zone_affinity), 200, 100_000, 2_000, 30_000
    ),
}


@pytest.mark.benchmark(timer=time.process_time)
@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=pytest.mark.published if name == PUBLISHED else ()) for name in ROWS]
)
def test_kube_default_with_constraints(benchmark: Any, name: str) -> None:
    row = ROWS[name]
    row = row._replace(pods=sized(row.pods, 2_000))
    inputs = deployments(NODES, row.apps, row.pods, row.spec_of, with_services=row.with_services)
    baselines = [
        library_baseline("scan", inputs.cluster, inputs.workload, SCANNED_PODS),
        library_baseline("stepwise", inputs.cluster, inputs.workload, STEPWISE_PODS),
        Baseline("plain Python", REFERENCE_PODS, lambda: inputs.place_by_reference(REFERENCE_PODS), rounds=1),
    ]
    info = {"row": name, "classes": row.apps, "target": row.min_rate}
    placement = measure(benchmark, inputs.cluster, inputs.workload, baselines, rounds=5, **info)
    assert_full_size(placement.path == row.path)
    check_answer(placement.path)
    assert placement.placed == row.pods
    assert_full_size(benchmark.extra_info["full scan"] > row.min_scan_rate)
    assert_full_size(benchmark.extra_info["engine"] > row.min_rate)
    if name == PUBLISHED:
        case = f"Place {row.pods:,} pods with hard zone spread and soft hostname spread on {NODES:,} nodes"
        publish_duration(case, benchmark.stats.stats.median, limit=10)
