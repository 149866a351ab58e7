"""Objects of clusters that run cluster-autoscaler."""

import yaml

NOW = "2026-06-01T12:00:00Z"
IMAGE = "registry.k8s.io/autoscaling/cluster-autoscaler:v1.36.1"


def node(name, labels=(), *, zone="a", cpu=4, annotations=None, **spec):
    labels = {
        "kubernetes.io/hostname": name,
        "node.kubernetes.io/instance-type": f"m{cpu}",
        "topology.kubernetes.io/zone": zone,
        **dict(labels),
    }
    ready = {"type": "Ready", "status": "True", "lastHeartbeatTime": NOW}
    return {
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {"name": name, "labels": labels, "annotations": annotations or {}},
        "spec": spec,
        "status": {"allocatable": {"cpu": str(cpu), "memory": "16Gi", "pods": "110"}, "conditions": [ready]},
    }


def replicas(name, nodes, requests, *, created=NOW, namespace="shop", annotations=None, **spec):
    """Return a ReplicaSet with a pod for each entry of `nodes`, where None is a pending pod."""
    spec = {"containers": [{"name": "main", "image": "app", "resources": {"requests": requests}}], **spec}
    labels = {"app": name}
    template = {"metadata": {"labels": labels, "annotations": annotations or {}}, "spec": spec}
    owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": name, "uid": name, "controller": True}
    objects = [
        {
            "apiVersion": "apps/v1",
            "kind": "ReplicaSet",
            "metadata": {"name": name, "namespace": namespace, "uid": name},
            "spec": {"replicas": len(nodes), "selector": {"matchLabels": labels}, "template": template},
        }
    ]
    for number, node_name in enumerate(nodes):
        identity = {"name": f"{name}-{number}", "namespace": namespace, "uid": f"{name}-{number}"}
        running = {"phase": "Running", "startTime": NOW, "conditions": [{"type": "Ready", "status": "True"}]}
        objects.append(
            {
                "apiVersion": "v1",
                "kind": "Pod",
                "metadata": {
                    **template["metadata"],
                    **identity,
                    "creationTimestamp": created,
                    "ownerReferences": [owner],
                },
                "spec": {**spec, "nodeName": node_name} if node_name else spec,
                "status": running if node_name else {"phase": "Pending"},
            }
        )
    return objects


def deployment(name, container, *, namespace="kube-system", count=1, **spec):
    template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [{"name": name, **container}], **spec}}
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": name, "namespace": namespace},
        "spec": {"replicas": count, "selector": {"matchLabels": {"app": name}}, "template": template},
    }


def autoscaler(*flags, image=IMAGE, **options):
    return deployment("autoscaler", {"image": image, "command": ["./cluster-autoscaler", *flags]}, **options)


def config_map(name, data, namespace="kube-system"):
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "namespace": namespace}, "data": data}


def status(groups, *, as_text=False, name="cluster-autoscaler-status", namespace="kube-system"):
    """Return the status ConfigMap for a mapping from group names to (minimum, current, maximum) sizes."""
    lines = ["Cluster-autoscaler status at 2026-06-01 12:00:00 +0000 UTC:", "Cluster-wide:", "", "NodeGroups:"]
    entries = []
    for group, (least, size, most) in groups.items():
        counts = f"ready={size} unready=0 (resourceUnready=0) registered={size} cloudProviderTarget={size}"
        lines += [f"  Name:        {group}", f"  Health:      Healthy ({counts} (minSize={least}, maxSize={most}))", ""]
        health = {"nodeCounts": {"registered": {"total": size}}, "cloudProviderTarget": size}
        entries.append({"name": group, "health": {**health, "minSize": least, "maxSize": most}})
    text = "\n".join(lines) if as_text else yaml.safe_dump({"autoscalerStatus": "Running", "nodeGroups": entries})
    return config_map(name, {"status": text}, namespace)
