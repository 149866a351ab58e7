"""A job enters the queue when it is submitted and all its parents have completed."""

import io

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab import Cluster, Simulation, Workload
from k8slab import simulation as sim
from k8slab.datasets import load_trace
from k8slab.errors import InputError, InputWarning

DIAMOND = 'job,submit,duration,cpu,depends_on\na,0,10,1,\nb,0,5,1,a\nc,0,20,1,a\nd,0,1,1,"b, c"\ne,100,1,1,a\n'
STARTS = {"a": 0, "b": 10, "c": 10, "d": 30, "e": 100}


def trace_of(text):
    return load_trace(io.StringIO(text))


def run_jobs(cluster, pods, **settings):
    return Simulation(cluster, pods, **settings).run("completion", progress=False).frames.jobs.set_index("job")


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:All 5 jobs have the same tenant")
@pytest.mark.parametrize("queue", ["kubernetes", "fcfs", "easy", "drf"])
def test_job_starts_after_its_last_parent(queue):
    jobs = run_jobs(*trace_of(DIAMOND).pool(8), queue=queue)
    assert jobs["start_s"].to_dict() == jobs["eligible_s"].to_dict() == STARTS
    assert jobs.loc["d", ["submit_s", "jct_s"]].tolist() == [0, 31]


@pytest.mark.long
@pytest.mark.parametrize("cell", ["b;c", "b c", "b|c", "\"['b', 'c']\"", "c;b;c"])
def test_parents_may_be_listed_in_several_ways(cell):
    assert run_jobs(*trace_of(DIAMOND.replace('"b, c"', cell)).pool(8))["start_s"].to_dict() == STARTS


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ("e,100,1,1,a", "e,100,1,1,z", "line 6: job 'e' depends on 'z', which is not a known job"),
        ("a,0,10,1,", "a,0,10,1,d", r"line \d: the dependencies form a cycle: (\w) -> \w -> \w -> \1"),
        ("e,100,1,1,a", "e,100,1,1,e", "line 6: the dependencies form a cycle: e -> e"),
        ("e,100,1,1,a", "a,100,1,1,", "line 3: job 'b' depends on 'a', which is not unique"),
    ],
)
def test_invalid_dependency_is_an_error_with_the_line(old, new, message):
    with pytest.raises(InputError, match=message):
        trace_of(DIAMOND.replace(old, new))


@pytest.mark.long
def test_parent_that_is_skipped_or_not_selected_is_reported():
    with pytest.warns(InputWarning) as caught:
        trace = trace_of(DIAMOND.replace("c,0,20", "c,0,"))
    assert "1 job will not wait for a parent that was skipped" in " ".join(str(one.message) for one in caught)
    with pytest.warns(InputWarning, match="2 jobs will not wait for a parent outside the selection"):
        pool = trace.select(trace.jobs["job"] != "a").pool(8)
    assert run_jobs(*pool)["start_s"].to_dict() == {"b": 0, "d": 5, "e": 100}


@pytest.mark.long
def test_children_of_a_job_that_cannot_run_are_blocked():
    with pytest.warns(UserWarning) as caught:  # noqa: PT030
        jobs = run_jobs(*trace_of(DIAMOND.replace("c,0,20,1", "c,0,20,9")).pool(8), queue="fcfs")
    assert jobs["status"].tolist() == ["completed", "completed", "too_large", "blocked", "completed"]
    assert "A parent of 1 job did not complete: d." in [str(one.message) for one in caught]


@pytest.mark.long
def test_long_chain_of_instant_jobs_completes_at_once():
    rows = "".join(f"{number},0,0,1,{number - 1}\n" for number in range(150))
    jobs = run_jobs(*trace_of("job,submit,duration,cpu,depends_on\n" + rows).pool(1), queue="fcfs")
    assert (jobs["end_s"] == 0).all()


@pytest.mark.long
def test_opendc_lists_parents(tmp_path):
    pytest.importorskip("pyarrow")
    tasks = {"id": [1, 2, 3], "submission_time": 0, "duration": 5000, "cpu_count": 1, "mem_capacity": 2**20}
    pd.DataFrame({**tasks, "parents": [[], [1], [1, 2]]}).to_parquet(tmp_path / "tasks.parquet")
    assert run_jobs(*load_trace(tmp_path / "tasks.parquet").pool(8))["start_s"].tolist() == [0, 5, 10]


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
def test_alibaba_task_names_list_parents_of_the_same_job():
    tasks = [("M1", "j_1", 100), ("M1", "j_2", 500), ("R2_1", "j_1", 10), ("J3_1_2_9_Stg4", "j_1", 10)]
    text = "".join(f"{task},2,{job},1,Terminated,1,{1 + run},100,0.3\n" for task, job, run in tasks)
    with pytest.raises(InputError, match=r"line 4: .* depends on 'j_1/9', .* use --repair-dependencies"):
        trace_of(text)
    with pytest.warns(InputWarning):
        trace = load_trace(io.StringIO(text), repair_dependencies=True)
    assert "1 job will not wait for a parent that is not in the file" in str(trace.card)
    cluster = Cluster.synthetic(4)
    assert (
        run_jobs(cluster, trace.workload(cluster))["start_s"].tolist()
        == np.repeat([0, 0, 100, 110], trace.jobs["pods"]).tolist()
    )


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
def test_repair_skips_the_jobs_in_and_after_a_cycle():
    rows = "".join(f"{task},1,j,1,Terminated,1,9,100,0.3\n" for task in ("M1_2", "R2_1", "R3_2", "M4", "R5_4_7"))
    with pytest.raises(InputError, match="--repair-dependencies"):
        trace_of(rows)
    header = "task_name,instance_num,job_name,task_type,status,start_time,end_time,plan_cpu,plan_mem\n"
    for trace in (load_trace(io.StringIO(rows), repair_dependencies=True), trace_of(header + rows)):
        assert trace.jobs[["job", "depends_on"]].fillna("").to_numpy().tolist() == [["j/M4", ""], ["j/R5_4_7", "j/M4"]]
        assert "skipped 3 jobs in or after a cycle" in str(trace.card)


@pytest.mark.long
def test_table_of_pods_keeps_dependencies_when_saved_and_pooled(tmp_path):
    text = "pod,job,cpu,memory,submit_s,duration_s,depends_on\np,a,1,1Gi,0,5,\nq,a,1,1Gi,0,9,\nr,b,1,1Gi,0,1,a\n"
    (tmp_path / "pods.csv").write_text(text)
    Workload.load(tmp_path / "pods.csv").save(tmp_path / "saved.csv")
    with pytest.warns(UserWarning, match="such as 'a', count as separate jobs"):
        assert run_jobs(Cluster.synthetic(2), Workload.load(tmp_path / "saved.csv")).loc["b", "start_s"] == 9
    with pytest.raises(InputError, match=r"line 4: job 'b' depends on 'x'"):
        Workload.load(io.StringIO(text.replace(",a\n", ",x\n")))
    assert run_jobs(*trace_of(text.replace("q,a", "q,c").replace(",a\n", ",a;c\n")).pool(8)).loc["b", "start_s"] == 9
    with pytest.warns(UserWarning, match="regardless of dependencies"):
        k8slab.schedule(Cluster.synthetic(2), Workload.load(tmp_path / "pods.csv"))


@pytest.mark.long
@pytest.mark.ci_cases(2)
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
def test_random_graphs_of_gangs_with_faults_and_an_autoscaler(seed):
    rng, count = np.random.default_rng(seed), 40
    parents = [rng.permutation(job)[: rng.integers(3)].tolist() for job in range(count)]
    frame = {"job": range(count), "submit": rng.integers(600, size=count), "duration": rng.integers(600, size=count)}
    trace = load_trace(pd.DataFrame({**frame, "pods": rng.integers(1, 4, count), "cpu": 3, "depends_on": parents}))
    kind = sim.InstanceType(name="small", resources={"cpu": 4, "memory": "16Gi"}, price_per_hour=1)
    groups = [sim.NodeGroup(name="g", instance_type=kind, initial=3, min_size=3, max_size=6)]
    settings = {"faults": [sim.NodeFailures(mtbf="2h")], "autoscalers": [sim.ClusterAutoscaler(groups=groups)]}
    jobs = run_jobs(sim.cluster_of(groups), trace.workload(), queue="easy", seed=seed, **settings)
    assert (jobs["status"] == "completed").all()
    for job, others in enumerate(parents):
        row = jobs.loc[str(job)]
        assert row["start_s"] >= row["eligible_s"] == max([row["submit_s"], *jobs["end_s"][list(map(str, others))]])


@pytest.mark.filterwarnings("ignore:The cluster is too small")
def test_job_that_is_too_large_does_not_prolong_the_run():
    run = Simulation(*trace_of(DIAMOND + "f,0,1,9,\n").pool(8), queue="fcfs").run("completion", progress=False)
    assert run.until_ns == 101 * 10**9
