"""Find common mistakes in the containers of applied pods: mounts without a volume, and amounts without a unit."""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from k8slab.datasets.kubernetes.fields import ApiObject, Fields
from k8slab.datasets.kubernetes.report import Report
from k8slab.datasets.kubernetes.requests import all_containers
from k8slab.domain.resources import EPHEMERAL_STORAGE, MEMORY

_MIN_BYTES: Final = 2**20


def missing_volume(pod: Fields, claim_templates: Collection[str] = ()) -> str:
    """Return which container of a pod spec uses a volume that is not defined, or ""."""
    volumes = {*claim_templates, *(volume.text("name") for volume in pod.items("volumes"))}
    for container in all_containers(pod):
        for mount in (*container.items("volumeMounts"), *container.items("volumeDevices")):
            if mount.text("name") not in volumes:
                return f"container {container.text('name')} mounts {mount.text('name')}, which is not among its volumes"
    return ""


def check_byte_amounts(pod: ApiObject, report: Report) -> None:
    """Report memory and ephemeral storage below 1Mi, such as 512m. The API server stores such amounts."""
    for container in all_containers(pod.spec):
        for key, code in (("limits", "tiny-limit"), ("requests", "tiny-request")):
            amounts = container.inside("resources", key)
            for resource in (MEMORY, EPHEMERAL_STORAGE):
                if amounts.get(resource) is not None and 0 < amounts.quantity(resource) < _MIN_BYTES:
                    meaning = f"{resource} {amounts.get(resource)} is {float(amounts.quantity(resource)):,.10g} bytes"
                    report.add(code, f"{pod.title} (container {container.text('name')}: {meaning})")
