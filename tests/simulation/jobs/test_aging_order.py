"""The compiled loop evaluates an order in which only the wait changes."""

from unittest import mock

import numpy as np
import pytest

from k8slab import QueuePolicy
from k8slab.errors import PluginError
from k8slab.kernels.jobs.aging import MOVES_PER_JOB, sort_aging
from k8slab.simulation import wfp3
from k8slab.simulation.jobs import fast_forward
from k8slab.simulation.jobs.aging_order import aging_order
from tests.support.simulation.jobs import job, nodes, run, run_stepwise, starts, trace

JOBS = trace(job("a", 0, 100, 4), job("b", 1, 50, 4), job("c", 30, 10, 4), job("d", 30, 10, 4), job("e", 500, 900, 4))


@pytest.mark.long
@pytest.mark.parametrize(
    ("order", "needs_python"),
    [
        (wfp3, False),
        (lambda job: (job.wait_s < 80, -job.estimate_s), False),
        (lambda job: np.log(job.wait_s + 1), True),
        (lambda job: job.estimate_s / job.estimate_s.max() - job.wait_s / 100, True),
    ],
)
def test_only_an_order_that_cannot_be_recorded_calls_python(order, needs_python):
    with mock.patch.object(fast_forward, "sort_jobs", wraps=fast_forward.sort_jobs) as sort:
        compiled = run(nodes(4), JOBS, queue=order)
    assert starts(compiled) == starts(run_stepwise(nodes(4), JOBS, queue=order))
    assert sort.called == needs_python


@pytest.mark.long
def test_order_that_gives_nan_in_one_pass_is_an_error():
    with pytest.raises(PluginError, match="NaN or nothing for job b"):
        run(nodes(4), JOBS, queue=lambda job: np.where(job.wait_s == 99, np.nan, job.wait_s))


def test_long_reversed_queue_is_left_to_python_unchanged():
    count = 3 * MOVES_PER_JOB
    jobs = trace(*(job(f"j{number}", number) for number in range(count)))
    table = run(nodes(1), jobs, until="completion", queue="fcfs").world.scheduler.parts.table
    order = aging_order(QueuePolicy(lambda job: job.wait_s), table)
    queue, copy = np.arange(count), np.zeros(count, dtype=np.int64)
    assert not sort_aging(order, queue, copy, 10**12)
    assert queue.tolist() == list(range(count))
    assert sort_aging(order, queue[:3], copy[:3], 10**12)
    assert queue[:3].tolist() == copy[:3].tolist() == [2, 1, 0]
