"""A line break in a field of free text does not split a row of sacct."""

import io

import pytest

from k8slab.datasets import load_trace

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")


def test_row_continues_after_a_line_break_in_its_name():
    text = (
        "JobID|JobName|Submit|Elapsed|AllocTRES\n"
        "1|first\nsecond|2026-03-13T09:00:00|01:00:00|cpu=4,mem=8G,node=1\n"
        "2|plain|2026-03-13T09:00:10|00:01:00|cpu=2,mem=8G,node=1\n"
    )
    jobs = load_trace(io.StringIO(text)).jobs
    assert jobs[["job", "duration_s", "cpu_milli"]].to_numpy().tolist() == [["1", 3600, 4000], ["2", 60, 2000]]
