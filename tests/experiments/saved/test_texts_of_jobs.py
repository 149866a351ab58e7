"""The texts about jobs agree with their metrics, also after loading."""

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab import Cluster, Simulation, Workload
from k8slab.domain.cluster.job_columns import DUE_IN_S

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")
CLUSTER = Cluster.from_frame(pd.DataFrame({"name": ["node"], "cpu": ["8"], "memory": ["32Gi"]}))


def jobs(cores):
    """Return jobs of ten minutes that arrive at time 0."""
    frame = pd.DataFrame({"cpu": list(map(str, cores)), "memory": "1Gi", "arrival_s": 0, "duration_s": 600})
    return Workload.from_frame(frame.assign(name=[f"job-{number}" for number in range(len(cores))]))


@pytest.mark.parametrize(
    ("workload", "claim"),
    [
        (jobs([8] * 6), "The p95 wait time was 47m"),
        (jobs([8, 16]), "too large"),
        (jobs([8] * 6).with_arrays(**{DUE_IN_S: np.full(6, 700.0)}), "deadline"),
    ],
    ids=["waits", "oversized job", "deadlines"],
)
def test_loaded_run_to_completion_without_a_queue_has_its_text_and_plot(workload, claim, tmp_path):
    run = Simulation(CLUSTER, workload).run("completion", progress=False)
    run.save(tmp_path)
    loaded = k8slab.load(tmp_path)
    assert claim in run.text
    assert loaded.text == run.text
    assert loaded.plot().get_title("left")


def test_percentiles_of_waits_count_the_jobs_that_a_time_limit_cut_off():
    run = Simulation(CLUSTER, jobs([8] * 10), queue="fcfs").run("9m", progress=False)
    assert run.metrics["total_wait_mean"][0] == pytest.approx(np.mean([0] + [540] * 9))
    assert "The p95 wait time was 9m," in run.text


def test_replay_says_how_each_kind_of_unfinished_job_counts():
    oversized = k8slab.replay(jobs([8, 16]), CLUSTER, progress=False).text
    assert "too large" in oversized
    assert "time limit" not in oversized
    cut_off = k8slab.replay(jobs([8, 8]), CLUSTER, until="15m", progress=False).text
    assert "time limit" in cut_off
    assert "too large" not in cut_off


def test_manifest_of_a_replay_follows_an_assigned_frame():
    result = k8slab.replay(jobs([8, 8]), CLUSTER, seeds=3, workers=1, progress=False)
    assert result.manifest()["seeds"] == [0, 1, 2]
    result.frame = result.frame[result.frame["seed"] < 2]
    assert result.manifest()["seeds"] == [0, 1]
