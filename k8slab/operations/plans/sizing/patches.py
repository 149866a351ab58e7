"""Write new requests as strategic merge patches of the workloads' pod templates."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from k8slab.datasets.kubernetes.fields import ApiObject, Fields
from k8slab.datasets.kubernetes.kinds.custom import EXPANDED_FROM
from k8slab.datasets.kubernetes.requests import effective_requests
from k8slab.domain.resources import CPU
from k8slab.operations.plans.commands.steps import Comment, Patch, Step
from k8slab.operations.plans.sizing.rule import RESOURCES
from k8slab.simulation.adoption.mutations import CONTAINER_LISTS
from k8slab.simulation.adoption.revisions import ROLLING_KINDS
from k8slab.units import amount, joined

_BINARY_UNITS: Final = {"Gi": 2**30, "Mi": 2**20, "Ki": 2**10}


class Patched(NamedTuple):
    """The steps that give one workload its new requests, and whether a patch alone does so."""

    steps: list[Step]
    is_complete: bool


def patched(controller: ApiObject, pod: ApiObject, resized_pod: ApiObject) -> Patched:
    """Return the steps after which a controller's pods are like `resized_pod`."""
    changes = _changed_resources(pod, resized_pod)
    if not changes:
        return Patched([], True)
    if obstacle := _obstacle(controller):
        return Patched([Comment(f"Set the requests of {controller.title} yourself, because {obstacle}.")], False)
    template = controller.spec.inside("template", "spec")
    spec = {}
    for key in CONTAINER_LISTS:
        names = [item.text("name") for item in template.items(key) if item.text("name") in changes]
        if names:
            spec[key] = [{"name": name, "resources": changes.pop(name)} for name in names]
    steps: list[Step] = []
    rolls_out = _rolls_out(controller)
    if spec:
        metadata = {"name": controller.name, "namespace": controller.namespace}
        patch = {"apiVersion": "apps/v1", "kind": controller.kind, "metadata": metadata}
        steps.append(Patch({**patch, "spec": {"template": {"spec": spec}}}, waits=rolls_out))
        if not rolls_out:
            steps.append(Comment(f"Replace the pods of {controller.title} yourself, because it does not update all."))
    if changes:
        # A patch would add such a container to the template, without an image.
        steps.append(Comment(f"Set the requests of {joined(changes)} in {controller.title} where it is injected."))
    return Patched(steps, rolls_out and not changes)


def _obstacle(controller: ApiObject) -> str:
    """Return why a patch of a controller cannot change its requests, or ""."""
    if source := controller.metadata.inside("annotations").text(EXPANDED_FROM):
        return f"its template is in {source}"
    for owner in controller.metadata.items("ownerReferences"):
        if owner.flag("controller"):
            return f"its template is in {owner.text('kind')}/{owner.text('name')}"
    if controller.kind not in (*ROLLING_KINDS, "ReplicaSet"):
        return f"kubectl cannot update the pods of a {controller.kind}"
    return ""


def _rolls_out(controller: ApiObject) -> bool:
    """Return whether a controller replaces all its pods after a change to its template."""
    strategy = controller.spec.inside("updateStrategy")
    is_held = controller.spec.flag("paused") or strategy.inside("rollingUpdate").get("partition")
    return controller.kind in ROLLING_KINDS and strategy.text("type") != "OnDelete" and not is_held


def _changed_resources(pod: ApiObject, resized_pod: ApiObject) -> dict[str, dict[str, dict[str, str]]]:
    """Return by container the requests and limits that differ."""
    before = resources_by_container(pod)
    changes = {}
    for name, after in resources_by_container(resized_pod).items():
        differences = {
            "requests": _differences(effective_requests(before[name]), effective_requests(after)),
            "limits": _differences(before[name].quantities("limits"), after.quantities("limits")),
        }
        if any(differences.values()):
            changes[name] = {kind: quantities for kind, quantities in differences.items() if quantities}
    return changes


def resources_by_container(pod: ApiObject) -> dict[str, Fields]:
    """Return the field `resources` of each container, also of the init containers."""
    return {item.text("name"): item.inside("resources") for key in CONTAINER_LISTS for item in pod.spec.items(key)}


def _differences(before: Mapping[str, Any], after: Mapping[str, Any]) -> dict[str, str]:
    changed = [resource for resource in RESOURCES if after.get(resource) != before.get(resource)]
    return {resource: _quantity(resource, amount(resource, after[resource])) for resource in changed}


def _quantity(resource: str, value: int) -> str:
    """Return millicores or bytes as an exact Kubernetes quantity.

    >>> _quantity("cpu", 1500), _quantity("memory", 3 * 2**20), _quantity("memory", 1_000_001)
    ('1500m', '3Mi', '1000001')
    """
    if resource == CPU:
        return f"{value}m"
    for suffix, size in _BINARY_UNITS.items():
        if value and value % size == 0:
            return f"{value // size}{suffix}"
    return str(value)
