"""The compiled paths make the same decisions as the stepwise path, in a batch and in a simulation."""

from dataclasses import replace

import numpy as np
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.domain.cluster.columns import Codes
from k8slab.experiments.scheduling.placement import build_columns
from k8slab.policies.incremental.indexed_placer import IndexedPlacer
from k8slab.simulation.runtime.engine import new_world
from tests.policies.node_plugins import cases
from tests.support.seeds import seeds

# Each combination of built-in scorer and GPU tracking compiles its own kernels.
pytestmark = pytest.mark.long


def inputs(name, seed, nodes, pods):
    policy, options = cases.CASES[name]
    rng = np.random.default_rng(seed)
    return cases.cluster(rng, nodes, options.get("gpus", False)), cases.workload(rng, pods, **options), policy


@pytest.mark.compiled
@pytest.mark.ci_cases(8)
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("name", cases.CASES)
def test_batch_paths_match_stepwise(name, seed):
    cluster, workload, policy = inputs(name, seed, (3, 20, 150)[seed], (40, 200, 200)[seed])
    # In a batch, only the scan supports spread constraints, pod counts and the score for soft taints.
    paths = ("scan",) if name in ("spread", "pod-counts") or (seed == 1 and policy.post_filter) else ("tree", "scan")
    if policy.post_filter and seed != 1:
        cluster = k8slab.Cluster.from_frame(cluster.to_frame().drop(columns="taints"))
    columns = build_columns(cluster, workload)
    expected = policy.place(*columns, seed=seed, path="stepwise")
    assert (expected.node_rows >= 0).any()
    for path in paths:
        actual = policy.place(*columns, seed=seed, path=path)
        assert actual.path == path
        assert actual.node_rows.tolist() == expected.node_rows.tolist()
        assert actual.evictions == expected.evictions
        assert np.array_equal(actual.devices, expected.devices)


@pytest.mark.compiled
@pytest.mark.parametrize("name", ["random-ties", "filter-only", "gpus"])
def test_batch_paths_match_stepwise_with_departures(name):
    cluster, workload, policy = inputs(name, 4, 10, 150)
    policy, columns = policy.with_post_filter(None).without("TaintToleration"), build_columns(cluster, workload)
    departures = np.arange(150) + np.random.default_rng(0).integers(1, 60, 150)
    rows = [policy.place(*columns, departures=departures, path=path).node_rows for path in ("stepwise", "tree", "scan")]
    assert rows[0].tolist() == rows[1].tolist() == rows[2].tolist()


@pytest.mark.compiled
def test_index_with_several_strips_matches_stepwise():
    columns = build_columns(k8slab.Cluster.synthetic(200), k8slab.Workload.synthetic(1500, classes=150))
    policy = k8slab.policy("cosine").with_ties("random")
    actual = policy.place(*columns)
    assert actual.path == "tree"
    assert actual.node_rows.tolist() == policy.place(*columns, path="stepwise").node_rows.tolist()


@pytest.mark.compiled
def test_distinct_pod_values_select_the_scan():
    cluster, workload, policy = inputs("pod-inputs", 0, 30, 600)
    decisions = policy.place(*build_columns(cluster, workload))
    assert decisions.path == "scan"
    assert "distinct" in decisions.path_reason


class StepwisePlacer:
    """Places each batch with the stepwise path, and never fast-forwards."""

    def __init__(self, policy, state, seed):
        self.policy, self.state, self.seed = replace(policy, post_filter=None), state, seed

    def place(self, rows):
        columns = self.state.node_columns(), self.state.pod_columns(rows)
        decisions = self.policy.place(*columns, seed=self.seed, path="stepwise")
        self.held = None if decisions.devices is None else dict(zip(rows.tolist(), decisions.devices, strict=True))
        return decisions.node_rows

    def devices(self, rows):
        return self.held and np.array([self.held[row] for row in rows.tolist()])

    def forget(self, rows):
        pass


def bindings(cluster, parts, policy, seed, placer=None):
    world = new_world(cluster, parts, policy, seed, 3600 * 10**9, placer)
    world.calendar.run_until(3600 * 10**9)
    return world.state.pod_last_node.tolist(), world.state.pod_ready_ns.tolist(), world.scheduler.attempts


@pytest.mark.ci_cases(5)
@pytest.mark.compiled
@pytest.mark.parametrize("seed", seeds(1, 2))
@pytest.mark.parametrize("name", cases.CASES)
def test_simulation_matches_stepwise(name, seed):
    cluster, workload, policy = inputs(name, seed, (6, 25)[seed], 120)
    stream = sim.PodStream("extra", workload, sim.Poisson("60s"), sim.Exponential("5m"), usage=sim.Usage(0.3, spread=1))
    expected = bindings(cluster, [workload, stream], policy, seed, StepwisePlacer)
    assert max(expected[0]) > 0
    assert bindings(cluster, [workload, stream], policy, seed) == expected


@pytest.mark.compiled
@pytest.mark.parametrize("name", ["score", "filter-only", "pod-inputs"])
def test_simulation_fast_forwards(name):
    cluster, workload, policy = inputs(name, 0, 60, 120)
    batches = []

    class Counting(IndexedPlacer):
        def place(self, rows):
            batches.append(rows)
            return super().place(rows)

    placed, _, _ = bindings(cluster, [workload], policy, 0, lambda *args: Counting(*args[:2]))
    assert min(placed) >= 0
    assert len(batches) <= 2


@pytest.mark.compiled
def test_simulation_with_joining_nodes_matches_a_whole_array_score():
    @k8slab.node_score
    def per_node(node, pod):
        return pod.cpu_milli * node.free_cpu_milli / node.allocatable_cpu_milli**2

    @k8slab.score_plugin
    def whole_array(request_cpu_milli, free_cpu_milli, allocatable_cpu_milli, score):
        score[:] = request_cpu_milli * free_cpu_milli / allocatable_cpu_milli**2

    kind = sim.InstanceCatalogue.example()["general-16"]
    groups = [sim.NodeGroup(name="g", instance_type=kind, initial=2, max_size=50)]
    pods = sim.PodStream("s", cases.workload(np.random.default_rng(0), 9), sim.Poisson("8s"), sim.Exponential("10m"))
    scalers = [sim.ClusterAutoscaler(groups=groups)]
    actual, expected = (
        k8slab.Simulation(sim.cluster_of(groups), pods, policy=cases.FIRST_FIT.with_score(score), autoscalers=scalers)
        .run("30m")
        .frames["pods"]
        for score in (per_node, whole_array)
    )
    assert expected["node"].nunique() > 2
    assert actual.equals(expected)


@pytest.mark.compiled
@pytest.mark.parametrize("name", ["score", "preemption", "preemption-filter"])
def test_indexed_placer_follows_node_changes_and_nominations(name):
    cluster, workload, policy = inputs(name, 1, 12, 90)
    state = cluster.new_state()
    rows, placer = workload.add_to(state), IndexedPlacer(policy, state, seed=3)
    reference = StepwisePlacer(policy, state, 3)
    for step, batch in enumerate(np.split(rows[:80], 8)):
        if step % 2:
            labels = {"spot": Codes.constant("true", 1)}
            state.add_nodes([f"new{step}"], cluster.allocatable[:, :1], labels=labels)
        if step == 6:
            state.nominate(rows[80:83], np.array([12, 13, 14]))
        nodes = placer.place(batch)
        assert nodes.tolist() == reference.place(batch).tolist()
        state.bind(batch[nodes >= 0], nodes[nodes >= 0])
