"""The claims of one scheduling snapshot: a private ledger, and its rules evaluated over many nodes."""

from collections.abc import Hashable, Iterable, Sequence
from functools import cached_property
from typing import Final

import numpy as np

from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.claims.devices import allocate, preference
from k8slab.domain.claims.index import ClaimIndex
from k8slab.domain.claims.ledger import ClaimLedger
from k8slab.domain.claims.objects import VolumeClaim
from k8slab.domain.claims.subjects import ClaimingPod, NodeFacts, claiming_pods
from k8slab.domain.claims.volumes import VolumePlan, plan_volumes, still_holds
from k8slab.domain.cluster.columns import NodeColumns, PodColumns
from k8slab.domain.cluster.pod_spec import DeviceClaimSpec
from k8slab.policies.claims.cel import selects_device

_UNLIMITED: Final = 2**63 - 1


def claim_ledger(nodes: NodeColumns) -> ClaimLedger:
    """Return a private ledger of the claims of these nodes' cluster."""
    if nodes.claims is not None:
        return nodes.claims(selects_device)
    ledger = ClaimLedger(ClaimIndex(nodes.objects.claims, selects_device))
    if nodes.bound is not None:
        placed = nodes.bound()
        for row, pod in claiming_pods(placed.pods).items():
            ledger.bind(pod, NodeFacts.of(nodes, int(placed.node_rows[row])), observed=True)
    return ledger


class SnapshotClaims:
    """Follows the pods that a snapshot adds and removes.

    incoming : bool[P]  the pods to schedule that have claims
    """

    def __init__(self, nodes: NodeColumns, incoming: Mask) -> None:
        self.incoming = incoming
        self._nodes = nodes
        self._plans: dict[Hashable, dict[int, VolumePlan]] = {}
        self._limits: dict[str, Ints] = {}
        # By claims: the shared and the local devices that were in use when a node was evaluated, and the result.
        self._allocatable: dict[tuple[DeviceClaimSpec, ...], dict[int, tuple[object, object, bool]]] = {}

    @cached_property
    def ledger(self) -> ClaimLedger:
        """The ledger, which is copied on first use."""
        return claim_ledger(self._nodes)

    def move(self, pods: PodColumns, row: int, node_row: int, sign: int, *, permanent: bool = True) -> None:
        """Add a pod to a node (sign 1) or remove it (sign -1). A temporary move changes only the node's mounts."""
        pod = ClaimingPod.of(pods, row)
        if pod is None:
            return
        if not permanent:
            self.ledger.count_mounts(pod, self._nodes.names[node_row], sign)
        elif sign > 0:
            self.ledger.bind(pod, self._node(node_row))
        else:
            self.ledger.release(pod)
            self._plans.clear()  # the pod may have freed storage

    # -- rules over many nodes. `rows` is int64[n], and so is the shape of each result -------------

    def binding_failures(self, claims: Sequence[tuple[str, VolumeClaim]], rows: Ints) -> dict[str, Mask]:
        """Return, by reason, the nodes on which unbound volume claims cannot be bound."""
        index = self.ledger.index
        keys = {key for _, claim in claims for key in index.binding_keys(claim.request.storage_class or "")}
        selected = [self._nodes.names.row(claim.selected_node) for _, claim in claims if claim.selected_node]
        distinct, inverse = np.unique(self._representatives(keys, selected)[rows], return_inverse=True)
        # A claim's name matters only if a volume is reserved for it, so replicas share their plans.
        known = self._plans.setdefault(
            tuple((claim.request, claim.selected_node, key in index.reserved and key) for key, claim in claims), {}
        )
        for row in distinct.tolist():
            if row not in known or not still_holds(self.ledger, known[row]):
                known[row] = plan_volumes(self.ledger, claims, self._node(row))
        failures = np.array([known[row].failure for row in distinct.tolist()])
        return {reason: (failures == reason)[inverse] for reason in sorted(set(failures.tolist()) - {""})}

    def over_attach_limit(self, pod: ClaimingPod, rows: Ints) -> Mask:
        """Return the nodes on which a pod's volumes exceed the limit of a CSI driver."""
        ledger, over = self.ledger, np.zeros(len(rows), dtype=np.bool_)
        volumes = ledger.volume_ids(pod)
        if not (volumes and ledger.index.objects.node_drivers):
            return over
        # Counting distinct volumes is slow, so an upper bound rules out most nodes first.
        at_most = len(volumes) + np.array([ledger.volume_bound.get(self._names[row], 0) for row in rows.tolist()])
        for driver in {driver for driver, _ in volumes}:
            limits = self._attach_limits(driver)[rows]
            for place in np.flatnonzero(limits < at_most).tolist():
                over[place] |= ledger.attach_count(self._names[rows[place]], driver, volumes) > limits[place]
        return over

    def free_attachments(self, rows: Ints) -> Ints:
        """Return a lower bound on the number of further volumes that each node can attach, whatever their driver."""
        limits = [self._attach_limits(driver)[rows] for driver in self.ledger.index.attach_limits]
        used = np.array([self.ledger.volume_bound.get(self._names[row], 0) for row in rows.tolist()], dtype=np.int64)
        return np.asarray(np.minimum.reduce([np.full(len(rows), _UNLIMITED), *limits]) - used)

    def can_allocate(self, specs: tuple[DeviceClaimSpec, ...], rows: Ints) -> Mask:
        """Return the nodes that have free devices for all of these claims."""
        ledger, known = self.ledger, self._allocatable.setdefault(specs, {})
        distinct, inverse = np.unique(self._device_samples[rows], return_inverse=True)
        shared, results = ledger.used_devices.get(""), []
        for row in distinct.tolist():
            local, entry = ledger.used_devices.get(self._names[row]), known.get(row)
            if entry is None or entry[0] is not shared or entry[1] is not local:
                entry = known[row] = shared, local, allocate(ledger, specs, self._node(row)) is not None
            results.append(entry[2])
        return np.array(results, dtype=np.bool_)[inverse]

    def preferences(self, specs: tuple[DeviceClaimSpec, ...], rows: Ints) -> Ints:
        """Return how early in their lists of alternatives each node can satisfy these claims. Higher is earlier."""
        distinct, inverse = np.unique(self._device_samples[rows], return_inverse=True)
        sums = [preference(self.ledger, specs, self._node(row)) for row in distinct.tolist()]
        return np.array(sums, dtype=np.int64)[inverse]

    # -- node tables -------------------------------------------------------------------------

    def _node(self, row: int) -> NodeFacts:
        return NodeFacts.of(self._nodes, row)

    @cached_property
    def _names(self) -> list[str]:
        return list(self._nodes.names)

    @cached_property
    def _samples(self) -> list[str]:
        """For each node, the node whose drivers and devices it has."""
        index = self.ledger.index
        listed = index.objects.instance_types
        return [name if name in listed else index.like(self._node(row)) for row, name in enumerate(self._names)]

    @cached_property
    def _device_samples(self) -> Ints:
        """int64[N]: for each node, a node that can use the same devices."""
        index = self.ledger.index
        with_devices = [row for row, sample in enumerate(self._samples) if index.has_devices(sample)]
        return self._representatives(index.device_keys, with_devices)

    def _representatives(self, keys: Iterable[str], apart: Sequence[int]) -> Ints:
        """Return int64[N]: the first node with the same values of these labels. Nodes in `apart` stand alone."""
        count = len(self._nodes)
        group = np.where(np.isin(np.arange(count), apart), np.arange(count) + 1, 0)
        for key in keys:
            if (column := self._nodes.labels.get(key)) is not None:
                group = np.unique(group * (len(column.values) + 1) + column.codes + 1, return_inverse=True)[1]
        _, first, inverse = np.unique(group, return_index=True, return_inverse=True)
        return np.asarray(first[inverse])

    def _attach_limits(self, driver: str) -> Ints:
        """Return int64[N]: how many volumes of a driver each node can attach."""
        if driver not in self._limits:
            limits = self.ledger.index.attach_limits.get(driver, {})
            self._limits[driver] = np.array([limits.get(sample, _UNLIMITED) for sample in self._samples])
        return self._limits[driver]
