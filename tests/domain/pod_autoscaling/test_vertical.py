"""Histograms and estimates of the VPA recommender: worked examples and properties."""

import math

import pytest
from hypothesis import given
from hypothesis import strategies as st

from k8slab.conformance.controllers.vertical import LinearBuckets
from k8slab.domain.pod_autoscaling.vertical.estimates import (
    MAX_AMOUNT,
    Amounts,
    SampleHistory,
    amount_of,
    at_least,
    confidence,
    with_confidence,
    with_margin,
)
from k8slab.domain.pod_autoscaling.vertical.histogram import (
    CPU_CORES,
    MEMORY_BYTES,
    DecayingHistogram,
    ExponentialBuckets,
)
from k8slab.errors import InputError
from tests.reference.naive_vertical import (
    ResourcePolicy,
    SubtractingHistogram,
    oom_memory_bytes,
    recommend,
    recommend_all,
)

DAY = 24 * 3600 * 10**9
HOUR = DAY // 24
TENTHS = LinearBuckets(10.0, 1.0, 1e-15)


def histogram(*samples, half_life=None, buckets=TENTHS):
    samples_histogram = SubtractingHistogram(buckets, half_life)
    for value, weight, at in samples:
        samples_histogram.add(value, weight, at)
    return samples_histogram


def test_a_percentile_is_the_end_of_its_bucket():
    samples_histogram = histogram((1, 1, 0), (2, 2, 0), (3, 3, 0))
    assert [samples_histogram.percentile(share) for share in (-1, 0, 1 / 6, 0.17, 0.5, 0.51, 1, 2)] == [
        2,
        2,
        2,
        3,
        3,
        4,
        4,
        4,
    ]
    assert histogram((10, 1, 0)).percentile(0.5) == 10.0  # the last bucket is unbounded
    assert histogram().percentile(0.5) == 0.0


def test_old_samples_decay():
    fading = histogram((1, 1, 0), (2, 1, HOUR), (3, 1, 2 * HOUR), half_life=HOUR)  # 1 : 2 : 4
    assert [fading.percentile(share) for share in (1 / 7, 0.15, 3 / 7, 0.43, 1)] == [2, 3, 3, 4, 4]


def test_shifting_reference_time_preserves_percentiles():
    whole = histogram((1, 1, 0), (2, 1, 100 * HOUR), (3, 1, 101 * HOUR), (3, 1, 205 * HOUR), half_life=HOUR)
    assert whole.percentile(0.01) == 4.0  # the others weigh less than epsilon now
    near = histogram((1, 1, 150 * HOUR), (2, 1, 151 * HOUR), half_life=HOUR)
    assert [near.percentile(share) for share in (1 / 3, 0.34)] == [2, 3]


def test_weights_outside_bucket_range_do_not_decay_on_reference_shift():
    """This matches upstream. A percentile at an exact tie, such as two pods' peaks, depends on these weights."""
    halves = LinearBuckets(10.0, 1.0, 0.5)
    samples_histogram = histogram((1, 0.4, 0), (5, 1, 0), (5, 1, 101 * HOUR), half_life=HOUR, buckets=halves)
    assert samples_histogram.percentile(0) == 6.0
    samples_histogram.add(1, 0.2, 101 * HOUR)
    assert samples_histogram.percentile(0) == 2.0


def test_subtracting_more_than_bucket_weight_reduces_total_in_full():
    samples_histogram = histogram((1, 0.1, 0), (5, 1, 0), (7, 1, 0))
    samples_histogram.subtract(1, 0.2, 0)
    assert samples_histogram.percentile(0) == 6.0
    assert samples_histogram.percentile(0.525) == 6.0  # of 1.9, not of 2


def test_subtract_removes_samples():
    samples_histogram = histogram((1, 1, 0), (5, 1, 0), half_life=HOUR)
    samples_histogram.subtract(1, 1, 0)
    assert samples_histogram.percentile(0) == 6.0
    samples_histogram.subtract(5, 3, HOUR)
    assert samples_histogram.empty
    samples_histogram.subtract(5, 3, HOUR)
    assert samples_histogram.percentile(1) == 0.0


def test_exponential_buckets_grow_by_five_percent():
    assert CPU_CORES.find(0.0099) == 0
    assert CPU_CORES.find(0.01) == 1
    assert [CPU_CORES.start(bucket) for bucket in (0, 1, 2)] == pytest.approx([0.0, 0.01, 0.0205])
    assert CPU_CORES.find(1e9) == CPU_CORES.count - 1
    assert CPU_CORES.start(CPU_CORES.count - 1) >= 1000.0
    assert MEMORY_BYTES.start(1) == pytest.approx(1e7)
    # C's pow() gives one byte more.
    assert amount_of(MEMORY_BYTES.start(4)) == 43_101_249


@given(st.floats(0, 2000), st.sampled_from([CPU_CORES, TENTHS]))
def test_a_value_lies_in_its_bucket(value, buckets):
    bucket = buckets.find(value)
    assert buckets.start(bucket) <= value * (1 + 1e-9)
    if bucket + 1 < buckets.count:
        assert value <= buckets.start(bucket + 1) * (1 + 1e-9)


@given(st.lists(st.tuples(st.floats(0, 10), st.floats(0.01, 5), st.integers(0, 10**15)), min_size=1, max_size=20))
def test_percentiles_are_monotonic(samples):
    samples_histogram = histogram(*sorted(samples, key=lambda sample: sample[2]), half_life=HOUR)
    found = [samples_histogram.percentile(share / 10) for share in range(11)]
    assert found == sorted(found)


def test_invalid_histogram_is_rejected():
    for make in (
        lambda: LinearBuckets(0, 1),
        lambda: ExponentialBuckets(1, 1, 1.0),
        lambda: DecayingHistogram(TENTHS, 0),
        lambda: histogram((1, -1, 0)),
        lambda: histogram((1, math.nan, 0)),
    ):
        with pytest.raises(InputError, match="expected"):
            make()


# -- estimates -----------------------------------------------------------------------


def test_confidence_is_the_lesser_of_time_and_samples():
    assert confidence(SampleHistory(0, DAY, 720)) == 0.5
    assert confidence(SampleHistory(0, DAY // 4, 1440)) == 0.25
    assert confidence(SampleHistory(5, 5, 0)) == 0.0


def test_low_confidence_widens_bounds():
    base = Amounts(3140, 1000)
    assert with_confidence(base, 0.1, 2.0, 0.5) == Amounts(4521, 1440)  # times 1.2 squared
    assert with_confidence(base, 0.1, 2.0, 0.0) == Amounts(MAX_AMOUNT, MAX_AMOUNT)
    assert with_confidence(base, 1.0, -1.0, 0.0) == Amounts(0, 0)
    assert with_confidence(base, 1.0, 0.0, 0.0) == base
    assert with_confidence(Amounts(0, 0), 1.0, 1.0, 0.0) == Amounts(0, 0)


def test_margin_minimum_and_truncation():
    assert with_margin(Amounts(3140, 999), 0.1) == Amounts(3454, 1098)
    assert at_least(Amounts(3140, 100), Amounts(200, 400)) == Amounts(3140, 400)
    assert [amount_of(value) for value in (0.999, -5, math.nan, 1e20)] == [0, 0, 0, MAX_AMOUNT]


def test_oom_kill_raises_memory_estimate():
    assert oom_memory_bytes(0, 10) == 10 + 100 * 2**20
    assert oom_memory_bytes(2**30, 1) == int(2**30 * 1.2)


def usage(value, buckets, count=1440):
    return histogram(*((value, 0.1, number) for number in range(count)), buckets=buckets)


def test_recommendation_from_one_day_of_samples():
    history = SampleHistory(0, DAY, 1440)
    found = recommend(usage(1.0, CPU_CORES), usage(1e9, MEMORY_BYTES), history)
    # 1 core lies in bucket 36, which ends at 0.01 * (1.05^37 - 1) / 0.05 = 1.016 cores; 15 % more.
    end = CPU_CORES.start(CPU_CORES.find(1.0) + 1)
    assert found.target.cpu_milli == int(end * 1000) + int(int(end * 1000) * 0.15)
    assert found.upper_bound.cpu_milli == 2 * found.target.cpu_milli
    assert found.lower_bound.cpu_milli == int(found.target.cpu_milli / 1.001**2)


def test_empty_history_gives_minimum_and_only_policy_upper_bound():
    none = DecayingHistogram(CPU_CORES), DecayingHistogram(MEMORY_BYTES), SampleHistory(0, 0, 0)
    found = recommend_all({"a": none, "b": none}, {"b": ResourcePolicy(Amounts(500, 1), Amounts(400 + 200, 2))})
    assert found["a"].target == Amounts(12, 125 * 2**20)
    assert found["b"].target == Amounts(500, 2)
    little = usage(1.0, CPU_CORES, 1), usage(1e9, MEMORY_BYTES, 1), SampleHistory(0, 0, 1)
    assert recommend(*little).upper_bound == Amounts(MAX_AMOUNT, MAX_AMOUNT)
    assert recommend(*little).lower_bound == Amounts(25, 250 * 2**20)


def test_invalid_policy_or_container_count_is_rejected():
    with pytest.raises(InputError, match="is above maxAllowed"):
        ResourcePolicy(Amounts(2, 2), Amounts(1, 2))
    with pytest.raises(InputError, match="containers=0; expected 1 or more"):
        recommend(DecayingHistogram(CPU_CORES), DecayingHistogram(MEMORY_BYTES), SampleHistory(0, 0, 0), 0)
