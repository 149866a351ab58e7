"""Placement on a subset of the nodes, such as one topology domain."""

from dataclasses import replace

from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import NodeColumns, PodColumns
from k8slab.policies.engine.dispatch import place
from k8slab.policies.incremental.placer import Placer
from k8slab.policies.results import Decisions


class RestrictedPlacer(Placer):
    """A placer that decides as if only some of the nodes existed."""

    _mask: Mask

    def place_within(self, pod_rows: Ints, nodes: Mask) -> Ints:
        """Like `place`, on the nodes of a mask, bool[N]."""
        self._mask = nodes
        return self.place(pod_rows)

    def _place_on_state(self, nodes: NodeColumns, pods: PodColumns) -> Decisions:
        start = self._search_start
        decisions = self._scan_cache().place(nodes, pods, start, stored=True, within=self._mask)
        return decisions or place(
            self._policy, self._masked(nodes), pods, self._seed, self._ties, None, None, None, start
        )

    def _place_after_assumed(self, nodes: NodeColumns, rows: Ints) -> Decisions:
        return super()._place_after_assumed(self._masked(nodes), rows)

    def _masked(self, nodes: NodeColumns) -> NodeColumns:
        return replace(nodes, alive=nodes.alive & self._mask)
