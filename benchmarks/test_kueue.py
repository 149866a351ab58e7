"""Kueue with 30 ClusterQueues in 5 cohorts, against `drf` on the same jobs and nodes, in CPU time.

The offered load is 1.1. A time covers the simulation from its inputs to the jobs frame.
"""

from functools import partial
from typing import Any

import numpy as np
import pandas as pd
import pytest

import k8slab
from benchmarks.figures import publish_duration
from benchmarks.measuring import cpu_seconds, report
from benchmarks.sizes import assert_full_size, check_answer, sized

pytestmark = pytest.mark.filterwarnings("ignore:Preemption cycle")
QUEUES, CORES = 30, 16


def configuration(policy: str, cores: int = CORES) -> k8slab.Kueue:
    def manifest(kind: str, name: str, **spec: Any) -> dict[str, Any]:
        return {"apiVersion": "kueue.x-k8s.io/v1beta2", "kind": kind, "metadata": {"name": name}, "spec": spec}

    quotas = [{"name": "cpu", "nominalQuota": cores}, {"name": "memory", "nominalQuota": f"{4 * cores}Gi"}]
    preemption = {"withinClusterQueue": "Never" if policy == "Any" else policy, "reclaimWithinCohort": policy}
    shared = {
        "namespaceSelector": {},
        "resourceGroups": [{"coveredResources": ["cpu", "memory"], "flavors": [{"name": "any", "resources": quotas}]}],
        "preemption": preemption,
    }
    objects = [manifest("ResourceFlavor", "any")]
    for team in range(QUEUES):
        objects.append(manifest("ClusterQueue", f"team-{team}", cohortName=f"cohort-{team % 5}", **shared))
        objects.append(manifest("LocalQueue", f"team-{team}", clusterQueue=f"team-{team}"))
    return k8slab.Kueue(objects)


def jobs(count: int, priorities: int = 3, quota: int = CORES) -> k8slab.Workload:
    rng = np.random.default_rng(0)
    count = sized(count, count // 20)
    cores, duration_s = rng.choice([1, 2, 4, 8], count), rng.integers(60, 1200, count)
    span_s = (cores * duration_s).sum() / (1.1 * QUEUES * quota)
    return k8slab.Workload.from_frame(
        {
            "pod": [f"job-{number}" for number in range(count)],
            "cpu": cores,
            "memory": [f"{3 * n}Gi" for n in cores],
            "namespace": [f"team-{team}" for team in rng.integers(QUEUES, size=count)],
            "duration_s": duration_s,
            "priority": rng.integers(priorities, size=count),
            "arrival_s": np.sort(rng.integers(span_s, size=count)),
        }
    )


def simulate(workload: k8slab.Workload, cores: int = QUEUES * CORES, **settings: Any) -> pd.DataFrame:
    pool = k8slab.Cluster.from_frame({"node": ["pool"], "cpu (cores)": [cores], "memory": ["32Ti"], "pods": [10_000]})
    frame = k8slab.Simulation(pool, workload, **settings).run("completion", progress=False).frames.jobs
    assert (frame["status"] == "completed").all()
    check_answer(frame[["start_s", "end_s"]])
    return frame


def against_drf(policy: str, workload: k8slab.Workload, rounds: int) -> tuple[float, float]:
    """Return the CPU time of Kueue in seconds, and its ratio to that of `drf`. Both are medians of alternating runs."""
    runs = [partial(simulate, queue="drf"), partial(simulate, kueue=configuration(policy))]
    for run in runs:
        run(workload.take(range(sized(200, 10))))  # load the kernels
    results = [[cpu_seconds(partial(run, workload), rounds=1) for run in runs] for _ in range(sized(rounds, 1))]
    assert results[0][1][0]["requeues"].any() == (policy != "Never")
    drf_s, kueue_s = np.median([[seconds for _, seconds in pair] for pair in results], axis=0)
    return kueue_s, kueue_s / drf_s


@pytest.mark.published
def test_equal_priorities_against_the_compiled_drf() -> None:
    seconds, ratio = against_drf("Never", jobs(5000, priorities=1), rounds=5)
    report("Kueue, against the compiled `drf`", f"{ratio:.0f} times the time")
    publish_duration(f"Replay 5,000 jobs of equal priority under Kueue with {QUEUES} queues", seconds, limit=18)
    assert_full_size(ratio <= 45)


def test_three_priorities_against_drf() -> None:
    """Under `drf`, these pods preempt each other on the node."""
    seconds, ratio = against_drf("LowerPriority", jobs(5000), rounds=1)
    print(f"\n{seconds:.1f} s, {ratio:.2f} times the time of drf")
    assert_full_size(ratio <= 20)


@pytest.mark.parametrize(("policy", "priorities"), [("Never", 1), ("Never", 3), ("LowerPriority", 3)])
def test_ten_times_the_jobs(policy: str, priorities: int) -> None:
    run = partial(simulate, kueue=configuration(policy))
    run(jobs(200))
    # The small runs surround the large one, because the speed of a machine drifts.
    counts = sized((5000, 5000, 50_000, 5000, 5000), (1000, 1000, 8000))
    times = [cpu_seconds(partial(run, jobs(n, priorities)), rounds=1)[1] for n in counts]
    large_s, small_s = times.pop(2), np.mean(times)
    print(f"\n{policy}, {priorities}: {small_s:.1f} s; ten times the jobs take {large_s / small_s:.1f} times as long")
    assert_full_size(large_s <= 15 * small_s)


def test_ten_times_the_quota_with_reclaiming() -> None:
    """Each cohort then has ten times the running jobs, which a search for victims must not visit."""
    seconds = []
    for factor in (1, sized(10, 3)):
        quota = factor * CORES
        workload = jobs(2000 * factor, priorities=1, quota=quota)
        frame, run_s = cpu_seconds(partial(simulate, workload, QUEUES * quota, kueue=configuration("Any", quota)))
        assert_full_size(frame["requeues"].any())
        seconds.append(run_s)
    small_s, large_s = seconds
    print(f"\n{large_s:.1f} s, {large_s / small_s:.1f} times the time")
    assert_full_size(large_s <= 18 * small_s)
