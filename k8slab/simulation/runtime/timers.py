"""Per-row timers that are set and collected in batches."""

from typing import Final

import numpy as np

from k8slab import kernels
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import NEVER
from k8slab.state.tables import Column

_INITIAL_CAPACITY: Final = 64


class Timers:
    """One timer per row, in a compiled min-heap ordered by time and then by row."""

    def __init__(self) -> None:
        self._heap: Ints = np.empty((2, _INITIAL_CAPACITY), dtype=np.int64)
        self._taken = np.empty_like(self._heap)
        self._due = Column(np.int64, fill=NEVER)
        self._size = 0

    @property
    def next_ns(self) -> int | None:
        """A lower bound on the next due time. It is exact after `take_before`, until a timer is changed."""
        return self._heap.item(0) if self._size else None

    def extend(self, count: int) -> None:
        """Add `count` rows without timers."""
        self._due.extend(count)

    def put(self, at_ns: Ints, rows: Ints) -> None:
        """Set or replace the timers of the rows. Both arrays are int64[n], and NEVER clears a timer."""
        capacity, needed = self._heap.shape[1], self._size + len(rows)
        if needed > capacity:
            self._heap = np.concatenate(
                [self._heap, np.empty((2, max(capacity, needed - capacity)), dtype=np.int64)], axis=1
            )
            self._taken = np.empty_like(self._heap)
        self._size = kernels.timers.put(self._heap, self._size, self._due.view, at_ns, rows)

    def due_ns(self, rows: Ints) -> Ints:
        """Return the timers of the rows, int64[n], with NEVER for none."""
        return np.asarray(self._due.view[rows])

    def cancel(self, rows: Ints) -> None:
        """Clear the timers of the rows."""
        self._due.view[rows] = NEVER

    def take_before(self, before_ns: int) -> tuple[Ints, Ints]:
        """Remove the timers due before `before_ns`, and return their times and rows, int64[n], in order."""
        self._size, count = kernels.timers.pop_before(self._heap, self._size, self._due.view, before_ns, self._taken)
        return self._taken[0, :count].copy(), self._taken[1, :count].copy()
