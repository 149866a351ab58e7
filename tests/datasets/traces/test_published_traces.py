"""Invented samples in the formats of public traces, and the results that they must give."""

import gzip
import io
import json
import re
import tarfile

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.datasets import Cluster, load_trace
from k8slab.errors import InputError
from tests.support.paths import ROOT

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
SAMPLES = ROOT / "tests" / "datasets" / "traces" / "samples"
NODES = Cluster.from_frame({"node": ["a", "b"], "cpu": 128, "memory": "2Ti", "gpu": 8})
# The same three jobs, and the number of rows that each file drops.
GPU_JOBS = {
    "tiresias_jobs.csv": 0, "pollux_philly.csv": 0, "acme_kalos.csv": 0, "philly_cluster_job_log.json": 2,
    "sacct_parsable.txt": 3, "sacct_with_pending.txt": 5,
}  # fmt: skip
TIMES = ["submit_s", "duration_s"]


def named(text, name="t.csv"):
    stream = io.BytesIO(text.encode() if isinstance(text, str) else text)
    stream.name = name
    return stream


def replayed(trace, cluster=None, **options):
    return k8slab.replay(trace, cluster, "fcfs", progress=False, **options).jobs


@pytest.mark.long
@pytest.mark.parametrize("name", [*GPU_JOBS, "helios_cluster_log.csv"])
def test_gpu_jobs_replay_alike_on_nodes_and_in_a_pool(name):
    trace = load_trace(SAMPLES / name)
    expected = [[0, 3600], [3600, 4200], [3600, 3900], [3600, 3660]][: 3 + name.startswith("helios")]
    on_nodes = replayed(trace, NODES)
    assert on_nodes[["start_s", "end_s"]].values.tolist() == expected
    assert on_nodes["pods"].tolist()[:3] == [2, 1, 1]
    assert replayed(trace, gpus=16)[["start_s", "end_s"]].values.tolist() == expected
    assert sum(notice.count for notice in trace.card.dropped) == GPU_JOBS.get(name, 0)
    assert trace.card.citation


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("pai_task_table.csv", [[0, 3600], [600, 600], [1200, np.inf]]),
        ("alibaba2018_batch_task.csv", [[0, 100], [0, 50], [102, 60], [200, 30]]),
        ("azure_vmtable.csv", [[0, 2_591_700], [600, 900], [900, 0]]),
        ("huawei_east.csv", [[0, 3600], [600, 600], [1300, np.inf]]),
        ("azure_functions_2021.csv", [[0, 0.5], [2, 40], [11, 0.25]]),
        ("serial_dates.csv", [[0, 3600], [91_800, 8640]]),
        ("compact_dates.csv", [[0, 60], [31 * 86_400, 60]]),
        ("us_dates.csv", [[0, 60], [91_800, 60]]),
        ("utc_suffix.csv", [[0, 60], [3600, 60]]),
        ("pandas_timedelta.csv", [[0, 3600], [3600.5, 86_430]]),
        ("trace_count.csv", [[0, 60], [1, 60]]),
    ],
)
def test_sample_is_recognized_by_its_content_and_runs_for_its_times(name, expected):
    trace = load_trace(named((SAMPLES / name).read_bytes(), "log"))
    assert trace.jobs[TIMES].values.tolist() == expected
    jobs = replayed(trace, NODES)
    ends = np.sum(expected, axis=1)
    if name.startswith("alibaba2018"):  # Each instance is a job.
        ends = np.repeat(ends, trace.jobs["pods"])
    np.testing.assert_array_equal(jobs["end_s"], np.where(np.isinf(ends), np.nan, ends))


@pytest.mark.long
def test_pai_tasks_are_the_pods_of_one_gang():
    trace = load_trace(SAMPLES / "pai_task_table.csv")
    pods = trace.workload()
    assert pods.requests[:4, [0, 3]].tolist() == [[6000, 1000], [6000, 1000], [4000, 0], [6000, 500]]
    assert pods.requests[0, 1] == 30_000 * 2**20
    assert pods.labels["task_name"].to_array().tolist()[:3] == ["worker", "worker", "ps"]
    assert trace.pool()[1].requests[0, [0, 3]].tolist() == [16_000, 2000]
    assert len(trace.select([False, True, True]).workload()) == 2


def test_training_steps_are_not_ignored_silently():
    with pytest.raises(InputError, match="a Gavel trace states training steps"):
        load_trace(SAMPLES / "gavel.trace")


@pytest.mark.long
def test_sacct_has_binary_units_and_time_limits():
    jobs = load_trace(SAMPLES / "sacct_with_pending.txt").jobs
    assert jobs[["job", "estimate_s", "memory_bytes"]].values.tolist() == [
        ["501", 86_400, 2**38],
        ["502", 1800, 2**36],
        ["503_1", 600, 4000 * 2**20],
    ]


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("headings", "cells", "expected"),
    [
        ("NNodes|NCPUS|ReqMem", "2|8|1000Mc", {"nodes": 2, "cpu_milli": 8000, "memory_bytes": 8000 * 2**20}),
        ("NNodes|AllocCPUS|ReqMem", "2K|4096|1.5Gn", {"nodes": 2048, "memory_bytes": 3 * 2**40}),
        ("AllocTRES", "cpu=4,gres/gpu:a100=2,gres/gpu:v100=1,gres/gpumem=9G,node=1", {"gpu_milli": 3000}),
        ("AllocTRES|ReqTRES", "cpu=4,gres/gpu=2,gres/gpu:a100=2|cpu=1,mem=1G", {"gpu_milli": 2000, "cpu_milli": 4000}),
        ("NNodes|ReqGRES", "2|gpu:v100:4", {"gpu_milli": 8000}),
        ("TimelimitRaw|Priority", "90|4294901757", {"estimate_s": 5400, "priority": 0}),
    ],
)
def test_sacct_fields(headings, cells, expected):
    text = f"JobID|Submit|Elapsed|{headings}|\n7|2024-03-01T08:00:00|05:00|{cells}|\n"
    job = load_trace(named(text)).jobs.iloc[0]
    assert job[["duration_s", *expected]].tolist() == [300, *expected.values()]


@pytest.mark.long
@pytest.mark.parametrize(
    ("heading", "job", "step"),
    [
        ("jobid|ncpus", "7|4", "7.batch|4"),
        ("User|NCPUS", "ann|4", "|4"),
        ("$ sacct -P --format=JobID,NCPUS,Submit,Elapsed\nJobID|NCPUS", "7|4", "7.0|4"),
    ],
)
def test_sacct_steps_are_dropped_from_edited_and_pasted_output(heading, job, step):
    times = "|2024-03-01T08:00:00|00:05:00\n"
    trace = load_trace(named(f"{heading}|Submit|Elapsed\n{job}{times}{step}{times}"))
    assert trace.jobs[["duration_s", "cpu_milli", "line"]].values.tolist() == [[300, 4000, 2 + heading.count("\n")]]


def test_sacct_warns_of_unidentified_steps_and_of_gpu_shares():
    card = str(load_trace(named("Submit|Elapsed|AllocTRES\n2024-03-01T08:00:00|05:00|cpu=1,gres/shard=2\n")).card)
    assert "job steps are read as jobs" in card
    assert "gres/mps) of 1 job are not modeled" in card


@pytest.mark.long
@pytest.mark.parametrize("gpu", ["gpu", "nvidia.com/gpu"])
def test_gpu_replay_shows_its_gpus_and_their_utilization(gpu, monkeypatch):
    monkeypatch.setattr("k8slab.experiments.jobs.report.embed_plot", lambda *_: {"alt": "", "src": ""})
    nodes = Cluster.from_frame({"node": ["a", "b"], "cpu": 128, "memory": "2Ti", gpu: 8})
    size = {"gpus": 16} if gpu == "gpu" else {"cluster": nodes}
    result = k8slab.replay(SAMPLES / "tiresias_jobs.csv", queues="fcfs", progress=False, **size)
    assert result.main_metrics[3:] == ["cpu_utilization"] * (gpu != "gpu") + [f"{gpu}_utilization"]
    assert result.table().iloc[0, -1] == "93.30"
    facts = re.sub("<[^>]*>", " ", result._report_html()).split()
    assert facts[facts.index("load") - 2 :][:2] == ["GPUs", "16"]
    assert ("cores" in facts) == (gpu != "gpu")


@pytest.mark.long
@pytest.mark.parametrize("initial", [0, 1])
def test_pods_are_sized_for_the_nodes_that_an_autoscaler_can_add(initial):
    machine = sim.InstanceType(name="g", resources={"cpu": 64, "memory": "1Ti", "nvidia.com/gpu": 4}, price_per_hour=1)
    scaler = sim.ClusterAutoscaler(groups=[sim.NodeGroup(name="g", instance_type=machine, initial=initial, max_size=4)])
    jobs = replayed(load_trace(SAMPLES / "tiresias_jobs.csv"), sim.cluster_of(scaler.groups), autoscalers=[scaler])
    assert jobs[["status", "pods"]].values.tolist() == [["completed", 4], ["completed", 2], ["completed", 1]]


@pytest.mark.long
def test_sacct_in_aligned_columns_keeps_empty_cells_and_drops_running_jobs():
    rows = [
        ("JobID", "User", "Submit", "Elapsed", "AllocCPUS", "State"),
        ("-" * 20,) * 6,
        ("8", "ann", "2024-03-01T08:00:00", "00:01:00", "4", "CANCELLED+"),
        ("8.batch", "", "2024-03-01T08:00:00", "00:01:00", "4", "COMPLETED"),
        ("9", "bob", "2024-03-01T08:01:00", "00:02:00", "4", "RUNNING"),
    ]
    trace = load_trace(named("".join(" ".join(cell.rjust(20) for cell in row) + " \n" for row in rows)))
    assert trace.jobs[["job", "tenant", "duration_s", "line"]].values.tolist() == [["8", "ann", 60, 3]]
    assert "1 job that had not ended (first in line 5)" in str(trace.card)


@pytest.mark.long
def test_google_task_runs_for_the_sum_of_its_attempts():
    events = [(0, 0, 0), (0, 0, 1), (600, 1, 0), (610, 1, 1), (620, 1, 8), (630, 1, 2), (630, 1, 0), (700, 1, 1)]
    events += [(705, 1, 4), (710, 2, 0), (720, 2, 5), (800, 3, 0), (800, 3, 1)]
    lines = [f"{time * 10**6},,77,{task},5,{kind},dXNlcg==,2,9,0.125,0.0625,0.001,0\n" for time, task, kind in events]
    lines.append(f"{2**63 - 1},,77,3,5,5,dXNlcg==,2,9,0.125,0.0625,0.001,0\n")
    content = gzip.compress("".join(lines).encode())
    trace = load_trace(named(content, "part-00000-of-00500.csv.gz"))
    expected = [["77/0", 0, np.inf], ["77/1", 600, 25], ["77/3", 800, np.inf]]
    assert trace.jobs[["job", *TIMES]].values.tolist() == expected
    assert trace.jobs.loc[0, ["cpu_milli", "memory_bytes", "priority"]].tolist() == [8000, 2**34, 9]
    assert [notice.count for notice in trace.card.dropped] == [1]
    assert load_trace(named(content), units={"cpu": "32"}).jobs["cpu_milli"][0] == 4000


def test_google_task_does_not_arrive_with_the_end_of_an_earlier_run():
    events = [(6900, 0, 1), (6960, 0, 4), (7000, 1, 4), (7300, 1, 0), (7302, 1, 1), (7402, 1, 4)]
    lines = [f"{time * 10**6},,77,{task},5,{kind},team,0,2,0.02,0.03,0.001,0\n" for time, task, kind in events]
    jobs = load_trace(named("".join(lines)), format="google-2011").jobs
    assert jobs[TIMES].values.tolist() == [[0, 60], [400, 100]]


def test_huawei_identifier_can_be_reused_and_a_deletion_needs_a_creation():
    trace = load_trace(named("vmid,cpu,memory,time,type\n9,1,1,0,1\n1,2,4,5,0\n1,2,4,8,1\n1,4,8,8,0\n1,4,8,20,1\n"))
    assert trace.jobs[["job", *TIMES, "cpu_milli"]].values.tolist() == [["1", 0, 3, 2000], ["1/2", 3, 12, 4000]]
    assert "1 deletion without an earlier creation" in str(trace.card)


@pytest.mark.long
def test_file_without_a_header_needs_a_known_shape_name_or_format():
    text = "M1,4,j_1,1,Done,1000,1100,100,0.39\n"
    with pytest.raises(InputError, match=r"no header row.*--format: shockwave, alibaba-pai, alibaba-2018"):
        load_trace(named(text))
    assert len(load_trace(named(text, "batch_task.csv"))) == len(load_trace(named(text), "alibaba-2018")) == 1
    assert len(load_trace(named('"M,1",4,j_1,1,Terminated,1000,1100,100,0.39,\n'))) == 1
    assert len(load_trace(named("a,b,c,d,e,f,g,h,i\n" + text), "alibaba-2018")) == 1
    with pytest.raises(InputError, match="expected the columns of Azure VMs"):
        load_trace(named(text), "azure-vm")


@pytest.mark.long
def test_trace_is_read_from_a_tar_archive(tmp_path):
    with tarfile.open(tmp_path / "tasks.tar.gz", "w:gz") as archive:
        archive.add(SAMPLES / "pai_task_table.csv", "pai_task_table.csv")
    assert len(load_trace(tmp_path / "tasks.tar.gz")) == 3


def test_philly_attempt_without_times_is_left_out():
    jobs = json.loads((SAMPLES / "philly_cluster_job_log.json").read_text())
    jobs[1]["attempts"][0]["start_time"] = "None"
    assert load_trace(named(json.dumps(jobs))).jobs["duration_s"].tolist() == [3600, 360, 300]
    jobs[2]["attempts"] = [{"detail": 3}]
    with pytest.raises(InputError, match="job 2: the job is"):
        load_trace(named(json.dumps(jobs)))


@pytest.mark.long
def test_mapping_overrides_one_field_of_a_published_format():
    jobs = load_trace(SAMPLES / "sacct_parsable.txt", columns={"tenant": "Account"}).jobs
    assert jobs["tenant"].tolist() == ["lab1", "lab2", "lab1"]


@pytest.mark.long
def test_other_columns_become_arrays_and_labels():
    trace = load_trace(SAMPLES / "tiresias_jobs.csv")
    pods = trace.select(trace.jobs["model_name"] != "alexnet").workload()
    assert pods.arrays["iterations"].tolist() == [9000, 9000, 1500]
    assert pods.labels["model_name"].to_array().tolist() == ["vgg16", "vgg16", "resnet50"]
    assert trace.pool(gpus=8)[1].arrays["interval"].tolist() == [600, 600, 0]
    frame = pd.read_csv(SAMPLES / "pollux_philly.csv", dtype={"cluster": str})
    assert load_trace(frame).workload().labels["cluster"][3] == "123e45"


def test_sacct_free_text_may_contain_the_separator():
    text = "JobID|Constraints|Submit|JobName|Elapsed|NCPUS\n1|a|b|2024-03-01T08:00:00|x|00:01:00|4\n"
    jobs = load_trace(named(text + '2||2024-03-01T08:00:00|y|"z"|3|00:02:00|8\n')).jobs
    assert jobs[["duration_s", "cpu_milli", "JobName"]].values.tolist() == [[60, 4000, "x"], [120, 8000, 'y|"z"|3']]
    with pytest.raises(InputError, match="line 3: the row has 7 cells"):
        load_trace(named(text + "2||2024-03-01T08:00:00|y|00:02:00|8|9\n"))


def test_sacct_cancelled_job_without_an_allocation_is_kept_only_if_it_ran():
    rows = "".join(f"{job}|2019-07-31T22:29:13|00:0{job}:00|2||CANCELLED by 7\n" for job in (0, 1))
    jobs = load_trace(named("JobID|Submit|Elapsed|NCPUS|AllocTRES|State\n" + rows)).jobs
    assert jobs[["job", "duration_s", "cpu_milli"]].values.tolist() == [["1", 60, 2000]]
