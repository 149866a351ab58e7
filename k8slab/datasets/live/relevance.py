"""The kinds and fields of a running cluster that a scheduling decision depends on."""

from typing import Any, Final

from k8slab.domain.ports.object_store import Body, StoredObject

_SELECTING_KINDS: Final = ("Service", "ReplicationController", "ReplicaSet", "StatefulSet")
# The scheduler allocates no devices, so it needs no slices or device classes.
_CLAIM_KINDS: Final = (
    "PersistentVolume", "PersistentVolumeClaim", "StorageClass", "CSINode", "VolumeAttachment", "ResourceClaim",
)  # fmt: skip
_CAPACITY_KINDS: Final = ("CSIDriver", "CSIStorageCapacity")
# The kinds that become the state's `objects`.
OBJECT_KINDS: Final = ("Namespace", *_SELECTING_KINDS, *_CLAIM_KINDS, *_CAPACITY_KINDS)
GROUP_KINDS: Final = ("Workload", "PodGroup", "PodGroup.scheduling.x-k8s.io", "PodGroup.scheduling.volcano.sh")
CACHED_KINDS: Final = ("Node", "Pod", *OBJECT_KINDS, *GROUP_KINDS)
# Only some pods depend on these, so the scheduler also runs without permission to read them.
OPTIONAL_KINDS: Final = (*_CAPACITY_KINDS, *GROUP_KINDS)


def scheduling_inputs(stored: StoredObject) -> object:
    """Return a value that is equal for two versions of an object if the difference cannot affect a decision.

    Most updates change only a status. The node of a pod is not included.
    """
    kind, body = stored.key.kind, stored.body
    spec, status = body.get("spec") or {}, body.get("status") or {}
    if kind in _SELECTING_KINDS:
        return spec.get("selector")
    if kind in GROUP_KINDS:
        return spec
    metadata = [body["metadata"].get(name) for name in ("uid", "labels", "annotations", "deletionTimestamp")]
    if kind == "Pod":
        owners = body["metadata"].get("ownerReferences")
        return metadata, owners, {**spec, "nodeName": None}, _pod_status(status)
    if kind == "Node":
        amounts = [status.get(name) for name in ("allocatable", "capacity", "images", "declaredFeatures")]
        return metadata, spec, amounts, _conditions(status, "Ready")
    return metadata, {**body, "metadata": None}


def _pod_status(status: Body) -> tuple[Any, ...]:
    containers = [*(status.get("containerStatuses") or ()), *(status.get("initContainerStatuses") or ())]
    return (
        status.get("phase") in ("Succeeded", "Failed"),
        status.get("nominatedNodeName"),
        [status.get(name) for name in ("resourceClaimStatuses", "resources", "allocatedResources")],
        [(entry["resources"], entry.get("allocatedResources")) for entry in containers if entry.get("resources")],
        _conditions(status, "PodResizePending"),
    )


def _conditions(status: Body, name: str) -> list[tuple[Any, Any]]:
    conditions = status.get("conditions") or ()
    return [(entry.get("status"), entry.get("reason")) for entry in conditions if entry.get("type") == name]
