"""Evaluate the update of an Argo Rollout as that of a Deployment, which it resembles once every step is promoted."""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Final

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.kinds.custom import EXPANDED_FROM
from k8slab.datasets.kubernetes.kinds.merging import merged
from k8slab.datasets.kubernetes.ownership import TEMPLATE_HASH
from k8slab.datasets.kubernetes.pods import owner_of
from k8slab.datasets.kubernetes.sources import Item
from k8slab.datasets.kubernetes.templates import owner_references
from k8slab.limits import MAX_INT32

_ARGO_HASH: Final = "rollouts-pod-template-hash"


def with_referenced_template(item: Item, deployments: list[ApiObject]) -> Item:
    """Give a Rollout the template of the first Deployment that its workloadRef names. Return other items unchanged."""
    rollout = ApiObject(item.kind, item.content)
    if item.kind != "Rollout":
        return item
    reference = rollout.spec.inside("workloadRef")
    if reference.text("kind") != "Deployment":
        return item
    for obj in deployments:
        if obj.full_name == f"{rollout.namespace}/{reference.text('name')}":
            return item._replace(content=merged(item.content, {"spec": {"template": obj.spec.get("template")}}))
    return item


def convert_running(dump: Dump, rollout: ApiObject) -> str:
    """Give the ReplicaSets of a Rollout to a new live Deployment. Return its full name, or "" if there are none."""
    owned = [obj for obj in dump.of("ReplicaSet") if _owner_name(obj, rollout.kind) == rollout.full_name]
    if not owned:
        return ""
    name = f"{rollout.name}.rollout" if dump.get("Deployment", rollout.full_name) else rollout.name
    _label_pods(dump, owned)
    replica_sets = [_for_deployment(obj, name) for obj in owned]
    for obj in replica_sets:
        dump.put(obj)
    sizes = {obj: obj.spec.integer("replicas", 0, MAX_INT32, 1) for obj in replica_sets}
    # The Deployment gets the template of the latest ReplicaSet that has replicas, or else of the latest one.
    newest = max(sizes, key=lambda obj: (sizes[obj] > 0, str(obj.metadata.get("creationTimestamp"))))
    annotations = {EXPANDED_FROM: f"{rollout.kind}/{rollout.name}"}
    metadata = {"name": name, "namespace": rollout.namespace, "uid": name, "annotations": annotations}
    # During a canary release, the sum can include surge pods.
    spec = {"replicas": sum(sizes.values()), "template": newest.spec.get("template")}
    dump.put(replace(newest, kind="Deployment", content={"metadata": metadata, "spec": spec}))
    dump.report.add("argo-update", rollout.title)
    return f"{rollout.namespace}/{name}"


def _owner_name(obj: ApiObject, kind: str) -> str:
    """Return the full name of an object's controller if that has this kind, or else ""."""
    owner = owner_of(obj)
    return f"{obj.namespace}/{owner.name}" if owner and owner.kind == kind else ""


def _label_pods(dump: Dump, replica_sets: list[ApiObject]) -> None:
    """Give the pods of these ReplicaSets the label by which a Deployment tells its revisions apart."""
    hashes = {obj.full_name: _hash_of(obj) for obj in replica_sets}
    for pod in dump.of("Pod"):
        if revision := hashes.get(_owner_name(pod, "ReplicaSet")):
            dump.put(_edited(pod, {"metadata": {"labels": {TEMPLATE_HASH: revision}}}))


def _for_deployment(replica_set: ApiObject, deployment: str) -> ApiObject:
    """Return a Rollout's ReplicaSet as one of a Deployment."""
    owners = owner_references("Deployment", deployment)
    template = {"metadata": {"labels": {_ARGO_HASH: None, TEMPLATE_HASH: _hash_of(replica_set)}}}
    return _edited(replica_set, {"metadata": {"ownerReferences": owners}, "spec": {"template": template}})


def _hash_of(replica_set: ApiObject) -> str:
    return replica_set.name.rpartition("-")[2]


def deployment_fields(rollout: ApiObject, deployment: ApiObject) -> dict[str, Any]:
    """Return the fields that make the Deployment of a running Rollout need the capacity of the Rollout's strategy."""
    canary = rollout.spec.inside("strategy").child("canary")
    limits = {"maxSurge": "100%", "maxUnavailable": 0}  # Both versions run at full size.
    # A canary without traffic routing observes its own limits, like a rolling update.
    if canary is not None and canary.get("trafficRouting") is None:
        limits = {key: canary.get(key) for key in limits if canary.get(key) is not None}
    live = (deployment.previous or deployment).spec.integer("replicas", 0, MAX_INT32, 1)
    return {
        "replicas": rollout.spec.integer("replicas", 0, MAX_INT32, live),
        "paused": rollout.spec.flag("paused"),
        "strategy": {"rollingUpdate": limits},
    }


def _edited(obj: ApiObject, changes: Mapping[str, Any]) -> ApiObject:
    return replace(obj, content=merged(obj.content, changes))
