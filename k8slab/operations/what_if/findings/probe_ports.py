"""Find the applied workloads with a readiness or startup probe that names a port which its container lacks.

The API server accepts such a probe. The kubelet cannot run it, so the new pods never become ready.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from k8slab.datasets.kubernetes.fields import ApiObject, Fields
from k8slab.datasets.kubernetes.templates import template_pod
from k8slab.operations.what_if.findings.simulated_change import Harm, SimulatedChange
from k8slab.operations.what_if.outcomes import pods_of
from k8slab.operations.what_if.reasons import Reason

# A liveness probe that cannot run leaves its container alone.
_PROBES: Final = ("startupProbe", "readinessProbe")
_HANDLERS: Final = ("httpGet", "tcpSocket")
_KINDS: Final = ("Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "ReplicationController")


def find(change: SimulatedChange) -> Iterator[Harm]:
    """Yield each such workload that has pods."""
    workloads = {item.controller.title: item for item in change.after.adoption.workloads_by_name.values()}
    for entry in change.manifests:
        workload = workloads.get(f"{entry.kind} {entry.namespace}/{entry.name}")
        if workload is None or entry.is_left_out or entry.kind not in _KINDS:
            continue
        # A pruned dump lacks the handlers of probes, and a manifest may omit ports that the live object keeps.
        cause = _unknown_port(template_pod(entry.obj), merged=template_pod(workload.controller))
        if not cause:
            continue
        pods = pods_of(change.after.steady, change.after.rows_in([entry.namespace])).values()
        if count := sum(pod.workload == workload.part.name for pod in pods):
            yield Harm(workload.part.name, count, Reason(cause))


def _unknown_port(pod: ApiObject, *, merged: ApiObject) -> str:
    """Describe the first probe of `pod` whose port its container lacks, also in the `merged` pod, or return ""."""
    for container in pod.spec.items("containers"):
        name = container.text("name")
        versions = [container, *(item for item in merged.spec.items("containers") if item.text("name") == name)]
        known = [port.get("name") for version in versions for port in version.items("ports")]
        for probe, port in _named_ports(container):
            if port not in known:
                return f"the {probe} of container {name} uses the port {port}, which the container lacks"
    return ""


def _named_ports(container: Fields) -> Iterator[tuple[str, str]]:
    for probe in _PROBES:
        for handler in _HANDLERS:
            port = container.inside(probe, handler).get("port")
            if isinstance(port, str) and not port.isdecimal():
                yield probe, port
