"""OOM kills and node-pressure evictions."""

import pandas as pd
import pytest

import k8slab
from k8slab.errors import InputWarning
from k8slab.simulation import (
    DaemonSet,
    Deployment,
    Health,
    Job,
    ListedFailures,
    RandomUsage,
    Usage,
    VerticalAutoscaler,
    WorkloadUpdate,
)
from tests.support.simulation.overcommit import events, memory_samples, nodes

pytestmark = pytest.mark.filterwarnings("ignore:.*its samples end after")


def pods(**columns):
    return k8slab.Workload.from_frame({"cpu": "100m", **columns})


def healed(run, reason):
    rows = run.frames.healing[run.frames.healing["reason"] == reason]
    return list(zip(rows["time_ns"] / 1e9, rows["pod"], strict=True))


@pytest.mark.long
@pytest.mark.parametrize("health", [None, Health()])
def test_container_is_killed_when_it_exceeds_its_limit_and_restarts_with_a_backoff(health):
    workload = pods(pod=["a", "b"], memory="1Gi", memory_limit="2Gi")
    usage = memory_samples(a={0: 1, 95: 3, 110: 1}, b={0: 2})
    run = k8slab.Simulation(nodes(), workload, usage=usage, health=health).run(200)
    # The restarts follow after 0, 10 and 20 s, and each container lives for 1 s.
    assert healed(run, "OOMKilled") == [(95, "a"), (96, "a"), (107, "a")]
    assert run.metrics["oom_kills"][0] == run.metrics["restarts"][0] == 3
    assert "Containers were OOM-killed 3 times." in run.answer()
    gib_seconds = 2 * 200 + 95 + 2 * 2 + (200 - 127)
    assert run.node_usage(200)["memory_used_percent"].item() == pytest.approx(100 * gib_seconds / 200 / 8)
    assert run.metrics["memory_used_mean"][0] == pytest.approx(100 * gib_seconds / 200 / 8)


@pytest.mark.long
def test_pods_above_their_requests_are_evicted_first_then_by_priority_then_by_excess():
    workload = pods(pod=["within", "high", "small", "large"], memory=["3Gi", *["1Gi"] * 3], priority=[-5, 9, 0, 0])
    usage = memory_samples(within={0: 3}, high={0: 1, 95: 4.5, 150: 5.5}, small={0: 1, 95: 1.5}, large={0: 1, 95: 2})
    run = k8slab.Simulation(nodes(), workload, usage=usage).run(400)
    assert healed(run, "memory pressure") == [(100, "large"), (100, "small"), (150, "high")]
    assert run.metrics["memory_evictions"][0] == run.metrics["pods_evicted"][0] == 3
    assert "evicted pods 3 times" in run.answer()
    assert "in the kubelet's order" in run.methods()


@pytest.mark.parametrize(("gib", "evictions"), [(28.5, 0), (28.6, 1)])
def test_threshold_is_the_allocatable_memory(gib, evictions):
    """The example of "Reserve Compute Resources for System Daemons": 28.5Gi of 32Gi are allocatable."""
    node = k8slab.Cluster.from_frame({"node": ["n"], "cpu": 14.5, "memory": "28.5Gi"})
    usage = memory_samples(a={0: 20}, b={0: gib - 20})
    run = k8slab.Simulation(node, pods(pod=["a", "b"], memory="8Gi"), usage=usage).run(60)
    assert healed(run, "memory pressure") == [(10, "a")] * evictions


def test_taint_keeps_pods_off_the_node_for_the_transition_period():
    usage = memory_samples(a={0: 1, 100: 9, 120: 1})
    run = k8slab.Simulation(nodes(), pods(pod=["a"], memory="1Gi"), usage=usage).run(1000)
    assert events(run, "NodeHasInsufficientMemory") == [(100, "n0")]
    assert events(run, "NodeHasSufficientMemory") == [(400, "n0")]
    assert run.frames.pods["pending_s"].item() == 300


def test_pod_that_tolerates_the_taint_is_evicted_at_each_check():
    agent = DaemonSet("agent", {"memory": "1Gi"}, usage=Usage(memory=9))
    run = k8slab.Simulation(nodes(), agent, usage="workloads").run(35)
    assert [at for at, _ in healed(run, "memory pressure")] == [10, 20, 30]


@pytest.mark.long
def test_critical_pod_is_not_evicted_and_the_run_says_so():
    workload = pods(pod=["dns", "web"], memory="1Gi", priority=[2_000_000_000, 0])
    with pytest.warns(InputWarning, match="Critical pods.*n0"):
        run = k8slab.Simulation(nodes(), workload, usage=memory_samples(dns={0: 9}, web={0: 0.5})).run(1000)
    assert healed(run, "memory pressure") == [(10, "web")]
    assert events(run, "NodeHasSufficientMemory") == []


@pytest.mark.long
def test_machine_that_is_down_evicts_nothing():
    outage = ListedFailures(events=[{"at": 20, "duration": 25, "node": "n0"}])
    usage = memory_samples(a={0: 1, 30: 9})
    run = k8slab.Simulation(nodes(), pods(pod=["a"], memory="1Gi"), usage=usage, faults=[outage]).run(100)
    assert healed(run, "memory pressure") == [(50, "a")]


@pytest.mark.parametrize("limits", [{}, {"memory": "2Gi"}])
def test_kills_and_evictions_count_against_the_backoff_limit_of_a_job(limits):
    job = Job("train", {"memory": "1Gi"}, durations="1h", backoff_limit=2, usage=Usage(memory=9), limits=limits)
    with pytest.warns(InputWarning, match="1 Job exceeded the backoff limit.*train"):
        run = k8slab.Simulation(nodes(), job, usage="workloads").run("completion")
    assert run.frames.pods["outcome"].tolist() == ["failed"] * 3


@pytest.mark.long
@pytest.mark.parametrize("settings", [{}, {"checkpoints": k8slab.Checkpoints("10m")}])
@pytest.mark.parametrize(("limit", "metric"), [("2Gi", "oom_kills"), (None, "memory_evictions")])
def test_replay_ends_although_a_job_is_stopped_again_and_again(limit, metric, settings):
    jobs = pods(pod=["hog", "fine"], memory="1Gi", memory_limit=limit, arrival_s=0, duration_s=3600)
    usage = memory_samples(hog={0: 9}, fine={0: 1})
    with pytest.warns(InputWarning, match="1 pod failed after being killed or evicted for memory 7 times: hog"):
        result = k8slab.replay(jobs, nodes(), queues="fcfs", usage=usage, **settings)
    assert result.jobs["status"].tolist() == ["failed", "completed"]
    assert result.frame[metric].item() == 7
    assert metric in result.main_metrics
    assert "up to 7 times" in result.answer()
    assert "in the kubelet's order" in result.methods()


@pytest.mark.long
def test_gang_that_is_evicted_again_and_again_fails_as_a_whole():
    gang = pods(pod=["a", "b"], gang="g", memory="5Gi", arrival_s=0, duration_s=3600)
    with pytest.warns(InputWarning, match="7 times: a"):
        result = k8slab.replay(gang, nodes(2), queues="easy", usage=memory_samples(a={0: 9}, b={0: 1}))
    assert result.runs["easy"].frames.pods["outcome"].tolist() == ["failed", "failed"]


@pytest.mark.long
def test_job_that_waits_for_the_end_of_the_taint_is_not_too_large():
    jobs = pods(pod=["a", "b"], memory="1Gi", arrival_s=0, duration_s=[100, 600])
    simulation = k8slab.Simulation(nodes(), jobs, queue="fcfs", usage=memory_samples(a={0: 4}, b={0: 5}))
    with pytest.warns(InputWarning, match="before its trace"):
        assert simulation.run(50).frames.jobs["status"].tolist() == ["running", "waiting"]
    assert simulation.run("completion").frames.jobs["end_s"].tolist() == [100, 910]


@pytest.mark.long
def test_replay_on_one_node_is_not_exact_if_its_usage_is_drawn():
    jobs = pods(pod=["a", "b"], memory="1Gi", arrival_s=0, duration_s=100)
    assert "exact" in k8slab.replay(jobs, nodes(), queues="fcfs", usage=Usage()).methods()
    assert "exact" not in k8slab.replay(jobs, nodes(), queues="fcfs", usage=RandomUsage()).methods()


def test_memory_of_a_pool_is_not_enforced(tmp_path):
    # Two jobs on one processor each use 900 GiB.
    lines = [f"{job} 0 0 100 1 50 {900 * 2**20} 1 100 -1 1 1 1 1 1 1 -1 -1" for job in (1, 2)]
    (tmp_path / "jobs.swf").write_text("\n".join(["; MaxProcs: 2", *lines]))
    result = k8slab.replay(tmp_path / "jobs.swf", queues="fcfs", usage="trace")
    assert result.jobs["end_s"].tolist() == [100, 100]
    assert result.runs["fcfs"].world.memory is None


@pytest.mark.long
def test_vertical_autoscaler_ends_the_kills():
    web = Deployment("web", {"cpu": 1, "memory": "1Gi"}, replicas=2, limits={"memory": "1Gi"})
    usage = pd.DataFrame({"workload": "web", "age_s": [0, 120], "memory": ["0.9Gi", "1.5Gi"]})
    run = k8slab.Simulation(nodes(), web, usage=usage, autoscalers=[VerticalAutoscaler("web")]).run("2h")
    assert 0 < max(at for at, _ in healed(run, "OOMKilled")) < 3600


@pytest.mark.long
@pytest.mark.parametrize("seed", range(2))
def test_no_node_stays_above_its_memory_and_steps_do_not_change_the_run(seed):
    web = Deployment("web", {"memory": "1Gi"}, replicas=20, limits={"memory": "2Gi"})
    usage = RandomUsage(memory=1.1, memory_variation=0.3, correlation="5m", step="1m")
    simulation = k8slab.Simulation(nodes(3), web, usage=usage, seed=seed)
    run = simulation.run("30m")
    assert run.metrics["oom_kills"][0] > 0 < run.metrics["memory_evictions"][0]
    by_pods = run.pod_usage(10).eval("byte_s = memory_used_bytes * running_s").groupby(["node", "start_s"])["byte_s"]
    used = run.node_usage(10).set_index(["node", "start_s"])["memory_used_percent"]
    assert (by_pods.sum() / (10 * 8 * 2**30) * 100).reindex(used.index, fill_value=0).tolist() == pytest.approx(used)
    evictions = run.frames.healing.query("action == 'evict'")
    for node, start_s in used.index[used > 100]:
        assert ((evictions["node"] == node) & (evictions["time_ns"] == (start_s + 10) * 1e9)).any()
    stepped = simulation.start("30m")
    for _ in range(7):
        stepped.advance(101)
    pd.testing.assert_frame_equal(stepped.finish().frames.healing, run.frames.healing)


@pytest.mark.long
@pytest.mark.parametrize(
    ("count", "limits", "harm"), [(2, {"memory": "2.5Gi"}, ["oom_kills"]), (1, {}, ["memory_evictions"]), (2, {}, [])]
)
def test_memory_is_enforced_without_the_argument_usage(count, limits, harm):
    web = Deployment("web", {"memory": "2Gi"}, replicas=3, usage=Usage(memory=1.5), limits=limits)
    run = k8slab.Simulation(nodes(count), web).run(100)
    assert [name for name in ("oom_kills", "memory_evictions") if run.metrics[name][0]] == harm


def scaled_down(jump_s, **options):
    """One of two pods is deleted at 100 s, with a grace period of 30 s."""
    web = Deployment("web", {"memory": "1Gi"}, replicas=2, limits={"memory": "1Gi"})
    usage = pd.DataFrame({"workload": "web", "time": [0, jump_s], "memory": ["500Mi", "2Gi"]})
    fewer = WorkloadUpdate("web", at=100, replicas=1)
    run = k8slab.Simulation(nodes(), web, usage=usage, updates=[fewer], **options).run(140)
    (deleted,) = run.frames.pods.nsmallest(1, "ended_s").itertuples()
    return deleted, [at for at, pod in healed(run, "OOMKilled") if pod == deleted.pod]


@pytest.mark.long
@pytest.mark.parametrize("health", [None, Health(), Health(move_after=0)])
def test_terminating_pod_ends_at_its_first_kill(health):
    deleted, kills_s = scaled_down(105, health=health)
    assert (kills_s, deleted.restarts, deleted.ended_s) == ([105], 0, 105)


@pytest.mark.long
def test_pod_that_is_deleted_during_its_backoff_ends_at_once():
    deleted, kills_s = scaled_down(95)
    assert (kills_s, deleted.ended_s) == ([95, 96], 100)
