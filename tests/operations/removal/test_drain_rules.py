"""Which pods keep a node under cluster-autoscaler, `removable_nodes` and the descheduler."""

from datetime import UTC, datetime

import pytest

import k8slab
from k8slab.simulation import ClusterAutoscaler, Descheduler
from tests.support.kubernetes.cluster_objects import live_pod, node, pod_spec
from tests.support.paths import ROOT

pytestmark = pytest.mark.filterwarnings("ignore:The controllers of")
SAFE, PROTECT = "cluster-autoscaler.kubernetes.io/safe-to-evict", "karpenter.sh/do-not-disrupt"
DISK, MEMORY = ({"name": "tmp", "emptyDir": source} for source in ({}, {"medium": "Memory"}))


def pod(name="p", namespace="default", volume=None, annotations=None, owner="ReplicaSet"):
    made = live_pod(name, "a", pod_spec("500m", volumes=[volume] if volume else []), (owner, "r"), namespace=namespace)
    made["metadata"]["annotations"] = annotations
    return made


def reason(objects, name="a", minutes=0):
    cluster, now = k8slab.Cluster.from_kubernetes(objects), datetime(2026, 1, 1, *divmod(minutes, 60), tzinfo=UTC)
    return k8slab.removable_nodes(cluster, now=now, progress=False).frame.set_index("node")["reason"][name]


@pytest.mark.parametrize(
    ("case", "name", "expected"),
    [
        ("removable-control-plane", "oak", "it is a control-plane node"),
        ("removable-do-not-disrupt", "alder", f"pod has {PROTECT}"),
        ("removable-do-not-disrupt", "birch", ""),
    ],
)
def test_protected_node_of_a_dump_is_not_removable(case, name, expected):
    assert reason(ROOT / f"tests/simulation/adoption/dumps/{case}.yaml", name) == expected


def test_node_is_protected_by_its_role_or_annotation():
    annotated = node("a")
    annotated["metadata"]["annotations"] = {PROTECT: "true"}
    assert reason([annotated, node("b"), pod()]) == f"node has {PROTECT}"
    master = node("a", labels={"node-role.kubernetes.io/master": "true"})
    tainted = node("a", taints=[{"key": "node-role.kubernetes.io/control-plane", "effect": "NoSchedule"}])
    assert {reason([made, node("b"), pod()]) for made in (master, tainted)} == {"it is a control-plane node"}


@pytest.mark.parametrize(
    ("settings", "at_first", "later"),
    [
        ({"annotations": {SAFE: "on-completion"}}, True, True),
        ({"namespace": "kube-system", "volume": DISK}, True, False),
        ({"namespace": "kube-system", "annotations": {SAFE: "on-completion"}}, True, True),
        ({"annotations": {PROTECT: "30m"}}, True, False),
        ({"annotations": {PROTECT: "true"}, "owner": "DaemonSet"}, True, True),
        ({"annotations": {PROTECT: "true", SAFE: "true"}}, True, True),
        ({"annotations": {PROTECT: "false"}}, False, False),
    ],
)
def test_pod_keeps_its_node_at_first_and_after_two_hours(settings, at_first, later):
    objects = [node("a"), node("b"), pod(**settings)]
    assert [bool(reason(objects, minutes=minutes)) for minutes in (1, 120)] == [at_first, later]


@pytest.mark.long
@pytest.mark.parametrize(
    ("settings", "flag"),
    [
        ({"volume": DISK}, "skip_nodes_with_local_storage"),
        ({"namespace": "kube-system"}, "skip_nodes_with_system_pods"),
    ],
)
def test_cluster_autoscaler_flags_let_a_node_go(settings, flag):
    objects = [node("a", labels={"node-group": "main"}), node("b"), pod(**settings)]
    for skips in True, False:
        scaler = ClusterAutoscaler(groups=[{"name": "main", "instance_type": "general-4"}], **{flag: skips})
        run = k8slab.Simulation.from_kubernetes(objects, autoscalers=[scaler]).run("25m", progress=False)
        assert run.metrics["nodes_removed"][0] == (not skips)


@pytest.mark.parametrize(
    ("settings", "evictions"),
    [
        ({}, 2),
        ({"namespace": "kube-system"}, 2),
        ({"annotations": {SAFE: "false"}}, 2),
        ({"volume": MEMORY}, 0),
        ({"volume": DISK, "annotations": {SAFE: "true"}}, 0),
        ({"volume": DISK, "annotations": {f"{SAFE}-local-volumes": "tmp"}}, 0),
    ],
)
def test_descheduler_has_its_own_protections(settings, evictions):
    objects = [node("a"), node("b"), *(pod(f"p{number}", **settings) for number in range(6))]
    run = k8slab.Simulation.from_kubernetes(objects, autoscalers=[Descheduler()]).run("6m", progress=False)
    assert len(run.frames.descheduling) == evictions
