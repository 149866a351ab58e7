"""Preemptive queues on generated GPU jobs, against a plain Python scheduler, in CPU time.

Needs the environment variable K8SLAB_DATA: a folder next to a folder conformance/gpu-jobs with reference.py. A time
covers the simulation from its inputs to the jobs frame.
"""

import runpy
from functools import partial
from typing import Any

import numpy as np
import pandas as pd
import pytest

import k8slab
from benchmarks.figures import publish_against
from benchmarks.measuring import cpu_seconds, data_path, peak_bytes, report
from benchmarks.sizes import assert_full_size, check_answer, sized
from k8slab.datasets import Trace, load_trace
from k8slab.simulation import LocalitySpeed

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
POLICIES = {"srtf": "shortest", "srsf": "shortest-gpu", "tiresias": "dlas-gpu"}


def gpu_jobs(count: int, gpus: int, load: float = 0.9) -> Trace:
    """Return Poisson arrivals with mostly small jobs and log-normal run times, which offer this load."""
    rng = np.random.default_rng(0)
    sizes = rng.choice([1, 2, 4, 8, 16, 32], count, p=[0.5, 0.1, 0.15, 0.18, 0.05, 0.02])
    duration_s = np.clip(rng.lognormal(7.5, 1.5, count), 10, 3 * 86_400).round()
    submit_s = np.cumsum(rng.exponential((sizes * duration_s).mean() / gpus / load, count)).round()
    return load_trace(pd.DataFrame({"gpus": sizes, "submit": submit_s - submit_s[0], "duration": duration_s}))


def on_nodes(trace: Trace, nodes: int = 80) -> tuple[k8slab.Cluster, k8slab.Workload]:
    names = [f"node-{row}" for row in range(nodes)]
    cluster = k8slab.Cluster.from_frame(pd.DataFrame({"node": names, "cpu": 96, "memory": "1Ti", "gpu": 8}))
    return cluster, trace.workload(cluster)


def simulate(queue: str, cluster: k8slab.Cluster, workload: k8slab.Workload, **settings: Any) -> pd.DataFrame:
    return k8slab.Simulation(cluster, workload, queue=queue, **settings).run("completion", progress=False).frames.jobs


def reference_ends(trace: Trace, gpus: int, queue: str) -> list[int]:
    code = runpy.run_path(str(data_path("..", "conformance", "gpu-jobs", "reference.py")))
    rows = trace.jobs.assign(gpus=trace.jobs["gpu_milli"] // 1000)[["gpus", "submit_s", "duration_s"]].astype(int)
    jobs = [code["Job"](number, *row) for number, row in enumerate(rows.to_numpy().tolist())]
    return [job.end for job in code["run_events"](jobs, 1, gpus, POLICIES[queue])]


@pytest.mark.parametrize("queue", [pytest.param("tiresias", marks=pytest.mark.published), "srtf", "srsf"])
def test_pool_against_the_reference(queue: str) -> None:
    trace, gpus = gpu_jobs(sized(10_000, 300), 256), 256
    simulate(queue, *gpu_jobs(100, gpus).pool(gpus=gpus))  # load the kernels
    expected, reference_s = cpu_seconds(partial(reference_ends, trace, gpus, queue), rounds=1)
    jobs, pool_s = cpu_seconds(partial(simulate, queue, *trace.pool(gpus=gpus)))
    assert jobs["end_s"].tolist() == expected
    check_answer(jobs["end_s"])
    case = f"Replay {len(trace):,} generated jobs under `{queue}`, on a pool of {gpus} GPUs at 90 % load"
    if queue == "tiresias":
        publish_against("A scheduler in plain Python", case, pool_s, reference_s, limit=0.075)
    else:
        report(case, f"{pool_s:.2f} s; {reference_s / pool_s:.1f} times as fast as a scheduler in plain Python")
    assert_full_size(reference_s / pool_s >= 10)


@pytest.mark.parametrize("queue", ["srtf", "tiresias"])
def test_ten_times_the_jobs_on_80_nodes(queue: str) -> None:
    """Under `tiresias`, the largest jobs rarely find whole nodes, so the backlog grows with the trace."""
    small, large = (on_nodes(gpu_jobs(count, 640)) for count in sized((10_000, 100_000), (100, 1_000)))
    _, small_s = cpu_seconds(partial(simulate, queue, *small))
    jobs, large_s = cpu_seconds(partial(simulate, queue, *large), rounds=2)
    check_answer(jobs["end_s"])
    assert (jobs["status"] == "completed").all()
    peak = peak_bytes(partial(simulate, queue, *large))
    print(f"\n{queue}: {large_s:.1f} s, {large_s / small_s:.1f} times the time, peak {peak / 1e6:,.0f} MB", end="")
    assert_full_size(large_s / small_s <= 15)
    assert_full_size(peak < 1e9)


def test_ten_times_the_nodes_with_a_speed_model() -> None:
    run = partial(simulate, "tiresias", speed=LocalitySpeed(across_nodes=0.8))
    small, large = (on_nodes(gpu_jobs(40 * nodes, 8 * nodes, load=0.8), nodes) for nodes in sized((24, 240), (6, 12)))
    _, small_s = cpu_seconds(partial(run, *small))
    jobs, large_s = cpu_seconds(partial(run, *large))
    check_answer(jobs["end_s"])
    assert (jobs["status"] == "completed").all()
    assert jobs["preemptions"].any()
    print(f"\n{large_s:.1f} s, {large_s / small_s:.1f} times the time", end="")
    assert_full_size(large_s / small_s <= 25)
