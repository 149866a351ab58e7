"""The jobs of queues-v2 have the distributions of the published models."""

import numpy as np
import pytest
from scipy import stats

from k8slab.datasets import load_suite
from k8slab.datasets.suites import job_models
from k8slab.datasets.suites.draws import Draws

COUNT = 20_000
DAY_S = 86_400


def test_bare_name_keeps_the_first_version():
    assert load_suite("queues").name == "queues-v1"
    assert load_suite("queues-v2").reference == "queues-v2:report"


def test_sizes_are_mostly_serial_or_powers_of_two():
    size = job_models.sizes(Draws("key"), 5000, 128)
    assert (size.min(), size.max()) == (1, 128)
    assert np.mean(size == 1) == pytest.approx(0.244, abs=0.02)
    # Sizes from 2**4.5 on are in the upper range.
    assert np.mean(size > 22) == pytest.approx(0.756 * 0.14, abs=0.015)
    assert 0.82 < np.mean(size & (size - 1) == 0) < 0.9


@pytest.mark.parametrize(("size", "short_share"), [(1, 0.7746), (100, 0.24), (256, 0)])
def test_run_times_are_hyper_gamma_and_longer_for_wide_jobs(size, short_share):
    run_s = job_models.run_times(Draws("key"), np.full(COUNT, size))
    for limit_s in (10, 60, 3600, 12_000, 30_000):
        short = stats.gamma.cdf(np.log(limit_s), 4.2, scale=0.94)
        long = stats.gamma.cdf(np.log(limit_s), 312, scale=0.03)
        assert np.mean(run_s < limit_s) == pytest.approx(short_share * short + (1 - short_share) * long, abs=0.012)


@pytest.mark.parametrize("days", [20_000, 50_000])
def test_arrivals_have_a_cycle_of_24_hours_at_any_rate(days):
    submit_s = job_models.submit_times(Draws("key"), COUNT, days * DAY_S)
    assert submit_s[-1] == pytest.approx(days * DAY_S, abs=DAY_S)
    # The model's day runs from 5:00 to 5:00.
    shares = np.diff(stats.gamma.cdf([10.5, 22.5, 34.5, 46.5, 58.5], 8.1737, scale=3.9631))
    quarter = (submit_s - 5 * 3600) % DAY_S // (DAY_S // 4)
    assert np.bincount(quarter) / COUNT == pytest.approx(shares / shares.sum(), abs=0.015)


def test_estimates_cover_the_run_times_with_few_round_values():
    run_s = np.random.default_rng(0).integers(1, 300, 5000)
    run_s[:100] = 18 * 3600
    estimate_s = job_models.estimates(Draws("key"), run_s, 18 * 3600)
    assert (estimate_s >= run_s).all()
    values, counts = np.unique(estimate_s, return_counts=True)
    assert values[counts.argmax()] == values.max() == 18 * 3600
    assert counts.max() / 5000 == pytest.approx(0.22, abs=0.02)
    assert np.isin(estimate_s, job_models._head_times(18 * 3600)).mean() == pytest.approx(0.89, abs=0.02)


def test_job_that_no_unused_estimate_covers_gets_the_limit():
    assert set(job_models.estimates(Draws("key"), np.full(50, 64_000), 64_800)) == {64_800}


@pytest.mark.long
def test_input_has_short_jobs_and_its_load():
    _, jobs = load_suite("queues-v2").load("128 processors, 70 % load")
    run_s = jobs.duration_ns / 1e9
    assert 0.3 < np.mean(run_s < 60) < 0.5
    work_s = run_s @ jobs.requests[:, jobs.schema.index("cpu")] / 1000
    assert work_s / (128 * jobs.arrival_ns.max() / 1e9) == pytest.approx(0.7, rel=0.1)
