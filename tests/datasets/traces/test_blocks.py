"""How a trace is cut into blocks for resampling, and how a sample moves their jobs."""

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab.datasets.traces.resampling import Blocks, work_seconds
from k8slab.errors import InputError

HOUR_S = 3600
DAY_S = 86_400


def blocks_of(submit_s, length_s=DAY_S, **columns):
    """Cut a trace in which each job has its own tenant, unless a column says otherwise."""
    table = {"submit": submit_s, "duration": 10, "cpu": 1, "tenant": [f"t{at}" for at in submit_s], **columns}
    return Blocks.of(k8slab.datasets.load_trace(pd.DataFrame(table)), length_s * 10**9)


def test_five_blocks_are_needed_and_the_last_counts_from_nine_tenths():
    assert blocks_of([0, 491], 100).count == 5
    with pytest.raises(InputError, match="which is 4 blocks"):
        blocks_of([0, 489], 100)


def test_job_at_the_start_of_a_block_belongs_to_it():
    blocks = blocks_of([0, 99, 100, 499, 500], 100)
    assert blocks.numbers.tolist() == [0, 0, 1, 4, 5]
    assert "leaves out 1 job" in blocks.notices()[0].message


@pytest.mark.parametrize(("pause_s", "block"), [(HOUR_S - 1, 0), (HOUR_S, 1)])
def test_session_stays_in_its_first_block_until_a_pause_of_an_hour(pause_s, block):
    blocks = blocks_of([0, DAY_S - 1, DAY_S - 1 + pause_s, 5 * DAY_S], tenant=list("abbc"))
    assert blocks.numbers.tolist() == [0, 0, block, 5]


@pytest.mark.parametrize(("last_s", "block"), [(140, 0), (141, 1)])
def test_session_lasts_at_most_half_a_block(last_s, block):
    assert blocks_of([0, 90, last_s, 500], 100, tenant=list("abbc")).numbers.tolist() == [0, 0, block, 5]


def test_sample_keeps_each_jobs_time_within_its_block():
    # The job of block k has k + 1 cores, and arrives 24 * k seconds into the block.
    jobs = blocks_of([0, 124, 248, 372, 496], 100, cpu=[1, 2, 3, 4, 5]).sample(1)
    drawn = work_seconds(jobs)["processors"] / 10 - 1
    assert drawn.tolist() == np.random.default_rng(1).integers(5, size=5).tolist()
    assert jobs.jobs["submit_s"].tolist() == (100 * np.arange(5) + 24 * drawn).tolist()


@pytest.mark.parametrize(("cores", "is_doubtful"), [([1] * 5 + [3] * 5, True), ([1] * 3 + [3] * 5 + [1] * 2, False)])
def test_correlation_beyond_two_standard_errors_gets_a_notice(cores, is_doubtful):
    # Of 9 pairs of neighbors, 1 or 2 differ. That is a correlation of 0.7 or 0.5, and the limit is 2 / sqrt(10) = 0.63.
    submit_s = [0, *(day * DAY_S + 23 * HOUR_S for day in range(1, 10))]
    assert bool(blocks_of(submit_s, cpu=cores).notices()) == is_doubtful
