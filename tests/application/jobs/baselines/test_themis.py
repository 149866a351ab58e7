"""The leases of Themis, and its measure of unfairness."""

import numpy as np
import pytest

from k8slab.application.jobs.baselines.themis import Themis
from tests.support.simulation.allocation_inputs import Job, nodes_of, pods_of, run_with, starts, stays


def run(gpus, policy="first-fit", speed=None, **jobs):
    return run_with(Themis(), nodes_of(gpus), pods_of(**jobs), policy=policy, speed=speed)


def test_unfairness_uses_the_mean_number_of_jobs_since_the_arrival():
    policy, others = Themis(), {1, 2, 3}
    job = Job("a", cpu=3, duration_s=500, remaining_s=300, wait_s=100)
    policy._history.record(others, 50)
    policy._history.record({*others, job.number}, 100)
    policy._history.record({1, job.number}, 200)
    # Its life has 100 s with 4 jobs and 600 + 300 s with 2, so 2.2 on average. Alone on 1 / 2.2 of the cluster, it
    # would take 500 s * 2.2 * 3 / 4 = 825 s.
    assert policy._unfairness(job, 600, share=3 / 4) == pytest.approx(1000 / 825)


@pytest.mark.parametrize(("max_size", "unfairness"), [(2, 14), (8, 28)])
def test_elastic_job_is_compared_with_the_largest_size_that_its_share_allows(max_size, unfairness):
    policy, job = Themis(), Job("a", max_size=max_size, is_elastic=True)
    policy._history.record({job.number}, 0)
    assert policy._unfairness(job, 600, share=1 / 4) == pytest.approx(unfairness)


@pytest.mark.parametrize(("duration_s", "unfairness"), [(float("inf"), 0), (0, 700e9), (100, 7)])
def test_unfairness_of_a_job_alone(duration_s, unfairness):
    policy, job = Themis(), Job("a", duration_s=duration_s)
    policy._history.record({job.number}, 0)
    assert policy._unfairness(job, 600, share=1 / 4) == pytest.approx(unfairness)


@pytest.mark.long
def test_job_keeps_its_resources_until_its_lease_ends():
    pods = pods_of(submit=[0, 10], duration=[9000, 100], gpu=4)
    calls = run_with(Themis(lease="1m"), nodes_of([4]), pods).allocator.calls
    assert calls[0].next_s > 1e9
    assert calls[1:3] == [(10, {"a": 1}, 60), (60, {"b": 1}, 120)]


@pytest.mark.long
def test_next_call_is_at_the_end_of_the_first_lease():
    calls = run([4], submit=[0, 100, 100], duration=1000, gpu=2).allocator.calls
    assert calls[1] == (100, {"a": 1, "b": 1}, 600)


@pytest.mark.long
@pytest.mark.parametrize(("max_gpus", "end_s"), [(8, 1000), (4, 2000), (16, 1000)])
def test_elastic_job_uses_idle_gpus(max_gpus, end_s):
    result = run([4, 4], duration=[8000], gpu=1, min_gpus=1, max_gpus=max_gpus)
    assert result.frames.jobs[["end_s", "resizes"]].values.tolist() == [[end_s, 0]]


@pytest.mark.long
def test_elastic_jobs_take_turns_at_the_idle_gpus():
    result = run([4, 4], duration=[8000, 6000, 100], gpu=1, min_gpus=1, max_gpus=[8, 8, 1])
    assert result.allocator.calls[0].sizes == {"a": 3, "b": 4, "c": 1}
    assert result.allocator.calls[1][:2] == (100, {"a": 4, "b": 4})


@pytest.mark.long
def test_elastic_job_stops_growing_where_its_speed_does():
    result = run([8], speed=lambda job: min(job.size, 3), duration=[900], gpu=1, min_gpus=1, max_gpus=8)
    assert result.allocator.calls[0].sizes == {"a": 3}


@pytest.mark.long
def test_elastic_job_starts_with_fewer_pods_than_in_the_trace():
    result = run([4], submit=[0, 1], duration=[500, 5000], pods=[1, 4], gpu=1, min_gpus=[1, 2], max_gpus=[1, 4])
    assert result.allocator.calls[1][:2] == (1, {"a": 1, "b": 3})


@pytest.mark.long
def test_whole_node_job_starts_although_small_jobs_keep_arriving():
    submit = [*range(0, 2500, 100), 550]
    result = run([8] * 4, "worst-fit", submit=submit, duration=1000, gpu=[1] * 25 + [8])
    # The third node has only the job of 200 s. It moves to another node when its lease ends.
    assert starts(result)[-1] == 800
    assert [start_s for start_s, _, _ in stays(result, "c")] == [200, 800]


@pytest.mark.long
def test_lease_of_a_later_job_ends_with_the_wait_of_an_earlier_one():
    result = run([2], submit=[0, 100, 200], duration=[9000, 100, 9000], gpu=[1, 2, 1])
    assert starts(result) == [0, 600, 200]


@pytest.mark.long
def test_job_displaces_the_last_running_job_and_no_other_moves():
    result = run([1, 1], submit=[0, 0, 600], duration=[2000, 9000, 100], gpu=1)
    assert stays(result, "a") == [(0, 2000, "n0")]
    assert stays(result, "c") == [(600, 700, "n1")]


@pytest.mark.long
@pytest.mark.ci_cases(2)
@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 10))])
def test_job_furthest_from_fairness_starts_within_a_lease_on_random_nodes(seed):
    """A short job for a whole node arrives among long ones of any size."""
    random = np.random.default_rng(seed)
    gpus = [8, *random.choice([2, 4, 8], random.integers(1, 4))]
    submit = [0, *np.sort(random.integers(0, 2000, 15)), 1000]
    duration = [*random.integers(2000, 4000, 16), 10]
    gpu = [*random.choice([0.5, 1, 2, 4], 16), 8]
    result = run(gpus, ["kube-default", "best-fit"][seed % 2], submit=submit, duration=duration, gpu=gpu)
    assert starts(result)[-1] <= 1600
    assert (result.frames.jobs["status"] == "completed").all()
