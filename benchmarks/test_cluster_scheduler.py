"""Bindings per second of `k8slab scheduler` and of kube-scheduler, on one API server with 1,000 nodes.

The schedulers take turns in the order ABBA, each time with an equal backlog of pending pods. The rate is taken between
the first and the last binding that a watch reports, so it excludes start-up. It is elapsed time; use an idle machine.
"""

import statistics
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from benchmarks.figures import Headline, publish_against
from benchmarks.measuring import report
from benchmarks.sizes import check_answer, sized
from k8slab.domain.ports.object_store import Create, ObjectKey
from k8slab.infrastructure import KubernetesApi
from tests.support.kubernetes.kubernetes_api import SCHEDULER, node_manifest, pod_manifest
from tests.support.paths import ROOT
from tests.support.servers.control_plane import ControlPlane
from tests.support.servers.processes import Server, wait_until

NODES, PODS = sized(1000, 10), sized(2000, 20)
TURNS = sized(("kube-scheduler", "k8slab", "k8slab", "kube-scheduler"), ("kube-scheduler", "k8slab"))


def create_all(api, manifests):
    def create(body):
        api.write(
            [Create(ObjectKey(body["kind"], body["metadata"].get("namespace", ""), body["metadata"]["name"]), body)]
        )

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(create, manifests))


def count_events(server):
    page = server.request("GET", "/api/v1/namespaces/default/events?limit=1")
    return len(page["items"]) + page["metadata"].get("remainingItemCount", 0)


def binding_times(api, version):
    times, deadline = {}, time.monotonic() + 900
    while time.monotonic() < deadline:
        for event in api.watch("Pod", version, 10):
            version = event.version
            if event.object and event.object.body["spec"].get("nodeName"):
                times.setdefault(event.object.key, time.monotonic())
            if len(times) == PODS:
                return list(times.values())
    pytest.fail(f"only {len(times)} pods were bound")


def measure(server, api, turn, start):
    """Return the bindings per second, and the rate until the last Event has been stored too."""
    create_all(api, (pod_manifest(f"pod-{turn}-{number}", f"{100 * (1 + number % 10)}m") for number in range(PODS)))
    version, earlier_events = api.list("Pod").version, count_events(server)
    start()
    first, *_, last = binding_times(api, version)
    wait_until(lambda: count_events(server) - earlier_events >= PODS, "the Events", timeout=300, interval=0.25)
    return PODS / (last - first), PODS / (time.monotonic() - first)


@pytest.mark.published
@pytest.mark.servers
def test_scheduler_binds_as_fast_as_kube_scheduler(tmp_path):
    rates = {"kube-scheduler": [], "k8slab": []}
    with ControlPlane(tmp_path, controllers="", scheduler=False) as server, KubernetesApi(server.kubeconfig) as api:
        zones = ({"topology.kubernetes.io/zone": f"zone-{number % 3}"} for number in range(NODES))
        create_all(api, (node_manifest(f"node-{number}", "16", zone) for number, zone in enumerate(zones)))
        options = ["--kubeconfig", server.kubeconfig, "--scheduler-name", SCHEDULER, "--policy", "kube-default"]
        ours = Server([sys.executable, "-m", "k8slab", "scheduler", *options, "--bind"], tmp_path / "log", cwd=ROOT)

        def start_theirs():
            server.start_scheduler(profiles=[{"schedulerName": SCHEDULER}])

        try:
            for turn, name in enumerate(TURNS):
                rates[name].append(measure(server, api, turn, ours.start if name == "k8slab" else start_theirs))
                print(
                    f"\n{name}: {rates[name][-1][0]:.0f}/s, with Events {rates[name][-1][1]:.0f}/s", end="", flush=True
                )
                if name == "k8slab":
                    ours.process.terminate()
                    assert ours.process.wait(60) == 0
                else:
                    server.stop(name)
            check_answer(sum("nodeName" in pod["spec"] for pod in server.request("GET", "/api/v1/pods")["items"]))
        finally:
            ours.kill()
    theirs, mine = ([statistics.mean(column) for column in zip(*turns, strict=True)] for turns in rates.values())
    report("Rate until the last Event is stored, against kube-scheduler", f"{mine[1] / theirs[1]:.2f} times")
    case = f"Bind {PODS:,} pods to {NODES:,} nodes with `k8slab scheduler`, without client limits (wall time)"
    publish_against("kube-scheduler", case, PODS / mine[0], PODS / theirs[0], limit=1.0, headline=Headline.REAL_CLUSTER)
