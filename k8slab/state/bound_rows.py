"""An index of bound pods by node, which avoids scanning all pod rows.

A run may have half a million pod rows, of which few are bound at any time. The index is an array of (node, pod) pairs
sorted by node, plus an unsorted buffer of the pods bound since the last sort. Together they are a superset of the bound
pods, so lookups filter them against `pod_node`. When the buffer is full, the index is sorted again and drops the pods
that have left. A lookup costs a binary search plus a scan of the buffer.
"""

from typing import Final

import numpy as np
import numpy.typing as npt

from k8slab.domain.arrays import Ints
from k8slab.state.journal import Journal

# The minimum size of the buffer: at least this many bindings happen between two sorts.
_MIN_BUFFER: Final = 512


class BoundRows:
    """A superset of the bound pods: the pods sorted by node at the last rebuild, and the pods bound since."""

    def __init__(self, bound: npt.ArrayLike = ()) -> None:
        """Start with the pods that were bound before the journal's first entry."""
        # The sorted index: pod `_rows[i]` was on node `_nodes[i]` at the last rebuild.
        self._rows = np.zeros(0, dtype=np.int64)
        self._nodes = np.zeros(0, dtype=np.int64)
        # The buffer, of which the first `_count` entries are in use.
        self._recent = np.array(bound, dtype=np.int64)
        self._count = len(self._recent)
        # The number of journal rows that `sync` has read.
        self._known = 0
        # Lookup results by node, until the node gets a pod. Draining and removing a node repeats its lookup many times.
        self._answered: dict[int, list[int]] = {}

    def sync(self, journal: Journal, pod_node: npt.NDArray[np.int32]) -> None:
        """Add the pods that the journal shows as bound since the last call."""
        known = self._known
        self._known = len(journal)
        if known == self._known:
            return
        recent = journal.pods_of("BOUND", known)
        if not len(recent):
            return
        # Drop the cached answers of the nodes that have got a pod.
        if self._answered:
            for node in self._answered.keys() & pod_node[recent].tolist():
                del self._answered[node]
        stop = self._count + len(recent)
        if stop > len(self._recent):
            self._rebuild(np.concatenate([self.all(), recent]), pod_node)
            return
        self._recent[self._count : stop] = recent
        self._count = stop

    def _rebuild(self, rows: Ints, pod_node: npt.NDArray[np.int32]) -> None:
        """Make the bound pods among `rows` the sorted index, and start a new, empty buffer."""
        # Sort one combined key, with the node in the upper 32 bits and the row in the lower. np.unique with an
        # argsort takes ten times as long.
        keys = np.sort(pod_node[rows].astype(np.int64) << 32 | rows)
        is_bound = keys >= 0  # A pod that has left has the node -1, which makes its key negative.
        is_first_copy = np.diff(keys, prepend=-1) != 0
        kept = keys[is_bound & is_first_copy]
        self._rows = kept & 0xFFFF_FFFF
        self._nodes = kept >> 32
        self._recent = np.empty(_MIN_BUFFER + len(kept) // 16, dtype=np.int64)
        self._count = 0

    def all(self) -> Ints:
        """Return all indexed pod rows, possibly with duplicates."""
        return np.concatenate([self._rows, self._recent[: self._count]])

    def on_node(self, node_row: int, pod_node: npt.NDArray[np.int32]) -> Ints:
        """Return the rows of the pods that are bound to a node, ascending."""
        if node_row not in self._answered:
            first, stop = self._nodes.searchsorted((node_row, node_row + 1)).tolist()
            rows = np.concatenate([self._rows[first:stop], self._recent[: self._count]])
            self._answered[node_row] = sorted(set(rows[pod_node[rows] == node_row].tolist()))
        rows = np.array(self._answered[node_row], dtype=np.int64)
        # A cached answer may include pods that have left since.
        return np.asarray(rows[pod_node[rows] == node_row])
