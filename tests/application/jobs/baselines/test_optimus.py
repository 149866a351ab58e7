"""The marginal gains by which Optimus hands out pods."""

import pytest

from k8slab.application.jobs.baselines.optimus import Optimus
from tests.support.simulation.allocation_inputs import Job, by_name, cores


def speeds(*by_size):
    return lambda nodes: by_size[len(nodes) - 1]


@pytest.mark.parametrize(
    ("before", "after", "gain"),
    # The first saves 600 / 2 - 600 / 3 = 100 s with a quarter of the cluster.
    [(2, 3, 400), (2, 2, 0), (3, 2, 0), (0, 0, 0), (0, 1, float("inf"))],
)
def test_gain_is_the_time_saved_per_share_of_the_cluster(before, after, gain):
    job = Job("a", cpu=2, remaining_s=600, speed_on=speeds(1, before, after))
    assert Optimus().gain(job, 2, cores(8)) == pytest.approx(gain)


def test_pod_without_a_node_gains_nothing():
    assert Optimus().gain(Job("a", cpu=2, speed_on=speeds(1, 2)), 2, cores(5)) == 0


def test_jobs_get_their_fewest_pods_in_order_while_they_fit():
    jobs = [Job("a", cpu=3, pods=3, min_size=3, max_size=3), Job("b", cpu=2), Job("c"), Job("d")]
    assert by_name(Optimus()(jobs, cores(4))) == {"a": 3, "c": 1}


@pytest.mark.parametrize(("cpu", "sizes"), [(3, [1, 2]), (4, [2, 2]), (5, [2, 3]), (6, [3, 3]), (9, [3, 3])])
def test_each_pod_goes_to_the_largest_gain_up_to_the_maximum(cpu, sizes):
    # The second and third pod save a 300 s and 100 s, and b 450 s and 150 s.
    jobs = [Job("a", max_size=3, remaining_s=600), Job("b", max_size=3, remaining_s=900)]
    assert list(Optimus()(jobs, cores(cpu)).values()) == sizes


def test_job_stops_growing_where_its_speed_does():
    assert by_name(Optimus()([Job("a", max_size=4, speed_on=speeds(1, 2, 2, 9))], cores(8))) == {"a": 2}
