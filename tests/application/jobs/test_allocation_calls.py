"""What an allocation function is offered, what it can ask for, and which of its answers are errors."""

import math
from types import SimpleNamespace

import numpy as np
import pytest

import k8slab
from k8slab import QueuePolicy
from k8slab.application.jobs.allocating.allocation import _gpu_indexes, _is_unchanged, _Wanted
from k8slab.application.jobs.allocating.allocation_capacity import NodeCapacity
from k8slab.domain.cluster.devices import MODEL_LABELS
from k8slab.errors import InputError, PluginError
from tests.support.simulation.jobs import GIB, ZONE, job, nodes, run, trace


def allocate(cluster, jobs, function, **settings):
    return run(cluster, jobs, queue=QueuePolicy(allocate=function, **settings))


def run_all(jobs, capacity):
    return {item: item.pods for item in jobs}


def test_capacity_includes_what_the_running_jobs_hold():
    seen = []

    def look(jobs, capacity):
        first = capacity.nodes[0]
        seen.append((capacity.now_s, capacity.cpu, capacity.gpus, capacity.memory_bytes, first.cpu, first.gpus))
        return run_all(jobs, capacity)

    allocate(nodes(4, 2, gpus=3, gib=8), trace(job("a", gpu_milli=1000), job("b", 20)), look)
    assert seen == [(now_s, 6, 6, 16 * GIB, 4, 3) for now_s in (0, 20, 100)]


def test_label_of_the_gpu_model():
    model = {MODEL_LABELS[-1]: "A"}
    assert NodeCapacity("n", {"other": "x", **model}, 1, 1, 1).gpu_label == model
    assert NodeCapacity("n", {"other": "x"}, 1, 1, 1).gpu_label == {}


@pytest.mark.long
def test_job_could_run_only_on_nodes_that_are_large_enough():
    seen = []

    def look(jobs, capacity):
        seen.extend(capacity.could_run(jobs[0], labels) for labels in (None, {ZONE: "x"}, {ZONE: "y"}, {"no": "x"}))
        return run_all(jobs, capacity)

    allocate(nodes(4, 2, zones="xy"), trace(job("a", cores=3)), look)
    assert seen == [True, True, False, False]


@pytest.mark.parametrize(("times_s", "start_s"), [([7, 9, math.inf], 7), ([1e-12], 1e-9)])
def test_earliest_requested_call_is_made(times_s, start_s):
    def wait(jobs, capacity):
        if capacity.now_s:
            return run_all(jobs, capacity)
        for time_s in times_s:
            capacity.call_at(time_s)
        return {}

    assert allocate(nodes(4), trace(job("a")), wait).frames.jobs["start_s"].tolist() == [start_s]


@pytest.mark.parametrize(
    ("request_of", "message"),
    [
        (lambda jobs, capacity: capacity.call_at(20), "expected a time after 20 s"),
        (lambda jobs, capacity: capacity.call_at("1h"), "expected a time after 20 s"),
        (lambda jobs, capacity: capacity.reject(jobs[0]), "expected a job that waits"),
        (lambda jobs, capacity: capacity.reject("b"), "expected a job that waits"),
        (lambda jobs, capacity: {"b": 1}, "is not one of the jobs"),
        (lambda jobs, capacity: {jobs[1]: [("n0", 0, 0)]}, "expected a number of pods"),
        (lambda jobs, capacity: {jobs[1]: [("n0", 0), 1]}, "expected a number of pods"),
        (lambda jobs, capacity: {jobs[1]: (("n0", 0),)}, "expected a number of pods"),
        (lambda jobs, capacity: {jobs[1]: 2}, "it runs with 1 pod,"),
        (lambda jobs, capacity: {jobs[0]: 1, jobs[1]: ["n0"]}, "need 4,000 cpu_milli, and the other jobs leave 1,000"),
    ],
)
def test_invalid_request_is_an_error(request_of, message):
    def ask(jobs, capacity):
        return request_of(jobs, capacity) if capacity.now_s else run_all(jobs, capacity)

    with pytest.raises(PluginError, match=message):
        allocate(nodes(4, 2), trace(job("a", cores=3), job("b", 20, cores=4)), ask)


def test_shortage_names_the_resource_that_is_lacking():
    with pytest.raises(PluginError, match=f"need {4 * GIB:,} memory_bytes, and the other jobs leave {3 * GIB:,}"):
        allocate(nodes(4, gib=5), trace(job("a", gib=2), job("b", cores=3, gib=4)), run_all)


def test_job_that_would_fit_the_sum_of_the_nodes_finds_them_fragmented():
    with pytest.raises(PluginError, match="fragmented"):
        allocate(nodes(4, 4), trace(job("a", cores=3, pods=2), job("b", cores=2)), run_all)


def test_skipped_job_gives_back_the_pods_that_did_fit():
    def place(jobs, capacity):
        return {item: {"a": ["n1"], "b": ["n0", "n1"], "c": ["n0"]}[item.name] for item in jobs}

    jobs = trace(job("a", cores=4), job("b", cores=4, pods=2), job("c", cores=4))
    with pytest.warns(k8slab.errors.InputWarning, match="did not fit"):
        result = allocate(nodes(4, 4), jobs, place, when_blocked="skip")
    assert result.frames.jobs["end_s"].tolist() == [100, 200, 100]


def test_each_pod_of_a_gang_gets_its_own_gpus():
    seen = []

    def place(jobs, capacity):
        seen.append(jobs[0].gpu_indexes)
        return {jobs[0]: [("n0", 3), ("n0", 1), ("n1", 2), ("n2", 0)]}

    allocate(nodes(4, 4, 4, gpus=4), trace(job("a", pods=4, gpu_milli=500)), place, every=60)
    assert seen[1:] == [[(3,), (1,), (2,), (0,)]]


@pytest.mark.mostly_long
@pytest.mark.parametrize(("gpu_milli", "index"), [(0, 0), (1000, -1)])
def test_gpu_that_a_pod_cannot_use(gpu_milli, index):
    jobs = trace(job("a", gpu_milli=gpu_milli), job("b", 50, gpu_milli=500))
    with pytest.raises(PluginError, match=r"job a .* cannot use"):
        allocate(nodes(4, gpus=2), jobs, lambda jobs, capacity: {jobs[0]: [("n0", index)]})


def test_gpu_indexes_need_a_run_that_shares_gpus():
    with pytest.raises(PluginError, match="tracked only if some pod requests a share"):
        allocate(nodes(4, gpus=2), trace(job("a", gpu_milli=1000)), lambda jobs, capacity: {jobs[0]: [("n0", 1)]})


def test_rounds_resume_at_a_multiple_of_the_period():
    jobs = trace(job("a", 0, 10), job("b", 130, 10), job("c", 300, 10))
    assert allocate(nodes(4), jobs, run_all, every=60).frames.jobs["start_s"].tolist() == [0, 180, 300]


@pytest.mark.parametrize("hook", ["on_arrival", "on_completion"])
def test_one_hook_is_called_without_the_other(hook):
    heard = []
    allocate(nodes(4), trace(job("a", 5, 10)), run_all, **{hook: lambda item, now_s: heard.append(now_s)})
    assert heard == [5 if hook == "on_arrival" else 15]


@pytest.mark.parametrize("value", [[], [1, 1], [0, 1.5]])
def test_gpus_are_distinct_indexes(value):
    with pytest.raises(InputError, match="a list of distinct ones"):
        _gpu_indexes(SimpleNamespace(name="a"), value)


@pytest.mark.parametrize(("gpus", "expected"), [(None, True), ([(3,), (2,)], True), ([(2,), (3,)], False)])
def test_same_gpus_in_another_order_are_no_change(gpus, expected):
    running = SimpleNamespace(size=2, node_rows=np.array([0, 1]), gpu_indexes=[(2,), (3,)])
    assert _is_unchanged(running, _Wanted(2, [1, 0], gpus=gpus)) is expected
