"""The templates that can start a pod after a change, and the ports that their probes name."""

import pytest

from k8slab.datasets.kubernetes.kinds.merging import merged
from k8slab.operations.what_if.findings import probe_ports
from k8slab.operations.what_if.findings.pod_templates import pod_templates
from tests.support.kubernetes.applications import named, stored
from tests.support.kubernetes.cluster_objects import live_pod, manifest, node, pod_spec, running
from tests.support.kubernetes.simulated_changes import simulated

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")

COMPLETE = {"status": {"conditions": [{"type": "Complete", "status": "True"}]}}
OF_WEB = {
    "metadata": {
        "ownerReferences": [{"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "controller": True}]
    }
}


def cron_job(name, cpu="1"):
    job = {"spec": {"template": {"spec": pod_spec(cpu)}}}
    return named("CronJob", name, "batch/v1", spec={"schedule": "@daily", "jobTemplate": job})


@pytest.mark.long
def test_walk_has_each_source_of_pods_once_with_its_earlier_object_and_its_manifest():
    existing = [
        node("a", cpu="16"),
        *running("Deployment", "web", "aa"),
        live_pod("bare", "a"),
        stored(manifest("Deployment", "idle", replicas=0)),
        stored(manifest("ReplicaSet", "unowned", replicas=0)),
        stored(manifest("Job", "held", suspend=True)),
        cron_job("nightly"),
        cron_job("hourly"),
        # None of the following can start a pod in the namespace.
        stored(merged(manifest("ReplicaSet", "web-1", replicas=0), OF_WEB)),
        stored(manifest("Job", "hourly")) | COMPLETE,
        stored(manifest("Deployment", "far", namespace="other", replicas=0)),
        merged(cron_job("far"), {"metadata": {"namespace": "other"}}),
    ]
    applied = [manifest("Deployment", "web", replicas=3), cron_job("hourly", "2"), manifest("Job", "nightly")]
    rows = [
        (item.name, item.obj.kind, item.pods, item.earlier and item.earlier.kind, item.manifest and item.manifest.kind)
        for item in pod_templates(simulated(existing, apply=applied), {"default"})
    ]
    assert sorted(rows, key=lambda row: row[:2]) == [
        ("default/bare", "Pod", 1, "Pod", None),
        ("default/held", "Job", 1, "Job", None),
        ("default/hourly-next", "Job", 1, "CronJob", "CronJob"),
        ("default/idle", "Deployment", 1, "Deployment", None),
        ("default/nightly", "CronJob", 1, "CronJob", None),
        ("default/nightly", "Job", 1, None, "Job"),
        ("default/unowned", "ReplicaSet", 1, "ReplicaSet", None),
        ("default/web", "Deployment", 3, "Deployment", "Deployment"),
    ]


def container(name="main", port=None, **probes):
    """Return a container with a named port, whose probes connect to the given ports."""
    ports = {"ports": [{"name": port, "containerPort": 80}]} if port else {}
    return {"name": name, **ports, **{probe: {"tcpSocket": {"port": target}} for probe, target in probes.items()}}


def idle(name, *containers, kind="Deployment", sidecar=None):
    sidecars = [{**sidecar, "restartPolicy": "Always"}] if sidecar else []
    spec = {"containers": list(containers), "initContainers": sidecars}
    return manifest(kind, name, spec, **({"suspend": True} if kind == "Job" else {"replicas": 0}))


def test_probe_needs_a_port_of_its_own_container_if_the_pod_waits_for_it():
    unchanged = idle("unchanged", container(readinessProbe="http"))
    # The last applied manifest lacks this port, so another client has added it, and it stays.
    kept = stored(idle("kept", container(port="http")), idle("kept", container()))
    existing = [node("a"), kept, stored(unchanged)]
    applied = [
        idle("readiness", container(port="web", readinessProbe="http")),
        idle("neighbor", container(startupProbe="http"), container("proxy", "http")),
        idle("job-sidecar", container(), kind="Job", sidecar=container("proxy", startupProbe="http")),
        # The following are harmless, or no part of the change.
        idle("own", container(port="http", readinessProbe="http")),
        idle("kept", container(readinessProbe="http")),
        idle("numbers", container(readinessProbe=80, startupProbe="80", livenessProbe="http")),
        idle("job", container(startupProbe="http"), kind="Job", sidecar=container("proxy", readinessProbe="http")),
        unchanged,
    ]
    causes = {harm.name: harm.reason.text for harm in probe_ports.find(simulated(existing, apply=applied))}
    assert {name: cause.partition(",")[0] for name, cause in causes.items()} == {
        "default/readiness": "the readinessProbe of container main uses the port http",
        "default/neighbor": "the startupProbe of container main uses the port http",
        "default/job-sidecar": "the startupProbe of container proxy uses the port http",
    }
