"""`ClaimLedger`: what each pod holds, as pods are bound to nodes and leave them.

Which volume or device a pod gets depends only on the ledger and on the node, never on the policy. A scheduling
snapshot and a cluster state that bind the same pods in the same order therefore agree.
"""

from collections.abc import Callable, Iterable
from copy import copy
from dataclasses import replace
from typing import NamedTuple

from k8slab.domain.claims.devices import allocate
from k8slab.domain.claims.index import ClaimIndex, DeviceMatcher
from k8slab.domain.claims.inventory import ClaimInventory, VolumeId
from k8slab.domain.claims.objects import Allocation, DeviceClaim, VolumeClaim
from k8slab.domain.claims.subjects import ClaimingPod, NodeFacts
from k8slab.domain.claims.volumes import binds_with_pod, plan_volumes, provision
from k8slab.domain.cluster.pod_spec import InlineDisk

# Returns a private copy of a cluster's ledger. The caller supplies the evaluator of device selectors.
LedgerSource = Callable[[DeviceMatcher], "ClaimLedger"]


class Mounts(NamedTuple):
    """What a pod uses on its node: volume claims by key, CSI volumes and inline disks."""

    node: str
    claims: tuple[str, ...]
    volumes: frozenset[VolumeId]
    disks: tuple[InlineDisk, ...]


class ClaimLedger(ClaimInventory):
    """The inventory, with the pods that use it.

    mounts       : by node, the mounts of its pods
    claim_users  : the number of pods that use each volume claim
    attached     : by node, the volumes that have a VolumeAttachment
    volume_bound : by node, an upper bound on the number of its mounted and attached volumes
    """

    def __init__(self, index: ClaimIndex) -> None:
        super().__init__(index)
        self.mounts: dict[str, tuple[Mounts, ...]] = {}
        self.claim_users: dict[str, int] = {}
        self.attached: dict[str, frozenset[VolumeId]] = {}
        self._pods: dict[str, Mounts] = {}
        # By claim: the CSIStorageCapacity from which its volume was provisioned.
        self._capacity_of: dict[str, str] = {}
        # By allocated device: its key in `used_devices`.
        self._node_of_device: dict[str, str] = {}
        for item in index.objects.attachments.values():
            volume = self.volumes.get(item.volume)
            if volume is not None and volume.driver:
                self.attached[item.node] = self.attached.get(item.node, frozenset()) | {(item.driver, volume.handle)}
        self.volume_bound = {node: len(volumes) for node, volumes in self.attached.items()}
        for claim in self.device_claims.values():
            if claim.allocation is not None:
                self._take_devices(claim.allocation, "")

    def copy(self) -> ClaimLedger:
        """Return an independent ledger with the same content."""
        other = copy(self)
        vars(other).update({name: value.copy() for name, value in vars(self).items() if name != "index"})
        return other

    def attach_count(self, node: str, driver: str, new: frozenset[VolumeId]) -> int:
        """Return how many volumes of a driver a node has with these added; 0 if its pods already use all of them."""
        mounted = frozenset().union(*(mounts.volumes for mounts in self.mounts.get(node, ())))
        added = sum(volume[0] == driver for volume in new - mounted)
        # As in kube-scheduler, a leftover attachment of one of the new volumes counts in addition to that volume.
        present = mounted | self.attached.get(node, frozenset())
        return added and added + sum(volume[0] == driver for volume in present)

    # -- binding ---------------------------------------------------------------------------

    def bind(self, pod: ClaimingPod, node: NodeFacts, *, observed: bool = False) -> None:
        """Give a pod its volumes and devices on a node. Claims that the node cannot satisfy stay unbound.

        observed : the pod was on the node when the objects were listed, so its existing volume claims stay as listed
        """
        if pod.key in self._pods:
            self.release(pod)
        self._bind_volumes(pod, node, observed)
        self._bind_devices(pod, node)
        self._pods[pod.key] = mounts = self._new_mounts(pod, node.name)
        self._count(mounts, 1)

    def _bind_volumes(self, pod: ClaimingPod, node: NodeFacts, observed: bool) -> None:
        unbound = {
            key: claim
            for key, claim, _ in self.pod_volumes(pod)
            if claim is not None and binds_with_pod(self, claim) and (claim.is_new or not observed)
        }
        if not unbound:
            return
        plan = plan_volumes(self, list(unbound.items()), node)
        for key, name in plan.existing.items():
            self.volumes[name] = replace(self.volumes[name], available=False, reserved_for=key)
            self._complete_binding(key, unbound[key], name)
        for key, capacity in plan.new.items():
            # The slash in a claim's key keeps it apart from the names of existing volumes.
            self.volumes[key] = provision(self, key, unbound[key].request, node)
            self._complete_binding(key, unbound[key], key)
            self._capacity_of[key] = capacity
            self.provisioned[capacity] = self.provisioned.get(capacity, 0) + unbound[key].request.size

    def _complete_binding(self, key: str, claim: VolumeClaim, volume: str) -> None:
        self.volume_claims[key] = replace(claim, volume=volume, bound=True, selected_node="")

    def _bind_devices(self, pod: ClaimingPod, node: NodeFacts) -> None:
        claims = {key: claim for key, claim in self.pod_devices(pod) if claim is not None}
        pending = [key for key, claim in claims.items() if claim.allocation is None]
        allocations = allocate(self, [claims[key].spec for key in pending], node) if pending else None
        for key, allocation in zip(pending, allocations or (), strict=False):
            claims[key] = replace(claims[key], allocation=allocation)
            self._take_devices(allocation, node.name)
        for key, claim in claims.items():
            if claim.allocation is not None and pod.name not in claim.consumers:
                self.device_claims[key] = replace(claim, consumers=(*claim.consumers, pod.name))

    def _take_devices(self, allocation: Allocation, node: str) -> None:
        for share in allocation.shares:
            self.shares[share.device] = (*self.shares.get(share.device, ()), share)
        for device in (*allocation.devices, *(share.device for share in allocation.shares)):
            # Only the pools of nodes that joined later are unknown.
            owner = self._node_of_device[device] = self.index.node_of_pool.get(device.rpartition("/")[0], node)
            self.used_devices[owner] = self.used_devices.get(owner, frozenset()) | {device}

    def _free_devices(self, allocation: Allocation) -> None:
        for share in allocation.shares:
            others = list(self.shares.pop(share.device))
            others.remove(share)
            if others:
                self.shares[share.device] = tuple(others)
        for device in (*allocation.devices, *(share.device for share in allocation.shares)):
            self.used_devices[self._node_of_device[device]] -= frozenset() if device in self.shares else {device}

    # -- leaving ---------------------------------------------------------------------------

    def release(self, pod: ClaimingPod) -> None:
        """Remove a pod. Its attach slots, devices and ephemeral volumes are freed; its other volumes stay bound."""
        mounts = self._pods.pop(pod.key, None)
        if mounts is None:
            return
        self._count(mounts, -1)
        if mounts.node in self.attached:
            self.attached[mounts.node] -= mounts.volumes
        for key, claim, ephemeral in self.pod_volumes(pod):
            if ephemeral and claim is not None and claim.owner == pod.name:
                self._delete_volume_claim(key)
        for key, device_claim in self.pod_devices(pod):
            if device_claim is not None and pod.name in device_claim.consumers:
                self._remove_consumer(key, device_claim, pod.name)

    def displace(self, pods: Iterable[ClaimingPod]) -> None:
        """Release pods whose node is being drained in a trial."""
        for pod in pods:
            self.release(pod)
            self.displaced.add(pod.key)

    def _delete_volume_claim(self, key: str) -> None:
        self.volume_claims.pop(key, None)
        if key in self._capacity_of:
            self.provisioned[self._capacity_of.pop(key)] -= self.volumes.pop(key).size

    def _remove_consumer(self, key: str, claim: DeviceClaim, pod_name: str) -> None:
        consumers = tuple(name for name in claim.consumers if name != pod_name)
        if consumers:
            self.device_claims[key] = replace(claim, consumers=consumers)
            return
        if claim.allocation is not None:
            self._free_devices(claim.allocation)
        if key in self.index.objects.device_claims:
            self.device_claims[key] = replace(claim, consumers=(), allocation=None)
        else:
            del self.device_claims[key]

    # -- mounts ----------------------------------------------------------------------------

    def count_mounts(self, pod: ClaimingPod, node: str, sign: int) -> None:
        """Add or remove only a pod's mounts, reversibly, as preemption dry runs and nominated pods do."""
        mounts = self._pods.get(pod.key)
        self._count(mounts if mounts is not None and mounts.node == node else self._new_mounts(pod, node), sign)

    def volume_ids(self, pod: ClaimingPod) -> frozenset[VolumeId]:
        """Return the CSI volumes that a pod needs attached."""
        volumes = (self.volume_id(key, claim) for key, claim, _ in self.pod_volumes(pod) if claim is not None)
        return frozenset(volume for volume in volumes if volume is not None)

    def _new_mounts(self, pod: ClaimingPod, node: str) -> Mounts:
        keys = tuple(pod.claim_key(use.claim) for use in pod.claims.volumes if not use.ephemeral)
        return Mounts(node, keys, self.volume_ids(pod), pod.claims.disks)

    def _count(self, mounts: Mounts, sign: int) -> None:
        on_node = list(self.mounts.get(mounts.node, ()))
        if sign > 0:
            on_node.append(mounts)
        elif mounts in on_node:
            on_node.remove(mounts)
        else:
            return
        self.mounts[mounts.node] = tuple(on_node)
        self.volume_bound[mounts.node] = self.volume_bound.get(mounts.node, 0) + sign * len(mounts.volumes)
        for key in mounts.claims:
            self.claim_users[key] = self.claim_users.get(key, 0) + sign
