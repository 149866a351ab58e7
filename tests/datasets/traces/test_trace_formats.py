"""The published trace formats, on small files in each schema and on the real samples."""

import gzip
import json
import warnings

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab.datasets import Cluster, Workload, load_trace, swf
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.cluster.job_columns import ESTIMATE_S, GANG
from k8slab.errors import InputError, InputWarning
from tests.support.paths import SHARED

TRACES = SHARED / "data" / "traces"
DLRM = (
    "instance_sn,role,app_name,cpu_request,gpu_request,rdma_request,memory_request,max_instance_per_node,"
    "creation_time,scheduled_time,deletion_time\n"
)


def swf_line(job, submit, run, processors, estimate=-1, requested=-1):
    return f"{job} {submit} -1 {run} {processors} -1 -1 {requested} {estimate} -1 1 7 -1 -1 -1 -1 -1 -1\n"


@pytest.fixture
def load(tmp_path):
    """Load text from a file whose name does not give away its format, and check that notices are warnings."""

    def read(text):
        (tmp_path / "log.txt").write_text(text)
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always")
            trace = load_trace(tmp_path / "log.txt")
        assert [str(warning.message) for warning in caught] == [notice.message for notice in trace.card.notices]
        return trace

    return read


def test_swf_keeps_zero_run_times_fractions_and_estimates_and_sorts_stably(load):
    header = "; MaxNodes: 4\n; MaxProcs: 64\n; Acknowledge: A. Donor\n"
    trace = load(header + swf_line(3, 12.5, 0, 1) + swf_line(1, 10, 0.25, 20, 90) + swf_line(2, 12.5, 7, 2))
    assert trace.jobs[["job", "submit_s", "duration_s", "line"]].values.tolist() == [
        ["1", 0, 0.25, 5],
        ["3", 2.5, 0, 4],
        ["2", 2.5, 7, 6],
    ]
    assert (trace.processors, trace.origin_s, trace.card.notices) == (64, 10, ())
    assert "A. Donor" in trace.card.citation
    pods = trace.workload()
    assert pods.duration_ns.tolist() == [250_000_000, 250_000_000, 0, 7 * 10**9]
    assert str(pods.notices[0]) == "log.txt: assumed 1 GiB of memory per core for 3 jobs"
    assert pods.labels[GANG].to_array().tolist() == ["1", "1", None, None]
    np.testing.assert_array_equal(pods.arrays[ESTIMATE_S], [90, 90, np.nan, np.nan])


def test_pool_has_max_procs_cores_and_one_pod_per_job(load):
    cluster, workload = load("; MaxProcs: 64\n" + swf_line(1, 0, 5, 40) + swf_line(2, 0, 5, 1)).pool()
    assert cluster.allocatable[0].tolist() == [64_000]
    assert workload.requests.tolist() == [[40_000, 0, 1], [1000, 0, 1]]


def test_swf_reports_dropped_and_imputed_rows(load):
    trace = load(swf_line(1, 0, -1, 4) + swf_line(2, 1, 5, -1, requested=8) + swf_line(2, 2, 5, 1))
    assert trace.jobs[["job", "pods", "imputed"]].values.tolist() == [["2", 8, True], ["2/2", 1, True]]
    assert [(notice.count, "line 1" in notice.message) for notice in trace.card.dropped] == [(1, True)]
    assert [notice.count for notice in trace.card.imputed] == [1, 1]


def test_cleaning_gives_positive_run_times_within_the_estimates(load):
    trace = load(swf_line(1, 0, 0, 1) + swf_line(2, 1, 50, 1, 30) + swf_line(3, 2, 9, 1)).cleaned()
    assert trace.jobs[["job", "duration_s", "estimate_s"]].values.tolist() == [["2", 30, 30], ["3", 9, 9]]
    assert len(trace.card.dropped) == 1
    assert len(trace.card.imputed) == 2


@pytest.mark.parametrize(
    ("line", "message"),
    [
        (swf_line(2, -5, 1, 1), "the submit time is -5"),
        (swf_line(2, -1, 1, 1), "the submit time is -1"),
        (swf_line(2, 5, -7, 1), "the run time is -7"),
        (swf_line(2, 5, 7, 1, -2), "the requested time is -2"),
        (swf_line(2, 5, 7, 1.5), "the number of processors is 1.5"),
        (swf_line(2, "nan", 7, 1), ".*non-numeric"),
        (swf_line(2, 10**12, 7, 1), ".*too large"),
        ("2 5 7\n", "3 fields"),
    ],
)
def test_invalid_swf_line_is_located(load, line, message):
    with pytest.raises(InputError, match=f"log.txt, line 3: {message}"):
        load("; header\n" + swf_line(1, 0, 1, 1) + line)


@pytest.mark.long
def test_dlrm_imputes_times_outside_the_window(load):
    trace = load(DLRM + "a,HN,x,12,1,25,1.5,-1,,,40\nb,CN,y,2,0,1,8,-1,10,15,\nc,CN,y,2,0,1,8,-1,20,25,30\n")
    assert trace.jobs[["submit_s", "duration_s", "imputed"]].values.tolist() == [
        [0, 40, True],
        [10, np.inf, True],
        [20, 5, False],
    ]
    pods = trace.workload()
    assert pods.requests[0].tolist() == [12_000, 3 * 2**29, 1, 1000]
    assert pods.duration_ns[1] == NEVER
    assert "NSDI 2025" in pods.source
    assert "rdma_request" in str(trace.card)
    with pytest.raises(InputError, match="line 2: creation_time is -3"):
        load(DLRM + "a,HN,x,12,1,25,1.5,-1,-3,,40\n")
    with pytest.raises(InputError, match="line 2: the row has 7 cells"):
        load(DLRM + "a,HN,x,12,1,25,1.5\n")


def test_dlrm_density_limit_holds_per_app_and_node(load):
    rows = [f"{app}{i},CN,{app},1,0,1,1,{limit},0,0,9\n" for app, limit in (("x", 2), ("y", 1)) for i in range(5)]
    nodes = Cluster.from_frame({"node": ["a", "b"], "cpu": 64, "memory": "64Gi"})
    placement = k8slab.schedule(nodes, load(DLRM + "".join(rows)).workload(), "first-fit")
    assert placement.placed == 2 * 2 + 2 * 1


def test_spot_jobs_are_gangs_with_priorities(load):
    header = "job_name,organization,gpu_model,cpu_request,gpu_request,worker_num,submit_time,duration,job_type\n"
    pods = load(header + "7,13,A10,20,0.5,1,0,60,HP\n8,57,H800,15,1,2,5,30,Spot\n").workload()
    assert pods.priority.tolist() == [1, 0, 0]
    assert pods.requests[:, 3].tolist() == [500, 1000, 1000]
    assert pods.labels[GANG].to_array().tolist() == [None, "8", "8"]
    assert pods.labels["gpu-spec"].to_array().tolist() == ["A10", "H800", "H800"]


def test_spot_nodes_load_as_a_cluster_with_imputed_memory(tmp_path):
    (tmp_path / "nodes.csv").write_text("gpu_model,gpu_capacity_num,cpu_num,node_name\nA10,4,2,0\n")
    with pytest.warns(InputWarning, match="assumed 8 GiB of memory per core for 1 node"):
        cluster = Cluster.load(tmp_path / "nodes.csv")
    assert cluster.allocatable[:, 0].tolist() == [2000, 16 * 2**30, 110, 4000]
    assert cluster.labels["gpu-model"][0] == "A10"
    assert "ASPLOS 2026" in cluster.source
    with pytest.raises(InputError, match="lists nodes, not jobs"):
        load_trace(tmp_path / "nodes.csv")


@pytest.mark.parametrize("as_dates", [False, True])
def test_opendc_times_are_milliseconds_or_dates(tmp_path, as_dates):
    pytest.importorskip("pyarrow")
    submitted = pd.Series([1664575201100, 1664575200000])
    tasks = {"id": [4, 5], "duration": [1500, 0], "cpu_count": 16, "mem_capacity": 100_000}
    tasks["submission_time"] = pd.to_datetime(submitted, unit="ms") if as_dates else submitted
    pd.DataFrame(tasks).to_parquet(tmp_path / "tasks.parquet")
    jobs = load_trace(tmp_path / "tasks.parquet").jobs
    assert jobs[["job", "submit_s", "duration_s", "memory_bytes"]].values.tolist() == [
        ["5", 0, 0, 1e8],
        ["4", 1.1, 1.5, 1e8],
    ]


def batsim(*jobs):
    profiles = {
        "wait": {"type": "delay", "delay": 10.5},
        "thrice": {"type": "composed", "repeat": 3, "seq": ["wait"]},
        "compute": {"type": "parallel_homogeneous", "cpu": 1e9, "com": 0},
        "loop": {"type": "composed", "seq": ["loop"]},
    }
    lines = ",\n".join(json.dumps({"id": at, "subtime": at, "res": 2, **job}) for at, job in enumerate(jobs))
    return f'{{"nb_res": 4, "profiles": {json.dumps(profiles)}, "jobs": [\n{lines}]}}'


def test_batsim_run_times_come_from_profiles_and_are_bounded_by_the_walltime(load):
    jobs = [{"profile": "wait", "walltime": 99}, {"profile": "thrice"}, {"profile": "thrice", "walltime": 20}]
    trace = load(batsim(*jobs, {"profile": "compute", "walltime": 7}, {"profile": "compute", "walltime": -1}))
    assert trace.jobs["duration_s"].tolist() == [10.5, 31.5, 20, 7]
    assert trace.jobs["imputed"].tolist() == [False, False, True, True]
    assert (trace.processors, trace.card.rows, trace.card.dropped[0].count) == (4, 5, 1)


@pytest.mark.parametrize(
    ("job", "message"),
    [
        ({"profile": "wait", "subtime": -1}, "subtime is -1"),
        ({"profile": "wait", "res": "two"}, "res is 'two'"),
        ({"profile": "other"}, "the profile 'other' is not among"),
        ({"profile": "loop"}, "the profile 'loop' contains itself"),
    ],
)
def test_invalid_batsim_job_is_located(load, job, message):
    with pytest.raises(InputError, match=f"log.txt, line 3: {message}"):
        load(batsim({"profile": "wait"}, job))


@pytest.mark.long
def test_job_columns_survive_saving(tmp_path):
    (tmp_path / "log.gz").write_bytes(gzip.compress((swf_line(1, 0, 5, 40, 9.5) + swf_line(2, 3, 0, 1)).encode()))
    pods = swf(tmp_path / "log.gz")
    pods.save(tmp_path / "pods.csv")
    assert Workload.load(tmp_path / "pods.csv").content_hash() == pods.content_hash()
    assert load_trace(tmp_path / "pods.csv").workload().content_hash() == pods.content_hash()


@pytest.mark.long
@pytest.mark.skipif(not TRACES.is_dir(), reason="the published traces are not part of the project")
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
def test_published_samples_are_recognized():
    nasa = load_trace(TRACES / "nasa.swf.zip")
    assert (len(nasa), len(nasa.cleaned()), nasa.processors) == (18_239, 18_066, 128)
    assert (nasa.jobs["duration_s"] == 0).sum() == 173
    gaia = load_trace(TRACES / "UniLu-Gaia-2014-2.swf.gz")
    assert (len(gaia.cleaned()), gaia.processors) == (51_859, 2004)
    dlrm = load_trace(TRACES / "dlrm2025.csv")
    assert (len(dlrm), [notice.count for notice in dlrm.card.imputed]) == (23_871, [7280, 8878])
    assert len(load_trace(TRACES / "opendc_surf_month_tasks.parquet")) == 68_648
    assert len(load_trace(TRACES / "batsim_paper_workload_seed1.json")) == 800
    assert len(Cluster.load(TRACES / "spot2026_nodes.csv")) == 4278
