"""Which applied manifests are in a queue, and which are gated without one."""

import pytest

from k8slab.datasets.kubernetes.kinds.custom import EXPANDED_FROM
from k8slab.datasets.kubernetes.sources import Item
from k8slab.domain.kueue.config import QUEUE_LABEL
from k8slab.operations.kueue.applied_jobs import queued_controllers, workloads_of
from k8slab.operations.kueue.gating import report_gated_manifests
from tests.support.kubernetes.cluster_objects import pod_spec
from tests.support.kubernetes.parsed import api_object, dump_of, reported
from tests.support.kueue.manifests import kueue_object

DEFAULT = kueue_object("LocalQueue", "default", "default")
POD = {"template": {"spec": pod_spec()}}


def controller(kind="Job", queue=None, source=""):
    metadata = {"labels": {QUEUE_LABEL: queue} if queue else {}, "annotations": {EXPANDED_FROM: source}}
    return api_object(kind, metadata=metadata, replicas=2)


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        (None, controller(), {"Job default/x": "default"}),
        (None, controller(queue="a"), {"Job default/x": "a"}),
        (controller(), controller(), {}),
        (controller(queue="a"), controller(), {"Job default/x": None}),
        (controller(queue="a"), None, {}),
        (None, controller(source="CronJob/c"), {}),
        (None, controller("Deployment", "a"), {}),
        (None, controller("Deployment", "a", "RayJob/r"), {"RayJob default/r": "a"}),
    ],
)
def test_only_a_new_plain_job_joins_the_default_queue(old, new, expected):
    before = dump_of(DEFAULT)
    if old:
        before.put(old)
    dump = before.copy()
    if new:
        dump.put(new)
    jobs = queued_controllers(before, dump)
    assert {title: first.labels.get(QUEUE_LABEL) for title, (first,) in jobs.items()} == expected


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        (api_object("RayJob"), [("t", True)]),
        (api_object("RayJob", shutdownAfterJobFinishes=True), [("t", False)]),
        (api_object("RayCluster"), [("t", False)]),
        (api_object("LeaderWorkerSet"), [("t", False)]),
        (api_object("LeaderWorkerSet", replicas=2), [("t (group 0)", False), ("t (group 1)", False)]),
    ],
)
def test_workloads_and_refusals_of_custom_kinds(source, expected):
    dump = dump_of()
    dump.expanded = {"t": source}
    assert [(job.title, bool(job.refusal)) for job in workloads_of("t", [controller("Deployment")], dump)] == expected


@pytest.mark.parametrize(
    ("kind", "version", "metadata", "spec", "expected"),
    [
        ("Deployment", "apps/v1", {"name": "x"}, {}, ["Deployment default/x"]),
        ("Custom", "example.com/v1", {"generateName": "x-"}, POD, ["Custom default/x-"]),
        ("Deployment", "apps/v1", {"name": "x", "namespace": "o"}, POD, []),
        ("Pod", "v1", {"name": "x", "namespace": "o", "labels": {QUEUE_LABEL: "a"}}, pod_spec(), ["Pod o/x"]),
        ("Service", "v1", {"name": "x"}, {}, []),
        ("Workload", "kueue.x-k8s.io/v1beta2", {"name": "x"}, POD, []),
    ],
)
def test_manifest_with_pods_is_gated_by_its_label_or_namespace(kind, version, metadata, spec, expected):
    dump = dump_of(DEFAULT)
    report_gated_manifests([Item(kind, version, {"metadata": metadata, "spec": spec})], "default", dump)
    assert [detail.partition(" (")[0] for detail in reported(dump.report, "kueue-gated")] == expected


@pytest.mark.parametrize("version", ["batch/v1", ""])
def test_queued_job_is_not_gated_because_its_admission_is_simulated(version):
    dump = dump_of()
    job = {"metadata": {"name": "x", "labels": {QUEUE_LABEL: "a"}}, "spec": POD}
    report_gated_manifests([Item("Job", version, job)], "default", dump)
    assert reported(dump.report, "kueue-gated") == {}


def test_new_job_gets_the_label_of_the_default_queue_in_the_dump():
    before = dump_of(DEFAULT)
    dump = before.copy()
    dump.put(controller())
    queued_controllers(before, dump)
    assert dump.get("Job", "default/x").labels == {QUEUE_LABEL: "default"}


@pytest.mark.parametrize(
    ("templates", "expected"), [({}, {"main": [1, 3]}), ({"leaderTemplate": POD}, {"leader": [1], "worker": [3]})]
)
@pytest.mark.parametrize("groups", [1, 2])
def test_each_group_of_a_leader_worker_set_has_its_share_of_the_pods(groups, templates, expected):
    dump = dump_of()
    dump.expanded = {"t": api_object("LeaderWorkerSet", replicas=groups, leaderWorkerTemplate=templates)}
    leaders = api_object("Deployment", "leader", replicas=groups)
    workers = api_object("Deployment", "worker", replicas=3 * groups)
    jobs = list(workloads_of("t", [leaders, workers], dump))
    assert len(jobs) == groups
    assert {name: [part.size for part in parts] for name, parts in jobs[-1].pod_sets.items()} == expected


def test_worker_group_without_replicas_is_an_empty_pod_set():
    (job,) = workloads_of("t", [api_object("Deployment", replicas=0)], dump_of())
    assert job.pod_sets["x"][0].size == 0
