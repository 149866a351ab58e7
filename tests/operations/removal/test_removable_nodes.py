"""`removable_nodes` against a reference implementation and worked examples."""

from typing import Any

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import k8slab
from k8slab.analysis.frames import check_frame
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.moving import disruption_properties
from k8slab.domain.cluster.api_objects import ApiObjects, DisruptionBudget
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.cluster.pod_spec import HOSTNAME, Owner, PodSpec, PodTerm, Requirement
from k8slab.domain.node_autoscaling.disruption_labels import (
    DELETION_COST,
    DO_NOT_DISRUPT,
    LOCAL_STORAGE,
    SAFE_TO_EVICT,
    SCALE_DOWN_DISABLED,
    SCRATCH_STORAGE,
)
from k8slab.errors import InputError
from k8slab.state import ClusterState
from tests.support.strategies import at_least, examples

OWNED = PodSpec(owner=Owner("apps/v1", "ReplicaSet", "web"))


def state_of(nodes, pods, **columns):
    """Build a state from the cores of each node, and the (node, cores) of each pod."""
    state = ClusterState()
    amounts = np.array([[1000 * cores for cores in nodes], [2**34] * len(nodes), [20] * len(nodes)])
    labels = {HOSTNAME: Codes.of([f"n{k}" for k in range(len(nodes))])}
    state.add_nodes([f"n{k}" for k in range(len(nodes))], amounts, labels=labels)
    if pods:
        given_specs = {"specs": Codes.constant(OWNED, len(pods)), **columns}
        rows = state.add_pods(
            [f"p{k}" for k in range(len(pods))], [[1000 * cores, 1, 1] for _, cores in pods], **given_specs
        )
        state.bind(rows, np.array([node for node, _ in pods]))
    return state


def naive_moves(nodes, pods):
    """For each node, move its pods to other nodes by first fit. Return the moves, or None if a pod does not fit."""
    answer = []
    for node in range(len(nodes)):
        free = [cores - sum(c for n, c in pods if n == k) for k, cores in enumerate(nodes)]
        moves = []
        for number, (where, cores) in enumerate(pods):
            if where == node:
                found = next((k for k in range(len(nodes)) if k != node and free[k] >= cores), None)
                if found is None:
                    break
                free[found] -= cores
                moves.append((f"p{number}", f"n{found}"))
        answer.append(moves if len(moves) == sum(where == node for where, _ in pods) else None)
    return answer


@st.composite
def nodes_and_pods(draw: Any) -> tuple[list[int], list[tuple[int, int]]]:
    nodes = draw(st.lists(st.integers(1, 6), min_size=1, max_size=5))
    pods = []
    for node, cores in enumerate(nodes):
        while cores and draw(st.booleans()):
            asked = draw(st.integers(1, cores))
            cores -= asked
            pods.append((node, asked))
    return nodes, pods


@pytest.mark.long
@settings(max_examples=examples(40), deadline=None)
@given(nodes_and_pods())
def test_result_matches_the_reference(case):
    nodes, pods = case
    found = k8slab.removable_nodes(state_of(nodes, pods), progress=False)
    answer = naive_moves(nodes, pods)
    assert found.frame["removable"].tolist() == [moves is not None for moves in answer]
    for node, moves in enumerate(answer):
        mine = found.moves[found.moves["node"] == f"n{node}"]
        assert list(zip(mine["pod"], mine["target"], strict=True)) == (moves or [])


@pytest.mark.long
@settings(max_examples=at_least(10), deadline=None)
@given(nodes_and_pods())
def test_inapplicable_anti_affinity_does_not_change_the_result(case):
    nodes, pods = case
    away = PodTerm("rack", (Requirement("app", "In", ("none",)),))  # no node has a rack
    specs = Codes.constant(PodSpec(owner=OWNED.owner, anti_affinity=(away,)), len(pods))
    plain = k8slab.removable_nodes(state_of(nodes, pods), progress=False)
    found = k8slab.removable_nodes(state_of(nodes, pods, specs=specs), progress=False)
    assert found.frame["removable"].tolist() == plain.frame["removable"].tolist()
    assert found.moves.equals(plain.moves)


def test_every_blocking_reason_is_reported():
    pods = [(0, 1), (1, 1), (2, 1), (3, 1), (4, 4), (5, 1), (7, 1)]
    labels = {
        LOCAL_STORAGE: Codes.of([None, "true", None, None, None, None, None]),
        SAFE_TO_EVICT: Codes.of([None, None, "false", None, None, None, None]),
        "app": Codes.of([None, None, None, "web", None, "lone", None]),
    }
    only = PodSpec(owner=OWNED.owner, node_selector=((HOSTNAME, "n5"),))
    specs = Codes.of([None, OWNED, OWNED, OWNED, OWNED, only, PodSpec(owner=Owner("v1", "DaemonSet", "agent"))])
    state = state_of([4, 4, 4, 4, 4, 4, 0, 4], pods, labels=labels, specs=specs)
    budget = DisruptionBudget("default", "web", (Requirement("app", "In", ("web",)),), 0)
    state.set_objects(ApiObjects(budgets=(budget,)))
    found = k8slab.removable_nodes(state, progress=False)
    check_frame("removable_nodes", found.frame)
    check_frame("removable_nodes.moves", found.moves)
    rows = found.frame[["held_by", "reason", "pod"]].to_numpy(dtype=object).tolist()
    assert [row[:2] for row in rows] == [
        ["pod", "NotReplicated"],
        ["local storage", "LocalStorageRequested"],
        ["pod", "NotSafeToEvictAnnotation"],
        ["budget", "budget default/web allows no disruption"],
        ["room", "no other node has enough cpu"],
        ["affinity", "no other node that its tolerations, selectors and affinity allow"],
        ["", ""],
        ["", ""],
    ]
    assert [row[2] for row in rows[:6]] == ["p0", "p1", "p2", "p3", "p4", "p5"]
    assert found.frame["pods"].tolist() == [1, 1, 1, 1, 1, 1, 0, 0]
    assert "2 of 8 nodes are removable" in found._repr_html_()
    assert not any(text in found._repr_html_() for text in ("NaN", "None"))
    assert "1 node blocked by pods without a built-in controller (pass bare_pods_move=True" in repr(found)
    assert found.summary["nodes"].sum() == 8
    moving = k8slab.removable_nodes(state, bare_pods_move=True, progress=False)
    assert moving.frame["removable"].tolist() == [True, *[False] * 5, True, True]
    assert "without a controller" not in repr(moving)
    assert moving.moves.to_numpy(dtype=object).tolist() == [["n0", "p0", "n1"]]


def test_annotations_and_volumes_in_a_dump_block_removal():
    def node(name, **notes):
        return {
            "kind": "Node",
            "metadata": {"name": name, "annotations": notes},
            "status": {"allocatable": {"cpu": "4", "memory": "8Gi", "pods": "9"}},
        }

    def pod(name, on, volume=None, **notes):
        owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "r", "uid": "u", "controller": True}
        return {
            "kind": "Pod",
            "metadata": {"name": name, "annotations": notes, "ownerReferences": [owner]},
            "spec": {"nodeName": on, "containers": [{"name": "c"}], "volumes": [volume] if volume else []},
            "status": {"phase": "Running"},
        }

    items = [
        node("kept", **{SCALE_DOWN_DISABLED: "true"}),
        *map(node, ("disk", "memory", "cost")),
        pod("a", "kept"),
        pod("b", "disk", {"name": "v", "emptyDir": {}}),
        pod("c", "memory", {"name": "v", "emptyDir": {"medium": "Memory"}}),
        pod("d", "cost", **{DELETION_COST: "-5", DO_NOT_DISRUPT: "true"}),
    ]
    cluster = k8slab.Cluster.from_kubernetes({"kind": "List", "items": items})
    found = k8slab.removable_nodes(cluster, progress=False).frame.set_index("node")
    assert found["held_by"].to_dict() == {"kept": "node", "disk": "local storage", "memory": "", "cost": "pod"}
    assert found["reason"]["kept"] == "ScaleDownDisabledAnnotation"
    labels = cluster.bound.labels
    assert labels[DELETION_COST].to_array().tolist()[-1] == "-5"
    assert labels[DO_NOT_DISRUPT].to_array().tolist()[-1] == "true"


@pytest.mark.parametrize(("named", "holds"), [("", True), ("v", True), ("w,v", False), ("v, w", True)])
def test_safe_to_evict_local_volumes_do_not_block_removal(named, holds):
    notes = {"cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes": named}
    volumes = [{"name": "v", "emptyDir": {}}, {"name": "w", "hostPath": {"path": "/"}}, {"name": "x", "secret": {}}]
    made = ApiObject("Pod", {"metadata": {"name": "p", "annotations": notes}, "spec": {"volumes": volumes}})
    assert disruption_properties(made) == {LOCAL_STORAGE if holds else SCRATCH_STORAGE: "true"}


def test_budget_with_an_empty_selector_covers_its_namespace():
    for selector, could in (((), [False, True]), (None, [True, True])):
        state = state_of([4, 4], [(0, 1)])
        state.set_objects(ApiObjects(budgets=(DisruptionBudget("default", "all", selector, 0),)))
        assert k8slab.removable_nodes(state, progress=False).frame["removable"].tolist() == could


def test_anti_affinity_blocks_removal():
    alone = PodTerm(HOSTNAME, (Requirement("app", "In", ("db",)),), ("default",))
    spec = PodSpec(owner=OWNED.owner, anti_affinity=(alone,))
    labels = {"app": Codes.constant("db", 2)}
    state = state_of([4, 4], [(0, 1), (1, 1)], specs=Codes.constant(spec, 2), labels=labels)
    found = k8slab.removable_nodes(state, progress=False)
    assert found.frame["held_by"].tolist() == ["affinity", "affinity"]
    assert found.frame["reason"][0] == "no other node satisfies the inter-pod constraints"


def test_pods_of_one_node_compete_for_free_capacity():
    found = k8slab.removable_nodes(state_of([8, 3], [(0, 2), (0, 2), (1, 0)]), progress=False)
    assert found.frame["reason"].tolist() == ["other pods of this node take the remaining capacity", ""]


def test_scoring_uses_the_policy_to_choose_targets():
    state = state_of([4, 8, 8], [(0, 1), (1, 4)])
    first, best = (
        k8slab.removable_nodes(state, "least-allocated", scoring=scoring, progress=False).moves["target"][0]
        for scoring in (False, True)
    )
    assert (first, best) == ("n1", "n2")


def test_invalid_input_is_rejected():
    with pytest.raises(InputError, match="has no bound pods"):
        k8slab.removable_nodes(k8slab.Cluster.synthetic(2))
    with pytest.raises(InputError, match="type str; expected a Cluster, a Placement or a ClusterState"):
        k8slab.removable_nodes("cluster")


@pytest.mark.long
def test_placement_is_accepted_as_input():
    cluster = k8slab.Cluster.synthetic(20)
    placement = k8slab.schedule(cluster, k8slab.Workload.synthetic(pods=100, cluster=cluster), "most-allocated")
    found = k8slab.removable_nodes(placement, bare_pods_move=True, progress=False)
    assert len(found.frame) == 20
    assert found.frame["removable"].any()
