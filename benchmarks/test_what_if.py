"""`what_if()` on one core and on all cores, against one `schedule()` call per variant."""

import os
import time
from dataclasses import replace
from fractions import Fraction
from typing import Any

import pytest

import k8slab
from benchmarks.measuring import digest
from benchmarks.sizes import assert_full_size, check_answer, sized

NODES, PODS, VARIANTS = sized(5_000, 100), sized(100_000, 2_000), 16


def variants(kind: str) -> dict[str, dict[str, Any]]:
    """Return 16 variants that differ in the seed, a score weight or the requests."""
    made: dict[str, dict[str, Any]] = {}
    for number in range(VARIANTS):
        changes: dict[str, dict[str, Any]] = {
            "seeds": {"seed": number, "ties": "random"},
            "weights": {"weights": {"NodeResourcesBalancedAllocation": number}},
            "requests": {"requests": {"cpu": 1 - number / 40}},
        }
        made[f"{kind} {number}"] = changes[kind]
    return made


def wall_seconds(run: Any, rounds: int = 3) -> tuple[Any, float]:
    """Return the result of `run` and its shortest wall-clock time in seconds."""
    found, times = None, []
    for _ in range(sized(rounds, 1)):
        start = time.perf_counter()
        found = run()
        times.append(time.perf_counter() - start)
    return found, min(times)


@pytest.mark.parametrize("kind", ["seeds", "weights", "requests"])
def test_sixteen_variants_in_one_call(benchmark: Any, kind: str) -> None:
    cluster = k8slab.Cluster.synthetic(nodes=NODES, zones=3, seed=0)
    workload = k8slab.Workload.synthetic(pods=PODS, classes=100, seed=0, cluster=cluster)
    requested = variants(kind)
    cores = len(os.sched_getaffinity(0))

    def one_by_one() -> list[k8slab.Placement]:
        return [schedule_variant(cluster, workload, changes) for changes in requested.values()]

    def at_once(workers: int) -> k8slab.WhatIf:
        return k8slab.what_if(cluster, workload, requested, workers=workers, progress=False)

    at_once(1), one_by_one()
    separate, separate_s = wall_seconds(one_by_one)
    timings = {"one by one": separate_s}
    for workers in sorted({1, cores}):
        found, timings[f"{workers} at a time"] = wall_seconds(lambda workers=workers: at_once(workers))
        hashes = [digest(each.node_rows) for each in separate]
        assert [digest(each.node_rows) for each in found.placements.values()] == hashes
        assert found.frame["placed"].tolist() == [each.placed for each in separate]
    check_answer(hashes)
    assert len(set(hashes)) > VARIANTS // 2
    benchmark.extra_info.update(nodes=NODES, pods=PODS, variants=VARIANTS, seconds=timings, cores=cores)
    benchmark.pedantic(at_once, (cores,), rounds=1)
    ways = ", ".join(f"{way} {seconds:.2f} s" for way, seconds in timings.items())
    print(f"\n{VARIANTS} {kind} of {PODS:,} pods on {NODES:,} nodes: {ways}")
    # what_if() also computes the metrics frame, which schedule() does not.
    assert_full_size(timings["1 at a time"] < 1.4 * separate_s)
    if cores > 1:
        assert_full_size(timings[f"{cores} at a time"] < 0.7 * separate_s)


def schedule_variant(cluster: k8slab.Cluster, workload: k8slab.Workload, changes: dict[str, Any]) -> k8slab.Placement:
    """Compute one variant with `schedule()`."""
    policy = k8slab.policy("kube-default")
    for score, weight in changes.get("weights", {}).items():
        policy = policy.with_weight(score, weight)
    for resource, factor in changes.get("requests", {}).items():
        requests = workload.requests.copy()
        row = workload.schema.index(resource)
        exact = Fraction(factor).limit_denominator(40)  # A product of floats can round up one unit too far.
        requests[:, row] = -(-requests[:, row] * exact.numerator // exact.denominator)
        workload = replace(workload, requests=requests)
    return k8slab.schedule(
        cluster, workload, policy, seed=changes.get("seed", 0), ties=changes.get("ties"), progress=False
    )
