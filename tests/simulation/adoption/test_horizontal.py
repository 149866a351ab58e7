"""HorizontalPodAutoscalers of every API version start from the metrics in their status."""

import json

import pytest

import k8slab
from k8slab.errors import InputError
from tests.support.kubernetes.cluster_objects import node, running
from tests.support.paths import ROOT

DUMPS = ROOT / "tests/simulation/adoption/dumps"
PREFIX = "autoscaling.alpha.kubernetes.io/"


def desired(source):
    return k8slab.Simulation.from_kubernetes(source).run("5m", progress=False).frames.scaling["desired"].tolist()


def with_autoscaler(version, spec, status=None, **annotations):
    metadata = {"name": "web", "uid": "u", "annotations": {PREFIX + key: text for key, text in annotations.items()}}
    spec = {"scaleTargetRef": {"kind": "Deployment", "name": "web"}, "maxReplicas": 20, **spec}
    hpa = {"kind": "HorizontalPodAutoscaler", "metadata": metadata, "spec": spec, "status": status}
    hpa["apiVersion"] = f"autoscaling/{version}"
    return [node("a", cpu="64"), *running("Deployment", "web", ["a", "a"]), hpa]


@pytest.mark.mostly_long
@pytest.mark.filterwarnings("ignore:Assumed that 1 autoscaler metric")
@pytest.mark.parametrize(("name", "replicas"), [("hpa-same-name", 2), ("hpa-v1-annotation", 8), ("hpa-v2beta1", 2)])
def test_dump_scales_as_in_kubernetes(name, replicas):
    counts = desired(DUMPS / f"{name}.yaml")
    assert max(counts) == counts[-1] == replicas


def test_object_metrics_of_one_name_are_told_apart_by_their_object():
    def entries(role, **amounts):
        return [
            {
                "type": "Object",
                "object": {
                    "metric": {"name": "hits"},
                    "describedObject": {"kind": "Service", "name": name},
                    role: {"value": value},
                },
            }
            for name, value in amounts.items()
        ]

    status = {"currentMetrics": entries("current", big="1k", small="10")}
    assert set(desired(with_autoscaler("v2", {"metrics": entries("target", big="1k", small="10")}, status))) == {2}


SERVICE = {"target": {"kind": "Service", "name": "web"}, "metricName": "hits"}


@pytest.mark.parametrize(
    ("kind", "identity", "target", "current"),
    [
        ("Resource", {"name": "cpu"}, {"targetAverageUtilization": 40}, {"currentAverageUtilization": 80}),
        ("Resource", {"name": "cpu"}, {"targetAverageValue": "200m"}, {"currentAverageValue": "400m"}),
        ("Pods", {"metricName": "hits"}, {"targetAverageValue": "5"}, {"currentAverageValue": "10"}),
        ("Object", SERVICE, {"targetValue": "0", "averageValue": "5"}, {"currentValue": "0", "averageValue": "10"}),
    ],
)
def test_metrics_of_v2beta1_are_converted(kind, identity, target, current):
    spec, status = ([{"type": kind, kind.lower(): identity | amounts}] for amounts in (target, current))
    assert desired(with_autoscaler("v2beta1", {"metrics": spec}, {"currentMetrics": status}))[-1] == 4


def test_amount_of_a_target_prevails_over_its_type():
    spec, status = (
        [{"type": "Pods", "pods": {"metric": {"name": "hits"}, role: {"type": "Value", "averageValue": amount}}}]
        for role, amount in (("target", "5"), ("current", "10"))
    )
    assert desired(with_autoscaler("v2", {"metrics": spec}, {"currentMetrics": status}))[-1] == 4


@pytest.mark.long
def test_behavior_annotation_limits_scaling():
    behavior = json.dumps({"ScaleUp": {"SelectPolicy": "Disabled", "Policies": None}, "ScaleDown": None})
    arguments = "v1", {"targetCPUUtilizationPercentage": 40}, {"currentCPUUtilizationPercentage": 80}
    assert desired(with_autoscaler(*arguments))[-1] == 4
    assert desired(with_autoscaler(*arguments, behavior=behavior))[-1] == 2


def test_invalid_annotation_is_located():
    with pytest.raises(InputError, match=r"default/web: metadata.annotations.autoscaling.*/metrics .*expected JSON"):
        desired(with_autoscaler("v1", {}, metrics="[{"))
