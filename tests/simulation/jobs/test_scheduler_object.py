"""One object of the user allocates, sets speeds, hears of jobs, rejects them and chooses GPUs."""

from functools import partial, wraps

import pandas as pd
import pytest

import k8slab
from k8slab import QueuePolicy
from k8slab.errors import InputError, InputWarning, PluginError


def pool(size, **columns):
    return k8slab.datasets.load_trace(pd.DataFrame({"submit": 0, "duration": 100, "gpus": 1} | columns)).pool(gpus=size)


def run(inputs, queue, **settings):
    return k8slab.Simulation(*inputs, queue=queue, **settings).run("completion", progress=False)


class Scheduler:
    """Runs every job, twice as fast while it is alone."""

    def __init__(self):
        self.gain = 1.0
        self.heard = []

    def __call__(self, jobs, capacity):
        self.gain = 2.0 if len(jobs) == 1 else 1.0
        return {job: job.pods for job in jobs}

    def speed(self, job):
        return self.gain

    def hear(self, what, job, now_s):
        self.heard.append((what, job.name, now_s))


class Reader:
    def __init__(self, scheduler):
        self.scheduler = scheduler

    def __call__(self, job):
        return self.scheduler.gain


def through_a_dict(own):
    parts = {"schedulers": [own]}
    return lambda job: parts["schedulers"][0].gain


class Wrapper:
    def __init__(self, speed):
        self.speed = speed

    def __call__(self, job):
        return self.speed(job)


SPEEDS_OF = {
    "method": lambda own: own.speed,
    "closure": lambda own: lambda job: own.gain,
    "other object": Reader,
    "partial": lambda own: partial(Scheduler.speed, own),
    "default": lambda own: lambda job, scheduler=own: scheduler.gain,
    "keyword": lambda own: lambda job, *, scheduler=own: scheduler.gain,
    "dict": through_a_dict,
    "nested objects": lambda own: Wrapper(Reader(own)),
    "closure in an object": lambda own: Wrapper(lambda job: own.gain),
    "method in a partial": lambda own: partial(lambda speed, job: speed(job), own.speed),
}


@pytest.mark.long
@pytest.mark.parametrize("speed_of", SPEEDS_OF.values(), ids=SPEEDS_OF)
def test_speed_reads_the_state_of_the_allocator(speed_of):
    scheduler = Scheduler()
    inputs = pool(2, job=["a", "b"], submit=[0, 20])
    simulation = k8slab.Simulation(*inputs, queue=QueuePolicy(allocate=scheduler), speed=speed_of(scheduler))
    # a does 40 s of work alone and 60 s beside b, which then does its last 40 s alone.
    for _ in range(2):
        assert simulation.run("completion").frames.jobs["end_s"].tolist() == [80, 100]
    assert scheduler.gain == 1.0


@pytest.mark.long
def test_speed_that_cannot_reach_the_copy_is_reported():
    scheduler = Scheduler()

    class Speed:
        def __call__(self, job):
            return scheduler.gain

    cluster, jobs = pool(1, job=["a"])
    with pytest.warns(InputWarning, match="refers to another Scheduler than the copy that queue Scheduler calls"):
        k8slab.replay(jobs, cluster, QueuePolicy(allocate=scheduler), speed=Speed())


def test_allocator_is_not_taken_for_an_order():
    with pytest.raises(InputError, match=r"pass QueuePolicy\(allocate="):
        QueuePolicy(Scheduler())


def test_decorator_may_supply_the_second_argument_of_an_order():
    def weighted(job, weight):
        return weight * job.estimate_s

    order = wraps(weighted)(lambda job: weighted(job, -1))
    assert run(pool(1, duration=[10, 20]), QueuePolicy(order)).frames.jobs["start_s"].tolist() == [20, 0]


@pytest.mark.long
def test_hooks_are_called_between_rounds_and_the_copy_can_be_read():
    scheduler = Scheduler()
    hooks = {"on_arrival": partial(scheduler.hear, "arrived"), "on_completion": partial(scheduler.hear, "completed")}
    queue = QueuePolicy(allocate=scheduler, every=60, **hooks)
    result = k8slab.replay(*pool(2, job=["a", "b"], submit=[0, 20])[::-1], [queue]).runs["Scheduler"]
    expected = [("arrived", "a", 0), ("arrived", "b", 20), ("completed", "a", 100), ("completed", "b", 160)]
    assert (result.allocator.heard, scheduler.heard) == (expected, [])


def test_hook_needs_allocate_and_its_failure_names_it():
    with pytest.raises(InputError, match=r"on_arrival .* requires allocate"):
        QueuePolicy(on_arrival=print)
    with pytest.raises(PluginError, match="at 1m 40s: on_completion failed with ZeroDivisionError"):
        run(pool(1, job=["a"]), QueuePolicy(allocate=Scheduler(), on_completion=lambda job, now_s: 1 / 0))


@pytest.mark.long
def test_rejected_job_ends_at_once():
    def admit(jobs, capacity):
        for job in jobs[1:]:
            capacity.reject(job)
        return {jobs[0]: 1}

    result = run(pool(2, job=["a", "b"]), QueuePolicy(allocate=admit, every=60))
    assert result.frames.jobs[["status", "end_s"]].to_numpy().tolist() == [["completed", 100], ["rejected", 0]]
    assert result.until_ns == 100 * 10**9
    assert result.job_metrics()["gpu_utilization"][0] == 50


@pytest.mark.long
def test_job_that_never_runs_does_not_dilute_the_utilization():
    queue = QueuePolicy(allocate=lambda jobs, capacity: {job: 1 for job in jobs if job.name == "a"}, every=3600)
    with pytest.warns(InputWarning, match="still waited: b"):
        result = run(pool(2, job=["a", "b"]), queue)
    assert result.job_metrics()["gpu_utilization"][0] == 50


def test_job_cannot_be_rejected_and_run():
    def confused(jobs, capacity):
        capacity.reject(jobs[0])
        return {jobs[0]: 1}

    with pytest.raises(PluginError, match="both rejected and given pods"):
        run(pool(1, job=["a"]), QueuePolicy(allocate=confused))


def gpu_inputs(*requests):
    cluster = k8slab.Cluster.from_frame({"node": ["m", "n"], "cpu": 8, "memory": "8Gi", "gpu": 4})
    pods = {"pod": list("abcd")[: len(requests)], "cpu": 1, "memory": "1Gi", "gpu": requests, "duration_s": 100}
    return cluster, k8slab.Workload.from_frame(pods)


@pytest.mark.long
def test_allocator_chooses_gpus_and_speed_sees_which_jobs_share_them():
    chosen = {"a": [("n", 3)], "b": [("n", 3)], "c": [("n", [0, 2])], "d": [("n", 1)]}
    seen = {}

    def speed(job):
        seen.setdefault(job.name, (job.gpu_indexes, [other.name for other in job.gpu_neighbors]))
        return 0.5 if job.gpu_neighbors else 1.0

    queue = QueuePolicy(allocate=lambda jobs, capacity: {job: chosen[job.name] for job in jobs})
    jobs = run(gpu_inputs(0.5, 0.25, 2, 0.25), queue, speed=speed).frames.jobs
    assert seen == {"a": ([(3,)], ["b"]), "b": ([(3,)], ["a"]), "c": ([(0, 2)], []), "d": ([(1,)], [])}
    assert jobs["end_s"].tolist() == [200, 200, 100, 100]
    assert not jobs["resizes"].any()


@pytest.mark.parametrize(
    ("gpus", "message"),
    [
        (0, "400 of 1,000 are free"),
        (4, "cannot use"),
        ([0, 1], "2 GPUs for a pod that"),
        ("x", "an index"),
    ],
)
def test_impossible_gpus_are_an_error(gpus, message):
    queue = QueuePolicy(allocate=lambda jobs, capacity: {job: [("n", gpus)] for job in jobs})
    with pytest.raises(PluginError, match=message):
        run(gpu_inputs(0.6, 0.6), queue)


def test_with_skip_a_job_that_does_not_fit_waits_and_is_reported():
    queue = QueuePolicy(when_blocked="skip", allocate=lambda jobs, capacity: dict.fromkeys(jobs, 1))
    with pytest.warns(InputWarning, match="asked for 1 start that did not fit"):
        jobs = run(gpu_inputs(3, 3, 2), queue).frames.jobs
    assert jobs["start_s"].tolist() == [0, 0, 100]
