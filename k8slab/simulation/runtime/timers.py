"""When something is due for which row: many timers, that come and go in batches."""

from __future__ import annotations

from typing import Final

import numpy as np

from k8slab import kernels
from k8slab.domain.arrays import Ints
from k8slab.domain.columns import NEVER
from k8slab.state.tables import Column

_LEAST: Final = 64


class Timers:
    """A timer a row, the earliest first and of one instant the lowest row: a compiled heap."""

    def __init__(self) -> None:
        self._heap: Ints = np.empty((2, _LEAST), dtype=np.int64)
        self._taken = np.empty_like(self._heap)
        self._due = Column(np.int64, fill=NEVER)
        self._size = 0

    @property
    def next_ns(self) -> int | None:
        """None is due before; one that was cancelled or replaced stays in the heap until its time."""
        return self._heap.item(0) if self._size else None

    def extend(self, count: int) -> None:
        """So many more rows, without a timer."""
        self._due.extend(count)

    def put(self, at_ns: Ints, rows: Ints) -> None:
        """These are due then, and no longer when they were; int64[n] both. NEVER is no timer."""
        room, wanted = self._heap.shape[1], self._size + len(rows)
        if wanted > room:
            self._heap = np.concatenate([self._heap, np.empty((2, max(room, wanted - room)), dtype=np.int64)], axis=1)
            self._taken = np.empty_like(self._heap)
        self._size = kernels.timers.put(self._heap, self._size, self._due.view, at_ns, rows)

    def cancel(self, rows: Ints) -> None:
        """These are due never."""
        self._due.view[rows] = NEVER

    def take_before(self, before_ns: int) -> tuple[Ints, Ints]:
        """int64[n] twice: when and who, in order, of all that are due before an instant; they are gone."""
        self._size, count = kernels.timers.take_before(self._heap, self._size, self._due.view, before_ns, self._taken)
        return self._taken[0, :count].copy(), self._taken[1, :count].copy()
