"""Filters that keep GPU placements physically possible. `policies.feasibility` adds them to every policy."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np

from k8slab.domain.arrays import Mask
from k8slab.domain.cluster.columns import Codes, Codes32, NodeColumns, PodColumns
from k8slab.domain.cluster.devices import MODEL_LABELS, SPEC_LABEL, device_requests, has_device_resources
from k8slab.policies.gpu_allocation import GpuAllocation
from k8slab.policies.plugins.base import Decision, Rejection
from k8slab.policies.snapshot import SchedulingSnapshot

WRONG_MODEL: Final = "node(s) didn't have a GPU of a model that the pod accepts"
NO_DEVICES: Final = "Insufficient free GPU devices"


@dataclass(frozen=True)
class GpuModelFit:
    """Rejects nodes whose GPU model is not among those in the pod's `gpu-spec` label."""

    name = "GpuModelFit"

    def skips(self, decision: Decision) -> bool:
        """Return whether the pod accepts every model."""
        return not _models(decision.pods, decision.pod)

    def refuse(self, decision: Decision) -> Sequence[Rejection]:
        """Return the nodes with other models. Preemption cannot help there."""
        return [Rejection(WRONG_MODEL, ~has_accepted_model(decision.nodes, decision.pods, decision.pod), final=True)]


@dataclass(frozen=True)
class GpuDeviceFit:
    """Rejects nodes where no single GPU can hold the pod's share, or too few GPUs are idle."""

    name = "GpuDeviceFit"
    # A snapshot needs no selector classes for this filter.
    __k8slab_selects_pods__ = False

    def idle(self, snapshot: SchedulingSnapshot) -> bool:
        """Return whether no resource counts GPUs."""
        return not has_device_resources(snapshot.nodes.schema.names)

    def label_keys(self, snapshot: SchedulingSnapshot) -> set[str]:
        """Return no keys: this filter selects no pods by label."""
        return set()

    def prepare(self, snapshot: SchedulingSnapshot) -> None:
        """Make the snapshot track its nodes' devices."""
        snapshot.devices = GpuAllocation(snapshot)

    def skips(self, decision: Decision) -> bool:
        """Return whether the pod requests no GPU."""
        devices = decision.snapshot.devices
        return devices is None or not devices.requests_gpu(decision.pod)

    def refuse(self, decision: Decision) -> Sequence[Rejection]:
        """Return the nodes without free devices for the pod."""
        return [Rejection(NO_DEVICES, ~decision.snapshot.devices.fits(decision.pod, decision.rows))]


def has_accepted_model(nodes: NodeColumns, pods: PodColumns, pod: int) -> Mask:
    """Return which nodes, bool[N], have a GPU model that a pod accepts."""
    models = _models(pods, pod)
    if not models:
        return np.ones(len(nodes), dtype=np.bool_)
    accepted = np.zeros(len(nodes), dtype=np.bool_)
    # Reversed, so that the first label that a node has decides.
    for label in reversed(MODEL_LABELS):
        if (column := nodes.labels.get(label)) is not None:
            # By label value. The final False is for code -1, a node without the label.
            is_nonempty = np.array([*map(bool, column.values), False])
            is_accepted = np.array([value in models for value in column.values])
            has_label = is_nonempty[column.codes]
            accepted[has_label] = is_accepted[column.codes[has_label]]
    return accepted


def model_of_nodes(nodes: NodeColumns) -> Codes[str]:
    """Return each node's GPU model, from the first model label that it has. Some values may be unused."""
    numbers: dict[str, int] = {}
    codes = np.full(len(nodes), -1, dtype=np.int32)
    # Reversed, so that the first label that a node has decides.
    for label in reversed(MODEL_LABELS):
        if (column := nodes.labels.get(label)) is not None:
            by_code = [numbers.setdefault(value, len(numbers)) if value else -1 for value in column.values]
            # Translate this label's codes to the shared numbers. The final -1 is for a node without the label.
            own = np.array([*by_code, -1], dtype=np.int32)[column.codes]
            codes = np.where(own < 0, codes, own)
    return Codes(codes, tuple(numbers))


def model_codes(pods: PodColumns) -> Codes32:
    """Return a code, int32[P], for the GPU models that each pod accepts; -1 for pods without the constraint."""
    specs = pods.labels.get(SPEC_LABEL)
    if specs is None:
        return np.full(len(pods), -1, dtype=np.int32)
    return np.where(device_requests(pods.schema.names, pods.requests) > 0, specs.codes, np.int32(-1))


def _models(pods: PodColumns, pod: int) -> set[str]:
    specs = pods.labels.get(SPEC_LABEL)
    if specs is None or not device_requests(pods.schema.names, pods.requests[pod : pod + 1])[0]:
        return set()
    return set((specs[pod] or "").split("|")) - {""}
