"""What the built-in allocation functions keep from call to call does not change their results."""

from dataclasses import replace

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.application.jobs.allocating import allocation
from tests.support.simulation.allocation_inputs import Recorded, nodes_of, pods_of

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")  # about starts that found no nodes
FUNCTIONS = {"conservative": sim.ConservativeBackfilling, "themis": sim.Themis, "gavel-las": sim.GavelLas}


def random_study(seed, count=16):
    """Return a cluster of two GPU types, gangs and shares of GPUs, and settings with a node that fails."""
    random = np.random.default_rng(seed)
    cluster = nodes_of([8, 4, 4, 2], **{"label:gpu-model": ["A", "A", "B", "B"]})
    gpu = random.choice([0, 0.5, 1, 2, 4, 8], count)
    pods = np.where((gpu == 1) | (gpu == 2), random.integers(1, 5, count), 1)
    duration = random.integers(1, 1500, count)
    elastic = {"min_pods": 1, "max_pods": np.where(pods > 1, pods + 2, 1)} if seed % 2 else {}
    jobs = pods_of(
        submit=np.sort(random.integers(0, 1500, count)),
        duration=duration,
        estimate=duration * random.uniform(0.6, 2, count),
        pods=pods,
        gpu=gpu,
        **elastic,
    )
    outage = {"at": int(random.integers(1500)), "duration": 900, "node": f"n{random.integers(4)}"}
    return cluster, jobs, {"faults": [sim.ListedFailures(events=[outage])], "checkpoints": sim.Checkpoints("1m")}


def assert_same_without_reuse(name, study, monkeypatch):
    cluster, jobs, settings = study
    queue = k8slab.QueuePolicy(
        allocate=FUNCTIONS[name](), every="6m" if name == "gavel-las" else None, when_blocked="skip"
    )
    run = k8slab.Simulation(cluster, jobs, queue=queue, **settings).run("completion", progress=False)

    # Without the previous capacity, each call has a new supply and therefore new bids.
    capacity = allocation.Capacity
    monkeypatch.setattr(allocation, "Capacity", lambda parts, pods, now_ns, previous: capacity(parts, pods, now_ns))
    queue = replace(queue, allocate=Recorded(FUNCTIONS[name]()))
    plain = k8slab.Simulation(cluster, jobs, queue=queue, **settings).run("completion", progress=False)
    pd.testing.assert_frame_equal(run.frames.pod_intervals, plain.frames.pod_intervals)
    assert run.frames.jobs["wait_s"].max() > 0


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("name", FUNCTIONS)
@pytest.mark.parametrize("seed", range(10))
def test_run_equals_one_with_whole_answers_in_which_nothing_is_reused(name, seed, monkeypatch):
    assert_same_without_reuse(name, random_study(seed), monkeypatch)


def test_reuse_does_not_change_the_starts_of_three_jobs(monkeypatch):
    jobs = pods_of(submit=[0, 10, 20], duration=[100, 100, 30], estimate=[100, 100, 30], pods=1, gpu=[2, 4, 2])
    assert_same_without_reuse("conservative", (nodes_of([4]), jobs, {}), monkeypatch)
