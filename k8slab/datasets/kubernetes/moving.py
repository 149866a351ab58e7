"""What a dump says of whether pods may be moved and nodes go: volumes, service class, autoscalers' annotations."""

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
# Names of local volumes, joined by commas, that may be lost: they keep no pod where it is.
_EXPENDABLE: Final = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes"


def moving_labels(one: ApiObject) -> dict[str, str]:
    """As labels, for a pod or node that they concern; nothing for all others."""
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
    """Whether it lies on the node's disk; what is held in memory is lost with any restart."""
    if not isinstance(volume, dict):
        return False
    scratch = volume.get("emptyDir")
    in_memory = isinstance(scratch, dict) and scratch.get("medium") == "Memory"
    return volume.get("hostPath") is not None or (scratch is not None and not in_memory)
