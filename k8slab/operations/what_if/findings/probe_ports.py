"""Find the applied workloads with a readiness or startup probe that names a port which its container lacks.

The API server accepts such a probe. The kubelet cannot run it, so the new pods never become ready.
"""

from collections.abc import Iterator
from typing import Final

from k8slab.datasets.kubernetes.fields import ApiObject, Fields
from k8slab.datasets.kubernetes.ownership import CONTROLLER_KINDS
from k8slab.datasets.kubernetes.requests import is_sidecar, running_containers
from k8slab.operations.what_if.findings.pod_templates import pod_spec_of, pod_templates
from k8slab.operations.what_if.findings.simulated_change import Harm, SimulatedChange
from k8slab.operations.what_if.reasons import Reason

# A liveness probe that cannot run leaves its container alone.
_PROBES: Final = ("startupProbe", "readinessProbe")
_HANDLERS: Final = ("httpGet", "tcpSocket")
_KINDS: Final = (*CONTROLLER_KINDS, "CronJob", "Pod", "Rollout")


def find(change: SimulatedChange) -> Iterator[Harm]:
    """Yield each such workload."""
    applied = [entry for entry in change.manifests if entry.kind in _KINDS and not entry.is_left_out]
    # The walk reads every pod of a namespace, so first look at each manifest alone.
    suspects = [entry for entry in applied if _unknown_port(entry.obj, merged=entry.obj)]
    if not suspects:
        return
    for template in pod_templates(change, {entry.namespace for entry in suspects}):
        entry = template.manifest
        if entry in suspects and (cause := _unknown_port(entry.obj, merged=template.obj)):
            yield Harm(template.name, template.pods, Reason(cause))


def _unknown_port(manifest: ApiObject, *, merged: ApiObject) -> str:
    """Describe the first probe of a manifest whose port its container lacks, or return ""."""
    spec = pod_spec_of(manifest)
    is_batch = merged.kind == "Job" or spec.text("restartPolicy") in ("Never", "OnFailure")
    for container in running_containers(spec):
        name = container.text("name")
        # A manifest may omit ports that the live object keeps.
        live = [item for item in running_containers(pod_spec_of(merged)) if item.text("name") == name]
        known = [port.get("name") for version in (container, *live) for port in version.items("ports")]
        for probe, port in _named_ports(container):
            # A batch pod need not be ready, but its other containers wait for the startup probe of a sidecar.
            is_awaited = not is_batch or (is_sidecar(container) and probe == "startupProbe")
            if is_awaited and port not in known:
                return f"the {probe} of container {name} uses the port {port}, which the container lacks"
    return ""


def _named_ports(container: Fields) -> Iterator[tuple[str, str]]:
    for probe in _PROBES:
        for handler in _HANDLERS:
            port = container.inside(probe, handler).get("port")
            if isinstance(port, str) and not port.isdecimal():
                yield probe, port
