"""Read the properties that restrict pod eviction and node removal: local volumes, QoS class and annotations."""

from __future__ import annotations

from typing import Any, Final

from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.pods import DEFAULT_SCHEDULER, scheduler_of
from k8slab.domain.node_autoscaling.disruption_labels import (
    DELETION_COST,
    DO_NOT_DISRUPT,
    GUARANTEED,
    LOCAL_STORAGE,
    QOS,
    SAFE_TO_EVICT,
    SCALE_DOWN_DISABLED,
    SCHEDULER_NAME,
)

_ANNOTATIONS: Final = {
    "Pod": (SAFE_TO_EVICT, DO_NOT_DISRUPT, DELETION_COST),
    "Node": (SCALE_DOWN_DISABLED, DO_NOT_DISRUPT),
}
# A comma-separated list of local volumes that do not block eviction.
_EXPENDABLE: Final = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes"


def moving_labels(one: ApiObject) -> dict[str, str]:
    """Return the disruption-related properties of a pod or node as labels."""
    notes = one.metadata.child("annotations") if one.metadata.get("annotations") else None
    said = {key: notes.get(key) for key in _ANNOTATIONS[one.kind]} if notes is not None else {}
    found = {key: str(value).lower() for key, value in said.items() if value is not None}
    volumes = one.spec.get("volumes")
    local = list(filter(_is_local, volumes)) if one.kind == "Pod" and isinstance(volumes, list) else []
    if local:
        expendable = str(notes.get(_EXPENDABLE) or "").split(",") if notes is not None else []
        if any(volume.get("name") not in expendable for volume in local):
            found[LOCAL_STORAGE] = "true"
    if one.kind == "Pod" and one.status.get("qosClass") == GUARANTEED:
        found[QOS] = GUARANTEED
    if one.kind == "Pod" and scheduler_of(one) != DEFAULT_SCHEDULER:
        found[SCHEDULER_NAME] = scheduler_of(one)
    return found


def _is_local(volume: Any) -> bool:
    """Return whether a volume is on the node's disk. In-memory volumes do not count: any restart loses them."""
    if not isinstance(volume, dict):
        return False
    scratch = volume.get("emptyDir")
    in_memory = isinstance(scratch, dict) and scratch.get("medium") == "Memory"
    return volume.get("hostPath") is not None or (scratch is not None and not in_memory)
