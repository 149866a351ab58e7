"""The bounded slowdowns of RLScheduler's table (Zhang et al., SC 2020). `pytest -s` prints those of docs/fidelity.md.

Needs the environment variable K8SLAB_DATA: a folder whose subfolder `rlscheduler` has the files lublin_256.swf and
lublin_256_new2 from the folder `data` of github.com/DIR-LAB/deep-batch-scheduler.
"""

from typing import Any, Final

import numpy as np
import pytest

import k8slab
from benchmarks.measuring import data_path, report
from benchmarks.sizes import assert_full_size, check_answer, sized
from k8slab.simulation import QueuedJob, f1, wfp3

JOBS: Final = sized(1024, 100)
# The first job of each sequence, as RLScheduler draws it from 10,000 jobs with the seed 1.
FIRST_JOBS: Final = sized((1981, 2756, 4299, 8850, 3316, 2714, 5228, 7762, 4022, 7085), (1981,))
# Without backfilling.
PUBLISHED: Final = {
    "lublin_256.swf": {"FCFS": 7273.77, "SJF": 277.35, "F1": 258.37, "WFP3 as in RLScheduler": 19753.53},
    "lublin_256_new2": {"FCFS": 7842.47, "SJF": 787.89, "F1": 698.34, "WFP3 as in RLScheduler": 9523.18},
}


def wfp3_without_clock(job: QueuedJob) -> Any:
    """RLScheduler subtracts the submit time from a start time that is -1 while the job waits."""
    return ((job.submit_s + 1) / job.estimate_s) ** 3 * job.cpu


ORDERS: Final = {
    "FCFS": lambda job: job.submit_s,
    "SJF": lambda job: job.estimate_s,
    "F1": f1,
    "WFP3": wfp3,
    "WFP3 as in RLScheduler": wfp3_without_clock,
}


@pytest.mark.parametrize("file", PUBLISHED)
def test_mean_bounded_slowdown(file: str) -> None:
    trace = k8slab.datasets.load_trace(data_path("rlscheduler", file), format="swf")
    cluster, jobs = trace.pool()
    # F1 reads the submit time, which RLScheduler takes from the file as it is.
    jobs = jobs.with_times(jobs.arrival_ns + round(trace.origin_s) * 10**9, jobs.duration_ns)
    sequences = [jobs.take(np.arange(first, first + JOBS)) for first in FIRST_JOBS]
    for name, order in ORDERS.items():
        means = {}
        for rule in ("hold", "wait", "backfill"):
            queue = k8slab.QueuePolicy(order, rule)
            runs = [
                k8slab.Simulation(cluster, part, queue=queue).run("completion", progress=False) for part in sequences
            ]
            means[rule] = np.mean([run.frames.jobs["bounded_slowdown"].mean() for run in runs])
        check_answer(*means.values())
        report(f"{file}, {name}", ", ".join(f"{rule} {mean:.2f}" for rule, mean in means.items()))
        if name in PUBLISHED[file]:
            assert_full_size(round(means["hold"], 2) == PUBLISHED[file][name], f"{name} gives {means['hold']}")
