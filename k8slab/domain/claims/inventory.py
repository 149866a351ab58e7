"""The current volumes, claims and devices of a cluster, and the claims that a pod refers to."""

from collections.abc import Iterator
from dataclasses import replace
from typing import NamedTuple

from k8slab.domain.claims.index import ClaimIndex
from k8slab.domain.claims.objects import DeviceClaim, Share, Volume, VolumeClaim
from k8slab.domain.claims.subjects import ClaimingPod
from k8slab.domain.cluster.pod_spec import POD_NAME, DeviceUse, VolumeUse

# A volume that counts toward an attach limit: its driver and its handle.
VolumeId = tuple[str, str]


class PodVolume(NamedTuple):
    """A volume of a pod with its claim, which is None if it does not exist."""

    key: str
    claim: VolumeClaim | None
    ephemeral: bool


class PodDevices(NamedTuple):
    """A resource claim of a pod. `claim` is None if it does not exist."""

    key: str
    claim: DeviceClaim | None


class MissingObject(NamedTuple):
    """An object that a pod needs and the cluster does not have."""

    kind: str
    name: str

    @property
    def is_for_devices(self) -> bool:
        return self.kind.startswith(("Resource", "Device"))

    def __str__(self) -> str:
        return f"{self.kind} {self.name}".strip()


class ClaimInventory:
    """The objects as they are now. All containers hold immutable values, so shallow copies are independent.

    provisioned  : by CSIStorageCapacity, the bytes that new volumes have taken from it
    used_devices : the allocated devices, by the node to which they are local; "" for those of several nodes. A set
                   is replaced whenever one of its devices gains or loses a share
    shares       : by shared device, its allocated shares
    displaced    : the pods that a drain trial is moving. They never ignore a missing object
    """

    def __init__(self, index: ClaimIndex) -> None:
        objects = index.objects
        self.index = index
        self.volumes: dict[str, Volume] = dict(objects.volumes)
        self.volume_claims: dict[str, VolumeClaim] = dict(objects.volume_claims)
        self.device_claims: dict[str, DeviceClaim] = dict(objects.device_claims)
        self.provisioned: dict[str, int] = {}
        self.used_devices: dict[str, frozenset[str]] = {}
        self.shares: dict[str, tuple[Share, ...]] = {}
        self.displaced: set[str] = set()

    # -- the claims of a pod ---------------------------------------------------------------

    def pod_volumes(self, pod: ClaimingPod) -> list[PodVolume]:
        """Return a pod's volumes, except those about which the input is silent."""
        volumes = (self._pod_volume(pod, use) for use in pod.claims.volumes)
        return [volume for volume in volumes if not self._ignores(pod, self._missing_for_volume(volume))]

    def pod_devices(self, pod: ClaimingPod) -> list[PodDevices]:
        """Return a pod's distinct resource claims, except those about which the input is silent."""
        if self._ignores(pod, MissingObject("DeviceClass", "")):
            return []
        return list(dict.fromkeys(self._pod_devices(pod, use) for use in pod.claims.devices))

    def missing(self, pod: ClaimingPod) -> list[MissingObject]:
        """Return the objects that are needed to place a pod and that the input lacks."""
        found = [self._missing_for_volume(self._pod_volume(pod, use)) for use in pod.claims.volumes]
        for use in pod.claims.devices:
            found += self._missing_for_devices(pod, use)
        return [item for item in dict.fromkeys(found) if item is not None]

    def unbound(self, pod: ClaimingPod) -> list[str]:
        """Return the claims that a scheduler must bind, allocate or reserve before the pod can start."""
        volumes = (self._pod_volume(pod, use) for use in pod.claims.volumes)
        devices = (self._pod_devices(pod, use) for use in pod.claims.devices)
        return [
            *(key for key, claim, _ in volumes if claim is None or not claim.bound),
            *(key for key, claim in devices if claim is None or pod.name not in claim.consumers),
        ]

    def volume_id(self, key: str, claim: VolumeClaim) -> VolumeId | None:
        """Return the CSI volume of a claim, which need not be provisioned yet; None if it has none."""
        volume = self.volumes.get(claim.volume)
        if volume is not None:
            return (volume.driver, volume.handle) if volume.driver else None
        storage_class = self.index.objects.storage_classes.get(claim.request.storage_class or "")
        return (storage_class.provisioner, key) if storage_class and storage_class.provisioner else None

    def _pod_volume(self, pod: ClaimingPod, use: VolumeUse) -> PodVolume:
        key = pod.claim_key(use.claim)
        claim = self.volume_claims.get(key)
        if claim is None and use.template is not None:
            claim = VolumeClaim(use.template, owner=pod.name if use.ephemeral else "", is_new=True)
        if claim is not None and claim.is_new and claim.request.storage_class is None:
            claim = replace(claim, request=replace(claim.request, storage_class=self.index.default_class))
        return PodVolume(key, claim, use.ephemeral)

    def _pod_devices(self, pod: ClaimingPod, use: DeviceUse) -> PodDevices:
        key = pod.claim_key(use.claim)
        claim = self.device_claims.get(key)
        if use.extended and use.spec and not (claim and claim.allocation and claim.owner == pod.name):
            key = pod.claim_key(f"{POD_NAME}/{use.name}")
            return PodDevices(key, self.device_claims.get(key, DeviceClaim(use.spec, owner=pod.name)))
        if not use.template:
            return PodDevices(key, DeviceClaim(use.spec) if claim is None and use.spec else claim)
        if claim is not None and claim.owner in (pod.name, ""):
            return PodDevices(key, claim)
        # The pod has no claim yet, or it has the spec of the pod that it replaces.
        key = pod.claim_key(f"{POD_NAME}/{use.name}")
        spec = self.index.objects.claim_templates.get(pod.claim_key(use.template), claim.spec if claim else use.spec)
        new = None if spec is None else DeviceClaim(spec, owner=pod.name)
        return PodDevices(key, self.device_claims.get(key, new))

    # -- missing objects ---------------------------------------------------------------------

    def _ignores(self, pod: ClaimingPod, missing: MissingObject | None) -> bool:
        if missing is None or pod.claims.strict or pod.key in self.displaced:
            return False
        return self.index.lacks(missing.kind)

    def _missing_for_volume(self, volume: PodVolume) -> MissingObject | None:
        claim = volume.claim
        if claim is None:
            return MissingObject("PersistentVolumeClaim", volume.key)
        if claim.volume:
            is_known = claim.lost or claim.volume in self.volumes
            return None if is_known else MissingObject("PersistentVolume", claim.volume)
        name = claim.request.storage_class or ""
        if name in self.index.objects.storage_classes or name in self.index.volume_keys:
            return None
        return MissingObject("StorageClass", name or "(default)") if name or claim.is_new else None

    def _missing_for_devices(self, pod: ClaimingPod, use: DeviceUse) -> Iterator[MissingObject]:
        key, claim = self._pod_devices(pod, use)
        if claim is None:
            template = MissingObject("ResourceClaimTemplate", pod.claim_key(use.template))
            yield template if use.template else MissingObject("ResourceClaim", key)
            return
        for request in claim.spec.alternatives:
            if request.device_class not in self.index.objects.device_classes:
                yield MissingObject("DeviceClass", request.device_class)
        if claim.spec.requests and not self.index.objects.slices:
            yield MissingObject("ResourceSlice", "")
