"""Checkpoints, speeds, elastic jobs, preemptive queues and allocation functions, on cases small enough to work out."""

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab import Checkpoints, QueuePolicy
from k8slab.errors import InputError, PluginError
from tests.support.simulation.jobs import ZONE, job, nodes, run, trace

LONG_THEN_SHORT = trace(job("long", 0, 100, 4), job("short", 25, 10, 4))


def row(result, name, *columns):
    return result.frames.jobs.set_index("job").loc[name, list(columns)].tolist()


def segments(result, name):
    frame = result.frames.job_segments.query("job == @name")
    return frame[["start_s", "end_s", "pods", "ended_by"]].to_numpy().tolist()


@pytest.mark.parametrize(
    ("checkpoints", "end", "overhead", "lost"),
    [
        (None, 110, 0, 0),
        (Checkpoints(restart_cost=7), 117, 7, 0),
        (Checkpoints(10), 115, 0, 5),
        (Checkpoints(10, on_preemption=True), 110, 0, 0),
        (Checkpoints("1h", restart_cost=2), 137, 2, 25),
        (Checkpoints(10, restart_cost=1, start_cost=6), 132, 7, 9),
    ],
)
def test_preempted_job_continues_from_its_checkpoint(checkpoints, end, overhead, lost):
    result = run(nodes(4), LONG_THEN_SHORT, queue="srtf", checkpoints=checkpoints)
    assert row(result, "long", "end_s", "overhead_s", "lost_work_s", "preemptions") == [end, overhead, lost, 1]
    assert row(result, "long", "total_wait_s", "lost_cpu_s") == [end - 100 - overhead - lost, 4 * lost]
    assert result.until_ns == end * 10**9


@pytest.mark.long
@pytest.mark.parametrize(("checkpoints", "lost"), [(None, 250), (Checkpoints(100), 50), (Checkpoints(0), 0)])
@pytest.mark.parametrize("queue", ["kubernetes", "srtf"])
def test_node_failure_loses_the_work_since_the_checkpoint(queue, checkpoints, lost):
    outage = k8slab.simulation.ListedFailures(events=[{"node": "n0", "at": 250, "duration": 20}])
    result = run(nodes(4, 4), trace(job("a", 0, 1000, 4, 2)), queue=queue, checkpoints=checkpoints, faults=[outage])
    assert row(result, "a", "end_s", "lost_work_s") == [1020 + lost, lost]


def test_replacement_pod_of_a_job_workload_continues_from_the_checkpoint():
    batch = k8slab.simulation.Job(name="batch", requests={"cpu": 1}, durations=1000)
    health = k8slab.simulation.Health(drains=[k8slab.simulation.Drain(node="n0", at=250)])
    result = run(nodes(4, 2), batch, health=health, checkpoints=Checkpoints(100))
    assert result.frames.job_segments[["start_s", "end_s"]].to_numpy().tolist() == [[0, 260], [260, 1060]]


@pytest.mark.long
def test_gang_preempts_lower_priorities_only_and_only_if_it_then_fits():
    jobs = trace(
        job("low", 0, 100, 4),
        job("lowest", 0, 100, 2, 2, priority=-1),
        job("peer", 0, 50, 4, priority=5),
        job("too-wide", 10, 10, 4, 3, priority=5),
        job("high", 20, 10, 2, 2, priority=5),
    )
    result = run(nodes(4, 4, 4), jobs, queue="priority", policy="best-fit")
    assert segments(result, "lowest") == [[0, 20, 2, "stop"], [30, 50, 2, "stop"], [60, 160, 2, "completion"]]
    assert segments(result, "low")[0] == [0, 50, 1, "stop"]
    assert row(result, "peer", "preemptions") == [0]


def test_no_job_is_stopped_for_one_that_a_filter_rejects():
    @k8slab.filter_plugin
    def wide_only(request, feasible):
        feasible[:] = request[0] == 4000

    jobs = trace(job("long", 0, 100, 4), job("short", 25, 10, 3))
    policy = k8slab.policy("best-fit").with_filter(wide_only)
    with pytest.warns(k8slab.errors.InputWarning, match="still waited: short"):
        result = run(nodes(4), jobs, queue="srtf", policy=policy, checkpoints=Checkpoints("1h", restart_cost=5))
    assert row(result, "long", "end_s", "preemptions", "requeues") == [100, 0, 0]


@pytest.mark.long
def test_order_reads_a_column_of_the_trace():
    jobs = trace(job("a", 0, 100, 4), job("b", 10, 200, 4)).with_arrays(due=[900, 300])
    result = run(nodes(4), jobs, queue=QueuePolicy(lambda job: job["due"], preemption="suspend"))
    assert result.frames.jobs["end_s"].tolist() == [300, 210]
    with pytest.raises(PluginError, match="column 'dew'"):
        run(nodes(4), jobs, queue=QueuePolicy(lambda job: job["dew"], preemption="suspend"))


def test_tiresias_demotes_a_job_at_its_threshold():
    jobs = trace(job("a", 0, 100, gpu_milli=2000), job("b", 1, 20, gpu_milli=2000))
    result = run(nodes(8, gpus=2), jobs, queue="tiresias:1m")
    assert segments(result, "a") == [[0, 30, 1, "stop"], [50, 120, 1, "completion"]]


def test_speed_follows_the_neighbors():
    jobs = trace(job("a", 0, 100), job("b", 20, 10))
    result = run(nodes(4), jobs, speed=lambda job: 1 / (1 + len(job.neighbors)))
    assert result.frames.jobs["end_s"].tolist() == [110, 40]


def test_speed_table_takes_the_slowest_node_and_rejects_a_missing_row():
    speeds = pd.DataFrame({f"label:{ZONE}": ["x", "y"], "speed": [2, 0.5]})
    assert row(run(nodes(4, 4, zones="xy"), trace(job("a", 0, 100, 4, 2)), speed=speeds), "a", "end_s") == [200]
    with pytest.raises(InputError, match=r"no row with .*zone=z, which job a needs"):
        run(nodes(4, zones="z"), trace(job("a")), speed=speeds)


@pytest.mark.parametrize("value", [-1, np.nan, None, "fast"])
def test_invalid_speed_names_the_job(value):
    with pytest.raises(PluginError, match="for job a"):
        run(nodes(4), trace(job("a")), speed=lambda job: value)


def test_elastic_job_grows_into_free_capacity():
    jobs = trace(job("rigid", 0, 50, 6), job("elastic", 0, 100, 1, 2)).with_arrays(max_pods=[np.nan, 8, 8])
    result = run(nodes(8), jobs, checkpoints=Checkpoints(restart_cost=5))
    assert segments(result, "elastic") == [[0, 50, 2, "resize"], [50, 67.5, 8, "completion"]]
    assert row(result, "elastic", "status", "pods", "cpu_milli", "resizes") == ["completed", 2, 2000, 1]


@pytest.mark.long
def test_allocation_shrinks_and_grows_a_job_in_rounds():
    def equal_shares(jobs, capacity):
        return dict.fromkeys(jobs, capacity.gpus // len(jobs))

    jobs = trace(job("a", 0, 100, gpu_milli=4000), job("b", 5, 12, gpu_milli=2000))
    jobs = jobs.with_arrays(min_gpus=[1, 1], max_gpus=[4, 4])
    result = run(nodes(8, gpus=4), jobs, queue=QueuePolicy(allocate=equal_shares, every=10))
    assert segments(result, "a") == [[0, 10, 4, "resize"], [10, 30, 2, "resize"], [30, 110, 4, "completion"]]
    assert row(result, "a", "resizes", "preemptions", "requeues") == [2, 0, 0]


@pytest.mark.parametrize(
    ("answer", "reason"),
    [
        (3, "job a was given size 3; it runs with 2 pods"),
        (["n0", "n0"], "2 pods of job a cannot run on node n0: they need 6,000 cpu_milli"),
        (["n0", "n9"], "job a was given node 'n9'"),
        ((2, {ZONE: "x"}), "job a cannot run on the allowed nodes"),
        ((2, {ZONE: "z"}), "job a was given nodes with the labels"),
        ("n0", "job a was given 'n0'"),
    ],
)
def test_infeasible_allocation_names_the_job_and_the_reason(answer, reason):
    queue = QueuePolicy(allocate=lambda jobs, capacity: {jobs[0]: answer})
    with pytest.raises(PluginError, match=reason):
        run(nodes(4, 4, zones="xy"), trace(job("a", 0, 10, 3, 2)), queue=queue)


@pytest.mark.long
def test_run_ends_with_a_warning_if_an_allocation_never_starts_a_job():
    with pytest.warns(k8slab.errors.InputWarning, match="still waited: a"):
        run(nodes(4), trace(job("a")), queue=QueuePolicy(allocate=lambda jobs, capacity: {}, every="6h"))


@pytest.mark.parametrize("sizes", [{"min_pods": [3]}, {"max_pods": [1.5]}, {"max_gpus": [2]}, {"min_pods": [0]}])
def test_invalid_size_range_names_the_pod(sizes):
    with pytest.raises(InputError, match="the job of pod 'a-0' has"):
        run(nodes(4), trace(job("a")).with_arrays(**sizes))


@pytest.mark.parametrize(
    "settings",
    [{"every": 60}, {"timer": len}, {"preemption": "kill"}, {"preemption": "suspend", "when_blocked": "backfill"}],
)
def test_queue_rejects_settings_that_would_have_no_effect(settings):
    with pytest.raises(InputError):
        QueuePolicy(**settings)


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("speed", [pytest.param(None, marks=pytest.mark.long), lambda job: 1])
def test_queue_that_stops_every_job_before_its_checkpoint_is_an_error(speed):
    queue = QueuePolicy(lambda job: job.attained_s, "skip", preemption="suspend", timer=lambda job: 60)
    jobs = trace(job("a", 0, 1000, 4), job("b", 0, 1000, 4))
    with pytest.raises(InputError, match="the run does not end"):
        run(nodes(4), jobs, queue=queue, checkpoints=Checkpoints("10m"), speed=speed)
