"""The reasons for which one request of one container stays as it is."""

import numpy as np
import pytest

import k8slab
from k8slab.datasets.kubernetes.kinds.custom import EXPANDED_FROM
from k8slab.datasets.kubernetes.kinds.merging import merged
from k8slab.errors import InputError
from k8slab.operations.plans.sizing.left_alone import excluded, holds_at_maximum, why_unknown, why_unreachable
from k8slab.operations.plans.sizing.measurements import WHOLE_POD, Measurements, Series, measure
from tests.support.kubernetes.parsed import api_object, parsed
from tests.support.simulation.measured_usage import GIB, container, deployment, node, series

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # the notices about what a dump lacks
CONTAINERS = [container(), container("proxy")]


@pytest.fixture(scope="module")
def baseline():
    return k8slab.ClusterWhatIf([node(), *deployment("db", containers=CONTAINERS)], progress=False)._baseline()


def workload_of(baseline, controller=None, pod=None):
    """Return the workload db, with patches to its controller and to its pod."""
    workload = baseline.adoption.workloads_by_name["shop/db"]
    pods = [parsed(merged(workload.pods[0].content, pod or {}))]
    return workload._replace(controller=parsed(merged(workload.controller.content, controller or {})), pods=pods)


def test_exclusions_are_patterns_with_or_without_a_namespace():
    workloads = ["shop/db", "lab/db", "shop/web", "shop/cart"]
    assert excluded("db", workloads) == {"shop/db", "lab/db"}
    assert excluded(["lab/*, w*", "shop/cart"], workloads) == {"lab/db", "shop/web", "shop/cart"}
    with pytest.raises(InputError, match="lab/web"):
        excluded("lab/web", workloads)


@pytest.mark.parametrize(
    ("controller", "pod", "reason"),
    [
        ({}, {}, ""),
        ({"metadata": {"ownerReferences": [{"name": "a"}]}}, {}, ""),
        ({"metadata": {"ownerReferences": [{"name": "a"}, {"controller": True}]}}, {}, "owned by a controller"),
        ({"metadata": {"annotations": {EXPANDED_FROM: "Rollout/db"}}}, {}, "owned by a controller"),
        ({"kind": "Job"}, {}, "no automatic rollout"),
        ({"spec": {"paused": True}}, {}, "no automatic rollout"),
        ({"spec": {"updateStrategy": {"type": "OnDelete"}}}, {}, "no automatic rollout"),
        ({"spec": {"updateStrategy": {"rollingUpdate": {"partition": 1}}}}, {}, "no automatic rollout"),
        ({}, {"spec": {"resources": {"requests": {"cpu": "2"}}}}, "pod-level request"),
        ({}, {"spec": {"resources": {"requests": {"memory": "2Gi"}}}}, ""),
        ({}, {"spec": {"containers": [container("proxy", {"cpu": "2"})]}}, "pods differ from the template"),
        ({}, {"spec": {"containers": [container("injected")]}}, ""),
    ],
)
def test_patch_of_the_template_must_reach_the_request(controller, pod, reason, baseline):
    assert why_unreachable(workload_of(baseline, controller, pod), "main", "cpu") == reason


def test_container_that_the_template_lacks_is_injected(baseline):
    assert why_unreachable(workload_of(baseline), "mesh", "cpu") == "injected container"


def test_oom_kill_concerns_only_the_memory_of_its_container(baseline):
    killed = {"name": "proxy", "lastState": {"terminated": {"reason": "OOMKilled"}}}
    workload = workload_of(baseline, pod={"status": {"containerStatuses": [killed]}})
    requests = [("proxy", "memory"), ("proxy", "cpu"), ("main", "memory")]
    assert [why_unknown(workload, *request, Measurements()) for request in requests] == ["OOM-killed", "", ""]


def test_history_is_judged_by_container_and_resource_or_else_by_the_whole_pod(baseline):
    pod = "db-5c8d7-bcdf4"
    # Of ten samples, two are just enough.
    cpu = [series([1] * 2, pod=pod, container="main"), series([1], pod=pod, container="proxy")]
    usage = {
        "cpu": [*cpu, series([1] * 10, pod="other-0")],
        "memory": [series([GIB], pod=pod), series([GIB] * 10, pod="other-0")],
    }
    measured = measure(baseline, usage)
    requests = [("main", "cpu"), ("proxy", "cpu"), ("main", "memory")]
    reasons = [why_unknown(workload_of(baseline), *request, measured) for request in requests]
    assert reasons == ["", "short history", "short history"]


def hpa(resource, read_container=None, target=None, **spec):
    metric = {"name": resource, "target": target or {"type": "Utilization", "averageUtilization": 50}}
    entry = {"type": "Resource", "resource": metric}
    if read_container:
        entry = {"type": "ContainerResource", "containerResource": metric | {"container": read_container}}
    return api_object("HorizontalPodAutoscaler", **{"maxReplicas": 3, "metrics": [entry], **spec})


def samples(values, resource="cpu", name=WHOLE_POD):
    """Return the usage of each of two pods."""
    return Series("shop/db", "db", 2, name, resource, np.arange(len(values)) * 300 * 10**9, np.array(values, float))


@pytest.mark.parametrize(
    ("autoscaler", "usage", "expected"),
    [
        # The target is half of 2 cores in each pod, so a third pod is needed above 2 cores in total.
        (hpa("cpu"), [samples([1])], False),
        (hpa("cpu"), [samples([1.01])], True),
        (hpa("cpu"), [samples([9] * 4 + [1] * 96)], False),
        (hpa("cpu"), [samples([9] * 6 + [1] * 94)], True),
        (hpa("cpu"), [samples([0.51], name="main")], True),
        (hpa("cpu"), [samples([GIB], "memory")], False),
        (hpa("cpu", minReplicas=3), [samples([9])], False),
        (hpa("cpu", maxReplicas=1), [samples([9])], False),
        (hpa("cpu", target={"type": "AverageValue", "averageValue": "1"}), [samples([9])], False),
        (hpa("memory"), [samples([9])], False),
        (hpa("cpu", "main"), [samples([0.5], name="main"), samples([9], name="proxy")], False),
        (hpa("cpu", "main"), [samples([0.51], name="main"), samples([0], name="proxy")], True),
    ],
)
def test_hpa_is_held_at_its_maximum_by_cpu_that_lasts(autoscaler, usage, expected):
    assert holds_at_maximum(autoscaler, api_object("Pod", containers=CONTAINERS), "cpu", usage) == expected


@pytest.mark.parametrize(("peak", "expected"), [(GIB / 2, False), (GIB / 2 + 0.25, True)])
def test_hpa_is_held_at_its_maximum_by_any_memory_above_its_target(peak, expected):
    pod = api_object("Pod", containers=[container(), container("proxy", {"cpu": "1"})])
    usage = [samples([peak] + [GIB / 4] * 99, "memory")]
    assert holds_at_maximum(hpa("memory", maxReplicas=20), pod, "memory", usage) == expected
