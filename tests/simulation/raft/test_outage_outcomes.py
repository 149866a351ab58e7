"""An outage of the control plane shows in the outcomes."""

import numpy as np
import pytest

import k8slab
from k8slab import raft
from k8slab import simulation as sim

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
NODES = k8slab.Cluster.from_frame({"node": list("abcd"), "cpu": 64, "memory": "256Gi"})
WEB = sim.Deployment("web", {"cpu": 1}, replicas=4, startup="20s")


def store(at, duration):
    return sim.Store(members=1, fsync="2ms", losses=[{"at": at, "duration": duration}])


def without_quorum(fault, **settings):
    return k8slab.Simulation(NODES, WEB, faults=[fault], store=store(540, 1860), start_ready=True, **settings).run("1h")


def lab_run(*faults, timeout="1s"):
    writes = [raft.Request(f"{ms}ms", client=ms, kind="put", key=f"k{ms}", value=1) for ms in range(3000, 7000, 500)]
    lab = raft.RaftLab(3, 1, election_timeout=timeout, heartbeat="50ms", disk=raft.DiskModel(sync="2ms"))
    return lab.run(*faults, *writes, until="7s")


@pytest.mark.long
def test_leader_that_is_blocked_on_its_disk_is_not_available():
    run = lab_run(raft.SlowDisk("4s", raft.LEADER, 3000))
    replaced_ms = run.elections()["elected_ns"].iloc[1] / 1e6
    assert run.metrics["without_leader_max_ms"] == pytest.approx(replaced_ms - 4000, abs=20)
    assert lab_run(raft.SlowDisk("4s", raft.LEADER, 10)).metrics["without_leader_max_ms"] == 0


def test_lab_counts_the_writes_that_never_finished():
    run = lab_run(raft.Crash("3400ms", raft.LEADER), raft.Crash("3900ms", raft.LEADER), timeout="150ms")
    assert "7 writes never finished" in run.text
    assert run.metrics["write_latency_median_ms"] > 1000


@pytest.mark.long
@pytest.mark.parametrize(("effect", "misrouted"), [("down", 12.5), ("not_ready", 0)])
def test_no_node_is_marked_without_a_quorum(effect, misrouted):
    run = without_quorum(sim.ListedFailures(events=[{"at": "10m", "node": "a", "effect": effect}]))
    assert run.frames.health["time_ns"].min() / 1e9 == pytest.approx(2400.002)
    assert run.metrics["misrouted_traffic_percent"][0] == pytest.approx(misrouted, abs=1e-3)
    assert run.frames.detections["delay_s"].tolist() == pytest.approx([1800.002] * (effect == "down"))


@pytest.mark.long
@pytest.mark.parametrize(
    ("fault", "misrouted_s"),
    [(sim.PodHangs(mtbf=2000, shape=0, duration=None), 400), (sim.PodCrashes(mtbf=2000, shape=0), 20)],
)
def test_no_endpoint_changes_without_a_quorum(fault, misrouted_s):
    run = without_quorum(fault, health=sim.Health(probes={"web": {"readiness": {}}}))
    assert set(run.frames.availability.query("time_s < 2400")["ready"]) == {4}
    assert run.metrics["misrouted_traffic_percent"][0] == pytest.approx(misrouted_s / 36, abs=1e-3)


@pytest.mark.parametrize(("duration_s", "end_s"), [(75, 100), (1000, 120)])
def test_percentiles_count_each_delayed_write(duration_s, end_s):
    arrivals_s = np.arange(0, 100, 10)
    pods = k8slab.Workload.from_frame({"pod": list("abcdefghij"), "cpu": 1, "memory": "1Gi", "submit_s": arrivals_s})
    run = k8slab.Simulation(NODES, pods, store=store(25, duration_s)).run(120)
    waits_ms = 1000 * np.where(arrivals_s > 25, end_s - arrivals_s, 0)
    for level in 50, 99:
        assert run.metrics[f"commit_latency_p{level}"][0] == pytest.approx(np.percentile(waits_ms, level), abs=5)
    assert ("from 25s on never finished" in run.text) == (end_s == 120)
