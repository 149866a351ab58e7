"""The tables of fields and of custom workload kinds."""

from collections import Counter

import pytest

from k8slab.datasets import Workload
from k8slab.datasets.kubernetes.dump import API_VERSIONS, Dump
from k8slab.datasets.kubernetes.kinds.field_table import SCHEMAS
from k8slab.datasets.kubernetes.pruning import redact
from k8slab.errors import InputError
from tests.support.kubernetes.cluster_objects import live_pod, manifest, pod_spec

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")

POD = {"spec": pod_spec()}


def custom(api_version, kind, **spec):
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": "x"}, "spec": spec}


def pods_by_set(*objects):
    names = Workload.from_kubernetes(list(objects)).names
    return dict(Counter(name.removeprefix("default/").rpartition("-")[0] for name in names))


def notices(*objects):
    return {notice.code: notice.message for notice in Dump.read(list(objects)).report.notices()}


def ray(**group):
    workers = [{"groupName": "gpu", "template": POD, **group}]
    return custom("ray.io/v1", "RayCluster", headGroupSpec={"template": POD}, workerGroupSpecs=workers)


def leader_worker_set(replicas, **group):
    spec = {"replicas": replicas, "leaderWorkerTemplate": {"workerTemplate": POD, **group}}
    return custom("leaderworkerset.x-k8s.io/v1", "LeaderWorkerSet", **spec)


def job_set(replicas, **job):
    jobs = [{"name": "train", "replicas": replicas, "template": {"spec": {"template": POD, **job}}}]
    return custom("jobset.x-k8s.io/v1alpha2", "JobSet", replicatedJobs=jobs)


ROLES = {"Master": {"template": POD}, "Worker": {"replicas": 3, "template": POD}}
TASKS = [{"name": "ps", "replicas": 2, "template": POD}, {"name": "none", "template": POD}]


@pytest.mark.parametrize(
    ("obj", "pods"),
    [
        (custom("argoproj.io/v1alpha1", "Rollout", replicas=3, template=POD), {"x": 3}),
        (leader_worker_set(2, size=4), {"x-leader": 2, "x-worker": 6}),
        (leader_worker_set(2), {"x-leader": 2}),
        (job_set(2, parallelism=4), {"x-train": 8}),
        (job_set(2, parallelism=4, completions=3), {"x-train": 6}),
        (ray(replicas=2, numOfHosts=4), {"x-head": 1, "x-gpu": 8}),
        (ray(minReplicas=2), {"x-head": 1, "x-gpu": 2}),
        (ray(replicas=9, maxReplicas=5), {"x-head": 1, "x-gpu": 5}),
        (ray(replicas=2, suspend=True), {"x-head": 1}),
        (ray(), {"x-head": 1}),
        (custom("kubeflow.org/v1", "PyTorchJob", pytorchReplicaSpecs=ROLES), {"x-master": 1, "x-worker": 3}),
        (custom("kubeflow.org/v2beta1", "MPIJob", mpiReplicaSpecs=ROLES), {"x-master": 1, "x-worker": 3}),
        (custom("batch.volcano.sh/v1alpha1", "Job", tasks=TASKS), {"x-ps": 2}),
    ],
)
def test_custom_kind_creates_the_pods_of_its_operator(obj, pods):
    assert pods_by_set(obj) == pods


def test_custom_object_does_not_replace_a_controller_of_its_name():
    rollout = custom("argoproj.io/v1alpha1", "Rollout", replicas=3, template=POD)
    assert pods_by_set(rollout, manifest("Deployment", "x")) == {"x": 1, "x.rollout": 3}


def test_running_custom_object_is_not_expanded_again():
    head = live_pod("x-head-abc", "a", owner=("RayCluster", "x"))
    live = {**ray(), "status": {"state": "ready"}}
    assert not Dump.read([head, live]).of("Deployment")
    assert "RayCluster default/x (it already runs" in notices(head, ray())["unexpanded"]


def test_exclusive_placement_is_reported():
    obj = leader_worker_set(1)
    obj["metadata"]["annotations"] = {"leaderworkerset.sigs.k8s.io/exclusive-topology": "rack"}
    assert "exclusive-topology in LeaderWorkerSet default/x" in notices(obj)["unmodeled-field"]


def definition(name="Shards.example.com", **spec):
    return {"apiVersion": "k8slab.io/v1", "kind": "WorkloadKind", "metadata": {"name": name}, "spec": spec}


def test_users_extend_the_table_with_an_object():
    shards = custom("example.com/v1", "Shards", shards=2, copies=3, pod=POD)
    rule = definition(pods=[{"template": "spec.pod", "replicas": "spec.shards", "times": "spec.copies"}])
    assert pods_by_set(shards, rule) == {"x": 6}
    assert notices(shards).keys() == {"unknown-kind"}
    assert notices(shards, definition(pods=[])).keys() == {"unused-kind"}
    with pytest.raises(InputError, match="comes after a manifest of that kind"):
        Dump.read(shards).add_source(rule)


@pytest.mark.parametrize(
    ("obj", "message"),
    [
        (definition("Shards", pods=[]), "KIND.GROUP"),
        (definition(), "spec.pods"),
        (definition(pods=[{"template": "spec.pod", "replica": "spec.size"}]), "did you mean 'replicas'"),
        (ray(replicas="two"), r"RayCluster default/x: spec.workerGroupSpecs\[0\].replicas"),
    ],
)
def test_invalid_definition_or_count_is_an_error(obj, message):
    with pytest.raises(InputError, match=message):
        Dump.read(obj)


def test_every_kind_that_is_read_has_a_table_of_fields():
    assert API_VERSIONS.keys() <= SCHEMAS.keys()


@pytest.mark.parametrize(
    ("fields", "notice"),
    [
        ({"os": {"name": "linux"}, "readinessGates": [], "dnsPolicy": "None"}, None),
        ({"os": {"name": "windows"}}, "whose effect is not modeled: spec.os in existing Pods"),
        ({"futureField": True}, "unknown field: spec.futureField in existing Pods"),
    ],
)
def test_running_pod_is_reported_only_for_a_field_that_may_matter(fields, notice):
    found = list(notices(live_pod("web", "a", pod_spec(**fields))).values())
    assert [notice in message for message in found] == [True] * bool(notice)


def test_nested_fields_of_manifests_are_checked():
    found = notices(manifest("Deployment", "web", strategy={"rollingUpdate": {"maxsurge": 1}}))
    assert "spec.strategy.rollingUpdate.maxsurge in Deployment default/web (did you mean maxSurge?)" in str(found)


def test_snapshot_keeps_no_value_of_the_last_applied_manifest():
    last = '{"spec": {"template": {"spec": {"containers": [{"name": "c", "args": ["s3cret"], "image": "s3cret"}]}}}}'
    live = manifest("Deployment", "web")
    live["metadata"]["annotations"] = {"kubectl.kubernetes.io/last-applied-configuration": last}
    (kept,) = redact(live)["metadata"]["annotations"].values()
    assert ("image" in kept, "s3cret" in kept) == (True, False)
