"""Write new requests as strategic merge patches of the workloads' pod templates."""

from collections.abc import Container, Mapping
from dataclasses import dataclass, replace
from fractions import Fraction
from typing import Any

from k8slab.datasets.kubernetes.fields import ApiObject, Fields
from k8slab.datasets.kubernetes.kinds.merging import merged
from k8slab.datasets.kubernetes.requests import effective_requests, running_containers
from k8slab.operations.plans.commands.shell import command, quoted
from k8slab.operations.plans.commands.steps import LEAST_MINUTES, Patch
from k8slab.operations.plans.sizing.rule import RESOURCES
from k8slab.simulation.adoption.mutations import CONTAINER_LISTS
from k8slab.units import amount, exact_quantity

# By container name: the amount of each resource.
Targets = dict[str, dict[str, Fraction]]
# By container name, and then by "requests" or "limits": the new quantity of each resource.
Changes = dict[str, dict[str, dict[str, str]]]


@dataclass(frozen=True)
class ReplicaSetPatch(Patch):
    """A ReplicaSet has no rollouts, so the script replaces its pods one at a time."""

    pods: tuple[str, ...]

    def lines(self) -> list[str]:
        metadata = self.patch["metadata"]
        options = quoted(["-n", metadata["namespace"], f"--timeout={self.minutes}m"])
        ready = quoted([f"replicaset/{metadata['name']}", f"--for=jsonpath={{.status.readyReplicas}}={len(self.pods)}"])
        lines = super().lines()
        for pod in quoted(self.pods):
            lines += [command("kubectl delete pod", pod, *options), command("kubectl wait", *ready, *options)]
        return lines


def patch_of(controller: ApiObject, pods: list[ApiObject], changes: Changes, minutes: int = LEAST_MINUTES) -> Patch:
    """Return the step that makes these changes to a controller's template, and waits for so many minutes."""
    template = controller.spec.inside("template", "spec")
    spec = {}
    for key in CONTAINER_LISTS:
        names = [item.text("name") for item in template.items(key) if item.text("name") in changes]
        if names:
            spec[key] = [{"name": name, "resources": changes[name]} for name in names]
    metadata = {"name": controller.name, "namespace": controller.namespace}
    patch: dict[str, Any] = {"apiVersion": "apps/v1", "kind": controller.kind, "metadata": metadata}
    patch["spec"] = {"template": {"spec": spec}}
    if controller.kind == "ReplicaSet":
        active = tuple(pod.name for pod in pods if not pod.metadata.get("deletionTimestamp"))
        return ReplicaSetPatch(patch, waits=False, pods=active, minutes=minutes)
    return Patch(patch, waits=True, minutes=minutes)


def patched_pod(pod: ApiObject, changes: Changes) -> ApiObject:
    """Return a pod with these changes. The annotation of a VPA makes its simulated replacements follow it."""
    spec = dict(pod.spec.content)
    for key in CONTAINER_LISTS:
        spec[key] = [
            merged(item.content, {"resources": changes.get(item.text("name"), {})}) for item in pod.spec.items(key)
        ]
    # The container statuses still report the old resources, so these fields are dropped.
    reported = ("resources", "allocatedResources")
    status = dict(pod.status.content)
    for field in ("containerStatuses", "initContainerStatuses"):
        status[field] = [
            {key: value for key, value in item.content.items() if key not in reported}
            for item in pod.status.items(field)
        ]
    metadata = merged(pod.metadata.content, {"annotations": {"vpaUpdates": "recommended requests"}})
    return replace(pod, content={**pod.content, "metadata": metadata, "spec": spec, "status": status})


def changed_resources(pod: ApiObject, resized_pod: ApiObject, kept: Container[tuple[str, str]] = ()) -> Changes:
    """Return the requests and limits that differ, except for the pairs of a container and a resource in `kept`."""
    before = resources_by_container(pod)
    changes = {}
    for name, after in resources_by_container(resized_pod).items():
        resources = [resource for resource in RESOURCES if (name, resource) not in kept]
        differences = {
            "requests": _differences(effective_requests(before[name]), effective_requests(after), resources),
            "limits": _differences(before[name].quantities("limits"), after.quantities("limits"), resources),
        }
        if any(differences.values()):
            changes[name] = {kind: quantities for kind, quantities in differences.items() if quantities}
    return changes


def resources_by_container(pod: ApiObject) -> dict[str, Fields]:
    """Return the field `resources` of each container, also of the init containers."""
    return {item.text("name"): item.inside("resources") for key in CONTAINER_LISTS for item in pod.spec.items(key)}


def container_requests(pod: ApiObject) -> Targets:
    """Return the requests of the containers that run as long as a pod does, which includes sidecars."""
    return {item.text("name"): effective_requests(item.inside("resources")) for item in running_containers(pod.spec)}


def _differences(before: Mapping[str, Any], after: Mapping[str, Any], resources: list[str]) -> dict[str, str]:
    changed = [resource for resource in resources if after.get(resource) != before.get(resource)]
    return {resource: exact_quantity(resource, amount(resource, after[resource])) for resource in changed}
