"""Lookup tables over a cluster's storage and device objects. They do not change as pods come and go."""

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Sequence
from dataclasses import replace
from typing import Final

from k8slab.domain.claims.objects import ClaimObjects, Device, DeviceSlice, NodeDriver, StorageCapacity, Volume
from k8slab.domain.claims.subjects import NodeFacts, label_keys
from k8slab.domain.cluster.columns import Taint
from k8slab.domain.cluster.pod_spec import HOSTNAME, ZONE, NodeTerm, NodeTerms

INSTANCE_TYPE: Final = "node.kubernetes.io/instance-type"
_REGION: Final = "topology.kubernetes.io/region"
# Each zone or region label of a volume, with the label that a node may have in its place.
TOPOLOGY_LABELS: Final = {
    "failure-domain.beta.kubernetes.io/zone": ZONE,
    "failure-domain.beta.kubernetes.io/region": _REGION,
    ZONE: ZONE,
    _REGION: _REGION,
}
# Returns whether a CEL expression selects a device of a driver.
DeviceMatcher = Callable[[str, str, Device], bool]


class ClaimIndex:
    """The objects, indexed for the questions that scheduling asks.

    default_class : the StorageClass of a new claim that names none, or ""
    reserved      : by claim, the unbound volumes that name it in their claimRef
    volume_keys   : by storage class, the node labels in the affinity of its volumes
    device_keys   : the node labels that decide which shared devices a node can use
    attach_limits : by driver and node, the number of volumes that can be attached
    node_of_pool  : by "driver/pool", the node to which a pool is local; "" if several nodes can use it
    """

    def __init__(self, objects: ClaimObjects, matcher: DeviceMatcher) -> None:
        self.objects = objects
        self._matcher = matcher
        defaults = [name for name, item in objects.storage_classes.items() if item.is_default]
        self.default_class = defaults[-1] if defaults else ""
        self.reserved: dict[str, list[str]] = {}
        self.volume_keys: dict[str, set[str]] = {}
        # By storage class and hostname. The hostname is "" for volumes that are not pinned to hosts.
        self._free: dict[tuple[str, str], list[str]] = {}
        self._binding_keys: dict[str, set[str]] = defaultdict(set)
        for name, volume in sorted(objects.volumes.items(), key=lambda item: (item[1].size, item[0])):
            self._add_volume(name, volume)
        for name, storage_class in objects.storage_classes.items():
            self._binding_keys[name] |= label_keys(storage_class.topologies)
        self._capacities: dict[tuple[str, str], list[str]] = {}
        for name, capacity in objects.capacities.items():
            self._add_capacity(name, capacity)
        self._slices: dict[str, list[DeviceSlice]] = {}
        for name in sorted(objects.slices):
            self._slices.setdefault(objects.slices[name].node, []).append(objects.slices[name])
        shared = self._slices.get("", [])
        shared_devices = [device for item in shared for device in item.devices]
        selectors = (*(item.nodes for item in shared), *(device.nodes for device in shared_devices))
        self.device_keys = {key for terms in selectors for key in label_keys(terms)}
        self._backed = {resource: frozenset(nodes) for resource, nodes in objects.backed_nodes.items()}
        self._with_devices = {*self._slices, *(device.node for device in shared_devices)}.union(*self._backed.values())
        self._pools: dict[tuple[str, int], list[DeviceSlice]] = {}
        for item in objects.slices.values():
            self._pools.setdefault((item.pool_key, item.generation), []).append(item)
        self.node_of_pool: dict[str, str] = {}
        for item in objects.slices.values():
            if self.node_of_pool.setdefault(item.pool_key, item.node) != item.node:
                self.node_of_pool[item.pool_key] = ""
        self.attach_limits: dict[str, dict[str, int]] = {}
        for node, drivers in objects.node_drivers.items():
            for driver in drivers:
                if driver.limit is not None:
                    self.attach_limits.setdefault(driver.name, {})[node] = driver.limit
        self._samples = self._sample_nodes()
        self._selected: dict[tuple[tuple[str, ...], str], list[Device]] = {}

    def _add_volume(self, name: str, volume: Volume) -> None:
        keys = label_keys(volume.node_affinity)
        self.volume_keys.setdefault(volume.storage_class, set()).update(keys)
        if not volume.available:
            return
        self._binding_keys[volume.storage_class] |= keys
        if volume.reserved_for:
            self.reserved.setdefault(volume.reserved_for, []).append(name)
        else:
            for host in _pinned_hosts(volume.node_affinity):
                self._free.setdefault((volume.storage_class, host), []).append(name)

    def _add_capacity(self, name: str, capacity: StorageCapacity) -> None:
        if capacity.nodes is None:  # no node can use it
            return
        self._binding_keys[capacity.storage_class] |= {rule.key for rule in capacity.nodes}
        for host in _pinned_hosts((NodeTerm(capacity.nodes),)):
            self._capacities.setdefault((capacity.storage_class, host), []).append(name)

    def _sample_nodes(self) -> dict[str, str]:
        """Return one node of each instance type, preferably one that has published its devices and drivers."""
        types, drivers = self.objects.instance_types, self.objects.node_drivers
        ranked = sorted(types, key=lambda node: (node in self._slices, len(drivers.get(node, ()))))
        return {types[node]: node for node in ranked if types[node]}

    def lacks(self, kind: str) -> bool:
        """Return whether the input says nothing about a kind, so that an absent object of it may still exist."""
        objects = self.objects
        if kind == "PersistentVolumeClaim":
            return not (objects.volume_claims or objects.volumes or objects.storage_classes)
        if kind == "PersistentVolume":
            return not objects.volumes
        if kind == "StorageClass":
            return not objects.storage_classes
        return not (objects.device_classes or objects.slices)

    def binding_keys(self, storage_class: str) -> set[str]:
        """Return the node labels that decide where an unbound claim of a class can be bound."""
        return self._binding_keys.get(storage_class, set())

    def free_volumes(self, storage_class: str, node: NodeFacts) -> Iterable[Sequence[str]]:
        """Return lists of the initially unclaimed volumes that may suit a node, each from the smallest up."""
        return (self._free.get((storage_class, host), ()) for host in {"", node.label(HOSTNAME) or ""})

    def capacities(self, storage_class: str, node: NodeFacts) -> list[str]:
        """Return the CSIStorageCapacities of a class that a node may be able to use."""
        hosts = dict.fromkeys((node.label(HOSTNAME) or "", ""))
        return [name for host in hosts for name in self._capacities.get((storage_class, host), ())]

    def like(self, node: NodeFacts) -> str:
        """Return the node whose drivers and devices this node has: itself, unless it joined later."""
        objects = self.objects
        if node.name in objects.instance_types or node.name in objects.node_drivers or self.has_devices(node.name):
            return node.name
        return self._samples.get(node.label(INSTANCE_TYPE) or "", node.name)

    def drivers(self, node: NodeFacts) -> tuple[NodeDriver, ...]:
        """Return the CSI drivers of a node."""
        return self.objects.node_drivers.get(self.like(node), ())

    def has_devices(self, node: str) -> bool:
        """Return whether a listed node has devices of its own."""
        return bool(node) and node in self._with_devices

    def local_slices(self, node: NodeFacts) -> Sequence[DeviceSlice]:
        """Return the slices of a node's own devices."""
        sample = self.like(node)
        if sample == node.name:
            return self._slices.get(node.name, ())
        return [replace(item, node=node.name, pool=f"{item.pool}@{node.name}") for item in self._slices.get(sample, ())]

    def slices(self, node: NodeFacts) -> list[DeviceSlice]:
        """Return the slices that a node can use, without those of outdated generations."""
        shared = (item for item in self._slices.get("", ()) if node.matches(item.nodes))
        reachable = [*self.local_slices(node), *shared]
        newest: dict[str, int] = {}
        for item in reachable:
            newest[item.pool_key] = max(item.generation, newest.get(item.pool_key, 0))
        return [item for item in reachable if item.generation == newest[item.pool_key]]

    def pool(self, source: DeviceSlice) -> list[DeviceSlice]:
        """Return all listed slices of a slice's pool and generation, including those for other nodes."""
        return self._pools[source.pool_key.partition("@")[0], source.generation]

    def taints(self, source: DeviceSlice, device: Device) -> list[Taint]:
        """Return the taints that a device has from its driver and from DeviceTaintRules."""
        from_rules = (
            rule.taint
            for rule in self.objects.taint_rules.values()
            if rule.driver in ("", source.driver) and rule.pool in ("", source.pool)
            if rule.device in ("", device.name)
        )
        return [Taint(*taint) for taint in (*device.taints, *from_rules)]

    def is_backed(self, resource: str, node: NodeFacts) -> bool:
        """Return whether a node has an extended resource through DRA, if it has it at all."""
        return resource not in self._backed or self.like(node) in self._backed[resource]

    def selected(self, selectors: tuple[str, ...], source: DeviceSlice) -> list[Device]:
        """Return the devices of a slice that satisfy all of these CEL expressions."""
        key = selectors, source.name
        if key not in self._selected:
            self._selected[key] = [
                device
                for device in source.devices
                if all(self._matcher(expression, source.driver, device) for expression in selectors)
            ]
        return self._selected[key]

    def topology_keys(self) -> set[str]:
        """Return every node label on which a claim can depend, apart from the instance type."""
        of_drivers = (driver.topology_keys for drivers in self.objects.node_drivers.values() for driver in drivers)
        return self.device_keys.union(
            TOPOLOGY_LABELS, *self.volume_keys.values(), *self._binding_keys.values(), *set(of_drivers)
        )

    def equipment(self, instance_type: str) -> Hashable:
        """Return a value that is equal for instance types whose new nodes have the same drivers and devices."""
        sample = self._samples.get(instance_type, "")
        return self.objects.node_drivers.get(sample, ()), self.has_devices(sample) and sample


def _pinned_hosts(terms: NodeTerms | None) -> set[str]:
    """Return the hostnames to which a node affinity is limited, or {""} if it is not limited by hostname."""
    hosts: set[str] = set()
    for term in terms or ():
        rules = [rule for rule in term.expressions if (rule.key, rule.operator) == (HOSTNAME, "In")]
        if not rules:
            return {""}
        hosts.update(rules[0].values)
    return hosts or {""}
