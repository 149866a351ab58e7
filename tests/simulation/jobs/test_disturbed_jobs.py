"""Jobs whose pods are replaced, hang, or are held to their CPU limits."""

from itertools import product

import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
NODES = k8slab.Cluster.from_frame({"node": ["a", "b"], "cpu": [7, 4], "memory": "32Gi"})
REQUESTS = {"cpu": 4, "memory": "1Gi"}
JOB = sim.Job("train", REQUESTS, durations="1h")
TRACE = k8slab.Workload.from_frame({"pod": ["train"], **REQUESTS, "duration_s": 3600})
GANG = k8slab.Workload.from_frame({"pod": ["x", "y"], "gang": "train", **REQUESTS, "duration_s": 3600})
SETTINGS = [{}, {"queue": "fcfs"}, {"queue": "srtf"}, {"checkpoints": k8slab.Checkpoints("7m")}]


def outage(duration=None):
    return sim.ListedFailures(events=[{"at": "20m", "node": "a", "duration": duration}])


def simulate(parts, *faults, until="completion", **settings):
    return k8slab.Simulation(NODES, parts, faults=faults, **settings).run(until)


@pytest.mark.long
def test_replaced_pod_continues_its_job():
    run = simulate(JOB, outage())
    (job,) = run.frames.jobs.itertuples()
    assert (job.jct_s, job.requeues, job.lost_work_s, run.until_ns / 1e9) == (5150, 1, 1200, 5150)
    assert run.frames.pods["job"].tolist() == [job.job] * 2
    assert run.metrics["useful_work_percent"][0] == pytest.approx(100 * 3600 / 5150)


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(("settings", "repair", "until"), list(product(SETTINGS, [None, "20m"], ["completion", "1h"])))
def test_job_and_trace_get_the_same_metrics(settings, repair, until):
    job, trace = (simulate(part, outage(repair), until=until, **settings) for part in (JOB, TRACE))
    pd.testing.assert_frame_equal(job.frames.jobs.drop(columns="job"), trace.frames.jobs.drop(columns="job"))
    for name, (value, _) in trace.job_metrics().items():
        assert job.job_metrics()[name][0] == pytest.approx(value, nan_ok=True), name


@pytest.mark.long
def test_replacement_keeps_the_place_of_its_job_in_the_queue():
    later = [sim.Job(name, REQUESTS, durations="1h", at=at) for name, at in (("second", 1), ("third", 2))]
    run = simulate([JOB, *later], outage(), queue="fcfs")
    assert run.frames.jobs["end_s"].tolist() == [7201, 3601, 10801]
    assert sorted(run.longest_waits()["wait_s"]) == [3601 - 1550, 7201 - 2]


@pytest.mark.long
@pytest.mark.parametrize("queue", ["kubernetes", "fcfs"])
def test_waits_of_a_retried_job_have_their_causes(queue):
    others = sim.Job("other", REQUESTS, durations=50, completions=2, parallelism=2)
    job = sim.Job("train", REQUESTS, durations="1h", at=20)
    run = simulate([others, job], sim.PodCrashes(mtbf=100, shape=0), until=200, queue=queue)
    causes = run.wait_causes(kind="job").set_index("cause")["wait_s"]
    assert causes.to_dict() == pytest.approx({"full": 30, "replacement": 10})
    assert "had not yet replaced" in str(run.explain("train-0", kind="job", at=155))
    assert "waited 40s, in 2 waits" in str(run.explain("train-0", kind="job"))


def test_replacement_repeats_the_drawn_duration():
    job = sim.Job("train", REQUESTS, durations=sim.LogNormal("5h", 0.5))
    healthy, failed = (simulate(job, *faults).frames.jobs["jct_s"].item() for faults in ([], [outage()]))
    assert failed == pytest.approx(healthy + 1550)


@pytest.mark.parametrize(("backoff_limit", "status"), [(0, "failed"), (1, "waiting")])
def test_job_fails_only_if_it_is_not_retried(backoff_limit, status):
    job = sim.Job("train", REQUESTS, durations="1h", backoff_limit=backoff_limit)
    assert simulate(job, sim.PodCrashes(mtbf=100, shape=0), until=105).frames.jobs["status"].tolist() == [status]


def test_job_that_hangs_for_good_never_completes():
    run = simulate(JOB, sim.PodHangs(mtbf="10m", shape=0, duration=None), until="100m")
    assert run.frames.jobs["status"].tolist() == ["running"]
    assert run.job_metrics()["useful_work_percent"][0] == 10
    assert "1 pod still hung" in str(run.simulation.run("completion").notices)


@pytest.mark.long
@pytest.mark.parametrize(("part", "settings"), list(product([JOB, TRACE, GANG], SETTINGS)))
def test_each_hang_delays_a_job_by_its_length(part, settings):
    run = simulate(part, sim.PodHangs(mtbf="25m", shape=0, duration="10m"), **settings)
    assert (run.metrics["jct_mean"][0], run.metrics["useful_work_percent"][0], run.until_ns / 1e9) == (4800, 75, 4800)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(4))
def test_random_hangs_and_crashes_cost_the_same_with_tracked_progress(seed):
    faults = sim.PodHangs(mtbf="40m", duration="30m"), sim.PodCrashes(mtbf="4h")
    plain, tracked = (simulate(GANG, *faults, queue=queue, seed=seed) for queue in ("fcfs", "srtf"))
    pd.testing.assert_frame_equal(plain.frames.jobs, tracked.frames.jobs)
    assert plain.metrics["useful_work_percent"][0] == pytest.approx(tracked.metrics["useful_work_percent"][0])


@pytest.mark.mostly_long
@pytest.mark.parametrize("usage", [None, pytest.param("workloads", marks=pytest.mark.long)])
@pytest.mark.parametrize(
    ("use", "limits", "neighbor", "end_s"),
    [
        (2, {"cpu": 2}, {"replicas": 0}, 1200),
        (1, {}, {"limits": {"cpu": 1}, "usage": sim.Usage(cpu=6)}, 600),
        (2, {}, {"load": sim.Load(cpu=0)}, 600),
        (2, {}, {"load": sim.Load(cpu=4), "startup": "5m"}, 900),
    ],
)
def test_contention_follows_limits_and_loads(use, limits, neighbor, end_s, usage):
    node = k8slab.Cluster.from_frame({"node": ["a"], "cpu": 4, "memory": "32Gi"})
    job = sim.Job("job", {"cpu": 2}, durations="10m", usage=sim.Usage(cpu=use), limits=limits)
    parts = [job, sim.Deployment("other", {"cpu": 1}, **neighbor)]
    run = k8slab.Simulation(node, parts, usage=usage, speed=sim.CpuContention(), start_ready=False).run("completion")
    assert run.frames.jobs["end_s"].item() == end_s
