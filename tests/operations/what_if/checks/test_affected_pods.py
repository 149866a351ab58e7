"""What rules out an evaluation of the new pods of one workload."""

import copy

import pytest

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.operations.what_if.baseline import adopt_for_steady_state
from k8slab.operations.what_if.checks.affected_pods import AffectedPodChecks, is_queue_name
from k8slab.operations.what_if.checks.pod_security import ENFORCE_LABEL
from tests.support.kubernetes.cluster_objects import live_pod, manifest, node, pod_spec, running

INJECT = "sidecar.istio.io/inject"
SIZE = "sidecar.istio.io/proxyCPU"
NETWORKS = "k8s.v1.cni.cncf.io/networks"
SYSTEM_CLASSES = [
    {"kind": "PriorityClass", "metadata": {"name": name}, "value": 2_000_000_000}
    for name in ("system-cluster-critical", "system-node-critical")
]
MESHED = {"containers": [{"name": "istio-proxy", "image": "proxy"}]}


def namespace(phase="Active", **metadata):
    return {"kind": "Namespace", "metadata": {"name": "default", **metadata}, "status": {"phase": phase}}


def annotated(controller, annotations):
    controller = copy.deepcopy(controller)
    controller["spec"]["template"]["metadata"]["annotations"] = annotations
    return controller


def new(spec=None, annotations=None):
    return annotated(manifest("Deployment", "web", spec), annotations or {})


def live(spec=None, of_pod=None, annotations=None, name="web"):
    controller, pod = running("Deployment", name, "a", spec)
    pod["spec"] |= of_pod or {}
    return [annotated(controller, annotations or {}), pod]


def codes(objects, applied=None):
    dump = Dump.read([node("a"), *objects])
    if applied:
        dump.add_source([applied])
    checks = AffectedPodChecks(dump, adopt_for_steady_state(dump), ["default-scheduler"])
    checks.check("default/web")
    return [notice.code for notice in checks.report.notices()]


def test_queue_of_kueue_is_not_another_queue():
    names = ["volcano.sh/queue", "my-scheduler.io/queue", "scheduling.kueue.x-k8s.io/queue", "app"]
    assert list(map(is_queue_name, names)) == [True, True, False, False]


@pytest.mark.parametrize(
    ("objects", "applied", "expected"),
    [
        (live(of_pod={"schedulerName": "other"}), None, True),
        (live(pod_spec(schedulerName="other")), new(pod_spec(schedulerName="default-scheduler")), False),
        (live(pod_spec(schedulingGates=[{"name": "mine"}]), {"schedulingGates": []}), None, True),
        (live(pod_spec(schedulingGates=[{"name": "kueue.x-k8s.io/admission"}]), {"schedulingGates": []}), None, False),
        ([], new(annotations={"volcano.sh/queue": "a"}), True),
        ([namespace(labels={"runai/queue": "a"})], new(), True),
        ([namespace(labels={"runai/queue": "a"}), *live()], None, False),
        (live(of_pod={"schedulerName": "other"}, name="api"), new(), True),
        (live(pod_spec(schedulerName="other"), name="api"), new(), False),
        (live(pod_spec(schedulerName="other"), {"schedulerName": "default-scheduler"}, name="api"), new(), False),
    ],
)
def test_other_queue(objects, applied, expected):
    assert ("other-queue" in codes(objects, applied)) == expected


@pytest.mark.parametrize(
    ("objects", "applied", "expected"),
    [
        ([], new(annotations={INJECT: "true"}), True),
        ([], new(annotations={"dapr.io/enabled": "true"}), True),
        ([], new(annotations={INJECT: "False", "team": "a"}), False),
        ([], new(MESHED, {INJECT: "true"}), False),
        ([], new(annotations={NETWORKS: "fast"}), True),
        ([namespace(labels={"istio-injection": "enabled"})], new(), True),
        ([namespace(labels={"istio-injection": "disabled"})], new(), False),
        ([namespace(labels={"istio-injection": "enabled"})], new(MESHED), False),
        ([namespace(labels={"istio-injection": "enabled"})], new(annotations={INJECT: "false"}), False),
        ([namespace(annotations={"openshift.io/node-selector": "a=b"})], new(), True),
        (live(), new(annotations={INJECT: "true"}), True),
        (live(), new(annotations={INJECT: "false", "team": "a"}), False),
        (live(annotations={INJECT: "true", SIZE: "1"}), new(pod_spec("2"), {INJECT: "true", SIZE: "1"}), False),
        (live(annotations={SIZE: "1"}), new(annotations={SIZE: "2"}), True),
        (live(), new(annotations={NETWORKS: "fast"}), True),
    ],
)
def test_webhook_setting(objects, applied, expected):
    assert codes(objects, applied) == ["webhook-setting"] * expected


@pytest.mark.parametrize(
    ("name", "classes", "expected"),
    [
        ("gone", SYSTEM_CLASSES, True),
        ("gone", SYSTEM_CLASSES[:1], False),
        ("", SYSTEM_CLASSES, False),
        ("system-node-critical", SYSTEM_CLASSES, False),
    ],
)
def test_class_is_absent_only_from_a_dump_that_lists_all(name, classes, expected):
    assert ("absent-reference" in codes([*classes, *live(pod_spec(priorityClassName=name))])) == expected


def test_terminating_namespace_takes_no_pods():
    assert codes([namespace("Terminating"), *live()]) == ["terminating-namespace"]


def test_running_pod_shows_the_security_of_an_unchanged_template():
    objects = [namespace(labels={ENFORCE_LABEL: "baseline"}), *live(of_pod={"hostPID": True})]
    assert codes(objects) == ["pod-security"]
    assert codes(objects, new(pod_spec("2"))) == []


@pytest.mark.parametrize(("context", "expected"), [({}, "security-context"), ({"securityContext": {}}, "pod-security")])
def test_live_pod_without_a_security_context_has_been_pruned(context, expected):
    dump = Dump.read(
        [node("a"), namespace(labels={ENFORCE_LABEL: "restricted"}), live_pod("p", "a", pod_spec(**context))]
    )
    checks = AffectedPodChecks(dump, adopt_for_steady_state(dump), ["default-scheduler"])
    checks.check("", "default/p")
    assert [notice.code for notice in checks.report.notices()] == [expected]
