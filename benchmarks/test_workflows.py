"""The cost of the metrics of workflows. `test_interfaces.py` has their dependencies and orders."""

import numpy as np
import pandas as pd
import pytest

import k8slab
from benchmarks.figures import publish_change
from benchmarks.sizes import check_answer, sized
from benchmarks.timing import once

pytestmark = pytest.mark.published

TASKS, TASKS_PER_WORKFLOW, TASKS_PER_CORE, MEAN_S, LOAD = sized(20_000, 200), 20, 50, 100, 0.9


class Study:
    """Workflows whose tasks arrive together. The cluster grows with their number."""

    def __init__(self, tasks=TASKS, *, has_workflows=True):
        rng = np.random.default_rng(0)
        cores = tasks // TASKS_PER_CORE
        self.workflow = np.arange(tasks) // TASKS_PER_WORKFLOW
        gaps_s = rng.exponential(TASKS_PER_WORKFLOW * MEAN_S / (LOAD * cores), tasks // TASKS_PER_WORKFLOW)
        self.table = pd.DataFrame({"pod": np.arange(tasks).astype(str), "cpu": 1, "memory": "1Gi"})
        self.table["submit_s"] = gaps_s.cumsum().round(3)[self.workflow]
        self.table["duration_s"] = rng.exponential(MEAN_S, tasks).round(3)
        self.cluster = k8slab.Cluster.from_frame({"count": [cores // 4], "cpu": 4, "memory": "16Gi"})
        self.has_workflows = has_workflows

    def __call__(self):
        """Read the table, simulate it, and compute the metrics."""
        if self.has_workflows:
            pods = k8slab.Workload.from_frame(self.table.assign(query=self.workflow), columns={"workflow": "query"})
        else:
            pods = k8slab.Workload.from_frame(self.table)
        self.run = k8slab.Simulation(self.cluster, pods, queue="fcfs").run("completion", progress=False)
        return self.run.metrics

    def mean_s(self):
        """Return the mean completion time of the workflows, after checking the metric against the pods."""
        pods = self.run.frames.pods
        mean_s = (pods["ended_s"] - pods["arrived_s"]).groupby(self.workflow).max().mean()
        if self.has_workflows:
            assert self.run.metrics["workflow_jct_mean"][0] == pytest.approx(mean_s)
        check_answer(float(mean_s))
        return mean_s


def best_seconds(*studies, rounds=7):
    return np.min([[once(study)[1] for study in studies] for _ in range(sized(rounds, 1))], axis=0)


def test_workflow_metrics():
    grouped, plain = Study(), Study(has_workflows=False)
    seconds, plain_s = best_seconds(grouped, plain)
    assert grouped.mean_s() == plain.mean_s()
    publish_change("Group 20,000 tasks into workflows", seconds, plain_s, limit=1.2)
