"""kube-scheduler's five filters for volumes and resource claims, with its messages and status codes."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np

from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.claims.index import TOPOLOGY_LABELS
from k8slab.domain.claims.ledger import ClaimLedger
from k8slab.domain.claims.objects import Volume, VolumeClaim
from k8slab.domain.claims.subjects import ClaimingPod
from k8slab.domain.claims.volumes import binds_with_pod
from k8slab.domain.cluster.columns import NodeColumns
from k8slab.domain.cluster.pod_spec import Requirement
from k8slab.domain.cluster.selectors import node_terms_mask, selector_mask
from k8slab.policies.claims.view import SnapshotClaims
from k8slab.policies.plugins.base import Decision, Narrowing, Rejection, RejectionKind
from k8slab.policies.snapshot import SchedulingSnapshot

_ONCE_POD_IN_USE: Final = (
    "node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already in-use by another pod"
)
# The most pods that can share one ResourceClaim.
_MAX_CONSUMERS: Final = 256


@dataclass(frozen=True)
class _Input:
    """A pod with claims, and the nodes to evaluate for it.

    pod   : the pod
    view  : the claims as the snapshot sees them
    nodes : the nodes to evaluate
    rows  : the rows of these nodes in the snapshot
    """

    pod: ClaimingPod
    view: SnapshotClaims
    nodes: NodeColumns
    rows: Ints

    @classmethod
    def of(cls, decision: Decision) -> _Input:
        pod = ClaimingPod.of(decision.pods, decision.pod)
        view = decision.snapshot.claims
        assert pod is not None, "the filter skips pods without claims"
        assert view is not None, "a snapshot follows claims if any of its pods has one"
        return cls(pod, view, decision.nodes, decision.at(np.arange(len(decision.snapshot.nodes))))

    @property
    def ledger(self) -> ClaimLedger:
        return self.view.ledger

    def every_node(self) -> Mask:
        return np.ones(len(self.rows), dtype=np.bool_)


class ClaimFilter:
    """The common part of the five filters. A pod without claims skips them."""

    name: str

    def idle(self, snapshot: SchedulingSnapshot) -> bool:
        """Return whether no pod to schedule has claims."""
        return snapshot.claims is None

    def skips(self, decision: Decision) -> bool:
        """Return whether the pod has nothing for this filter to check."""
        claims = decision.spec.claims
        return claims is None or not (claims.volumes or claims.disks)

    def heeds_others(self, decision: Decision) -> bool:
        """Return whether the result for this pod depends on other pods."""
        return not self.skips(decision)

    def narrow(self, decision: Decision) -> Narrowing | None:
        """Reject a pod with a claim that no node can use."""
        if self.skips(decision):
            return None
        given = _Input.of(decision)
        if reason := next(self._missing_volumes(given), ""):
            return Narrowing((), reason, RejectionKind.MISSING_VOLUME)
        reason = next(self._unusable(given), "")
        return Narrowing((), reason) if reason else None

    def refuse(self, decision: Decision) -> Sequence[Rejection]:
        """Reject the nodes on which the pod cannot use its claims."""
        return list(self._rejections(_Input.of(decision)))

    def _missing_volumes(self, given: _Input) -> Iterator[str]:
        """Yield a message for each volume or claim that does not exist."""
        return iter(())

    def _unusable(self, given: _Input) -> Iterator[str]:
        """Yield each other reason for which no node can run the pod."""
        return iter(())

    def _rejections(self, given: _Input) -> Iterator[Rejection]:
        """Yield the reasons that apply to some nodes, with these nodes."""
        raise NotImplementedError


@dataclass(frozen=True)
class VolumeRestrictions(ClaimFilter):
    """Rejects a pod whose ReadWriteOncePod claim is in use, and nodes on which its inline disks conflict."""

    name: str = "VolumeRestrictions"

    def _missing_volumes(self, given: _Input) -> Iterator[str]:
        for key, claim, _ in given.ledger.pod_volumes(given.pod):
            if claim is None:
                yield f'persistentvolumeclaim "{_bare(key)}" not found'

    def _rejections(self, given: _Input) -> Iterator[Rejection]:
        ledger = given.ledger
        conflicts = ~given.every_node()
        if disks := given.pod.claims.disks:
            for row, name in enumerate(given.nodes.names):
                mounted = (other for mounts in ledger.mounts.get(name, ()) for other in mounts.disks)
                conflicts[row] = any(disk.conflicts(other) for other in mounted for disk in disks)
            yield Rejection("node(s) had no available disk", conflicts)
        for key, claim, _ in ledger.pod_volumes(given.pod):
            if claim is not None and "ReadWriteOncePod" in claim.request.access_modes and ledger.claim_users.get(key):
                yield Rejection(_ONCE_POD_IN_USE, ~conflicts)
                return


@dataclass(frozen=True)
class NodeVolumeLimits(ClaimFilter):
    """Rejects nodes on which a CSI driver cannot attach the pod's volumes."""

    name: str = "NodeVolumeLimits"

    def _rejections(self, given: _Input) -> Iterator[Rejection]:
        yield Rejection("node(s) exceed max volume count", given.view.over_attach_limit(given.pod, given.rows))


@dataclass(frozen=True)
class VolumeBinding(ClaimFilter):
    """Rejects nodes that cannot reach the pod's bound volumes, or cannot get volumes for its unbound claims."""

    name: str = "VolumeBinding"

    def _unusable(self, given: _Input) -> Iterator[str]:
        volumes = given.ledger.pod_volumes(given.pod)
        for key, claim, ephemeral in volumes:
            if claim is None:
                continue
            if claim.lost:
                yield f'persistentvolumeclaim "{_bare(key)}" bound to non-existent persistentvolume "{claim.volume}"'
            elif claim.terminating:
                yield f'persistentvolumeclaim "{_bare(key)}" is being deleted'
            elif ephemeral and claim.owner != given.pod.name:
                yield f"PVC {key} was not created for pod {given.pod.key} (pod is not owner)"
        if any(claim and not (claim.bound or binds_with_pod(given.ledger, claim)) for _, claim, _ in volumes):
            yield "pod has unbound immediate PersistentVolumeClaims"

    def _rejections(self, given: _Input) -> Iterator[Rejection]:
        ledger = given.ledger
        nodes = given.nodes
        reachable = given.every_node()
        # A node keeps the reason of the first volume that rejects it: a missing volume, or the volume's node affinity.
        absent = ~given.every_node()
        unbound: dict[str, VolumeClaim] = {}
        for key, claim, _ in ledger.pod_volumes(given.pod):
            if claim is None:
                continue
            if not claim.bound:
                unbound[key] = claim
            elif (volume := ledger.volumes.get(claim.volume)) is None:
                absent |= reachable  # The volume is missing for all nodes that no earlier volume has rejected.
            else:
                matches_affinity = node_terms_mask(volume.node_affinity, nodes.labels, nodes.names)
                reachable &= matches_affinity | absent
        yield Rejection("node(s) didn't match PersistentVolume's node affinity", ~reachable, final=True)
        if unbound:
            for reason, rejected in given.view.binding_failures(list(unbound.items()), given.rows).items():
                yield Rejection(reason, rejected, final=True)
        yield Rejection("node(s) unavailable due to one or more pvc(s) bound to non-existent pv(s)", absent, final=True)


@dataclass(frozen=True)
class VolumeZone(ClaimFilter):
    """Rejects nodes whose zone or region differs from the labels of the pod's bound volumes."""

    name: str = "VolumeZone"

    def _missing_volumes(self, given: _Input) -> Iterator[str]:
        for name in self._volume_names(given):
            if name not in given.ledger.volumes:
                yield f'persistentvolume "{name}" not found'

    def _rejections(self, given: _Input) -> Iterator[Rejection]:
        volumes = (given.ledger.volumes.get(name) for name in self._volume_names(given))
        rules = [rule for volume in volumes if volume is not None for rule in _zone_rules(volume)]
        if not rules:
            return

        def matching(key: str, operator: str, values: tuple[str, ...] = ()) -> Mask:
            return selector_mask((Requirement(key, operator, values),), given.nodes.labels, len(given.rows))

        allowed = given.every_node()
        for key, values in rules:
            # A node without a deprecated zone or region label can match by the label that replaced it.
            by_successor = matching(key, "DoesNotExist") & matching(TOPOLOGY_LABELS[key], "In", values)
            allowed &= matching(key, "In", values) | by_successor
        # A node without any zone or region label accepts every volume.
        labeled = np.logical_or.reduce([matching(key, "Exists") for key in TOPOLOGY_LABELS])
        yield Rejection("node(s) had no available volume zone", labeled & ~allowed, final=True)

    @staticmethod
    def _volume_names(given: _Input) -> list[str]:
        """Return the volumes to check. As in kube-scheduler, ephemeral volumes are not checked."""
        volumes = given.ledger.pod_volumes(given.pod)
        return [claim.volume for _, claim, ephemeral in volumes if claim and claim.volume and not ephemeral]


@dataclass(frozen=True)
class DynamicResources(ClaimFilter):
    """Rejects nodes that cannot use the pod's allocated resource claims, or lack devices for its unallocated claims."""

    name: str = "DynamicResources"

    def skips(self, decision: Decision) -> bool:
        """Return whether the pod has no resource claim."""
        return decision.spec.claims is None or not decision.spec.claims.devices

    def _unusable(self, given: _Input) -> Iterator[str]:
        claims = given.ledger.pod_devices(given.pod)
        for key, claim in claims:
            if claim is None:
                yield f'resourceclaim.resource.k8s.io "{_bare(key)}" not found'
            elif claim.terminating:
                yield f'resourceclaim "{_bare(key)}" is being deleted'
        for claim in (claim for _, claim in claims if claim is not None):
            if len(claim.consumers) >= _MAX_CONSUMERS and given.pod.name not in claim.consumers:
                yield "resourceclaim in use"
            if claim.allocation is not None:
                continue
            for request in claim.spec.alternatives:
                if request.device_class not in given.ledger.index.objects.device_classes:
                    yield f"request {request.name}: device class {request.device_class} does not exist"

    def _rejections(self, given: _Input) -> Iterator[Rejection]:
        claims = [claim for _, claim in given.ledger.pod_devices(given.pod) if claim is not None]
        pending = tuple(claim.spec for claim in claims if claim.allocation is None)
        allocatable = given.view.can_allocate(pending, given.rows) if pending else given.every_node()
        yield Rejection("cannot allocate all claims", ~allocatable, final=True)
        reachable = given.every_node()
        for claim in claims:
            if claim.allocation is not None:
                reachable &= node_terms_mask(claim.allocation.nodes, given.nodes.labels, given.nodes.names)
        yield Rejection("resourceclaim not available on the node", allocatable & ~reachable, final=True)


VOLUME_FILTERS: Final = (VolumeRestrictions, NodeVolumeLimits, VolumeBinding, VolumeZone)
CLAIM_FILTERS: Final = (*VOLUME_FILTERS, DynamicResources)


def _bare(key: str) -> str:
    """Return the name of a claim without the namespace in its key."""
    return key.partition("/")[2].replace("/", "-")


def _zone_rules(volume: Volume) -> Iterator[tuple[str, tuple[str, ...]]]:
    """Yield a volume's zone and region labels with their values. A label with an empty value is ignored."""
    for key, text in volume.labels:
        # A volume in several zones joins their names with "__".
        values = tuple(value.strip() for value in text.split("__"))
        if key in TOPOLOGY_LABELS and all(values):
            yield key, values
