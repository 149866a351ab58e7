"""The table of allowed nodes equals a new one after any change of the nodes."""

import numpy as np
import pytest

import k8slab
from k8slab.application.jobs.allowed_nodes import AllowedNodes
from k8slab.domain.cluster.columns import Codes, Taint
from k8slab.domain.cluster.pod_spec import HOSTNAME, PodSpec
from k8slab.state import ClusterState


@pytest.mark.mostly_long
@pytest.mark.parametrize("selector", [("pool", "a"), (HOSTNAME, "n3")])
def test_table_follows_added_updated_and_removed_nodes(selector):
    random = np.random.default_rng(0)
    policy = k8slab.policy("kube-default")
    state = ClusterState()
    specs = Codes.of([None, PodSpec(node_selector=(selector,))])
    samples = state.add_pods(["any", "selecting"], [[100, 1, 1]] * 2, specs=specs).tolist()
    allowed = AllowedNodes(state, policy)
    for step in range(120):
        version = state.version
        alive = np.flatnonzero(state.node_alive)
        if len(alive) < 4:
            name = f"n{state.node_count}"
            labels = {"pool": Codes.of(["ab"[random.integers(2)]]), HOSTNAME: Codes.of([name])}
            state.add_nodes([name], [[1000], [8], [5]], labels=labels)
        elif random.random() < 0.3:
            state.remove_node(int(random.choice(alive)))
        else:
            state.update_node(int(random.choice(alive)), taints=(Taint("busy"),) * int(random.integers(2)))
        for change in state.changes(version):
            allowed.nodes_changed(change.node_rows)
        if step == 20:
            allowed.classes_added()
        known = samples[: 1 if step < 20 and selector[0] == "pool" else 2]
        nodes = state.node_columns()
        assert allowed.table(nodes, known).tolist() == AllowedNodes(state, policy).table(nodes, known).tolist()
    assert allowed.table(nodes, samples)[0].any()
