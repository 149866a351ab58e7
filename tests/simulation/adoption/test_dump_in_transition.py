"""A dump that was taken just after a scaling or during a resize, and a metric of which it has only one value."""

import pytest

from k8slab import Simulation
from k8slab.datasets.kubernetes.admission import Admission
from k8slab.datasets.kubernetes.templates import template_pod
from k8slab.errors import InputWarning
from k8slab.simulation.adoption.horizontal import PodCounts, measured_counts
from k8slab.simulation.adoption.pod_templates import next_pod
from tests.support.kubernetes.cluster_objects import live_pod, manifest, pod_spec, running
from tests.support.kubernetes.parsed import dump_of, parsed

NODE = {"kind": "Node", "metadata": {"name": "n"}, "status": {"allocatable": {"cpu": 64, "memory": "64Gi", "pods": 99}}}
TYPES = {"averageValue": "AverageValue", "value": "Value", "averageUtilization": "Utilization"}


def autoscaler(current_replicas, *metrics):
    """Each metric is its type, its name, the field of its amounts, its current amount and its target."""
    in_spec, in_status = [], []
    for kind, name, field, current, target in metrics:
        identity = {"name": name} if kind == "Resource" else {"metric": {"name": name}}
        in_spec.append({"type": kind, kind.lower(): {**identity, "target": {"type": TYPES[field], field: target}}})
        in_status.append({"type": kind, kind.lower(): {**identity, "current": {field: current}}})
    return {
        "apiVersion": "autoscaling/v2",
        "kind": "HorizontalPodAutoscaler",
        "metadata": {"name": "shop", "namespace": "default", "uid": "1"},
        "spec": {"scaleTargetRef": {"kind": "Deployment", "name": "shop"}, "maxReplicas": 16, "metrics": in_spec},
        "status": {"currentReplicas": current_replicas, "currentMetrics": in_status},
    }


def final_replicas(replicas, hpa, **settings):
    dump = [NODE, *running("Deployment", "shop", ["n"] * replicas), hpa]
    run = Simulation.from_kubernetes(dump, **settings).run("7m", progress=False)
    return run.frames.autoscaling["desired"].iloc[-1]


@pytest.mark.parametrize(
    ("measured", "asked", "pods", "expected"),
    [
        (3, 6, (6, 6, 6), (6, 3, 3)),
        (3, 6, (6, 6, 2), (6, 3, 2)),
        (6, 3, (3, 3, 3), (3, 6, 6)),
        (3, None, (6, 6, 6), (6, 3, 3)),
        (6, 6, (6, 7, 4), (6, 7, 4)),
        (0, 6, (6, 7, 4), (6, 7, 4)),
    ],
)
def test_averages_were_measured_on_the_replicas_of_the_status(measured, asked, pods, expected):
    assert measured_counts(parsed(autoscaler(measured)), PodCounts(*pods), asked) == expected


@pytest.mark.long
@pytest.mark.parametrize(("before", "after"), [(3, 6), (6, 3)])
@pytest.mark.parametrize(
    "metric",
    [
        ("External", "queue", "averageValue"),
        ("Pods", "orders", "averageValue"),
        ("Resource", "cpu", "averageUtilization"),
    ],
    ids=lambda metric: metric[0],
)
def test_workload_that_was_just_scaled_keeps_its_replicas(metric, before, after):
    assert final_replicas(after, autoscaler(before, (*metric, 40 * after // before, 40))) == after


@pytest.mark.long
@pytest.mark.parametrize("metric", [("External", "latency", "value"), ("Resource", "memory", "averageUtilization")])
def test_constant_metric_that_alone_reaches_the_maximum_is_named(metric):
    hpa = autoscaler(4, ("Resource", "cpu", "averageUtilization", 5, 60), (*metric, 90, 60))
    with pytest.warns(InputWarning, match=f"to their maximum: {metric[1]} of default/shop"):
        assert final_replicas(4, hpa) == 16


@pytest.mark.long
@pytest.mark.parametrize(("start", "latency", "cpu", "expected"), [(4, 60, 25, 4), (4, 90, 750, 16), (16, 90, 6, 16)])
def test_constant_metric_that_does_not_alone_reach_the_maximum_gives_no_warning(start, latency, cpu, expected):
    hpa = autoscaler(
        start, ("Resource", "cpu", "averageUtilization", cpu, 60), ("External", "ms", "value", latency, 60)
    )
    assert final_replicas(start, hpa) == expected


GRANTED = {"cpu": "2", "memory": "1Gi"}
REPORTED = {"containerStatuses": [{"name": "main", "resources": {"requests": GRANTED}}]}


def condition(kind, reason=""):
    return {"conditions": [{"type": kind, "status": "True", "reason": reason}]}


@pytest.mark.parametrize(
    ("status", "cores"),
    [
        (condition("PodResizePending", "Infeasible") | REPORTED, "2"),
        (condition("PodResizePending", "Deferred") | REPORTED, "2"),
        (condition("PodResizeInProgress") | REPORTED, "2"),
        ({"resize": "Deferred", "containerStatuses": [{"name": "main", "allocatedResources": GRANTED}]}, "2"),
        (condition("PodResizePending", "Infeasible"), "1"),
        ({}, "40"),
    ],
)
def test_new_pod_has_the_size_from_before_an_unfinished_resize(status, cores):
    template = template_pod(parsed(manifest("Deployment", "shop", pod_spec("1"))))
    model = live_pod("p", "n", pod_spec("40", limits={"cpu": "40"}), labels={"app": "shop"})
    model["status"] |= status
    (container,) = next_pod(template, parsed(model), template, Admission(dump_of())).pod.spec.items("containers")
    assert container.inside("resources").quantities("requests") == {"cpu": int(cores), "memory": 2**30}
    assert container.inside("resources").quantities("limits") == ({} if status else {"cpu": 40})


@pytest.mark.long
def test_replicas_that_are_added_beside_an_infeasible_resize_run():
    deployment, pod = running("Deployment", "shop", ["n"], pod_spec("2"))
    pod["spec"] = {**pod_spec("400"), "nodeName": "n"}
    pod["status"] |= REPORTED
    pod["status"]["conditions"] += condition("PodResizePending", "Infeasible")["conditions"]
    steps = Simulation.from_kubernetes([NODE, deployment, pod]).start("5m", progress=False)
    steps.actions.scale("default/shop", 3)
    assert [(pod.cpu_request_milli, pod.phase) for pod in steps.advance("1m").view.pods()] == [(2000, "running")] * 3
