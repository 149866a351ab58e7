"""Runs with start delays, against the same run in Python steps without them."""

import tracemalloc
from unittest import mock

import numpy as np
import pytest

import k8slab
from benchmarks.measuring import cpu_seconds, report
from benchmarks.sizes import assert_full_size, check_answer, sized
from k8slab import simulation as sim
from k8slab.simulation.runtime.fast_forward import FastForwarder
from tests.support.simulation.timed import decline

NODES, PODS = sized(100, 5), sized(2000, 30)
PULLS = sim.ImagePulls("500M", "50M", capacity="10G")
# The policy, the setting, and the limit of the ratio. ImageLocality rules out the score index, which the other run has.
CASES = {
    "image pulls": ("best-fit", PULLS, 1.5),
    "two files each": ("best-fit", sim.FileTransfers("1G", "100M", capacity="20G"), 1.5),
    "cold starts": ("kube-default", sim.ColdStarts(2), 1.5),
    "image pulls and ImageLocality": ("kube-default", PULLS, 3.5),
}


def stream(pods, policy, start_delays):
    """Return a simulation whose pods request 70 % of the cluster."""
    rng = np.random.default_rng(0)
    cpu = rng.integers(1, 9, pods) * 500
    gap_s = cpu.mean() * 600 / (NODES * 16_000 * 0.7)
    table = {
        "count": 1,
        "cpu_milli": cpu,
        "memory_mib": 1024,
        "arrival_s": rng.exponential(gap_s, pods).cumsum(),
        "duration_s": rng.exponential(600, pods) + 1,
        "label:image": [f"image-{number}" for number in rng.zipf(1.5, pods) % 50],
        "label:function": [f"function-{number}" for number in rng.zipf(1.5, pods) % 50],
        "label:inputs": [f"file-{first};file-{second}" for first, second in rng.integers(0, 100, (pods, 2))],
    }
    cluster = k8slab.Cluster.from_frame({"count": [NODES], "cpu": 16, "memory": "64Gi"})
    return k8slab.Simulation(cluster, k8slab.Workload.from_frame(table), policy=policy, start_delays=start_delays)


def timed(simulation, rounds=3):
    with mock.patch.object(FastForwarder, "fast_forward", decline):
        return cpu_seconds(lambda: simulation.run("completion", progress=False), rounds=sized(rounds, 1))


def peak_bytes(simulation):
    tracemalloc.start()
    simulation.run("completion", progress=False)
    _, peak = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    return peak


@pytest.mark.parametrize("name", CASES)
def test_cost_and_growth_of_start_delays(name):
    policy, setting, limit = CASES[name]
    small, large = (stream(pods, policy, setting) for pods in (PODS, sized(10, 2) * PODS))
    run, seconds = timed(small)
    _, plain_s = timed(stream(PODS, policy, None))
    starts_s = run.frames.start_delays.groupby("pod")["start_s"].first()[run.frames.pods["pod"]]
    np.testing.assert_allclose(run.frames.pods["ended_s"], starts_s + small.parts[0].duration_ns / 1e9)
    check_answer(starts_s.round(6).tolist())
    growth, memory_growth = timed(large, 1)[1] / seconds, peak_bytes(large) / peak_bytes(small)
    report(
        f"{PODS:,} pods on {NODES} nodes with {name}",
        f"{seconds / plain_s:.2f} times a run in steps; a growth of {growth:.1f}, and of {memory_growth:.1f} in memory",
    )
    assert_full_size(seconds <= limit * plain_s)
    assert_full_size(max(growth, memory_growth) <= 12)
