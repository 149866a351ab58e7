"""An index of the live nodes, sorted by name, which is the order in which Karpenter tries them.

An update inserts new nodes into the sorted order. Deleted nodes remain in the order until they exceed 20% of the live
nodes, and the order is then rebuilt. Each pod class has a search start: no schedulable node before that position fits
the class. Only a node that has gained free capacity since the last update can lower a search start.
"""

from bisect import bisect

import numpy as np

from k8slab import kernels
from k8slab.application.node_autoscaling.feasibility import FeasibilityCache
from k8slab.application.node_autoscaling.node_provider import NodeProviderPort
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import with_room
from k8slab.domain.cluster.reservations import requested_or_reserved
from k8slab.domain.cluster.state_codes import READY
from k8slab.domain.ports import ClusterStatePort
from k8slab.kernels.node_autoscaling.node_claims_columns import ClaimNodes


class SortedNodeIndex:
    """The live nodes in name order, with their free capacity.

    position : int64[N]  index of each row in the last result of `claim_nodes`; undefined for other rows
    """

    def __init__(self, state: ClusterStatePort, provider: NodeProviderPort, feasibility: FeasibilityCache) -> None:
        self._state = state
        self._provider = provider
        self._feasibility = feasibility
        # The number of the state's node rows that `rows` has seen, and that the sorted order has seen.
        self._listed_count = self._sorted_count = 0
        # The last result of `rows`.
        self._rows: Ints = np.zeros(0, dtype=np.int64)
        # The cache of `sizes`: the array of rows that it last counted, and the number of these nodes in each group.
        self._counted_rows: Ints | None = None
        self._live_sizes: Ints = self._rows
        # The sorted order: `_names` has the names, and `_by_name` the rows. `_start` has each pod class's search start.
        self._names: list[str] = []
        self._by_name = self.position = self._start = self._rows
        # By node row: the free capacity, and whether the node accepted pods, at the last `claim_nodes`. The kernel
        # compares with both to find the nodes that can lower a search start.
        self._free: Ints = np.zeros((0, len(state.schema)), dtype=np.int64)
        self._was_open: Mask = np.zeros(0, dtype=np.bool_)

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
        rows = self.rows()
        # `rows()` returns the same array until a node is added or deleted.
        if rows is not self._counted_rows:
            groups = self._provider.group_of()[rows]
            self._live_sizes = np.bincount(groups[groups >= 0], minlength=len(self._provider.groups))
            self._counted_rows = rows
        return self._live_sizes + self._provider.upcoming()

    # -- incremental updates ----------------------------------------------------------------

    def claim_nodes(self, marked: Mask, upcoming: Ints, available: Ints) -> ClaimNodes:
        """Return the current nodes for a simulation. The result is valid until the next call.

        marked    : bool[N]      the nodes that are marked for deletion
        upcoming  : int64[u]     launch option of each upcoming node
        available : int64[G, R]  free capacity of an empty node of each option
        """
        state = self._state
        feasibility = self._feasibility
        alive = state.node_alive
        updated = list(feasibility.updated_nodes)
        on_node = feasibility.matrix()
        request = feasibility.request
        if len(request) > len(self._start):
            self._start = np.pad(self._start, (0, len(request) - len(self._start)))
        rows = len(alive) + len(upcoming)
        if rows > len(self._free):
            self._free = with_room(self._free, rows)
            self._was_open = with_room(self._was_open, rows)
        if updated:
            self._was_open[updated] = False  # An updated node may suit more classes now.
        # Sort at the first call, and when the deleted nodes in the order exceed 20% of the live nodes.
        if not self._names or 1.2 * np.count_nonzero(alive) < len(self._names):
            self._sort_all(self.rows())
        if self._sorted_count < len(alive):
            self._insert_nodes(range(self._sorted_count, len(alive)))
        row, is_open = kernels.node_claims_inputs.list_nodes(
            self._by_name,
            alive,
            state.node_state,
            READY,
            marked,
            state.allocatable,
            requested_or_reserved(state),
            upcoming,
            available,
            request,
            self._was_open,
            self._free,
            self._start,
        )
        # `row` lists this many existing nodes, and then the upcoming nodes.
        ready = len(self._by_name)
        return ClaimNodes(row, ready, upcoming, is_open, self._free, on_node, feasibility.on_template, self._start)

    def _sort_all(self, live: Ints) -> None:
        names = [self._state.node_name(row) for row in live.tolist()]
        order = sorted(range(len(names)), key=names.__getitem__)
        self._by_name = live[order]
        self._names = [names[position] for position in order]
        self._sorted_count = self._state.node_count
        self._start[:] = 0
        self._update_positions()

    def _insert_nodes(self, new: range) -> None:
        """Insert new nodes one by one, because sorting thousands of names takes longer than a simulation."""
        for row in new:
            if not self._state.node_alive[row]:
                continue
            name = self._state.node_name(row)
            position = bisect(self._names, name)
            self._names.insert(position, name)
            self._by_name = np.concatenate([self._by_name[:position], [row], self._by_name[position:]])
            # The search starts at or after the new node move with the nodes that they point to.
            self._start += self._start >= position
        self._sorted_count += len(new)
        self._update_positions()

    def _update_positions(self) -> None:
        if len(self.position) < self._state.node_count:
            self.position = np.zeros(2 * self._state.node_count, dtype=np.int64)
        self.position[self._by_name] = np.arange(len(self._by_name))
