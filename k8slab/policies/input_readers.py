"""Compute the declared inputs of plugins from the nodes. Pickles name these functions."""

from collections.abc import Callable
from functools import partial
from types import FunctionType
from typing import Any

import numpy as np
import numpy.typing as npt

from k8slab._user_code.foreign_code import closure_values
from k8slab.domain.arrays import Floats, Mask
from k8slab.domain.cluster.columns import Codes, NodeColumns
from k8slab.errors import PluginError, UnknownName

type Reader = Callable[[NodeColumns], npt.NDArray[Any]]


def label(key: str, nodes: NodeColumns) -> npt.NDArray[Any]:
    """Return each node's value of a label, or None."""
    column: Codes[str] | None = nodes.labels.get(key)
    return np.full(len(nodes), None, dtype=object) if column is None else column.to_array()


def taint(key: str, nodes: NodeColumns) -> Mask:
    """Return which nodes have a taint with this key."""
    tainted = [any(item.key == key for item in taints) for taints in nodes.taints.values]
    # The last entry is for code -1, a node without taints.
    return np.array([*tainted, False], dtype=np.bool_)[nodes.taints.codes]


def array(name: str, missing: float | None, nodes: NodeColumns) -> npt.NDArray[Any]:
    """Return an array of the nodes, with `missing` in place of NaN."""
    if name not in nodes.arrays:
        raise UnknownName("node array", name, nodes.arrays, "Attach it with cluster.with_arrays(...).")
    values = nodes.arrays[name]
    return values if missing is None or values.dtype.kind != "f" else np.where(np.isnan(values), missing, values)


def equals(read: Reader, value: object, nodes: NodeColumns) -> Mask:
    """Return where another input equals a value."""
    return as_mask(read(nodes) == value)


def differs(read: Reader, value: object, nodes: NodeColumns) -> Mask:
    """Return where another input differs from a value."""
    return as_mask(read(nodes) != value)


def is_in(read: Reader, accepted: tuple[object, ...], nodes: NodeColumns) -> Mask:
    """Return where another input is one of some values."""
    return as_mask([item in accepted for item in read(nodes).tolist()])


def exists(read: Reader, nodes: NodeColumns) -> Mask:
    """Return where another input has a value."""
    return as_mask([item is not None for item in read(nodes).tolist()])


def number(read: Reader, describe: str, missing: float, nodes: NodeColumns) -> Floats:
    """Parse the values of the input `describe` as numbers."""
    try:
        return np.array([missing if item is None else float(item) for item in read(nodes).tolist()], dtype=np.float64)
    except ValueError as error:
        raise PluginError(f"{describe}.number(): {error}") from None


def as_mask(values: Any) -> Mask:
    """Return values as an array of booleans."""
    return np.asarray(values, dtype=np.bool_)


def upgraded(read: Reader) -> Reader:
    """Replace the closure that releases up to 0.17.0 pickled, whose bytecode suits only one version of Python."""
    if not isinstance(read, FunctionType) or not str(read.__module__).startswith("k8slab."):
        return read
    values = closure_values(read)
    match read.__qualname__.partition(".<locals>")[0]:
        case "label":
            return partial(label, values["key"])
        case "taint":
            return partial(taint, values["key"])
        case "array":
            return partial(array, values["name"], values.get("missing"))
        case "NodeInput.__eq__":
            return partial(equals, values["self"].read, values["value"])
        case "NodeInput.__ne__":
            return partial(differs, values["self"].read, values["value"])
        case "NodeInput.isin":
            return partial(is_in, values["self"].read, tuple(values["accepted"]))
        case "NodeInput.exists":
            return partial(exists, values["self"].read)
        case "NodeInput.number":
            return partial(number, values["self"].read, values["self"].describe, values["missing"])
    return read
