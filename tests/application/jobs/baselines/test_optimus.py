"""The marginal gains by which Optimus hands out pods."""

import numpy as np
import pytest

from k8slab.application.jobs.baselines.optimus import Optimus
from k8slab.errors import InputWarning
from tests.support.simulation.allocation_inputs import Job, cores, nodes_of, pods_of, run_with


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


def first_sizes(gpus, speed=None, **jobs):
    return run_with(Optimus(), nodes_of(gpus), pods_of(**jobs), "10m", speed=speed).allocator.calls[0].sizes


@pytest.mark.long
def test_jobs_get_their_fewest_pods_in_order_while_they_fit():
    assert first_sizes([4], duration=100, pods=[3, 1, 1, 1], gpu=[1, 2, 1, 1]) == {"a": 3, "c": 1}


@pytest.mark.long
def test_job_that_fits_no_node_leaves_the_gpus_to_later_ones():
    assert first_sizes([3, 3], duration=100, gpu=[2, 2, 2, 1]) == {"a": 1, "b": 1, "d": 1}


@pytest.mark.long
def test_job_that_is_too_large_holds_back_no_other():
    with pytest.warns(InputWarning, match="too small for 1 job"):
        assert first_sizes([2], duration=100, gpu=[4, 1]) == {"b": 1}


@pytest.mark.long
@pytest.mark.parametrize(("gpus", "sizes"), [(3, [1, 2]), (4, [2, 2]), (5, [2, 3]), (6, [3, 3]), (9, [3, 3])])
def test_each_pod_goes_to_the_largest_gain_up_to_the_maximum(gpus, sizes):
    # The second and third pod save a 300 s and 100 s, and b 450 s and 150 s.
    assert list(first_sizes([gpus], duration=[600, 900], gpu=1, min_gpus=1, max_gpus=3).values()) == sizes


@pytest.mark.long
def test_job_stops_growing_where_its_speed_does():
    sizes = first_sizes([8], lambda job: [1, 2, 2, 9][job.size - 1], duration=[100], gpu=1, min_gpus=1, max_gpus=4)
    assert sizes == {"a": 2}


@pytest.mark.long
@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 8))])
def test_no_exchange_of_a_pod_saves_time_on_random_nodes(seed):
    random = np.random.default_rng(seed)
    gpus = random.integers(3, 7, 3)
    work_s = random.integers(500, 3000, 4)
    sizes = np.array(list(first_sizes(gpus, duration=work_s, gpu=1, min_gpus=1, max_gpus=18).values()))
    assert sizes.sum() == gpus.sum()
    gains_s = work_s / sizes - work_s / (sizes + 1)
    losses_s = work_s / np.maximum(sizes - 1, 1e-9) - work_s / sizes
    assert gains_s.max() <= losses_s.min() + 1e-9
