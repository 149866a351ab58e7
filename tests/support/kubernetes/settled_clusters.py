"""Small clusters at rest, for tests that call the parts of a plan's search directly."""

import numpy as np

import k8slab
from k8slab.operations.plans.settled import Settled
from k8slab.operations.what_if.change import Change
from tests.support.kubernetes.cluster_objects import live_pod, manifest, node, pod_spec, running

SPOT = {"eks.amazonaws.com/capacityType": "SPOT"}
CLOSED = [{"key": "closed", "effect": "NoSchedule"}]


def settled(*objects, **settings):
    return Settled(k8slab.ClusterWhatIf(list(objects), progress=False)._baseline(), **settings)


def after_drain(cluster, nodes):
    """Return the steady state after a drain of these nodes."""
    baseline = cluster.baseline
    return baseline.settle(Change(drain=list(nodes)), baseline.dump, baseline.adoption)


def rows_of(cluster, *names):
    """Return the state rows of some pods of the default namespace."""
    rows = {pod.name: row for row, pod in cluster.pods.items()}
    return np.array([rows[f"default/{name}"] for name in names], dtype=np.int64)


def names_of(cluster, rows):
    """Return the names of some pods, without their namespace."""
    return [cluster.pods[row].name.partition("/")[2] for row in rows]


def virtual_node(name, zone="x"):
    return node(name, zone, "1000", {"eks.amazonaws.com/compute-type": "fargate"}, taints=CLOSED)


def bare_pod(name, on, cpu="1"):
    """Return a pod without a controller, which keeps its node."""
    return live_pod(name, on, pod_spec(cpu))


def replicas(name, nodes, cpu="1", **spec):
    """Return a ReplicaSet and its pods, which are named NAME-0, NAME-1 and so on."""
    return running("ReplicaSet", name, nodes, pod_spec(cpu, **spec), replicas=len(nodes))


def running_job(name, nodes, cpu="1", retries=6, **spec):
    """Return a Job and its pods."""
    template = pod_spec(cpu, restartPolicy="Never", **spec)
    job, *pods = running("Job", name, nodes, template, parallelism=len(nodes), backoffLimit=retries)
    for pod in pods:
        pod["metadata"]["ownerReferences"][0]["apiVersion"] = "batch/v1"
    return [job, *pods]


def cron_job(name, cpu="1", parallelism=1, suspend=False, **spec):
    template = manifest("Job", name, pod_spec(cpu, **spec))["spec"]["template"]
    run = {"spec": {"parallelism": parallelism, "template": template}}
    return {
        "kind": "CronJob",
        "metadata": {"name": name, "namespace": "default", "uid": name},
        "spec": {"schedule": "0 2 * * *", "suspend": suspend, "jobTemplate": run},
    }


def apart(app):
    """Return the part of a pod spec that allows one pod of an app on each node."""
    term = {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": app}}}
    return {"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}}
