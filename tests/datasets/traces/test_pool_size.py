"""The default size of a pool is the most that the jobs of the file used at once."""

import io
import json
import pickle

import pandas as pd
import pytest

import k8slab
from k8slab.datasets import load_trace
from k8slab.errors import InputError

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")

# Three jobs of size 2, all submitted at 100, as (name, start, end). Two overlap, and the third starts as one ends.
RUNS = [(1, 100, 200), (2, 150, 300), (3, 200, 400)]


def date(seconds):
    return f"{pd.Timestamp('2024-05-01') + pd.Timedelta(seconds=seconds)}"


def table(header, row):
    return "\n".join([header, *(row(*run) for run in RUNS)]) + "\n"


def philly(*attempts_by_job):
    def attempt(start, end):
        return {"start_time": date(start), "end_time": date(end), "detail": [{"gpus": ["gpu0", "gpu1"]}]}

    return json.dumps(
        [
            {"jobid": f"j{job}", "vc": "a", "submitted_time": date(100), "attempts": [attempt(*run) for run in runs]}
            for job, runs in enumerate(attempts_by_job)
        ]
    )


def google(*attempts_by_job):
    def event(job, at_s, kind):
        return f"{at_s * 10**6},,{job},0,1,{kind},u,0,0,0.03125,0.01,0,0\n"

    return "".join(
        event(job, 100, 0) + "".join(event(job, start, 1) + event(job, end, 4) for start, end in runs)
        for job, runs in enumerate(attempts_by_job)
    )


PROCESSORS = {
    "ends": table("job,submit,start,end,cpu", lambda j, s, e: f"{j},100,{s},{e},2"),
    "durations": table("job,submit,start,duration,cpu", lambda j, s, e: f"{j},{date(100)},{date(s)},{e - s},2"),
    "only starts": table("job,start,duration,cpu", lambda j, s, e: f"{j},{s},{e - s},2"),
    "milliseconds": table("job,submit_ms,start_ms,duration,cpu", lambda j, s, e: f"{j},100000,{s}000,{e - s},2"),
    "swf": table("; Version: 2", lambda j, s, e: f"{j} 100 {s - 100} {e - s} 2" + " -1" * 13),
    "sacct": table(
        "JobID|Submit|Start|Elapsed|AllocCPUS",
        lambda j, s, e: f"{j}|{date(100)}|{date(s)}|00:0{(e - s) // 60}:{(e - s) % 60}|2",
    ),
    "slurm-db": table("id_job,time_submit,time_start,time_end,cpus_req", lambda j, s, e: f"{j},100,{s},{e},2"),
    "evalys": table(
        "job_id,submission_time,starting_time,execution_time,requested_number_of_resources",
        lambda j, s, e: f"{j},100,{s},{e - s},2",
    ),
    "helios": table(
        "job_id,vc,gpu_num,cpu_num,node_num,submit_time,start_time,duration",
        lambda j, s, e: f"{j},a,0,2,1,{date(100)},{date(s)},{e - s}",
    ),
    "alibaba-pai": table(
        "job_name,task_name,inst_num,status,start_time,end_time,plan_cpu,plan_mem,plan_gpu",
        lambda j, s, e: f"j{j},ps,1,Terminated,{s},{e},100,1,0\nj{j},worker,2,Terminated,{s},{e},50,1,0",
    ),
    "alibaba-2018": table(
        "task_name,instance_num,job_name,status,start_time,end_time,plan_cpu",
        lambda j, s, e: f"M1,2,j{j},Terminated,{s},{e},100",
    ),
    "alibaba-dlrm": table(
        "instance_sn,app_name,cpu_request,max_instance_per_node,creation_time,scheduled_time,deletion_time",
        lambda j, s, e: f"{j},a,2,-1,100,{s},{e}",
    ),
    "azure-vm": table(
        "vmid,subscriptionid,vmcreated,vmdeleted,vmcorecount,vmmemory", lambda j, s, e: f"{j},a,{s},{e},2,4"
    ),
    "huawei": table("vmid,cpu,memory,time,type", lambda j, s, e: f"{j},2,4,{s},0\n{j},2,4,{e},1"),
    "opendc-vm": table(
        "id,start_time,stop_time,cpu_count,cpu_capacity,mem_capacity", lambda j, s, e: f"{j},{s}000,{e}000,2,1,9999999"
    ),
    "wta": table(
        "id,workflow_id,ts_submit,wait_time,runtime,resource_amount_requested",
        lambda j, s, e: f"{j},1,100000,{(s - 100) * 1000},{e - s}000,2",
    ),
    "google-2011": google(*([run[1:]] for run in RUNS)),
    "pods": table("pod,arrival_s,start_time,duration_s,cpu,memory", lambda j, s, e: f"p{j},100,{s},{e - s},2,1Gi"),
    "saved pods": table(
        "pod,arrival_s,started_ns,duration_s,cpu,memory", lambda j, s, e: f"p{j},100,{s * 10**9},{e - s},2,1Gi"
    ),
    "openb": table(
        "name,pod_phase,cpu_milli,memory_mib,num_gpu,gpu_milli,creation_time,scheduled_time,deletion_time",
        lambda j, s, e: f"p{j},Running,2000,1024,0,0,100,{s},{e}\nnever{j},Pending,2000,1024,0,0,100,,400",
    ),
}


def load(text, **options):
    return load_trace(io.StringIO(text), **options)


def size(trace, **given):
    return trace.pool(**given)[0].source.removeprefix("one pool of ")


@pytest.mark.parametrize("name", PROCESSORS)
def test_each_format_with_starts_gives_its_peak(name):
    assert size(load(PROCESSORS[name])) == "4 processors"


@pytest.mark.parametrize(("log", "unit"), [(philly, "GPUs"), (google, "processors")])
def test_a_job_holds_nothing_between_its_attempts(log, unit):
    restarted = [(100, 200), (500, 600)]
    assert size(load(log(restarted, [(200, 500)]))) == f"2 {unit}"
    assert size(load(log(restarted, [(550, 700)]))) == f"4 {unit}"


def test_a_table_of_pods_counts_the_gpus_of_any_vendor():
    pods = {"pod": ["a", "b"], "submit": 0, "start": 0, "duration": 9, "cpu": 1, "memory": "1Gi", "nvidia.com/gpu": 2}
    assert size(load_trace(pd.DataFrame(pods))) == "2 processors and 4 GPUs"


def test_jobs_that_did_not_wait_do_not_wait_in_the_replay_unless_the_size_is_stated():
    trace = load_trace(pd.DataFrame({"submit": [0] * 4, "start": 0, "end": 100, "cpu": 4}))

    def jct_s(**given):
        return k8slab.replay(trace, queues=["fcfs"], progress=False, **given).runs["fcfs"].metrics["jct_mean"][0]

    assert (jct_s(), jct_s(processors=4)) == (100, 250)


def test_a_serial_machine_stays_serial_with_inexact_unix_times():
    start_s = [1_700_000_000 + 0.1 * job for job in range(50)]
    assert size(load_trace(pd.DataFrame({"submit": start_s[0], "start": start_s, "duration": 0.1, "cpu": 3}))) == (
        "3 processors"
    )


def test_parts_of_a_trace_keep_the_pool_of_the_file_and_the_starts_stay_a_column():
    trace = load(PROCESSORS["durations"])
    assert size(trace.select([True, False, False])) == "4 processors"
    assert trace.jobs["start"].tolist() == [date(start) for _, start, _ in RUNS]


@pytest.mark.parametrize(
    ("text", "option"),
    [
        ("job,submit,duration,cpu\na,0,10,2\nb,0,10,2", "processors"),
        ("job,submit,end,cpu\na,0,10,2\nb,0,10,2", "processors"),
        ("job,submit,start,duration,cpu\na,5,5,10,2\nb,5,,10,2\nc,5,-1,10,2", "processors"),
        ("job,submit,start,duration,cpu\na,5,soon,10,2", "processors"),
        ("pod,arrival_s,duration_s,cpu,memory\na,0,10,2,1Gi", "processors"),
        ("1 0 -1 10 2" + " -1" * 13, "processors"),
        ("job,submit,duration,gpus\na,0,10,2", "gpus"),
    ],
)
def test_without_starts_the_error_asks_for_a_size_that_works(text, option):
    trace = load(text)
    with pytest.raises(InputError, match=f"nor when its jobs started. Set the size with --{option} N"):
        trace.pool()
    assert size(trace, **{option: 7}).lower() == f"7 {option}"


def test_a_pickle_without_the_peak_opens_and_says_what_it_needs():
    earlier = load(PROCESSORS["ends"])
    del vars(earlier)["_peak"]
    trace = pickle.loads(pickle.dumps(earlier))
    with pytest.raises(InputError, match=r"Load the file again\. Set the size with --processors N"):
        trace.window(0, 100).pool()
    assert size(trace, processors=2) == "2 processors"


def test_a_rerun_that_differs_names_the_default_pool(tmp_path):
    (tmp_path / "log.csv").write_text(PROCESSORS["ends"])
    suite = tmp_path / "suite.toml"
    suite.write_text('[inputs.log]\ntrace = "log.csv"\n')
    manifest = k8slab.replay(suite=suite, queues=["fcfs", "sjf"], progress=False).manifest()
    with pytest.warns(RuntimeWarning, match="the default pool was as large as the largest job"):
        k8slab.rerun({**manifest, "result": "another"}, suite=suite, progress=False)
