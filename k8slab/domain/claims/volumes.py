"""Finding volumes for a pod's unbound claims on one node, as kube-scheduler's volume binder does."""

from collections.abc import Container, Sequence
from typing import Final, NamedTuple

from k8slab.domain.claims.inventory import ClaimInventory
from k8slab.domain.claims.objects import StorageCapacity, Volume, VolumeClaim
from k8slab.domain.claims.subjects import NodeFacts
from k8slab.domain.cluster.pod_spec import ZONE, NodeTerm, Requirement, VolumeRequest
from k8slab.domain.cluster.selectors import selects, value_matches

NO_VOLUME: Final = "node(s) didn't find available persistent volumes to bind"
NO_STORAGE: Final = "node(s) did not have enough free storage"


class VolumePlan(NamedTuple):
    """How a pod's unbound claims would be bound on a node.

    existing : by claim, the name of an existing volume
    new      : by claim to provision, the CSIStorageCapacity that it draws on, or ""
    failure  : why the claims cannot be bound, or ""
    """

    existing: dict[str, str]
    new: dict[str, str]
    failure: str = ""


def binds_with_pod(inventory: ClaimInventory, claim: VolumeClaim) -> bool:
    """Return whether an unbound claim gets its volume when a pod is placed.

    A new claim of a class with immediate binding counts too: its volume is assumed to appear where the pod can use it.
    """
    storage_class = inventory.index.objects.storage_classes.get(claim.request.storage_class or "")
    if claim.volume:
        return False
    if claim.is_new:
        return storage_class is not None or claim.request.storage_class in inventory.index.volume_keys
    return storage_class is not None and storage_class.waits_for_pod


def plan_volumes(inventory: ClaimInventory, claims: Sequence[tuple[str, VolumeClaim]], node: NodeFacts) -> VolumePlan:
    """Match unbound claims with existing volumes, smallest claim first, and provision the others."""
    if any(claim.selected_node not in ("", node.name) for _, claim in claims):
        return VolumePlan({}, {}, NO_VOLUME)
    plan = VolumePlan({}, {})
    to_provision = [(key, claim) for key, claim in claims if claim.selected_node]
    for key, claim in sorted(claims, key=lambda item: item[1].request.size):
        if claim.selected_node:
            continue
        if name := _find_volume(inventory, key, claim.request, node, plan.existing.values()):
            plan.existing[key] = name
        else:
            to_provision.append((key, claim))
    for key, claim in to_provision:
        storage_class = inventory.index.objects.storage_classes.get(claim.request.storage_class or "")
        if storage_class is None or not storage_class.provisioner or not node.matches(storage_class.topologies):
            return VolumePlan({}, {}, NO_VOLUME)
        capacity = _find_capacity(inventory, claim.request, storage_class.provisioner, node)
        if capacity is None:
            return VolumePlan({}, {}, NO_STORAGE)
        plan.new[key] = capacity
    return plan


def still_holds(inventory: ClaimInventory, plan: VolumePlan) -> bool:
    """Return whether a plan is certain to be unchanged after other claims were bound."""
    volumes_free = all(inventory.volumes[name].available for name in plan.existing.values())
    return volumes_free and not any(capacity in inventory.provisioned for capacity in plan.new.values() if capacity)


def provision(inventory: ClaimInventory, key: str, request: VolumeRequest, node: NodeFacts) -> Volume:
    """Return the volume that a provisioner creates for a claim whose pod was placed on a node."""
    class_name = request.storage_class or ""
    driver = inventory.index.objects.storage_classes[class_name].provisioner
    values = {label: node.label(label) for label in _topology_keys(inventory, request, driver, node)}
    rules = tuple(Requirement(label, "In", (value,)) for label, value in sorted(values.items()) if value is not None)
    return Volume(
        storage_class=class_name,
        size=request.size,
        node_affinity=(NodeTerm(rules),) if rules else None,
        driver=driver,
        handle=key,
        reserved_for=key,
    )


def _topology_keys(inventory: ClaimInventory, request: VolumeRequest, driver: str, node: NodeFacts) -> set[str]:
    """Return the node labels to which a new volume is tied, from the best evidence that the objects give."""
    index, class_name = inventory.index, request.storage_class or ""
    for item in index.drivers(node):
        if item.name == driver and item.topology_keys:
            return set(item.topology_keys)
    if class_name in index.volume_keys:
        return index.volume_keys[class_name]
    is_shared = {"ReadWriteMany", "ReadOnlyMany"}.intersection(request.access_modes)
    return index.binding_keys(class_name) or (set() if is_shared else {ZONE})


def _find_volume(
    inventory: ClaimInventory, key: str, request: VolumeRequest, node: NodeFacts, chosen: Container[str]
) -> str:
    """Return the volume that is reserved for a claim, or else the smallest that suits it; "" if there is none."""
    for name in inventory.index.reserved.get(key, ()):
        volume = inventory.volumes[name]
        if volume.available and volume.storage_class == request.storage_class and _holds(volume, request):
            return name if node.matches(volume.node_affinity) else ""
    matches = []
    for names in inventory.index.free_volumes(request.storage_class or "", node):
        suitable = (name for name in names if name not in chosen and _suits(inventory.volumes[name], request, node))
        if first := next(suitable, ""):
            matches.append((inventory.volumes[first].size, first))
    return min(matches)[1] if matches else ""


def _holds(volume: Volume, request: VolumeRequest) -> bool:
    same_kind = (volume.volume_mode, volume.attributes_class) == (request.volume_mode, request.attributes_class)
    return same_kind and volume.size >= request.size


def _suits(volume: Volume, request: VolumeRequest, node: NodeFacts) -> bool:
    return (
        volume.available
        and _holds(volume, request)
        and set(request.access_modes) <= set(volume.access_modes)
        and (request.selector is None or selects(request.selector, dict(volume.labels)))
        and node.matches(volume.node_affinity)
    )


def _find_capacity(inventory: ClaimInventory, request: VolumeRequest, driver: str, node: NodeFacts) -> str | None:
    """Return a CSIStorageCapacity that holds a new volume, "" if the driver publishes none, or None if none does."""
    objects = inventory.index.objects
    if not objects.capacity_drivers.get(driver):
        return ""
    for name in inventory.index.capacities(request.storage_class or "", node):
        capacity = objects.capacities[name]
        reachable = all(value_matches(rule, node.label(rule.key)) for rule in capacity.nodes or ())
        if reachable and _largest_volume(capacity, inventory.provisioned.get(name, 0)) >= request.size:
            return name
    return None


def _largest_volume(capacity: StorageCapacity, provisioned: int) -> int:
    if capacity.capacity is None:
        return capacity.max_volume_size or 0
    remaining = capacity.capacity - provisioned
    if capacity.max_volume_size is None:
        return remaining
    # kube-scheduler reads only maximumVolumeSize, which a driver lowers as the capacity runs out.
    return min(capacity.max_volume_size, remaining) if provisioned else capacity.max_volume_size
