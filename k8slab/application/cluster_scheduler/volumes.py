"""Bind WaitForFirstConsumer claims as kube-scheduler's VolumeBinding plugin does.

The scheduler reserves an existing volume for a claim, or names the node for which a volume is to be provisioned. The
volume controller and the provisioner do the rest, and the pod is bound once all of its claims are.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

import numpy as np

from k8slab.application.cluster_scheduler.ports import Cache, PodEntry
from k8slab.domain.claims.subjects import NodeFacts, claiming_pods
from k8slab.domain.ports.object_store import Body, ObjectKey
from k8slab.policies.claims.view import claim_ledger

_SELECTED_NODE: Final = "volume.kubernetes.io/selected-node"
_BOUND_BY_CONTROLLER: Final = "pv.kubernetes.io/bound-by-controller"


class VolumeChoice(NamedTuple):
    """An unbound claim, as namespace/name, and the existing volume that it gets; "" if one is provisioned."""

    claim: str
    volume: str


def choose_volumes(cache: Cache, pods: Sequence[PodEntry]) -> dict[ObjectKey, list[VolumeChoice]]:
    """Return the volumes that the filters have found for the unbound claims of pods that were just assumed."""
    state, choices = cache.state, {}
    claiming = claiming_pods(state.pod_columns(np.array([pod.row for pod in pods], dtype=np.int64)))
    if claiming:
        ledger, listed = claim_ledger(state.node_columns()), state.objects.claims
        for index, pod in claiming.items():
            choices[pods[index].stored.key] = [
                VolumeChoice(key, claim.volume if claim.volume in listed.volumes else "")
                for key, claim, _ in ledger.pod_volumes(pod)
                if claim is not None and not listed.volume_claims[key].bound
            ]
    return {key: chosen for key, chosen in choices.items() if chosen}


def volume_patch(cache: Cache, choice: VolumeChoice, node: str) -> tuple[ObjectKey, Body] | None:
    """Return the object and the patch that start a claim's binding, or None if it has been started."""
    namespace, _, name = choice.claim.partition("/")
    key = ObjectKey("PersistentVolumeClaim", namespace, name)
    metadata = cache.get(key).body["metadata"]
    if not choice.volume:
        is_started = (metadata.get("annotations") or {}).get(_SELECTED_NODE)
        return None if is_started else (key, {"metadata": {"annotations": {_SELECTED_NODE: node}}})
    key = ObjectKey("PersistentVolume", "", choice.volume)
    earlier = cache.get(key).body["spec"].get("claimRef") or {}
    if earlier.get("uid"):
        return None
    reference = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "namespace": namespace, "name": name}
    patch: dict[str, Body] = {"spec": {"claimRef": {**reference, "uid": metadata["uid"]}}}
    # The volume controller undoes only bindings with this annotation, and so never a user's own reservation.
    return key, patch if earlier else {**patch, "metadata": {"annotations": {_BOUND_BY_CONTROLLER: "yes"}}}


def binding_status(cache: Cache, choice: VolumeChoice, pod: PodEntry) -> bool | str:
    """Return whether a claim is bound to a volume that the pod's node can reach, or why it never will be."""
    objects, name = cache.state.objects.claims, choice.claim.partition("/")[2]
    claim = objects.volume_claims.get(choice.claim)
    if claim is None or claim.terminating:
        return f'persistentvolumeclaim "{name}" was deleted'
    if (volume := objects.volumes.get(claim.volume)) is not None:
        node = NodeFacts.of(cache.state.node_columns(), int(cache.state.pod_node[pod.row]))
        if not node.matches(volume.node_affinity):
            return f'pv "{claim.volume}" node affinity doesn\'t match node "{pod.node}"'
        return claim.bound
    if claim.volume:
        return False  # The watch of volumes is behind.
    if choice.volume:
        volume = objects.volumes.get(choice.volume)
        is_reserved = volume is not None and volume.reserved_for == choice.claim
        return False if is_reserved else f'ClaimRef got reset for pv "{choice.volume}"'
    # A provisioner that fails removes the annotation, so that the scheduler chooses again.
    # Another node's name shows that someone else has chosen since.
    return False if claim.selected_node == pod.node else f'provisioning failed for PVC "{name}"'
