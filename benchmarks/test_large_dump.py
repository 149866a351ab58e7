"""The time and memory to load a dump of 150,000 pods, streamed and as one document. It needs about 8 GiB."""

import json
import subprocess
import sys

import pytest

from benchmarks.figures import publish_duration
from benchmarks.measuring import report
from benchmarks.sizes import assert_full_size, check_answer, sized
from tests.support.kubernetes.kubernetes_api import node_manifest
from tests.support.paths import ROOT

NODES, PODS, DEPLOYMENTS = sized(5000, 50), 150_000, 3000
LOAD = """
import json, resource, sys, time
import k8slab
from k8slab.datasets.kubernetes import sources
if sys.argv[2] == "whole":
    sources.peek = lambda chunks, size: (b"", chunks)
start = time.process_time()
cluster = k8slab.Cluster.from_kubernetes(sys.argv[1])
seconds, peak_gib = time.process_time() - start, resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 2**20
print(json.dumps([len(cluster.bound), cluster.content_hash(), seconds, peak_gib]))
"""


def running_pod(number):
    """Return a pod with two containers and the fields that an API server and a kubelet add."""
    app, uid, token = f"app-{number % DEPLOYMENTS}", f"{number:036x}", f"kube-api-access-{number:05x}"
    time = f"2026-01-{1 + number // 86400:02}T{number // 3600 % 24:02}:{number // 60 % 60:02}:{number % 60:02}Z"
    containers = [
        {
            "name": name,
            "image": f"registry.example.com/{app}/{name}:1.0",
            "env": [{"name": f"SETTING_{index}", "value": f"value of {app}"} for index in range(11)],
            "resources": {"requests": {"cpu": f"{50 + number % DEPLOYMENTS % 40 * 10}m", "memory": "256Mi"}},
            "terminationMessagePath": "/dev/termination-log",
            "volumeMounts": [{"mountPath": "/var/run/secrets/kubernetes.io/serviceaccount", "name": token}],
        }
        for name in ("main", "proxy")
    ]
    owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": f"{app}-1", "controller": True}
    metadata = {"name": f"{app}-{number}", "namespace": f"team-{number % 50}", "uid": uid, "creationTimestamp": time}
    sources = [{"serviceAccountToken": {"path": "token"}}, {"configMap": {"name": "kube-root-ca.crt"}}]
    spec = {
        "containers": containers,
        "nodeName": f"node-{number % NODES}",
        "priority": 0,
        "tolerations": [
            {"key": f"node.kubernetes.io/{key}", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 300}
            for key in ("not-ready", "unreachable")
        ],
        "volumes": [{"name": token, "projected": {"defaultMode": 420, "sources": sources}}],
    }
    conditions = ("PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", "PodScheduled")
    state = {"containerID": f"containerd://{uid}", "ready": True, "state": {"running": {"startedAt": time}}}
    status = {
        "conditions": [{"type": name, "status": "True", "lastTransitionTime": time} for name in conditions],
        "containerStatuses": [{key: one[key] for key in ("name", "image", "resources")} | state for one in containers],
        "phase": "Running",
        "startTime": time,
    }
    metadata |= {"labels": {"app": app, "pod-template-hash": "1"}, "ownerReferences": [owner]}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec, "status": status}


def write_dump(path, pods):
    """Write a list as kubectl does: indented, with its kind after the items."""
    with path.open("w") as file:
        file.write('{"apiVersion": "v1", "items": [')
        file.write(",".join(json.dumps(node_manifest(f"node-{number}", "64")) for number in range(NODES)))
        for number in range(pods):
            file.write(",\n" + json.dumps(running_pod(number), indent=4).replace("\n", "\n" + " " * 8))
        file.write('], "kind": "List"}')


def load(path, mode):
    done = subprocess.run([sys.executable, "-c", LOAD, path, mode], cwd=ROOT, check=True, capture_output=True)
    return json.loads(done.stdout)


@pytest.mark.parametrize("pods", [pytest.param(30_000, marks=pytest.mark.published), PODS])
def test_streaming_needs_little_memory_and_no_more_time(tmp_path, pods):
    pods = sized(pods, pods // 1000 + 1000)  # A file below 8 MiB is not streamed.
    path = tmp_path / "dump.json"
    write_dump(path, pods)
    size_gb = path.stat().st_size / 1e9
    try:
        (*streamed, streamed_s, streamed_gib), (*whole, whole_s, whole_gib) = load(path, "stream"), load(path, "whole")
    finally:
        path.unlink()
    assert streamed == whole == [pods, whole[1]]
    check_answer(*streamed)
    result = f"{streamed_s:.0f} s and {streamed_gib:.2f} GiB; as one document {whole_s:.0f} s and {whole_gib:.1f} GiB"
    report(f"A JSON dump of {pods:,} pods, {size_gb:.2f} GB", result)
    if pods < PODS:
        publish_duration(f"Read a JSON dump of {pods:,} pods ({size_gb:.2f} GB)", streamed_s, limit=95)
    assert_full_size(streamed_gib < 1.5)
    assert_full_size(streamed_s <= whole_s or pods < PODS)  # The two take about equally long on the small dump.
