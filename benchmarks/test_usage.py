"""The cost of recorded usage in a run, against the cost of reading it, in CPU time."""

import json

import numpy as np
import pandas as pd
import pytest

import k8slab
from benchmarks.measuring import cpu_seconds, report
from benchmarks.sizes import assert_full_size, check_answer, sized
from k8slab.simulation import RecordedUsage
from tests.support.simulation.measured_usage import GIB, autoscaler, deployment, node, series

SAMPLES_PER_JOB, STEP_S = 200, 60


@pytest.mark.parametrize("jobs", sized([500, 5_000], [50]))
def test_samples_add_at_most_twice_the_time_of_reading_them(tmp_path, jobs):
    rng, count = np.random.default_rng(0), jobs * SAMPLES_PER_JOB
    names = [f"j{number}" for number in range(jobs)]
    table = {"job": names, "submit": rng.integers(0, 86_400, jobs), "duration": SAMPLES_PER_JOB * STEP_S}
    cluster = k8slab.Cluster.from_frame({"node": [f"n{n}" for n in range(jobs // 25)], "cpu": 32, "memory": "128Gi"})
    pods = k8slab.datasets.load_trace(pd.DataFrame(table | {"cpu": 4, "memory": "8Gi"})).workload(cluster)
    samples = {"job": np.repeat(names, SAMPLES_PER_JOB), "age": np.tile(np.arange(SAMPLES_PER_JOB) * STEP_S, jobs)}
    samples |= {"cpu": rng.integers(0, 4000, count) / 1000, "memory": rng.integers(2**30, 2**33, count)}
    pd.DataFrame(samples).to_csv(tmp_path / "usage.csv", index=False)

    def core_hours(usage):
        run = k8slab.Simulation(cluster, pods, usage=usage).run("completion", progress=False)
        assert run.metrics["cpu_used_mean"][0] > 0
        nodes = run.node_usage("1h")
        return (nodes["cpu_used_percent"] / 100 * nodes["cpu_milli"] / 1000 * nodes["present_s"] / 3600).sum()

    usage, reading_s = cpu_seconds(lambda: RecordedUsage(tmp_path / "usage.csv"))
    _, without_s = cpu_seconds(lambda: core_hours(None))
    used, with_s = cpu_seconds(lambda: core_hours(usage))
    assert used == pytest.approx(samples["cpu"].sum() * STEP_S / 3600)
    check_answer(round(used))
    ratio = (with_s - without_s) / reading_s
    report(f"{count:,} samples", f"read in {reading_s:.2f} s; they add {ratio:.2f} times that to {without_s:.2f} s")
    assert_full_size(ratio <= 2)


@pytest.mark.parametrize("workloads", sized([500], [5]))
def test_week_by_pod_is_read_and_matched_in_a_minute(tmp_path, workloads):
    """Each workload has six pods, and a rollout in the middle of the week."""
    dump = [node(f"n{number}", "64", "256Gi") for number in range(workloads // 5)]
    for number in range(workloads):
        dump += [*deployment(f"w{number}", [f"n{number // 5}"] * 6), autoscaler(f"w{number}", 6, 12)]
    pods = [
        (f"w{w}-{revision}-bcdf{p}", first)
        for w in range(workloads)
        for p in range(4, 10)
        for revision, first in (("66f9b", 0), ("5c8d7", 1008))
    ]
    for resource, value in (("cpu", 0.4), ("memory", GIB)):
        listed = (json.dumps(series([value] * 1008, first, pod=pod, container="main")) for pod, first in pods)
        (tmp_path / resource).write_text(f"[{','.join(listed)}]")
    usage, reading_s = cpu_seconds(lambda: RecordedUsage({name: tmp_path / name for name in ("cpu", "memory")}))
    run, running_s = cpu_seconds(lambda: k8slab.Simulation.from_kubernetes(dump, usage=usage).run("5m", progress=False))
    cores = run.pod_usage("5m")["cpu_used_milli"].sum() / 1000
    assert cores == pytest.approx(workloads * 6 * 0.4)
    check_answer(round(cores))
    report(f"{workloads * 6:,} pods", f"read in {reading_s:.1f} s; matched and run for 5 min in {running_s:.1f} s")
    assert_full_size(reading_s + running_s <= 60)
