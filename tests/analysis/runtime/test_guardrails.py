"""Worked answers for the metrics that compare the work that was asked for with the work that was delivered."""

from dataclasses import replace

import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")

NODES = k8slab.Cluster.from_frame({"node": ["a", "b"], "cpu": 4, "memory": "16Gi"})
WEB = sim.Deployment("web", {"cpu": 1}, replicas=4, startup=100)
DRAIN = sim.Health(drains=[sim.Drain(node="a", at=500)])
QUIET = {"workers": 1, "progress": False}


def simulate(workload=WEB, cluster=NODES, start_ready=False, **settings):
    return k8slab.Simulation(cluster, workload, start_ready=start_ready, **settings).run(1000, progress=False)


def measure(name, *arguments, **settings):
    return pytest.approx(simulate(*arguments, **settings).metrics[name][0], abs=1e-6)


def scale(replicas, at=500, workload="web"):
    return sim.WorkloadUpdate(workload, at, replicas=replicas)


def outage(at=200, duration=100, node="a", **more):
    return [sim.ListedFailures(events=[{"at": at, "duration": duration, "node": node, **more}])]


def quota(cpu):
    return [sim.Namespace(name="default", quotas=[sim.Quota(hard={"cpu": cpu})])]


def tolerating(seconds):
    return replace(WEB, tolerations=[f"node.kubernetes.io/unreachable:NoExecute@{seconds}"])


@pytest.mark.long
def test_first_start_and_scale_ups_are_not_unserved():
    run = simulate(updates=[scale(6), scale(7, at=950)])
    assert run.metrics["unserved_replicas_percent"] == (0, "percent")
    assert run.metrics["unavailable_mean"][0] > 10


@pytest.mark.long
def test_refused_and_pending_replicas_are_unserved():
    assert measure("unserved_replicas_percent", namespaces=quota(1)) == 75
    # Two of ten replicas have no room for 500 s.
    assert measure("unserved_replicas_percent", updates=[scale(10)]) == 100 * 1000 / 7000


@pytest.mark.long
def test_start_of_a_replacement_is_unserved_even_beside_a_scale_up():
    web = replace(WEB, requests={"cpu": 0.5})
    assert measure("unserved_replicas_percent", web, health=DRAIN) == 100 * 200 / 4000
    assert measure("unserved_replicas_percent", web, health=DRAIN, updates=[scale(6, at=550)]) == 100 * 200 / 4900


@pytest.mark.long
def test_replicas_on_a_dead_node_are_unserved():
    # Two replicas are down for 100 s, and start again for 100 s.
    assert measure("unserved_replicas_percent", faults=outage()) == 10


@pytest.mark.long
def test_replica_that_never_becomes_ready_is_unserved():
    assert measure("unserved_replicas_percent", replace(WEB, startup="1d")) == 100
    # The node of two replicas fails while they start, and they tolerate that.
    assert measure("unserved_replicas_percent", tolerating(5000), faults=outage(at=50, duration=5000)) == 50


@pytest.mark.long
def test_ordered_replicas_wait_for_their_turn_but_not_for_room():
    database = sim.StatefulSet("db", {"cpu": 2}, replicas=3, startup=100)
    assert measure("unserved_replicas_percent", database, updates=[scale(4, workload="db")]) == 0
    # The fifth replica is created at 400 s and has no room, so the sixth is never created.
    assert measure("unserved_replicas_percent", replace(database, replicas=6)) == 100 * 1200 / 6000


@pytest.mark.long
def test_boot_of_a_node_is_part_of_a_start_but_the_wait_for_its_launch_is_not():
    scaler = sim.ClusterAutoscaler(groups=[{"name": "pool", "instance_type": "general-16", "max_size": 2}])
    run = simulate(cluster=sim.cluster_of(scaler.groups), autoscalers=[scaler])
    launched_s = run.frames.node_intervals["launched_s"].item()
    assert run.metrics["unserved_replicas_percent"][0] == pytest.approx(launched_s / 10)


@pytest.mark.long
@pytest.mark.parametrize(
    ("changes", "settings", "expected"),
    [
        # For 30 s, half of the load goes to a dead node. Then two replicas start again, and the others serve 2 of 3.
        ({}, {"faults": outage(duration=30)}, (30 / 2 + 100 / 3) / 10),
        # The two live replicas get 3 cores of 6, and serve 2.
        ({"load": sim.Load(cpu=6)}, {"faults": outage(duration=30)}, (130 * 2 / 3 + 870 / 3) / 10),
        ({}, {}, 0),
        ({"replicas": 0}, {}, 100),
        ({"requests": {"cpu": 9}}, {}, 100),
        ({"requests": {"memory": "1Gi"}}, {}, 0),
        ({"requests": {"memory": "1Ti"}}, {}, 100),
        ({"load": pd.Series([2.0, 8.0, 2.0], index=[0, 250, 500])}, {}, 100 * 1000 / 3500),
        # The half-wave above the mean is 1 / pi of the swing.
        ({"load": sim.Load(cpu=4, swing=0.5, period=1000)}, {}, 50 / 3.14159),
    ],
)
def test_load_is_unserved_once(changes, settings, expected):
    web = replace(WEB, **{"load": sim.Load(cpu=3)} | changes)
    run = simulate(web, start_ready=True, **settings)
    assert run.metrics["unserved_load_percent"][0] == pytest.approx(expected, abs=0.01)


class ResizeOne:
    """Gives the first replica of web each of some sizes for 250 s, from the time 250 s on."""

    period = 250

    def __init__(self, *cores):
        self.cores = list(cores)

    def reconcile(self, cluster, actions):
        if self.cores:
            actions.resize(cluster.pods(workload="web")[0].name, requests={"cpu": self.cores.pop(0)})


@pytest.mark.long
@pytest.mark.parametrize(
    ("load", "sizes", "unserved_cores"),
    [
        # Each of two replicas of one core is asked for 1.5 cores. A larger one does not relieve the other.
        (3, [3], [1, 0.5, 0.5, 0.5]),
        (3, [3, 0.5, 1.25], [1, 0.5, 1.5, 0.75]),
        (2, [3], [0, 0, 0, 0]),
    ],
)
def test_load_is_unserved_by_each_replica_of_its_own_size(load, sizes, unserved_cores):
    web = sim.Deployment("web", {"cpu": 1}, replicas=2, load=sim.Load(cpu=load))
    run = simulate(web, start_ready=True, controllers=[ResizeOne(*sizes)])
    for name in "unserved_load_percent", "overload_percent":
        assert run.metrics[name][0] == pytest.approx(100 * sum(unserved_cores) / 4 / load)


@pytest.mark.long
def test_timeouts_of_the_warmup_are_not_unserved_load():
    web = sim.Deployment("web", {"cpu": 4}, replicas=1, load=pd.Series([4, 0.1], index=[0, 500]))
    reporters = [k8slab.analysis.ResponseTime("web", cpu_time="10ms", goal="1s", threads=1, step=400)]
    assert simulate(web, reporters=reporters).metrics["unserved_load_percent"][0] > 0
    assert simulate(web, reporters=reporters, warmup=600).metrics["unserved_load_percent"][0] == 0


@pytest.mark.long
def test_timeouts_are_unserved_load_but_do_not_count_twice():
    # One thread serves 1 of the 2 cores that reach a replica. The backlog times out after 30 s.
    web = sim.Deployment("web", {"cpu": 3}, replicas=2, load=sim.Load(cpu=4))
    reporters = [k8slab.analysis.ResponseTime("web", cpu_time="10ms", goal="1s", threads=1)]
    assert measure("unserved_load_percent", web) == 0
    assert simulate(web, reporters=reporters).metrics["unserved_load_percent"][0] == pytest.approx(48.5, abs=0.5)
    assert measure("unserved_load_percent", replace(web, requests={"cpu": 1}), reporters=reporters) == 50


def trace(*durations_s, **columns):
    names = [f"pod{number}" for number in range(len(durations_s))]
    return k8slab.Workload.from_frame({"pod": names, "cpu": 4, "memory": "1Gi", "duration_s": durations_s, **columns})


@pytest.mark.long
def test_running_pending_and_refused_pods_are_unfinished():
    pods = trace(100, 2000, 2000, 100, 100, arrival_s=[0, 0, 0, 500, 2000])
    assert measure("pods_unfinished", pods) == 3
    assert measure("pods_unfinished", pods, namespaces=quota(4)) == 2
    assert measure("pods_unfinished", [trace(100), WEB, sim.Job("work", {"cpu": 1}, durations="1d")]) == 0


@pytest.mark.long
def test_completions_without_a_pod_are_unfinished():
    job = sim.Job("work", {"cpu": 1}, completions=40, durations=300)
    later = replace(job, name="later", at=2000)
    assert measure("completions_unfinished", [job, later]) == 37
    assert measure("completions_unfinished", replace(job, parallelism=8)) == 16
    assert measure("completions_unfinished", job, namespaces=quota(0.5)) == 40


@pytest.mark.long
def test_drains_disrupt_pods_but_rollouts_and_scale_downs_do_not():
    assert measure("pods_disrupted", health=DRAIN) == 2
    assert measure("pods_disrupted", updates=[sim.WorkloadUpdate("web", 200, restart=True), scale(1, at=900)]) == 0


@pytest.mark.mostly_long
@pytest.mark.parametrize(("effect", "disrupted"), [("down", 0), ("silent", 2), ("partition", 0)])
def test_only_evictions_from_working_nodes_disrupt(effect, disrupted):
    metrics = simulate(tolerating(30), faults=outage(duration=300, effect=effect)).metrics
    assert metrics["pods_evicted"][0] == 2
    assert metrics["pods_disrupted"][0] == disrupted
    assert metrics["recoveries_of_false_alarms"][0] == (effect == "silent")
    assert (metrics["recovery_mean_of_failures"] == metrics["recovery_mean_low"]) == (effect != "silent")


@pytest.mark.long
def test_liveness_probe_disrupts_only_pods_that_do_not_hang():
    health = sim.Health(probes={"web": {"liveness": {"failure_threshold": 3}}})
    faults = [sim.PodHangs(mtbf=300, duration=None), sim.PodCrashes(mtbf=300)]
    cured = simulate(replace(WEB, startup=0), health=health, faults=faults).metrics
    assert (cured["restarts"][0] > 10, cured["pods_disrupted"][0]) == (True, 0)
    killed = simulate(replace(WEB, startup=0), health=health, faults=outage(effect="slow", amount=1000))
    assert killed.metrics["pods_disrupted"][0] == (killed.frames.healing["action"] == "restart").sum() > 1


@pytest.mark.long
@pytest.mark.parametrize("handler", [False, True])
def test_pods_of_a_spot_node_are_disrupted_with_or_without_a_drain(handler):
    group = {"name": "spot", "instance_type": "general-16", "min_size": 1, "max_size": 1}
    scaler = sim.ClusterAutoscaler(groups=[group])
    faults = [
        sim.SpotInterruptions(
            per_hour=20, termination_handler=handler, nodes={"node.kubernetes.io/instance-type": "general-16"}
        )
    ]
    metrics = simulate(cluster=sim.cluster_of(scaler.groups), autoscalers=[scaler], faults=faults).metrics
    assert metrics["pods_disrupted"][0] == metrics["pods_evicted"][0] >= 4


def short_jobs_only(jobs, capacity):
    for job in jobs:
        if job.estimate_s > 2000:
            capacity.reject(job)
    return {job: job.pods for job in [job for job in jobs if job.estimate_s <= 2000][:1]}


@pytest.mark.long
def test_replay_counts_the_unfinished_jobs_of_its_warmup_and_preempted_pods():
    table = pd.DataFrame({"submit": [0, 10, 700, 900], "duration": [3000, 3000, 100, 100], "gpus": 8, "cpu": 1})
    cluster, jobs = k8slab.datasets.load_trace(table).pool(gpus=8)
    queues = ["fcfs", k8slab.QueuePolicy(allocate=short_jobs_only, name="mine"), "srtf"]
    frame = k8slab.replay(jobs, cluster, queues, warmup="10m", **QUIET).frame
    assert frame["jobs_unfinished"].tolist() == [0, 0, 0]
    assert frame["warmup_jobs_unfinished"].tolist() == [0, 2, 0]
    assert frame["pods_unfinished"].tolist() == [0, 0, 0]
    assert frame["pods_disrupted"].tolist() == [0, 0, 2]
    assert frame.columns[-2:].tolist() == ["warmup_jobs_unfinished", "backlog_grows"]
    later = k8slab.replay(jobs, cluster, ["srtf"], warmup=850, **QUIET).frame
    assert later["pods_disrupted"].tolist() == [1]


@pytest.mark.long
def test_replica_hours_and_scaling_actions_follow_the_desired_replicas():
    run = simulate(updates=[scale(6, at=100), scale(6, at=200), scale(1, at=600)])
    assert run.metrics["replica_hours"][0] == pytest.approx((400 + 3000 + 400) / 3600)
    assert run.metrics["scaling_actions"] == (2, "count")


@pytest.mark.long
def test_downtime_is_the_time_without_any_serving_replica():
    failing = {"faults": outage(), "start_ready": True}
    assert measure("downtime_percent", **failing) == 0
    assert (
        measure("downtime_percent", replace(WEB, spec={"nodeSelector": {"kubernetes.io/hostname": "a"}}), **failing)
        == 20
    )
    assert measure("downtime_percent", [WEB, replace(WEB, name="unused", replicas=0)]) == 10


@pytest.mark.long
def test_scaling_to_zero_is_downtime_only_under_load():
    settings = {"updates": [scale(0)], "start_ready": True}
    assert measure("downtime_percent", **settings) == 0
    assert measure("downtime_percent", replace(WEB, load=pd.Series([1.0, 0.0], index=[0, 800])), **settings) == 30


class Own(k8slab.Reporter):
    def metrics(self, run):
        return {"replica_hours": (-1, "h"), "own": (1, "count")}


@pytest.mark.long
def test_new_columns_go_last_and_give_way():
    swept = k8slab.sweep(
        lambda size, seed: simulate(reporters=[Own()]),
        {"size": [1]},
        1,
        metrics={"pods_disrupted": len_of_pods},
        **QUIET,
    ).frame
    assert swept[["pods_disrupted", "k8slab.pods_disrupted", "replica_hours"]].iloc[0].tolist() == [4, 0, -1]

    scalers = {f"{target}": sim.HorizontalAutoscaler("web", 1, 8, target=target) for target in (50, 80)}
    web = replace(WEB, load=sim.Load(cpu=3))
    result = k8slab.backtest(k8slab.Simulation(NODES, web, reporters=[Own()]), scalers, until=1000, seeds=1, **QUIET)
    columns = list(result.frame)
    assert columns.index("replica_hours") < columns.index("own") < columns.index("unserved_replicas_percent")
    assert columns[-4:] == ["k8slab.replica_hours", "downtime_percent", "scaling_actions", "backlog_grows"]
    assert {"unserved_load_percent", "k8slab.replica_hours"} <= set(result.summary()["metric"])


def len_of_pods(run):
    return len(run.frames.pods)
