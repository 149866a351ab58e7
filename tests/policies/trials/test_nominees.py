"""With nominated pods, placement and the search for victims on the resident tables equal the NumPy plugins."""

from collections import Counter
from dataclasses import replace

import numpy as np
import pytest

from k8slab import DefaultPreemption
from k8slab.application.disruption.budgets import DisruptionBudgets
from k8slab.application.disruption.evictor import Evictor
from k8slab.application.runtime.event_log import EventLog
from k8slab.application.scheduling.preemptor import Preemptor
from k8slab.policies import plugins, policy
from k8slab.policies.engine.compiled import tie_break_args
from k8slab.policies.incremental.victims import VictimFinder
from k8slab.policies.resident.cache import TableCache
from k8slab.policies.resident.nominees import decide_with_nominees
from tests.support.scheduling.changing_cluster import ChangingCluster
from tests.support.strategies import at_least

PREEMPTING = policy("kube-default").with_filter(plugins.GpuDeviceFit())
PLACING = replace(PREEMPTING, post_filter=None)


def add_pods(cluster, count):
    """Add pods with random priorities, and nominate some of them."""
    rows = cluster.add_pods(count)
    for row in rows.tolist():
        cluster.state.update_pod(row, priority=cluster.pick([0, 1, 2]))
        if cluster.rng.random() < 0.3:
            cluster.state.nominate(row, cluster.pick(np.flatnonzero(cluster.state.node_alive)))
    return rows


def bind(state, rows, nodes):
    state.bind(rows[nodes >= 0], nodes[nodes >= 0], force=True)


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("seed", range(at_least(3)))
def test_placement_with_nominated_pods_equals_the_plugins(seed):
    cluster, compared = ChangingCluster(seed), 0
    state, cache = cluster.state, TableCache(PLACING, cluster.state)
    for _ in range(40):
        rows = add_pods(cluster, 6)[2:]
        nodes, pods = state.node_columns(), state.pod_columns(rows)
        expected = PLACING.place(nodes, pods, seed=seed, path="stepwise")
        with cache.current(nodes) as tables:
            found = decide_with_nominees(tables, pods, tie_break_args(pods, seed, PLACING.ties))
        if found is not None:
            compared += 1
            assert found.node_rows.tolist() == expected.node_rows.tolist()
            assert found.devices.sum(axis=1).tolist() == expected.devices.sum(axis=1).tolist()
        bind(state, rows, expected.node_rows)
        state.remove_pods(state.pending_rows()[:-8])
        cluster.change()
    assert compared > 10


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("seed", range(at_least(3)))
def test_victims_of_pods_with_constraints_equal_those_of_the_plugins(seed, monkeypatch):
    cluster, outcomes, find = ChangingCluster(seed), Counter(), VictimFinder.find
    state, sink = cluster.state, EventLog()
    rule = replace(PREEMPTING, post_filter=DefaultPreemption(0, 2 + seed % 2 * 98))
    quick, slow = (
        Preemptor(state, rule, Evictor(state, sink), DisruptionBudgets(state), sink, seed=seed, compiled=compiled)
        for compiled in (True, False)
    )

    def counting_find(finder, pod, nominated, budgets, filtered=None):
        found = find(finder, pod, nominated, budgets, filtered)
        outcomes[filtered is not None, found is not None and found.node_row >= 0] += 1
        return found

    monkeypatch.setattr(VictimFinder, "find", counting_find)
    # The kernel does not support pods that hold more than they request.
    spec = cluster.spec
    monkeypatch.setattr(cluster, "spec", lambda: replace(spec(), adjustments=()))
    for _ in range(30):
        rows = add_pods(cluster, 6)
        bind(state, rows, PLACING.place(state.node_columns(), state.pod_columns(rows), path="stepwise").node_rows)
        state.remove_pods(state.pending_rows()[:-4])
        cluster.change()
        for row in state.pending_rows().tolist():
            pod, nominated = state.pod_columns(np.array([row])), int(state.pod_nominated[row])
            np.testing.assert_equal(quick._search(pod, 0, nominated), slow._search(pod, 0, nominated))
    assert outcomes[True, True] > 3
    assert outcomes[True, False] > 3
