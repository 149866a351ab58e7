"""The last step of a node deletion."""

from collections.abc import Callable

from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.ports import ClusterStatePort


def remove_node_with_pods(state: ClusterStatePort, node_row: int, node_bound: Callable[[Ints], Mask]) -> None:
    """Remove a node and the pods that remain on it. `node_bound` tells which pod rows are tied to their node."""
    rows = state.pods_on(node_row)
    if len(rows):
        bare = (state.pod_owner[rows] < 0) & ~node_bound(rows)
        # Bare pods become pending again, as they do whenever they lose their node.
        state.unbind(rows[bare])
        state.remove_pods(rows[~bare])
    state.remove_node(node_row)
