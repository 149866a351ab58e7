"""Slurm's job table, the files of Batsim, Shockwave and Tiresias, and workflows in WfFormat."""

import io
import json
from pathlib import Path

import pandas as pd
import pytest

import k8slab
from k8slab.datasets import load_trace
from k8slab.errors import InputError, InputWarning

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")

SAMPLES = Path(__file__).parent / "samples"
MIB = 2**20


def read(text, **options):
    return load_trace(io.StringIO(text), **options)


@pytest.mark.long
@pytest.mark.parametrize(
    ("file", "pool", "expected"),
    [
        ("slurm-log.csv", {"processors": 32}, {"duration_s": [900, 3000, 600], "wait_s": [0, 840, 780]}),
        ("slurm-log.csv", {"processors": 32}, {"estimate_s": [1800, 3600, 1200]}),
        ("out_jobs.csv", {"processors": 4}, {"wait_s": [0, 90, 130], "estimate_s": [150, 80, 60]}),
        ("three_dynamic.trace", {"gpus": 4}, {"duration_s": [1200, 900, 600], "wait_s": [0, 1170, 2055]}),
        ("diamond.json", {"processors": 8}, {"end_s": [10, 40, 60, 65]}),
        ("diamond.json", {"processors": 1}, {"end_s": [10, 40, 90, 95]}),
    ],
)
def test_replay_under_fcfs(file, pool, expected):
    jobs = k8slab.replay(SAMPLES / file, queues="fcfs", progress=False, **pool).jobs
    assert jobs[list(expected)].to_dict("list") == expected


@pytest.mark.long
@pytest.mark.parametrize("as_frame", [False, True])
def test_slurm_table_without_tres_decodes_memory_per_core_and_per_node(as_frame):
    frame = pd.read_csv(SAMPLES / "slurm-log.csv").drop(columns=["tres_alloc", "tres_req"]).assign(nodes_alloc=2)
    jobs = (load_trace(frame) if as_frame else read(frame.to_csv(index=False))).jobs
    assert (jobs["memory_bytes"] / MIB).tolist() == [16 * 4000, 2 * 96_000, 8 * 2000]
    assert jobs[["cpu_milli", "tenant"]].values.tolist() == [[16_000, "70"], [24_000, "71"], [8000, "70"]]


@pytest.mark.long
def test_slurm_table_has_unfinished_jobs_suspensions_and_site_resources():
    text = """id_job,timelimit,time_submit,time_start,time_end,time_suspended,tres_alloc
1,4294967295,100,110,210,30,"1=4,2=8000,4=1,1001=2,1003=2"
2,10,100,110,170,0,"1=4,4=1,1002=1"
3,10,100,0,0,0,\\N
4,10,100,150,150,0,
5,10,100,110,0,0,"1=4,4=1"
"""
    trace = read(text)
    found = trace.jobs[["duration_s", "estimate_s", "gpu_milli"]].fillna(-1).values.tolist()
    assert found == [[70, -1, 2000], [60, 600, 1000]]
    for notice in "2 jobs that never started", "1 job that had not ended", "as the GPUs of 2 jobs", "TRES 1003 of 1":
        assert notice in str(trace.card)
    assert not read(text, columns={"gpu": None}).jobs["gpu_milli"].any()
    with pytest.raises(InputError, match=r"line 3.*tres_alloc.*expected resources such as"):
        read(text.replace("1=4,4=1,1002", "cpu=4,4=1,1002"))


def test_evalys_table_of_any_batsim_version():
    text = """jobID,submission_time,requested_number_of_processors,requested_time,final_state,execution_time
1,0,2,-1.000000,COMPLETED_SUCCESSFULLY,5.5
2,1,9,60,REJECTED,
"""
    trace = read(text.replace("requested_number_of_processors", "Requested Number of Processors"))
    assert trace.jobs[["job", "pods", "duration_s"]].values.tolist() == [["1", 2, 5.5]]
    assert trace.jobs["estimate_s"].isna().all()
    assert "1 job that the scheduler rejected" in str(trace.card)


@pytest.mark.parametrize(
    ("key", "sizes"),
    [
        ("jobs", {"runtime": 5, "cores": 1.5, "memory": 2000}),
        ("tasks", {"runtimeInSeconds": 5, "cores": 1.5, "memoryInBytes": 2e6}),
    ],
)
def test_workflow_of_an_earlier_version_names_its_edges_at_either_end(key, sizes):
    edges = [{"children": ["b"]}, {"parents": []}, {"parents": ["a", "b"]}]
    tasks = [{"name": name, "id": f"ID{name}", **sizes, **own} for name, own in zip("abc", edges, strict=True)]
    jobs = read(json.dumps({"workflow": {key: tasks}})).jobs
    assert jobs["depends_on"].fillna("").tolist() == ["", "a", "a;b"]
    assert jobs[["duration_s", "cpu_milli", "memory_bytes"]].values.tolist() == [[5, 1500, 2e6]] * 3


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ('"execution"', '"other"', "no run times"),
        ('"runtimeInSeconds": 30', '"runtimeInSeconds": "long"', "task 2.*runtimeInSeconds"),
        ('"parents": []', '"parents": ["join"]', "cycle"),
        ('"parents": []', '"parents": 3', "task 1: parents"),
    ],
)
def test_invalid_workflow_is_an_error(old, new, message):
    with pytest.raises(InputError, match=message):
        read((SAMPLES / "diamond.json").read_text().replace(old, new))


@pytest.mark.long
def test_tiresias_cluster_file_gives_racks_of_nodes():
    jobs = pd.DataFrame(
        {"job_id": range(3), "num_gpu": [4, 4, 2], "submit_time": [0, 0, 10], "duration": [100, 100, 50]}
    )
    cluster = k8slab.Cluster.load(SAMPLES / "n2g4.csv")
    assert k8slab.replay(load_trace(jobs), cluster, "fcfs", progress=False).jobs["wait_s"].tolist() == [0, 0, 90]
    with pytest.warns(InputWarning, match="assumed (num_cpu_p_node=64|mem_p_node=256)"):
        nodes = k8slab.Cluster.load(io.StringIO("num_switch,num_node_p_switch,num_gpu_p_node\n2,3,8\n")).to_frame()
    assert nodes["label:rack"].tolist() == ["rack-0"] * 3 + ["rack-1"] * 3
    assert nodes[["cpu_milli", "memory_bytes", "gpu_milli"]].values.tolist() == [[64_000, 256e9, 8000]] * 6


def test_column_that_is_recognized_by_mistake_can_be_switched_off():
    table = pd.DataFrame({"submit": [0, 5], "duration": [60, 90], "cpu": 2, "mem_req": [2**63 + 4000, 8000]})
    assert load_trace(table, columns={"memory": None}).jobs["memory_bytes"].isna().all()
    with pytest.raises(InputError, match="no column of submit times"):
        load_trace(table, columns={"submit": None})
    for options in {"columns": {"memory": 3.5}}, {"units": {"memory": 3}}, {"columns": "memory"}:
        with pytest.raises(InputError, match="expected a"):
            load_trace(table, **options)


@pytest.mark.long
def test_steps_in_place_of_run_times_give_a_warning_about_the_slowdown():
    def replayed(duration, speed):
        trace = load_trace(pd.DataFrame({"job": range(4), "submit": 0, "gpus": 1, "duration": duration}))
        speeds = pd.DataFrame({"gpus": [1], "speed": speed})
        return k8slab.replay(trace, queues="fcfs", gpus=1, speed=speeds, progress=False)

    with pytest.warns(InputWarning, match="4 jobs ran at more than 2 times.*slowdown.*too low"):
        replayed(100_000, 100)
    in_seconds = replayed(1000, 1)
    assert in_seconds.summary["bounded_slowdown_mean"].tolist() == [2.5]
    assert "slowdown-too-low" not in [notice.code for notice in in_seconds.notices]
