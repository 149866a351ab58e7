"""The notices about the sources of new pods name each workload, and what acts on its pods."""

import pytest

from k8slab.datasets.kubernetes.kinds.custom import EXPANDED_FROM
from k8slab.datasets.kubernetes.kinds.merging import merged
from k8slab.datasets.kubernetes.pruning import redact
from k8slab.operations.what_if.baseline import adopt_for_steady_state
from k8slab.operations.what_if.checks.affected_pods import AffectedPodChecks
from k8slab.operations.what_if.checks.pod_security import ENFORCE_LABEL
from k8slab.operations.what_if.outcomes import RUNNING, Pod
from k8slab.simulation.adoption.server_admission import ServerAdmission
from tests.support.kubernetes.applications import named
from tests.support.kubernetes.cluster_objects import live_pod, manifest, node, pod_spec, quota, running
from tests.support.kubernetes.parsed import api_object, dump_of, parsed, reported

WEB = "Deployment default/web"
SYSTEM_CLASSES = [
    {"kind": "PriorityClass", "metadata": {"name": name}, "value": 2_000_000_000}
    for name in ("system-cluster-critical", "system-node-critical")
]


def report_on(objects, *names, applied=None):
    """Check one pod of each of these workloads, or the pod of that name."""
    dump = dump_of(node("a"), *objects)
    if applied:
        dump.add_source([applied])
    checks = AffectedPodChecks(dump, adopt_for_steady_state(dump), ["default-scheduler"])
    full_names = [f"default/{name}" for name in names]
    checks.check_pods(
        Pod(0, name, name, "a", RUNNING, is_stateful=False, is_node_bound=False, is_batch=False) for name in full_names
    )
    return checks.report


def annotated(controller, annotations):
    return merged(controller, {"spec": {"template": {"metadata": {"annotations": annotations}}}})


def test_each_workload_and_bare_pod_is_reported_once():
    objects = [api_object("Namespace", "default", status={"phase": "Terminating"}), live_pod("bare", "a")]
    report = report_on([*objects, manifest("Deployment", "web")], "web", "web", "bare", "absent")
    assert reported(report, "terminating-namespace") == {WEB: 1, "Pod default/bare": 1}


def test_replacement_that_keeps_the_requests_of_running_pods_is_reported():
    controller, pod = running("Deployment", "web", "a")
    resized = merged(pod, {"spec": pod_spec("2")})
    restarted = annotated(manifest("Deployment", "web"), {"restarted": "now"})
    report = report_on([controller, resized], "web", applied=restarted)
    assert list(reported(report, "resized-replacement")) == [f"{WEB} (the requests of its running pods)"]


def test_quota_for_devices_concerns_only_pods_with_resource_claims():
    resource = "count/resourceclaims.resource.k8s.io"
    claiming = pod_spec(resourceClaims=[{"name": "gpu", "resourceClaimTemplateName": "gpu"}])
    objects = [quota({resource: 1}), manifest("Deployment", "web", claiming), manifest("Deployment", "api")]
    (detail,) = reported(report_on(objects, "web", "api"), "unmodeled-field")
    assert resource in detail
    assert detail.endswith(WEB)


def test_only_an_existing_bare_pod_has_passed_the_quota_for_critical_pods():
    critical = pod_spec(priorityClassName="system-node-critical")
    objects = [
        api_object("ResourceQuota", "gcp-critical-pods", metadata={"namespace": "kube-system"}),
        *running("Deployment", "web", "a", critical),
        live_pod("old", "a", critical),
        named("Pod", "new", spec=critical),
    ]
    details = reported(report_on(objects, "web", "old", "new"), "critical-priority")
    assert list(details) == [f"{WEB} (system-node-critical)", "Pod default/new (system-node-critical)"]


@pytest.mark.parametrize(("admission", "count"), [(ServerAdmission(), 0), (ServerAdmission(rejection="denied"), 1)])
def test_webhooks_are_predicted_unless_a_dry_run_has_returned_the_pod(admission, count):
    dump = dump_of(node("a"))
    dump.put(admission.recorded_in(parsed(annotated(manifest("Deployment", "web"), {"linkerd.io/inject": "enabled"}))))
    checks = AffectedPodChecks(dump, adopt_for_steady_state(dump), ["default-scheduler"])
    checks.check("default/web")
    assert list(reported(checks.report, "webhook-setting")) == [f"{WEB} (linkerd.io/inject)"] * count


@pytest.mark.parametrize(
    ("fields", "code", "cause"),
    [
        ({"nodeselector": {"a": "b"}}, "unknown-field", "spec.nodeselector"),
        ({"priorityClassName": "gone"}, "absent-reference", "PriorityClass gone"),
        ({"priority": 5}, "preset-field", "priority is 5"),
        ({"schedulingGroup": {"podGroupName": "gang"}}, "absent-group", "PodGroup gang"),
    ],
)
def test_template_is_checked_only_if_its_pods_already_run(fields, code, cause):
    spec = pod_spec(**fields)
    objects = [*SYSTEM_CLASSES, *running("Deployment", "web", "a", spec), manifest("Deployment", "new", spec)]
    (detail,) = reported(report_on(objects, "web", "new"), code)
    assert cause in detail
    assert WEB in detail


def test_priority_conflicts_neither_in_a_bare_pod_nor_without_all_classes():
    spec = pod_spec(priority=5)
    assert report_on([*SYSTEM_CLASSES, live_pod("bare", "a", spec)], "bare").notices() == ()
    assert report_on(running("Deployment", "web", "a", spec), "web").notices() == ()


def test_elastic_quota_holds_the_pods_of_its_namespace():
    elastic = named("ElasticQuota", "team", "scheduling.x-k8s.io/v1alpha1")
    objects = [named("Secret", "zoo"), elastic, *running("Deployment", "web", "a")]
    assert list(reported(report_on(objects, "web"), "other-queue")) == [f"{WEB} (ElasticQuota team)"]


@pytest.mark.parametrize(("scheduler", "reported_names"), [("volcano", ["job"]), ("default-scheduler", [])])
def test_new_object_of_an_operator_gets_the_scheduler_of_its_other_pods(scheduler, reported_names):
    head = live_pod("head", "a", pod_spec(schedulerName=scheduler), ("RayCluster", "old"), namespace="lab")
    head["metadata"]["ownerReferences"][0]["apiVersion"] = "ray.io/v1"
    expanded = [
        merged(manifest("Deployment", name), {"metadata": {"annotations": {EXPANDED_FROM: f"{kind}/{name}"}}})
        for name, kind in (("job", "RayJob"), ("canary", "Rollout"))
    ]
    details = reported(report_on([head, *expanded], "job", "canary"), "other-queue")
    cause = "its operator gives pods to scheduler volcano"
    assert list(details) == [f"Deployment default/{name} ({cause})" for name in reported_names]


@pytest.mark.parametrize(("size", "count"), [("1", 0), ("2", 1)])
def test_digest_of_a_snapshot_shows_whether_a_sidecar_is_resized(size, count):
    key = "sidecar.istio.io/proxyCPU"
    controller, pod = running("Deployment", "web", "a")
    applied = annotated(manifest("Deployment", "web", pod_spec("2")), {key: size})
    report = report_on([redact(annotated(controller, {key: "1"})), pod], "web", applied=applied)
    assert list(reported(report, "webhook-setting")) == [f"{WEB} ({key})"] * count


def test_security_of_a_template_is_unknown_only_in_a_snapshot():
    restricted = api_object("Namespace", "default", metadata={"labels": {ENFORCE_LABEL: "restricted"}})
    controller, _ = running("Deployment", "web", "a", pod_spec(securityContext={"runAsNonRoot": True}))
    report = report_on([restricted, redact(controller), manifest("Deployment", "new")], "web", "new")
    assert list(reported(report, "security-context")) == [WEB]
    (violation,) = reported(report, "pod-security")
    assert violation.startswith("Deployment default/new (restricted: runAsNonRoot, ")
