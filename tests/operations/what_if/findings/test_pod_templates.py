"""The checks of keys and probes see every template and container, also of workloads without pods."""

import pytest

from k8slab.datasets.kubernetes.kinds.merging import merged
from k8slab.datasets.kubernetes.pruning import redact
from tests.support.kubernetes.applications import cluster_of, found, named, stored
from tests.support.kubernetes.cluster_objects import manifest, pod_spec, running

pytestmark = [pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning"), pytest.mark.usefixtures("one_order")]
SECRET = named("Secret", "db", data={"new": "eA=="})


def cron_job(spec, **fields):
    job = {"spec": {"template": {"spec": {**spec, "restartPolicy": "Never"}}}}
    return named("CronJob", api_version="batch/v1", spec={"schedule": "0 2 * * *", "jobTemplate": job, **fields})


OWNERS = {
    "CronJob": cron_job,
    "zero replicas": lambda spec: manifest("Deployment", "web", spec, replicas=0),
    "suspended CronJob": lambda spec: cron_job(spec, suspend=True),
    "suspended Job": lambda spec: manifest("Job", "web", spec, suspend=True),
    "DaemonSet without nodes": lambda spec: manifest("DaemonSet", "web", {**spec, "nodeSelector": {"pool": "none"}}),
    "StatefulSet": lambda spec: manifest("StatefulSet", "web", spec),
    "Rollout": lambda spec: manifest("Rollout", "web", spec) | {"apiVersion": "argoproj.io/v1alpha1"},
    "Pod": lambda spec: named("Pod", spec=spec),
}
OWNERS_IN_SNAPSHOTS = list(OWNERS)[:6]


def with_sidecar(**fields):
    return pod_spec(initContainers=[{"name": "proxy", "image": "proxy:1", "restartPolicy": "Always", **fields}])


def reading(key):
    return with_sidecar(env=[{"name": "KEY", "valueFrom": {"secretKeyRef": {"name": "db", "key": key}}}])


def probing(probe):
    return with_sidecar(ports=[{"name": "health", "containerPort": 80}], **{probe: {"httpGet": {"port": "healthz"}}})


@pytest.mark.parametrize("owner", OWNERS_IN_SNAPSHOTS)
def test_workload_in_a_snapshot_needs_the_key_that_a_change_renames(owner):
    cluster = cluster_of(redact(stored(OWNERS[owner](reading("old")))))
    assert list(found(cluster.apply(SECRET), "missing key")) == ["default/web"]


@pytest.mark.mostly_long
@pytest.mark.parametrize("owner", OWNERS)
def test_startup_probe_of_a_sidecar_needs_its_port(owner):
    assert list(found(cluster_of().apply(OWNERS[owner](probing("startupProbe"))), "never ready")) == ["default/web"]


@pytest.mark.parametrize(("owner", "verdict"), [("CronJob", "safe"), ("zero replicas", "unsafe")])
def test_only_a_service_needs_a_ready_sidecar(owner, verdict):
    assert cluster_of().apply(OWNERS[owner](probing("readinessProbe"))).verdict == verdict


@pytest.mark.parametrize(("key", "verdict"), [("old", "unsafe"), ("new", "safe")])
def test_applied_cron_job_replaces_the_one_in_the_dump(key, verdict):
    assert cluster_of(cron_job(reading("old"))).apply([SECRET, cron_job(reading(key))]).verdict == verdict


def test_finished_job_and_earlier_revision_need_no_key():
    job = manifest("Job", "once", reading("old")) | {"status": {"conditions": [{"type": "Complete", "status": "True"}]}}
    owner = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "controller": True}
    old = merged(
        manifest("ReplicaSet", "web-1", reading("old"), replicas=0), {"metadata": {"ownerReferences": [owner]}}
    )
    assert cluster_of(stored(job), stored(old)).apply(SECRET).verdict == "safe"


@pytest.mark.long
@pytest.mark.parametrize(("probe", "completes"), [("readinessProbe", False), ("livenessProbe", True)])
def test_rollout_of_pods_that_never_become_ready_is_not_called_complete(probe, completes):
    answer = cluster_of(*running("Deployment", "web", ["a"])).apply(manifest("Deployment", "web", probing(probe)))
    assert ["replaces all old pods" in text for text in (answer.text, " ".join(answer._answer_notes))] == [
        completes
    ] * 2
