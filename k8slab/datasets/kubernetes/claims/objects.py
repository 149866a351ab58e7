"""Read the storage and device objects of a dump."""

from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial
from typing import Final

from k8slab.datasets.kubernetes.claims.devices import allocation, device_slice, taint_rule
from k8slab.datasets.kubernetes.claims.extended import ExtendedResources
from k8slab.datasets.kubernetes.claims.pods import (
    cel_selectors,
    device_claim_spec,
    device_uses,
    size_bytes,
    storage_class_of,
    volume_request,
)
from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject, Fields
from k8slab.domain.claims.index import INSTANCE_TYPE
from k8slab.domain.claims.objects import (
    NO_CLAIM_OBJECTS,
    Attachment,
    ClaimObjects,
    DeviceClaim,
    NodeDriver,
    StorageCapacity,
    StorageClass,
    Volume,
    VolumeClaim,
)
from k8slab.domain.cluster.api_parsing import parse_node_terms, parse_selector
from k8slab.domain.cluster.pod_spec import ZONE, DeviceClaimSpec, NodeTerm, NodeTerms, Requirement, Selector
from k8slab.limits import MAX_INT64

_DEFAULT_CLASS: Final = (
    "storageclass.kubernetes.io/is-default-class",
    "storageclass.beta.kubernetes.io/is-default-class",
)
_NO_PROVISIONER: Final = "kubernetes.io/no-provisioner"
# In-tree volume sources that a CSI driver serves: the driver, the field with the disk's ID, and the old provisioner.
_MIGRATED: Final = {
    "awsElasticBlockStore": ("ebs.csi.aws.com", "volumeID", "kubernetes.io/aws-ebs"),
    "gcePersistentDisk": ("pd.csi.storage.gke.io", "pdName", "kubernetes.io/gce-pd"),
    "azureDisk": ("disk.csi.azure.com", "diskURI", "kubernetes.io/azure-disk"),
    "cinder": ("cinder.csi.openstack.org", "volumeID", "kubernetes.io/cinder"),
}
_DRIVER_OF_PROVISIONER: Final = {provisioner: driver for driver, _, provisioner in _MIGRATED.values()}


def claim_objects(dump: Dump) -> ClaimObjects:
    """Convert the storage and device objects. Raises InputError, naming object and field, for an invalid one."""
    # The newest default class wins, so it must come last. "~" sorts a class without a timestamp after all others.
    classes = sorted(dump.of("StorageClass"), key=lambda obj: str(obj.metadata.get("creationTimestamp") or "~"))
    device_claims = {obj.full_name: _device_claim(_current(obj), dump) for obj in dump.of("ResourceClaim")}
    claims = dump.of("PersistentVolumeClaim")
    volume_claims = dump.reused(_volume_claims, claims, dump.of("Pod") if claims else [])
    objects = ClaimObjects(
        volumes=dump.reused(_volumes, dump.of("PersistentVolume"), claims, volume_claims),
        volume_claims=volume_claims,
        storage_classes={obj.name: _storage_class(obj) for obj in classes},
        capacity_drivers={obj.name: obj.spec.flag("storageCapacity") for obj in dump.of("CSIDriver")},
        capacities={obj.full_name: _capacity(obj.root) for obj in dump.of("CSIStorageCapacity")},
        node_drivers={obj.name: tuple(map(_node_driver, obj.spec.items("drivers"))) for obj in dump.of("CSINode")},
        attachments={obj.name: _attachment(obj.spec) for obj in dump.of("VolumeAttachment")},
        device_classes={obj.name: cel_selectors(obj.spec) for obj in dump.of("DeviceClass")},
        slices={obj.name: device_slice(obj.name, obj.spec) for obj in dump.of("ResourceSlice")},
        taint_rules={obj.name: rule for obj in dump.of("DeviceTaintRule") if (rule := taint_rule(obj.spec))},
        backed_nodes={resource: tuple(nodes) for resource, nodes in ExtendedResources(dump).amounts.items()},
        device_claims=device_claims,
        claim_templates={
            **dict(_implied_templates(dump, device_claims)),
            **{obj.full_name: device_claim_spec(obj.spec.inside("spec")) for obj in dump.of("ResourceClaimTemplate")},
        },
    )
    if not objects:
        return NO_CLAIM_OBJECTS
    labels = {node.name: node.labels for node in dump.of("Node")}
    if objects.node_drivers or objects.slices:
        objects = replace(objects, instance_types={node: labels[node].get(INSTANCE_TYPE, "") for node in labels})
    return _with_standard_zone(objects, list(labels.values()))


def _with_standard_zone(objects: ClaimObjects, nodes: list[dict[str, str]]) -> ClaimObjects:
    """Replace a driver's zone label by the standard zone label, if the two labels are equal on every node.

    New nodes lack the driver's label.
    """
    keys = {key for labels in nodes for key in labels if key.endswith("/zone") and key != ZONE}
    aliases = {key for key in keys if all(labels.get(key) == labels.get(ZONE) for labels in nodes)}
    if not aliases:
        return objects

    def standard(key: str) -> str:
        return ZONE if key in aliases else key

    def rules(selector: Selector) -> Selector:
        return tuple(replace(rule, key=standard(rule.key)) for rule in selector)

    def terms(selector: NodeTerms | None) -> NodeTerms | None:
        return selector and tuple(NodeTerm(rules(term.expressions), term.fields) for term in selector)

    def driver(item: NodeDriver) -> NodeDriver:
        return replace(item, topology_keys=tuple(map(standard, item.topology_keys)))

    classes = objects.storage_classes.items()
    capacities = objects.capacities.items()
    return replace(
        objects,
        volumes={key: replace(item, node_affinity=terms(item.node_affinity)) for key, item in objects.volumes.items()},
        storage_classes={key: replace(item, topologies=terms(item.topologies)) for key, item in classes},
        capacities={key: replace(item, nodes=item.nodes and rules(item.nodes)) for key, item in capacities},
        node_drivers={key: tuple(map(driver, items)) for key, items in objects.node_drivers.items()},
    )


def _current(obj: ApiObject) -> ApiObject:
    """Return the live object that a manifest is applied over, or else the object itself.

    Applying a manifest leaves the binding of the live object in place.
    """
    return obj.previous if obj.previous is not None and not obj.is_live else obj


def _is_stale(reference: Fields, target: ApiObject | None) -> bool:
    """Return whether a reference names an earlier object of the same name."""
    if target is None or not (reference.get("uid") and _current(target).has_uid):
        return False
    return bool(reference.get("uid") != _current(target).metadata.get("uid"))


def _owning_pod(obj: ApiObject, find_pod: Callable[[str], ApiObject | None]) -> str:
    """Return the name of the pod that owns a claim, or ""."""
    for owner in obj.metadata.items("ownerReferences"):
        name = owner.text("name")
        if owner.get("kind") == "Pod" and not _is_stale(owner, find_pod(f"{obj.namespace}/{name}")):
            return name
    return ""


# -- volumes -------------------------------------------------------------------


def _volumes(
    volumes: list[ApiObject], claims: list[ApiObject], converted_claims: dict[str, VolumeClaim]
) -> dict[str, Volume]:
    bound = {claim.volume for claim in converted_claims.values() if claim.bound}
    by_name = {obj.full_name: obj for obj in claims}
    return {obj.name: _volume(_current(obj), by_name, obj.name in bound) for obj in volumes}


def _volume(obj: ApiObject, claims: dict[str, ApiObject], is_bound: bool) -> Volume:
    spec = obj.spec
    reference = obj.spec.inside("claimRef")
    reserved_for = f"{reference.text('namespace') or 'default'}/{reference.text('name')}" if reference.content else ""
    # A volume is available if a claim can still bind it. A reserved one is, unless its claim has been recreated.
    if is_bound or obj.status.get("phase") == "Released" or obj.metadata.get("deletionTimestamp"):
        available = False
    elif reserved_for:
        available = not _is_stale(reference, claims.get(reserved_for))
    else:
        available = obj.status.text("phase") in ("Available", "")
    driver, handle = _csi_identity(spec)
    return Volume(
        storage_class=storage_class_of(obj.root) or "",
        size=size_bytes(spec.inside("capacity"), "storage") or 0,
        access_modes=spec.texts("accessModes"),
        volume_mode=spec.choice("volumeMode", ("Filesystem", "Block"), "Filesystem"),
        attributes_class=spec.text("volumeAttributesClassName"),
        labels=tuple(sorted(obj.labels.items())),
        node_affinity=_volume_affinity(spec.inside("nodeAffinity")),
        driver=driver,
        handle=handle,
        reserved_for=reserved_for,
        available=available,
    )


def _csi_identity(spec: Fields) -> tuple[str, str]:
    """Return the CSI driver and the handle of a volume. Both are "" if no CSI driver serves the volume."""
    if (csi := spec.child("csi")) is not None:
        return csi.text("driver"), csi.text("volumeHandle")
    for source, (driver, key, _) in _MIGRATED.items():
        if (disk := spec.child(source)) is not None:
            return driver, disk.text(key)
    return "", ""


def _volume_affinity(affinity: Fields) -> NodeTerms | None:
    """Parse a volume's node affinity. kube-scheduler matches it against labels alone, so matchFields always holds."""
    terms = parse_node_terms(affinity.get("required"), affinity.where("required"))
    if terms is None or any(term.fields and not term.expressions for term in terms):
        return None
    return tuple(NodeTerm(term.expressions) for term in terms)


def _volume_claims(claims: list[ApiObject], pods: list[ApiObject]) -> dict[str, VolumeClaim]:
    by_name = {pod.full_name: pod for pod in pods}
    return {obj.full_name: _volume_claim(_current(obj), by_name) for obj in claims}


def _volume_claim(obj: ApiObject, pods: dict[str, ApiObject]) -> VolumeClaim:
    annotations = obj.metadata.inside("annotations")
    phase = obj.status.text("phase")
    volume = obj.spec.text("volumeName")
    # The controller completes the binding of a manifest that names its volume.
    completed = annotations.get("pv.kubernetes.io/bind-completed") is not None or phase == "Bound" or not obj.is_live
    return VolumeClaim(
        volume_request(obj.root),
        volume=volume,
        bound=bool(volume) and completed,
        lost=phase == "Lost",
        terminating=bool(obj.metadata.get("deletionTimestamp")),
        selected_node=annotations.text("volume.kubernetes.io/selected-node"),
        owner=_owning_pod(obj, pods.get),
        is_new=not obj.is_live,
    )


def _storage_class(obj: ApiObject) -> StorageClass:
    root = obj.root
    annotations = obj.metadata.inside("annotations")
    provisioner = root.text("provisioner")
    mode = root.choice("volumeBindingMode", ("Immediate", "WaitForFirstConsumer"), "Immediate")
    return StorageClass(
        provisioner="" if provisioner == _NO_PROVISIONER else _DRIVER_OF_PROVISIONER.get(provisioner, provisioner),
        waits_for_pod=mode == "WaitForFirstConsumer",
        topologies=tuple(map(_topology_term, root.items("allowedTopologies"))) or None,
        is_default=any(annotations.get(key) in ("true", True) for key in _DEFAULT_CLASS),
    )


def _topology_term(term: Fields) -> NodeTerm:
    rules = term.items("matchLabelExpressions")
    return NodeTerm(tuple(Requirement(rule.required_text("key"), "In", rule.texts("values")) for rule in rules))


def _capacity(root: Fields) -> StorageCapacity:
    return StorageCapacity(
        root.required_text("storageClassName"),
        parse_selector(root.get("nodeTopology"), root.where("nodeTopology")),
        size_bytes(root, "capacity"),
        size_bytes(root, "maximumVolumeSize"),
    )


def _node_driver(driver: Fields) -> NodeDriver:
    allocatable = driver.inside("allocatable")
    limit = None if allocatable.get("count") is None else allocatable.integer("count", 0, MAX_INT64)
    return NodeDriver(driver.required_text("name"), limit, driver.texts("topologyKeys"))


def _attachment(spec: Fields) -> Attachment:
    return Attachment(spec.text("nodeName"), spec.text("attacher"), spec.inside("source").text("persistentVolumeName"))


# -- devices -------------------------------------------------------------------


def _device_claim(obj: ApiObject, dump: Dump) -> DeviceClaim:
    allocated = obj.status.child("allocation")
    return DeviceClaim(
        device_claim_spec(obj.spec),
        allocation=None if allocated is None else allocation(allocated),
        consumers=tuple(item.text("name") for item in obj.status.items("reservedFor")),
        owner=_owning_pod(obj, partial(dump.get, "Pod")),
        terminating=bool(obj.metadata.get("deletionTimestamp")),
    )


def _implied_templates(dump: Dump, claims: dict[str, DeviceClaim]) -> Iterator[tuple[str, DeviceClaimSpec]]:
    """Yield the templates that pods' claims were created from, for dumps that lack ResourceClaimTemplates."""
    if not claims:
        return
    for pod in dump.of("Pod"):
        if not pod.spec.get("resourceClaims"):
            continue
        for use in device_uses(pod):
            if use.template and (claim := claims.get(f"{pod.namespace}/{use.claim}")):
                yield f"{pod.namespace}/{use.template}", claim.spec
