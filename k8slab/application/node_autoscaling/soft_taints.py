"""The PreferNoSchedule taint with which cluster-autoscaler steers new pods away from unneeded nodes."""

from collections.abc import Collection
from typing import Final

from k8slab.domain.cluster.columns import Taint
from k8slab.domain.ports import ClusterStatePort

# Upstream also stores the time in the taint's value. Without it, all candidates share one taint.
DELETION_CANDIDATE: Final = Taint("DeletionCandidateOfClusterAutoscaler", effect="PreferNoSchedule")


class SoftTainter:
    """Keeps the taint on the unneeded nodes, with at most `limit` node updates per scan. A limit of 0 disables it."""

    def __init__(self, state: ClusterStatePort, limit: int, managed: Collection[int]) -> None:
        self._state = state
        self.limit = limit
        # The nodes of a dump may have the taint already.
        self._tainted = {node for node in managed if limit and self._other_taints(node) != state.node_taints(node)}

    @property
    def any_tainted(self) -> bool:
        """Whether a node may have the taint."""
        return bool(self._tainted)

    def update(self, unneeded: list[int], deleting: Collection[int]) -> None:
        """Remove the taint from needed nodes, then add it to unneeded ones. Nodes being deleted are left alone."""
        if not self.limit or not (unneeded or self._tainted):
            return
        state = self._state
        stale = self._tainted.difference(unneeded, deleting)
        self._tainted -= {node for node in stale if not state.node_alive[node]}
        needed = sorted(stale & self._tainted)[: self.limit]
        for node in needed:
            self._tainted.remove(node)
            state.update_node(node, taints=self._other_taints(node))
        untainted = [node for node in unneeded if node not in self._tainted]
        for node in untainted[: self.limit - len(needed)]:
            self._tainted.add(node)
            state.update_node(node, taints=(*state.node_taints(node), DELETION_CANDIDATE))

    def _other_taints(self, node: int) -> tuple[Taint, ...]:
        return tuple(taint for taint in self._state.node_taints(node) if taint.key != DELETION_CANDIDATE.key)
