"""A pods-by-node index, for autoscalers that query a few of thousands of nodes at each scan.

Each node's pods form a doubly linked list in binding order. A journal event updates it in constant time, and a query
costs time proportional to the pods that it returns.
"""

from functools import cached_property
from typing import Final

import numpy as np

from k8slab import kernels
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import with_room
from k8slab.domain.cluster.state_codes import BOUND_EVENT
from k8slab.domain.ports import EVENT_TYPES, ClusterStatePort, Record
lazy from k8slab.kernels.node_autoscaling.cluster_snapshot import PodsByNodeIndex

# By event type: whether the event takes a pod off its node.
_FREES: Final = np.isin(EVENT_TYPES, ("UNBOUND", "FINISHED", "POD_REMOVED"))
_MOVING_EVENTS: Final = frozenset((BOUND_EVENT, *np.flatnonzero(_FREES).tolist()))


class PodsByNode:
    """Each node's pods in binding order. Starts from the current state and follows `apply_events`."""

    def __init__(self, state: ClusterStatePort) -> None:
        self._state = state
        bound = np.flatnonzero(state.pod_node >= 0)
        # Applied with the first events, so that no kernel is compiled before the run starts.
        self._initial_events = [
            (np.full(len(bound), BOUND_EVENT, dtype=np.int8), bound, state.pod_node[bound].astype(np.int64))
        ]
        # Stands in for `free` if the caller tracks no free capacity. It has no resource columns.
        self._no_free: Ints = np.empty((0, 0), dtype=np.int64)

    @cached_property
    def lists(self) -> PodsByNodeIndex:
        """The linked lists, as the kernels take them."""
        return kernels.cluster_snapshot.PodsByNodeIndex(*np.zeros((5, 0), dtype=np.int64))

    def apply_events(self, record: Record, free: Ints | None = None) -> None:
        """Apply the next journal events. If given, `free`, int64[>= N, R], is updated in place too."""
        nodes = self._state.node_count
        request = self._state.pod_request
        if nodes > len(self.lists.first) or len(request) > len(self.lists.node):
            self._grow(nodes, pod_count=len(request))
        free = self._no_free if free is None else free
        apply = kernels.cluster_snapshot.apply_pod_events
        if self._initial_events:
            apply(*self._initial_events.pop(), BOUND_EVENT, _FREES, request, self.lists, free)
        # Each event type is one byte.
        if not _MOVING_EVENTS.isdisjoint(record.event_type.tobytes()):
            apply(record.event_type, record.pod, record.node, BOUND_EVENT, _FREES, request, self.lists, free)

    def _grow(self, node_count: int, pod_count: int) -> None:
        """Resize the lists for new nodes and pods. -1 stands for no entry."""
        # The first two arrays of the index are by node, and the other three by pod.
        lengths = (node_count, node_count, pod_count, pod_count, pod_count)
        grown = [with_room(column, length, -1) for column, length in zip(self.lists, lengths, strict=True)]
        self.lists = kernels.cluster_snapshot.PodsByNodeIndex(*grown)
        self._no_free = np.empty((len(self.lists.first), 0), dtype=np.int64)

    def pods_on(self, nodes: Ints) -> tuple[Ints, Ints]:
        """Return the pods on these nodes, grouped by node, and each pod's index into `nodes`. Both are int64[n]."""
        offsets = np.empty(len(nodes) + 1, dtype=np.int64)
        rows = kernels.cluster_snapshot.pods_on(nodes, self.lists, offsets)
        return rows, np.arange(len(nodes)).repeat(offsets[1:] - offsets[:-1])
