"""Which pods wait together, when they wait on their nodes, and where compared runs first differ."""

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.analysis.explorer.first_difference import first_difference
from k8slab.analysis.explorer.run_timeline import run_timeline
from k8slab.analysis.runtime.pod_jobs import job_rows
from k8slab.analysis.start_delays.intervals import job_delays, stay_delays
from tests.support.explorer import page_data, small_run, workflow_replay
from tests.support.simulation import start_delays


def test_jobs_of_one_name_get_their_own_pods():
    pods = pd.DataFrame({"pod": list("abcdef"), "job": ["x", "x", "x", "y", None, None], "tenant": "t"})
    pods = pods.assign(bound_s=[9, 0, 9, np.nan, 0, 0], ended_s=np.nan)
    jobs = pd.DataFrame({"job": ["x", "x", "y", "e"], "tenant": "t", "pods": [2, 1, 4, 1]})
    jobs = jobs.assign(start_s=[9, 0, np.nan, 0], end_s=np.nan)
    assert job_rows(pods, jobs).tolist() == [0, 1, 0, 2, 3, -1]


def test_each_listed_wait_of_a_stage_has_its_own_task():
    variant = page_data(workflow_replay().runs["fcfs"].explore())["variants"][0]
    names = [variant["pods"]["name"][pod] for pod in variant["causes"]["longest"]["pod"]]
    assert names == ["lookup-1", "join", "lookup-0", "scan-2", "scan-3"]
    assert len(set(variant["pods"]["unit"])) == 7


def test_delay_of_a_task_is_not_drawn_for_its_siblings():
    tasks = start_delays.pods("xy", job="stage", workflow="w", image="small", cpu=4)
    frames = start_delays.simulate(tasks, queue="fcfs").built_frames
    assert job_delays(frames, frames.jobs)[["row", "start_s", "end_s"]].to_numpy().tolist() == [[0, 0, 10]]


@pytest.mark.parametrize(
    ("submit_s", "outage", "expected"),
    [
        (0, (5, 20), [[0, 5, True], [25, 35, False]]),
        (7, (5, 20), [[25, 35, False]]),  # The node is not yet known to be down.
        (0, (15, 20), [[0, 10, False]]),
        (0, (5, 1000), [[0, 5, True]]),
    ],
)
def test_time_on_a_down_node_is_no_start_delay(submit_s, outage, expected):
    pods = start_delays.pods("x", image="small", submit_s=submit_s)
    run = start_delays.simulate(pods, faults=[start_delays.outage(*outage)], until=100)
    assert stay_delays(run.built_frames)[["start_s", "end_s", "is_aborted"]].to_numpy().tolist() == expected


def test_first_difference_has_what_each_run_did():
    difference = page_data(workflow_replay().explore())["difference"]
    assert difference["at"] == 0
    assert difference["texts"] == [f"{difference['pod']} was bound to a", ""]


@pytest.mark.long
def test_fault_that_only_one_run_has_is_a_difference():
    run = small_run()
    late_outage = k8slab.simulation.ListedFailures(events=[{"at": 3000, "duration": 600, "node": "b"}])
    difference = page_data(run.counterfactual(faults=[late_outage], seeds=1, progress=False).explore())["difference"]
    assert difference == {"at": 2000, "pod": "", "texts": ["b: Fault: list: down", ""]}


@pytest.mark.long
def test_equal_runs_and_a_single_run_have_no_difference():
    run = small_run()
    same = run.counterfactual(policy=k8slab.policy("first-fit").renamed("same"), seeds=1, progress=False)
    assert page_data(same.explore())["difference"] is None
    assert page_data(run.explore())["difference"] is None


@pytest.mark.long
@pytest.mark.parametrize(
    ("speeds", "expected"),
    [
        (("100M", "50M"), (10, "web-0", ["web-0 stopped waiting for the image small", ""])),
        ((None, "50M"), (0, "web-0", ["", "web-0 began to wait for the image small"])),
        (("50M", "50M"), None),
    ],
)
def test_runs_with_other_pulls_differ_when_a_pod_waits_in_only_one(speeds, expected):
    timelines = []
    for speed in speeds:
        pulls = speed and sim.ImagePulls({"small": "1G"}, bytes_per_second=speed)
        run = start_delays.simulate(start_delays.service(), pulls, until=60, start_ready=False)
        timelines.append(run_timeline(run))
    assert first_difference(timelines) == expected
