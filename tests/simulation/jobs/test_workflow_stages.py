"""A name in `depends_on` means the stage of the same workflow, however the table is read."""

import io

import pandas as pd
import pytest

import k8slab
from k8slab import QueuePolicy, Simulation, Workload
from k8slab.datasets import load_trace
from k8slab.errors import InputError, InputWarning

pytestmark = pytest.mark.filterwarnings("ignore:.*added a suffix", "ignore:.*assumed", "ignore:.*outside the selection")

NODES = k8slab.Cluster.from_frame({"node": ["a"], "cpu": 16, "memory": "64Gi"})
NAMED = {"workflow": "query"}
# On an idle cluster, the first query takes 30 + 5 s, and the second 20 + 5 s.
TASKS = pd.DataFrame(
    {
        "query": ["q1", "q1", "q1", "q2", "q2", "q2"],
        "job": ["map", "map", "reduce"] * 2,
        "depends_on": [None, None, "map"] * 2,
        "submit_s": [0, 0, 0, 100, 100, 100],
        "duration_s": [10, 30, 5, 20, 10, 5],
        "cpu": 1,
        "memory": "1Gi",
    }
)
PODS = TASKS.assign(pod=list("abcdef"))
ONE_ROW_PER_STAGE = TASKS.drop(index=[0, 4])


def times(workload, cluster=NODES):
    return Simulation(cluster, workload).run("completion").frames.workflows["jct_s"].tolist()


def test_stage_of_a_table_of_pods_waits_within_its_workflow(tmp_path):
    pods = Workload.from_frame(PODS, columns=NAMED)
    pods.save(tmp_path / "pods.csv")
    assert times(pods) == times(Workload.load(tmp_path / "pods.csv")) == [35, 25]


@pytest.mark.parametrize(("heading", "columns"), [("pod", {}), ("task", {"pod": "task"})])
def test_key_job_names_the_stages_if_the_pods_have_their_own_names(heading, columns):
    table = PODS.rename(columns={"job": "stage", "pod": heading})
    pods = Workload.from_frame(table, columns=NAMED | {"job": "stage"} | columns)
    assert (list(pods.names), times(pods)) == (list("abcdef"), [35, 25])


def test_numbered_pods_may_form_stages():
    assert times(Workload.from_frame(TASKS, columns=NAMED | {"pod": None, "job": "job"})) == [35, 25]


@pytest.mark.parametrize(("heading", "jobs"), [("pod", None), ("task_id", "task_id")])
def test_key_job_keeps_the_heading_job_id_from_naming_stages(heading, jobs):
    table = PODS.drop(columns="job").rename(columns={"query": "job_id", "pod": heading})
    table["depends_on"] = [None, None, "a;b", None, None, "d;e"]
    assert times(Workload.from_frame(table, columns={"workflow": "job_id", "job": jobs})) == [35, 25]


@pytest.mark.parametrize("table", [PODS, TASKS, ONE_ROW_PER_STAGE], ids=["pods", "tasks", "stages"])
@pytest.mark.parametrize("is_pool", [False, True])
def test_stage_of_a_trace_waits_within_its_workflow(table, is_pool):
    trace = load_trace(table, columns=NAMED)
    cluster, workload = trace.pool(16) if is_pool else (NODES, trace.workload(NODES))
    assert times(workload, cluster) == [35, 25]


@pytest.mark.filterwarnings("ignore::UserWarning")
def test_without_workflows_a_name_spans_the_table():
    pods = Workload.from_frame(PODS.drop(columns="query"))
    assert Simulation(NODES, pods).run("completion").frames.pods["ended_s"].tolist() == [10, 30, 125, 120, 110, 125]
    with pytest.raises(InputError, match=r"not unique.*columns=."):
        load_trace(TASKS.drop(columns="query"))


@pytest.mark.parametrize(("parent", "end_s"), [("reduce", 126), ("q1/reduce", 36)])
def test_name_that_the_workflow_lacks_refers_to_other_workflows(parent, end_s):
    last = {"pod": "z", "query": "audit", "job": "sum", "depends_on": parent, "submit_s": 0, "duration_s": 1}
    table = pd.concat([PODS, pd.DataFrame([last | {"cpu": 1, "memory": "1Gi"}])])
    assert times(Workload.from_frame(table, columns=NAMED)) == [35, end_s, 25]


COUNTED = ONE_ROW_PER_STAGE.assign(count=[20, 1, 1, 1])  # The 20 tasks need two rounds on the 16 cores.


@pytest.mark.filterwarnings("ignore:.*skipped 1 column")
@pytest.mark.parametrize("columns", [NAMED, {}])
def test_parent_may_be_a_pod_with_a_count(columns):
    table = COUNTED.drop(columns="job").assign(pod=["m1", "r1", "m2", "r2"], depends_on=[None, "m1", None, "m2"])
    run = Simulation(NODES, Workload.from_frame(table, columns=columns)).run("completion")
    assert run.frames.pods.set_index("pod").loc["r1", "ended_s"] == 65


def test_count_of_a_trace_of_jobs_gives_a_warning_whose_advice_works():
    with pytest.warns(InputWarning, match="the pods of 1 job start together.*the format 'workload'"):
        load_trace(COUNTED, columns=NAMED)
    assert times(load_trace(COUNTED, "workload", columns=NAMED).workload(NODES)) == [65, 25]


def test_workflows_of_two_tables_do_not_wait_for_each_other():
    first, second = (Workload.from_frame(rows.assign(query="q"), columns=NAMED) for _, rows in PODS.groupby("query"))
    assert times([first, second]) == [35, 25]


def test_opposite_orders_in_two_workflows_form_no_cycle():
    table = PODS.assign(depends_on=[None, None, "map", "reduce", "reduce", None])
    assert times(Workload.from_frame(table, columns=NAMED)) == [35, 25]
    with pytest.raises(InputError, match="cycle: q1/map -> q1/reduce -> q1/map"):
        Workload.from_frame(table.assign(depends_on=["reduce", None, "map", None, None, None]), columns=NAMED)
    with pytest.raises(InputError, match="depends on 'scan', which is not a known job"):
        Workload.from_frame(table.assign(depends_on=[None, None, "scan"] * 2), columns=NAMED)


@pytest.mark.parametrize("table", [PODS, TASKS], ids=["pods", "tasks"])
def test_child_of_a_removed_stage_does_not_wait_for_another_workflow(table):
    with pytest.warns(InputWarning, match="lacks some jobs of 1 workflow"):
        trace = load_trace(table, columns=NAMED).select([False, False, True, True, True, True])
    assert times(trace.workload(NODES)) == [5, 25]


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::UserWarning")
@pytest.mark.parametrize("table", [PODS, TASKS, ONE_ROW_PER_STAGE], ids=["pods", "tasks", "stages"])
def test_samples_keep_the_stages_of_each_copy_apart(table):
    copies = [table.assign(query=table["query"] + f"-{n}", submit_s=table["submit_s"] + 200 * n) for n in range(8)]
    table = pd.concat(copies, ignore_index=True)
    table = table.assign(pod=table.index.astype(str)) if "pod" in table else table
    result = k8slab.replay(load_trace(table, columns=NAMED), NODES, ["fcfs"], resample=2, block=200, workers=1)
    drawn = result.runs["fcfs"].frames.workflows
    assert drawn["jct_s"].tolist() == drawn["workflow"].str[:2].map({"q1": 35, "q2": 25}).tolist()


def test_critical_path_stays_within_the_workflow():
    seen = set()

    def order(job):
        seen.update(pd.Series(job.critical_path_s))
        return job.submit_s

    pods = Workload.from_frame(PODS.assign(submit_s=0, duration_s=[10, 30, 5, 20, 10, 700]), columns=NAMED)
    one_core = k8slab.Cluster.from_frame({"node": ["a"], "cpu": 1, "memory": "8Gi"})
    Simulation(one_core, pods, queue=QueuePolicy(order)).run("completion")
    assert seen == {15, 35, 5, 720, 710, 700}


@pytest.mark.parametrize("gang", ["true", "map"])
def test_gangs_of_two_workflows_start_separately(gang):
    table = PODS.assign(gang=[gang, gang, None] * 2)
    assert times(Workload.from_frame(table, columns=NAMED)) == [35, 25]
    with pytest.raises(InputError, match="query is missing; expected the workflow of the other pods of its gang"):
        Workload.from_frame(table.assign(query=["q1", None, "q1", "q2", "q2", "q2"]), columns=NAMED)


@pytest.mark.filterwarnings("ignore::UserWarning")
@pytest.mark.parametrize(
    ("format", "heading", "text"),
    [
        ("alibaba-2018", "job_name", "M1,1,j_1,1,Terminated,1,11,50,1\nM2,1,j_1,1,Terminated,1,6,50,1"),
        (
            "google-2011",
            "job_id",
            "\n".join(f"{1 + n}000000000,,7,{task},1,{n**2},u,0,0,0.01,0.01,0,0" for n in range(3) for task in (0, 1)),
        ),
        ("wta", "workflow_id", "id,workflow_id,ts_submit,runtime,resource_amount_requested\n1,7,0,5,1\n2,7,0,9,1"),
    ],
)
def test_card_names_the_call_that_gives_workflows(format, heading, text):
    plain = load_trace(io.StringIO(text), format)
    named = load_trace(io.StringIO(text), format, columns={"workflow": heading})
    assert f"columns={{'workflow': '{heading}'}}" in str(plain.card)
    assert "columns=" not in str(named.card)
    assert len(times(named.workload(NODES))) == 1


@pytest.mark.parametrize(("counts", "has_stages"), [([2, 1], True), ([1, 2], False)])
def test_count_adds_the_label_of_stages_only_if_a_child_waits_for_that_row(counts, has_stages):
    table = {"pod": ["map", "reduce"], "count": counts, "depends_on": [None, "map"], "duration_s": 10, "cpu": 1}
    pods = Workload.from_frame(table | {"memory": "1Gi"})
    assert ("k8slab.io/stage" in pods.labels) == has_stages
    assert Simulation(NODES, pods).run("completion").until_ns == 20 * 10**9
