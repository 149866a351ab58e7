"""New pods get what admission gives them: the recommendation of a VerticalPodAutoscaler, or what running pods show."""

import pytest

import k8slab
from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.pruning import redact
from k8slab.simulation.adoption.inputs import adopt
from tests.support.kubernetes.cluster_objects import manifest, node, pod_spec, running

LIMIT_RANGE = {
    "kind": "LimitRange",
    "metadata": {"name": "defaults"},
    "spec": {"limits": [{"type": "Container", "defaultRequest": {"cpu": "100m"}}]},
}


def mutated(kind="Deployment", template=None, pod=None):
    """Return a controller whose template asks for 1 core, and its pod, which has 3."""
    controller, running_pod = running(kind, "web", ["a"], template)
    running_pod["spec"] = {**(pod or pod_spec("3")), "nodeName": "a"}
    return [controller, running_pod]


def vertical(cpu="2", mode="Recreate", **policy):
    spec = {
        "targetRef": {"kind": "Deployment", "name": "web"},
        "updatePolicy": {"updateMode": mode},
        "resourcePolicy": {"containerPolicies": [{"containerName": "*", **policy}]},
    }
    status = {"recommendation": {"containerRecommendations": [{"containerName": "main", "target": {"cpu": cpu}}]}}
    metadata = {"name": "web", "uid": "1"}
    header = {"apiVersion": "autoscaling.k8s.io/v1", "kind": "VerticalPodAutoscaler"}
    return {**header, "metadata": metadata, "spec": spec, "status": status}


def workload(objects, *applied):
    dump = Dump.read([node("a"), *objects])
    for item in applied:
        dump.add_source(item)
    (adopted,) = adopt(dump).workloads
    return adopted


@pytest.mark.parametrize("kind", ["Deployment", "StatefulSet", "DaemonSet", "Job"])
@pytest.mark.parametrize("others", [[], [LIMIT_RANGE]])
def test_new_pods_get_the_requests_of_the_running_pods(kind, others):
    adopted = workload([*mutated(kind), *others])
    assert (adopted.part.requests["cpu"], adopted.resized) == ("3000m", "the requests of its running pods")
    assert workload([*running(kind, "web", ["a"]), *others]).resized == ""


@pytest.mark.parametrize(("cpu", "expected"), [("1", "3000m"), ("2", "3000m"), ("4", "4000m")])
def test_edited_template_gets_no_less_than_the_running_pods(cpu, expected):
    edited = manifest("Deployment", "web", pod_spec(cpu, hostname="new"))
    assert workload(mutated(), edited).part.requests["cpu"] == expected


@pytest.mark.parametrize("stored", [dict, redact])
@pytest.mark.parametrize(
    ("autoscaler", "expected"),
    [
        (vertical(), "2000m"),
        (vertical("500m", "Initial"), "500m"),
        (vertical(mode="Off"), "3000m"),
        (vertical(controlledResources=["memory"]), "3000m"),
        ({**vertical(), "status": {}}, "3000m"),
    ],
)
def test_recommendation_prevails_over_the_running_pods(stored, autoscaler, expected):
    assert workload(map(stored, [*mutated(), autoscaler])).part.requests["cpu"] == expected


@pytest.mark.parametrize(
    ("values", "request_cpu", "limit_milli"), [("RequestsAndLimits", "3000m", 6000), ("RequestsOnly", "2000m", 2000)]
)
def test_limit_keeps_its_ratio_or_caps_the_recommendation(values, request_cpu, limit_milli):
    web = running("Deployment", "web", ["a"], pod_spec("1", limits={"cpu": "2"}))
    part = workload([*web, vertical("3", controlledValues=values)]).part
    assert (part.requests["cpu"], dict(part.constraints.limits)["cpu"]) == (request_cpu, limit_milli)


def test_constraints_from_a_webhook_outlast_a_rollout():
    term = {"matchExpressions": [{"key": "pool", "operator": "Exists"}]}
    affinity = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}}
    pod = pod_spec(affinity=affinity, nodeSelector={"disk": "ssd"}, tolerations=[{"key": "team", "operator": "Exists"}])
    part = workload(mutated(pod=pod), manifest("Deployment", "web", pod_spec("2"))).part
    assert (len(part.constraints.node_required), part.constraints.node_selector) == (1, (("disk", "ssd"),))
    assert any("team" in toleration for toleration in part.tolerations)


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
def test_recommendation_beyond_every_node_leaves_the_replacement_pending():
    cluster = k8slab.ClusterWhatIf([node("a"), node("b"), *running("Deployment", "web", ["a"]), vertical("5")])
    answer = cluster.drain("a")
    assert (answer.ok, answer.summary["pending"]) == (False, 1)
    assert "the recommendation of VerticalPodAutoscaler web" in answer.text
