"""The renumbering of pod rows when a cluster state drops its deleted pods."""

from collections.abc import Iterable, Mapping

import numpy as np

from k8slab.domain.arrays import Ints


class RowMap(dict[int, int]):
    """Old row -> new row, for the rows that are kept. Their order is preserved.

    >>> rows = RowMap([2, 5])
    >>> rows.renumber([5, 3, 2]).tolist(), rows.rekey({3: "deleted", 5: "kept"})
    ([1, 0], {1: 'kept'})
    """

    def __init__(self, kept: Iterable[int]) -> None:
        super().__init__((old, new) for new, old in enumerate(kept))

    def renumber(self, rows: Iterable[int]) -> Ints:
        """Return the new numbers of the given rows, omitting the dropped ones."""
        return np.array([self[row] for row in rows if row in self], dtype=np.int64)

    def rekey[V](self, by_row: Mapping[int, V]) -> dict[int, V]:
        """Return the mapping keyed by new row numbers, omitting the dropped rows."""
        return {self[row]: value for row, value in by_row.items() if row in self}
