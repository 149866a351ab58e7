"""EASY backfilling on the whole Gaia log, against a plain Python scheduler, in CPU time.

Needs the environment variable K8SLAB_DATA: a folder with traces/UniLu-Gaia-2014-2.swf.gz, next to a folder
conformance/batch with reference.py. A time covers the simulation from its inputs to the jobs frame.
"""

import runpy
from dataclasses import replace
from functools import partial

import numpy as np
import pandas as pd
import pytest

import k8slab
from benchmarks.figures import Headline, publish_against, publish_duration
from benchmarks.measuring import cpu_seconds, data_path, peak_bytes
from benchmarks.sizes import SMALL, assert_full_size, check_answer
from k8slab.datasets import Trace, load_trace

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
WAIT_SUM_S = 9_582_187
CORES_PER_NODE = 12


def gaia() -> Trace:
    trace = load_trace(data_path("traces", "UniLu-Gaia-2014-2.swf.gz")).cleaned()
    return trace.select(np.arange(len(trace)) < 1_500) if SMALL else trace


def on_nodes(trace: Trace) -> tuple[k8slab.Cluster, k8slab.Workload]:
    """Return the log's 2,004 processors as 167 nodes, with enough memory for every pod."""
    names = [f"node-{row}" for row in range(2004 // CORES_PER_NODE)]
    cluster = k8slab.Cluster.from_frame(pd.DataFrame({"node": names, "cpu": CORES_PER_NODE, "memory": "2Ti"}))
    return cluster, trace.workload(cores_per_pod=CORES_PER_NODE)


def easy(cluster: k8slab.Cluster, workload: k8slab.Workload) -> pd.DataFrame:
    return k8slab.Simulation(cluster, workload, queue="easy").run("completion", progress=False).frames.jobs


@pytest.mark.published
def test_easy_against_the_reference() -> None:
    trace = gaia()
    schedule = runpy.run_path(str(data_path("..", "conformance", "batch", "reference.py")))["schedule"]
    rows = trace.jobs[["submit_s", "duration_s", "pods", "estimate_s"]].astype(int).to_numpy().tolist()
    easy(*trace.pool())  # load the kernels
    expected, reference_s = cpu_seconds(partial(schedule, rows, 2004, "easy"), rounds=1)
    pool, pool_s = cpu_seconds(partial(easy, *trace.pool()))
    nodes, nodes_s = cpu_seconds(partial(easy, *on_nodes(trace)))
    assert pool["start_s"].tolist() == expected
    assert_full_size(pool["wait_s"].sum() == WAIT_SUM_S)
    assert (nodes["status"] == "completed").all()
    check_answer(pool["start_s"], nodes["start_s"])
    case = f"Replay the {len(trace):,} jobs of the cleaned HPC job log Gaia under `easy`"
    publish_against("A scheduler in plain Python", f"{case}, on one pool", pool_s, reference_s, limit=0.09)
    publish_duration(f"{case}, on 167 nodes of 12 cores", nodes_s, limit=16, headline=Headline.REPLAY)
    assert_full_size(reference_s / pool_s >= 10)
    assert_full_size(reference_s / nodes_s >= 2)


@pytest.mark.parametrize("inputs", [Trace.pool, on_nodes])
def test_ten_times_the_jobs(inputs) -> None:
    trace = gaia()
    jobs, period_s = trace.jobs, 2 * trace.jobs["submit_s"].max()
    copies = [jobs.assign(job=jobs["job"] + f"-{k}", submit_s=jobs["submit_s"] + k * period_s) for k in range(10)]
    repeated = inputs(replace(trace, jobs=pd.concat(copies, ignore_index=True)))
    _, small_s = cpu_seconds(partial(easy, *inputs(trace)))
    large, large_s = cpu_seconds(partial(easy, *repeated))
    assert (large["status"] == "completed").sum() == 10 * len(trace)
    check_answer(large["start_s"])
    peak = peak_bytes(partial(easy, *repeated))
    print(f"\n{inputs.__name__}: {large_s / small_s:.1f} times the time, peak allocation {peak / 1e6:,.0f} MB", end="")
    assert_full_size(large_s / small_s <= 15)
    assert_full_size(peak < 1e9)
