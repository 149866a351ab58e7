"""Builders for Services, autoscalers and the questions about a small application."""

import json

import k8slab
from k8slab.datasets.kubernetes.kinds.merging import LAST_APPLIED, merged
from tests.support.kubernetes.cluster_objects import node


def named(kind, name="web", api_version="v1", **fields):
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name, "namespace": "default"}, **fields}


def stored(item, last_applied=None):
    """Return an object as the API server has it, with a record of `kubectl apply` if that manifest is given."""
    annotations = {"annotations": {LAST_APPLIED: json.dumps(last_applied)}} if last_applied else {}
    return merged(item, {"metadata": {"uid": item["metadata"]["name"], **annotations}})


def autoscaler(target=80, minimum=2, maximum=10):
    metric = {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": target}}
    spec = {"scaleTargetRef": {"kind": "Deployment", "name": "web"}, "minReplicas": minimum, "maxReplicas": maximum}
    spec["metrics"] = [{"type": "Resource", "resource": metric}]
    return named("HorizontalPodAutoscaler", api_version="autoscaling/v2", spec=spec)


def scaled_object(threshold="100", query="up", **spec):
    trigger = {"type": "prometheus", "metadata": {"threshold": threshold, "query": query}}
    spec = {"scaleTargetRef": {"name": "web"}, "minReplicaCount": 2, "triggers": [trigger], **spec}
    return named("ScaledObject", api_version="keda.sh/v1alpha1", spec=spec)


def cluster_of(*objects, cpu="16"):
    """Return a cluster of one node named a."""
    return k8slab.ClusterWhatIf([node("a", cpu=cpu), *objects], progress=False)


def found(answer, kind):
    """Return the cause of each finding of a kind, by its workload."""
    return {item.workload: item.cause for item in answer.untested_findings if item.finding == kind}
