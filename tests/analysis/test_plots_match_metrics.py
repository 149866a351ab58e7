"""Plots that must show the same numbers as the metrics and frames of their run."""

import pytest

import k8slab
from k8slab import raft
from k8slab import simulation as sim

pytestmark = pytest.mark.long


@pytest.mark.parametrize(("count", "expected_ms"), [(2, {80, 160}), (5, {80, 160, 200}), (0, set())])
def test_latency_plot_ends_before_the_labs_own_write(count, expected_ms):
    writes = [raft.Request("3s", client=1, kind="put", key="k")] * count
    lab = raft.RaftLab(network=raft.NetworkModel(delay="40ms"), clients=raft.ClientModel(finds_leader=1))
    run = lab.run(*writes, until="3200ms")
    assert {round(x, 3) for line in run.plot.latency().lines for x in line.get_xdata()} == expected_ms
    assert "last" in run.commit_latency()["key"].tolist()


class Healer:
    period = "11m"

    def reconcile(self, cluster, actions):
        for pod in cluster.pods():
            actions.evict(pod.name)


@pytest.mark.parametrize(("controllers", "minutes"), [([Healer()], [1, 0, 0, 5]), ([], [10, 0, 0, 0])])
def test_eviction_ends_the_first_phase_of_an_undetected_failure(controllers, minutes):
    web = sim.Deployment("web", {"cpu": 1}, replicas=1, startup="5m")
    settings = {"faults": [sim.PodHangs(mtbf="10m", shape=0, duration=None)], "controllers": controllers}
    run = k8slab.Simulation(k8slab.Cluster.synthetic(2), web, start_ready=True, **settings).run("20m")
    assert [bars[0].get_width() for bars in run.plot.recoveries().containers][:4] == minutes
