"""When the autoscaler of a dump starts a workload that has no replicas."""

import json

import pytest

import k8slab
from k8slab.domain.runtime.fast_paths import COMPILED_HPA
from tests.support.kubernetes.cluster_objects import node_of_version, running

pytestmark = [pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning"), pytest.mark.mostly_long]

QUEUE = {"metric": {"name": "queue"}, "target": {"type": "AverageValue", "averageValue": "10"}}


@pytest.fixture(params=["compiled", "scalar"], autouse=True)
def engine(request, monkeypatch):
    if request.param == "scalar":
        monkeypatch.setattr(COMPILED_HPA, "unsupported", lambda settings: "all")


def dump(minor, minimum, condition, nodes=""):
    spec = {"scaleTargetRef": {"kind": "Deployment", "name": "web"}, "minReplicas": minimum, "maxReplicas": 9}
    spec["metrics"] = [{"type": "External", "external": QUEUE}]
    observed = {"metric": QUEUE["metric"], "current": {"value": "10"}}
    status = {"currentMetrics": [{"type": "External", "external": observed}]}
    status["conditions"] = [{"type": "ScaledToZero", "status": condition}] if condition else []
    hpa = {"kind": "HorizontalPodAutoscaler", "metadata": {"name": "web", "uid": "h"}, "spec": spec, "status": status}
    return [node_of_version(minor, cpu="16"), *running("Deployment", "web", nodes), hpa]


def last_replicas(objects, **settings):
    run = k8slab.Simulation.from_kubernetes(objects, **settings).run("20m", progress=False)
    return run.frames.autoscaling["replicas"].iloc[-1]


@pytest.mark.parametrize(
    ("minor", "minimum", "condition", "replicas"),
    [
        (37, 0, None, 0),
        (37, 0, "False", 0),
        (37, 0, "True", 1),
        (37, 2, None, 0),
        (37, 6, "True", 6),
        (36, 0, None, 0),
        (35, 0, None, 1),
        (35, 2, None, 0),
        (0, 0, None, 1),
        (0, 2, "True", 2),
    ],
)
def test_autoscaler_leaves_zero_by_the_rule_of_its_version(minor, minimum, condition, replicas):
    assert last_replicas(dump(minor, minimum, condition)) == replicas


def test_condition_of_version_1_is_an_annotation():
    *others, hpa = dump(37, 0, "True")
    conditions = json.dumps(hpa["status"].pop("conditions"))
    hpa["metadata"]["annotations"] = {"autoscaling.alpha.kubernetes.io/conditions": conditions}
    assert last_replicas([*others, hpa]) == 1


def test_autoscaler_starts_again_what_it_has_stopped_during_the_run():
    metric = {"type": "External", "external": QUEUE, "source": lambda time_ns: 30 * (time_ns > 600e9)}
    scaler = k8slab.simulation.HorizontalAutoscaler("default/web", 0, 9, [metric])
    run = k8slab.Simulation.from_kubernetes(dump(37, 0, None, "a"), autoscalers=[scaler]).run("20m", progress=False)
    assert run.frames.autoscaling["replicas"].drop_duplicates().tolist() == [1, 0, 3]
