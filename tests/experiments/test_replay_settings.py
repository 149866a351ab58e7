"""A replay with reporters, faults, autoscalers and the pods of a dump."""

import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from tests.support.kubernetes.cluster_objects import live_pod, node
from tests.support.simulation.jobs import job, nodes, trace

JOBS = trace(job("a", cores=3), job("b", 1, cores=4), job("c", 2, 50))


class LastStart(k8slab.Reporter):
    def metrics(self, run):
        return {"last_start": (run.frames.jobs["start_s"].max(), "s")}

    def sections(self, run):
        return [k8slab.Section("Starts", f"The last job started at {run.metrics['last_start'][0]:.0f} s.")]


@pytest.mark.long
def test_metrics_of_reporters_are_compared_over_all_seeds():
    result = k8slab.replay(JOBS, nodes(4), ["fcfs", "easy"], reporters=[LastStart()], seeds=2, workers=1)
    assert result.frame["last_start"].tolist() == [200, 100, 200, 100]
    assert {"last start (s)", "maximum first-start wait (s)"} <= set(result.table())


@pytest.mark.long
@pytest.mark.usefixtures("undrawn")
def test_loaded_replay_has_the_sections_of_reporters(tmp_path):
    result = k8slab.replay(JOBS, nodes(4), ["fcfs", "easy"], reporters=[LastStart()])
    report = result.save(tmp_path)["report"].read_text(encoding="utf-8")
    assert "Starts under easy" in report
    assert "The last job started at 100 s." in report
    assert k8slab.load(tmp_path)._report_html() == report


@pytest.mark.long
def test_methods_name_the_faults_and_checkpoints():
    faults = [sim.NodeFailures(mtbf="100d"), sim.PodCrashes(mtbf="1d", enabled=False)]
    result = k8slab.replay(JOBS, nodes(4), "fcfs", faults=faults, checkpoints=k8slab.Checkpoints("1m"))
    for text in (result.methods(), result.runs["fcfs"].methods()):
        assert "The simulation included faults (NodeFailures) and checkpoints." in text
    assert "included" not in k8slab.replay(JOBS, nodes(4), "fcfs").methods()


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
def test_pods_of_processors_fit_beside_running_pods_and_on_launched_nodes():
    log = k8slab.datasets.load_trace(pd.DataFrame({"submit": [0], "duration": 60, "processors": 6}))
    dump = k8slab.Cluster.from_kubernetes([node("a"), node("b"), live_pod("x", "a"), live_pod("y", "b")])
    assert k8slab.replay(log, dump, "fcfs").jobs[["status", "pods"]].to_numpy().tolist() == [["completed", 2]]
    machine = sim.InstanceType(name="m4", resources={"cpu": 4, "memory": "16Gi"}, price_per_hour=1)
    scaler = sim.ClusterAutoscaler(groups=[sim.NodeGroup(name="pool", instance_type=machine, initial=0)])
    jobs = k8slab.replay(log, sim.cluster_of(scaler.groups), "fcfs", autoscalers=[scaler]).jobs
    assert jobs[["status", "pods"]].to_numpy().tolist() == [["completed", 2]]


def test_pods_of_processors_that_exceed_every_node_cause_a_warning():
    log = k8slab.datasets.load_trace(pd.DataFrame({"submit": [0], "duration": 60, "processors": 16}))
    with pytest.warns(k8slab.errors.InputWarning, match="up to 16 cores exceed the largest node's 8. Lower cores_per"):
        log.workload(nodes(8, 8))
    assert len(log.workload(nodes(8, 8), cores_per_pod=8)) == 2
