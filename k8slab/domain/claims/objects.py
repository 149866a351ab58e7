"""The storage and device objects of a cluster, as immutable values. Namespaced objects are keyed by namespace/name."""

from collections.abc import Mapping
from dataclasses import dataclass, field, fields, replace
from typing import Final

from k8slab.domain.cluster.pod_spec import (
    DeviceAmounts,
    DeviceClaimSpec,
    NodeTerms,
    Selector,
    StableRepr,
    VolumeRequest,
)

Pairs = tuple[tuple[str, str], ...]
# The key, value and effect of a taint on a device.
DeviceTaint = tuple[str, str, str]


@dataclass(frozen=True)
class Volume:
    """A PersistentVolume.

    size           : the capacity in bytes
    node_affinity  : the nodes that can reach it; None for all
    driver, handle : its CSI driver and ID; "" if it is not a CSI volume
    reserved_for   : the claim in spec.claimRef, or ""
    available      : whether it can be bound: to `reserved_for`, or else to any claim
    """

    storage_class: str = ""
    size: int = 0
    access_modes: tuple[str, ...] = ()
    volume_mode: str = "Filesystem"
    attributes_class: str = ""
    labels: Pairs = ()
    node_affinity: NodeTerms | None = None
    driver: str = ""
    handle: str = ""
    reserved_for: str = ""
    available: bool = False


@dataclass(frozen=True)
class VolumeClaim:
    """A PersistentVolumeClaim.

    volume        : spec.volumeName
    bound         : whether the binding to `volume` is complete
    selected_node : the node for which its volume is being provisioned, or ""
    owner         : the name of the pod that owns it, or ""
    is_new        : whether it comes from a manifest or a template, so that no controller has processed it yet
    """

    request: VolumeRequest
    volume: str = ""
    bound: bool = False
    lost: bool = False
    terminating: bool = False
    selected_node: str = ""
    owner: str = ""
    is_new: bool = False


@dataclass(frozen=True)
class StorageClass:
    """A StorageClass.

    provisioner    : "" if the class cannot provision volumes
    waits_for_pod  : whether volumeBindingMode is WaitForFirstConsumer
    topologies     : allowedTopologies; None allows every node
    """

    provisioner: str = ""
    waits_for_pod: bool = False
    topologies: NodeTerms | None = None
    is_default: bool = False


@dataclass(frozen=True)
class StorageCapacity:
    """A CSIStorageCapacity, in bytes. `nodes` selects the nodes that can use it."""

    storage_class: str
    nodes: Selector | None = None
    capacity: int | None = None
    max_volume_size: int | None = None


@dataclass(frozen=True)
class NodeDriver:
    """One driver of a CSINode. `limit` is the number of volumes that it can attach; None for any number."""

    name: str
    limit: int | None = None
    topology_keys: tuple[str, ...] = ()


@dataclass(frozen=True)
class Attachment:
    """A VolumeAttachment."""

    node: str
    driver: str
    volume: str


@dataclass(frozen=True)
class Attribute:
    """An attribute or a capacity of a device.

    name : "domain/name"
    kind : "int", "bool", "string", "version", or "quantity" for a capacity
    """

    name: str
    kind: str
    value: str | int | bool


@dataclass(frozen=True)
class Capacity:
    """A capacity of a shared device with its request policy, in thousandths.

    default                : what a request takes that does not name the capacity
    minimum, maximum, step : the range of valid amounts
    values                 : if not empty, the only valid amounts, in ascending order
    """

    name: str
    total: int
    default: int
    minimum: int
    maximum: int
    step: int = 1
    values: tuple[int, ...] = ()

    def consumed(self, requested: int | None) -> int | None:
        """Return a request rounded up to a valid amount, or None if there is none."""
        if requested is None:
            return self.default
        if self.values:
            return next((value for value in self.values if value >= requested), None)
        rounded = self.minimum - (min(self.minimum - requested, 0) // self.step) * self.step
        return rounded if rounded <= self.maximum else None


@dataclass(frozen=True, repr=False)
class Device(StableRepr):
    """A device of a ResourceSlice.

    counters      : what it takes of its pool's counters, "set/counter", while it is allocated
    shared        : whether several requests can have it at once, within its `capacities`
    node, nodes   : as for a slice, if the slice selects nodes per device
    binds_to_node : whether an allocation is usable only on the node for which it was made
    """

    name: str
    attributes: tuple[Attribute, ...] = ()
    taints: tuple[DeviceTaint, ...] = field(default=(), repr=False)
    counters: DeviceAmounts = field(default=(), repr=False)
    shared: bool = field(default=False, repr=False)
    capacities: tuple[Capacity, ...] = field(default=(), repr=False)
    node: str = field(default="", repr=False)
    nodes: NodeTerms | None = field(default=None, repr=False)
    binds_to_node: bool = field(default=False, repr=False)


@dataclass(frozen=True)
class DeviceTaintRule:
    """A DeviceTaintRule. An empty driver, pool or device selects any."""

    taint: DeviceTaint
    driver: str = ""
    pool: str = ""
    device: str = ""


@dataclass(frozen=True, repr=False)
class DeviceSlice(StableRepr):
    """A ResourceSlice.

    slice_count : the number of slices that its pool has in this generation
    node        : the node to which the devices are local, or ""
    nodes       : if `node` is "", the nodes that can use the devices; None for all
    counters    : the counters, "set/counter", that it adds to its pool for partitions of devices
    """

    driver: str
    pool: str
    generation: int = 0
    slice_count: int = 1
    node: str = ""
    nodes: NodeTerms | None = None
    devices: tuple[Device, ...] = ()
    name: str = ""
    counters: DeviceAmounts = field(default=(), repr=False)

    @property
    def pool_key(self) -> str:
        """driver/pool."""
        return f"{self.driver}/{self.pool}"


@dataclass(frozen=True)
class Share:
    """A part of a shared device, with the capacity that it consumes."""

    device: str
    amounts: DeviceAmounts = ()


@dataclass(frozen=True, repr=False)
class Allocation(StableRepr):
    """The whole devices and the shares of a claim, and the nodes that can use them; None for all.

    A device is named "driver/pool/device".
    """

    devices: tuple[str, ...] = ()
    nodes: NodeTerms | None = None
    shares: tuple[Share, ...] = field(default=(), repr=False)


@dataclass(frozen=True)
class DeviceClaim:
    """A ResourceClaim.

    consumers : the names of the pods in status.reservedFor. The allocation ends when the last of them leaves
    owner     : the name of the pod for which it was created from a template, or ""
    """

    spec: DeviceClaimSpec
    allocation: Allocation | None = None
    consumers: tuple[str, ...] = ()
    owner: str = ""
    terminating: bool = False


@dataclass(frozen=True, repr=False)
class ClaimObjects(StableRepr):
    """All storage and device objects of a cluster, by name.

    capacity_drivers : for each CSIDriver, whether it publishes its storage capacity
    node_drivers     : the drivers of each CSINode
    device_classes   : the CEL selectors of each DeviceClass
    instance_types   : the instance type label of each node, or "". A node that joins later has the attach limits and
                       the devices of a node of its type
    backed_nodes     : by extended resource, the nodes that have it through DRA instead of a device plugin
    """

    volumes: Mapping[str, Volume] = field(default_factory=dict)
    volume_claims: Mapping[str, VolumeClaim] = field(default_factory=dict)
    storage_classes: Mapping[str, StorageClass] = field(default_factory=dict)
    capacity_drivers: Mapping[str, bool] = field(default_factory=dict)
    capacities: Mapping[str, StorageCapacity] = field(default_factory=dict)
    node_drivers: Mapping[str, tuple[NodeDriver, ...]] = field(default_factory=dict)
    attachments: Mapping[str, Attachment] = field(default_factory=dict)
    device_classes: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    slices: Mapping[str, DeviceSlice] = field(default_factory=dict)
    device_claims: Mapping[str, DeviceClaim] = field(default_factory=dict)
    claim_templates: Mapping[str, DeviceClaimSpec] = field(default_factory=dict)
    instance_types: Mapping[str, str] = field(default_factory=dict)
    taint_rules: Mapping[str, DeviceTaintRule] = field(default_factory=dict, repr=False)
    backed_nodes: Mapping[str, tuple[str, ...]] = field(default_factory=dict, repr=False)

    def __setstate__(self, state: dict[str, object]) -> None:
        self.__dict__.update({item.name: {} for item in fields(self)} | state)  # older pickles have fewer fields

    def __bool__(self) -> bool:
        return any(getattr(self, item.name) for item in fields(self))

    def joined(self, other: ClaimObjects) -> ClaimObjects:
        """Merge two sets of objects. For equal names `other` wins, but a manifest does not unbind a claim."""
        merged = {item.name: {**getattr(self, item.name), **getattr(other, item.name)} for item in fields(self)}
        for key, claim in self.volume_claims.items():
            if merged["volume_claims"][key].is_new and not claim.is_new:
                merged["volume_claims"][key] = claim
        return ClaimObjects(**merged)

    def without_consumers(self) -> ClaimObjects:
        """Return the objects once all pods are gone: without attachments, allocations and ephemeral claims."""
        device_claims = {
            key: replace(claim, allocation=None, consumers=()) if claim.consumers else claim
            for key, claim in self.device_claims.items()
        }
        volume_claims = {key: claim for key, claim in self.volume_claims.items() if not claim.owner}
        return replace(self, attachments={}, volume_claims=volume_claims, device_claims=device_claims)


NO_CLAIM_OBJECTS: Final = ClaimObjects()
