"""Random pods with volumes and resource claims get the same feasible nodes and reasons from kube-scheduler."""

import json
import os
import re
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

import k8slab
from tests.support.claims.random_claims import random_objects
from tests.support.claims.random_devices import PODS_PER_NODE, random_devices
from tests.support.servers.control_plane import ControlPlane, collection_path
from tests.support.servers.processes import wait_until

pytestmark = [pytest.mark.servers, pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")]

SEED, PODS = int(os.environ.get("K8SLAB_CLAIMS_SEED", 0)), int(os.environ.get("K8SLAB_CLAIMS_PODS", 30))


@contextmanager
def rejecting_extender(feasible):
    """Serve a scheduler extender that notes the nodes that pass all filters, and rejects them so that no pod binds."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            arguments = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            feasible[arguments["Pod"]["metadata"]["name"]] = sorted(arguments["NodeNames"])
            body = json.dumps({"FailedAndUnresolvableNodes": dict.fromkeys(arguments["NodeNames"], "feasible")})
            self.send_response(200)
            self.end_headers()
            self.wfile.write(body.encode())

        def log_message(self, *arguments):
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        try:
            yield {"urlPrefix": f"http://127.0.0.1:{server.server_port}", "filterVerb": "f", "nodeCacheCapable": True}
        finally:
            server.shutdown()
            thread.join()


def create_with_status(plane, manifest):
    stored = plane.create(manifest)
    if "status" in manifest and manifest["kind"] != "Node":
        path = collection_path(manifest["apiVersion"], manifest["kind"], stored["metadata"].get("namespace"))
        plane.request("PATCH", f"{path}/{stored['metadata']['name']}/status", {"status": manifest["status"]})


def failure_messages(plane):
    """Return the scheduler's message for each pending pod, or None until it has attempted all of them."""
    pending = [pod for pod in plane.list("Pod") if "nodeName" not in pod["spec"]]
    if not all(pod["status"].get("conditions") for pod in pending):
        return None
    return {pod["metadata"]["name"]: pod["status"]["conditions"][0]["message"] for pod in pending}


def reasons(message):
    """Return the reasons of a message's first sentence, without the count of feasible nodes."""
    sentence = re.sub(r"\. (no new claims|still not|preemption:|not found).*|\.$", "", message)
    return {part for part in sentence.partition(": ")[2].split(", ") if part and not part.endswith(" feasible")}


def test_random_claims_get_the_nodes_and_reasons_of_kube_scheduler(tmp_path):
    manifests, feasible = random_objects(SEED, PODS), {}
    with rejecting_extender(feasible) as extender, ControlPlane(tmp_path, controllers="", scheduler=False) as plane:
        for manifest in manifests:
            create_with_status(plane, manifest)
        kinds = dict.fromkeys((item["kind"], item["apiVersion"]) for item in manifests)
        objects = [item for kind, version in kinds for item in plane.list(kind, version)]
        plane.start_scheduler(extenders=[extender])
        wait_until(lambda: failure_messages(plane), "an attempt for every pod")
        messages = failure_messages(plane)
    cluster, workload = k8slab.read_inputs(objects)
    differences = []
    for row, name in enumerate(workload.names):
        why = k8slab.schedule(cluster, workload.take([row]), progress=False).explain(name)
        ours = sorted(why.frame.loc[why.frame["feasible"], "node"]), reasons(why.message)
        message = messages[name.partition("/")[2]]
        if ours != (feasible.get(name.partition("/")[2], []), reasons(message)):
            differences.append((name, ours, feasible.get(name.partition("/")[2]), message))
    assert not differences, "\n".join(map(str, differences))
    assert PODS / 4 < len(feasible) < PODS


def test_pods_that_compete_for_devices_are_bound_as_by_kube_scheduler(tmp_path):
    """The four features are alpha in this server, and on by default from 1.36."""
    objects, pods = random_devices(SEED, nodes=max(PODS // 4, 8))
    gates = "DRADeviceTaints=true,DRAPartitionableDevices=true,DRAConsumableCapacity=true,DRAExtendedResource=true"
    flags = [f"--feature-gates={gates}", "--runtime-config=resource.k8s.io/v1alpha3=true"]
    manifests = [*objects, *(claim for _, claim in pods if claim)]
    # kube-scheduler 1.34.3 can attempt a pod with an extended resource again after binding it. PostFilter then deletes
    # the pod's claim, and a later pod gets the same devices. No pending pod here has an allocation for it to release.
    profile = {"plugins": {"postFilter": {"disabled": [{"name": "DynamicResources"}]}}}
    with ControlPlane(tmp_path, controllers="", scheduler=False, api_flags=flags) as plane:
        for manifest in manifests:
            create_with_status(plane, manifest)
        # One kube-scheduler 1.34.3 process can give a device to two pods (kubernetes/kubernetes#136269). Each
        # process therefore gets one pod per node, and reads the earlier allocations from the API server.
        for turn in range(PODS_PER_NODE):
            for pod, _ in pods[turn::PODS_PER_NODE]:
                plane.create(pod)
            plane.start_scheduler(flags=flags[:1], profiles=[profile])
            wait_until(lambda: all(pod["status"].get("conditions") for pod in plane.list("Pod")), "all attempts")
            plane.stop("kube-scheduler")
            for name in failure_messages(plane):
                plane.request("DELETE", f"{collection_path('v1', 'Pod', 'default')}/{name}")
        names = {pod["metadata"]["name"] for pod in plane.list("Pod")}
        bound = [pod["metadata"]["name"] in names for pod, _ in pods]
        kinds = dict.fromkeys((item["kind"], item["apiVersion"]) for item in (*manifests, pods[0][0]))
        dump = [item for kind, version in kinds for item in plane.list(kind, version)]
    placement = k8slab.schedule(*k8slab.read_inputs([*manifests, *(pod for pod, _ in pods)]), progress=False)
    outcomes = zip(placement.workload.names, placement.node_rows, bound, strict=True)
    allocations = {item["metadata"]["name"]: item["status"] for item in dump if item["kind"] == "ResourceClaim"}
    assert [(name, fits) for name, row, fits in outcomes if (row >= 0) != fits] == [], allocations
    assert len(pods) / 4 < sum(bound) < len(pods)
    # With the allocations that the scheduler wrote, the rejected pods still do not fit.
    rejected = [pod for (pod, _), fits in zip(pods, bound, strict=True) if not fits]
    assert k8slab.schedule(*k8slab.read_inputs([*dump, *rejected]), progress=False).placed == 0
