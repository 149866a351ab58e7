"""The jobs and pods that Kueue could hold back in a way that is not simulated."""

import pytest

from k8slab.datasets.kubernetes.report import Report
from k8slab.datasets.kubernetes.templates import ASSIGNED_NODES
from k8slab.domain.kueue.config import POD_SET_LABEL, PRIORITY_LABEL, QUEUE_LABEL
from k8slab.operations.kueue.gating import (
    MANAGED_LABEL,
    Scope,
    _why_job_is_gated,
    admitted_controllers,
    report_gated_pods,
)
from tests.support.kubernetes.cluster_objects import live_pod, manifest, pod_spec
from tests.support.kubernetes.parsed import api_object, dump_of, reported
from tests.support.kueue.manifests import configuration, kueue_object

DEFAULT = kueue_object("LocalQueue", "default", "default")
BY_DEFAULT = "its namespace has a LocalQueue named default"
QUEUED = {"labels": {QUEUE_LABEL: "a"}}
TOPOLOGY = "kueue.x-k8s.io/podset-required-topology"


@pytest.mark.parametrize(
    ("objects", "namespace", "reason"),
    [
        ([DEFAULT], "default", BY_DEFAULT),
        ([kueue_object("LocalQueue", "other", "default")], "default", ""),
        ([DEFAULT, configuration(namespace="default")], "default", ""),
        ([live_pod("p", "n", labels={QUEUE_LABEL: "default"})], "default", BY_DEFAULT),
        ([live_pod("p", "n", labels={QUEUE_LABEL: "other"})], "default", ""),
        ([configuration(manageJobsWithoutQueueName=True)], "default", "manageJobsWithoutQueueName is on"),
        ([configuration(manageJobsWithoutQueueName=True)], "kueue-system", ""),
    ],
)
def test_namespace_in_which_unlabeled_jobs_wait(objects, namespace, reason):
    assert Scope(dump_of(*objects)).why_unlabeled_wait(namespace) == reason


@pytest.mark.parametrize(
    ("fields", "integration", "objects", "reason"),
    [
        ({}, "batch/job", [DEFAULT], ""),
        ({}, "ray.io/rayjob", [DEFAULT], BY_DEFAULT),
        ({"metadata": {"labels": {PRIORITY_LABEL: "a"}}}, "batch/job", [], PRIORITY_LABEL),
        ({"metadata": {"labels": {QUEUE_LABEL: "a", PRIORITY_LABEL: "a"}}}, "batch/job", [configuration()], ""),
        ({"metadata": QUEUED}, "ray.io/rayjob", [configuration()], "lacks the integration ray.io/rayjob"),
        ({"metadata": QUEUED}, "batch/job", [configuration(namespace="default")], "may exclude its namespace"),
        (
            {"metadata": {**QUEUED, "annotations": {TOPOLOGY: "a"}}, "spec": {}},
            "batch/job",
            [],
            "only as an annotation",
        ),
        ({"metadata": {**QUEUED, "annotations": {TOPOLOGY + "x": "a"}}}, "batch/job", [], f"did you mean {TOPOLOGY}"),
        (
            {"metadata": QUEUED, "template": {"metadata": {"annotations": {TOPOLOGY: "a"}}, "spec": pod_spec()}},
            "batch/job",
            [],
            "",
        ),
        ({"metadata": QUEUED, "resourceClaims": [{"name": "c"}]}, "batch/job", [], "resourceClaims"),
        ({"metadata": QUEUED, "submissionMode": "HTTPMode"}, "ray.io/rayjob", [], "submissionMode"),
        ({"metadata": QUEUED, "submissionMode": "K8sJobMode"}, "ray.io/rayjob", [], ""),
        *(
            ({"metadata": QUEUED, **spec}, "ray.io/rayjob", [], "enableInTreeAutoscaling")
            for scaled in [{"enableInTreeAutoscaling": True}]
            for spec in (scaled, {"rayClusterSpec": scaled}, {"rayClusterConfig": scaled})
        ),
    ],
)
def test_job_whose_admission_is_not_simulated(fields, integration, objects, reason):
    found = _why_job_is_gated(api_object("Job", **fields), "default", integration, Scope(dump_of(*objects)))
    assert reason in found
    assert bool(found) == bool(reason)


def controller(kind, labels=None, name="x", **spec):
    return manifest(kind, name, **spec) | {"metadata": {"name": name, "labels": labels or {}}}


def member(*keys, owner=("Job", "x")):
    return live_pod("p", "n", owner=owner, labels=dict.fromkeys(keys, "a"))


@pytest.mark.parametrize(
    ("objects", "expected"),
    [
        ([controller("Deployment", {QUEUE_LABEL: "a", PRIORITY_LABEL: "a"}), member()], QUEUE_LABEL),
        ([controller("Deployment"), member(MANAGED_LABEL)], MANAGED_LABEL),
        ([controller("Deployment"), DEFAULT], BY_DEFAULT),
        ([controller("Deployment"), DEFAULT, configuration()], ""),
        ([controller("Deployment"), DEFAULT, configuration(integrations={"frameworks": ["pod"]})], BY_DEFAULT),
        ([controller("Job"), DEFAULT], BY_DEFAULT),
        ([controller("Job", {QUEUE_LABEL: "a"})], ""),
        ([controller("Job", {QUEUE_LABEL: "a"}), member(MANAGED_LABEL)], QUEUE_LABEL),
        ([controller("Job", {QUEUE_LABEL: "a"}), member(TOPOLOGY)], TOPOLOGY),
        ([controller("Job", {QUEUE_LABEL: "a"}), member("kueue.x-k8s.io/tas")], "kueue.x-k8s.io/tas"),
        ([member(POD_SET_LABEL)], ""),
        ([member(MANAGED_LABEL)], MANAGED_LABEL),
        ([member(MANAGED_LABEL, owner=None)], ""),
    ],
)
def test_replacement_pod_that_needs_admission(objects, expected):
    report = Report()
    report_gated_pods([("default/p", "default/x")], dump_of(*objects), report)
    found = [detail.partition("(")[2][:-1] for detail in reported(report, "kueue-gated")]
    assert found == ([expected] if expected else [])


def test_job_with_a_workload_or_a_simulated_admission_is_not_gated():
    workload = kueue_object("Workload", "w") | {
        "metadata": {"name": "w", "ownerReferences": [{"kind": "Job", "name": "x"}]}
    }
    report = Report()
    report_gated_pods([("", "default/x")], dump_of(controller("Job"), DEFAULT, workload), report)
    report_gated_pods([("", "default/x")], dump_of(controller("Job"), DEFAULT), report, ["Job default/x"])
    assert not report.notices()


@pytest.mark.parametrize(("loses_nodes", "names"), [(False, ["free", "placed"]), (True, ["free"])])
def test_admission_accounts_for_new_controllers_unless_their_nodes_may_be_lost(loses_nodes, names):
    before = dump_of(controller("Job", name="old", **{ASSIGNED_NODES: []}))
    dump = before.copy()
    for name, nodes in (("plain", None), ("free", []), ("placed", [{}])):
        dump.put(api_object("Job", name, **{ASSIGNED_NODES: nodes}))
    assert admitted_controllers(before, dump, loses_nodes=loses_nodes) == {f"Job default/{name}" for name in names}


@pytest.mark.parametrize(("namespace", "expected"), [("lab", True), ("shop", False), ("absent", None)])
def test_selector_of_the_configuration_chooses_the_managed_namespaces(namespace, expected):
    settings = configuration(managedJobsNamespaceSelector={"matchLabels": {"team": "lab"}})
    namespaces = [api_object("Namespace", name, metadata={"labels": {"team": name}}) for name in ("lab", "shop")]
    assert Scope(dump_of(settings, *namespaces)).manages_namespace(namespace) is expected


def test_queued_job_with_an_owner_may_be_managed_through_that_owner():
    owner = {"apiVersion": "example.com/v1", "kind": "Workflow", "name": "nightly", "controller": True}
    job = api_object("Job", metadata={**QUEUED, "ownerReferences": [owner]})
    assert "its owner" in _why_job_is_gated(job, "default", "batch/job", Scope(dump_of()))


def test_replacement_pod_of_a_job_with_assigned_nodes_is_gated():
    dump = dump_of()
    dump.put(api_object("Job", metadata=QUEUED, template={"spec": pod_spec()}, **{ASSIGNED_NODES: [{}]}))
    report = Report()
    report_gated_pods([("", "default/x")], dump, report)
    assert list(reported(report, "kueue-gated")) == ["Job default/x (its topology assignment)"]
