"""Each outcome of a run equals a short computation from its frames, and is zero if its cause is absent."""

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.analysis.frames.run_metrics import OUTCOMES
from tests.support.outcome_cases import CASES, WEB, serving_by_second, simulate, using_memory


def value(run, metric):
    return run.metrics[metric][0]


def test_undisturbed_run_has_no_incidents():
    run = simulate()
    assert [value(run, name) for name in ("failed_jobs", "blocked_drains", "false_alarms")] == [0, 0, 0]


# -- Causes


@pytest.mark.long
def test_store_outage_is_the_length_of_the_intervals_without_a_leader():
    run = simulate(store=sim.Store(members=1, losses=[{"at": "1m", "duration": "2m"}, {"at": "9m", "duration": "1h"}]))
    intervals = run.frames.leaderless
    assert value(run, "leaderless") == pytest.approx((intervals["end_ns"] - intervals["start_ns"]).sum() / 1e9)
    assert value(run, "leaderless") == pytest.approx(180, abs=0.01)


def test_store_without_failures_has_no_outage():
    assert value(simulate(store=sim.Store()), "leaderless") == 0


def draining(*drains, max_unavailable):
    budget = sim.DisruptionBudget(name="web", workload="web", max_unavailable=max_unavailable)
    return simulate(health=sim.Health(budgets=[budget], drains=drains))


def test_blocked_drains_are_those_that_began_and_never_finished():
    cancelled = sim.Drain(node="a", at="1m", uncordon="1m")
    run = draining(cancelled, sim.Drain(node="a", at="5m"), sim.Drain(node="b", at="6m"), max_unavailable=0)
    actions = run.frames.healing["action"]
    assert value(run, "blocked_drains") == (actions == "drain").sum() - (actions == "drained").sum() == 3


def test_drain_that_a_budget_only_delays_is_not_blocked():
    run = draining(sim.Drain(node="a", at="1m"), max_unavailable=1)
    assert "refuse" in set(run.frames.healing["action"])
    assert value(run, "blocked_drains") == 0


def evicted_jobs(backoff_limit):
    jobs = [sim.Job(name, {"cpu": 1}, durations="2m", backoff_limit=backoff_limit) for name in ("x", "y")]
    drains = [sim.Drain(node=node, at="1m", uncordon="1m") for node in "abc"]
    return simulate([*jobs, WEB], health=sim.Health(drains=drains))


@pytest.mark.long
def test_failed_jobs_are_those_with_more_failed_pods_than_their_backoff_limit():
    run = evicted_jobs(backoff_limit=0)
    pods = run.frames.pods.query("workload != 'web'")
    evicted = pods[pods["pod"].isin(run.frames.healing.query("action == 'evict'")["pod"])]
    assert value(run, "failed_jobs") == evicted["workload"].nunique() == 2


@pytest.mark.long
def test_job_that_may_retry_has_not_failed():
    assert value(evicted_jobs(backoff_limit=1), "failed_jobs") == 0


@pytest.mark.long
def test_false_alarms_are_the_suspicions_of_nodes_that_were_up():
    silent = [{"at": at, "duration": "90s", "node": "a", "effect": "silent"} for at in ("1m", "5m")]
    run = simulate(faults=[sim.ListedFailures(events=[*silent, {"at": "2m", "node": "b"}])])
    suspicions = run.frames.health.query("condition == 'Unknown'")
    assert value(run, "false_alarms") == (suspicions["truth"] == "up").sum() == run.frames.detectors["wrong"][0] == 2


@pytest.mark.long
def test_detected_outage_is_no_false_alarm():
    run = simulate(faults=[sim.ListedFailures(events=[{"at": "2m", "node": "b"}])])
    assert (run.frames.detectors["found"][0], value(run, "false_alarms")) == (1, 0)


def test_stuck_rollouts_are_those_that_never_ended():
    run = simulate(until="20m", updates=[sim.WorkloadUpdate("web", at="1m", startup="1d")])
    assert value(run, "rollouts_stuck") == run.frames.rollouts["end_s"].isna().sum() == 1


@pytest.mark.long
def test_completed_rollout_is_not_stuck():
    assert value(simulate(updates=[sim.WorkloadUpdate("web", at="1m", startup="5s")]), "rollouts_stuck") == 0


@pytest.mark.long
def test_oom_kills_are_the_healing_events_with_that_reason():
    run = using_memory(1.3)
    assert value(run, "oom_kills") == (run.frames.healing["reason"] == "OOMKilled").sum() > 0


def test_container_below_its_limit_is_not_killed():
    assert value(using_memory(0.9), "oom_kills") == 0


def test_pods_never_scheduled_have_no_binding():
    run = simulate(sim.Deployment("web", {"cpu": 3}, replicas=5))
    assert value(run, "pods_never_placed") == run.frames.pods["bound_s"].isna().sum() == 2


# -- Harms


@pytest.mark.long
def test_undisturbed_run_has_no_harm():
    run = simulate(sim.Deployment("web", {"cpu": 1}, replicas=6, load=sim.Load(cpu=6)), health=sim.Health())
    harms = "pods_never_placed overload_percent lost_replica_seconds recoveries_completed pods_evicted pending_max"
    assert [value(run, name) for name in (*harms.split(), "unavailable_mean")] == [0] * 7


@pytest.mark.parametrize("spike_s", [0, 1, 8, 13])
def test_overload_of_a_load_in_steps_is_exact(spike_s):
    demand = np.full(600, 2.0)
    demand[301 : 301 + spike_s] = 20
    load = pd.Series(demand, index=pd.to_timedelta(range(600), "s"))
    run = simulate(sim.Deployment("web", {"cpu": 1}, replicas=4, startup="7s", load=load))
    excess = np.maximum(demand - serving_by_second(run), 0).sum()
    assert excess == 2 * 7 + 16 * spike_s
    assert value(run, "overload_percent") == pytest.approx(100 * excess / demand.sum())


def test_overload_of_a_constant_load_is_exact():
    run = simulate(sim.Deployment("web", {"cpu": 1}, replicas=4, startup="6s", load=sim.Load(cpu=2)))
    assert value(run, "overload_percent") == pytest.approx(1.0)


def losing_a_node(**settings):
    return simulate(faults=[sim.ListedFailures(events=[{"at": "2m", "node": "a"}])], **settings)


@pytest.mark.long
def test_recovery_lasts_while_replicas_are_missing_after_a_failure():
    run = losing_a_node()
    steps = run.frames.availability.query("time_s >= 120")
    assert steps["serving"].iloc[-1] == 6
    assert value(run, "recovery_mean") == pytest.approx(steps["time_s"].iloc[-1] - 120)


@pytest.mark.long
def test_unavailability_is_the_share_of_missing_replicas():
    run = losing_a_node()
    assert value(run, "unavailable_mean") == pytest.approx(100 * (1 - serving_by_second(run).mean() / 6), abs=0.06)


@pytest.mark.long
def test_evictions_are_the_stays_that_an_eviction_or_a_preemption_ended():
    urgent = sim.Job("urgent", {"cpu": 4}, at="5m", durations="1m", priority=1000)
    run = simulate([WEB, urgent], health=sim.Health(drains=[sim.Drain(node="a", at="1m")]))
    assert value(run, "pods_evicted") == run.frames.pod_intervals["ended_by"].isin(["evicted", "preempted"]).sum() == 5


def batch(jobs, **settings):
    pods = {"pod": [f"p{number}" for number in range(jobs)], "cpu": 4, "memory": "1Gi", "duration_ns": 180 * 10**9}
    return simulate(k8slab.Workload.from_frame(pods), queue="fcfs", **settings)


def test_waits_and_completion_times_follow_from_the_times_of_the_pods():
    run = batch(4)
    pods = run.frames.pods
    assert value(run, "pending_mean") == value(run, "wait_mean") == (pods["bound_s"] - pods["arrived_s"]).mean() == 45
    assert value(run, "jct_mean") == (pods["ended_s"] - pods["arrived_s"]).mean() == 225


def test_jobs_that_fit_at_once_neither_wait_nor_lose_work():
    run = batch(3)
    assert [value(run, name) for name in ("wait_mean", "lost_cpu_hours", "failed_jobs")] == [0, 0, 0]
    assert value(run, "jct_mean") == 180


@pytest.mark.long
def test_lost_work_is_the_cpu_time_of_the_stays_that_were_cut_short():
    run = batch(3, health=sim.Health(drains=[sim.Drain(node="a", at="1m")]))
    stays = run.frames.pod_intervals.query("ended_by != 'succeeded'")
    assert value(run, "lost_cpu_hours") == pytest.approx(4 * (stays["end_s"] - stays["start_s"]).sum() / 3600)
    assert value(run, "lost_cpu_hours") > 0


# -- Cost


def autoscaled(replicas):
    box = sim.InstanceType(name="box", resources={"cpu": 4, "memory": "16Gi"}, price_per_hour=0.6)
    groups = [sim.NodeGroup(name="pool", instance_type=box, min_size=0, max_size=3)]
    web = sim.Deployment("web", {"cpu": 3}, replicas=replicas)
    simulation = k8slab.Simulation(sim.cluster_of(groups), web, autoscalers=[sim.ClusterAutoscaler(groups=groups)])
    return simulation.run("10m", progress=False)


def test_cost_is_the_price_of_each_node_since_its_launch():
    run = autoscaled(replicas=2)
    hours = (600 - run.frames.node_intervals["launched_s"]).sum() / 3600
    assert value(run, "cost") == pytest.approx(0.6 * hours)
    assert value(run, "nodes_launched") == 2


def test_cluster_without_nodes_costs_nothing():
    assert value(autoscaled(replicas=0), "cost") == 0


# -- Every outcome

# For each outcome that is not in `CASES`, the test against the frames and the test of the neutral value.
NO_HARM, NO_WAIT = test_undisturbed_run_has_no_harm, test_jobs_that_fit_at_once_neither_wait_nor_lose_work
TESTED_ABOVE = {
    "leaderless": (
        test_store_outage_is_the_length_of_the_intervals_without_a_leader,
        test_store_without_failures_has_no_outage,
    ),
    "rollouts_stuck": (
        test_stuck_rollouts_are_those_that_never_ended,
        test_completed_rollout_is_not_stuck,
    ),
    "blocked_drains": (
        test_blocked_drains_are_those_that_began_and_never_finished,
        test_drain_that_a_budget_only_delays_is_not_blocked,
    ),
    "failed_jobs": (
        test_failed_jobs_are_those_with_more_failed_pods_than_their_backoff_limit,
        test_job_that_may_retry_has_not_failed,
    ),
    "oom_kills": (
        test_oom_kills_are_the_healing_events_with_that_reason,
        test_container_below_its_limit_is_not_killed,
    ),
    "false_alarms": (
        test_false_alarms_are_the_suspicions_of_nodes_that_were_up,
        test_detected_outage_is_no_false_alarm,
    ),
    "pods_never_placed": (test_pods_never_scheduled_have_no_binding, NO_HARM),
    "overload_percent": (test_overload_of_a_load_in_steps_is_exact, NO_HARM),
    "unavailable_mean": (test_unavailability_is_the_share_of_missing_replicas, NO_HARM),
    "pods_evicted": (test_evictions_are_the_stays_that_an_eviction_or_a_preemption_ended, NO_HARM),
    "lost_cpu_hours": (test_lost_work_is_the_cpu_time_of_the_stays_that_were_cut_short, NO_WAIT),
    "jct_mean": (test_waits_and_completion_times_follow_from_the_times_of_the_pods, NO_WAIT),
    "wait_mean": (test_waits_and_completion_times_follow_from_the_times_of_the_pods, NO_WAIT),
    "cost": (
        test_cost_is_the_price_of_each_node_since_its_launch,
        test_cluster_without_nodes_costs_nothing,
    ),
}
INTENDED_WARNINGS = pytest.mark.filterwarnings(
    "ignore:Elasticity of web. no replica served in the first 20s", "ignore:The cluster is too small for 1 job"
)


def reported(result, outcome):
    metric = result.metrics[outcome.removeprefix("<name>")]
    return metric[0] if isinstance(metric, tuple) else metric


def test_every_outcome_has_a_case():
    assert sorted([*CASES, *TESTED_ABOVE]) == sorted(OUTCOMES)


@pytest.mark.long
@pytest.mark.ci_cases(26)
@INTENDED_WARNINGS
@pytest.mark.parametrize("outcome", CASES)
def test_outcome_equals_its_computation_from_the_frames(outcome):
    case = CASES[outcome]
    result = case.study()
    expected = float(case.compute(result))
    assert expected > 0
    assert expected != pytest.approx(case.neutral, rel=0.01), "the study does not show the outcome"
    assert reported(result, outcome) == pytest.approx(expected, rel=case.tolerance)


@pytest.mark.long
@INTENDED_WARNINGS
@pytest.mark.parametrize("outcome", CASES)
def test_outcome_is_neutral_without_its_cause(outcome):
    case = CASES[outcome]
    assert reported(case.control(), outcome) == pytest.approx(case.neutral, rel=case.tolerance, nan_ok=True)


def test_node_is_in_use_while_it_holds_a_pod_that_is_no_daemon():
    job = sim.Job("job", {"cpu": 2}, completions=2, parallelism=2, at="1m", durations="3m")
    assert value(simulate([sim.DaemonSet("agent", {"cpu": 1}), job]), "nodes_occupied_mean") == pytest.approx(0.6)
