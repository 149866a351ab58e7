"""Worked answers for the numbers that several frames and metrics of a run share."""

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.domain.cluster.job_columns import GANG
from k8slab.simulation.workloads.usage import load_integrals

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
QUEUES = ["kubernetes", "fcfs", "srtf"]
DAY = 86_400


def simulation(workload, cores=(4, 4), **settings):
    nodes = {"node": list("ab")[: len(cores)], "cpu": list(cores), "memory": "16Gi"}
    return k8slab.Simulation(k8slab.Cluster.from_frame(nodes), workload, **{"policy": "first-fit", **settings})


def pods(*names, **columns):
    return k8slab.Workload.from_frame({"pod": list(names), "memory": "1Gi", "submit_s": 0, **columns})


def outage(at, duration, effect="down"):
    return [sim.ListedFailures(events=[{"node": "a", "at": at, "duration": duration, "effect": effect}])]


def drain(at):
    return sim.Health(drains=[sim.Drain(node="a", at=at)])


def values(run, *names):
    return pytest.approx([run.metrics[name][0] for name in names])


@pytest.mark.long
@pytest.mark.parametrize("queue", QUEUES)
def test_only_jobs_that_are_not_retried_have_failed(queue):
    jobs = [sim.Job(f"job-{limit}", {"cpu": 1}, durations=300, backoff_limit=limit) for limit in (0, 6)]
    run = simulation(jobs, health=drain(60), queue=queue).run(1200)
    assert values(run, "failed_jobs") == [1]
    assert run.frames.jobs["lost_work_s"].tolist() == [60, 60]


@pytest.mark.mostly_long
@pytest.mark.parametrize("queue", QUEUES[:2])
def test_job_that_a_quota_rejects_is_refused_and_has_not_failed(queue):
    quota = [sim.Namespace(quotas=[sim.Quota(hard={"pods": 1})])]
    run = simulation(pods("p", "q", cpu=1, duration_s=60), namespaces=quota, queue=queue).run(100)
    assert values(run, "failed_jobs", "pods_refused") == [0, 1]


@pytest.mark.long
@pytest.mark.parametrize("queue", QUEUES[1:])
def test_time_on_a_dead_machine_is_neither_lost_nor_useful_work(queue):
    run = simulation(pods("train", cpu=2, duration_s=60), faults=outage(20, "1h"), queue=queue).run(1200)
    assert run.frames.jobs[["end_s", "lost_work_s"]].to_numpy().tolist() == [[430, 20]]
    assert values(run, "lost_cpu_hours", "useful_work_percent") == [2 * 20 / 3600, 100 * 60 / 430]


@pytest.mark.long
@pytest.mark.parametrize("queue", QUEUES[1:])
def test_pod_of_a_gang_that_has_finished_loses_no_work(queue):
    gang = pods("p", "q", cpu=[1, 2], duration_s=[10, 60], gang="g")
    run = simulation(gang, faults=outage(20, 5), queue=queue).run(200)
    assert values(run, "lost_cpu_hours", "useful_work_percent") == [2 * 20 / 3600, 100 * 60 / 85]


@pytest.mark.long
def test_job_on_a_partitioned_node_loses_at_most_its_work():
    run = simulation(pods("train", cpu=2, duration_s=60), faults=outage(20, "1h", "partition")).run(1200)
    assert run.frames.jobs["lost_work_s"].tolist() == [60]


@pytest.mark.long
def test_load_goes_only_to_ready_pods():
    web = sim.Deployment("web", {"cpu": "2500m"}, replicas=1, load=sim.Load(cpu=3))
    run = simulation(web, updates=[sim.WorkloadUpdate("web", at=60, startup="1d")]).run(1200)
    assert run.node_usage(1200)["cpu_used_percent"].tolist() == pytest.approx([75, 0])
    assert values(run, "cpu_used_mean", "overload_percent") == [37.5, 100 / 6]


@pytest.mark.long
def test_mean_usage_includes_a_spike_between_the_centers_of_two_bins():
    load = sim.RecordedLoad(pd.Series(np.where(np.arange(3360) % 10, 0, 4.0), index=np.arange(3360.0)))
    run = simulation(sim.Deployment("web", {"cpu": 1}, load=load), cores=[4]).run(3360)
    assert values(run, "cpu_used_mean") == [10]


class Ramp(sim.Load):
    def at(self, at_ns):
        return at_ns // 10**6


@pytest.mark.parametrize(
    "load", [sim.Load(50, swing=0.8, peak=3, period=7), sim.RecordedLoad(pd.Series([1.0, 5, 2], [0, 4, 8])), Ramp(1)]
)
def test_integrals_of_a_load_equal_a_sum_of_samples(load):
    edges_ms = np.array([1000, 4000, 4500, 30_000])
    samples = load.at(np.arange(30_000) * 10**6 + 500_000)
    assert load_integrals(load, edges_ms * 10**6) == pytest.approx(np.add.reduceat(samples, edges_ms[:-1]) * 1e6, 1e-4)


def test_mean_share_is_exact_if_the_capacity_changes_within_a_bin():
    health = sim.Health(drains=[sim.Drain(node="b", at=1800 * number, uncordon=900) for number in range(8)])
    run = simulation(sim.Deployment("web", {"cpu": 4}), cores=[4, 12], health=health).run("7d")
    assert values(run, "cpu_requested_mean") == [(100 * 2 + 25 * 166) / 168]


@pytest.mark.long
def test_pod_that_crashes_in_its_grace_period_was_still_evicted():
    web = sim.Deployment("web", {"cpu": "200m"}, replicas=16)
    run = simulation(web, health=drain(10), faults=[sim.PodCrashes(mtbf="2m")]).run(60)
    assert "end" in run.frames.healing["action"].tolist()
    assert run.frames.pod_intervals.query("node == 'a'")["ended_by"].tolist() == ["evicted"] * 16


@pytest.mark.long
@pytest.mark.parametrize("effect", ["partition", "down"])
def test_pod_that_is_bound_to_an_unreachable_node_starts_once(effect):
    job = sim.Job("etl", {"cpu": 1}, at=65, durations=100)
    stepped = simulation(job, cores=[4], faults=outage(60, 20, effect)).start(600)
    stepped.advance(90)
    assert [pod.restarts for pod in stepped.view.pods()] == [0]
    run = stepped.finish()
    assert values(run, "restarts") == [0]
    assert run.frames.jobs["lost_work_s"].tolist() == [0]
    assert run.pod_usage(600)["running_s"].tolist() == [100]


@pytest.mark.long
def test_preemption_on_a_dead_node_is_counted():
    jobs = pods("low", "high", cpu=3, submit_s=[0, 70], duration_s=200, priority=[0, 9])
    run = simulation(jobs, cores=[4], faults=outage(60, 30), policy="kube-default").run(900)
    assert run.frames.jobs["preemptions"].tolist() == [1, 0]


def test_pod_that_waits_for_room_is_attempted_twice():
    assert values(simulation(pods("p", "q", cpu=3, duration_s=60), cores=[4]).run(200), "attempts") == [1 + 2]


@pytest.mark.long
def test_many_replica_years_do_not_overflow():
    web = sim.Deployment("web", {"cpu": "200m"}, replicas=40, tolerations=["node.kubernetes.io/unreachable:NoExecute"])
    run = simulation(web, faults=outage(DAY, 1000 * DAY)).run(4000 * DAY)
    assert values(run, "unavailable_mean", "lost_replica_seconds") == [12.5, 20 * 1000 * DAY]


@pytest.mark.long
def test_work_that_a_false_alarm_loses_does_not_overflow():
    web = sim.Deployment("web", {"cpu": "100m"}, replicas=40)
    run = simulation(web, faults=outage(3000 * DAY, "1h", "silent")).run(3001 * DAY)
    assert run.frames.detectors["work_lost_s_for_nothing"].item() == pytest.approx(40 * 3000 * DAY, rel=1e-5)


@pytest.mark.long
@pytest.mark.parametrize("queue", QUEUES[1:])
def test_gang_whose_pods_leave_in_two_commits_is_requeued_once(queue):
    gang = pods("p", "q", cpu=3, duration_s=60, gang="g")
    run = simulation(gang, faults=outage(20, "10m"), store=sim.Store(), queue=queue).run(700)
    assert values(run, "job_requeues") == [1]


@pytest.mark.long
def test_gang_ends_although_its_replaced_pod_stays_on_a_dead_node():
    ring = sim.Job("ring", {"cpu": 3}, labels={GANG: "ring"}, completions=2, parallelism=2, durations=100)
    run = simulation(ring, cores=[4, 8], faults=outage(20, "1h")).run(1200)
    assert run.frames.jobs[["status", "total_wait_s"]].to_numpy().tolist() == [["completed", 0]]
    assert run.frames.job_segments["ended_by"].iloc[-1] == "completion"


def test_elastic_job_completes_without_the_pods_that_a_quota_rejects():
    job = pods("train", cpu=1, duration_s=60).with_arrays(min_pods=[1], max_pods=[3])
    run = simulation(job, namespaces=[sim.Namespace(quotas=[sim.Quota(hard={"pods": 2})])]).run(100)
    assert run.frames.jobs[["status", "end_s"]].to_numpy().tolist() == [["completed", 30]]


@pytest.mark.long
def test_false_alarm_that_changes_no_condition_is_in_the_metric_as_in_the_frame():
    events = [{"node": "a", "at": 540, "effect": "delete"}, {"node": "a", "at": 540, "effect": "silent"}]
    run = simulation(sim.Deployment("web", {"cpu": 1}), faults=[sim.ListedFailures(events=events)]).run(700)
    assert run.frames.health.empty
    assert values(run, "false_alarms") == run.frames.detectors["wrong"].tolist()
