"""A dump's NodeClaims, its minValues and the version of its Karpenter."""

import warnings

import pytest

import k8slab
from k8slab.datasets.kubernetes.pruning import redact
from k8slab.errors import InputError, InputWarning
from k8slab.infrastructure.kubernetes.kinds import SNAPSHOT_KINDS
from k8slab.simulation import InstanceCatalogue, InstanceType
from tests.support.kubernetes.cluster_objects import live_pod, manifest, node, pod_spec

TYPE, ZONE = "node.kubernetes.io/instance-type", "topology.kubernetes.io/zone"
NAME = "app.kubernetes.io/name"
CATALOGUE = InstanceCatalogue([InstanceType(name="box", resources={"cpu": 4, "memory": "16Gi"}, price_per_hour=1)])
MEMBER = node("idle", labels={"karpenter.sh/nodepool": "main", TYPE: "box"})


def at(hour):
    return f"2026-03-02T{hour:02}:00:00Z"


def karpenter_object(kind, name, **fields):
    return {"apiVersion": "karpenter.sh/v1", "kind": kind, "metadata": {"name": name}, **fields}


def pool(*requirements, consolidate_after="2h", **spec):
    template = {"spec": {"requirements": list(requirements)}}
    spec = {"template": template, "disruption": {"consolidateAfter": consolidate_after}, **spec}
    return karpenter_object("NodePool", "main", spec=spec)


def claim(*conditions, initialized="True", **status):
    conditions = [{"type": "Initialized", "status": initialized, "lastTransitionTime": at(8)}, *conditions]
    status = {"nodeName": "idle", "conditions": conditions, **status}
    return karpenter_object("NodeClaim", "main-x7k2p", spec={"expireAfter": "720h"}, status=status)


def adopted(*objects, catalogue=CATALOGUE):
    """Return the simulation of a dump that was taken at noon, and its notices by code."""
    metadata = {"annotations": {"k8slab.io/snapshot": "1", "k8slab.io/time": at(12)}}
    dump = {"apiVersion": "v1", "kind": "List", "metadata": metadata, "items": [MEMBER, *objects]}
    with warnings.catch_warnings(action="ignore"):
        simulation = k8slab.Simulation.from_kubernetes(dump, catalogue=catalogue)
    return simulation, {notice.code: notice.message for notice in simulation.cluster.notices}


@pytest.mark.parametrize(
    ("item", "ages"),
    [
        (claim(lastPodEventTime=at(11)), {"idle": 3600}),
        (claim(), {"idle": 4 * 3600}),
        (claim(lastPodEventTime=at(13)), {"idle": 0}),
        (claim(initialized="Unknown"), None),
    ],
)
def test_timer_starts_at_the_last_pod_event_or_else_at_the_initialization(item, ages):
    simulation, notices = adopted(pool(), redact(item))
    assert simulation.autoscalers[0].pod_event_ages == ages
    assert set(notices) == (set() if ages else {"no-node-claim"})


def test_node_that_has_long_been_empty_is_removed_at_once():
    assert "NodeClaim" in SNAPSHOT_KINDS
    runs = (adopted(pool(), *claims)[0].run("1m", progress=False) for claims in ([claim()], []))
    assert [run.metrics["nodes_removed"][0] for run in runs] == [1, 0]


@pytest.mark.parametrize(
    ("settings", "is_reported"),
    [
        ({}, True),
        ({"consolidate_after": "0s"}, False),
        ({"consolidate_after": "Never"}, False),
        ({"replicas": 1}, False),
    ],
)
def test_missing_node_claim_is_reported_if_the_timer_matters(settings, is_reported):
    assert ("no-node-claim" in adopted(pool(**settings))[1]) == is_reported


def test_node_claim_without_a_node_is_reported_unless_it_is_being_deleted():
    booting = claim(nodeName="")
    assert "main-x7k2p" in adopted(pool(), booting)[1]["booting-claim"]
    booting["metadata"]["deletionTimestamp"] = at(11)
    assert "booting-claim" not in adopted(pool(), booting)[1]


@pytest.mark.parametrize(
    ("status", "reason", "has_drifted"),
    [("True", "AMIDrift", True), ("False", "AMIDrift", False), ("True", "RequirementsDrifted", False)],
)
def test_drift_that_the_provider_found_is_read(status, reason, has_drifted):
    _, notices = adopted(pool(), claim({"type": "Drifted", "status": status, "reason": reason}))
    assert ("drifted-node" in notices) == has_drifted


@pytest.mark.long
def test_applied_node_claim_is_not_called_safe():
    applied = karpenter_object("NodeClaim", "extra", spec={"expireAfter": "720h"})
    with pytest.warns(InputWarning, match="not evaluated"):
        answer = k8slab.ClusterWhatIf([MEMBER], progress=False).change(apply=[applied])
    assert "Karpenter launches a node" in answer.unevaluated[0].message


@pytest.mark.parametrize(
    ("image", "labels", "version", "notice"),
    [
        ("public.ecr.aws/karpenter/controller:1.13.2@sha256:ab", {}, "1.13.2", "karpenter-version"),
        ("public.ecr.aws/karpenter/controller:v0.37.0", {}, "0.37.0", "karpenter-version"),
        ("public.ecr.aws/karpenter/controller:1.14.0", {}, "1.14.0", None),
        ("public.ecr.aws/karpenter/controller:1.16.3-rc.1", {}, "1.16.3", None),
        ("public.ecr.aws/karpenter/controller:1.17.0", {}, "1.17.0", "newer-autoscaler"),
        ("public.ecr.aws/karpenter/controller:latest", {}, None, None),
        ("mirror/controller", {NAME: "karpenter", "app.kubernetes.io/version": "1.2.1"}, "1.2.1", "karpenter-version"),
        ("mirror/controller:1.2.1", {NAME: "web", "app.kubernetes.io/version": "1.2.1"}, None, None),
    ],
)
@pytest.mark.parametrize("kind", ["Deployment", "Pod"])
def test_version_of_karpenter_is_read_and_reported_unless_it_is_modeled(kind, image, labels, version, notice):
    spec = pod_spec()
    spec["containers"][0]["image"] = image
    controller = manifest(kind, "karpenter", spec) if kind == "Deployment" else live_pod("karpenter-1", "idle", spec)
    controller["metadata"]["labels"] = labels
    simulation, notices = adopted(pool(), claim(), controller)
    assert simulation.autoscalers[0].version == version
    assert notices.keys() & {"karpenter-version", "newer-autoscaler"} == {notice} - {None}


def at_least(key, count):
    return {"key": key, "operator": "Exists", "minValues": count}


def test_min_values_apply_to_the_labels_of_a_catalog():
    simulation, notices = adopted(pool(at_least(TYPE, 3), at_least(TYPE, 2), at_least(ZONE, 2)), claim())
    assert simulation.autoscalers[0].node_pools[0].min_values == {TYPE: 3}
    assert "node-pool-setting" not in notices
    simulation, notices = adopted(pool(at_least(TYPE, 3)), claim(), catalogue=None)
    assert simulation.autoscalers[0].node_pools[0].min_values is None
    assert "minValues of main" in notices["node-pool-setting"]
    with pytest.raises(InputError, match="minValues"):
        adopted(pool(at_least(TYPE, 51)))
