"""An allocation function gets the same calls from the compiled loop as in a step-by-step run."""

import numpy as np
import pandas as pd
import pytest

from k8slab import Checkpoints, QueuePolicy
from k8slab.application.jobs.active_job import ActiveJob
from k8slab.application.jobs.planning import Capacity
from k8slab.errors import PluginError
from k8slab.policies import policy
from k8slab.simulation import ListedFailures, LocalitySpeed
from k8slab.simulation.jobs import allocation_fast_forward, preemptive_fast_forward
from tests.support.simulation.jobs import ZONE, job, nodes, random_jobs, run, run_stepwise, trace

pytestmark = [
    pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning"),
    pytest.mark.long,
    pytest.mark.compiled,
]

# The arguments of the methods. Every other public attribute is a value, so a new one is compared without a change here.
JOB_METHODS = {"speed_on": [["n0"]], "node_labels": [ZONE], "node_load": [], "usage_load": [], "unthrottled_share": []}
# Runs with workflows do not use the loop.
WORKFLOW_ATTRIBUTES = ("workflow_row", "workflow_work_left_s", "critical_path_s")
JOB_ATTRIBUTES = [name for name in dir(ActiveJob) if not name.startswith("_") and name not in WORKFLOW_ATTRIBUTES]
CAPACITY_READERS = {
    "sizes": lambda capacity, job: list(capacity.sizes.items()),
    "nodes": lambda capacity, job: capacity.nodes,
    "has_elastic_jobs": lambda capacity, job: capacity.has_elastic_jobs,
    "could_run": lambda capacity, job: (capacity.could_run(job), capacity.could_run(job, {ZONE: "a"})),
    "bid": lambda capacity, job: capacity.bid(job)._replace(sources=None),
    "demand": lambda capacity, job: capacity.demand(job, 1),
    "room_of": lambda capacity, job: capacity.room_of(job),
}
CAPACITY_OTHERS = {"reject", "call_at", "call_at_ns", "follow", "node_names", "node_mask", "nodes_with_labels"}


def read(job, name):
    value = getattr(job, name)
    return value(*JOB_METHODS[name]) if name in JOB_METHODS else value


class RandomAllocator:
    """Runs random jobs, and logs a random attribute of the capacity and of each job, also of ended ones."""

    def __init__(self, seed):
        self.rng = np.random.default_rng(seed)
        self.log = []
        self.ended = []

    def allocate(self, jobs, capacity):
        rng = self.rng
        self.log.append((capacity.now_ns, capacity.cpu, capacity.gpus, [(job.name, job.size) for job in jobs]))
        name = rng.choice(JOB_ATTRIBUTES)
        self.log.append((name, repr([read(job, name) for job in [*jobs, *self.ended[-2:]]])))
        name = rng.choice(list(CAPACITY_READERS))
        self.log.append((name, repr(CAPACITY_READERS[name](capacity, jobs[0]))))
        if rng.random() < 0.1:
            capacity.call_at(capacity.now_s + 7)
        sizes = {job: job.max_size for job in jobs if rng.random() < (0.9 if job.running else 0.6)}
        last = jobs[-1]
        if last in sizes and rng.random() < 0.05:
            sizes[last] = (last.max_size, {ZONE: "b"})
        elif last not in sizes and not last.running and rng.random() < 0.05:
            capacity.reject(last)
        return sizes

    def arrived(self, job, now_s):
        self.log.append(("arrived", job.name, now_s, repr(read(job, self.rng.choice(JOB_ATTRIBUTES)))))

    def completed(self, job, now_s):
        self.ended.append(job)
        self.log.append(("completed", job.name, now_s, job.min_size, job.max_size, job.attained_gpu_s))


def loop_attempts(result):
    return sum(use.attempts for use in result.placement_paths if use.path == "fast-forward")


def test_every_method_of_the_capacity_is_compared():
    public = {name for name in vars(Capacity) if not name.startswith("_")}
    assert public == CAPACITY_READERS.keys() | CAPACITY_OTHERS


@pytest.mark.ci_cases(8)
@pytest.mark.parametrize("seed", range(48))
def test_compiled_loop_equals_step_by_step_run(seed, monkeypatch):
    monkeypatch.setattr(preemptive_fast_forward, "MAX_STEPS", 17)
    monkeypatch.setattr(allocation_fast_forward, "PASSES_PER_LOAD", 0)
    rng = np.random.default_rng(seed)
    jobs = random_jobs(rng, 40, gpus=seed % 5 < 2)
    for item in jobs:
        item["topology"] = ZONE if rng.random() < 0.1 else None
    allocator = RandomAllocator(seed)
    hooks = {"on_arrival": allocator.arrived, "on_completion": allocator.completed} if seed % 2 else {}
    queue = QueuePolicy(
        when_blocked="skip",
        allocate=allocator.allocate,
        every=[None, None, 25][seed % 3],
        preemption=[None, "restart", "suspend"][rng.integers(3)],
        **hooks,
    )
    outages = [{"node": "n0", "at": 125, "duration": 400}, {"node": "n2", "at": 700, "duration": 20}]
    settings = {
        "queue": queue,
        "checkpoints": [None, Checkpoints(15, 4, 1), Checkpoints(10, 4, 1, cost=3)][rng.integers(3)],
        "speed": LocalitySpeed(0.83, 0.31, ZONE) if seed % 4 == 3 else None,
        "seed": seed,
        "policy": policy(rng.choice(["kube-default", "most-allocated"])).with_ties("random"),
        "faults": [ListedFailures(events=outages)] * (rng.random() < 0.3),
        "until": (500, 1500)[rng.integers(2)],
    }
    inputs = nodes(8, 6, 8, 8, zones="aabb", gpus=4), trace(*jobs)
    compiled, stepwise = run(*inputs, **settings), run_stepwise(*inputs, **settings)
    assert loop_attempts(compiled) > 0
    assert compiled.allocator.log == stepwise.allocator.log
    pd.testing.assert_frame_equal(compiled.world.state.journal.to_frame(), stepwise.world.state.journal.to_frame())
    for name in ("events", "jobs", "job_segments"):
        pd.testing.assert_frame_equal(compiled.frames[name], stepwise.frames[name])
    pd.testing.assert_series_equal(pd.Series(dict(compiled.metrics)), pd.Series(dict(stepwise.metrics)))
    assert compiled.caveats() == stepwise.caveats()
    compiled.world.state.check()


ONE_AFTER_ANOTHER = trace(*(job(f"j{number}", 10 * number, 15, cores=2) for number in range(60)))


def run_all(jobs, capacity):
    return {job: job.pods for job in jobs}


def test_function_that_gives_sizes_is_called_from_the_loop():
    result = run(nodes(4), ONE_AFTER_ANOTHER, queue=QueuePolicy(allocate=run_all))
    assert loop_attempts(result) > 45
    assert result.frames.jobs["end_s"].tolist() == list(range(15, 615, 10))


def test_function_that_names_nodes_is_called_from_python():
    queue = QueuePolicy(allocate=lambda jobs, capacity: {job: ["n0"] for job in jobs})
    result = run(nodes(4), ONE_AFTER_ANOTHER, queue=queue)
    assert loop_attempts(result) == 0
    assert result.frames.jobs["end_s"].tolist() == list(range(15, 615, 10))


@pytest.mark.parametrize("simulate", [run, run_stepwise])
def test_job_that_does_not_fit_is_an_error_with_its_reason(simulate):
    jobs = trace(*(job(f"j{number}", 10 * number, 15, cores=2 + (number == 40)) for number in range(60)))
    with pytest.raises(PluginError, match=r"at 6m 40s: infeasible .* job j40 .* need 3,000 cpu_milli, .* leave 2,000"):
        simulate(nodes(4), jobs, queue=QueuePolicy(allocate=run_all))


@pytest.mark.parametrize(("error", "raised"), [(KeyError, PluginError), (KeyboardInterrupt, KeyboardInterrupt)])
def test_error_of_the_function_is_raised_from_the_loop(error, raised):
    def fail_late(jobs, capacity):
        if capacity.now_s > 400:
            raise error
        return run_all(jobs, capacity)

    with pytest.raises(raised):
        run(nodes(4), ONE_AFTER_ANOTHER, queue=QueuePolicy(allocate=fail_late))
