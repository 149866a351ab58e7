"""Read the volumes and resource claims of a pod, and the requests that claims make.

The replicas of a controller share one parsed template, so a claim whose name depends on its pod has the placeholder
POD_NAME in that name.
"""

import math
from collections.abc import Iterator
from typing import Any, Final

from k8slab.datasets.kubernetes.fields import ApiObject, Fields, is_object, once_per_object
from k8slab.datasets.kubernetes.requests import pod_total
from k8slab.domain.cluster.api_parsing import parse_selector
from k8slab.domain.cluster.pod_spec import (
    POD_NAME,
    DeviceAmounts,
    DeviceClaimSpec,
    DeviceRequest,
    DeviceUse,
    InlineDisk,
    MatchAttribute,
    PodClaims,
    VolumeRequest,
    VolumeUse,
)
from k8slab.limits import MAX_INT64

# The volume sources that kube-scheduler's filters examine.
_SOURCES: Final = frozenset({
    "persistentVolumeClaim", "ephemeral", "awsElasticBlockStore", "gcePersistentDisk", "iscsi", "rbd",
})  # fmt: skip
# A pod can request devices of any DeviceClass as the extended resource with this prefix and the class's name.
CLASS_PREFIX: Final = "deviceclass.resource.kubernetes.io/"
# The field that admission adds to a pod's spec: the DeviceClass of each extended resource that DRA backs.
EXTENDED_CLASSES: Final = "k8slab.io/extended-resources"
_CLASS_ANNOTATION: Final = "volume.beta.kubernetes.io/storage-class"
_OPERATORS: Final = ("Equal", "Exists")


@once_per_object
def pod_claims(pod: ApiObject) -> PodClaims | None:
    """Return the claims of a pod, or None if it has none."""
    templates = pod.controller.spec.items("volumeClaimTemplates") if pod.controller else []
    has_devices = pod.spec.get("resourceClaims") or pod.spec.get(EXTENDED_CLASSES)
    if not (templates or has_devices or _may_have_claims(pod.spec.get("volumes"))):
        return None
    # A StatefulSet's claim template replaces the volume of the same name.
    from_templates = {entry.inside("metadata").required_text("name"): volume_request(entry) for entry in templates}
    volumes = [entry for entry in pod.spec.items("volumes") if entry.text("name") not in from_templates]
    uses = [VolumeUse(f"{name}-{POD_NAME}", request) for name, request in from_templates.items()]
    uses += [use for volume in volumes if (use := _volume_use(pod, volume))]
    disks = tuple(disk for volume in volumes for disk in _inline_disks(volume))
    devices = tuple(device_uses(pod))
    if not (uses or disks or devices):
        return None
    return PodClaims(tuple(uses), disks, devices, strict=pod.is_live and not pod.spec.get("nodeName"))


def _may_have_claims(volumes: Any) -> bool:
    """Return whether the raw `volumes` field needs parsing. Nearly every pod has volumes, and few have claims.

    A malformed field needs parsing too, so that the parser reports the error.
    """
    if not isinstance(volumes, list):
        return volumes is not None
    return any(not is_object(volume) or not _SOURCES.isdisjoint(volume) for volume in volumes)


def _volume_use(pod: ApiObject, volume: Fields) -> VolumeUse | None:
    if (source := volume.child("ephemeral")) is not None:
        request = volume_request(source.inside("volumeClaimTemplate"))
        return VolumeUse(f"{POD_NAME}-{volume.required_text('name')}", request, ephemeral=True)
    if (source := volume.child("persistentVolumeClaim")) is None:
        return None
    name = source.required_text("claimName")
    is_stateful = any(owner.get("kind") == "StatefulSet" for owner in pod.metadata.items("ownerReferences"))
    # The claim of an existing StatefulSet pod gets the same form as a claim from a template: NAME-POD_NAME.
    if is_stateful and pod.controller is None and name.endswith(f"-{pod.name}"):
        name = name.removesuffix(pod.name) + POD_NAME
    return VolumeUse(name)


def _inline_disks(volume: Fields) -> Iterator[InlineDisk]:
    if disk := volume.child("gcePersistentDisk"):
        yield InlineDisk(f"gce/{disk.text('pdName')}", disk.flag("readOnly"))
    if disk := volume.child("awsElasticBlockStore"):
        yield InlineDisk(f"aws/{disk.text('volumeID')}")
    if disk := volume.child("iscsi"):
        yield InlineDisk(f"iscsi/{disk.text('iqn')}", disk.flag("readOnly"))
    if disk := volume.child("rbd"):
        image = f"{disk.text('pool') or 'rbd'}/{disk.text('image')}"
        yield from (InlineDisk(f"rbd/{monitor}/{image}", disk.flag("readOnly")) for monitor in disk.texts("monitors"))


def volume_request(claim: Fields) -> VolumeRequest:
    """Parse a PersistentVolumeClaim, or a template for one."""
    spec = claim.inside("spec")
    return VolumeRequest(
        storage_class=storage_class_of(claim),
        size=size_bytes(spec.inside("resources", "requests"), "storage") or 0,
        access_modes=spec.texts("accessModes"),
        volume_mode=spec.choice("volumeMode", ("Filesystem", "Block"), "Filesystem"),
        attributes_class=spec.text("volumeAttributesClassName"),
        selector=parse_selector(spec.get("selector"), spec.where("selector")),
    )


def storage_class_of(item: Fields) -> str | None:
    """Return the storage class of a claim or a volume, or None. The beta annotation overrides the field."""
    annotations = item.inside("metadata", "annotations")
    spec = item.inside("spec")
    for fields, key in (annotations, _CLASS_ANNOTATION), (spec, "storageClassName"):
        if fields.get(key) is not None:
            return fields.text(key)
    return None


def size_bytes(fields: Fields, key: str) -> int | None:
    """Return a quantity in bytes, or None if it is missing."""
    return None if fields.get(key) is None else math.ceil(fields.quantity(key))


def device_uses(pod: ApiObject) -> Iterator[DeviceUse]:
    """Yield the resource claims of a pod."""
    statuses = pod.status.items("resourceClaimStatuses")
    generated = {status.text("name"): status.text("resourceClaimName") for status in statuses}
    for entry in pod.spec.items("resourceClaims"):
        name = entry.required_text("name")
        source = entry.child("source") or entry  # the field of Kubernetes 1.30 and earlier
        template = source.text("resourceClaimTemplateName")
        if not template:
            yield DeviceUse(name, source.required_text("resourceClaimName"))
        elif generated.get(name) != "":  # a status without a claim means that the pod needs none
            yield DeviceUse(name, generated.get(name, ""), template)
    # All extended resources that DRA backs become one more claim, with one request for each resource.
    if classes := pod.spec.get(EXTENDED_CLASSES):
        counts = {resource: math.ceil(count) for resource, count in pod_total(pod).items() if resource in classes}
        requests = [DeviceRequest(name, classes[name], count=n, resource=name) for name, n in counts.items() if n]
        claim = pod.status.inside("extendedResourceClaimStatus").text("resourceClaimName")
        spec = DeviceClaimSpec(tuple((request,) for request in requests))
        yield DeviceUse("extended-resources", claim, spec=spec, extended=True)


def device_claim_spec(spec: Fields) -> DeviceClaimSpec:
    """Parse the spec of a ResourceClaim."""
    devices = spec.inside("devices")
    constraints = (
        MatchAttribute(constraint.text(key), constraint.texts("requests"), distinct=key == "distinctAttribute")
        for constraint in devices.items("constraints")
        for key in ("matchAttribute", "distinctAttribute")
        if constraint.get(key)
    )
    return DeviceClaimSpec(tuple(map(_alternatives, devices.items("requests"))), tuple(constraints))


def milli_amount(fields: Fields, key: str, default: int | None = None) -> int:
    """Return a quantity in thousandths. The field is required unless it has a default."""
    if default is not None and fields.get(key) is None:
        return default
    return math.ceil(fields.quantity(key) * 1000)


def milli_amounts(fields: Fields) -> DeviceAmounts:
    """Return all quantities of an object in thousandths, by name."""
    return tuple((name, milli_amount(fields, name)) for name in fields.content)


def device_tolerations(fields: Fields) -> tuple[tuple[str, str, str, str], ...]:
    """Return the tolerations of a request or of an allocation result, each as (key, operator, value, effect)."""
    return tuple(
        (rule.text("key"), rule.choice("operator", _OPERATORS, "Equal"), rule.text("value"), rule.text("effect"))
        for rule in fields.items("tolerations")
    )


def cel_selectors(fields: Fields) -> tuple[str, ...]:
    """Return the CEL expressions of a request or a DeviceClass."""
    return tuple(selector.inside("cel").required_text("expression") for selector in fields.items("selectors"))


def _alternatives(request: Fields) -> tuple[DeviceRequest, ...]:
    name = request.required_text("name")
    if options := request.items("firstAvailable"):
        return tuple(_device_request(f"{name}/{option.required_text('name')}", option) for option in options)
    return (_device_request(name, request.child("exactly") or request),)  # v1beta1 has no `exactly`


def _device_request(name: str, fields: Fields) -> DeviceRequest:
    return DeviceRequest(
        name,
        fields.required_text("deviceClassName"),
        cel_selectors(fields),
        count=fields.integer("count", 0, MAX_INT64, 1) or 1,
        takes_all=fields.choice("allocationMode", ("ExactCount", "All"), "ExactCount") == "All",
        admin_access=fields.flag("adminAccess"),
        tolerations=device_tolerations(fields),
        capacity=milli_amounts(fields.inside("capacity", "requests")),
    )
