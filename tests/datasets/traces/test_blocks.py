"""The blocks into which a trace is cut for resampling, and the doubts about them."""

from dataclasses import replace

import numpy as np
import pandas as pd
import pytest

from k8slab.datasets import load_trace
from k8slab.datasets.traces.resampling import Blocks, _first_of_group, _members, work_seconds
from k8slab.errors import InputError

HOUR_NS = 3600 * 10**9


def trace(submit_s, **columns):
    return load_trace(pd.DataFrame({"submit": submit_s, "duration": 10, "cpu": 1, **columns}))


def doubts(blocks):
    return " ".join(notice.message for notice in blocks.notices())


@pytest.fixture(scope="module")
def hourly():
    """One job at the start of each of ten hours, and one at their end. Each has a user of its own."""
    return trace(np.arange(11) * 3600, user=list("abcdefghijk"))


def test_last_block_counts_if_it_is_nine_tenths_complete():
    assert Blocks.of(trace([0, 491]), 100 * 10**9).count == 5
    with pytest.raises(
        InputError, match="submitted in 8m 9s, which is 4 blocks of 1m 40s; resampling needs at least 5"
    ):
        Blocks.of(trace([0, 489]), 100 * 10**9)


def test_blocks_count_from_the_first_job_in_the_time_of_the_original_trace(hourly):
    faster = replace(hourly, jobs=hourly.jobs.assign(submit_s=hourly.jobs["submit_s"] / 2 + 5000), load_factor=2)
    blocks = Blocks.of(faster, HOUR_NS)
    assert (blocks.start_s, blocks.length_s, blocks.count, blocks.numbers.tolist()) == (5000, 1800, 10, [*range(11)])
    with pytest.raises(InputError, match="submitted in 10h, which is 2 blocks"):
        Blocks.of(faster, 5 * HOUR_NS)


def test_sample_moves_each_drawn_block_to_its_slot(hourly):
    jobs = Blocks.of(hourly, HOUR_NS).sample(3).jobs
    drawn = np.random.default_rng(3).integers(10, size=10)
    assert jobs["submit_s"].tolist() == [3600 * slot for slot in range(10)]
    assert jobs["tenant"].tolist() == ["abcdefghij"[block] for block in drawn]


def test_job_after_the_last_complete_block_is_reported(hourly):
    assert doubts(Blocks.of(hourly, HOUR_NS)).endswith("leaves out 1 job of the last, incomplete block")


@pytest.mark.parametrize(("hours", "count", "is_doubted"), [(2, 12, False), (2, 13, True), (48, 10, False)])
def test_blocks_that_break_the_daily_cycle_are_doubted_beyond_one_day(hourly, hours, count, is_doubted):
    blocks = replace(Blocks.of(hourly, HOUR_NS), block_ns=hours * HOUR_NS, count=count)
    assert ("daily cycle" in doubts(blocks)) == is_doubted


def test_correlation_of_consecutive_blocks(hourly):
    # Five deviations of 1 and five of -1 have eight products of 1 and one of -1. The last job is in no block.
    blocks = Blocks.of(hourly, HOUR_NS)
    assert blocks._correlation(np.array([3.0] * 5 + [1.0] * 5 + [99.0])) == pytest.approx(0.7)
    assert blocks._correlation(np.ones(11)) == 0
    assert blocks._correlation(np.array([3.0, 1.0] + [2.0] * 9)) == pytest.approx(-0.5)


@pytest.mark.parametrize(("busy", "is_doubted"), [([1] * 5 + [0] * 6, True), ([0] * 2 + [1] * 5 + [0] * 4, False)])
def test_correlation_is_doubted_beyond_two_standard_errors(hourly, busy, is_doubted):
    # The correlations are 0.7 and 0.5, and the limit is 2 / sqrt(10) = 0.63.
    uneven = replace(hourly, jobs=hourly.jobs.assign(duration_s=10.0 + 10 * np.array(busy)))
    assert ("correlation 0.70" in doubts(Blocks.of(uneven, HOUR_NS))) == is_doubted
    assert ("similar loads" in doubts(Blocks.of(uneven, HOUR_NS))) == is_doubted


def test_work_of_an_endless_job_lasts_until_the_last_arrival():
    finite = trace([0, 20, 100], cpu=[1, 2, 3], gpu=[2, 0, 0])
    work = work_seconds(replace(finite, jobs=finite.jobs.assign(duration_s=[10, np.inf, 10])))
    assert (work["processors"].tolist(), work["gpus"].tolist()) == ([10, 160, 30], [20, 0, 0])


@pytest.mark.parametrize(
    ("submit_s", "first_s"),
    [([5, 14, 24], [5, 5, 24]), ([5, 14, 20], [5, 5, 5]), ([5, 14, 21], [5, 14, 21])],
)
def test_session_ends_with_a_pause_and_is_void_if_it_is_too_long(submit_s, first_s):
    jobs = pd.DataFrame({"submit_s": submit_s, "tenant": "a"})
    assert _first_of_group(jobs, gap_s=10, longest_s=15).tolist() == first_s


@pytest.mark.parametrize(("pause_s", "block"), [(3599, 0), (3600, 1)])
def test_pause_of_an_hour_ends_a_session(pause_s, block):
    jobs = trace([0, 35_000, 35_000 + pause_s, 180_000], user=list("abbc"))
    assert Blocks.of(jobs, 10 * HOUR_NS).numbers.tolist() == [0, 0, block, 5]
    faster = replace(jobs, jobs=jobs.jobs.assign(submit_s=jobs.jobs["submit_s"] / 2), load_factor=2)
    assert Blocks.of(faster, 10 * HOUR_NS).numbers.tolist() == [0, 0, block, 5]


def test_session_of_more_than_half_a_block_is_split():
    assert Blocks.of(trace([0, 90, 141, 500], user=list("abbc")), 100 * 10**9).numbers.tolist() == [0, 0, 1, 5]


def test_members_are_listed_for_each_copy_of_a_job():
    rows, job = _members(np.array([7, 5, 7, 9]), np.array([7, 6, 5, 7]))
    assert (rows.tolist(), job.tolist()) == ([0, 2, 1, 0, 2], [0, 0, 2, 3, 3])


def test_number_of_blocks_is_limited():
    assert Blocks.of(trace([0, 1000]), 10**6).count == 1_000_000
    with pytest.raises(InputError, match="1,001,000 blocks of 1ms exceed the limit of 1,000,000"):
        trace([0, 1001]).resample(0, block="1ms")
