"""Validation of amounts, codes, priorities and names, which runs before a mutation changes anything."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import numpy as np
import numpy.typing as npt

from k8slab.domain.arrays import Ints
from k8slab.domain.columns import Codes, Names
from k8slab.domain.resources import LARGEST_AMOUNT
from k8slab.errors import InputError, StateConflict
from k8slab.state.tables import NameTable


def as_amounts(given: npt.ArrayLike, shape: tuple[int, ...], what: str) -> Ints:
    """Return an int64 array. Raises InputError unless all values are integers from 0 to `LARGEST_AMOUNT`."""
    found = np.asarray(given)
    assert found.shape == shape, f"{what} have shape {found.shape}, not {shape}"
    if found.size and found.dtype.kind not in "iu":
        raise InputError(f"{what}: got {found.dtype}; expected integers")
    low, high = int(found.min(initial=0)), int(found.max(initial=0))
    if low < 0:
        raise InputError(f"{what}: {low:,} is negative")
    if high > LARGEST_AMOUNT:
        raise InputError(f"{what}: {high:,} exceeds the maximum of {LARGEST_AMOUNT:,}")
    return found.astype(np.int64, copy=False)


def as_codes(given: npt.ArrayLike, count: int, codes: int, what: str) -> npt.NDArray[np.int8]:
    """Broadcast codes to int8[count], and assert that they are in 0..codes - 1."""
    if isinstance(given, int) and 0 <= given < codes:
        return np.full(count, given, dtype=np.int8)
    found = np.broadcast_to(np.asarray(given), (count,))
    assert ((found >= 0) & (found < codes)).all(), f"{what} are not all in 0..{codes - 1}"
    return found.astype(np.int8)


def as_priorities(given: npt.ArrayLike, count: int) -> npt.NDArray[np.int32]:
    """Broadcast priorities to int32[count]. Raises InputError if one is out of range."""
    if isinstance(given, int) and -(2**31) <= given < 2**31:
        return np.full(count, given, dtype=np.int32)
    found = np.broadcast_to(np.asarray(given), (count,))
    for wrong in found[(found < -(2**31)) | (found >= 2**31)][:1].tolist():
        raise InputError(f"priority {wrong:,} is out of range; expected an int32, as in Kubernetes")
    return found.astype(np.int32)


def same_length(count: int, columns: Mapping[str, Codes[Any] | None]) -> None:
    """Assert that every column that is not None has `count` rows."""
    for name, column in columns.items():
        assert column is None or len(column) == count, f"{name} has {len(column or ())} rows; expected {count}"


def refuse_clashes(kind: str, names: Names, table: NameTable, alive: npt.NDArray[np.bool_]) -> None:
    """Raise InputError for a repeated name, or StateConflict for the name of an existing row."""
    repeated = names.repeated()
    if repeated is not None:
        raise InputError(f"cannot add {kind} {repeated!r} twice")
    for name, row in table.clashes(names):
        if alive[row]:
            raise StateConflict(f"cannot add {kind} {name!r}: row {row:,} has that name")
