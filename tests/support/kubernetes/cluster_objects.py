"""Builders for the objects of a running cluster: nodes, controllers and the pods that they own."""

from k8slab.datasets import ZONE

_CREATED = "2026-01-01T00:00:00Z"


def node(name, zone="a", cpu="4", labels=None, **spec):
    labels = {ZONE: zone, "kubernetes.io/hostname": name, **(labels or {})}
    status = {"allocatable": {"cpu": cpu, "memory": "16Gi", "pods": "110"}}
    return {"kind": "Node", "metadata": {"name": name, "labels": labels}, "spec": spec, "status": status}


def node_of_version(minor, name="a", **fields):
    """Return a node whose kubelet shows the minor version of the cluster. The version 0 is unknown."""
    made = node(name, **fields)
    made["status"]["nodeInfo"] = {"kubeletVersion": f"v1.{minor}.0" if minor else ""}
    return made


def pod_spec(cpu="1", limits=None, **spec):
    resources = {"requests": {"cpu": cpu, "memory": "1Gi"}, **({"limits": limits} if limits else {})}
    return {"containers": [{"name": "main", "image": "app:1", "resources": resources}], **spec}


def manifest(kind, name, template=None, namespace="default", **spec):
    """Return a controller that has not been applied yet."""
    labels = {"app": name}
    template = {"metadata": {"labels": labels}, "spec": template or pod_spec()}
    spec = {"selector": {"matchLabels": labels}, "template": template, **spec}
    return {"kind": kind, "metadata": {"name": name, "namespace": namespace}, "spec": spec}


def live_pod(name, on, spec=None, owner=None, labels=None, namespace="default", ready=True, started=_CREATED):
    """Return a running pod, or a pending one if `on` is None. `owner` is (kind, name)."""
    metadata = {"name": name, "namespace": namespace, "uid": name, "creationTimestamp": started, "labels": labels or {}}
    if owner:
        metadata["ownerReferences"] = [
            {"apiVersion": "apps/v1", "kind": owner[0], "name": owner[1], "controller": True}
        ]
    running = {"phase": "Running", "startTime": started, "conditions": [{"type": "Ready", "status": str(ready)}]}
    spec = {**(spec or pod_spec()), **({"nodeName": on} if on else {})}
    return {"kind": "Pod", "metadata": metadata, "spec": spec, "status": running if on else {"phase": "Pending"}}


def running(kind, name, nodes, template=None, namespace="default", **spec):
    """Return a live controller followed by its pods, one on each of `nodes`."""
    counts = {"replicas": len(nodes)} if kind in ("Deployment", "StatefulSet") else {}
    controller = manifest(kind, name, template, namespace, **{**counts, **spec})
    controller["metadata"]["uid"] = name
    owner = ("ReplicaSet", f"{name}-5d9") if kind == "Deployment" else (kind, name)
    labels = {"app": name, **({"pod-template-hash": "5d9"} if kind == "Deployment" else {})}
    first = spec.get("ordinals", {}).get("start", 0)
    pods = [
        live_pod(f"{owner[1]}-{number}", on, template, owner, labels, namespace)
        for number, on in enumerate(nodes, first)
    ]
    return [controller, *pods]


def budget(app, **spec):
    spec = {"selector": {"matchLabels": {"app": app}}, **spec}
    return {"kind": "PodDisruptionBudget", "metadata": {"name": app}, "spec": spec}


def quota(hard, **spec):
    return {"kind": "ResourceQuota", "metadata": {"name": "compute"}, "spec": {"hard": hard, **spec}}
