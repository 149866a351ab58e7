"""An Argo Rollout becomes a Deployment that needs the same capacity."""

import pytest

from k8slab.datasets.kubernetes.kinds.custom import EXPANDED_FROM
from k8slab.datasets.kubernetes.kinds.merging import merged
from k8slab.datasets.kubernetes.pods import owner_of
from k8slab.datasets.kubernetes.sources import Item
from k8slab.datasets.kubernetes.templates import template_pod
from k8slab.operations.what_if.applying.argo import convert_running, deployment_fields, with_referenced_template
from k8slab.operations.what_if.change import Change
from tests.support.kubernetes.applications import named
from tests.support.kubernetes.cluster_objects import live_pod, manifest, pod_spec
from tests.support.kubernetes.parsed import api_object, dump_of, parsed, reported

VERSION = "argoproj.io/v1alpha1"
FULL_SIZE = {"maxSurge": "100%", "maxUnavailable": 0}


def rollout(**spec):
    return named("Rollout", "my-app", VERSION, spec=spec)


def replica_set(revision, replicas, day=1, owner="Rollout"):
    metadata = {
        "creationTimestamp": f"2026-01-0{day}T00:00:00Z",
        "ownerReferences": [{"apiVersion": VERSION, "kind": owner, "name": "my-app", "controller": True}],
    }
    content = manifest("ReplicaSet", f"my-app-{revision}", replicas=replicas)
    content["spec"]["template"]["metadata"]["labels"] = {"app": "my-app", "rollouts-pod-template-hash": revision}
    return merged(content, {"metadata": metadata})


def test_running_rollout_becomes_a_deployment_with_its_latest_template_that_has_replicas():
    sets = [replica_set("a", 3, day=1), replica_set("b", None, day=2), replica_set("c", 0, day=3)]
    pods = [live_pod("own", "n", owner=("ReplicaSet", "my-app-a")), live_pod("bare", "n")]
    dump = dump_of(*sets, replica_set("d", 9, owner="Experiment"), *pods)
    assert convert_running(dump, parsed(rollout())) == "default/my-app"
    (deployment,) = dump.of("Deployment")
    assert deployment.is_live
    assert deployment.metadata.get("annotations") == {EXPANDED_FROM: "Rollout/my-app"}
    assert deployment.spec.get("replicas") == 4  # Revision b has the default of 1.
    assert template_pod(deployment).labels == {"app": "my-app", "pod-template-hash": "b"}
    assert [owner_of(obj).kind for obj in dump.of("ReplicaSet")] == ["Deployment"] * 3 + ["Experiment"]
    assert [pod.labels for pod in dump.of("Pod")] == [{"pod-template-hash": "a"}, {}]
    assert reported(dump.report, "argo-update") == {"Rollout default/my-app": 1}


def test_deployment_of_a_rollout_gets_a_suffix_if_its_name_is_taken():
    dump = dump_of(replica_set("a", 1), manifest("Deployment", "my-app"))
    assert convert_running(dump, parsed(rollout())) == "default/my-app.rollout"
    assert owner_of(dump.of("ReplicaSet")[0]).name == "my-app.rollout"


def test_rollout_without_replica_sets_is_not_converted():
    dump = dump_of(manifest("ReplicaSet", "my-app"))
    assert convert_running(dump, parsed(rollout())) == ""
    assert dump.of("Deployment") == []


@pytest.mark.parametrize(
    ("strategy", "limits"),
    [
        ({"blueGreen": {}}, FULL_SIZE),
        ({"canary": {"maxSurge": 2, "trafficRouting": {"istio": {}}}}, FULL_SIZE),
        ({"canary": {"maxSurge": 2}}, {"maxSurge": 2}),
        ({"canary": {}}, {}),
    ],
)
def test_only_a_canary_without_traffic_routing_keeps_its_limits(strategy, limits):
    fields = deployment_fields(parsed(rollout(strategy=strategy)), api_object("Deployment"))
    assert fields == {"replicas": 1, "paused": False, "strategy": {"rollingUpdate": limits}}


@pytest.mark.parametrize(("given", "live", "expected"), [(0, 3, 0), (None, 3, 3), (None, 0, 0)])
def test_rollout_without_replicas_keeps_the_live_number(given, live, expected):
    deployment = api_object("Deployment", replicas=9, previous=api_object("Deployment", replicas=live))
    assert deployment_fields(parsed(rollout(replicas=given)), deployment)["replicas"] == expected


@pytest.mark.parametrize(
    ("kind", "target", "has_template"),
    [
        ("Rollout", {"kind": "Deployment", "name": "web"}, True),
        ("Rollout", {"kind": "Deployment", "name": "absent"}, False),
        ("Rollout", {"kind": "ReplicaSet", "name": "web"}, False),
        ("Canary", {"kind": "Deployment", "name": "web"}, False),
    ],
)
def test_rollout_takes_the_template_of_the_deployment_that_it_names(kind, target, has_template):
    web = manifest("Deployment", "web")
    item = Item(kind, VERSION, rollout(workloadRef=target))
    result = with_referenced_template(item, [parsed(manifest("Deployment", "api")), parsed(web)])
    assert result.content["spec"].get("template") == (web["spec"]["template"] if has_template else None)


def test_applied_rollout_updates_its_deployment_with_the_applied_template():
    applied = [
        rollout(workloadRef={"kind": "Deployment", "name": "web"}, strategy={"blueGreen": {}}),
        manifest("Deployment", "web", pod_spec("2"), replicas=0),
    ]
    before = dump_of(replica_set("a", 3), manifest("Deployment", "web", replicas=0))
    deployment = Change(apply=applied).edited(before, ()).get("Deployment", "default/my-app")
    assert deployment.previous.spec.get("replicas") == deployment.spec.get("replicas") == 3
    assert deployment.spec.get("strategy") == {"rollingUpdate": FULL_SIZE}
    assert template_pod(deployment).spec.get("containers") == pod_spec("2")["containers"]
