"""The work, the costs and the remaining time of jobs at one moment."""

import math

import numpy as np
import pytest

import k8slab
from k8slab import Checkpoints, QueuePolicy
from k8slab.application.jobs.work_accounts import _time_for
from k8slab.domain.cluster.columns import NEVER
from tests.support.simulation.jobs import job, nodes, run, trace

SECOND = 10**9
COSTS = Checkpoints(start_cost=5, restart_cost=2)


def progress_at(now_s, *jobs, checkpoints=COSTS):
    simulation = k8slab.Simulation(nodes(4), trace(*jobs), queue="srtf", checkpoints=checkpoints)
    return simulation.run(now_s, progress=False).world.parts.progress


@pytest.mark.parametrize(
    ("total", "done", "speed", "expected"),
    [(10, 4, 1, 6), (10, 4, 2, 3), (10, 4, 0, NEVER), (10, 10, 0, 0), (10, 4, math.inf, 0), (NEVER, 4, 2, NEVER)],
)
def test_time_for_the_rest_of_the_work(total, done, speed, expected):
    assert _time_for(total, done, speed) == expected


def test_start_cost_is_paid_before_any_work_is_done():
    progress = progress_at(1, job("a", 0, 100))
    times_ns = [now_s * SECOND for now_s in (1, 3, 5, 9)]
    paid_ns = progress.overhead_ns[0]
    assert [(paid_ns + progress.overhead_until(0, now_ns)) / SECOND for now_ns in times_ns] == [1, 3, 5, 5]
    assert [progress.done_at(0, now_ns) / SECOND for now_ns in times_ns] == [0, 0, 0, 4]


@pytest.mark.parametrize(("stopped_s", "left_s"), [(25, 2 + 80), (3, 2 + 100)])
def test_job_that_has_held_nodes_pays_the_restart_cost(stopped_s, left_s):
    jobs = job("stopped", 0, 100, 4), job("running", stopped_s, 30, 4), job("new", stopped_s, 200, 4)
    progress = progress_at(30, *jobs)
    work_ns = np.array([100, 30, 200]) * SECOND
    time_left_s = progress.time_left_ns(np.arange(3), work_ns, 30 * SECOND) / SECOND
    assert time_left_s.tolist() == [left_s, stopped_s + 5, 5 + 200]
    waiting = np.array([0, 2])
    assert (progress.pending_time_left_ns(waiting, work_ns[waiting]) / SECOND).tolist() == [left_s, 5 + 200]
    assert progress.pending_time_left_ns(waiting, np.array([0, NEVER])).tolist() == [2 * SECOND, NEVER]
    assert progress.pending_time_left_ns(waiting, np.array([NEVER, 0])).tolist() == [NEVER, 5 * SECOND]


def test_resize_is_neither_a_preemption_nor_a_requeue():
    def move(jobs, capacity):
        return {jobs[0]: ["n1" if capacity.now_s else "n0"]}

    result = run(nodes(4, 4), trace(job("a")), queue=QueuePolicy(allocate=move, every=60), checkpoints=COSTS)
    columns = ["end_s", "resizes", "preemptions", "requeues", "overhead_s"]
    assert result.frames.jobs[columns].to_numpy().tolist() == [[107, 1, 0, 0, 7]]
