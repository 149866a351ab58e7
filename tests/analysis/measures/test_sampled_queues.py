"""The sampled queues of `ResponseTime` against formulas and calculations by hand."""

import math

import pytest

from k8slab.analysis.measures.sampled_queues import Setting, sample_queues

MM1 = Setting(cores=1, limit=math.inf, threads=1, utilization=0.3, work=1, sigma=None, rotation=1, is_rough=True)


def sample(**changes):
    return sample_queues([MM1._replace(**changes)])[0]


@pytest.mark.long
def test_request_waits_for_the_next_period_when_the_quota_is_spent():
    # A lone request that needs 2.5 quotas starts in the middle of a period on average, and ends 0.05 into the third.
    found = sample(limit=0.1, work=0.25, sigma=0, utilization=0.001)
    assert 0.25 * found.statistics[0] == pytest.approx(1.6, rel=0.02)
    assert found.throttled / found.active == pytest.approx(2 / 3, rel=0.05)


def test_log_normal_times_follow_the_pollaczek_khinchine_formula():
    assert sample(sigma=0.8).statistics[0] == pytest.approx(1 + 0.3 * math.exp(0.64) / (2 * 0.7), rel=0.03)


def test_round_robin_gives_erlang_arrivals():
    # In a GI/M/1 queue, the probability of waiting solves x = (2 * 0.3 / (2 * 0.3 + 1 - x)) ** 2.
    waiting = (2.2 - math.sqrt(2.2**2 - 4 * 0.36)) / 2
    assert sample(rotation=2).statistics[0] == pytest.approx(1 / (1 - waiting), rel=0.03)


def test_threads_that_share_a_core_have_the_mean_of_processor_sharing():
    assert sample(threads=16, sigma=1).statistics[0] == pytest.approx(1 / 0.7, rel=0.04)


@pytest.mark.long
def test_queue_that_cannot_settle_has_no_error_bound():
    assert sample(utilization=0.9, sigma=1.5).error == math.inf
