"""Validation of amounts, codes, priorities and names, which runs before a mutation changes anything."""

from collections.abc import Mapping
from typing import Any, Final

import numpy as np
import numpy.typing as npt

from k8slab.domain.array_inputs import as_numbers, checked_codes
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import Codes, Names
from k8slab.domain.cluster.resources import LARGEST_AMOUNT
from k8slab.errors import InputError, StateConflict
from k8slab.state.tables import NameTable

# Python finds the range of this many values faster than NumPy.
_FEW_AMOUNTS: Final = 16


def as_amounts(values: npt.ArrayLike, shape: tuple[int, ...], description: str) -> Ints:
    """Return an int64 array. Raises InputError unless all values are integers from 0 to `LARGEST_AMOUNT`."""
    array = as_numbers(values, description, shape)
    if array.size and array.dtype.kind not in "iu":
        raise InputError(f"{description}: got {array.dtype}; expected integers")
    if 0 < array.size <= _FEW_AMOUNTS:
        amounts = array.ravel().tolist()
        low, high = min(amounts), max(amounts)
    else:
        low, high = int(array.min(initial=0)), int(array.max(initial=0))
    if low < 0:
        raise InputError(f"{description}: {low:,} is negative")
    if high > LARGEST_AMOUNT:
        raise InputError(f"{description}: {high:,} exceeds the maximum of {LARGEST_AMOUNT:,}")
    return array.astype(np.int64, copy=False)


def as_codes(values: npt.ArrayLike, count: int, codes: int, description: str) -> npt.NDArray[np.int8]:
    """Broadcast codes to int8[count]. Raises InputError unless they are in 0..codes - 1."""
    if isinstance(values, int) and 0 <= values < codes:
        return np.full(count, values, dtype=np.int8)
    return _per_row(as_numbers(values, description, None, 0, codes - 1), count, description).astype(np.int8)


def as_priorities(values: npt.ArrayLike, count: int) -> npt.NDArray[np.int32]:
    """Broadcast priorities to int32[count]. Raises InputError if one is out of range."""
    if isinstance(values, int) and -(2**31) <= values < 2**31:
        return np.full(count, values, dtype=np.int32)
    array = _per_row(as_numbers(values, "priority", None), count, "priority")
    invalid = array[(array < -(2**31)) | (array >= 2**31)]
    if len(invalid):
        raise InputError(f"priority {invalid.item(0):,} is out of range; expected an int32, as in Kubernetes")
    return array.astype(np.int32)


def _per_row(array: npt.NDArray[Any], count: int, name: str) -> npt.NDArray[Any]:
    """Return one value for each row. A single value serves all rows."""
    return array.repeat(count) if array.size == 1 else as_numbers(array, name, (count,))


def check_columns(count: int, columns: Mapping[str, Codes[Any] | None]) -> None:
    """Raise InputError unless every column that is not None has `count` valid codes."""
    for name, column in columns.items():
        if column is not None:
            checked_codes(column, name, count)


def check_unique_names(kind: str, names: Names, table: NameTable, alive: npt.NDArray[np.bool_]) -> None:
    """Raise InputError for a repeated name, or StateConflict for the name of an existing row."""
    repeated = names.repeated()
    if repeated is not None:
        raise InputError(f"cannot add {kind} {repeated!r} twice")
    for name, row in table.clashes(names):
        if alive[row]:
            raise StateConflict(f"cannot add {kind} {name!r}: row {row:,} has that name")
