"""Helpers shared by Cluster and Workload: read-only arrays, content hashes and HTML tables."""

import hashlib
from collections.abc import Callable, Hashable, Iterable, Mapping
from typing import Any

import numpy as np
import numpy.typing as npt

from k8slab.domain.array_inputs import as_integers, as_numbers, checked_codes, one_per_row
from k8slab.domain.cluster.columns import Codes, Names
from k8slab.domain.cluster.resources import PODS, ResourceSchema
from k8slab.domain.node_autoscaling.disruption_labels import DESCHEDULER_ANNOTATIONS, SCHEDULER_NAME, SCRATCH_STORAGE
from k8slab.domain.notices import warn_of_input
from k8slab.errors import InputError
from k8slab.units import format_amount


def read_only[S: np.generic](array: npt.ArrayLike, dtype: type[S]) -> npt.NDArray[S]:
    """Return a contiguous read-only array of `dtype`, copying only if necessary."""
    out = np.ascontiguousarray(array, dtype=dtype)
    if out.flags.writeable:
        out = out.copy() if out is array or out.base is not None else out
        out.flags.writeable = False
    return out


def freeze[S: np.generic](array: npt.NDArray[S]) -> npt.NDArray[S]:
    """Make a newly created array read-only in place, which avoids the copy in `read_only`."""
    array.flags.writeable = False
    return array


def read_only_codes[T: Hashable](column: Codes[T], name: str, count: int) -> Codes[T]:
    """Return a read-only column. Raises InputError unless it is valid for `count` rows."""
    return Codes(read_only(checked_codes(column, name, count), np.int32), column.values)


def as_table(values: npt.ArrayLike, name: str, shape: tuple[int, int]) -> npt.NDArray[np.int64]:
    """Return integers, and give a flat sequence the shape. A transposed table keeps its own, and is refused later."""
    numbers = as_numbers(values, name, None)
    array = as_integers(numbers, name, None)
    if numbers.dtype.kind == "f" and len(fractions := numbers[numbers != array]):
        warn_of_input(f"Dropped the fractions in {name}, as in {fractions[0]}. CPU is in millicores, memory in bytes")
    is_flat = array.squeeze().ndim < 2 or not array.size
    return array.reshape(shape) if is_flat and array.size == shape[0] * shape[1] else array


def as_nanoseconds(values: Any, name: str) -> npt.NDArray[np.int64]:
    """Return times as integers. Timedeltas and datetimes are converted from their own unit."""
    kind = getattr(getattr(values, "dtype", None), "kind", "")
    if kind in ("m", "M"):
        values = np.asarray(values, dtype=f"{kind}8[ns]").astype(np.int64)
    return as_integers(values, name, None)


def widen(amounts: npt.NDArray[np.int64], schema: ResourceSchema, wider: ResourceSchema) -> npt.NDArray[np.int64]:
    """Expand int64[R, N] amounts to a wider schema, with 0 for the new resources."""
    out = np.zeros((len(wider), amounts.shape[1]), dtype=np.int64)
    out[schema.rows_in(wider)] = amounts
    return freeze(out)


def make_unique(names: Names) -> Names:
    """Make names unique by adding the next unused number to repeats: "pod-3", "pod-3/2", ..."""
    if names.repeated() is None:
        return names
    taken = set(names)
    last = dict.fromkeys(taken, 0)
    distinct = []
    for name in names:
        last[name] += 1
        candidate = name
        while last[name] > 1 and candidate in taken:
            candidate = f"{name}/{last[name]}"
            last[name] += candidate in taken
        taken.add(candidate)
        distinct.append(candidate)
    return Names(distinct)


def request_classes(requests: npt.NDArray[np.int64]) -> tuple[npt.NDArray[np.int64], npt.NDArray[np.int64]]:
    """Group pods by equal requests, with the classes in sorted order.

    Returns each pod's class, int64[P], and one pod of each class, int64[C]. One sort per resource takes 0.2 s for a
    million pods, compared with 2 s for np.unique(axis=0).
    """
    classes = np.zeros(len(requests), dtype=np.int64)
    for column in requests.T:
        values, codes = np.unique(column, return_inverse=True)
        if len(values) > 1:
            classes = np.unique(classes * len(values) + codes, return_inverse=True)[1]
    return classes, np.unique(classes, return_index=True)[1]


def content_hash(parts: Mapping[str, Iterable[bytes]]) -> str:
    """Return the SHA-256 of named parts. Each chunk is length-prefixed, so that boundaries are unambiguous."""
    total = hashlib.sha256()
    for name, chunks in parts.items():
        part = hashlib.sha256()
        for chunk in chunks:
            part.update(len(chunk).to_bytes(8, "little"))
            part.update(chunk)
        total.update(f"{name}={part.hexdigest()}\n".encode())
    return total.hexdigest()


def array_bytes(array: npt.NDArray[Any]) -> Iterable[bytes]:
    """Yield an array's shape and little-endian values for hashing."""
    yield repr(array.shape).encode()
    yield np.ascontiguousarray(array, dtype=array.dtype.newbyteorder("<")).tobytes()


def format_values[T: Hashable](column: Codes[T], text: Callable[[T], str]) -> Codes[str]:
    """Format the values of a column as strings. An empty string becomes a missing value."""
    index: dict[str, int] = {}
    texts = [text(value) for value in column.values]
    number = [index.setdefault(written, len(index)) if written else -1 for written in texts]
    return Codes(freeze(np.array([*number, -1], dtype=np.int32)[column.codes]), tuple(index))


def codes_bytes(column: Codes[str]) -> Iterable[bytes]:
    """Yield a column's values for hashing, independent of how its codes are numbered."""
    first = np.full(len(column.values), len(column), dtype=np.int64)
    rows = np.flatnonzero(column.codes >= 0)[::-1]
    first[column.codes[rows]] = rows  # the last write wins: the row of first appearance
    used = np.argsort(first, kind="stable")[: int((first < len(column)).sum())]
    number = np.full(len(column.values) + 1, -1, dtype=np.int32)
    number[used] = np.arange(len(used), dtype=np.int32)
    yield "\x00".join(column.values[code] for code in used).encode()
    yield from array_bytes(number[column.codes])


def labels_bytes(labels: Mapping[str, Codes[str]]) -> Iterable[bytes]:
    """Yield all labels for hashing, sorted by key. Keys that no row has are skipped."""
    # Stored experiment manifests hold hashes that were computed without these.
    for key in sorted(labels.keys() - {SCHEDULER_NAME, SCRATCH_STORAGE, *DESCHEDULER_ANNOTATIONS}):
        if (labels[key].codes >= 0).any():
            yield key.encode()
            yield from codes_bytes(labels[key])


def totals(schema: ResourceSchema, amounts: npt.NDArray[np.int64]) -> list[tuple[str, str]]:
    """Return (resource, formatted amount) pairs for int64[R] totals."""
    return [(name, format_amount(name, int(total))) for name, total in zip(schema.names, amounts, strict=True)]


def shape_text(schema: ResourceSchema, amounts: Iterable[int]) -> str:
    """Format the nonzero amounts of a node or pod, as in "16 cores, 64 GiB"."""
    parts = [
        format_amount(name, int(value)) + ("" if name in ("cpu", "memory") else f" {name}")
        for name, value in zip(schema.names, amounts, strict=True)
        if value and name != PODS
    ]
    return ", ".join(parts) or "nothing"


def user_arrays(arrays: Mapping[str, npt.ArrayLike], count: int, noun: str) -> dict[str, npt.NDArray[Any]]:
    """Validate the custom arrays of `count` nodes or pods, and return them as read-only bool, int64 or float64."""
    return {name: _user_array(name, values, count, noun) for name, values in arrays.items()}


def _user_array(name: str, values: npt.ArrayLike, count: int, noun: str) -> npt.NDArray[Any]:
    array = one_per_row(values, name, count, noun)
    if array.dtype == np.bool_:
        return read_only(array, np.bool_)
    if array.dtype.kind in "iu":
        return read_only(array, np.int64)
    if array.dtype.kind == "f":
        return read_only(array, np.float64)
    raise InputError(f"array {name!r} has dtype {array.dtype}; expected numbers or bools. Use labels for strings")
