"""The bounds of a window of a trace, and its load."""

import pandas as pd
import pytest

from k8slab.datasets import load_trace
from k8slab.errors import InputError

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")


@pytest.fixture(scope="module")
def trace():
    """Five jobs in 40 s, with 300 core-seconds and 100 GPU-seconds."""
    return load_trace(pd.DataFrame({"submit": [0, 10, 20, 30, 40], "duration": 20, "cpu": 3, "gpus": 1}))


@pytest.mark.parametrize(
    ("start", "end", "warmup", "submit_s"), [(20, 40, 10, [0, 10, 20]), (10, 11, 10, [0, 10]), (15, 25, 0, [5])]
)
def test_window_includes_its_start_but_not_its_end(trace, start, end, warmup, submit_s):
    window = trace.window(start, end, warmup)
    assert window.jobs["submit_s"].tolist() == submit_s
    assert (window.origin_s - trace.origin_s, window.warmup_s) == (start - warmup, warmup)


def test_window_needs_a_job_after_its_warm_up(trace):
    with pytest.raises(InputError, match="no job was submitted"):
        trace.window(11, 20, 5)


@pytest.mark.parametrize(
    ("processors", "gpus", "load"), [(15, None, 0.5), (None, 10, 0.25), (15, 10, 0.5), (15, 2, 1.25)]
)
def test_load_is_that_of_the_scarcer_resource(trace, processors, gpus, load):
    assert trace.offered_load(processors, gpus) == load


def test_load_factors_multiply_and_shorten_the_warm_up(trace):
    faster = trace.window(12, 50, 12).with_load(1, 15).with_load(2, 15)
    assert faster.jobs["submit_s"].tolist() == [0, 2.5, 5, 7.5, 10]
    assert (faster.load_factor, faster.warmup_s) == (4, 3)
    assert faster.window(5, 11).origin_s - trace.origin_s == 20


@pytest.mark.parametrize(("column", "lacking"), [("cpu", "gpus"), ("gpus", "processors")])
def test_resource_that_the_trace_does_not_state_has_no_load(column, lacking):
    jobs = load_trace(pd.DataFrame({"submit": [0, 10], "duration": 20, column: 1}))
    with pytest.raises(InputError, match=f"request no {lacking}"):
        jobs.offered_load(**{lacking: 1})
