"""The queues of papers that run as allocation functions, against `easy`, on GPU jobs at 85 % load."""

import pytest

from benchmarks.generated import gpu_cluster, gpu_jobs
from benchmarks.measuring import report
from benchmarks.sizes import assert_full_size, check_answer, sized
from benchmarks.test_realistic import replay

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # the notices about what a trace lacks
NODES = sized(125, 8)
JOBS = sized(5_000, 60)
# The limit on each queue's time as a multiple of that of `easy`, which is about twice the usual ratio.
LIMITS = {"conservative": 300, "themis": 450, "optimus": 120, "gavel-las": 260}
# Twice the jobs may take this many times as long. The cluster starts empty, so the first jobs are the cheapest.
GROWTH_LIMIT = 3


def timed(queue, jobs):
    return replay(gpu_cluster(NODES), gpu_jobs(NODES, jobs), queue=queue)


@pytest.mark.parametrize("queue", LIMITS)
def test_against_easy(queue):
    half = timed(queue, JOBS // 2)
    whole = timed(queue, JOBS)
    ratio = whole.seconds / timed("easy", JOBS).seconds
    growth = whole.seconds / half.seconds
    report(
        f"{JOBS:,} jobs on {NODES} nodes under {queue}",
        f"{whole.seconds:.1f} s, {ratio:.0f} times easy, {growth:.1f} times the first half; answer {whole.answer}",
    )
    check_answer(half.answer, whole.answer)
    assert_full_size(ratio <= LIMITS[queue])
    assert_full_size(growth <= GROWTH_LIMIT)
