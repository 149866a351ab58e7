"""An index of the live nodes, sorted by name, which is the order in which Karpenter tries them.

An update reads only the nodes that changed, and inserts new nodes into the sorted order. Deleted nodes remain in the
order until they exceed 20% of the live nodes, and it is then rebuilt. For each pod class, no schedulable node before
its search start fits the class.
"""

from __future__ import annotations

from bisect import bisect

import numpy as np

from k8slab import kernels
from k8slab.application.node_autoscaling.feasibility import FeasibilityCache
from k8slab.application.node_autoscaling.node_provider import NodeProviderPort
from k8slab.domain.arrays import Ints
from k8slab.domain.ports import ClusterStatePort


class SortedNodeIndex:
    """The live nodes in name order, with their free capacity.

    feasibility_version : the state version that the feasibility cache has applied
    by_name  : int64[M]     node rows in name order, including some deleted nodes
    position : int64[N]     index of each row in `by_name`; undefined for rows that are not in it
    free     : int64[F, R]  free capacity by row, followed by spare rows
    start    : int64[C]     search start of each pod class, as an index into `by_name`
    """

    def __init__(self, state: ClusterStatePort, provider: NodeProviderPort, feasibility: FeasibilityCache) -> None:
        self._state = state
        self._provider = provider
        self._feasibility = feasibility
        self.feasibility_version = self._version = state.version
        self._listed_count = self._sorted_count = 0
        self._sync_key = (-1, -1, 0)
        self._rows: Ints = np.zeros(0, dtype=np.int64)
        self._counted_rows: Ints | None = None
        self._live_sizes: Ints = self._rows
        self._names: list[str] = []
        self.by_name = self.position = self.start = self._rows
        self.free: Ints = np.zeros((0, len(state.schema)), dtype=np.int64)

    def rows(self) -> Ints:
        """Return the rows of the live nodes, in ascending order."""
        new = np.arange(self._listed_count, self._state.node_count)
        self._listed_count += len(new)
        rows = np.concatenate([self._rows, new]) if len(new) else self._rows
        alive = self._state.node_alive[rows]
        self._rows = rows if alive.all() else rows[alive]
        return self._rows

    def max_group_size(self) -> int:
        """Return an upper bound on the size of any group, including upcoming nodes."""
        return self._state.node_count + sum(self._provider.upcoming().tolist())

    def sizes(self) -> Ints:
        """Return the size of each of the provider's groups, int64[G], including upcoming nodes."""
        if (rows := self.rows()) is not self._counted_rows:
            groups = self._provider.group_of()[rows]
            self._live_sizes = np.bincount(groups[groups >= 0], minlength=len(self._provider.groups))
            self._counted_rows = rows
        return self._live_sizes + self._provider.upcoming()

    # -- incremental updates ----------------------------------------------------------------

    def sync(self, spare: int) -> None:
        """Apply state changes, and make sure that `free` has `spare` rows after those of the nodes."""
        state, request = self._state, self._feasibility.request
        key = (state.version, self.feasibility_version, len(request))
        if key == self._sync_key and state.node_count + spare <= len(self.free):
            return
        self._sync_key = key
        if len(request) > len(self.start):
            self.start = np.pad(self.start, (0, len(request) - len(self.start)))
        record = state.record(self._version)
        # Events that the feasibility cache has not applied yet are read again after it has.
        self._version = self.feasibility_version
        if state.node_count + spare > len(self.free):
            self.free = np.zeros((2 * (state.node_count + spare), len(state.schema)), dtype=np.int64)
            live = self.rows()
            self.free[live] = (state.allocatable[:, live] - state.requested[:, live]).T
        if not self._names or 1.2 * np.count_nonzero(state.node_alive) < len(self._names):
            self._sort_all(self.rows())
        if self._sorted_count < state.node_count:
            self._insert_nodes(np.arange(self._sorted_count, state.node_count))
        kernels.node_claims_inputs.read_changed_nodes(
            record.pod,
            record.node,
            state.pod_node,
            state.node_alive,
            state.allocatable,
            state.requested,
            self.position,
            request,
            self.free,
            self.start,
        )

    def _sort_all(self, live: Ints) -> None:
        names = [self._state.node_name(row) for row in live.tolist()]
        order = sorted(range(len(names)), key=names.__getitem__)
        self.by_name, self._names = live[order], [names[position] for position in order]
        self._sorted_count = self._state.node_count
        self.start[:] = 0
        self._update_positions()

    def _insert_nodes(self, new: Ints) -> None:
        """Insert new nodes one by one, because sorting thousands of names takes longer than a simulation."""
        for row in new[self._state.node_alive[new]].tolist():
            name = self._state.node_name(row)
            position = bisect(self._names, name)
            self._names.insert(position, name)
            self.by_name = np.concatenate([self.by_name[:position], [row], self.by_name[position:]])
            self.start[self.start >= position] += 1
        self._sorted_count += len(new)
        self._update_positions()

    def _update_positions(self) -> None:
        if len(self.position) < self._state.node_count:
            self.position = np.zeros(2 * self._state.node_count, dtype=np.int64)
        self.position[self.by_name] = np.arange(len(self.by_name))
