"""The table of jobs in Slurm's accounting database."""

import io

import pandas as pd
import pytest

from k8slab.datasets import load_trace
from k8slab.errors import InputError

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
JOB = {"time_submit": 1_600_000_000, "time_start": 1_600_000_100, "time_end": 1_600_000_200, "cpus_req": 1}
START = JOB["time_start"]
MIB = 2**20


def load(*changes):
    jobs = [{"id_job": number, **JOB, **change} for number, change in enumerate(changes)]
    return load_trace(io.StringIO(pd.DataFrame(jobs, dtype=object).to_csv(index=False, na_rep="NULL")))


def notices(trace):
    return "\n".join(notice.message for notice in trace.card.notices)


def test_only_jobs_that_ran_to_an_end_are_kept():
    ran = {"deleted": 0, "nodes_alloc": 1, "tres_alloc": "1=1", "time_suspended": 0}
    changes = [
        {},
        {"deleted": 1},
        {"time_start": 0},
        {"time_end": 0},
        {"time_end": START},
        {"time_end": START, "nodes_alloc": 0},
        {"time_end": START, "tres_alloc": "1=0"},
        {"nodes_alloc": 0, "time_suspended": 30},
        {"time_suspended": 130},
    ]
    jobs = load(*(ran | change for change in changes)).jobs
    assert jobs[["job", "duration_s"]].to_numpy().tolist() == [["0", 100], ["4", 0], ["7", 70], ["8", 0]]


def test_instant_job_is_kept_if_the_table_has_no_allocations():
    assert load({}, {"time_end": START}).jobs["duration_s"].tolist() == [100, 0]


def test_time_limit_is_in_minutes_unless_it_is_unset():
    assert load({"timelimit": 5}, {"timelimit": 2**32 - 2}).jobs["estimate_s"].fillna(-1).tolist() == [300, -1]


def test_allocation_takes_precedence_over_the_request():
    jobs = load(
        {"tres_alloc": "1=12,2=300,4=3,", "nodes_alloc": 2, "cpus_alloc": 4, "mem_req": 7},
        {"nodes_alloc": 2, "cpus_alloc": 4, "mem_req": 7},
        {"nodes_alloc": 2, "cpus_alloc": 6, "mem_req": 2**63 + 5},
        {"nodes_alloc": 2, "cpus_alloc": 6, "mem_req": 2**31 + 5},
        {"nodes_alloc": 0, "cpus_alloc": 0, "mem_req": 7},
    ).jobs
    assert jobs["nodes"].tolist() == [3, 2, 2, 2, 1]
    assert jobs["cpu_milli"].tolist() == [12_000, 4000, 6000, 6000, 1000]
    assert (jobs["memory_bytes"] / MIB).tolist() == [300, 2 * 7, 6 * 5, 6 * 5, 7]


def test_unset_memory_is_unknown():
    jobs = load({"mem_req": 2**31 - 3}, {"mem_req": 2**31 - 2}, {"mem_req": 2**32 - 2}).jobs
    assert jobs["memory_bytes"].isna().tolist() == [False, True, True]


def test_named_gpus_take_precedence_over_the_usual_resources():
    trace = load({"gres_alloc": "gpu:2", "tres_alloc": "1=1,1001=4"}, {"tres_alloc": "1=1,1001=4"})
    assert trace.jobs["gpu_milli"].fillna(0).tolist() == [2000, 0]
    assert "TRES" not in notices(trace)


def test_resources_of_the_site_are_gpus_or_are_reported():
    resources = ["1001=2,1002=3", "1002=3", "1000=1,1003=1", "1003=0"]
    trace = load(*({"gres_alloc": "gpu:0", "tres_alloc": f"1=1,{text}"} for text in resources))
    assert trace.jobs["gpu_milli"].fillna(0).tolist() == [2000, 3000, 0, 0]
    assert "as the GPUs of 2 jobs" in notices(trace)
    assert "own TRES 1003 of 1 job " in notices(trace)


def test_invalid_cell_is_named():
    with pytest.raises(InputError, match=r"line 3.*one.*resources such as"):
        load({"tres_alloc": "1=1"}, {"tres_alloc": "1=one"})
