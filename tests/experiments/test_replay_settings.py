"""A replay reports the reporters, faults and autoscalers that it was given."""

import pytest

import k8slab
from k8slab import simulation as sim
from tests.support.simulation.jobs import job, nodes, trace

JOBS = trace(job("a", cores=3), job("b", 1, cores=4), job("c", 2, 50))


class LastStart(k8slab.Reporter):
    def metrics(self, run):
        return {"last_start": (run.frames.jobs["start_s"].max(), "s")}

    def sections(self, run):
        return [k8slab.Section("Starts", f"The last job started at {run.metrics['last_start'][0]:.0f} s.")]


def test_metrics_of_reporters_are_compared_over_all_seeds():
    result = k8slab.replay(JOBS, nodes(4), ["fcfs", "easy"], reporters=[LastStart()], seeds=2, workers=1)
    assert result.frame["last_start"].tolist() == [200, 100, 200, 100]
    assert result.table().columns[-1] == "last start (s)"


@pytest.mark.long
def test_loaded_replay_has_the_sections_of_reporters(tmp_path):
    result = k8slab.replay(JOBS, nodes(4), ["fcfs", "easy"], reporters=[LastStart()])
    report = result.save(tmp_path)["report"].read_text(encoding="utf-8")
    assert "Starts under easy" in report
    assert "The last job started at 100 s." in report
    assert k8slab.load(tmp_path).report() == report


def test_methods_name_the_faults_and_checkpoints():
    faults = [sim.NodeFailures(mtbf="100d"), sim.PodCrashes(mtbf="1d", enabled=False)]
    result = k8slab.replay(JOBS, nodes(4), "fcfs", faults=faults, checkpoints=k8slab.Checkpoints("1m"))
    for text in (result.methods(), result.runs["fcfs"].methods()):
        assert "The simulation included faults (NodeFailures) and checkpoints," in text
    assert "included" not in k8slab.replay(JOBS, nodes(4), "fcfs").methods()
