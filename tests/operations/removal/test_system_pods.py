"""The pods of kube-system that keep their nodes."""

from datetime import UTC, datetime

import pytest

import k8slab
from tests.support.kubernetes.cluster_objects import budget, live_pod, node

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")


@pytest.mark.parametrize(
    ("app", "allowed", "expected"), [("dns", 1, ""), ("dns", 0, "budget"), ("web", 1, "UnmovableKubeSystemPod")]
)
def test_budget_decides_for_the_system_pod_that_it_selects(app, allowed, expected):
    pod = live_pod("dns-0", "a", owner=("ReplicaSet", "dns"), labels={"app": "dns"}, namespace="kube-system")
    limit = budget(app, maxUnavailable=allowed) | {"status": {"disruptionsAllowed": allowed}}
    limit["metadata"]["namespace"] = "kube-system"
    cluster = k8slab.Cluster.from_kubernetes([node("a"), node("b"), pod, limit])
    frame = k8slab.removable_nodes(cluster, now=datetime(2026, 1, 1, tzinfo=UTC), progress=False).frame
    reason = frame.set_index("node")["reason"]["a"]
    assert expected in reason
    assert bool(reason) == bool(expected)


@pytest.mark.parametrize(("namespace", "expected"), [("kube-system", True), ("default", False)])
def test_api_server_marks_a_control_plane_node_only_in_kube_system(namespace, expected):
    pod = live_pod("api", "a", owner=("ReplicaSet", "api"), labels={"component": "kube-apiserver"}, namespace=namespace)
    frame = k8slab.removable_nodes(k8slab.Cluster.from_kubernetes([node("a"), node("b"), pod]), progress=False).frame
    assert ("control-plane" in frame.set_index("node")["reason"]["a"]) == expected
