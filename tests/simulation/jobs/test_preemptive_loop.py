"""The compiled loop of preemptive queues equals the step-by-step run."""

import numpy as np
import pandas as pd
import pytest

from k8slab import Checkpoints, QueuePolicy
from k8slab.errors import InputError, PluginError
from k8slab.policies import policy
from k8slab.simulation import ListedFailures, LocalitySpeed
from k8slab.simulation.jobs import preemptive_fast_forward
from tests.support.simulation.jobs import ZONE, job, nodes, random_jobs, run, run_stepwise, trace, with_parents

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")


def every_operation(job):
    is_late = (job.wait_s >= 90) | ~(job.done_s != 0) & (job.attained_gpu_s <= 20)
    key = np.ceil(np.sqrt(abs(-job.remaining_s))) - np.minimum(job.wait_s // 70, job.cpu) / 2
    return (is_late + job.running) * 1, np.maximum(key, job["estimate_s"] / 50), job.last_key


def by_position(job):
    """The first key takes two passes to settle, and the last mixes positions with constants."""
    return np.minimum(job.last_key + 1, job.remaining_s // 40), np.where(job.pods > 2, 3, job.position)


QUEUES = [
    "srtf", "srsf", "tiresias:40,200", "priority", QueuePolicy(every_operation, "skip", preemption="suspend"),
    QueuePolicy(lambda job: job.attained_s // 40, preemption="suspend", timer=lambda job: 40 + 0 * job.cpu),
    QueuePolicy(by_position, "skip", preemption="suspend", timer=lambda job: np.where(job.cpu > 4, np.inf, 50)),
    QueuePolicy(lambda job: (job.remaining_s // 30, -job.position), "skip", preemption="suspend"),
]  # fmt: skip
CHECKPOINTS = [None, Checkpoints(15, 4, 1), Checkpoints(restart_cost=5), Checkpoints(25, on_preemption=True)]
BY_SIZE = pd.DataFrame({"size": range(1, 7), "speed": [0.7, 1, np.pi, np.inf, 0, 1 / 3]})
SPEEDS = [None, LocalitySpeed(0.83, 0.31, ZONE), [BY_SIZE, LocalitySpeed(0.9)]]


def check_equal_runs(seed, has_parents=False, **changes):
    rng = np.random.default_rng(seed)
    jobs = random_jobs(rng, 40, gpus=seed % 5 < 2)
    for item in jobs:
        item |= {"priority": int(rng.integers(3)), "topology": ZONE if rng.random() < 0.1 else None}
    outages = [{"node": "n0", "at": 125, "duration": 400}, {"node": "n2", "at": 700, "duration": 20}]
    settings = {
        "queue": QUEUES[seed % len(QUEUES)],
        "checkpoints": CHECKPOINTS[rng.integers(4)],
        "speed": SPEEDS[seed % len(SPEEDS)],
        "seed": seed,
        "policy": policy(rng.choice(["kube-default", "most-allocated"])).with_ties("random"),
        "faults": [ListedFailures(events=outages)] * (rng.random() < 0.4),
        "until": (500, None, None)[rng.integers(3)],
        **changes,
    }
    if isinstance(settings["speed"], list):  # A job with speed 0 never ends.
        settings["until"] = 900
    inputs = nodes(8, 6, 8, 8, zones="aabb", gpus=4), with_parents(trace(*jobs), rng) if has_parents else trace(*jobs)
    compiled, stepwise = run(*inputs, **settings), run_stepwise(*inputs, **settings)
    assert "fast-forward" in [use.path for use in compiled.placement_paths]
    assert compiled.frames.jobs["preemptions"].any()
    pd.testing.assert_frame_equal(compiled.world.state.journal.to_frame(), stepwise.world.state.journal.to_frame())
    for name in ("events", "jobs"):
        pd.testing.assert_frame_equal(compiled.frames[name], stepwise.frames[name])
    assert compiled.until_ns == stepwise.until_ns
    compiled.world.state.check()


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.ci_cases(6)
@pytest.mark.parametrize("seed", range(16))
def test_compiled_loop_equals_step_by_step_run(seed, monkeypatch):
    monkeypatch.setattr(preemptive_fast_forward, "MAX_STEPS", 17)
    check_equal_runs(seed)


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.ci_cases(3)
@pytest.mark.parametrize("seed", range(8))
def test_compiled_loop_pays_for_checkpoints_and_releases_dependent_jobs(seed, monkeypatch):
    monkeypatch.setattr(preemptive_fast_forward, "MAX_STEPS", 17)
    checkpoints = Checkpoints(10, 4, 1, on_preemption=seed % 4 == 0, cost=3)
    check_equal_runs(seed, has_parents=seed % 3 > 0, checkpoints=checkpoints)


@pytest.mark.long
@pytest.mark.compiled
def test_error_of_a_speed_model_is_raised_from_the_loop():
    with pytest.raises(InputError, match="node n0 has no label 'rack'"):
        run(nodes(4, 4), trace(job("a", 5), job("b", 9, cores=3, pods=2)), queue="srtf", speed=LocalitySpeed(0.8, 0.5))


@pytest.mark.long
@pytest.mark.compiled
def test_speed_function_that_may_read_anything_runs_in_python():
    result = run(nodes(4), trace(job("a", 5)), queue="srtf", speed=lambda job: 0.5)
    assert "fast-forward" not in [use.path for use in result.placement_paths]
    assert result.frames.jobs["end_s"].tolist() == [205]


def test_run_with_a_timer_ends_although_a_job_is_too_large():
    queue = QueuePolicy(lambda job: job.attained_s, "skip", preemption="suspend", timer=lambda job: 3600)
    result = run(nodes(4), trace(job("a", 5), job("huge", 5, cores=8)), queue=queue)
    assert result.frames.jobs["status"].tolist() == ["completed", "too_large"]


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.parametrize("order", [lambda job: job.remaining_s if job.running else 0, lambda job: np.log1p(job.done_s)])
def test_order_that_the_kernel_cannot_evaluate_runs_in_python(order):
    jobs = trace(job("a", 0, 100, 4), job("b", 5, 10, 4))
    result = run(nodes(4), jobs, queue=QueuePolicy(order, preemption="suspend"))
    assert "fast-forward" not in [use.path for use in result.placement_paths]
    assert result.frames.jobs["end_s"].tolist() == [110, 15]


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.parametrize("simulate", [run, run_stepwise])
@pytest.mark.parametrize("settings", [{"order": lambda job: 0 / job.done_s}, {"timer": lambda job: job.done_s}])
def test_invalid_value_is_an_error(simulate, settings):
    with pytest.raises(PluginError, match="returned"):
        simulate(nodes(4), trace(job("a", 5)), queue=QueuePolicy(preemption="suspend", **settings))
