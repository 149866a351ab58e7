"""The refusals that depend on the server's version: pod-level resources, suspended Jobs and scaling to zero."""

import pytest

import k8slab
from k8slab.datasets.kubernetes.pruning import redact
from k8slab.operations.what_if.checks.workloads import refusal
from tests.support.kubernetes.cluster_objects import manifest, node_of_version, pod_spec, running
from tests.support.kubernetes.parsed import parsed

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")

PAGES = "hugepages-2Mi"
SIDECAR = {"name": "proxy", "restartPolicy": "Always", "resources": {"requests": {"cpu": 1}}}
SETUP = {"name": "setup", "resources": {"requests": {"cpu": 1}, "limits": {"cpu": 8}}}


def refusals(objects, change):
    answer = k8slab.ClusterWhatIf([objects]).apply(change)
    found = [notice.message for notice in answer.unevaluated if notice.code == "refused-manifest"]
    assert answer.verdict == "unsafe" or not found
    return " ".join(found)


@pytest.mark.parametrize(
    ("resources", "others", "reason"),
    [
        ({"requests": {"cpu": 1}, "limits": {"cpu": 3}}, {"limits": {"cpu": 3}}, ""),
        ({"requests": {"cpu": 3}, "limits": {"cpu": 2}}, {}, "the cpu request of the pod exceeds its limit"),
        ({"requests": {"memory": "1000Mi"}}, {}, "the memory request of the pod is below that of its containers"),
        ({"requests": {"cpu": 1}}, {"initContainers": [SIDECAR]}, "the cpu request of the pod is below"),
        ({"requests": {"cpu": 1}, "limits": {"cpu": 2}}, {"initContainers": [SETUP]}, ""),
        ({"limits": {"cpu": "500m"}}, {}, "the cpu limit of the pod is below the request of its containers"),
        ({"limits": {"cpu": 2}}, {"limits": {"cpu": 3}}, "the cpu limit of container main exceeds that of the pod"),
        ({"limits": {"nvidia.com/gpu": 1}}, {}, "nvidia.com/gpu cannot be a pod-level resource"),
        ({"requests": {"cpu": 1, PAGES: "2Mi"}}, {}, f"the {PAGES} request of the pod needs an equal limit"),
        ({"limits": {"cpu": 1, PAGES: "2Mi"}}, {"limits": {PAGES: "4Mi"}}, f"the {PAGES} limit of the pod is below"),
        ({"claims": [{"name": "gpu"}]}, {}, "pod-level resources cannot have claims"),
        ({"limits": {"cpu": 1}}, {"os": {"name": "windows"}}, "a Windows pod cannot have pod-level resources"),
    ],
)
def test_pod_level_resources_are_checked_from_1_34(resources, others, reason):
    deployment = parsed(manifest("Deployment", "web", pod_spec(resources=resources, **others)))
    assert refusal(deployment, 34).startswith(reason)
    assert bool(refusal(deployment, 34)) == bool(refusal(deployment)) == bool(reason)
    assert refusal(deployment, 33) == ""


@pytest.mark.long
def test_bare_pod_with_invalid_pod_level_resources_is_unsafe():
    pod = {"kind": "Pod", "metadata": {"name": "web"}, "spec": pod_spec(resources={"requests": {"cpu": "100m"}})}
    assert "below that of its containers" in refusals([node_of_version(37)], pod)


def job(cpu="1", image="app:1", mode="a", **spec):
    template = pod_spec(cpu, restartPolicy="Never", **spec)
    template["containers"][0] |= {"image": image, "env": [{"name": "MODE", "value": mode}]}
    return manifest("Job", "train", template, suspend=True)


STARTED = {"startTime": "2026-01-01T00:00:00Z"}
STOPPED = {**STARTED, "conditions": [{"type": "Suspended", "status": "True"}]}
DIRECTIVES = {
    "nodeSelector": {"disk": "ssd"},
    "tolerations": [{"operator": "Exists"}],
    "affinity": {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 1}]}},
}
APART = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": "rack"}]}}


@pytest.mark.mostly_long
@pytest.mark.parametrize("stored_as", [dict, redact])
@pytest.mark.parametrize(
    ("change", "minor", "status", "is_refused"),
    [
        ({"image": "app:2"}, 37, {}, True),
        ({"image": "app:2"}, 0, {}, True),
        ({"mode": "b"}, 37, {}, True),
        ({"affinity": APART}, 37, {}, True),
        ({}, 34, STARTED, False),
        (DIRECTIVES, 34, {}, False),
        (DIRECTIVES, 35, STOPPED, True),
        (DIRECTIVES, 36, STOPPED, False),
        (DIRECTIVES, 37, {**STOPPED, "active": 1}, True),
        ({"cpu": "2"}, 35, {}, True),
        ({"cpu": "2"}, 36, {}, False),
        ({"cpu": "2"}, 0, {}, False),
    ],
)
def test_suspended_job_changes_only_what_its_version_allows(stored_as, change, minor, status, is_refused):
    stored = job() | {"status": status}
    stored["metadata"]["uid"] = "train"
    found = refusals([node_of_version(minor), stored_as(stored)], job(**change))
    assert ("spec.template cannot be changed" in found) == bool(found) == is_refused


def autoscaler(name, *metrics):
    spec = {"scaleTargetRef": {"kind": "Deployment", "name": name}, "minReplicas": 0, "maxReplicas": 3}
    return {"kind": "HorizontalPodAutoscaler", "metadata": {"name": name}, "spec": {**spec, "metrics": list(metrics)}}


BY_CPU = {"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 50}}}
BY_QUEUE = {"type": "External", "external": {"metric": {"name": "queue"}, "target": {"type": "Value", "value": "9"}}}


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("metrics", "minor", "stored", "reason"),
    [
        ([BY_CPU], 37, [], "needs an Object or External metric"),
        ([], 0, [], "needs an Object or External metric"),
        ([BY_CPU, BY_QUEUE], 37, [], ""),
        ([BY_QUEUE], 0, [], ""),
        ([BY_QUEUE], 36, [], "needs Kubernetes 1.37 or the feature gate"),
        ([BY_QUEUE], 36, [autoscaler("other", BY_QUEUE)], ""),
    ],
)
def test_minimum_of_zero_needs_a_metric_without_pods_and_its_feature_gate(metrics, minor, stored, reason):
    objects = [node_of_version(minor), *running("Deployment", "web", "a"), *stored]
    found = refusals(objects, autoscaler("web", *metrics))
    assert reason in found
    assert bool(found) == bool(reason)
