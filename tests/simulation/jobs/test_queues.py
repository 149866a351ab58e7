"""Queue policies, runs to completion and job metrics."""

import math
import pickle

import numpy as np
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.application.jobs.scheduling_pass import SchedulingPass
from k8slab.errors import InputError, InputWarning, PluginError, UnknownName
from k8slab.policies.incremental.service import PlacementService
from tests.support.simulation.jobs import job, nodes, random_jobs, run, run_stepwise, starts, trace
from tests.support.simulation.traces import columns

BLOCKED = trace(
    job("a", 0, 100, 3), job("wide", 1, 50, 4), job("long", 2, 500, 1), job("mid", 3, 90, 1), job("short", 3, 20, 1)
)


@pytest.mark.parametrize("simulate", [run, run_stepwise])
@pytest.mark.parametrize(
    ("queue", "expected"),
    [
        ("kubernetes", [0, 502, 2, 100, 100]),
        ("fcfs", [0, 100, 150, 150, 150]),
        ("sjf", [0, 100, 150, 150, 3]),
        ("easy", [0, 100, 150, 3, 150]),
    ],
)
def test_shipped_queues_order_and_backfill(simulate, queue, expected):
    assert simulate(nodes(4), BLOCKED, queue=queue).frames.jobs["start_s"].tolist() == expected


def test_easy_sjbf_backfills_the_shortest_job_first():
    assert run(nodes(4), BLOCKED, queue="easy-sjbf").frames.jobs["start_s"].tolist() == [0, 100, 150, 150, 3]


def running_by_tenant(result):
    return result.frames.jobs.query("status == 'running'")["tenant"].value_counts().to_dict()


@pytest.mark.parametrize("simulate", [run, run_stepwise])
def test_drf_reproduces_the_example_of_its_paper(simulate):
    tasks = [job(f"a{k}", 0, None, 1, gib=4, tenant="a") for k in range(9)]
    tasks += [job(f"b{k}", 0, None, 3, gib=1, tenant="b") for k in range(9)]
    assert running_by_tenant(simulate(nodes(9, gib=18), trace(*tasks), "1m", queue="drf")) == {"a": 3, "b": 2}


@pytest.mark.long
def test_weighted_drf_shares_between_job_workloads():
    parts = [sim.Job(name, {"cpu": 1}, namespace=name, completions=24, parallelism=12, durations="1h") for name in "ab"]
    settings = {"queue": "drf", "tenant_weights": {"a": 3}}
    early = run(nodes(12), parts, "30m", **settings)
    assert running_by_tenant(early) == {"a": 9, "b": 3}
    assert early.job_metrics()["jain_share"][0] == pytest.approx(1)
    assert run(nodes(12), parts, **settings).job_metrics()["jobs_completed"][0] == 48


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:The cluster is too small")
@pytest.mark.parametrize(
    ("order", "same"),
    [
        (lambda job: job.estimate_s, "sjf"),
        (lambda job: math.log1p(job.estimate_s), "sjf"),
        (lambda job: (0, max(job.submit_s, 0)), "fcfs"),
        (k8slab.QueuePolicy(lambda job: -job.wait_s, "backfill"), "easy"),
        (k8slab.QueuePolicy(lambda job: 2 * job.tenant_share, "skip"), "drf"),
    ],
)
def test_custom_order_equals_the_shipped_queue(order, same):
    inputs = nodes(8, 8), trace(*random_jobs(np.random.default_rng(1), 40))
    assert starts(run(*inputs, queue=order)) == starts(run(*inputs, queue=same))


@pytest.mark.parametrize("order", [lambda job: job.size, lambda job: None, lambda job: job.tenant])
def test_faulty_order_raises_plugin_error(order):
    with pytest.raises(PluginError, match="queue order <lambda>"):
        run(nodes(4), BLOCKED, queue=order)


@pytest.mark.parametrize(
    ("settings", "error", "text"),
    [
        ({"queue": "eazy"}, UnknownName, "easy"),
        ({"queue": 3}, InputError, "queue has type int"),
        ({"load_factor": 0}, InputError, "above 0"),
        ({"tenant_weights": {"nobody": 2}}, UnknownName, "nobody"),
        ({"tenant_weights": {"default": math.nan}}, InputError, "above 0"),
    ],
)
def test_invalid_settings_are_rejected(settings, error, text):
    with pytest.raises(error, match=text):
        k8slab.Simulation(nodes(4), BLOCKED, **settings)


@pytest.mark.long
@pytest.mark.parametrize("simulate", [run, run_stepwise])
@pytest.mark.parametrize("queue", ["kubernetes", "fcfs", "easy"])
def test_job_larger_than_the_cluster_is_reported_and_does_not_block(simulate, queue):
    workload = trace(job("a", 0, 50), job("huge", 1, 10, 5), job("b", 2, 10))
    with pytest.warns(InputWarning, match="too small for 1 job, which did not block the queue: huge"):
        result = simulate(nodes(4, 4), workload, queue=queue)
    assert starts(result) == {"a": 0, "b": 2}
    assert result.until_ns == 50 * 10**9
    assert result.metrics["jobs_unfinished"][0] == result.metrics["jobs_too_large"][0] == 1


@pytest.mark.long
def test_many_zero_runtime_jobs_run_in_one_instant():
    result = run_stepwise(nodes(1), trace(*(job(f"j{k}", 5, 0) for k in range(1100))), queue="fcfs")
    assert set(result.frames.jobs["end_s"]) == {5}


def test_run_warns_if_it_ends_before_its_trace():
    with pytest.warns(InputWarning, match="ended at 1d, before its trace: of 2 pods, 1 had not arrived"):
        result = k8slab.Simulation(nodes(4), trace(job("a"), job("b", 100_000))).run("1d")
    assert [notice.code for notice in result.notices] == ["early-end"]


def test_run_to_completion_needs_work_that_ends():
    with pytest.raises(InputError, match="needs a Job, or a Workload with arrival times"):
        run(nodes(4), sim.Deployment("web", {"cpu": 1}))


@pytest.mark.long
def test_load_factor_divides_arrival_times_and_survives_copies():
    simulation = k8slab.Simulation(nodes(4), trace(job("a", 90), job("b", 30)), load_factor=3, queue="easy")
    for copy in (simulation, simulation.replaced(seed=1), pickle.loads(pickle.dumps(simulation))):
        assert starts(copy.run(None)) == {"b": 10, "a": 30}
        assert (copy.manifest()["load_factor"], copy.manifest()["queue"]["name"]) == (3, "easy")


@pytest.mark.long
def test_metrics_of_a_small_schedule():
    result = run(nodes(4), trace(job("a", 0, 100, 4, tenant="x"), job("b", 20, 5, 2, tenant="y")), queue="fcfs")
    jobs = result.frames.jobs
    assert jobs[["wait_s", "jct_s", "bounded_slowdown"]].to_numpy().tolist() == [[0, 100, 1], [80, 85, 8.5]]
    values = {name: value for name, (value, _) in result.job_metrics().items()}
    assert (values["makespan"], values["wait_mean"]) == (105, 40)
    assert values["cpu_utilization"] == pytest.approx(100 * 410 / 420)
    assert values["jain_slowdown"] == pytest.approx(9.5**2 / (2 * (1 + 8.5**2)))
    assert values["jain_share"] == pytest.approx(102.5**2 / (2 * (100**2 + 2.5**2)))
    late = {name: value for name, (value, _) in result.job_metrics(warmup=10).items()}
    assert (late["jobs_submitted"], late["wait_mean"], late["makespan"]) == (1, 80, 85)
    with pytest.raises(InputError, match="excludes every job"):
        result.job_metrics("1h")


@pytest.mark.long
def test_counterfactual_runs_the_other_queue_to_completion():
    frame = run(nodes(4), BLOCKED, queue="kubernetes").counterfactual(queue="fcfs", progress=False).frame
    assert frame.set_index("metric").loc["makespan", ["base", "other"]].tolist() == [552, 650]


@pytest.mark.long
def test_services_bypass_a_blocked_queue():
    web = sim.Deployment("web", {"cpu": 1}, replicas=1)
    result = run(nodes(5), [BLOCKED, web], queue="fcfs")
    assert result.frames.jobs["start_s"].tolist() == [0, 100, 150, 150, 150]
    assert result.frames.pods.query("workload == 'web'")["bound_s"].tolist() == [0]


@pytest.mark.long
def test_run_to_completion_lists_no_faults_after_its_end():
    cluster, jobs = k8slab.datasets.example_trace(jobs=20).pool()
    simulation = k8slab.Simulation(cluster, jobs, queue="fcfs", faults=[k8slab.simulation.NodeFailures(mtbf="20h")])
    assert len(simulation.run("2d", progress=False).frames.faults) == 2
    run = simulation.run("completion", progress=False)
    assert (len(run.frames.faults), run.metrics["faults_told"][0]) == (0, 0)


@pytest.mark.long
@pytest.mark.parametrize(
    ("queue", "value"),
    [("priority", "priority"), ("drf", "tenant"), (lambda job: job["due"], "value in the column 'due'")],
)
def test_order_by_a_value_that_all_jobs_share_gives_a_notice(queue, value):
    with pytest.warns(InputWarning, match=f"All 5 jobs have the same {value}, so the queue"):
        run(nodes(4), BLOCKED.with_arrays(due=[1] * 5), queue=queue)
    jobs = trace(job("a", tenant="x", priority=1), job("b")).with_arrays(due=[1, 2])
    assert not run(nodes(4), jobs, queue=queue).notices


@pytest.mark.long
@pytest.mark.compiled
def test_jobs_behind_nominated_pods_fail_in_batches(monkeypatch):
    """The free capacity fits many waiting jobs, but nominated pods reserve it."""

    def run():
        with monkeypatch.context() as patch:
            calls = []
            patch.setattr(PlacementService, "place", lambda self, rows: calls.append(rows) or place(self, rows))
            world = k8slab.Simulation(node, workload, queue="drf").run("completion", progress=False)._world
        return len(calls), (columns(world.state), world.scheduler.attempts)

    rng, place = np.random.default_rng(0), PlacementService.place
    node = k8slab.Cluster.from_frame({"node": ["pool"], "cpu": [32], "memory": ["1Ti"]})
    workload = k8slab.Workload.from_frame(
        {
            "pod": [f"p{n}" for n in range(120)],
            "cpu": rng.choice([1, 2, 8], 120),
            "memory": "1Gi",
            "namespace": rng.choice([*"abc"], 120),
            "priority": rng.integers(3, size=120),
            "arrival_s": np.arange(120) * 3,
            "duration_s": rng.integers(60, 200, 120),
        }
    )
    calls, result = run()
    monkeypatch.setattr(SchedulingPass, "_without_leading_failures", lambda _, jobs: jobs)
    single_calls, expected = run()
    assert result == expected
    assert calls < single_calls / 3
