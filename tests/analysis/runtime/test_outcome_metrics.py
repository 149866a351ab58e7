"""Each outcome of a run equals a short computation from its frames, and is zero if its cause is absent."""

import pytest

import k8slab
from k8slab import simulation as sim

NODES = k8slab.Cluster.from_frame({"node": ["a", "b", "c"], "cpu": 4, "memory": "16Gi"})
WEB = sim.Deployment("web", {"cpu": 1}, replicas=6, startup="20s")


def simulate(workload=WEB, until="10m", **settings):
    return k8slab.Simulation(NODES, workload, **settings).run(until, progress=False)


def value(run, metric):
    return run.metrics[metric][0]


def test_undisturbed_run_has_no_incidents():
    run = simulate()
    assert [value(run, name) for name in ("failed_jobs", "blocked_drains", "false_alarms")] == [0, 0, 0]


# -- Causes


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


def test_failed_jobs_are_those_with_more_failed_pods_than_their_backoff_limit():
    run = evicted_jobs(backoff_limit=0)
    pods = run.frames.pods.query("workload != 'web'")
    evicted = pods[pods["pod"].isin(run.frames.healing.query("action == 'evict'")["pod"])]
    assert value(run, "failed_jobs") == evicted["workload"].nunique() == 2


def test_job_that_may_retry_has_not_failed():
    assert value(evicted_jobs(backoff_limit=1), "failed_jobs") == 0


def test_false_alarms_are_the_suspicions_of_nodes_that_were_up():
    silent = [{"at": at, "duration": "90s", "node": "a", "effect": "silent"} for at in ("1m", "5m")]
    run = simulate(faults=[sim.ListedFailures(events=[*silent, {"at": "2m", "node": "b"}])])
    suspicions = run.frames.health.query("condition == 'Unknown'")
    assert value(run, "false_alarms") == (suspicions["truth"] == "up").sum() == run.frames.detectors["wrong"][0] == 2


def test_detected_outage_is_no_false_alarm():
    run = simulate(faults=[sim.ListedFailures(events=[{"at": "2m", "node": "b"}])])
    assert (run.frames.detectors["found"][0], value(run, "false_alarms")) == (1, 0)
