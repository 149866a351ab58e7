"""Incremental per-node counts of matching pods against a full recount."""

from __future__ import annotations

import numpy as np
from hypothesis import given, settings
from hypothesis import strategies as st

from k8slab.datasets import Cluster
from k8slab.domain.columns import Codes
from k8slab.domain.pod_spec import Requirement
from k8slab.domain.selectors import selects
from k8slab.policies.incremental.match_counts import MatchCounts
from tests.support.strategies import examples

NODES = Cluster.of(["a", "b", "c"], [[10**6] * 3, [10**6] * 3, [99] * 3])
WEB, NOT_WEB = (Requirement("app", "In", ("web",)),), (Requirement("app", "NotIn", ("web",)),)
OLD = (*WEB, Requirement("version", "Exists"))
GROUPS = [("default", WEB), ("other", WEB), ("default", NOT_WEB), ("default", OLD), ("default", ())]
ACTS = st.sampled_from(["add", "add", "bind", "finish", "leave", "unbind", "remove", "label", "node", "ask"])


@settings(max_examples=examples(40), deadline=None)
@given(st.lists(st.tuples(ACTS, st.integers(0, 99)), max_size=40))
def test_match_counts_equal_full_recount(history):
    state = NODES.new_state()
    match_counts = MatchCounts(state)
    asked = GROUPS[:2]
    for act, what in [*history, ("ask", 4)]:
        pods = np.flatnonzero(state.pod_alive & (state.pod_phase == 0) & (state.pod_node < 0))
        bound = np.flatnonzero(state.pod_node >= 0)
        if act == "add":
            labels = {"app": Codes.of([(None, "web", "db")[what % 3]])}
            if what % 5 == 0:
                labels["version"] = Codes.of(["v1"])
            space = Codes.of(["default" if what % 2 else "other"])
            state.add_pods([f"p{state.pod_count}"], [[1, 1, 1]], namespaces=space, labels=labels)
        elif act == "node":
            state.add_nodes([f"n{state.node_count}"], [[10**6], [10**6], [99]])
        elif act == "ask":
            asked = [*dict.fromkeys([*asked, GROUPS[what % 5]])]
            numbers = match_counts.register(asked)
            match_counts.catch_up()
            for group, number in zip(asked, numbers.tolist(), strict=True):
                assert match_counts.counts[number, : state.node_count].tolist() == counted(state, *group)
        elif act == "bind" and len(pods):
            state.bind(pods[[what % len(pods)]], np.array([what % state.node_count]))
        elif len(bound):
            row = bound[[what % len(bound)]]
            if act == "finish":
                state.finish(int(row[0]))
            elif act == "leave":
                state.set_leaving(row, 1)
            elif act == "unbind":
                state.unbind(row)
            elif act == "remove":
                state.remove_pods(row)
            elif act == "label":
                state.update_pod(int(row[0]), labels={"app": "web"})


def counted(state, namespace, selector):
    found = [0] * state.node_count
    pods = state.pod_columns(np.arange(state.pod_count))
    for row in np.flatnonzero((state.pod_node >= 0) & (state.pod_leaving == 0)).tolist():
        if pods.namespaces[row] == namespace and selects(selector, pods.labels_of(row)):
            found[state.pod_node[row]] += 1
    return found
