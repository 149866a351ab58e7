"""Runs whose scheduling decisions take time, in single steps. `test_hooks.py` has the compiled loop."""

from contextlib import nullcontext
from unittest import mock

import numpy as np
import pytest

import k8slab
from benchmarks.measuring import cpu_seconds, report
from benchmarks.sizes import assert_full_size, check_answer, sized
from k8slab.simulation.runtime.fast_forward import FastForwarder
from tests.support.simulation.timed import decline, every_attempt

TIMED = {"decision_time": "10ms"}


def stream(nodes, pods, load, schedulers):
    """Return a simulation whose pods request a share `load` of the cluster."""
    rng = np.random.default_rng(0)
    cpu = rng.integers(1, 9, pods) * 500
    gap_s = cpu.mean() * 600 / (nodes * 16_000 * load)
    times = {"arrival_s": rng.exponential(gap_s, pods).cumsum(), "duration_s": rng.exponential(600, pods) + 1}
    workload = k8slab.Workload.from_frame({"count": 1, "cpu_milli": cpu, "memory_mib": 1024, **times})
    cluster = k8slab.Cluster.from_frame({"count": [nodes], "cpu": 16, "memory": "64Gi"})
    return k8slab.Simulation(cluster, workload, schedulers=schedulers)


def in_steps():
    return mock.patch.object(FastForwarder, "fast_forward", decline)


def timed(simulation, until, context=nullcontext):
    with in_steps(), context():
        return cpu_seconds(lambda: simulation.run(until, progress=False), rounds=sized(3, 1))


@pytest.mark.filterwarnings("ignore:The run ended")
def test_skipping_hopeless_attempts_under_overload():
    simulation = stream(sized(100, 5), sized(4000, 200), 2, TIMED)
    run, seconds = timed(simulation, "30m")
    plain, plain_s = timed(simulation, "30m", every_attempt)
    assert run.frames.pods.equals(plain.frames.pods)
    attempts = run.metrics["attempts"][0]
    assert attempts == plain.metrics["attempts"][0]
    check_answer(attempts)
    report(
        f"{attempts:,} attempts", f"{1e6 * seconds / attempts:.0f} us each, against {1e6 * plain_s / attempts:.0f} us"
    )
    assert_full_size(2 * seconds <= plain_s)
