"""The offline checks of what-if refuse a manifest exactly if a real API server does."""

import json
import subprocess

import pytest

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.pruning import redact
from k8slab.operations.what_if.change import Change
from k8slab.operations.what_if.checks.verdict import is_refusal, unevaluated
from tests.support.kubernetes.cluster_objects import manifest, pod_spec
from tests.support.servers.control_plane import ControlPlane, collection_path
from tests.support.servers.processes import program

pytestmark = pytest.mark.servers

LIMITS = {"secrets": "0", "count/configmaps": "1", "services.loadbalancers": "0", "services.nodeports": "2"}
KINDS = {"StorageClass": "storage.k8s.io/v1", "PersistentVolumeClaim": "v1", "ResourceQuota": "v1", "Service": "v1"}


def core(kind, name, **fields):
    return {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, **fields}


def claim(name, size, storage_class="growing"):
    spec = {"accessModes": ["ReadWriteOnce"], "storageClassName": storage_class}
    return core("PersistentVolumeClaim", name, spec={**spec, "resources": {"requests": {"storage": size}}})


def service(name, kind, ports):
    listed = [{"name": f"p{number}", "port": 80 + number} for number in range(ports)]
    return core("Service", name, spec={"type": kind, "ports": listed})


def mounting(**spec):
    template = pod_spec(**spec)
    template["containers"][0]["volumeMounts"] = [{"name": "data", "mountPath": "/data"}]
    return {"apiVersion": "apps/v1", **manifest("Deployment", "web", template)}


@pytest.fixture(scope="module")
def plane(tmp_path_factory):
    with ControlPlane(tmp_path_factory.mktemp("control-plane"), controllers=None, scheduler=False) as started:
        for name in ("fixed", "growing"):
            storage_class = core("StorageClass", name, provisioner="disk.example", allowVolumeExpansion=name != "fixed")
            started.request(
                "POST", "/apis/storage.k8s.io/v1/storageclasses", storage_class | {"apiVersion": KINDS["StorageClass"]}
            )
        for item in (claim("fixed", "8Gi", "fixed"), claim("growing", "8Gi"), claim("retried", "20Gi")):
            create_with_status(started, item, {"phase": "Bound", "capacity": {"storage": "8Gi"}})
        started.create(claim("unbound", "8Gi"))
        started.create(service("old", "NodePort", 1))
        used = dict.fromkeys(LIMITS, "0") | {"services.nodeports": "1"}
        create_with_status(
            started, core("ResourceQuota", "objects", spec={"hard": LIMITS}), {"hard": LIMITS, "used": used}
        )
        yield started


def create_with_status(plane, item, status):
    plane.create(item)
    path = f"{collection_path('v1', item['kind'], 'default')}/{item['metadata']['name']}/status"
    plane.request("PATCH", path, {"status": status})


@pytest.mark.parametrize(
    ("applied", "is_refused"),
    [
        (claim("fixed", "9Gi", "fixed"), True),
        (claim("growing", "9Gi"), False),
        (claim("growing", "7Gi"), True),
        (claim("retried", "9Gi"), False),
        (claim("retried", "8Gi"), True),
        (claim("unbound", "9Gi"), True),
        (mounting(), True),
        (mounting(volumes=[{"name": "data", "configMap": {"name": "settings"}}]), False),
        (core("Secret", "key"), True),
        (core("ConfigMap", "settings"), False),
        (service("new", "LoadBalancer", 1), True),
        (service("new", "NodePort", 1), False),
        (service("new", "NodePort", 2), True),
        (service("old", "NodePort", 2), False),
        (service("old", "NodePort", 3), True),
    ],
)
def test_offline_checks_agree_with_the_api_server(plane, applied, is_refused):
    snapshot = [redact(item) for kind, version in KINDS.items() for item in plane.list(kind, version)]
    before = Dump.read(snapshot)
    after = Change(apply=[applied]).edited(before, ())
    notices = unevaluated(after.report.since(before.report).notices())
    assert (bool(notices), all(map(is_refusal, notices))) == (is_refused, True)

    options = ["--kubeconfig", plane.kubeconfig, "--cache-dir", plane.folder / "cache"]
    command = [program("kubectl"), *options, "apply", "--dry-run=server", "--validate=false", "-f", "-"]
    done = subprocess.run(command, input=json.dumps(applied), capture_output=True, text=True, timeout=300)
    assert bool(done.returncode) == is_refused, done.stderr
    assert ("is invalid" in done.stderr or "Forbidden" in done.stderr) == is_refused
