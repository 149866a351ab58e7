"""Reporters that share the usage of pods give the results that each gives alone."""

import pandas as pd
import pytest

import k8slab
from k8slab.analysis import ResponseTime
from k8slab.analysis.measures import shared_usage
from k8slab.analysis.runtime.reporter import Reporter
from k8slab.simulation import Deployment, Load

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")


class UnservedSoFar(Reporter):
    def metrics(self, run):
        return {"seen_percent": run.metrics["unserved_load_percent"]}


def reporter(workload, step="15s"):
    return ResponseTime(workload, "20ms", "200ms", threads=1, step=step, name=f"{workload}_response_time")


def run_with(reporters):
    """Three services compete for two nodes. The one thread of each replica of `c` cannot keep up."""
    services = [
        Deployment(name, {"cpu": 1.2}, replicas=2, load=Load(cpu=cpu, swing=0.1, period="5m"))
        for name, cpu in {"a": 1, "b": 1.5, "c": 2.2}.items()
    ]
    cluster = k8slab.Cluster.from_frame({"count": [2], "cpu": 4, "memory": "8Gi"})
    return k8slab.Simulation(cluster, services, reporters=reporters).run("10m")


@pytest.mark.parametrize("max_rows", [1, 170, 1_000_000])
def test_each_frame_equals_that_of_the_reporter_alone(max_rows, monkeypatch):
    monkeypatch.setattr(shared_usage, "MAX_SHARED_ROWS", max_rows)
    reporters = [reporter("a"), reporter("b", step="1m"), reporter("c")]
    together = run_with(reporters)
    for item in reporters:
        pd.testing.assert_frame_equal(together.frames[item.name], run_with([item]).frames[item.name])
    assert not shared_usage._WAITING[together]


def test_reporter_sees_the_timeouts_of_earlier_reporters_only():
    before = run_with([UnservedSoFar(), reporter("a"), reporter("c")]).metrics
    after = run_with([reporter("a"), reporter("c"), UnservedSoFar()]).metrics
    assert before["seen_percent"] < after["seen_percent"] == after["unserved_load_percent"]
    assert before["unserved_load_percent"] == after["unserved_load_percent"]
