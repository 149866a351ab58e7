"""`Instance`: validated items and a bin, in the forms that the kernels read."""

import math
from dataclasses import dataclass
from functools import cached_property
from typing import Any, Final

import numpy as np
import numpy.typing as npt

from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.cluster.columns import to_read
from k8slab.errors import InputError
from k8slab.kernels.bin_packing.words import to_words
from k8slab.kernels.groups import group_rows

MAX_AMOUNT: Final = 2**62 - 1


def checked_arrays(sizes: npt.ArrayLike, capacity: npt.ArrayLike) -> tuple[Ints, Ints]:
    """Return new arrays int64[items, dims] and int64[dims]. Raises InputError unless every item fits an empty bin."""
    items, room = _integers(sizes, "sizes"), np.atleast_1d(_integers(capacity, "capacity"))
    if items.ndim == 1 and room.ndim == 1 and (len(room) == 1 or not len(items)):
        items = items.reshape(len(items), len(room))
    if room.ndim != 1 or not len(room) or items.shape[1:] != room.shape:
        raise InputError(
            f"sizes has shape {items.shape} and capacity has shape {room.shape}; expected [items, dims] and [dims]"
        )
    if (items > room).any():
        item, dim = np.argwhere(items > room)[0].tolist()
        raise InputError(
            f"item {item:,} fits no bin: its size in dimension {dim} is {items[item, dim]:,}, but the capacity is "
            f"{room[dim]:,}. Remove the item or raise the capacity."
        )
    return items, room


def _integers(values: npt.ArrayLike, name: str) -> Ints:
    try:
        array = np.asarray(values)
    except ValueError:
        raise InputError(f"the rows of {name} differ in length; expected one value for each dimension") from None
    if array.dtype.kind not in "iuf":
        raise InputError(f"{name} has dtype {array.dtype}; expected integers below 2**62")
    is_valid = (array >= 0) & (array < 2.0**62 if array.dtype.kind == "f" else array.astype(np.uint64) <= MAX_AMOUNT)
    if array.dtype.kind == "f":
        is_valid &= array == np.floor(array)
    if not is_valid.all():
        at = np.unravel_index(np.argmin(is_valid), array.shape)
        where = f"{name}[{', '.join(map(str, at))}]" if at else name
        remedy = " Scale fractions to a smaller unit." if 0 < array[at] < 2**53 else ""
        raise InputError(f"{where} is {array[at]}; expected a whole number from 0 to 2**62 - 1.{remedy}")
    return array.astype(np.int64, order="C")


def distinct_rows(rows: Ints) -> tuple[Ints, Ints]:
    """Return the distinct rows in order of first appearance, and the index of each row among them."""
    group, first = np.empty(len(rows), dtype=np.int32), np.empty(len(rows), dtype=np.int64)
    count = group_rows(to_read(rows), group, first)
    return rows[first[:count]], group.astype(np.int64)


@dataclass(frozen=True, eq=False)
class Instance:
    """Items grouped into C classes of equal size, in each dimension's largest common unit.

    sizes    : int64[C, dims]
    capacity : int64[dims], positive
    classes  : int64[items]  the class of each item
    """

    sizes: Ints
    capacity: Ints
    classes: Ints

    @classmethod
    def of(cls, sizes: Ints, capacity: Ints) -> Instance:
        """Group the result of `checked_arrays`."""
        distinct, classes = distinct_rows(sizes)
        capacity = np.maximum(capacity, 1)  # no item uses a dimension without capacity
        unit = np.gcd(np.gcd.reduce(distinct, axis=0, initial=0), capacity)
        return cls(distinct // unit, capacity // unit, classes)

    def __len__(self) -> int:
        return len(self.classes)

    @cached_property
    def counts(self) -> Ints:
        """int64[C]: the number of items in each class."""
        return np.bincount(self.classes, minlength=len(self.sizes))

    @cached_property
    def words(self) -> tuple[Ints, Ints, Ints]:
        """The packed sizes, empty bin and guards; see `kernels.bin_packing.words`."""
        return to_words(self.sizes, self.capacity)

    @cached_property
    def shares(self) -> Floats:
        """float64[C, dims]: the sizes as fractions of the capacity."""
        return self.sizes / self.capacity

    def scaled(self, power: int) -> tuple[npt.NDArray[Any], int]:
        """Return the exact sizes on a scale on which all dimensions have the same capacity, and that capacity.

        The dtype is int64 if that can hold a sum of the sizes raised to `power`, and otherwise object.
        """
        common = math.lcm(*self.capacity.tolist())
        dtype = np.int64 if common**power * len(self.capacity) < 2**63 else object
        factors = np.array([common // amount for amount in self.capacity.tolist()], dtype=dtype)
        return self.sizes.astype(dtype) * factors, common
