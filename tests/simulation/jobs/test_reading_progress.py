"""A controller's view and a kept `ActiveJob` show the progress that a job has at the time of reading."""

import pytest

import k8slab
from k8slab import simulation as sim

NODES = k8slab.Cluster.from_frame({"node": ["a"], "cpu": 4, "memory": "16Gi"})
JOB = sim.Job("job", {"cpu": 2}, durations=1000)
TRACKED = pytest.mark.parametrize("settings", [{}, {"checkpoints": k8slab.Checkpoints(50)}], ids=["plain", "tracked"])


def pods(*cpu, **columns):
    names = [f"p{index}" for index in range(len(cpu))]
    return k8slab.Workload.from_frame({"pod": names, "cpu": cpu, "memory": "1Gi", "duration_s": 1000} | columns)


def done_at(times_s, workload=JOB, **settings):
    """Return the `done_s` of all unfinished pods at each time."""
    steps = k8slab.Simulation(NODES, workload, **settings).start("2h", progress=False)
    return [[pod.done_s for pod in steps.advance(at_s - steps.time_s).view.pods()] for at_s in times_s]


@TRACKED
def test_only_running_pods_of_jobs_advance(settings):
    web = sim.Deployment("web", {"cpu": 1})
    steps = k8slab.Simulation(NODES, [pods(3, 3), web], **settings).start("1h", progress=False).advance(130)
    assert {pod.name[:3]: pod.done_s for pod in steps.view.pods()} == {"p0": 130, "p1": 0, "web": None}
    assert [steps.advance(1000).view.pod("p0").done_s, steps.view.pod("p1").done_s] == [1000, 130]


@TRACKED
def test_throttled_pod_advances_at_its_share(settings):
    job = sim.Job("job", {"cpu": 1}, limits={"cpu": 1}, durations=1000, usage=sim.Usage(cpu=2))
    assert done_at([100, 300], job, **settings) == [[50], [150]]


@TRACKED
def test_hung_pod_does_not_advance(settings):
    faults = [sim.PodHangs(mtbf=100, shape=0, duration=60)]
    assert done_at([90, 130, 170], faults=faults, **settings) == [[90], [100], [110]]


@pytest.mark.parametrize(("checkpoints", "saved_s"), [(None, 0), (k8slab.Checkpoints(50), 100)])
def test_reboot_returns_a_pod_to_its_last_checkpoint(checkpoints, saved_s):
    faults = [sim.ListedFailures(events=[{"at": 130, "duration": 10, "node": "a"}])]
    found = done_at([120, 135, 160], pods(2), faults=faults, checkpoints=checkpoints)
    assert found == [[120], [saved_s], [saved_s + 20]]


def test_writing_a_checkpoint_is_no_progress():
    assert done_at([55, 70], checkpoints=k8slab.Checkpoints(50, cost=10)) == [[50], [60]]


def test_kept_job_follows_the_clock():
    kept = {}

    def half(job):
        kept[job.name] = job
        return 0.5

    steps = k8slab.Simulation(NODES, pods(2), speed=half).start("1h", progress=False).advance(100)
    job = kept["p0"]
    assert (job.done_s, job.remaining_s, job.wait_s, job.attained_s, job.size) == (50, 950, 100, 100, 1)
    steps.finish()
    assert (job.done_s, job.attained_s, job.size) == (1000, 2000, 0)


def test_kept_job_forgets_a_placement_that_was_only_tried():
    kept = []

    def speed(job):
        kept.append(job)
        return 1

    def try_only(jobs, capacity):
        jobs[0].speed_on(["a"])
        return {}

    queue = k8slab.QueuePolicy(allocate=try_only)
    k8slab.Simulation(NODES, pods(2), speed=speed, queue=queue).start("1h", progress=False).advance(10)
    assert [job.nodes for job in kept[:1]] == [[]]
