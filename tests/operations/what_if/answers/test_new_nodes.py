"""Which node is copied for a new one, and what comes with the copy."""

import pytest

from k8slab.datasets import ZONE
from k8slab.errors import InputError, UnknownName
from k8slab.operations.what_if.new_nodes import add_nodes, attached_objects, models_by_zone
from tests.support.kubernetes.cluster_objects import live_pod, manifest, node
from tests.support.kubernetes.parsed import api_object, dump_of

TYPE = "node.kubernetes.io/instance-type"
ROLE = "node-role.kubernetes.io/control-plane"
GPU_TAINT = {"key": "gpu", "effect": "NoSchedule"}
NOT_READY = {"key": "node.kubernetes.io/not-ready", "effect": "NoSchedule"}
TYPED = [node("large", labels={TYPE: "m8"}), node("a1", labels={TYPE: "m4"}), node("b1", "b", labels={TYPE: "m4"})]


def models(nodes, like=None):
    return [model.name for model in models_by_zone(dump_of(*nodes), like).values()]


@pytest.mark.parametrize(
    ("like", "expected"),
    [(None, ["a1", "b1"]), ("m8", ["large"]), ("b1", ["b1"]), (f"{ZONE}=b", ["b1"])],
)
def test_model_is_the_most_common_kind_among_the_matching_nodes(like, expected):
    assert models(TYPED, like) == expected


@pytest.mark.parametrize("difference", [{"cpu": "8"}, {"taints": [GPU_TAINT]}])
def test_cpus_and_lasting_taints_distinguish_kinds(difference):
    assert models([node("odd", **difference), node("a1", taints=[NOT_READY]), node("a2")]) == ["a1"]


@pytest.mark.parametrize(
    "mark", [{"labels": {ROLE: ""}}, {"taints": [GPU_TAINT, {"key": ROLE, "effect": "NoSchedule"}]}]
)
def test_control_plane_node_is_copied_only_if_no_worker_matches(mark):
    servers = [node("s1", **mark), node("s2", **mark)]
    assert models([*servers, node("worker", labels={ROLE: "false"})]) == ["worker"]
    assert models(servers) == ["s1"]


@pytest.mark.parametrize(
    ("like", "error", "message"),
    [("m44", UnknownName, r"m4\b"), (f"{TYPE}=m44", UnknownName, r"m4\b"), ("pool=a", InputError, "label 'pool'")],
)
def test_unknown_model_is_refused_with_the_known_values(like, error, message):
    with pytest.raises(error, match=message):
        models([*TYPED, node("untyped")], like)


def test_copies_take_turns_in_the_zones_and_skip_taken_names():
    dump = dump_of(node("a1"), node("new-node-1", "b"))
    add_nodes(dump, 3, None)
    added = {item.name: item.labels[ZONE] for item in dump.of("Node")[2:]}
    assert added == {"new-node-0": "a", "new-node-2": "b", "new-node-3": "a"}


def test_copy_has_its_own_name_in_labels_and_no_temporary_state():
    labels = {"kubernetes.io/hostname": "host", "disk.example.com/node": "a1", "pool": "gpu"}
    dump = dump_of(node("a1", labels=labels, taints=[NOT_READY, GPU_TAINT], unschedulable=True))
    add_nodes(dump, 1, None)
    copy = dump.get("Node", "new-node-0")
    assert list(copy.labels.values()) == ["a", "new-node-0", "new-node-0", "gpu"]
    assert copy.spec.content == {"taints": [GPU_TAINT]}
    assert copy.status.get("allocatable")["cpu"] == "4"


def test_node_comes_with_its_limits_its_devices_and_the_pods_that_no_controller_adds():
    ending = live_pod("ending", "a", owner=("Node", "a"))
    ending["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z"
    dump = dump_of(
        *(node(name) for name in "ab"),
        *(api_object("CSINode", name) for name in "ab"),
        *(api_object("ResourceSlice", f"gpus-{name}", nodeName=name, pool={"name": name}) for name in "ab"),
        manifest("DaemonSet", "known"),
        live_pod("known", "a", owner=("DaemonSet", "known")),
        live_pod("unknown", "a", owner=("DaemonSet", "unknown")),
        live_pod("static", "a", owner=("Node", "a")),
        live_pod("elsewhere", "b", owner=("Node", "b")),
        live_pod("web", "a", owner=("ReplicaSet", "web")),
        live_pod("bare", "a"),
        ending,
    )
    assert [item.name for item in attached_objects(dump, "a")] == ["a", "gpus-a", "unknown", "static"]
    add_nodes(dump, 1, "a")
    copies = [item.name for item in attached_objects(dump, "new-node-0")]
    assert copies == ["new-node-0", "gpus-a-new-node-0", "unknown-new-node-0", "static-new-node-0"]
    assert dump.get("ResourceSlice", "gpus-a-new-node-0").spec.get("pool") == {"name": "a-new-node-0"}
