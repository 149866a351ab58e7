"""New requests from a real Prometheus server, and their patches on a real control plane."""

import json
import shlex
import time

import numpy as np
import pandas as pd
import pytest
from typer.testing import CliRunner

import k8slab
from k8slab.cli import app
from tests.support.kubernetes.cluster_objects import running
from tests.support.servers.control_plane import ControlPlane
from tests.support.servers.prometheus import Prometheus
from tests.support.simulation.measured_usage import MIB, container, deployment, node

pytestmark = [pytest.mark.servers, pytest.mark.filterwarnings("ignore::UserWarning")]


def test_one_command_goes_from_prometheus_to_tested_requests(tmp_path):
    hosts = ["ash", "elm"]
    objects = [*(node(name, "1") for name in hosts), *deployment("cart", hosts)]
    objects[2]["spec"]["strategy"] = {"rollingUpdate": {"maxUnavailable": 1}}  # The nodes have no room for a surge.
    (tmp_path / "dump.json").write_text(json.dumps({"kind": "List", "items": objects}))
    times_s = int(time.time()) + np.arange(-8 * 86_400, 0, 60)
    with Prometheus(tmp_path) as server:
        for pod in ("cart-5c8d7-bcdf4", "cart-5c8d7-bcdf5"):
            labels = {"namespace": "shop", "pod": pod, "container": "main"}
            server.write("container_cpu_usage_seconds_total", times_s, 15.0 * np.arange(len(times_s)), **labels)
            server.write("container_memory_working_set_bytes", times_s, np.full(len(times_s), 100 * MIB), **labels)
        options = ["--consolidate", "--requests", server.url(), "--margin", "20%", "--json", "--no-report"]
        result = CliRunner().invoke(app, ["what-if", str(tmp_path / "dump.json"), *options])
    assert result.exit_code == 0, result.output
    answer = json.loads(result.stdout)
    assert (len(answer["drainable"]), answer["resized"][0]["cpu_milli"]) == (1, 300)
    assert answer["resized"][0]["memory_bytes"] == 120 * MIB
    assert "In a replay of 7d" in answer["answer"]
    assert "word" not in result.output  # a part of the password


def test_kubectl_applies_the_patches_and_keeps_the_rest_of_each_template(tmp_path):
    proxy = container("proxy", limits={"memory": "2Gi"}) | {"restartPolicy": "Always"}
    spec = {"containers": [container(), container("logs")], "initContainers": [proxy]}
    kinds = {"web": "Deployment", "db": "StatefulSet", "agent": "DaemonSet"}
    workloads = {name: running(kind, name, ["ash"], spec) for name, kind in kinds.items()}
    usage = pd.DataFrame([(name, part) for name in kinds for part in ("main", "proxy")], columns=["workload", "name"])
    objects = [node(), node("elm"), *(item for items in workloads.values() for item in items)]
    cluster = k8slab.ClusterWhatIf(objects, progress=False)
    plan = cluster.consolidate(requests=usage.assign(cpu="250m", memory=100 * MIB + 1))
    patches = [line for line in plan.commands if line.startswith("kubectl patch")]
    assert len(patches) == len(plan.patches) == 3
    with ControlPlane(tmp_path, controllers="", scheduler=False) as server:
        for controller, *_ in workloads.values():
            server.create({**controller, "apiVersion": "apps/v1"})
        # The first patch is applied as a file, and the others by their commands.
        path = tmp_path / "patch.json"
        path.write_text(json.dumps(plan.patches[0]))
        server.kubectl("patch", "-f", path, "--patch-file", path)
        for line in patches[1:]:
            server.kubectl(*shlex.split(line)[1:])
        for kind in kinds.values():
            stored = server.list(kind, "apps/v1")[0]["spec"]["template"]["spec"]
            main, logs = stored["containers"]
            requests = {"cpu": "250m", "memory": str(100 * MIB + 1)}
            assert (main["resources"]["requests"], main["image"]) == (requests, container()["image"])
            assert logs["resources"]["requests"] == {"cpu": "1", "memory": "1Gi"}
            assert stored["initContainers"][0]["resources"] == {"requests": requests, "limits": {"memory": "2Gi"}}
