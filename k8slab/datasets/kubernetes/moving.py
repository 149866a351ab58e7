"""Read the properties that restrict pod eviction and node removal: local volumes, QoS class and annotations."""

from typing import Any, Final

from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.pods import DEFAULT_SCHEDULER, scheduler_of
from k8slab.domain.node_autoscaling.disruption_labels import (
    DELETION_COST,
    DESCHEDULER_ANNOTATIONS,
    DO_NOT_DISRUPT,
    GUARANTEED,
    LOCAL_STORAGE,
    QOS,
    SAFE_TO_EVICT,
    SCALE_DOWN_DISABLED,
    SCHEDULER_NAME,
    SCRATCH_STORAGE,
)

_ANNOTATIONS: Final = {
    "Pod": (SAFE_TO_EVICT, DO_NOT_DISRUPT, DELETION_COST, *DESCHEDULER_ANNOTATIONS),
    "Node": (SCALE_DOWN_DISABLED, DO_NOT_DISRUPT),
}
# A comma-separated list of local volumes that do not block eviction.
_EXPENDABLE: Final = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes"


def disruption_properties(obj: ApiObject) -> dict[str, str]:
    """Return the disruption-related properties of a pod or node as labels."""
    annotations = obj.metadata.child("annotations") if obj.metadata.get("annotations") else None
    values = {key: annotations.get(key) for key in _ANNOTATIONS[obj.kind]} if annotations is not None else {}
    labels = {key: str(value).lower() for key, value in values.items() if value is not None}
    volumes = obj.spec.get("volumes")
    local = list(filter(_is_local, volumes)) if obj.kind == "Pod" and isinstance(volumes, list) else []
    if local:
        expendable = str(annotations.get(_EXPENDABLE) or "").split(",") if annotations is not None else []
        blocks = any(volume.get("name") not in expendable and not _is_in_memory(volume) for volume in local)
        labels[LOCAL_STORAGE if blocks else SCRATCH_STORAGE] = "true"
    if obj.kind == "Pod" and obj.status.get("qosClass") == GUARANTEED:
        labels[QOS] = GUARANTEED
    if obj.kind == "Pod" and scheduler_of(obj) != DEFAULT_SCHEDULER:
        labels[SCHEDULER_NAME] = scheduler_of(obj)
    return labels


def _is_local(volume: Any) -> bool:
    return isinstance(volume, dict) and (volume.get("hostPath") is not None or volume.get("emptyDir") is not None)


def _is_in_memory(volume: dict[str, Any]) -> bool:
    scratch = volume.get("emptyDir")
    return isinstance(scratch, dict) and scratch.get("medium") == "Memory"
