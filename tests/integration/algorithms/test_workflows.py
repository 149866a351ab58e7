"""Studies of jobs that consist of tasks, each checked against theory or a plain loop."""

import io
import json
from functools import cache

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab.analysis.trials.contrast import Clarity
from k8slab.datasets import load_trace
from tests.support.answers import finding

pytestmark = pytest.mark.long

NAMED = {"workflow": "workflow"}
# No task waits on this cluster.
LARGE = k8slab.Cluster.from_frame({"node": ["n"], "count": 4, "cpu": 64, "memory": "1Ti"})


def test_slowest_of_n_exponential_tasks_takes_the_harmonic_number():
    jobs, seeds, mean_s = 60, 3, 10.0

    def durations(tasks, seed):
        return np.random.default_rng([tasks, seed]).exponential(mean_s, (jobs, tasks)).round(3)

    def simulate(tasks, seed):
        job = np.repeat(np.arange(jobs), tasks)
        table = pd.DataFrame({"workflow": job, "submit": 20 * job, "duration": durations(tasks, seed).ravel()})
        trace = load_trace(table.assign(cpu=1, memory="1Gi"), columns=NAMED)
        return k8slab.Simulation(LARGE, trace.workload(LARGE)).run("completion")

    run = simulate(8, 0)
    slowest = durations(8, 0).max(axis=1)
    assert run.frames.workflows["jct_s"].tolist() == pytest.approx(slowest)
    assert run.metrics["workflow_jct_p95"][0] == pytest.approx(np.quantile(slowest, 0.95))
    assert run.metrics["jct_mean"][0] == pytest.approx(durations(8, 0).mean())

    result = k8slab.sweep(simulate, {"tasks": [1, 4]}, seeds=seeds, workers=1)
    for tasks, found_s in result.means("workflow_jct_mean")[["tasks", "workflow_jct_mean"]].to_numpy():
        k = np.arange(1, tasks + 1)
        standard_error = mean_s * np.sqrt((1 / k**2).sum() / (seeds * jobs))
        assert abs(found_s - mean_s * (1 / k).sum()) < 3.5 * standard_error
    assert "workflow" in result.text


@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
@pytest.mark.parametrize("machines", [3, 60])
def test_list_scheduling_by_upward_rank_needs_only_dependencies(machines, tmp_path):
    """This is HEFT on equal machines, for a WfFormat file."""
    rng = np.random.default_rng(5)
    tasks = range(60)
    seconds = rng.integers(1, 500, len(tasks)).tolist()
    parents = [[other for other in range(task) if rng.random() < 0.06] for task in tasks]
    specified = [{"id": f"t{t}", "name": "step", "parents": [f"t{p}" for p in parents[t]]} for t in tasks]
    executed = [{"id": f"t{t}", "runtimeInSeconds": seconds[t], "coreCount": 1} for t in tasks]
    document = {"workflow": {"specification": {"tasks": specified}, "execution": {"tasks": executed}}}
    (tmp_path / "pipeline.json").write_text(json.dumps(document))

    @cache
    def rank(task):
        return seconds[task] + max((rank(child) for child in tasks if task in parents[child]), default=0)

    def plain_makespan(key):
        now, end = 0, {}
        while len(end) < len(tasks):
            ready = [t for t in tasks if t not in end and all(end.get(p, np.inf) <= now for p in parents[t])]
            free = machines - sum(time > now for time in end.values())
            end |= {task: now + seconds[task] for task in sorted(ready, key=key)[:free]}
            now = min(time for time in end.values() if time > now)
        return max(end.values())

    queues = ["fcfs", k8slab.QueuePolicy(lambda job: -job.critical_path_s, name="rank")]
    result = k8slab.replay(load_trace(tmp_path / "pipeline.json"), queues=queues, processors=machines, workers=1)
    assert result.summary["makespan"].tolist() == [plain_makespan(int), plain_makespan(lambda task: -rank(task))]


def test_counterfactual_compares_the_workflows():
    stages = {"pod": ["scan", "lookup"], "workflow": ["report", "query"], "count": [4, 2], "duration_s": [100, 50]}
    workload = k8slab.Workload.from_frame(stages | {"cpu": 1, "memory": "1Gi"}, columns=NAMED)
    node = k8slab.Cluster.from_frame({"node": ["a"], "cpu": 2, "memory": "8Gi"})
    run = k8slab.Simulation(node, workload, queue="fcfs").run("completion")
    change = run.counterfactual(queue=k8slab.QueuePolicy(lambda job: job.workflow_work_left_s, name="shortest"))
    assert run.frames.workflows["jct_s"].tolist() == [200, 250]
    assert change.other.frames.workflows["jct_s"].tolist() == [250, 50]
    assert "workflow completion time" in change.text


@pytest.mark.filterwarnings("ignore::UserWarning")
@pytest.mark.parametrize(("until", "end_s", "unfinished"), [("completion", np.inf, [0, 3]), (1500, 1500, [1, 4])])
def test_queue_that_rejects_long_tasks_does_not_win(until, end_s, unfinished):
    job = np.repeat(np.arange(10), 2)
    seconds = np.where(np.arange(20) % 8 == 1, 300, 10)  # The second tasks of the jobs 0, 4 and 8 are long.
    table = pd.DataFrame({"workflow": job, "submit": 100 * job, "duration": seconds, "cpu": 1})
    table.loc[19, "submit"] = 2000  # The last job gets its second task late.

    def only_short(tasks, capacity):
        for task in tasks:
            if task.estimate_s > 100:
                capacity.reject(task)
        return {task: 1 for task in tasks if task.estimate_s <= 100}

    queues = {"honest": "fcfs", "picky": k8slab.QueuePolicy(allocate=only_short)}
    result = k8slab.replay(load_trace(table, columns=NAMED), queues=queues, processors=8, until=until, workers=1)
    summary = result.summary.set_index("queue")
    assert (summary["jct_mean"].idxmin(), summary["workflow_jct_mean"].idxmin()) == ("picky", "honest")
    assert summary["workflows_unfinished"].tolist() == unfinished
    for queue, rejects in ("honest", False), ("picky", True):
        ends = (table["submit"] + seconds).where(~(rejects & (seconds > 100)), np.inf)  # No task waits.
        times = ends.groupby(job).max().clip(upper=end_s) - 100 * np.arange(10)
        assert summary.loc[queue, "workflow_jct_mean"] == pytest.approx(times.mean())
        assert summary.loc[queue, "workflow_jct_p50"] == pytest.approx(times.median())
    found = finding(result)
    assert (found.metric, found.variant) == ("workflow_jct_mean", "picky")
    assert found.clarity is Clarity.NOT_RANKED or found.means[0] > found.means[1]


def alibaba_jobs():
    """Return the text of a trace, and each job's submit time, recorded completion time and longest chain."""
    rng = np.random.default_rng(3)
    lines, facts = [], []
    for job, start in enumerate(1 + np.append(0, np.cumsum(rng.integers(10, 110, 39)))):
        a, b, c, gap = rng.integers(20, 200, 4)
        # R2_1 follows M1 after a recorded wait. M3 starts later, and depends on nothing.
        for name, begin, seconds in ("M1", start, a), ("R2_1", start + a + gap, b), ("M3", start + 90, c):
            lines.append(f"{name},{rng.integers(1, 4)},j_{job},1,Terminated,{begin},{begin + seconds},100,0.2")
        facts.append((start - 1, max(a + gap + b, 90 + c), max(a + b, c)))
    return "\n".join(lines), *np.transpose(facts)


@pytest.mark.filterwarnings("ignore::UserWarning")
def test_alibaba_jobs_stay_whole_in_a_warmup_a_window_and_samples():
    text, first, times, _ = alibaba_jobs()
    trace = load_trace(io.StringIO(text), "alibaba-2018", columns={"workflow": "job_name"})

    result = k8slab.replay(trace, LARGE, ["fcfs"], warmup=1000)
    assert result.summary["workflow_jct_mean"].item() == pytest.approx(times[first >= 1000].mean())
    window = k8slab.replay(trace.window(1000, 2000, warmup=500), LARGE, ["fcfs"])
    assert window.summary["workflow_jct_mean"].item() == pytest.approx(times[(first >= 1000) & (first < 2000)].mean())
    instances = trace.jobs.groupby("job_name")["pods"].sum()
    workflows = window.runs["fcfs"].frames.workflows
    assert workflows["jobs"].tolist() == instances[workflows["workflow"]].tolist()

    samples = k8slab.replay(trace, LARGE, ["fcfs", "sjf"], resample=2, block=300, workers=1)
    drawn = samples.runs["fcfs"].frames.workflows
    assert drawn["jct_s"].tolist() == times[drawn["workflow"].str.extract(r"j_(\d+)")[0].astype(int)].tolist()
    assert samples.own_summary["workflow_jct_mean"][0] == pytest.approx(times.mean())
    assert samples.ranking()["metric"].item() == "workflow_jct_mean"


@pytest.mark.filterwarnings("ignore::UserWarning")
def test_alibaba_jobs_without_their_recorded_waits_take_their_longest_chain():
    text, _, _, chains = alibaba_jobs()
    stages = load_trace(io.StringIO(text), "alibaba-2018", columns={"workflow": "job_name"}).jobs
    table = stages[["job", "duration_s", "cpu_milli", "depends_on", "k8slab.io/workflow"]].assign(
        count=stages["pods"], submit_s=stages.groupby("job_name")["submit_s"].transform("min"), memory="1Gi"
    )
    run = k8slab.Simulation(LARGE, k8slab.Workload.from_frame(table)).run("completion")
    assert run.frames.workflows["jct_s"].tolist() == chains.tolist()


@pytest.mark.filterwarnings("ignore::UserWarning")
def test_alibaba_tasks_are_plain_jobs_unless_the_column_is_named():
    trace = load_trace(io.StringIO(alibaba_jobs()[0]), "alibaba-2018")
    assert trace.window(300, 600).jobs["job"].tolist() == trace.jobs.query("300 <= submit_s < 600")["job"].tolist()
    result = k8slab.replay(trace.window(0, 300), LARGE, ["fcfs"])
    assert result.main_metrics[0] == "jct_mean"
    assert {"mean JCT (s)", "mean bounded slowdown"} <= set(result.table())
    assert not [name for name in (*result.jobs, *result.frame) if "workflow" in name]


def test_tetris_weighs_the_fit_of_a_task_against_the_work_that_its_job_has_left():
    rng = np.random.default_rng(4)
    job = np.repeat(np.arange(20), rng.integers(1, 12, 20))
    submit = np.cumsum(rng.integers(1, 40, 20))[job]
    request = rng.integers(1, 5, (20, 2))[job]  # cores and GiB
    estimate = rng.integers(10, 60, 20)[job]
    seconds = estimate + rng.integers(-8, 9, len(job))
    size, node_count, weight = 8, 3, 0.01

    @k8slab.batch_policy
    def tetris(nodes, pods):
        unit = [1000, 2**30]
        free, needs, assignment = nodes.free / unit, pods.request / unit, np.full(len(pods), -1)
        while (fits := (needs[:, None] <= free).all(axis=2) & (assignment < 0)[:, None]).any():
            score = needs @ free.T / size**2 - weight * pods.workflow_work_left_s[:, None]
            pod, node = np.unravel_index(np.where(fits, score, -np.inf).argmax(), fits.shape)
            assignment[pod] = node
            free[node] -= needs[pod]
        return assignment

    end, node_of, now = np.full(len(job), np.inf), np.full(len(job), -1), 0
    while np.isinf(end).any():
        options = []
        for node in range(node_count):
            free = size - request[(node_of == node) & (end > now)].sum(axis=0)
            for task in np.flatnonzero((node_of < 0) & (submit <= now) & (request <= free).all(axis=1)):
                left = estimate[(job == job[task]) & (end > now)].sum()
                options.append((-(request[task] @ free / size**2 - weight * left), task, node))
        if options:
            _, task, node_of[task] = min(options)
            end[task] = now + seconds[task]
        else:
            now = min(end[end > now].min(), submit[submit > now].min(initial=10**9))

    table = {"pod": [f"t{task}" for task in range(len(job))], "workflow": job, "cpu": request[:, 0]}
    table |= {"memory_gib": request[:, 1], "submit_s": submit, "duration_s": seconds, "estimate_s": estimate}
    cluster = k8slab.Cluster.from_frame({"node": ["n"], "count": node_count, "cpu": size, "memory_gib": size})
    run = k8slab.Simulation(cluster, k8slab.Workload.from_frame(table, columns=NAMED), policy=tetris).run("completion")
    assert run.frames.workflows["jct_s"].tolist() == pd.Series(end - submit).groupby(job).max().tolist()
