"""The parts of a state that only user plugins read: custom arrays, and the measurements of a simulation."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Protocol

import numpy as np
import numpy.typing as npt

from k8slab.domain.arrays import Floats, Ints
from k8slab.state.tables import Column


class Measurements(Protocol):
    """What a simulation knows about its pods beyond their requests."""

    def duration_ns(self, pod_rows: Ints) -> Ints:
        """Return int64[n]: how long the pods will run once started; NEVER for indefinitely."""

    def usage_offset(self) -> Ints:
        """Return int64[R, N]: each node's current usage minus its requests."""


class PodArrays:
    """Custom float64 columns by name. A pod without a value has NaN."""

    def __init__(self) -> None:
        self._columns: dict[str, Column] = {}

    def set(self, rows: Ints, arrays: Mapping[str, npt.NDArray[Any]]) -> None:
        """Write the values of some pods."""
        for name, values in arrays.items():
            _grown(self._columns.setdefault(name, Column(np.float64, fill=np.nan)), rows)[rows] = values

    def get(self, rows: Ints) -> dict[str, Floats]:
        """Return the values of some pods."""
        return {name: _grown(column, rows)[rows] for name, column in self._columns.items()}

    def keep(self, rows: Ints) -> None:
        """Drop all but these rows."""
        for column in self._columns.values():
            _grown(column, rows)
            column.keep(rows)


def _grown(column: Column, rows: Ints) -> Floats:
    """Extend a column to include these rows, and return its values."""
    column.extend(max(int(rows.max(initial=-1)) + 1 - len(column.view), 0))
    return column.view


def padded(arrays: Mapping[str, npt.NDArray[Any]], count: int) -> dict[str, npt.NDArray[Any]]:
    """Return the arrays, extended with NaN to `count` values if they are shorter."""
    return {
        name: values if len(values) == count else np.concatenate([values, np.full(count - len(values), np.nan)])
        for name, values in arrays.items()
    }
