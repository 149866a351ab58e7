"""Placement on a subset of the nodes, such as one topology domain."""

from __future__ import annotations

from dataclasses import replace

from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.columns import NodeColumns, PodColumns
from k8slab.policies.engine.dispatch import place
from k8slab.policies.incremental.placer import Placer
from k8slab.policies.results import Decisions


class RestrictedPlacer(Placer):
    """A placer that evaluates each batch on a snapshot in which only some nodes can be chosen."""

    _mask: Mask

    def place_within(self, pod_rows: Ints, nodes: Mask) -> Ints:
        """Like `place`, on the nodes of a mask, bool[N]."""
        self._mask = nodes
        return self.place(pod_rows)

    def _nodes(self) -> NodeColumns:
        nodes = super()._nodes()
        return replace(nodes, alive=nodes.alive & self._mask)

    def _place_on_state(self, nodes: NodeColumns, pods: PodColumns) -> Decisions:
        # The resident scan follows the state, and would ignore the mask.
        return place(self._policy, nodes, pods, self._seed, self._ties, None, None, None, self._search_start)
