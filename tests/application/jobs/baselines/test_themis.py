"""The leases of Themis, and its measure of unfairness."""

import numpy as np
import pytest

from k8slab.application.jobs.baselines.themis import Themis
from tests.support.simulation.allocation_inputs import Job, by_name, cores

RESOURCES = np.array([4000, 1000, 0])


def test_unfairness_uses_the_mean_number_of_jobs_since_the_arrival():
    policy, others = Themis(), [Job("x"), Job("y"), Job("z")]
    job = Job("a", cpu=3, duration_s=500, remaining_s=300, wait_s=100)
    policy(others, cores(4, 50))
    policy([*others, job], cores(4, 100))
    policy([others[0], job], cores(4, 200))
    # Its life has 100 s with 4 jobs and 600 + 300 s with 2, so 2.2 on average. Alone on 1 / 2.2 of the cluster, it
    # would take 500 s * 2.2 * 3 / 4 = 825 s.
    assert policy._unfairness(job, 600, RESOURCES) == pytest.approx(1000 / 825)


@pytest.mark.parametrize(("duration_s", "unfairness"), [(float("inf"), 0), (0, 700e9), (100, 7)])
def test_unfairness_of_a_job_alone(duration_s, unfairness):
    policy, job = Themis(), Job("a", duration_s=duration_s)
    policy([job], cores(4))
    assert policy._unfairness(job, 600, RESOURCES) == pytest.approx(unfairness)


@pytest.mark.parametrize(("now_s", "holder", "next_s"), [(69.9, "long", 70), (70 - 1e-6, "short", 130)])
def test_job_keeps_its_resources_until_its_lease_ends(now_s, holder, next_s):
    policy, long = Themis(lease="1m"), Job("long", cpu=4, duration_s=9000, remaining_s=9000)
    alone = cores(4, 10)
    assert by_name(policy([long], alone)) == {"long": 1}
    assert alone.calls == []
    long.size = 1
    later = cores(4, now_s)
    assert by_name(policy([long, Job("short")], later)) == {holder: 1}
    assert later.calls == pytest.approx([next_s])


def test_job_that_did_not_start_loses_its_lease():
    policy, long = Themis(), Job("long", cpu=4, duration_s=9000, remaining_s=9000)
    policy([long], cores(4))
    assert by_name(policy([long, Job("short")], cores(4, 1))) == {"short": 1}


def test_next_call_is_at_the_end_of_the_first_lease():
    policy, first = Themis(), Job("first", cpu=2)
    policy([first], cores(4))
    first.size = 1
    capacity = cores(4, 100)
    assert by_name(policy([first, Job("b", cpu=2), Job("c", cpu=2)], capacity)) == {"first": 1, "b": 1}
    assert capacity.calls == [600]


def test_no_call_is_requested_without_a_lease():
    capacity = cores(4)
    assert Themis()([Job("wide", cpu=8, pods=8, max_size=8)], capacity) == {}
    assert capacity.calls == []
