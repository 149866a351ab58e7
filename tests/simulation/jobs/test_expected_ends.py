"""Backfilling, orders and lifetime-aware plugins follow the progress and the speed of jobs."""

import pandas as pd
import pytest

import k8slab
from k8slab import Checkpoints
from tests.support.simulation.jobs import job, nodes, run, starts, trace

OUTAGE = k8slab.simulation.ListedFailures(events=[{"node": "n0", "at": 250, "duration": 20}])


@pytest.mark.parametrize(("run_s", "start"), [(780, 300), (781, 1130)])
def test_shadow_time_counts_the_saved_work_of_a_resumed_job(run_s, start):
    # "resumed" continues at 270 + 10 s with 200 s of saved work, so the head can start at 1,080 s.
    jobs = trace(job("resumed", 0, 1000, 3), job("head", 280, 50, 4), job("small", 300, run_s, 1))
    result = run(nodes(4), jobs, queue="easy", checkpoints=Checkpoints(100, restart_cost=10), faults=[OUTAGE])
    assert [starts(result)[name] for name in ("head", "small")] == [1080, start]


def test_job_is_backfilled_if_the_rest_of_its_work_ends_by_the_shadow_time():
    jobs = trace(job("first", 0, 700, 4), job("head", 1, 50, [4, 1]), job("resumed", 2, 590, 1))
    health = k8slab.simulation.Health(drains=[k8slab.simulation.Drain(node="n1", at=250)])
    result = run(nodes(4, 1, 1), jobs, queue="easy", checkpoints=Checkpoints(100), health=health, policy="first-fit")
    assert result.frames.jobs["end_s"].tolist() == [700, 750, 670]


@pytest.mark.parametrize(
    ("speeds", "head", "small"), [((1, 1), 100, 2), ((1, 0.5), 100, 110), ((2, 1), 50, 60), ((0.5, 0.5), 200, 2)]
)
def test_backfilling_follows_the_speeds(speeds, head, small):
    jobs = trace(job("first", 0, 100, 3), job("head", 1, 10, 4), job("small", 2, 90, 1))
    table = pd.DataFrame({"job": ["first", "small", "head"], "speed": [*speeds, 1]})
    assert starts(run(nodes(4), jobs, queue="easy", speed=table)) == {"first": 0, "head": head, "small": small}


def test_backfilling_counts_the_load_of_the_candidate():
    jobs = trace(job("first", 0, 100, 2), job("head", 1, 10, 4), job("small", 2, 90, 1))
    result = run(nodes(4), jobs, queue="easy", speed=lambda job: 1 if job.node_load().max() != 0.75 else job.cpu / 2)
    assert starts(result) == {"first": 0, "head": 100, "small": 110}


def test_sjf_orders_by_the_rest_of_the_estimate():
    jobs = trace(job("resumed", 0, 300, 4), job("new", 10, 200, 4))
    result = run(nodes(4), jobs, queue="sjf", checkpoints=Checkpoints(100), faults=[OUTAGE])
    assert starts(result)["new"] == 370


@pytest.mark.long
@pytest.mark.parametrize(("speed", "submit", "left_s"), [(None, 300, 780), (lambda job: 0.5, 0, 2000)])
def test_plugins_read_the_time_that_is_left(speed, submit, left_s):
    @k8slab.node_filter
    def has_time_left(node, pod, left_s=left_s):
        return pod.expected_s > 5 or node.remaining_s == left_s

    jobs, policy = trace(job("a", 0, 1000), job("b", submit, 5)), k8slab.policy("first-fit").with_filter(has_time_left)
    settings = {"checkpoints": Checkpoints(100, restart_cost=10), "speed": speed, "faults": [OUTAGE]}
    result = run(nodes(4), jobs, policy=policy, queue="fcfs", **settings)
    assert starts(result)["b"] == submit
