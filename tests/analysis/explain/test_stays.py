"""`frames.pod_intervals` has each stay of a pod on a node, and the cause of its end."""

import pandas as pd
import pytest

import k8slab
from k8slab.simulation import Deployment, ListedFailures, WorkloadUpdate
from tests.support.simulation.small_inputs import nodes, pods


def rows(run, *columns):
    return run.frames.pod_intervals[list(columns)].to_numpy().tolist()


@pytest.mark.long
def test_preempted_pod_has_one_row_for_each_stay(tmp_path):
    workload = pods(name=["low", "high"], cpu=4, priority=[0, 9], arrival_s=[0, 100], duration_s=[1000, 200])
    run = k8slab.Simulation(nodes(1), workload).run(1000)
    assert rows(run, "pod", "start_s", "end_s", "ended_by", "wait_s", "pod_row") == [
        ["low", 0, 130, "preempted", 0, 0],
        ["high", 130, 330, "succeeded", 30, 1],
        ["low", 330, 1000, "running", 200, 0],
    ]
    assert run.frames.pod_intervals["reason"][0] == "preempted by high"
    run.save(tmp_path)
    pd.testing.assert_frame_equal(k8slab.load(tmp_path).frames.pod_intervals, run.frames.pod_intervals)


@pytest.mark.long
@pytest.mark.parametrize(
    ("event", "reason"),
    [
        ({"effect": "taint", "taint": "repair:NoExecute", "duration": "1h"}, "taint repair"),
        ({"effect": "delete"}, "node deleted"),
    ],
)
def test_pod_that_moves_has_a_row_for_each_node(event, reason):
    workload = pods(name=["a"], cpu=1)
    first = k8slab.Simulation(nodes(2), workload).run(1).frames.pods["node"][0]
    faults = [ListedFailures(events=[{"at": 100, "node": first, **event}])]
    run = k8slab.Simulation(nodes(2), workload, faults=faults).run(1000)
    assert rows(run, "node", "ended_by") == [[first, "evicted"], [run.frames.pods["node"][0], "running"]]
    assert run.frames.pod_intervals["reason"][0] == reason


def test_surplus_replica_is_deleted():
    web = Deployment("web", {"cpu": 1}, replicas=2)
    run = k8slab.Simulation(nodes(1), web, updates=[WorkloadUpdate("web", at=100, replicas=1)]).run(1000)
    assert sorted(run.frames.pod_intervals["ended_by"]) == ["deleted", "running"]


@pytest.mark.long
@pytest.mark.usefixtures("undrawn")
def test_saved_replay_keeps_the_stays_of_compiled_loops(tmp_path):
    workload = pods(name=["long", "short"], cpu=4, arrival_s=[0, 100], duration_s=[1000, 200])
    k8slab.replay(workload, nodes(1), ["fcfs", "srtf"]).save(tmp_path)
    runs = k8slab.load(tmp_path).runs
    assert rows(runs["fcfs"], "pod", "start_s", "wait_s") == [["long", 0, 0], ["short", 1000, 900]]
    assert rows(runs["srtf"], "end_s", "ended_by") == [[100, "requeued"], [300, "succeeded"], [1200, "succeeded"]]
