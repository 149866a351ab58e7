"""Confidence intervals and significance tests, against reference implementations and known distributions."""

import itertools
import math
import random

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from scipy import special

from k8slab.analysis.trials import statistics
from k8slab.analysis.trials.statistics import (
    behind_best,
    bootstrap_mean,
    holm,
    paired_differences,
    range_p,
    seeds_needed,
    sign_flip_p,
)
from tests.support.strategies import at_least

samples = st.lists(st.floats(-1e6, 1e6), min_size=2, max_size=12)


def naive_interval(values: list[float], resamples: int) -> tuple[float, float]:
    """Compute the expanded percentile interval with the `random` module and the published formula."""
    n = len(values)
    rng = random.Random(1)
    means = sorted(sum(rng.choices(values, k=n)) / n for _ in range(resamples))
    tail = special.ndtr(-math.sqrt(n / (n - 1)) * special.stdtrit(n - 1, 0.975))
    return means[int(tail * resamples)], means[min(int((1 - tail) * resamples), resamples - 1)]


def naive_sign_flip_p(values: list[float]) -> float:
    outcomes = [
        abs(math.fsum(s * v for s, v in zip(signs, values, strict=True)))
        for signs in itertools.product((1, -1), repeat=len(values))
    ]
    slack = 1e-9 * math.fsum(map(abs, values))
    return sum(outcome >= outcomes[0] - slack for outcome in outcomes) / len(outcomes)


@pytest.mark.long
def test_interval_is_close_to_the_reference() -> None:
    values = np.random.default_rng(7).gamma(2.0, size=10).tolist()
    found = bootstrap_mean(values)
    low, high = naive_interval(values, 20_000)
    # Two bootstraps differ by sampling noise: a tail quantile of 10,000 means is accurate to a few percent.
    assert found.low == pytest.approx(low, abs=0.05 * (high - low))
    assert found.high == pytest.approx(high, abs=0.05 * (high - low))


def test_small_sample_uses_the_student_interval() -> None:
    found = bootstrap_mean([1.0, 2.0, 6.0])
    assert (found.low, found.mean, found.high) == pytest.approx((3 - 6.5724, 3.0, 3 + 6.5724), abs=1e-4)


def test_rounding_error_is_not_a_difference() -> None:
    (found,) = paired_differences(np.full((1, 8), 0.1 + 0.2), np.full(8, 0.3))
    assert found.verdict == "equal"


@pytest.mark.long
@given(samples.filter(lambda values: len(values) >= 5))
def test_interval_contains_the_mean_and_stays_within_the_sample(values: list[float]) -> None:
    found = bootstrap_mean(values)
    slack = 1e-9 * max(map(abs, values))
    assert min(values) - slack <= found.low <= found.mean + slack
    assert found.mean - slack <= found.high <= max(values) + slack


@pytest.mark.long
@given(samples, st.integers(-10, 10))
@settings(max_examples=at_least(25))
def test_interval_moves_with_the_sample(values: list[float], shift: int) -> None:
    here, there = bootstrap_mean(values), bootstrap_mean([value + shift for value in values])
    assert there.low - here.low == pytest.approx(shift, abs=1e-6)
    assert there.high - here.high == pytest.approx(shift, abs=1e-6)


@pytest.mark.long
@given(st.floats(-1e9, 1e9), st.integers(2, 20))
def test_equal_values_give_a_point(value: float, n: int) -> None:
    found = bootstrap_mean([value] * n)
    assert (found.mean, found.low, found.high) == (value, value, value)


def test_one_value_has_no_interval() -> None:
    found = bootstrap_mean([3.0])
    assert found.mean == 3.0
    assert math.isnan(found.low)
    assert math.isnan(found.high)
    assert found.holds(1e9)  # it rules out nothing


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(
    ("draw", "truth", "least"),
    [("normal", 5.0, 0.92), ("exponential", 1.0, 0.87), ("two values", 0.5, 0.90)],
)
def test_intervals_have_about_95_percent_coverage(
    draw: str, truth: float, least: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Ten seeds, as compare() draws by default. A skewed distribution costs a few percent, as is known."""
    monkeypatch.setattr(statistics, "RESAMPLES", 1_000)
    rng = np.random.default_rng(11)
    draws = {
        "normal": lambda: rng.normal(5.0, 2.0, 10),
        "exponential": lambda: rng.exponential(1.0, 10),
        "two values": lambda: rng.integers(0, 2, 10).astype(float),
    }
    hits = np.mean([bootstrap_mean(draws[draw](), seed=i).holds(truth) for i in range(1_000)])
    assert least <= hits <= 0.985


@given(st.lists(st.integers(-5, 5).map(float), min_size=1, max_size=8))
def test_sign_flip_matches_the_reference(values: list[float]) -> None:
    assert sign_flip_p(values) == naive_sign_flip_p(values)


def test_sign_flip_matches_a_worked_example() -> None:
    # Of the 8 sign patterns of (1, 2, 3), the sums of +++ and --- alone reach 6.
    assert sign_flip_p([1.0, 2.0, 3.0]) == 2 / 8


@pytest.mark.long
def test_sampled_sign_flip_approximates_the_t_test() -> None:
    rng = np.random.default_rng(3)
    values = rng.normal(0.4, 1.0, 40)
    t = values.mean() / (values.std(ddof=1) / math.sqrt(40))
    assert sign_flip_p(values) == pytest.approx(2 * special.stdtr(39, -abs(t)), abs=0.01)
    assert 0.0 < sign_flip_p(rng.normal(9.0, 1.0, 40)) < 1e-4


@given(st.lists(st.floats(0, 1), min_size=1, max_size=8))
def test_holm_matches_the_reference(p_values: list[float]) -> None:
    found = holm(p_values)
    m = len(p_values)
    for rank, i in enumerate(sorted(range(m), key=lambda i: p_values[i])):
        before = sorted(p_values)[: rank + 1]
        assert found[i] == min(1.0, max((m - k) * p for k, p in enumerate(before)))


def test_paired_differences_have_the_expected_verdicts() -> None:
    rng = np.random.default_rng(5)
    baseline = rng.normal(50.0, 5.0, 10)
    # The order moves every policy by 5; paired, a shift of 1 shows through noise of 0.1.
    better = baseline + 1.0 + rng.normal(0.0, 0.1, 10)
    alike = baseline + np.array([0.2, -0.1, 0.1, -0.3, 0.2, -0.2, 0.1, 0.0, -0.1, 0.1])
    found = paired_differences(np.stack([better, alike, baseline, baseline - 2.0]), baseline)
    assert [one.verdict for one in found] == ["higher", "not distinguishable", "equal", "lower"]
    assert [one.distinguishable for one in found] == [True, False, False, True]
    assert found[0].interval.holds(1.0)
    assert not found[0].interval.holds(0.0)
    assert found[1].interval.holds(0.0)


def test_too_few_seeds_are_never_significant() -> None:
    baseline = np.array([1.0, 2.0, 3.0])
    assert paired_differences(baseline[None] + 100.0, baseline)[0].verdict == "too few seeds"
    assert paired_differences(baseline[None, :1] + 100.0, baseline[:1])[0].verdict == "too few seeds"


@pytest.mark.parametrize("comparisons", [1, 5, 9, 20])
def test_seeds_needed_is_minimal(comparisons: int) -> None:
    n = seeds_needed(comparisons)
    assert holm([sign_flip_p(np.ones(n))] * comparisons).max() <= 0.05
    assert holm([sign_flip_p(np.ones(n - 1))] * comparisons).max() > 0.05


@pytest.mark.long
def test_false_positive_rate_is_controlled(monkeypatch: pytest.MonkeyPatch) -> None:
    """Nine policies differ from the baseline only by chance, so about 5 % of comparisons may report a difference."""
    monkeypatch.setattr(statistics, "RESAMPLES", 500)
    rng = np.random.default_rng(13)
    alarms = [
        any(one.distinguishable for one in paired_differences(rng.normal(size=(9, 10)), rng.normal(size=10)))
        for _ in range(200)
    ]
    assert np.mean(alarms) <= 0.08


def naive_range_p(values: list[list[int]], gap: float) -> float:
    """Enumerate all assignments of each seed's values to the policies. `values` has one row per seed."""
    far, count = 0, 0
    for dealt in itertools.product(*(itertools.permutations(seed) for seed in values)):
        sums = [sum(column) for column in zip(*dealt, strict=True)]
        far += max(sums) - min(sums) >= gap * len(values)
        count += 1
    return far / count


def test_range_p_is_close_to_the_reference() -> None:
    rng = random.Random(3)
    for _ in range(5):
        values = [[rng.randrange(9) for _ in range(3)] for _ in range(4)]
        gap = rng.randrange(1, 5)
        assert range_p(np.array(values, dtype=float).T, gap) == pytest.approx(naive_range_p(values, gap), abs=0.03)


@pytest.mark.long
def test_behind_best_has_few_false_positives_and_high_power() -> None:
    rng, wrong, found = np.random.default_rng(5), 0, 0
    for _ in range(60):
        alike = rng.normal(size=(8, 10)) + rng.normal(scale=3, size=10)
        wrong += behind_best(alike, int(alike.mean(axis=1).argmax())).any()
        # Make three policies truly worse.
        alike[:3] -= 3.0
        behind = behind_best(alike, int(alike.mean(axis=1).argmax()))
        found += behind[:3].sum()
    assert wrong / 60 < 0.13
    assert found / 180 > 0.95
