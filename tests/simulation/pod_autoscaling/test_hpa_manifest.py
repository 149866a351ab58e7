"""Horizontal autoscalers accept the field names of autoscaling/v2."""

from dataclasses import replace

import pytest

from k8slab.errors import InputError, InputWarning
from k8slab.experiments.runtime.scenario import build_scenario
from k8slab.simulation import HorizontalAutoscaler, Metric

HALF = {"type": "Utilization", "averageUtilization": 50}
CPU = {"type": "Resource", "resource": {"name": "cpu", "target": HALF}}
INGRESS = {"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "name": "main"}


def average(value):
    return {"type": "AverageValue", "averageValue": value}


def custom(kind, total, target, selector=None, **fields):
    source = {"metric": {"name": "requests", "selector": selector}, "target": target, **fields}
    return {"type": kind, kind.lower(): source, "source": total}


def simulation(**autoscaler):
    front = {"name": "front", "requests": {"cpu": "500m", "memory": "1Gi"}, "load": {"cpu": "1400m"}}
    hpa = {"kind": "horizontal", "scaleTargetRef": {"kind": "Deployment", "name": "front"}, **autoscaler}
    return build_scenario({"cluster": {"nodes": 3}, "deployment": [front], "autoscaler": [hpa]}).simulation


@pytest.mark.long
@pytest.mark.parametrize(
    ("metrics", "replicas"),
    [
        ([CPU], 6),
        ([{"type": "Resource", "resource": {"name": "cpu", "target": average("500m")}}], 3),
        ([{"containerResource": {"name": "cpu", "container": "front", "target": HALF}}], 6),
        ([custom("Pods", 4000, average("1k"))], 4),
        ([custom("Object", 50, {**average(10), "value": "0"}, describedObject=INGRESS)], 5),
        ([custom("External", 20, {"type": "Value", "value": 10})], 9),
        ([custom("External", n, average(10), {"matchLabels": {"queue": f"q{n}"}}) for n in (70, 20)], 7),
    ],
)
def test_each_metric_type_scales_to_load_over_target(metrics, replicas):
    assert simulation(metrics=metrics, maxReplicas=9).run("10m").metrics["pods_arrived"][0] == replicas


def test_behavior_equals_its_short_form():
    policy = {"type": "Pods", "value": 2}
    up = {"stabilizationWindowSeconds": 30, "policies": [{**policy, "periodSeconds": 60}], "tolerance": "50m"}
    (read,) = simulation(minReplicas=2, behavior={"scaleUp": up, "scaleDown": {"selectPolicy": "Disabled"}}).autoscalers
    short = {"window": "30s", "policies": [{**policy, "period": "1m"}], "tolerance": 0.05}
    assert read.hpa() == HorizontalAutoscaler("front", 2, scale_up=short, scale_down={"select": "Disabled"}).hpa()
    assert replace(read) == read


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"metrics": [{**CPU, "type": "Pods"}]}, "requires the field 'pods'"),
        ({"metrics": [{"resource": {"name": "cpu"}}]}, "metrics.resource.target must be a table"),
        ({"metrics": [{"resource": {"target": HALF}}]}, "metrics.resource.name is required"),
        ({"metrics": [{"resource": {"target": {**HALF, "type": "AverageValue"}}}]}, "positive averageValue"),
        ({"metrics": [{"pods": {"metric": {"name": "rps"}, "target": average(1)}}]}, "Add source"),
        ({"behavior": {"scaleup": {}}}, "did you mean 'scaleUp'"),
        ({"behavior": {}, "scale_up": {}}, "cannot be combined"),
        ({"minReplicas": 1, "min_replicas": 2}, "set the same option"),
        ({"scaleTargetRef": {"kind": "Job", "name": "front"}}, "only a Deployment"),
    ],
)
def test_invalid_fields_are_named(fields, message):
    with pytest.raises(InputError, match=message):
        simulation(**fields)


def test_unknown_container_is_reported():
    with pytest.warns(InputWarning, match="use container 'front'"):
        HorizontalAutoscaler("front", metrics=[Metric(kind="ContainerResource", container="app", utilization=50)])
