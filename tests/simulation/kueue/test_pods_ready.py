"""waitForPodsReady: jobs that have quota but no room are evicted, and requeued after a backoff."""

import pytest

import k8slab
from k8slab import simulation as sim
from tests.support.kueue.manifests import configuration, group, jobs, kueue_object, team

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
BEHIND_A_LONG_JOB = (("first", "a", 0, 18_000, 4), ("second", "a", 10, 60, 4))


def run(rows, quota=8, nodes=1, settings=None, priority=0, **arguments):
    """Run jobs of one queue on nodes with 4 cores."""
    objects = [kueue_object("ResourceFlavor", "std"), *team("a", group(std=quota)), configuration(**settings or {})]
    cluster = k8slab.Cluster.from_frame({"node": list("mn"[:nodes]), "cpu": [4] * nodes, "memory": ["1Gi"] * nodes})
    simulation = k8slab.Simulation(cluster, jobs(*rows, priority=priority), kueue=k8slab.Kueue(objects), **arguments)
    return simulation.run("completion", progress=False)


def times(result, job, event):
    events = result.frames.kueue_events
    return events.loc[(events["job"] == job) & (events["event"] == event), "time_s"].tolist()


@pytest.mark.long
def test_job_without_room_is_evicted_after_30_minutes_with_a_doubling_backoff():
    result = run(BEHIND_A_LONG_JOB)
    admitted, evicted, requeued = (times(result, "second", event) for event in ("admit", "evict", "requeue"))
    assert {end - start for start, end in zip(admitted, evicted, strict=False)} == {1800}
    assert [end - start for start, end in zip(evicted, requeued, strict=True)] == [60, 120, 240, 480, 960, 1920, 3600]
    # The node is free from 18,000 s on, but the job is still in its backoff.
    assert times(result, "second", "finish") == [10 + 7 * 1800 + 7380 + 60]
    assert result.frames.kueue_jobs["pods_ready_timeouts"].tolist() == [0, 7]
    assert result.frames.kueue_queues["pods_ready_timeouts"].tolist() == [7]
    assert "waits to be requeued from 30m 10s to 31m 10s" in result.explain_job("second", at=1830)


def test_feature_gate_turns_the_timeout_off():
    result = run(BEHIND_A_LONG_JOB, settings={"featureGates": {"DisableWaitForPodsReady": True}})
    assert (times(result, "second", "evict"), times(result, "second", "finish")) == ([], [18_060])


def test_job_is_deactivated_after_its_last_requeue():
    result = run(BEHIND_A_LONG_JOB, settings={"waitForPodsReady": {"requeuingStrategy": {"backoffLimitCount": 1}}})
    assert result.frames.kueue_events.query("event == 'evict'")["reason"].tolist() == [
        "PodsReadyTimeout",
        "Deactivated",
    ]
    assert "is deactivated from 1h 1m 10s to the end" in result.explain_job("second")


@pytest.mark.long
@pytest.mark.parametrize(("timestamp", "start_s"), [("Eviction", 1900), ("Creation", 3700)])
def test_requeued_job_goes_behind_those_that_came_before_its_eviction(timestamp, start_s):
    rows = (("huge", "a", 0, 100, 5), ("next", "a", 1, 100, 4), ("last", "a", 2, 100, 4))
    result = run(rows, quota=5, settings={"waitForPodsReady": {"requeuingStrategy": {"timestamp": timestamp}}})
    assert times(result, "last", "admit") == [start_s]
    assert "after a timeout" in result.explain_job("huge", at=1870)


@pytest.mark.long
def test_run_ends_when_only_jobs_that_fit_no_node_are_left():
    assert run([("huge", "a", 0, 100, 5), ("over quota", "a", 0, 100, 9)]).until_ns < 60 * 10**9
    # The two take turns until their backoffs are long enough to leave the quota to the job of lower priority.
    rows = (("x", "a", 0, 100, 5), ("y", "a", 0, 100, 5), ("small", "a", 0, 100, 4))
    assert run(rows, quota=5, priority=[1, 1, 0]).metrics["jobs_completed"][0] == 1


@pytest.mark.long
def test_run_ends_although_jobs_that_fit_no_node_starve_another():
    rows = (("x", "a", 0, 100, 5), ("small", "a", 0, 100, 4))
    settings = {"waitForPodsReady": {"requeuingStrategy": {"backoffBaseSeconds": 0}}}
    assert run(rows, quota=5, priority=[1, 0], settings=settings).metrics["jobs_completed"][0] == 0


@pytest.mark.long
def test_job_that_loses_its_node_has_the_recovery_timeout_and_runs_after_the_repair():
    faults = [sim.ListedFailures(events=[{"node": "m", "at": 100, "duration": 3000}])]
    waiting = {"recoveryTimeout": "10m", "requeuingStrategy": {"backoffBaseSeconds": 3600}}
    result = run([("j", "a", 0, 1000, 4)], settings={"waitForPodsReady": waiting}, faults=faults)
    assert times(result, "j", "evict") == [150 + 600]  # The failure is detected after 50 s.
    assert times(result, "j", "finish") == [750 + 3600 + 1000]
