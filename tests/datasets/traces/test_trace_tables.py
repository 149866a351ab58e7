"""Users' own tables: the column mapping for traces, and the job columns of a workload."""

import io

import numpy as np
import pandas as pd
import pytest

from k8slab.datasets import ZONE, Workload, load_trace
from k8slab.domain.cluster.job_columns import ESTIMATE_S, GANG, JOB, MIN_COUNT, TENANT, TOPOLOGY_KEY
from k8slab.errors import InputError, InputWarning

GANGS = """job,count,cpu,memory,gang,min_count,topology_key,tenant,submit_s,duration_s,estimate_s
solo,1,500m,1Gi,no,,,b,12.5,0,
train,3,2,1Gi,yes,2,zone,a,10,1m,90
"""


def named(text):
    stream = io.StringIO(text)
    stream.name = "t.csv"
    return stream


@pytest.mark.parametrize(
    "text",
    [
        "job,submit,duration,cpu,memory\n007,10,90,1.5,2Gi\nb,70.5,30,4,512Mi",
        "Job ID;Submit time (ms);Runtime (min);CPUs;Memory (GiB)\n007;10000;1,5;1,5;2\nb;70500;0,5;4;0,5",
        "Report\n\nid\tsubmit\telapsed\tcpu_milli\tmem_mib\nb\t70.5\t00:00:30\t4000\t512\n007\t10\t1m30s\t1500\t2048",
        "name,submit_time,start_time,end_time,cores,memory\n"
        "007,2024-01-31 23:59:00,2024-02-01 00:00:00,2024-02-01 00:01:30,1500m,2 GiB\n"
        "b,2024-02-01T01:00:00.5+01:00,2024-02-01 00:05:00,2024-02-01 00:05:30,4,536870912",
    ],
)
@pytest.mark.filterwarnings("ignore:.*title row")
def test_usual_headings_and_units_need_no_mapping(text):
    jobs = load_trace(named(text)).jobs
    assert jobs[["job", "submit_s", "duration_s", "cpu_milli", "memory_bytes"]].values.tolist() == [
        ["007", 0, 90, 1500, 2**31],
        ["b", 60.5, 30, 4000, 2**29],
    ]


def test_mapping_names_columns_and_units_and_reports_the_rest():
    frame = pd.DataFrame({"t0": [0, 2e6, 3e6], "len": [1, 2, None], "plan_cpu": 250, "n": 2, "color": "red"})
    columns = {"submit": "t0", "duration": "len", "cpu": "plan_cpu", "pods": "n"}
    with pytest.warns(InputWarning) as caught:
        trace = load_trace(frame, columns=columns, units={"submit": "us", "duration": "h", "cpu": "percent"})
    assert trace.jobs[["submit_s", "duration_s", "cpu_milli", "pods"]].values.tolist() == [
        [0, 3600, 2500, 2],
        [2, 7200, 2500, 2],
    ]
    assert "skipped 1 job without a run time (first in row 2)" in str(caught[0].message)
    assert "skipped 1 column: color" in str(caught[1].message)


def test_processors_are_split_into_pods_and_share_the_memory():
    pods = load_trace(named("submit,runtime,procs,memory\n0,5,20,20Gi")).workload(cores_per_pod=8)
    assert pods.requests[:, :2].tolist() == [[8000, 2**33], [8000, 2**33], [4000, 2**32]]


@pytest.mark.parametrize(
    ("text", "options", "message"),
    [
        ("submit,duration\n0,1\n-4,1", {}, "t.csv, line 3: submit is -4"),
        ("submit,duration\n0,1\n4,soon", {}, "t.csv, line 3: duration is 'soon'"),
        ("submit,duration\n0,1\n,1", {}, "t.csv, line 3: submit is missing"),
        ("submit,duration\n0,1\n4,1,9", {}, "t.csv, line 3: the row has 3 cells"),
        ("job,submit,duration\na,0,1\ndisk full", {}, "t.csv, line 3: the row has 1 cell"),
        (
            "submit,duration\n1700000000000,1",
            {},
            "line 2: .*too large for seconds.*units={'submit': 'ms', 'duration': 'ms'}",
        ),
        ("submit,start,end\n0,5,4", {}, "line 2: end is '4'"),
        ("submit,duration,cpu\n0,1,-2", {}, "line 2: cpu is -2"),
        ("submit,duration,memory\n0,1,16", {}, "line 2: memory is 16, which is less than 4Mi. Pass units"),
        ("submit,duration,pods,min_count\n0,1,2,3", {}, "line 2: min_count is 3"),
        ("submit,duration,runtime\n0,1,1", {}, "both 'duration' and 'runtime'"),
        ("t0,duration\n0,1", {}, "no column of submit times.*Found: t0, duration.*--column submit=HEADING"),
        ("t0,duration\n0,1", {"columns": {"submit": "t1"}}, "unknown column 't1'; did you mean 't0'"),
        ("t0,duration\n0,1", {"columns": {"sumbit": "t0"}}, "did you mean 'submit'"),
        ("submit,duration\n0,1", {"units": {"submit": "GiB"}}, "unknown unit of submit"),
        ("submit,duration\n0,1", {"format": "swf", "units": {"submit": "s"}}, "fixed columns"),
        ("submit,duration\n", {}, "no rows"),
    ],
)
def test_invalid_table_is_rejected_with_its_cause(text, options, message):
    with pytest.raises(InputError, match=message):
        load_trace(named(text), **options)


def test_workload_table_has_job_columns():
    pods = Workload.load(named(GANGS))
    assert pods.labels[GANG].to_array().tolist() == [None, "train", "train", "train"]
    assert (pods.labels[TOPOLOGY_KEY][1], pods.labels[TENANT][0]) == (ZONE, "b")
    np.testing.assert_array_equal(pods.arrays[MIN_COUNT], [np.nan, 2, 2, 2])
    np.testing.assert_array_equal(pods.arrays[ESTIMATE_S], [np.nan, 90, 90, 90])
    assert (pods.arrival_ns[0], pods.duration_ns[1]) == (12_500_000_000, 60 * 10**9)


def test_job_column_is_a_label_if_the_pods_have_names():
    pods = Workload.from_frame({"pod": ["a", "b"], "job": 7, "gang": "g", "cpu": 1, "memory": "1Gi"})
    assert (list(pods.names), pods.labels[JOB][0], pods.labels[GANG][1]) == (["a", "b"], "7", "g")


def test_gang_settings_without_a_gang_are_rejected():
    with pytest.raises(InputError, match="min_count is '2'; expected a gang column"):
        Workload.from_frame({"pod": ["a"], "min_count": 2, "cpu": 1, "memory": "1Gi"})


def test_workload_table_is_a_trace_with_one_job_per_gang():
    trace = load_trace(named(GANGS))
    assert trace.jobs[["job", "submit_s", "pods", "tenant"]].values.tolist() == [
        ["train", 0, 3, "a"],
        ["solo", 2.5, 1, "b"],
    ]
    assert list(trace.workload().names) == ["train-0", "train-1", "train-2", "solo"]
    assert list(trace.cleaned().workload().names) == ["train-0", "train-1", "train-2"]


@pytest.mark.parametrize("memory", ["", ",1Gi"])
def test_count_is_the_number_of_pods_of_a_job(memory):
    text = f"job,submit,duration,count,cpu{memory and ',memory'}\na,0,60,8,4{memory}\nb,1,60,2,2{memory}"
    assert load_trace(named(text)).jobs[["job", "pods"]].values.tolist() == [["a", 8], ["b", 2]]


@pytest.mark.parametrize(
    "text", ["submit,duration,cpu\n-4,1,1\n3,1,1", "1 -4 0 1 1" + " -1" * 13 + "\n2 3 0 1 1" + " -1" * 13]
)
def test_rows_from_before_the_start_are_dropped_on_request(text):
    with pytest.raises(InputError, match=r"is -4.*--drop-negative-times"):
        load_trace(named(text))
    with pytest.warns(InputWarning, match="skipped 1 row from before the start"):
        assert load_trace(named(text), drop_negative_times=True).origin_s == 3


@pytest.mark.long
def test_ambiguous_dates_are_settled_by_one_unit():
    text = "submit,start,end,cpu\n01/02/2026,01/02/2026,02/02/2026,1"
    with pytest.raises(InputError, match=r"line 2: submit '01/02/2026' is ambiguous.*--unit submit=dmy"):
        load_trace(named(text))
    assert load_trace(named(text), units={"submit": "dmy"}).jobs["duration_s"].tolist() == [86_400]


def test_duration_that_includes_the_wait_is_replaced():
    with pytest.warns(InputWarning) as caught:
        assert load_trace(named("submit,start,end,duration,cpu\n0,50,60,60,1")).jobs["duration_s"].tolist() == [10]
    assert "duration includes the wait" in str(caught[0].message)


def test_table_of_pods_reads_dates_and_timedeltas():
    times = {"submit_s": ["3/14/2026 8:00 AM", "3/14/2026 1:00 PM"], "duration_s": ["0 days 01:00:00", "1 day"]}
    pods = Workload.from_frame({"pod": ["a", "b"], "cpu": 1, "memory": "1Gi", **times})
    assert [(pods.arrival_ns // 10**9).tolist(), (pods.duration_ns // 10**9).tolist()] == [[0, 18_000], [3600, 86_400]]


@pytest.mark.long
@pytest.mark.parametrize("blank", ["", " "])
def test_blank_texts_of_a_frame_are_missing_values(blank):
    jobs = pd.DataFrame({"job": ["a", "b"], "submit": 0, "duration": 10, "pods": 2, "gpu": 1})
    texts = {"topology_key": "zone", "gpu_model": "A100", "tenant": "x", "preferred_topology": "zone"}
    blanks, missing = (
        load_trace(jobs.assign(**{name: [text, empty] for name, text in texts.items()})).workload()
        for empty in (blank, None)
    )
    assert blanks.labels[TOPOLOGY_KEY].to_array().tolist() == [ZONE] * 2 + [None] * 2
    pd.testing.assert_frame_equal(blanks.to_frame(), missing.to_frame())
