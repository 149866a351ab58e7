"""The policy least-stranded, and the estimate of the workload that it shares with fgd."""

import math
from dataclasses import replace

import numpy as np
import pytest

import k8slab
from k8slab.errors import InputWarning


def random_input(seed, count=60):
    rng = np.random.default_rng(seed)
    nodes = {"node": [f"n{i}" for i in range(8)], "cpu": rng.choice([8, 32], 8), "gpu": rng.choice([0, 2, 4], 8)}
    nodes |= {"memory_bytes": rng.choice([16, 128], 8) * 2**30, "label:gpu-model": rng.choice(["A", "B", "C"], 8)}
    pods = {"pod": [f"p{i}" for i in range(count)], "gpu_milli": rng.choice([0, 150, 300, 450, 700, 1000, 2000], count)}
    pods |= {"cpu": rng.choice([1, 2, 6], count), "memory_bytes": rng.choice([1, 9], count) * 2**30}
    pods |= {"label:gpu-spec": rng.choice([None, None, None, "A", "A|B"], count)}
    return k8slab.Cluster.from_frame(nodes), k8slab.Workload.from_frame(pods)


def stranded(pods, model, cpu, memory, free):
    """The formula in the module's docstring, pod by pod. `pods` are rows of (mCPU, bytes, GPUs, accepted models)."""
    largest = [max(pod[r] for pod in pods) for r in (0, 1)]
    accepting = [pod for pod in pods if not pod[3] or model in pod[3]]

    def step(amount, r):
        return int(math.sqrt(amount * (31**2 / largest[r])))

    def fraction(gpus):
        weights = [math.sqrt(max(pod[2], 1)) for pod in accepting]
        fits = [
            pod[2] <= gpus + 1e-9 and step(pod[0], 0) <= step(cpu, 0) and step(pod[1], 1) <= step(memory, 1)
            for pod in accepting
        ]
        return np.average(fits, weights=weights)

    usable = sum(share**1.5 * math.sqrt(fraction(share if share < 1 else free.count(1.0))) for share in free)
    demand = sum(pod[2] for pod in pods)
    supplied = min(left * demand / sum(pod[r] for pod in pods) for r, left in enumerate((cpu, memory)))
    return sum(free) - usable + 0.75 * max(sum(free) - supplied / 1.25, 0)


def price(nodes, pods, model):
    """`nodes` are rows of (model, GPUs)."""
    load = sum(pod[2] / max(sum(n for m, n in nodes if m in pod[3]), 1) for pod in pods if model in pod[3])
    return 2 * min(load * sum(n for _, n in nodes) / sum(pod[2] for pod in pods), 2)


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("seed", range(3))
def test_explained_scores_and_devices_follow_the_formula(seed):
    cluster, workload = random_input(seed)
    placement = k8slab.schedule(cluster, workload, "least-stranded", path="tree")
    cpu, memory, gpu = map(workload.schema.index, ("cpu", "memory", "gpu"))
    specs, models = workload.labels["gpu-spec"], cluster.labels["gpu-model"].to_array()
    rows = [(r[cpu], r[memory], r[gpu] / 1000, specs[p] or "") for p, r in enumerate(workload.requests.tolist())]
    nodes = list(zip(models, cluster.allocatable[gpu] / 1000, strict=True))
    gpu_pods = [row for row in rows if row[2]]
    for pod, (pod_cpu, pod_memory, request, _) in enumerate(rows):
        evaluation, snapshot = placement.evaluate(pod), placement.snapshot(pod)
        assert evaluation.chosen == placement.node_rows[pod]
        for node in np.flatnonzero(evaluation.feasible):
            left = (snapshot.nodes.allocatable - snapshot.nodes.requested)[[cpu, memory], node]
            free = snapshot.devices.free[node] / 1000
            options = [request * (np.arange(len(free)) == gpu_index) for gpu_index in np.flatnonzero(free >= request)]
            options = options or [(free == 1) & ((free == 1).cumsum() <= request)]
            options += [placement.devices[pod] / 1000] if node == evaluation.chosen else []
            after = [stranded(gpu_pods, models[node], *(left - (pod_cpu, pod_memory)), list(free - t)) for t in options]
            before = stranded(gpu_pods, models[node], *left, list(free))
            cost = request * price(nodes, gpu_pods, models[node])
            assert evaluation.raw[0, node] == pytest.approx(before - min(after) - cost, abs=1e-8)
            assert node != evaluation.chosen or after[-1] == pytest.approx(min(after), abs=1e-8)


@pytest.mark.long
def test_beats_fgd_on_openb_in_any_node_order():
    cluster, workload = k8slab.datasets.openb()
    fgd = k8slab.schedule(cluster, workload, "fgd").allocated_percent()["gpu"]
    for order in ("given", "largest-first"):
        placement = k8slab.schedule(cluster, workload, "least-stranded", node_order=order)
        assert placement.allocated_percent()["gpu"] > fgd + 0.6


@pytest.mark.long
def test_small_shares_leave_idle_gpus_to_whole_gpu_pods():
    cluster = k8slab.Cluster.from_frame({"node": [f"n{i}" for i in range(12)], "cpu": 96, "memory": "768Gi", "gpu": 8})
    milli = np.random.default_rng(0).permutation(np.repeat([142, 285, 428, 571, 1000], [39, 39, 39, 39, 40]))
    pods = {"pod": [f"p{i}" for i in range(len(milli))], "cpu": 1, "memory": "4Gi", "gpu_milli": milli}
    workload = k8slab.Workload.from_frame(pods)
    corrected, released = (
        k8slab.schedule(cluster, workload, name) for name in ("least-stranded", "least-stranded-0.2")
    )
    assert corrected.allocated_percent()["gpu"] > 99
    assert released.allocated_percent()["gpu"] < 95


@pytest.mark.long
def test_simulation_of_simultaneous_pods_equals_schedule():
    cluster, workload = random_input(4)
    state = k8slab.Simulation(cluster, workload, policy="least-stranded").run("1s")._world.state
    expected = k8slab.schedule(cluster, workload, "least-stranded")
    assert state.pod_node.tolist() == expected.node_rows.tolist()
    assert state.pod_devices.amounts.tolist() == expected.devices.tolist()


@pytest.mark.long
@pytest.mark.parametrize("name", ["fgd", "least-stranded"])
def test_simulation_learns_from_pods_that_have_finished(name):
    """Earlier pods needed 8 cores per GPU, so the last pod must not take the cores of the node with a GPU."""
    cluster = k8slab.Cluster.from_frame({"node": ["gpu", "cpu"], "cpu": 8, "memory": "32Gi", "gpu": [1, 0]})
    pods = {"pod": list("abcd"), "cpu": [8, 8, 8, 4], "memory": "1Gi", "gpu_milli": [1000, 1000, 1000, 0]}
    workload = replace(k8slab.Workload.from_frame(pods), arrival_ns=np.arange(4) * 10**10, duration_ns=[10**9] * 4)
    run = k8slab.Simulation(cluster, workload, policy=name).run("1m")
    assert run.frames.pods["node"].tolist() == ["gpu", "gpu", "gpu", "cpu"]


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.parametrize("name", ["fgd", "least-stranded"])
def test_compiled_scan_follows_the_estimate_like_numpy(name, monkeypatch):
    def simulate():
        world = k8slab.Simulation(cluster, workload, policy=name).run("10m")._world
        attempts = {use.path: use.attempts for use in world.scheduler.placer.paths}
        return attempts, [column.tolist() for column in world.state.journal.columns().values()]

    cluster, workload = random_input(0, 100)
    workload = replace(workload, arrival_ns=np.arange(100) * 10**9, duration_ns=[8 * 10**9] * 100)
    numpy_attempts, expected = simulate()
    monkeypatch.setattr("k8slab.policies.incremental.scan_cache.SHORT_RUN", 0)
    attempts, journal = simulate()
    assert journal == expected
    assert numpy_attempts["stepwise"] > 50
    assert attempts["stepwise"] == 1


@pytest.mark.long
def test_without_gpus_equals_first_fit():
    inputs = k8slab.Cluster.synthetic(5), k8slab.Workload.synthetic(40)
    ours, first_fit = (k8slab.schedule(*inputs, name).node_rows.tolist() for name in ("least-stranded", "first-fit"))
    assert ours == first_fit


def test_gpu_memory_requests_warn():
    amounts = {"cpu": 1, "memory": "1Gi", "aliyun.com/gpu-mem": 8}
    cluster = k8slab.Cluster.from_frame({"node": ["n"], **amounts, "aliyun.com/gpu-count": 1})
    with pytest.warns(InputWarning, match="as if they needed no GPU"):
        assert k8slab.schedule(cluster, k8slab.Workload.from_frame({"pod": ["p"], **amounts}), "least-stranded").placed


def device_input(resource):
    cluster = k8slab.Cluster.from_frame({"node": [*"abc"], "cpu": 64, "memory": "64Gi", resource: [4, 4, 2]})
    return cluster, k8slab.Workload.from_frame({"pod": [*"xyz"], "cpu": 1, "memory": "1Gi", resource: [2, 4, 4]})


@pytest.mark.long
@pytest.mark.parametrize("policy", ["least-stranded", "fgd"])
def test_gpus_of_both_vendors_are_packed_and_other_devices_cause_a_warning(policy):
    for resource in ("nvidia.com/gpu", "amd.com/gpu"):
        assert k8slab.schedule(*device_input(resource), policy).to_frame()["node"].tolist() == ["c", "a", "b"]
    with pytest.warns(InputWarning, match="Its scores ignore example.com/fpga"):
        k8slab.schedule(*device_input("example.com/fpga"), policy)
