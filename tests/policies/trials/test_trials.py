"""The resident tables, and the compiled trials on them, decide as the NumPy plugins do."""

from collections import Counter
from dataclasses import replace

import numpy as np
import pytest

from k8slab.domain.cluster.pod_spec import HOSTNAME, HostPort
from k8slab.policies import policy
from k8slab.policies.engine.compiled import tie_break_args
from k8slab.policies.resident import topology
from k8slab.policies.resident.cache import TableCache
from k8slab.policies.trials.inputs import filters_only
from k8slab.policies.trials.placement import TrialPlacement
from k8slab.policies.trials.reference import SnapshotTrial
from k8slab.policies.trials.trial import DRAINED, OVER_BUDGET
from tests.support.scheduling.changing_cluster import ChangingCluster
from tests.support.scheduling.trials import DEFAULT, bind_some, exercise

SEEDS = [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in (1, 2))]


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("seed", SEEDS)
def test_resident_tables_decide_as_numpy_on_a_changing_state(seed):
    cluster = ChangingCluster(seed)
    state, cache, built = cluster.state, TableCache(DEFAULT, cluster.state), set()
    for _ in range(70):
        rows = cluster.add_pods(3)
        nodes, pods = state.node_columns(), state.pod_columns(rows)
        expected = DEFAULT.place(nodes, pods, seed=seed, path="stepwise")
        with cache.current(nodes) as tables:
            found = tables.decide(pods, tie_break_args(pods, seed, DEFAULT.ties))
        built.add(tables)
        placed = found.node_rows >= 0
        assert found.node_rows.tolist() == expected.node_rows.tolist()
        assert found.devices.sum(axis=1).tolist() == expected.devices.sum(axis=1).tolist()
        state.bind(rows[placed], found.node_rows[placed])
        cluster.change()
    # Only the two label keys of the selectors make the tables start again.
    assert len(built) <= 3


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.ci_cases(2)
@pytest.mark.parametrize("scoring", [False, True])
@pytest.mark.parametrize("seed", SEEDS)
def test_compiled_trial_equals_the_reference(seed, scoring):
    cluster, rule = ChangingCluster(seed), filters_only(DEFAULT, scoring=scoring)
    state, placement, outcomes = cluster.state, TrialPlacement(rule, cluster.state), Counter()
    for step in range(12):
        for _ in range(2):
            bind_some(cluster)
            cluster.change()
        pending = cluster.add_pods(9)
        pods = np.flatnonzero(state.pod_alive)
        expected = exercise(SnapshotTrial(rule, state, pods), cluster, (seed, step), pending)
        with placement.trial(pods) as trial:
            assert trial.is_compiled
            assert exercise(trial, cluster, (seed, step), pending) == expected
        outcomes.update(min(outcome, 0) for outcome in expected[-1])
    assert outcomes.keys() == {DRAINED, OVER_BUDGET, 0}


@pytest.mark.long
def test_counts_per_host_do_not_grow_with_the_nodes_that_have_left():
    cluster = ChangingCluster(0)
    state, cache, sizes = cluster.state, TableCache(DEFAULT, cluster.state), []
    cluster.specs = [replace(cluster.spec(), spread=(replace(cluster.spread(), topology_key=HOSTNAME),))]
    pods = state.pod_columns(np.array([cluster.add_pod()]))
    for _ in range(60):
        cluster.add_node()
        state.remove_node(int(np.flatnonzero(state.node_alive)[0]))
        with cache.current(state.node_columns()) as tables:
            tables.decide(pods, tie_break_args(pods, 0, "lowest"))
            sizes.append(len(tables.arrays().counts))
    assert 0 < sizes[-1] <= sizes[10]


def test_the_reference_takes_over_beyond_the_memory_limit(monkeypatch):
    cluster = ChangingCluster(0)
    cluster.specs = [replace(cluster.spec(), ports=(HostPort(80),))]
    pods = np.array([cluster.add_pod()])
    placement = TrialPlacement(filters_only(DEFAULT, scoring=False), cluster.state)
    with monkeypatch.context() as patch:
        patch.setattr(topology, "MAX_COUNTS", 0)
        with placement.trial(pods) as trial:
            assert not trial.is_compiled
            expected = trial.feasible(pods[0]).tolist()
    with placement.trial(pods) as trial:
        assert trial.is_compiled
        assert trial.feasible(pods[0]).tolist() == expected


def test_a_filter_without_a_kernel_uses_the_reference():
    cluster = ChangingCluster(0)
    rule = filters_only(policy("fgd"), scoring=False)
    with TrialPlacement(rule, cluster.state).trial(cluster.add_pods(1)) as trial:
        assert not trial.is_compiled


def test_an_interrupted_trial_leaves_no_trace():
    cluster = ChangingCluster(1)
    pods = cluster.add_pods(1)
    placement = TrialPlacement(filters_only(DEFAULT, scoring=False), cluster.state)
    with pytest.raises(KeyboardInterrupt), placement.trial(pods) as trial:  # noqa: PT012
        expected = trial.feasible(pods[0]).tolist()
        trial.remove_node(expected.index(True))
        raise KeyboardInterrupt
    with placement.trial(pods) as trial:
        assert trial.feasible(pods[0]).tolist() == expected
