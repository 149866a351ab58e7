"""Find the containers of applied pods that mount a volume which is not defined."""

from collections.abc import Collection

from k8slab.datasets.kubernetes.fields import Fields
from k8slab.datasets.kubernetes.requests import all_containers


def missing_volume(pod: Fields, claim_templates: Collection[str] = ()) -> str:
    """Return which container of a pod spec uses a volume that is not defined, or ""."""
    volumes = {*claim_templates, *(volume.text("name") for volume in pod.items("volumes"))}
    for container in all_containers(pod):
        for mount in (*container.items("volumeMounts"), *container.items("volumeDevices")):
            if mount.text("name") not in volumes:
                return f"container {container.text('name')} mounts {mount.text('name')}, which is not among its volumes"
    return ""
