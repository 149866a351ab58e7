"""Replies of Prometheus, and small dumps that they are about."""

START_S, STEP_S = 1_767_225_600, 300
MIB, GIB = 2**20, 2**30


def series(values, first=0, **labels):
    """Return a series in the namespace shop with a sample every five minutes, from the step `first`. None is a gap."""
    steps = enumerate(values, first)
    samples = [[START_S + STEP_S * step, str(value)] for step, value in steps if value is not None]
    return {"metric": {"namespace": "shop", **labels}, "values": samples}


def reply(*results):
    return {"status": "success", "data": {"resultType": "matrix", "result": list(results)}}


def node(name="ash", cpu="16", memory="64Gi", **more):
    amounts = {"cpu": cpu, "memory": memory, "pods": "110", **more}
    status = {"allocatable": amounts, "capacity": amounts, "conditions": [{"type": "Ready", "status": "True"}]}
    return {"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}, "status": status}


def container(name="main", requests=None, limits=None):
    resources = {"requests": requests or {"cpu": "1", "memory": "1Gi"}, "limits": limits or {}}
    return {"name": name, "image": f"registry.example/{name}:1", "resources": resources}


def item(kind, name, owner=None, labels=None, **fields):
    """Return an object in the namespace shop."""
    version = {"Pod": "v1", "Job": "batch/v1", "CronJob": "batch/v1"}.get(kind, "apps/v1")
    metadata = {"name": name, "namespace": "shop", "uid": f"{kind}-{name}", "labels": labels or {}}
    if owner:
        reference = {"apiVersion": owner["apiVersion"], "kind": owner["kind"], "controller": True}
        metadata["ownerReferences"] = [reference | {key: owner["metadata"][key] for key in ("name", "uid")}]
    return {"apiVersion": version, "kind": kind, "metadata": metadata, **fields}


def controller_spec(labels, containers=None, **fields):
    template = {"metadata": {"labels": labels}, "spec": {"containers": containers or [container()]}}
    return {"selector": {"matchLabels": labels}, "template": template, **fields}


def running_pod(name, owner=None, labels=None, containers=None, host="ash"):
    status = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
    spec = {"containers": containers or [container()], "nodeName": host}
    return item("Pod", name, owner, labels, spec=spec, status=status)


def deployment(name, hosts=("ash",), containers=None):
    """Return a Deployment, its ReplicaSet, and on each host a running pod NAME-5c8d7-bcdfN, with N from 4."""
    labels = {"app": name, "pod-template-hash": "5c8d7"}
    top = item("Deployment", name, spec=controller_spec({"app": name}, containers, replicas=len(hosts)))
    spec = controller_spec(labels, containers, replicas=len(hosts))
    replica_set = item("ReplicaSet", f"{name}-5c8d7", top, labels, spec=spec)
    names = (f"{name}-5c8d7-bcdf{number + 4}" for number in range(len(hosts)))
    pods = [running_pod(pod, replica_set, labels, containers, host) for pod, host in zip(names, hosts, strict=True)]
    return [top, replica_set, *pods]


def autoscaler(name, least=2, most=8, target=50, current=20):
    """Return a HorizontalPodAutoscaler for CPU, whose status has the current utilization unless that is None."""
    goal = {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": target}}
    spec = {
        "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": name},
        "minReplicas": least,
        "maxReplicas": most,
        "metrics": [{"type": "Resource", "resource": goal}],
    }
    now = {"type": "Resource", "resource": {"name": "cpu", "current": {"averageUtilization": current}}}
    status = {"currentReplicas": least, "desiredReplicas": least, "currentMetrics": [] if current is None else [now]}
    return item("HorizontalPodAutoscaler", name, spec=spec, status=status) | {"apiVersion": "autoscaling/v2"}
