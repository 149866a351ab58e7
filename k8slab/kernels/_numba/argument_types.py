"""The types of a kernel's arguments, described without Numba. A description is hashable and can be pickled.

An array is described by an `ArrayType`, a ctypes function by a `CallbackType`, a tuple by a tuple of the same class,
and any other value by its class.
"""

import ctypes
from dataclasses import dataclass
from functools import cache
from typing import Any, Final

import numpy as np


# Each interpreted call describes up to a hundred arrays. Equal types are one object, so hashing by identity is enough.
@dataclass(frozen=True, eq=False)
class ArrayType:
    """What Numba distinguishes about an array. `layout` is "C", "F", or "A" for an array that is not contiguous."""

    dtype: np.dtype[Any]
    ndim: int
    layout: str
    is_writable: bool


@dataclass(frozen=True)
class CallbackType:
    """The result and the arguments of a ctypes function, whose own class cannot be pickled."""

    result: type | None
    arguments: tuple[type, ...]


# The only ArrayType object for each dtype, ndim, layout and writability.
_BY_FIELDS: Final[dict[tuple[Any, ...], ArrayType]] = {}
# The same objects by dtype, ndim and NumPy's bit mask of flags. `describe` reads it, and `_array_type` fills it.
_BY_FLAGS: Final[dict[tuple[Any, ...], ArrayType]] = {}


def describe(values: tuple[Any, ...], outputs: list[np.ndarray]) -> tuple[Any, ...]:
    """Return the description of a tuple, and append its writable arrays to `outputs`."""
    described: list[Any] = []
    for value in values:
        if isinstance(value, np.ndarray):
            kind = _BY_FLAGS.get((value.dtype, value.ndim, value.flags.num)) or _array_type(value)
            described.append(kind)
            if kind.is_writable:
                outputs.append(value)
        elif isinstance(value, tuple):
            described.append(describe(value, outputs))
        else:
            described.append(_other_type(value.__class__))
    return tuple.__new__(type(values), described)


def sample(description: Any) -> Any:
    """Return a small value to which Numba gives the same type as to the described one."""
    if isinstance(description, tuple):
        return tuple.__new__(type(description), map(sample, description))
    if isinstance(description, CallbackType):
        return ctypes.CFUNCTYPE(description.result, *description.arguments)()
    if not isinstance(description, ArrayType):
        return description()
    array = np.zeros((4,) * description.ndim, description.dtype, order="F" if description.layout == "F" else "C")
    if description.layout == "A":
        # A view of every second element is not contiguous.
        array = array[..., ::2]
    array.flags.writeable = description.is_writable
    return array


@cache
def _other_type(kind: Any) -> Any:
    """Describe the class of a value that is neither an array nor a tuple. A ctypes function has `_argtypes_`."""
    is_callback = hasattr(kind, "_argtypes_")
    return CallbackType(kind._restype_, kind._argtypes_) if is_callback else kind


def _array_type(array: np.ndarray) -> ArrayType:
    flags = array.flags
    if flags.c_contiguous:
        layout = "C"
    elif flags.f_contiguous:
        layout = "F"
    else:
        layout = "A"
    fields = array.dtype, array.ndim, layout, flags.writeable
    kind = _BY_FIELDS.setdefault(fields, ArrayType(*fields))
    _BY_FLAGS[array.dtype, array.ndim, flags.num] = kind
    return kind
