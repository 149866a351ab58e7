"""Which pods may be bound, and where: of half a million that come few are there at once."""

from __future__ import annotations

from typing import Final

import numpy as np
import numpy.typing as npt

from k8slab.domain.arrays import Ints
from k8slab.state.journal import Journal

# So many pods may be bound, at least, before those that left are forgotten.
_FEW: Final = 512


class BoundRows:
    """Rows among which all bound pods are: by the node they were on at the last sorting, and those bound since."""

    def __init__(self, bound: npt.ArrayLike = ()) -> None:
        """Start with the pods that were bound before the journal's first entry."""
        self._rows = np.zeros(0, dtype=np.int64)
        self._nodes = np.zeros(0, dtype=np.int64)
        self._recent = np.array(bound, dtype=np.int64)
        self._count = len(self._recent)
        self._known = 0
        # By node, what was answered since anything happened: who takes one away asks several times.
        self._answered: dict[int, list[int]] = {}

    def read(self, journal: Journal, pod_node: npt.NDArray[np.int32]) -> None:
        """Take in whom the journal says were bound since the last time."""
        if self._known == len(journal):
            return
        self._answered.clear()
        recent = journal.pods_of("BOUND", self._known)
        self._known = len(journal)
        stop = self._count + len(recent)
        if stop > len(self._recent):
            rows = np.concatenate([self.all(), recent])
            # One number for node and row, sorted: np.unique and an argsort take ten times as long.
            keys = np.sort(pod_node[rows].astype(np.int64) << 32 | rows)
            keys = keys[(keys >= 0) & (np.diff(keys, prepend=-1) != 0)]
            self._rows, self._nodes = keys & 0xFFFF_FFFF, keys >> 32
            self._recent, self._count = np.empty(_FEW + len(keys) // 16, dtype=np.int64), 0
            return
        self._recent[self._count : stop] = recent
        self._count = stop

    def all(self) -> Ints:
        """int64[]: all of them, some twice."""
        return np.concatenate([self._rows, self._recent[: self._count]])

    def on(self, node_row: int, pod_node: npt.NDArray[np.int32]) -> Ints:
        """int64[]: those that are on one node, by row."""
        if node_row not in self._answered:
            first, stop = self._nodes.searchsorted((node_row, node_row + 1)).tolist()
            rows = np.concatenate([self._rows[first:stop], self._recent[: self._count]])
            self._answered[node_row] = sorted(set(rows[pod_node[rows] == node_row].tolist()))
        return np.array(self._answered[node_row], dtype=np.int64)
