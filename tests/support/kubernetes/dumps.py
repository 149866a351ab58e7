"""Builders for Kubernetes objects as kubectl prints them."""

import copy

from k8slab.datasets import ZONE


def node(name, **changes):
    made = {
        "kind": "Node",
        "metadata": {"name": name, "labels": {ZONE: "z1", "role/worker": ""}},
        "spec": {},
        "status": {
            "allocatable": {"cpu": "3900m", "memory": "8Gi", "pods": "110", "nvidia.com/gpu": "2", "hugepages-1Gi": 0},
            "conditions": [{"type": "DiskPressure", "status": "False"}, {"type": "Ready", "status": "True"}],
        },
    }
    return {**made, **changes}


def container(name="main", cpu=None, memory=None, **more):
    requests = {key: value for key, value in (("cpu", cpu), ("memory", memory)) if value is not None}
    return {"name": name, "resources": {"requests": requests}, **more}


def pod(name, on=None, phase="Running", namespace="default", containers=None, status=None, **spec):
    return {
        "kind": "Pod",
        "metadata": {"name": name, "namespace": namespace, "creationTimestamp": "2026-01-01T00:00:00Z"},
        "spec": {
            "containers": containers or [container(cpu="100m", memory="1Mi")],
            **({"nodeName": on} if on else {}),
            **spec,
        },
        "status": {"phase": phase, **(status or {})},
    }


def dump(*items):
    return {"kind": "List", "apiVersion": "v1", "items": list(items)}


def changed(made, path, value):
    made = copy.deepcopy(made)
    *way, last = path
    inside = made
    for key in way:
        inside = inside[key]
    inside[last] = value
    return made
