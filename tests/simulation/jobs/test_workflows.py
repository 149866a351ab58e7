"""Jobs that form workflows."""

import io

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab import QueuePolicy, Simulation
from k8slab.analysis import check_frame
from k8slab.datasets import load_trace
from k8slab.errors import InputWarning, PluginError
from tests.support.answers import finding

NODE = k8slab.Cluster.from_frame({"node": ["a"], "cpu": 2, "memory": "8Gi"})
STAGES = {
    "pod": ["scan", "join", "lookup"],
    "job": ["scan", "join", "lookup"],
    "count": [4, 1, 2],
    "workflow": ["report", "report", "query"],
    "depends_on": [None, "scan", None],
    "submit_s": 0,
    "duration_s": [10, 20, 5],
    "cpu": 1,
    "memory": "1Gi",
}
LATE = pd.DataFrame({"workflow": ["a", "b", "a"], "submit": [0, 10, 100], "duration": 5, "cpu": 1, "memory": "1Gi"})
NAMED = {"workflow": "workflow"}
BATCH = "M1,1,j_1,1,Terminated,1,11,50,1\nR2_1,1,j_1,1,Terminated,11,31,50,1\nM1,1,j_2,1,Terminated,1,6,50,1"
SHORTEST = QueuePolicy(lambda job: job.workflow_work_left_s, name="shortest")


def late_trace():
    return load_trace(LATE, columns=NAMED)


def stages(**changed):
    return k8slab.Workload.from_frame(STAGES | changed, columns=NAMED)


def workflow_names(workload):
    frames = Simulation(NODE, workload).run("completion").frames
    return frames.workflows["workflow"].tolist() if "workflows" in frames else None


@pytest.mark.parametrize(("queue", "times"), [("fcfs", [40, 30]), (SHORTEST, [45, 5])])
def test_workflow_ends_with_its_last_task(queue, times):
    run = Simulation(NODE, stages(), queue=queue).run("completion")
    assert run.frames.workflows["jct_s"].tolist() == times
    assert run.metrics["workflow_jct_mean"] == (np.mean(times), "s")
    check_frame("run_workflows", run.frames.workflows)
    check_frame("run_jobs", run.frames.jobs)


def test_batch_policy_reads_the_attributes():
    seen = {}

    @k8slab.batch_policy
    def first(nodes, pods):
        seen[pods.name[0]] = pods.workflow_row[0], pods.workflow_work_left_s[0], pods.critical_path_s[0]
        return {0: 0} if not len(nodes.pods) else {}

    Simulation(NODE, stages(), policy=first).run("completion")
    assert [seen[name] for name in ("scan-3", "lookup-1", "join")] == [(0, 30, 30), (1, 5, 5), (0, 20, 20)]


def test_task_after_the_end_of_the_run_keeps_its_workflow_unfinished():
    run = Simulation(NODE, late_trace().workload(NODE)).run(50)
    assert run.frames.workflows["status"].tolist() == ["unfinished", "completed"]
    assert run.metrics["workflow_jct_mean"][0] == (50 + 5) / 2


def test_rejected_workflow_counts_as_infinite():
    def reject_all(jobs, capacity):
        for job in jobs:
            capacity.reject(job)
        return {}

    run = Simulation(NODE, late_trace().workload(NODE), queue=QueuePolicy(allocate=reject_all)).run("completion")
    assert run.metrics["workflow_jct_mean"][0] == run.metrics["workflow_jct_p50"][0] == np.inf


def test_warmup_and_window_keep_workflows_whole():
    run = Simulation(NODE, late_trace().workload(NODE)).run("completion")
    assert run.job_metrics(5)["workflow_jct_max"][0] == 5
    assert late_trace().window(0, 5).jobs["submit_s"].tolist() == [0, 100]
    with pytest.warns(InputWarning, match="lacks some jobs of 1 workflow"):
        late_trace().select([True, True, False])


@pytest.mark.filterwarnings("ignore:.*form no gang")
def test_heading_names_the_workflows_unless_it_is_skipped():
    assert workflow_names(k8slab.Workload.from_frame(STAGES)) == ["report", "query"]
    assert workflow_names(load_trace(LATE.rename(columns=str.title)).workload(NODE)) == ["a", "b"]
    with pytest.warns(InputWarning, match="1 column: workflow"):
        workload = load_trace(LATE.assign(submit=0), columns={"workflow": ""}).workload(NODE)
    assert workflow_names(workload) is None
    with pytest.raises(PluginError, match="no job belongs to a workflow"):
        Simulation(NODE, workload, queue=SHORTEST).run("1m")


def test_warning_about_a_shared_job_names_a_call_that_works():
    table = {name: cells for name, cells in STAGES.items() if name != "workflow"}
    with pytest.warns(UserWarning, match="columns={'workflow': 'job'}"):
        workflow_names(k8slab.Workload.from_frame(table))
    assert workflow_names(k8slab.Workload.from_frame(table, columns={"workflow": "job"})) == ["scan", "join", "lookup"]


@pytest.mark.filterwarnings("ignore:.*added a suffix")
def test_saved_workload_and_table_of_a_trace_keep_workflows(tmp_path):
    stages().save(tmp_path / "pods.csv")
    assert workflow_names(k8slab.Workload.load(tmp_path / "pods.csv")) == ["report", "query"]
    assert workflow_names(load_trace(tmp_path / "pods.csv").workload(NODE)) == ["report", "query"]
    table = late_trace().jobs[["job", "submit_s", "duration_s", "cpu_milli", "memory_bytes", "k8slab.io/workflow"]]
    assert workflow_names(k8slab.Workload.from_frame(table)) == ["a", "b"]
    assert workflow_names(load_trace(table).workload(NODE)) == ["a", "b"]
    labeled = LATE.rename(columns={"workflow": "label:k8slab.io/workflow"})
    assert workflow_names(load_trace(labeled).workload(NODE)) == ["a", "b"]
    assert workflow_names(load_trace(table, columns={"workflow": None}).workload(NODE)) is None


@pytest.mark.filterwarnings("ignore::UserWarning")
def test_alibaba_tasks_form_workflows_only_on_request():
    plain = load_trace(io.StringIO(BATCH), "alibaba-2018")
    assert "workflow" not in k8slab.replay(plain, NODE, ["fcfs"]).text
    trace = load_trace(io.StringIO(BATCH), "alibaba-2018", columns={"workflow": "job_name"})
    assert "the recorded start is the submit time of 1 later task" in str(trace.card)
    result = k8slab.replay(trace, NODE, ["fcfs"])
    assert "2 workflows" in result.text
    assert (finding(result).metric, finding(result).values) == ("workflow_jct_mean", [17.5])
    assert "mean JCT of tasks (s)" in result.table()


@pytest.mark.filterwarnings("ignore::UserWarning")
@pytest.mark.parametrize(("parents", "paths"), [([None, "scan", None], {30, 20, 5}), (None, {None})])
def test_critical_path_needs_only_dependencies(parents, paths):
    seen = set()

    @k8slab.score_plugin
    def record(nodes, pod, score):
        score[:] = 0
        seen.add(getattr(pod, "critical_path_s", None))
        assert not hasattr(pod, "workflow_row")
        assert all(hasattr(pod, name) for name in dir(pod))

    table = {
        name: cells for name, cells in (STAGES | {"depends_on": parents, "workflow": None}).items() if cells is not None
    }
    nodes = k8slab.Cluster.from_frame({"count": [2], "cpu": 8, "memory": "8Gi"})
    Simulation(nodes, k8slab.Workload.from_frame(table), policy=record).run("completion")
    assert seen == paths


@pytest.mark.filterwarnings("ignore:The cluster is too small")
def test_workflow_that_is_too_large_is_left_out():
    with pytest.warns(UserWarning, match="leave out 1 workflow with a job that is too large"):
        run = Simulation(NODE, stages(cpu=[1, 1, 64]), queue="fcfs").run("completion")
    assert run.frames.workflows["status"].tolist() == ["completed", "too_large"]
    assert run.metrics["workflow_jct_mean"][0] == 40


def test_methods_say_that_the_work_left_comes_from_true_run_times():
    assert "true run times" in Simulation(NODE, stages(), queue=SHORTEST).run("completion").methods()


@pytest.mark.filterwarnings("ignore::UserWarning")
def test_child_on_a_pool_waits_for_every_task_of_a_stage():
    trace = load_trace(pd.DataFrame(STAGES))
    jobs = k8slab.replay(trace, queues=["fcfs"], processors=3).jobs
    assert jobs.loc[jobs["job"] == "join", "start_s"].item() == 20
    assert sorted(jobs["job"]) == sorted(trace.jobs["job"])


@pytest.mark.parametrize("schedulers", [None, {"decision_time": "1s"}])
def test_warning_advises_gangs_only_where_they_run(schedulers):
    table = {name: cells for name, cells in STAGES.items() if name != "workflow"}
    with pytest.warns(UserWarning, match="form no gang") as caught:
        Simulation(NODE, k8slab.Workload.from_frame(table), schedulers=schedulers).run("completion")
    assert ("add the column gang" in str(caught[0].message)) == (schedulers is None)


def test_workflow_with_an_endless_task_is_left_out():
    with pytest.warns(UserWarning, match="leave out 1 workflow with a job that has no end"):
        run = Simulation(NODE, stages(count=1, duration_s=[10, None, 5])).run(100)
    assert run.frames.workflows["status"].tolist() == ["endless", "completed"]
    assert (run.metrics["workflow_jct_mean"][0], run.metrics["workflows_unfinished"][0]) == (5, 0)


def test_job_without_a_workflow_is_one_by_itself():
    run = Simulation(NODE, stages(count=1, workflow=["report", "report", " "])).run("completion")
    assert run.frames.workflows[["workflow", "jct_s"]].to_numpy().tolist() == [["report", 30], ["lookup", 5]]


def test_pods_of_a_job_object_form_no_workflows():
    job = k8slab.simulation.Job("etl", {"cpu": 1}, labels={"k8slab.io/workflow": "w"}, durations=10)
    with pytest.warns(UserWarning, match="The pods of 'etl' form no workflows"):
        assert workflow_names(job) is None


@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
@pytest.mark.parametrize(("instances", "codes"), [(4, []), (5, ["unordered-tasks"])])
def test_stage_that_is_a_gang_is_reported_if_its_further_pods_wait(instances, codes):
    trace = load_trace(io.StringIO(f"workflow,submit,duration,pods,min_count,cpu\nw,0,10,{instances},1,0.5"))
    run = Simulation(NODE, trace.workload(NODE), queue="fcfs").run("completion")
    assert [notice.code for notice in run._end_notices] == codes


def test_plugin_of_a_placement_gets_the_default_of_a_workflow_attribute():
    @k8slab.score_plugin
    def urgent_first(nodes, pod, score):
        score[:] = nodes.free_cpu_milli * getattr(pod, "critical_path_s", 1.0)

    assert k8slab.schedule(NODE, stages(count=1, cpu=0.5, depends_on=None), urgent_first).placed == 3


@pytest.mark.filterwarnings("ignore::UserWarning")
def test_replay_without_named_workflows_keeps_its_metrics_and_columns():
    result = k8slab.replay(load_trace(io.StringIO(BATCH), "alibaba-2018"), NODE, ["fcfs"])
    assert result.main_metrics[0] == "jct_mean"
    assert "mean JCT (s)" in result.table()
    assert "workflow" not in result.jobs


@pytest.mark.filterwarnings("ignore::UserWarning")
def test_window_without_named_workflows_selects_by_submit_time():
    assert load_trace(LATE.drop(columns="workflow")).window(0, 5).jobs["submit_s"].tolist() == [0]
