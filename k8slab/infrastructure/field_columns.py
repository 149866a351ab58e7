"""Fields of saved entities as arrays, so that a pass over a cluster builds no object for each pod or node."""

from collections.abc import Callable
from typing import Any

import numpy as np
import numpy.typing as npt

from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import with_room


class FieldColumns:
    """Caches some fields by row. A row is read from its entity when it is first needed after a change."""

    def __init__(self, dtype: npt.DTypeLike) -> None:
        self.values: npt.NDArray[Any] = np.zeros(0, dtype=dtype)
        self._is_current = np.zeros(0, dtype=np.bool_)

    def has(self, row: int) -> bool:
        """Return whether `values` is current for a row."""
        return row < len(self._is_current) and bool(self._is_current[row])

    def invalidate(self, row: int) -> None:
        """Take note that a row's entity has changed."""
        if row < len(self._is_current):
            self._is_current[row] = False

    def read(self, rows: Ints, fields_of: Callable[[Ints], list[Any]]) -> npt.NDArray[Any]:
        """Return the values of ascending rows. `fields_of` supplies those that are not current."""
        if len(rows):
            self.values = with_room(self.values, rows[-1] + 1)
            self._is_current = with_room(self._is_current, rows[-1] + 1)
        stale = rows[~self._is_current[rows]]
        if len(stale):
            self.values[stale] = fields_of(stale)
            self._is_current[stale] = True
        return self.values.take(rows)
