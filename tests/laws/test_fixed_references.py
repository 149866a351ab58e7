"""A design cannot move the point from which it is measured. Each test compares a run with a calculation by hand."""

from dataclasses import replace

import numpy as np
import pytest

import k8slab
from k8slab import raft
from k8slab import simulation as sim
from tests.support.kubernetes.cluster_objects import live_pod, node, running
from tests.support.kubernetes.dumps import dump

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")

NODE = k8slab.Cluster.from_frame({"node": ["a"], "cpu": 8, "memory": "32Gi"})
JOB = sim.Job("work", {"cpu": 4}, durations=600)


def value(run, name):
    return run.metrics[name][0]


# -- A Job's times count from its submission --------------------------------------------------


@pytest.mark.long
def test_quota_that_delays_jobs_raises_their_jct():
    jobs = [replace(JOB, name=f"job{number}") for number in range(4)]
    assert value(k8slab.Simulation(NODE, jobs).run("completion"), "jct_mean") == 900
    quota = [sim.Namespace(name="default", quotas=[sim.Quota(hard={"cpu": 4})])]
    run = k8slab.Simulation(NODE, jobs, namespaces=quota).run("completion")
    assert value(run, "jct_mean") == pytest.approx(1500, abs=2)
    assert value(run, "wait_mean") == value(run, "total_wait_mean") == pytest.approx(900, abs=2)


@pytest.mark.long
@pytest.mark.parametrize("queue", ["kubernetes", "fcfs", "srtf"])
@pytest.mark.parametrize(("parallelism", "ends_s"), [(4, [600, 600, 1200, 1200]), (1, [600, 1200, 1800, 2400])])
def test_low_parallelism_raises_the_jct(queue, parallelism, ends_s):
    job = replace(JOB, completions=4, parallelism=parallelism, at=100)
    run = k8slab.Simulation(NODE, job, queue=queue).run("completion")
    assert run.frames.jobs["submit_s"].tolist() == [100] * 4
    assert sorted(run.frames.jobs["jct_s"]) == ends_s
    assert value(run, "bounded_slowdown_mean") == np.mean(ends_s) / 600
    assert value(run, "useful_work_percent") == 100
    causes = run.wait_causes(kind="job")
    assert causes["cause"].tolist() == ["not created" if parallelism == 1 else "full"]
    assert "unknown" not in run.explain("work-3", kind="job").text


@pytest.mark.long
def test_lost_quorum_raises_the_jct():
    store = sim.Store(members=1, losses=[{"at": 50, "duration": 350}])
    run = k8slab.Simulation(NODE, replace(JOB, at=100), store=store).run(2000)
    assert run.job_metrics()["jct_mean"][0] == pytest.approx(300 + 600, abs=1)
    assert run.job_metrics()["makespan"][0] == pytest.approx(900, abs=1)


# -- A node that has long been down is NotReady and empty -------------------------------------

WEB = sim.Deployment("web", {"cpu": 1}, replicas=20, startup=20)
# Half of the nodes are down, and in an hour hardly any fails or returns.
HALF = {"mtbf": "1000d", "repair": "1000d", "steady_state": True}


def nodes(count):
    zones = [f"z{number % 8}" for number in range(count)]
    return k8slab.Cluster.from_frame(
        {"node": [f"n{n}" for n in range(count)], "cpu": 8, "memory": "32Gi", "zone": zones}
    )


@pytest.mark.long
@pytest.mark.parametrize(
    ("fault", "settings"),
    [
        (sim.NodeFailures(**HALF), {}),
        (sim.ZoneFailures(**HALF), {}),
        (sim.NodeFailures(**HALF), {"store": sim.Store()}),
        (sim.NodeFailures(**HALF), {"health": sim.Health(detector=sim.FixedTimeout("1d"))}),
        (sim.NodeFailures(**HALF), {"health": sim.Health(detector=sim.PhiAccrual())}),
    ],
)
def test_node_that_has_long_been_down_gets_no_pods(fault, settings):
    workloads = [WEB, sim.DaemonSet("agent", {"cpu": "100m"}), replace(JOB, completions=2, parallelism=2)]
    run = k8slab.Simulation(nodes(16), workloads, faults=[fault], start_ready=True, **settings).run("1h")
    down = run.frames.faults
    assert 2 < len(down) < 14
    assert down["start_ns"].max() == 0
    assert not set(down["node"]) & set(run.frames.pods["node"])
    assert value(run, "nodes_ready_mean") == 16 - len(down)
    harms = "unavailable_mean", "false_alarms", "undetected_outages", "recoveries_completed", "completions_unfinished"
    assert [value(run, name) for name in harms] == [0] * 5
    assert f"{len(down)} nodes were down at the start" in run.text


@pytest.mark.long
def test_pods_of_the_input_have_left_a_node_that_has_long_been_down():
    names = [f"n{number}" for number in range(8)]
    workloads = [*running("Deployment", "web", names), *running("StatefulSet", "db", names)]
    bare = [live_pod(f"bare-{name}", name) for name in names]
    objects = dump(*(node(name, cpu="16") for name in names), *workloads, *bare)
    startups = {"default/web": 20, "default/db": 20}
    run = k8slab.Simulation.from_kubernetes(objects, faults=[sim.NodeFailures(**HALF)], startups=startups).run("1h")
    stays = run.frames.pod_intervals.query("end_s > 0")
    assert len(run.frames.faults) > 1
    assert not set(run.frames.faults["node"]) & set(stays["node"])
    assert value(run, "running_mean") == 24
    assert value(run, "unavailable_mean") == value(run, "pods_disrupted") == len(run.recoveries) == 0


@pytest.mark.long
def test_node_returns_at_the_end_of_an_earlier_outage_however_short():
    fault = sim.NodeFailures(mtbf="1h", shape=0, repair=30, repair_shape=0, steady_state=True)
    run = k8slab.Simulation(nodes(600), WEB, faults=[fault]).run(30)
    earlier = run.frames.faults.query("start_ns == 0").set_index("node")["end_ns"]
    assert len(earlier) > 1
    assert run.frames.health.set_index("node")["time_ns"].sort_index().equals(earlier.sort_index())


@pytest.mark.long
def test_unavailability_of_short_runs_is_that_of_the_steady_state():
    # A replica's node fails every 10 h, and then the replica is lost for 45 s + 300 s + 20 s.
    web = replace(WEB, replicas=200)
    faults = [sim.NodeFailures(mtbf="10h", repair="1h", repair_shape=0, steady_state=True)]
    runs = [
        k8slab.Simulation(nodes(200), web, faults=faults, start_ready=True, seed=seed).run("1h") for seed in range(8)
    ]
    assert np.mean([value(run, "unavailable_mean") for run in runs]) == pytest.approx(100 * 365 / 36_000, rel=0.2)


# -- A Raft outage does not depend on the variant's timing ------------------------------------


def lab_run(sync_ms, heartbeat, **disk):
    lab = raft.RaftLab(1, 0, election_timeout="4s", heartbeat=heartbeat, disk=raft.DiskModel(sync="1ms", **disk))
    write = raft.Request("10s", client=0, kind="put", key="x", value=1)
    return lab.run(
        raft.SlowDisk("9s", raft.LEADER, factor=sync_ms), write, raft.SlowDisk("10001ms", "n1", 1), until="15s"
    )


@pytest.mark.parametrize("heartbeat", ["50ms", "2s"])
def test_sync_is_an_outage_if_it_exceeds_a_fixed_time(heartbeat):
    assert [lab_run(ms, heartbeat).metrics["without_leader_max_ms"] for ms in (90, 1000, 1500)] == [0, 0, 1500]
    assert lab_run(90, heartbeat, stall="50ms").metrics["without_leader_max_ms"] == 90


def test_stall_is_checked_and_stated_only_if_it_is_given():
    assert repr(raft.DiskModel()) == "DiskModel(sync_ns=(0, 0), torn=0.5)"
    assert "a sync of over 50 ms is an outage" in raft.RaftLab(disk=raft.DiskModel(stall="50ms"))._repr_html_()
    with pytest.raises(k8slab.errors.InputError, match="a stall of 0 or more"):
        raft.DiskModel(stall_ns=-1)


# -- A run has one usage ----------------------------------------------------------------------

LOADED = sim.Deployment("web", {"cpu": 0.5}, replicas=10, startup=20, load=sim.Load(cpu=3))
# The HPA only measures.
METER = sim.HorizontalAutoscaler("web", 10, 10, target=60)


def measured_and_used(run, at_s):
    """Return the utilization that the autoscaler last measured, and that of `pod_usage` at the time of its sample."""
    measured = run.frames.autoscaling.query("time_ns <= (@at_s + 10) * 1e9")["value"].iloc[-1]
    usage = run.pod_usage(1, "web").query("start_s == @at_s")
    return measured, 100 * usage["cpu_used_milli"].sum() / usage["cpu_requested_milli"].sum()


@pytest.mark.long
@pytest.mark.parametrize("usage", [None, "workloads"])
def test_hpa_measures_no_cpu_of_hung_pods(usage):
    hangs = sim.PodHangs(mtbf=100, shape=0, duration=100, share=0.5)
    run = k8slab.Simulation(NODE, LOADED, autoscalers=[METER], faults=[hangs], start_ready=True, usage=usage).run(290)
    hung = run.frames.faults["pod"].nunique()
    assert 0 < hung < 10
    assert measured_and_used(run, 150) == (6 * (10 - hung),) * 2
    assert measured_and_used(run, 90) == measured_and_used(run, 240) == (60, 60)


@pytest.mark.long
def test_hpa_measures_no_cpu_of_ready_pods_whose_application_has_not_started():
    health = sim.Health(probes={"web": {"liveness": {"initial_delay_seconds": 500}}})
    simulation = k8slab.Simulation(NODE, replace(LOADED, startup=400), autoscalers=[METER], health=health)
    run = simulation.replaced(start_ready=False).run(600)
    assert (measured_and_used(run, 360), measured_and_used(run, 450)) == ((0, 0), (60, 60))
    assert measured_and_used(simulation.run(600), 360) == (60, 60)


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(
    "scaler", [sim.HorizontalAutoscaler("web", 2, 10, target=60), sim.ThresholdAutoscaler("web", 2, 10)]
)
def test_hangs_scale_a_service_down(scaler):
    hangs = sim.PodHangs(mtbf=100, shape=0, duration=None)
    run = k8slab.Simulation(NODE, LOADED, autoscalers=[scaler], faults=[hangs], start_ready=True).run("2h")
    assert run.frames.scaling["desired"].iloc[-1] == 2


@pytest.mark.long
def test_restart_ends_the_idle_time_of_a_hang():
    health = sim.Health(probes={"web": {"liveness": {}}})
    hangs = sim.PodHangs(mtbf=400, shape=0, duration=None)
    settings = {"autoscalers": [METER], "faults": [hangs], "health": health, "start_ready": True}
    run = k8slab.Simulation(NODE, LOADED, **settings).run(800)
    assert (measured_and_used(run, 405), measured_and_used(run, 780)) == ((0, 0), (60, 60))


@pytest.mark.long
def test_vertical_autoscaler_gets_no_samples_from_a_node_that_is_down():
    web = replace(LOADED, tolerations=["node.kubernetes.io/unreachable:NoExecute"])
    faults = [sim.ListedFailures(events=[{"at": "10m", "node": "a"}])]
    settings = {"autoscalers": [sim.VerticalAutoscaler("web", "off")], "start_ready": True}
    failed, healthy = (k8slab.Simulation(NODE, web, faults=some, **settings).run("5h") for some in (faults, []))
    targets = [
        run.frames.recommendations.filter(regex="target.*cpu|cpu.*target").iloc[-1].tolist()
        for run in (failed, healthy)
    ]
    assert targets[0] == targets[1] != []
