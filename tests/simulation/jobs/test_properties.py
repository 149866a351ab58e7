"""Properties of random traces, and the recorded start times."""

import numpy as np
import pandas as pd
import pytest

from k8slab.application.jobs import scheduling_pass
from k8slab.application.jobs.capacity import CapacityModel
from k8slab.application.jobs.queue_policy import QUEUES
from k8slab.application.jobs.scheduling_pass import SchedulingPass
from k8slab.datasets import load_trace
from k8slab.policies import policy
from k8slab.simulation import ListedFailures
from k8slab.simulation.jobs import fast_forward, loop_inputs
from tests.support.paths import SHARED
from tests.support.simulation.jobs import (
    ZONE,
    assert_no_partial_gang_or_overcommit,
    job,
    nodes,
    random_jobs,
    run,
    run_stepwise,
    trace,
)

pytestmark = pytest.mark.filterwarnings("ignore:The cluster is too small", "ignore:All .* same priority")
CASES = SHARED / "conformance" / "batch" / "public"
LOGS = SHARED / "data" / "traces"
RECORDED_QUEUES = ("fcfs", "easy", "easy_sjbf")
QUEUES_WITHOUT_PREEMPTION = [name for name, queue in QUEUES.items() if not (queue.preemption or queue.allocate)]


def assert_equal_runs(compiled, stepwise):
    assert [use.path for use in compiled.placement_paths] == ["fast-forward"]
    assert "fast-forward" not in [use.path for use in stepwise.placement_paths]
    pd.testing.assert_frame_equal(compiled._world.state.journal.to_frame(), stepwise._world.state.journal.to_frame())
    pd.testing.assert_frame_equal(compiled.frames.events, stepwise.frames.events)
    pd.testing.assert_frame_equal(compiled.summary(), stepwise.summary())


@pytest.mark.long
@pytest.mark.ci_cases(3)
@pytest.mark.compiled
@pytest.mark.parametrize(("seed", "queue"), list(enumerate(QUEUES_WITHOUT_PREEMPTION)))
def test_compiled_loop_equals_step_by_step_run(seed, queue, monkeypatch):
    monkeypatch.setattr(fast_forward, "MAX_EVENTS", 50)
    monkeypatch.setattr(loop_inputs, "SCAN_CLASSES_PER_NODE", (0, 1000)[seed // 2 % 2])
    inputs = nodes(8, 6, 8, 4), trace(*random_jobs(np.random.default_rng(seed)))
    weights = {"t1": 2} if queue == "drf" else None
    settings = {"queue": queue, "tenant_weights": weights, "until": 700 if seed % 2 else "completion"}
    compiled = run(*inputs, **settings)
    assert_equal_runs(compiled, run_stepwise(*inputs, **settings))
    assert_no_partial_gang_or_overcommit(compiled)


@pytest.mark.long
@pytest.mark.ci_cases(2)
@pytest.mark.compiled
@pytest.mark.parametrize("seed", range(24))
def test_compiled_loop_equals_step_by_step_run_with_gpus_and_random_ties(seed, monkeypatch):
    monkeypatch.setattr(loop_inputs, "SCAN_CLASSES_PER_NODE", (0, 1000)[seed // 2 % 2])
    inputs = nodes(8, 6, 8, 8, gpus=4), trace(*random_jobs(np.random.default_rng(seed), gpus=True))
    chosen = policy(("kube-default", "most-allocated")[seed % 2]).with_ties("random")
    settings = {"queue": QUEUES_WITHOUT_PREEMPTION[seed // 4], "policy": chosen, "seed": seed}
    compiled = run(*inputs, **settings)
    assert_equal_runs(compiled, run_stepwise(*inputs, **settings))
    assert_no_partial_gang_or_overcommit(compiled)


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("seed", range(6))
def test_backfilling_never_delays_the_reservation(seed, monkeypatch):
    promised, reserve = [], SchedulingPass._reserve

    def recording(self, head):
        reservation = reserve(self, head)
        promised.append((head, reservation.shadow_ns))
        return reservation

    monkeypatch.setattr(SchedulingPass, "_reserve", recording)
    jobs = random_jobs(np.random.default_rng(seed), gpus=seed > 3)
    for item in jobs[:: 4 if seed % 2 else 100]:
        item["topology"] = ZONE
    cluster = nodes(8, 6, 8, 4, zones="aabb", gpus=4)
    result = run_stepwise(cluster, trace(*jobs), queue=("easy", "easy-sjbf")[seed % 3 == 0])
    start_ns = result.frames.job_outcomes.start_ns
    assert len(promised) > 20
    assert all(start_ns[head] <= shadow_ns for head, shadow_ns in promised)
    assert (np.diff(result.frames.jobs["start_s"].dropna()) < 0).any(), "no job was backfilled"


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.filterwarnings("ignore:Queue .* starts that did not fit the nodes")
@pytest.mark.parametrize(("seed", "queue"), list(enumerate(QUEUES)))
def test_gangs_stay_whole_under_faults_and_minimum_counts(seed, queue):
    jobs = random_jobs(np.random.default_rng(seed), 30)
    for item in jobs[::3]:
        item["min_count"] = max(len(item["cores"]) - 1, 1)
    outages = [{"node": "n0", "at": "2m", "duration": "10m"}, {"node": "n2", "at": "15m", "duration": "20s"}]
    faults = [ListedFailures(events=outages)]
    result = run(nodes(8, 6, 8, 4), trace(*jobs), queue=queue, faults=faults)
    assert_no_partial_gang_or_overcommit(result)
    assert set(result.frames.jobs["status"]) <= {"completed", "too_large"}


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(("seed", "queue"), list(enumerate(["fcfs", "easy", "kubernetes"])))
def test_batches_and_shapes_do_not_change_a_pass(seed, queue, monkeypatch):
    rng = np.random.default_rng(seed)
    jobs = pd.DataFrame(
        {
            "submit": rng.choice([0, 100], 150),
            "duration": rng.choice([50, 100, 300], 150),
            "memory": "1Gi",
            "cpu": rng.choice([1, 2, 7], 150, p=[0.5, 0.45, 0.05]),
            "tenant": rng.choice(list("abc"), 150),
            "max_per_node": rng.choice([np.nan, 2], 150),
            "pods": rng.choice([1, 2], 150, p=[0.97, 0.03]),
        }
    )
    inputs = nodes(*[8] * 12), load_trace(jobs).workload()
    fast = run(*inputs, queue=queue).world
    monkeypatch.setattr(scheduling_pass, "_BATCH_FACTOR", len(jobs))
    monkeypatch.setattr(CapacityModel, "shape", lambda self, job: job)
    slow = run(*inputs, queue=queue).world
    pd.testing.assert_frame_equal(fast.state.journal.to_frame(), slow.state.journal.to_frame())
    assert fast.scheduler.attempts == slow.scheduler.attempts
    assert fast.state.version < slow.state.version, "no jobs were bound in one batch"


@pytest.mark.long
def test_long_backfill_uses_only_nodes_that_the_head_does_not_need():
    # The totals leave 2 spare cores at time 100, but the head needs all of n0, the only node with room now.
    jobs = [job("a", 0, 100, 6), job("b", 0, 500, 4), job("head", 1, 10, 8), job("long", 2, 1000, 2)]
    for simulate in (run, run_stepwise):
        result = simulate(nodes(8, 5, 1), trace(*jobs), queue="easy")
        assert result.frames.jobs["start_s"].tolist() == [0, 0, 100, 110]


@pytest.mark.long
def test_long_backfill_avoids_the_node_that_the_policy_prefers_if_the_head_needs_it():
    jobs = [job("a", 0, 100, 6), job("b", 0, 500, 5), job("head", 1, 10, 10), job("long", 2, 1000, 1)]
    for simulate in (run, run_stepwise):
        result = simulate(nodes(10, 6), trace(*jobs), queue="easy", policy="least-allocated")
        assert result.frames.jobs["start_s"].tolist() == [0, 0, 100, 2]
        assert result.frames.pods["node"].tolist() == ["n0", "n1", "n0", "n1"]


@pytest.mark.parametrize("simulate", [run, run_stepwise])
@pytest.mark.parametrize(("head_cores", "long_start_s"), [([3, 3], 2), ([2, 4], 2), ([3, 2, 1], 100)])
def test_long_backfill_needs_a_head_of_equal_pods_and_one_smaller(simulate, head_cores, long_start_s):
    jobs = [job("a", 0, 100, 4), job("head", 1, 10, head_cores), job("long", 2, 1000, 1), job("short", 3, 50, 1)]
    result = simulate(nodes(8), trace(*jobs), queue="easy")
    assert result.frames.jobs["start_s"].tolist() == [0, 100, long_start_s, 3]


@pytest.mark.long
@pytest.mark.parametrize("simulate", [run, run_stepwise])
def test_long_job_beyond_the_spare_capacity_waits_without_a_scheduling_attempt(simulate):
    # The head leaves one of the eight cores free at time 100.
    jobs = [job("a", 0, 100, pods=3), job("head", 1, 10, pods=7), job("two", 2, 1000, pods=2), job("one", 3, 1000)]
    result = simulate(nodes(8), trace(*jobs), queue="easy")
    assert result.frames.jobs["start_s"].tolist() == [0, 100, 110, 3]
    assert result.metrics["attempts"][0] == 3 + 7 + 2 + 1


@pytest.mark.long
def test_one_instant_may_have_more_events_than_the_limit_of_a_compiled_call(monkeypatch):
    monkeypatch.setattr(fast_forward, "MAX_EVENTS", 2)
    # At time 5, each of ten pods arrives, starts and ends.
    inputs = nodes(10), trace(*(job(f"j{number}", 5, 0) for number in range(10)), job("last", 9, 1))
    compiled = run(*inputs, queue="fcfs")
    assert compiled.frames.jobs["end_s"].tolist() == [5] * 10 + [10]
    assert_equal_runs(compiled, run_stepwise(*inputs, queue="fcfs"))


def recorded_cases():
    if not CASES.exists():
        pytest.skip("the recorded cases are not available")
    for case in pd.read_csv(CASES / "cases.csv").itertuples():
        yield load_trace(CASES / f"{case.case}.swf").pool(case.processors), CASES / f"{case.case}.starts.csv"


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.parametrize("queue", RECORDED_QUEUES)
def test_start_times_equal_those_of_pyss(queue):
    for inputs, recorded in recorded_cases():
        assert run(*inputs, queue=queue).frames.jobs["start_s"].tolist() == pd.read_csv(recorded)[queue].tolist()


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("queue", RECORDED_QUEUES)
def test_step_by_step_start_times_equal_those_of_pyss(queue):
    for inputs, recorded in list(recorded_cases())[::3]:
        jobs = run_stepwise(*inputs, queue=queue).frames.jobs
        assert jobs["start_s"].tolist() == pd.read_csv(recorded)[queue].tolist()


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
@pytest.mark.parametrize(
    ("log", "tenths", "sums"),
    [("nasa.swf.zip", 6, [2_989_809_575, 254_406_058]), ("UniLu-Gaia-2014-2.swf.gz", 10, [23_125_601, 9_582_187])],
)
def test_whole_logs_have_the_recorded_sums_of_waits(log, tenths, sums):
    if not (LOGS / log).exists():
        pytest.skip("the logs are not available")
    cluster, pods = load_trace(LOGS / log).cleaned().pool()
    pods = pods.with_times(pods.arrival_ns // 10**9 * tenths // 10 * 10**9, pods.duration_ns)
    assert [run(cluster, pods, queue=queue).frames.jobs["wait_s"].sum() for queue in ("fcfs", "easy")] == sums
