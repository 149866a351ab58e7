"""Consolidation by a static threshold, after Beloglazov and Buyya (2012), with live migration.

Every five minutes, overloaded hosts shed their smallest VMs, and the least loaded hosts are emptied. Each VM goes where
it adds the least power. The migrations and the energy must equal those of a plain loop.
"""

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab.analysis import Energy

HOSTS, VMS, STEPS, STEP_S, CAPACITY = 12, 30, 36, 300, 8000
IDLE_W = np.where(np.arange(HOSTS) % 2, 94.0, 86.0)
PEAK_W = np.where(np.arange(HOSTS) % 2, 135.0, 117.0)
HOST_NAMES, VM_NAMES = [f"h{i}" for i in range(HOSTS)], [f"vm{i}" for i in range(VMS)]


def plan(before, used, threshold):
    """Return the new host of each VM."""
    host = before.copy()

    def load():
        return np.bincount(host[host >= 0], used[host >= 0], HOSTS)

    def place(vms, allowed):
        for vm in sorted(vms, key=lambda vm: -used[vm]):
            added_w = (PEAK_W - IDLE_W) * used[vm] / CAPACITY + IDLE_W * (load() == 0)
            added_w[~allowed | (load() + used[vm] > threshold * CAPACITY)] = np.inf
            if np.isinf(added_w.min()):
                return False
            host[vm] = added_w.argmin()
        return True

    is_hot = load() > threshold * CAPACITY
    for hot in np.flatnonzero(is_hot):
        while load()[hot] > threshold * CAPACITY:
            host[min(np.flatnonzero(host == hot), key=lambda vm: used[vm])] = -1
    if not place(np.flatnonzero(host < 0), ~is_hot):
        return before
    for cold in np.argsort(load(), kind="stable"):
        vms, kept = np.flatnonzero(host == cold), host.copy()
        if len(vms) and not is_hot[cold] and (before[vms] == cold).all():
            host[vms] = -1
            if not place(vms, (load() > 0) & ~is_hot):
                host[:] = kept
    return host


class Consolidate:
    period = STEP_S

    def __init__(self, threshold):
        self.threshold = threshold

    def reconcile(self, cluster, actions):
        pods = [cluster.pod(name) for name in VM_NAMES]
        for node in cluster.nodes():
            assert node.cpu_usage_milli == sum(pod.cpu_usage_milli for pod in pods if pod.node == node.name)
        before = np.array([HOST_NAMES.index(pod.node) for pod in pods])
        after = plan(before, np.array([pod.cpu_usage_milli for pod in pods]), self.threshold)
        for pod, host in zip(pods, after, strict=True):
            assert actions.move(pod.name, HOST_NAMES[host], downtime="1s")


def plain_loop(host, used, threshold):
    kwh = moves = 0
    for step in range(STEPS):
        new = plan(host, used[:, step], threshold) if step else host
        moves, host = moves + (new != host).sum(), new
        load = np.bincount(host, used[:, step], HOSTS)
        watts = (IDLE_W + (PEAK_W - IDLE_W) * np.minimum(load / CAPACITY, 1)) * (load > 0)
        kwh += watts.sum() * STEP_S / 3.6e6
    return kwh, moves


cluster = k8slab.Cluster.from_frame({"node": HOST_NAMES, "cpu_milli": CAPACITY, "memory": "64Gi"})
vms = k8slab.Workload.from_frame({"pod": VM_NAMES, "cpu": "100m", "memory": "2Gi"})  # small requests allow overcommit
energy = Energy({"node_type": HOST_NAMES, "idle_watts": IDLE_W, "max_watts": PEAK_W, "empty_watts": 0})


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.ci_cases(1)
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
@pytest.mark.parametrize(("seed", "threshold"), [(0, 0.6), (1, 0.75), (2, 0.9)])
def test_consolidation_equals_a_plain_loop(seed, threshold):
    rng = np.random.default_rng(seed)
    walk = rng.normal(-0.5, 0.6, (VMS, 1)) + rng.normal(0, 0.15, (VMS, STEPS)).cumsum(axis=1)
    used = (2500 / (1 + np.exp(-walk))).astype(int) + 10
    times = np.tile(np.arange(STEPS) * STEP_S, VMS)
    usage = pd.DataFrame({"pod": np.repeat(VM_NAMES, STEPS), "time": times, "cpu_milli": used.ravel()})
    simulation = k8slab.Simulation(cluster, vms, usage=usage, controllers=[Consolidate(threshold)], reporters=[energy])
    run = simulation.run(STEPS * STEP_S - 1)

    first_nodes = run.frames.pod_intervals.query("start_s == 0").set_index("pod")["node"]
    kwh, moves = plain_loop(np.array([HOST_NAMES.index(first_nodes[name]) for name in VM_NAMES]), used, threshold)
    found_kwh, found_moves = run.metrics["energy"][0], run.metrics["pods_moved"][0]
    assert found_moves == moves > 20
    assert np.isclose(found_kwh, kwh, rtol=2e-4)
