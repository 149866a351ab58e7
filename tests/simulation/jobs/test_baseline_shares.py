"""The shares that define Themis and Gavel, in cases that are worked out by hand."""

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab.application.jobs.baselines.gavel import time_shares
from k8slab.simulation import Themis


def starts(queue, **table):
    inputs = k8slab.datasets.load_trace(pd.DataFrame(table)).pool(processors=4)
    return k8slab.Simulation(*inputs, queue=queue).run("completion", progress=False).frames.jobs["start_s"].tolist()


@pytest.mark.long
def test_themis_compares_each_job_with_its_share_of_the_cluster():
    # On half of the cluster, the wide job would take 2 * 1000 s, and the narrow one still 2000 s. After one more lease
    # of 600 s, the narrow job's unfairness is always 2600 / 2000. The wide job's is 1600 / 2000 at first, 2200 / 2000
    # at 600 s, and 2800 / 2000 at 1200 s. Without the share it would be 1600 / 1000, and the wide job would go first.
    assert starts("themis", submit=[0, 0], duration=[1000, 2000], cpu=[4, 1]) == [1200, 0]


def test_themis_gives_no_job_more_than_it_requests():
    # Half of the cluster is twice what the narrow job can use, so its unfairness is 3600 / 3000 and not 3600 / 1500.
    # The wide job has 800 / 400 and goes first.
    assert starts("themis", submit=[0, 0], duration=[200, 3000], cpu=[4, 1]) == [0, 200]


def test_gavel_counts_service_in_gpus():
    # The job with one GPU cannot get more service than 1. The job with four has the same in a quarter of the time.
    shares = time_shares(np.ones((2, 1)), np.array([1.0, 4.0]), np.array([4.0]))
    assert shares.ravel() == pytest.approx([1, 0.25])


def test_gavel_measures_service_against_each_jobs_own_speed():
    # A job that is ten times as fast on the only type gets the same half of the GPU.
    assert time_shares(np.array([[10.0], [1.0]]), np.ones(2), np.ones(1)).ravel() == pytest.approx([0.5, 0.5])


class ThemisWithoutShares(Themis):
    """Compares each job with its run time on the whole cluster."""

    def _unfairness(self, job, lease_s, share):
        return super()._unfairness(job, lease_s, 0)


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(
    ("gpus", "allocate", "wait_min"), [(8, Themis, 430), (16, Themis, 850), (8, ThemisWithoutShares, 10)]
)
def test_themis_lets_a_whole_machine_job_wait_in_proportion_to_the_number_of_jobs(gpus, allocate, wait_min):
    # Jobs of one GPU and one hour keep three quarters of the GPUs busy.
    narrow_s = np.arange(int(0.75 * gpus * (1.2 * gpus + 4))) * 3600 / (0.75 * gpus)
    table = {"submit": [3601, *narrow_s], "duration": 3600, "gpu_per_pod": [gpus, *[1] * len(narrow_s)]}
    inputs = k8slab.datasets.load_trace(pd.DataFrame(table)).pool(gpus=gpus)
    queue = k8slab.QueuePolicy(when_blocked="skip", allocate=allocate())
    jobs = k8slab.Simulation(*inputs, queue=queue).run("completion", progress=False).frames.jobs
    assert jobs.loc[jobs["submit_s"] == 3601, "start_s"].item() - 3601 == pytest.approx(60 * wait_min, abs=30)
