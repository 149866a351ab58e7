"""The interval and the p-value of a mean over resampled traces, worked out by hand."""

import numpy as np
import pytest

from k8slab.analysis.trials.statistics import mean_interval, resampled_mean, resampled_p

# The mean is 3 and the variance 4. With 3 blocks, the squared error is 4 * (3/2 + 1/3) = 22/3, and there is
# 1 / (1/2 + 1/2) = 1 degree of freedom. Student's distribution is then Cauchy's, whose quartiles are -1 and 1.
VALUES = np.array([1.0, 3.0, 5.0])
ERROR = (22 / 3) ** 0.5


def test_interval_counts_the_errors_of_blocks_and_of_samples():
    found = resampled_mean(VALUES, 3, confidence=0.5)
    assert (found.mean, found.low, found.high) == pytest.approx((3, 3 - ERROR, 3 + ERROR))


@pytest.mark.parametrize(
    ("mean", "below", "above"),
    [(2 * ERROR, 1, 1.5), (-2 * ERROR, 1.5, 1), (ERROR / 4, 1, 2), (0, 1, 1)],
)
def test_far_bound_moves_out_with_the_relative_error_and_at_most_doubles(mean, below, above):
    found = mean_interval(VALUES - 3 + mean, 3, confidence=0.5)
    assert (found.low, found.high) == pytest.approx((mean - below * ERROR, mean + above * ERROR))


def test_p_value_belongs_to_the_interval():
    assert resampled_p(VALUES - 3 + ERROR, 3) == pytest.approx(0.5)


def test_two_samples_are_the_fewest_that_give_a_p_value():
    assert resampled_p(np.array([2.0]), 3) == resampled_p(np.zeros(2), 3) == 1
    assert resampled_p(np.array([2.0, 2.0]), 3) == 0
