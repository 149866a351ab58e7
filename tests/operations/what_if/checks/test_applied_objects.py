"""Which creations and updates of objects are not simulated."""

import pytest

from k8slab.datasets.kubernetes.report import Report
from k8slab.operations.what_if.checks.applied_objects import check_update, is_open_label
from k8slab.operations.what_if.checks.pod_security import ENFORCE_LABEL
from tests.support.kubernetes.cluster_objects import live_pod, manifest, pod_spec
from tests.support.kubernetes.parsed import api_object, dump_of, parsed, reported

CPU_80 = {"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 80}}}


def vertical(mode, target="a"):
    return api_object("VerticalPodAutoscaler", updatePolicy={"updateMode": mode}, targetRef={"name": target})


def horizontal(**spec):
    return api_object("HorizontalPodAutoscaler", **{"scaleTargetRef": {"name": "a"}, "maxReplicas": 3, **spec})


def top_level(kind, **fields):
    return parsed({"kind": kind, "metadata": {"name": "x"}, **fields})


def volume(policy):
    return api_object("PersistentVolume", persistentVolumeReclaimPolicy=policy)


def devices(**fields):
    request = {"name": "gpu", "exactly": {"deviceClassName": "gpu", **fields}}
    return api_object("ResourceClaim", devices={"requests": [request]})


def namespace(labels):
    return api_object("Namespace", "default", metadata={"labels": labels})


@pytest.mark.parametrize(
    ("new", "old", "text"),
    [
        (api_object("NodePool"), [], "Karpenter may launch"),
        (api_object("NodePool", weight=2), [api_object("NodePool")], "changes weight; Karpenter"),
        (api_object("NodePool", disruption={"budgets": [{"nodes": "10%"}]}), [api_object("NodePool")], ""),
        (vertical("Auto"), [], "it may evict"),
        (vertical("Off"), [], ""),
        (vertical("Off", "b"), [vertical("Off")], ""),
        (vertical("Off"), [vertical("Auto")], "changes updatePolicy"),
        (vertical("Auto"), [vertical("Off")], "changes updatePolicy"),
        (top_level("PriorityClass", value=1, globalDefault=True), [], "a new global default"),
        (top_level("PriorityClass", value=1), [], ""),
        (top_level("PriorityClass", value=2), [top_level("PriorityClass", value=1)], "(changes value)"),
        (top_level("PriorityClass", value=1, description="a"), [top_level("PriorityClass", value=1)], ""),
        (horizontal(maxReplicas=5, metrics=[CPU_80]), [horizontal()], ""),
        (horizontal(targetCPUUtilizationPercentage=50), [horizontal()], ""),  # test_scalers.py has the rule.
        (parsed(manifest("Deployment", "x", replicas=2)), [manifest("Deployment", "x")], ""),
        (api_object("Pod", **pod_spec("2")), [live_pod("x", "n")], "an existing pod"),
        (api_object("Pod", **pod_spec()), [live_pod("x", "n")], ""),
        (api_object("Pod", **pod_spec("2")), [live_pod("x", "n") | {"status": {"phase": "Failed"}}], ""),
        (volume("Delete"), [volume("Retain")], ""),
        (devices(allocationMode="ExactCount", count=1), [devices()], ""),
        (devices(count=2), [devices()], "(changes devices)"),
        (namespace({"istio-injection": "on"}), [], "changes istio-injection"),
        (namespace({"example.com/tier": "a"}), [], "changes example.com/tier"),
        (namespace({"team": "a", "helm.sh/chart": "a"}), [], ""),
        (namespace({ENFORCE_LABEL: "baseline"}), [live_pod("a", "n"), live_pod("b", "n", namespace="o")], "enforce"),
        (namespace({ENFORCE_LABEL: "baseline"}), [live_pod("b", "n", namespace="o")], ""),
        (namespace({ENFORCE_LABEL: "privileged"}), [live_pod("a", "n")], ""),
    ],
)
def test_update_is_reported_with_its_consequence(new, old, text):
    report = Report()
    check_update(new, dump_of(*old), report)
    assert [text in detail for detail in reported(report, "unsimulated-change")] == ([True] if text else [])


def test_label_on_which_a_dry_run_has_decided_is_not_reported():
    report = Report()
    check_update(namespace({"example.com/tier": "a", "example.com/zone": "b"}), dump_of(), report, ["example.com/tier"])
    (detail,) = reported(report, "unsimulated-change")
    assert "(changes example.com/zone; admission" in detail


def test_label_is_open_unless_it_is_inert_or_read_by_a_known_component():
    keys = ["team", "example.com/tier", "helm.sh/chart", "istio-injection", "istio.io/rev", "volcano.sh/queue"]
    assert list(filter(is_open_label, keys)) == ["team", "example.com/tier"]
