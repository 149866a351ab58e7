"""A run to completion waits for the jobs that a filter or the queue defers."""

import pytest

import k8slab
from k8slab.errors import InputWarning
from tests.support.simulation.allocation_inputs import nodes_of, pods_of, starts

DAY_S = 86_400


@k8slab.node_filter
def clean_power(node, pod, from_s=0.0):
    return node.time_s >= from_s


@k8slab.node_filter
def small_only(node, pod):
    return pod.cpu_milli < 1000


def run(node_filter=None, gpu=1, **settings):
    policy = k8slab.policy("first-fit")
    policy = policy if node_filter is None else policy.with_filter(node_filter)
    pods = pods_of(duration=[600, 30], gpu=gpu)
    return k8slab.Simulation(nodes_of([1]), pods, policy=policy, **settings).run("completion", progress=False)


@pytest.mark.long
@pytest.mark.parametrize("settings", [{"queue": "fcfs"}, {}])
def test_run_waits_for_a_filter_that_reads_the_time(settings):
    result = run(clean_power.with_parameters(from_s=4 * 3600), **settings)
    assert starts(result) == pytest.approx([14_400, 15_000], abs=330)
    assert result.until_ns / 1e9 == pytest.approx(result.frames.jobs["end_s"].max(), abs=1e-6)


@pytest.mark.long
def test_run_ends_after_eight_idle_days_and_names_the_filter():
    with pytest.warns(InputWarning, match="still waited: a, b. The nodes had room, but the filter clean_power"):
        result = run(clean_power.with_parameters(from_s=9 * DAY_S), queue="fcfs")
    assert result.until_ns / 1e9 == pytest.approx(8 * DAY_S, abs=300)


@pytest.mark.long
def test_run_does_not_wait_for_a_filter_that_ignores_the_time():
    with pytest.warns(InputWarning, match="the filter small_only allowed no start"):
        assert run(small_only, queue="fcfs").until_ns < 1e9


def test_run_does_not_wait_for_jobs_that_are_too_large():
    with pytest.warns(InputWarning, match="too small"):
        assert run(clean_power, gpu=2, queue="fcfs").until_ns < 1e9


@pytest.mark.long
@pytest.mark.parametrize("settings", [{"queue": "kubernetes"}, {}])
def test_run_waits_for_a_deferred_job_beside_one_that_is_too_large(settings):
    policy = k8slab.policy("first-fit").with_filter(clean_power.with_parameters(from_s=3600))
    simulation = k8slab.Simulation(nodes_of([1]), pods_of(duration=30, gpu=[1, 2]), policy=policy, **settings)
    with pytest.warns(InputWarning):
        result = simulation.run("completion", progress=False)
    assert starts(result) == pytest.approx([3600, float("nan")], abs=330, nan_ok=True)


def deferring(period_s, from_s):
    def later(jobs, capacity):
        if capacity.now_s >= from_s:
            return {jobs[0]: 1}
        capacity.call_at(capacity.now_s + period_s)
        return {}

    return k8slab.QueuePolicy(allocate=later)


@pytest.mark.long
@pytest.mark.parametrize(("period_s", "from_s"), [(30 * DAY_S, 30 * DAY_S), (DAY_S, 90 * DAY_S), (3600, 7 * DAY_S)])
def test_run_waits_for_the_calls_that_the_queue_asks_for(period_s, from_s):
    assert starts(run(queue=deferring(period_s, from_s))) == [from_s, from_s + 600]


@pytest.mark.long
@pytest.mark.parametrize(("period_s", "end_days"), [(DAY_S, 102), (3600, 10)])
def test_run_ends_if_the_queue_never_starts_a_job(period_s, end_days):
    with pytest.warns(InputWarning, match="the queue later allowed no start"):
        result = run(queue=deferring(period_s, float("inf")))
    assert result.until_ns / 1e9 / DAY_S == pytest.approx(end_days, abs=0.3)
