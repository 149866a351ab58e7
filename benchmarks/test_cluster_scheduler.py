"""Bindings per second of `k8slab scheduler` and of kube-scheduler, on one API server with 1,000 nodes.

The schedulers take turns in the order ABBA, each time with an equal backlog of pending pods. The rate is taken between
the first and the last binding that a watch reports, so it excludes start-up. It is elapsed time; use an idle machine.
"""

import statistics
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

from k8slab.infrastructure.kubernetes.api import KubernetesApi
from tests.servers.control_plane import ControlPlane
from tests.servers.processes import Server, wait_until
from tests.support.kubernetes_api import SCHEDULER, node_manifest, pod_manifest
from tests.support.paths import ROOT

NODES, PODS = 1000, 2000


def create_all(server, manifests):
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(server.create, manifests))


def count(server, path):
    page = server.request("GET", f"{path}?limit=1")
    return len(page["items"]) + page["metadata"].get("remainingItemCount", 0)


def measure(server, api, prefix, start):
    """Return the bindings per second, and the rate until the last Event has been stored too."""
    events = "/api/v1/namespaces/default/events"
    create_all(server, (pod_manifest(f"{prefix}-{number}", f"{100 * (1 + number % 10)}m") for number in range(PODS)))
    version, earlier_events, times = api.list("Pod").version, count(server, events), {}
    start()
    deadline = time.monotonic() + 900
    while len(times) < PODS:
        assert time.monotonic() < deadline
        for event in api.watch("Pod", version, 10):
            version = event.version
            if event.object and event.object.body["spec"].get("nodeName"):
                times.setdefault(event.object.key, time.monotonic())
            if len(times) == PODS:
                break
    first, last = min(times.values()), max(times.values())
    wait_until(lambda: count(server, events) - earlier_events >= PODS, "the Events", interval=0.25)
    return PODS / (last - first), PODS / (time.monotonic() - first)


@pytest.mark.servers
def test_scheduler_binds_as_fast_as_kube_scheduler(tmp_path):
    rates = {"kube-scheduler": [], "k8slab": []}
    with ControlPlane(tmp_path, controllers="", scheduler=False) as server, KubernetesApi(server.kubeconfig) as api:
        zones = ({"topology.kubernetes.io/zone": f"zone-{number % 3}"} for number in range(NODES))
        create_all(server, (node_manifest(f"node-{number}", "16", zone) for number, zone in enumerate(zones)))
        options = ["--kubeconfig", server.kubeconfig, "--scheduler-name", SCHEDULER, "--policy", "kube-default"]
        ours = Server([sys.executable, "-m", "k8slab", "scheduler", *options, "--bind"], tmp_path / "log", cwd=ROOT)
        profiles = [{"schedulerName": SCHEDULER}]
        start_theirs = partial(server.start_scheduler, profiles=profiles)
        try:
            for turn, name in enumerate(("kube-scheduler", "k8slab", "k8slab", "kube-scheduler")):
                rates[name].append(measure(server, api, turn, ours.start if name == "k8slab" else start_theirs))
                if name == "k8slab":
                    ours.process.terminate()
                    assert ours.process.wait(60) == 0
                else:
                    server.stop(name)
        finally:
            ours.kill()
    print(f"\n{rates}")
    theirs, mine = ([statistics.mean(column) for column in zip(*rounds, strict=True)] for rounds in rates.values())
    for index, title in enumerate(("bindings", "bindings with their Events")):
        ratio = mine[index] / theirs[index]
        print(f"{title}: k8slab {mine[index]:.0f}/s, kube-scheduler {theirs[index]:.0f}/s, ratio {ratio:.2f}")
    assert mine[0] >= theirs[0]
