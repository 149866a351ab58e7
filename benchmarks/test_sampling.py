"""kube-scheduler's node sampling (500 feasible nodes of 5,000) against the full scan and the exact fast paths."""

import statistics
import time
from typing import Any

import numpy as np
import pytest

import k8slab
from benchmarks.figures import assert_duration
from benchmarks.measuring import cpu_seconds, digest, report
from benchmarks.objects import HARD, HOSTNAME, SOFT, ZONE, deployments, no_constraints, spread
from benchmarks.sizes import assert_full_size, check_answer, sized
from k8slab.experiments.scheduling.placement import build_columns

NODES, PODS = sized(5_000, 500), sized(20_000, 1_000)
# The number of pods that each baseline places.
SCANNED_PODS, STEPWISE_PODS = sized(4_000, 200), sized(100, 20)
BY_ZONE_AND_HOST = spread({"topologyKey": ZONE, **HARD}, {"topologyKey": HOSTNAME, **SOFT})
# The pods' constraints, and the limit on the time with a 10 % sample, in calibration loops.
ROWS = {"no constraints": (no_constraints, 5.0), "hard zone spread, soft hostname spread": (BY_ZONE_AND_HOST, 14.0)}


@pytest.mark.benchmark(timer=time.process_time)
@pytest.mark.parametrize("name", ROWS)
def test_sampling_speedup(benchmark: Any, name: str) -> None:
    spec_of, limit = ROWS[name]
    inputs = deployments(NODES, 200, PODS, spec_of)
    exact = k8slab.policy("kube-default")
    sampled = exact.sampled()

    def place(policy: k8slab.Policy, pods: int, path: Any = None) -> k8slab.Placement:
        workload = inputs.workload.take(np.arange(pods))
        return k8slab.schedule(inputs.cluster, workload, policy, ties="lowest", path=path, progress=False)

    placement = benchmark.pedantic(place, (sampled, PODS), rounds=5, warmup_rounds=1)
    assert placement.path == "scan"
    assert placement.placed == PODS
    assert (placement.requested() <= placement.allocatable).all()
    slow = place(sampled, STEPWISE_PODS, "stepwise")
    assert digest(slow.node_rows) == digest(placement.node_rows[:STEPWISE_PODS])
    assert slow.starts is not None
    assert placement.starts is not None
    assert slow.starts.tolist() == placement.starts[:STEPWISE_PODS].tolist()
    rates = {"sampled": PODS / benchmark.stats.stats.median}
    place(exact, 1, "scan")
    scanned, seconds = cpu_seconds(lambda: place(exact, SCANNED_PODS, "scan"))
    rates["full scan"] = SCANNED_PODS / seconds
    place(exact, PODS)
    engine, seconds = cpu_seconds(lambda: place(exact, PODS))
    rates["exact fast path"] = PODS / seconds
    assert digest(scanned.node_rows) == digest(engine.node_rows[:SCANNED_PODS])
    benchmark.extra_info.update(nodes=NODES, pods=PODS, digest=digest(placement.node_rows), rates=rates)
    check_answer(placement.node_rows)
    summary = ", ".join(f"{way} {rate:,.0f}" for way, rate in rates.items())
    report(name, f"{summary} pods/s")
    speedup = rates["sampled"] / rates["full scan"]
    report("Sampling", f"{speedup:.1f} times as fast as the full scan")
    assert_duration("A 10 % sample", benchmark.stats.stats.median, limit=limit)


def test_cost_grows_with_sample_size() -> None:
    """CPU time per pod against the sampled percentage of 10,000 nodes."""
    cluster = k8slab.Cluster.synthetic(nodes=10_000, zones=3, seed=0)
    workload = k8slab.Workload.synthetic(pods=sized(4_000, 100), classes=100, seed=0, cluster=cluster)
    inputs, each = build_columns(cluster, workload), {}
    for percentage in (5, 10, 20, 40, 80):
        policy = k8slab.policy("kube-default").sampled(percentage)
        policy.place(*inputs, path="scan")
        decisions, seconds = cpu_seconds(lambda policy=policy: policy.place(*inputs, path="scan"))
        visited = np.diff([*decisions.starts.tolist(), decisions.next_start]) % len(cluster)
        assert statistics.median(visited.tolist()) == 100 * percentage
        check_answer(decisions.node_rows)
        each[percentage] = 1e6 * seconds / len(workload)
    print("\n" + ", ".join(f"{share} %: {cost:.1f} us per pod" for share, cost in each.items()))
    assert_full_size(each[5] < each[80] / 4)
