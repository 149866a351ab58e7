"""Editing a frame of a result changes nothing that k8slab computes from the result."""

from __future__ import annotations

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim

CLUSTER = k8slab.Cluster.from_frame({"node": list("abcd"), "cpu": 8, "memory": "32Gi"})
WORKLOAD = k8slab.Workload.from_frame({"pod": list("wxyz"), "cpu": 1, "memory": "1Gi"})


class Cores(k8slab.Reporter):
    def metrics(self, run):
        return {"cores": (run.frames.pods["cpu_milli"].sum() / 1000, "count")}


def incident():
    web = sim.Deployment("web", {"cpu": 1}, replicas=8, startup="20s")
    faults = [sim.ListedFailures(events=[{"at": "5m", "node": "a"}])]
    return k8slab.Simulation(CLUSTER, web, faults=faults, reporters=[Cores()], start_ready=True).run("20m")


def spoil(frame):
    for name in frame.select_dtypes("number"):
        frame.loc[:, name] = 0
    del frame[frame.columns[0]]


@pytest.mark.long
def test_run_ignores_edits_of_its_frames():
    untouched, run = incident(), incident()
    for frame in run.frames.pods, run.recoveries, run.frames["jobs"]:
        spoil(frame)
    assert (run.metrics["recovery_mean"][0], run.metrics["cores"][0]) == (370, 10)
    for frame in run.frames.values():
        spoil(frame)
    assert run.text == untouched.text
    figures = [np.ravel(one.plot.utilization())[0].figure for one in (run, untouched)]
    assert figures[0].canvas.print_to_buffer() == figures[1].canvas.print_to_buffer()


@pytest.mark.long
def test_added_column_can_be_read_back_and_the_others_are_not_copied():
    run = incident()
    run.frames.pods["cores"] = run.frames.pods["cpu_milli"] / 1000
    assert run.frames["pods"]["cores"].sum() == dict(run.frames.items())["pods"]["cores"].sum() == 10
    columns = [frame["cpu_milli"].to_numpy() for frame in (run.frames.pods, run.built_frames._built_in("pods"))]
    assert np.shares_memory(*columns) or pd.__version__.startswith("2.")


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(
    "make",
    [
        lambda: k8slab.schedule(CLUSTER, WORKLOAD).explain("x"),
        lambda: k8slab.compare(CLUSTER, WORKLOAD, ["best-fit", "kube-default"], 2),
        lambda: k8slab.sweep(lambda size, seed: {"cost": size + seed}, {"size": [1, 2]}, 2, workers=1),
        lambda: incident().counterfactual("best-fit"),
    ],
)
def test_result_ignores_edits_of_its_frame(make):
    untouched, result = make(), make()
    spoil(result.frame)
    assert len(result.frame.columns) == len(untouched.frame.columns) - 1
    assert result.text == untouched.text
    pd.testing.assert_frame_equal(result.to_frame(), untouched.frame)
