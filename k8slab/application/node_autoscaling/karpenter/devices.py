"""GPU devices in Karpenter's scheduling simulation.

A node claim keeps several instance types open, and they differ in their GPUs. Each claim therefore
packs its pods onto the devices of every instance type that it may still become.
"""

from collections.abc import Sequence

import numpy as np

from k8slab.domain.arrays import Mask
from k8slab.domain.cluster.columns import NodeColumns, PodColumns
from k8slab.domain.node_autoscaling.node_template import NodeTemplate, with_templates
from k8slab.policies.filtering import FilterResult
from k8slab.policies.plugins import Decision, Filter
from k8slab.policies.snapshot import SchedulingSnapshot


class SimulatedDevices:
    """Applies GPU filters to existing nodes, launching nodes and node claims. Without filters, every pod fits."""

    def __init__(
        self,
        filters: Sequence[Filter],
        nodes: NodeColumns,
        launching: Sequence[NodeTemplate],
        instance_types: NodeColumns,
        pods: PodColumns,
    ) -> None:
        self._filters = filters
        self._instance_types = instance_types
        self._pods = pods
        self._all_nodes = np.ones(len(nodes) + len(launching), dtype=np.bool_)
        self._nodes = SchedulingSnapshot(with_templates(nodes, launching), pods, filters) if filters else None
        self._claims: dict[int, SchedulingSnapshot] = {}

    def fit_nodes(self, pod: int) -> Mask:
        """Return which existing and launching nodes have devices for a pod."""
        return self._all_nodes if self._nodes is None else self._feasible(self._nodes, pod)

    def add_to_node(self, pod: int, node_row: int) -> None:
        """Allocate devices of an existing or launching node to a pod."""
        if self._nodes is not None:
            self._nodes.assume(pod, node_row)

    def fit_claim(self, pod: int, claim: int, options: Mask) -> Mask:
        """Return the instance types among `options` that have devices for a pod next to the claim's other pods."""
        return options & self._feasible(self._claim(claim), pod) if self._filters and options.any() else options

    def add_to_claim(self, pod: int, claim: int, options: Mask) -> None:
        """Allocate devices to a pod on each of the claim's instance types."""
        if not self._filters:
            return
        for option in np.flatnonzero(options).tolist():
            self._claim(claim).assume(pod, option)

    def _claim(self, claim: int) -> SchedulingSnapshot:
        if claim not in self._claims:
            self._claims[claim] = SchedulingSnapshot(self._instance_types, self._pods, self._filters)
        return self._claims[claim]

    def _feasible(self, snapshot: SchedulingSnapshot, pod: int) -> Mask:
        return FilterResult.compute(self._filters, Decision.on(snapshot, pod)).feasible
