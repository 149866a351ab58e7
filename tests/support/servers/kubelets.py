"""Imitated kubelets for a `ControlPlane`: they start bound pods and remove terminating ones."""

import threading
import time
from contextlib import suppress

from tests.support.servers.control_plane import ApiError
from tests.support.servers.processes import wait_until


def pod_path(pod):
    return "/api/v1/namespaces/{namespace}/pods/{name}".format(**pod["metadata"])


class Kubelets:
    """Watches all pods until the control plane stops. `pods` has their latest versions by UID."""

    def __init__(self, server):
        self._server, self._changed_at, self.pods = server, time.monotonic(), {}
        self._thread = threading.Thread(target=self._watch, daemon=True)
        self._thread.start()

    def set_status(self, pod, phase, ready):
        conditions = [{"type": "PodScheduled", "status": "True"}, {"type": "Ready", "status": str(ready)}]
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        kept = [one for one in pod["status"].get("conditions", []) if one["type"] == "DisruptionTarget"]
        conditions = [*kept, *(one | {"lastTransitionTime": now} for one in conditions)]
        status = {"phase": phase, "startTime": now, "conditions": conditions}
        self._server.request("PATCH", f"{pod_path(pod)}/status", {"status": status})

    def settle(self, quiet_s, poll=lambda: False):
        """Wait until no pod has changed for `quiet_s`, and the scheduler has tried all. `poll` can report progress."""
        self._changed_at = time.monotonic()

        def settled():
            assert self._thread.is_alive()
            if poll() or not all(pod["status"].get("conditions") for pod in list(self.pods.values())):
                self._changed_at = time.monotonic()
            return time.monotonic() - self._changed_at > quiet_s

        wait_until(settled, "the pods to settle", timeout=900, interval=1)

    def _watch(self):
        def essence(pod):
            return pod and (pod["spec"].get("nodeName"), pod["status"]["phase"], "deletionTimestamp" in pod["metadata"])

        for event in self._server.watch("/api/v1/pods"):
            pod = event["object"]
            earlier = self.pods.pop(pod["metadata"]["uid"], None)
            if event["type"] != "DELETED":
                self.pods[pod["metadata"]["uid"]] = pod
                with suppress(ApiError):  # A controller may have deleted the pod in the meantime.
                    self._act(pod)
            if event["type"] == "DELETED" or essence(earlier) != essence(pod):
                self._changed_at = time.monotonic()

    def _act(self, pod):
        metadata = pod["metadata"]
        if metadata.get("deletionGracePeriodSeconds"):
            if metadata.get("finalizers"):  # The Job controller waits for a terminal phase.
                self.set_status(pod, "Failed", False)
            options = {"gracePeriodSeconds": 0, "preconditions": {"uid": metadata["uid"]}}
            self._server.request("DELETE", pod_path(pod), options)
        elif pod["spec"].get("nodeName") and pod["status"]["phase"] == "Pending":
            self.set_status(pod, "Running", True)
