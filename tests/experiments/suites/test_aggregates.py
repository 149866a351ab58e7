"""The statistics across inputs, on worked examples."""

import numpy as np
import pytest
from scipy import stats

from k8slab.experiments.suites.aggregates import (
    duel,
    geometric_mean_ratios,
    interquartile_interval,
    interquartile_mean,
    performance_ratio,
)


@pytest.mark.parametrize("shape", [(1, 1), (1, 3), (3, 5), (7, 2), (29, 16)])
def test_interquartile_mean_is_the_trimmed_mean_of_all_runs(shape):
    values = np.random.default_rng(0).lognormal(size=shape)
    assert interquartile_mean(values) == pytest.approx(stats.trim_mean(values, 0.25, axis=None))


def test_interval_resamples_the_seeds_and_not_the_inputs():
    interval = interquartile_interval(np.repeat([[1.0], [2.0], [4.0], [90.0]], 5, axis=1))
    assert (interval.low, interval.mean, interval.high) == (3, 3, 3)


def test_four_seeds_give_no_interval():
    assert np.isnan(interquartile_interval(np.arange(8.0).reshape(2, 4)).low)


@pytest.mark.long
def test_interval_covers_the_true_interquartile_mean():
    rng, centers = np.random.default_rng(0), np.arange(-2.0, 3.0)[:, None]
    covered = [interquartile_interval(centers + rng.normal(size=(5, 8))).holds(0.0) for _ in range(100)]
    assert 90 <= sum(covered) < 100


@pytest.mark.parametrize(
    ("value", "reference", "higher", "ratio"),
    [
        (50, 100, True, 2),
        (50, 100, False, 0.5),
        (0, 0, False, 1),
        (0, 5, True, np.inf),
        (np.inf, np.inf, False, np.inf),
    ],
)
def test_performance_ratio(value, reference, higher, ratio):
    assert performance_ratio(value, reference, higher_is_better=higher) == ratio


@pytest.mark.parametrize("higher", [False, True])
def test_geometric_mean_ratio_equals_scipy_and_ignores_the_scale_of_an_input(higher):
    means = np.random.default_rng(0).lognormal(size=(4, 9))
    expected = stats.gmean(means.max(axis=0) / means if higher else means / means.min(axis=0), axis=1)
    assert geometric_mean_ratios(means * 10.0 ** np.arange(9), higher_is_better=higher) == pytest.approx(expected)


@pytest.mark.parametrize(
    ("means", "higher", "ratios"),
    [
        ([[0, 5], [8, 5]], False, [1, 3]),
        ([[0, 5], [8, 5]], True, [3, 1]),
        ([[0, 1], [0, 4]], False, [1, 2]),
        ([[np.inf, 1], [3, 4]], False, [np.inf, 2]),
        ([[-np.inf, 4], [0, 1]], True, [np.inf, 2]),
    ],
)
def test_geometric_mean_ratio_with_zeros_and_failed_runs(means, higher, ratios):
    assert geometric_mean_ratios(np.array(means, dtype=float), higher_is_better=higher) == pytest.approx(ratios)


def test_loss_is_corrected_for_the_choice_of_the_best_other_policy():
    """Six seeds that agree give p = 1/32, which is significant against one other policy but not against two."""
    base = np.arange(6.0)
    scores, exact = np.array([base, base + 1 + base / 10, base - 5]), np.zeros(3, dtype=bool)
    assert duel(scores[:2], 0, exact).outcome == "loss"
    assert [duel(scores, policy, exact).outcome for policy in (0, 1)] == ["tie", "win"]
    assert duel(scores, 2, exact).rival == 1
    assert duel(scores, 0, exact).lead.mean == pytest.approx(-1.25)


def test_exact_difference_needs_no_seeds():
    assert duel(np.array([[1.0], [2.0], [0.0]]), 0, np.ones(3, dtype=bool)).outcome == "loss"
