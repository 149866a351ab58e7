"""Checks of the arrays that users pass. Kernels check no index, so an array is checked where it enters the package."""

from typing import Any, Final

import numpy as np
import numpy.typing as npt

from k8slab.domain.cluster.columns import Codes
from k8slab.errors import InputError

# None stands for any length.
Shape = tuple[int | None, ...]
# Python finds the range of this many values faster than NumPy.
_FEW_VALUES: Final = 16


def as_numbers(
    values: Any, name: str, shape: Shape | None, minimum: int | None = None, maximum: int | None = None
) -> npt.NDArray[Any]:
    """Return finite integers or floats of a shape, within inclusive bounds. Raises InputError with `name` otherwise."""
    try:
        array = np.array(values, copy=None, ndmin=1)
        if array.dtype.kind in "OUS":
            floats = array.astype(np.float64)
            array = array.astype(np.int64) if np.isfinite(floats).all() and not (floats % 1).any() else floats
    except (TypeError, ValueError, OverflowError) as error:
        raise InputError(f"{name} is not an array of numbers: {error}") from None
    if array.dtype.kind not in "biuf":
        raise InputError(f"{name} has dtype {array.dtype}; expected numbers")
    if shape is not None and array.shape != shape:
        lengths = zip(shape, array.shape, strict=True)
        if array.ndim != len(shape) or any(wanted not in (None, found) for wanted, found in lengths):
            raise InputError(f"{name} has shape {array.shape}; expected {str(shape).replace('None', 'n')}")
    if array.dtype.kind == "f" and not np.isfinite(array).all():
        raise InputError(f"{name} has a missing or infinite value; expected finite numbers")
    if array.size and (minimum is not None or maximum is not None):
        candidates = array.ravel().tolist() if array.size <= _FEW_VALUES else [array.min().item(), array.max().item()]
        if minimum is not None and min(candidates) < minimum:
            raise InputError(f"{name} has the value {min(candidates):,}; expected {minimum:,} or more")
        if maximum is not None and max(candidates) > maximum:
            raise InputError(f"{name} has the value {max(candidates):,}; expected {maximum:,} or less")
    return array


def as_integers(
    values: Any,
    name: str,
    shape: Shape | None,
    minimum: int | None = None,
    maximum: int | None = None,
    dtype: type[np.signedinteger[Any]] = np.int64,
) -> npt.NDArray[Any]:
    """Like `as_numbers`, but convert to an integer type, in which the values must fit. Fractions are dropped."""
    array = as_numbers(values, name, shape, minimum, maximum)
    if array.dtype == dtype:
        return array
    return as_numbers(array, name, None, np.iinfo(dtype).min, np.iinfo(dtype).max).astype(dtype)


def checked_codes(column: Codes[Any], name: str, count: int) -> npt.NDArray[np.int32]:
    """Return the codes of a column. Raises InputError unless it has `count` rows, each with a value's code or -1."""
    if not isinstance(column, Codes):
        raise InputError(f"{name} has type {type(column).__name__}; expected Codes, as from Codes.of(values)")
    return as_integers(column.codes, name, (count,), -1, len(column.values) - 1, np.int32)


def one_per_row(values: npt.ArrayLike, name: str, count: int, noun: str) -> npt.NDArray[Any]:
    """Return a plugin's values of any type. Raises InputError unless each of `count` nodes or pods has one."""
    array = np.asarray(values)
    if array.shape != (count,):
        raise InputError(f"array {name!r} has shape {array.shape}; expected one value for each of {count:,} {noun}")
    return array
