"""The two sizes of an overcommitted node.

`allocatable` is what a node offers to the scheduler: its physical size times its ratio. Code that compares a node with
requests reads `allocatable`. Code that compares it with usage, computes an outcome, or sizes a workload for it reads
`physical_size` or `physical_size_in`. tests/simulation/overcommit/test_ratios.py checks both rules.

The ratio is a label, so that it follows a node through joins, templates, launches, snapshots and storage. The label
says that `allocatable` has been multiplied already. `Cluster.with_overcommit`, `InstanceType` and the reader of
Node objects set it. Tables of nodes hold the offered size and the label, so their readers know nothing about ratios.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import Final, Protocol

import numpy as np
import numpy.typing as npt

from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.cluster.resources import CPU, MEMORY, ResourceSchema
from k8slab.errors import InputError
from k8slab.validation import check_number
lazy from k8slab.domain.ports.state import StateReadPort

# By resource: the name of the ratio in `InstanceType`, scenarios and `node_usage`, and its label.
RATIO_NAMES: Final = {CPU: "cpu_overcommit", MEMORY: "memory_overcommit"}
RATIO_LABELS: Final = {CPU: "k8slab.io/cpu-overcommit", MEMORY: "k8slab.io/memory-overcommit"}
MAX_RATIO: Final = 100


class SizedNodes(Protocol):
    """The columns that give the sizes of nodes, as in a `Cluster` or `NodeColumns`."""

    @property
    def schema(self) -> ResourceSchema: ...
    @property
    def allocatable(self) -> Ints: ...
    @property
    def labels(self) -> Mapping[str, Codes[str]]: ...


def parse_ratio(value: object) -> float:
    """Return a ratio as its label keeps it. Raises InputError, which is a ValueError, if it is invalid."""
    try:
        ratio = float(str(value))
    except ValueError:
        ratio = np.nan
    if not 1 <= ratio <= MAX_RATIO:
        raise InputError(f"the overcommit is {value!r}; expected a ratio from 1 to {MAX_RATIO}")
    return float(ratio_text(ratio))


def ratio_text(ratio: float) -> str:
    """Return the value of the label for a ratio."""
    return f"{ratio:.15g}"


def ratio_label(ratio: npt.ArrayLike, nodes: int, where: str) -> Codes[str]:
    """Return the column of the label for one ratio, or for one per node. Raises InputError if they are invalid."""
    given = np.asarray(ratio, dtype=object)
    if not given.ndim:
        return Codes.constant(ratio_text(check_number(given.item(), where, 1, MAX_RATIO)), nodes)
    if given.shape != (nodes,):
        raise InputError(f"{where} has the shape {given.shape}; expected a number, or one for each node: ({nodes},)")
    return Codes.of(ratio_text(check_number(item, f"{where}[{at}]", 1, MAX_RATIO)) for at, item in enumerate(given))


def offered(physical: npt.ArrayLike, ratio: npt.ArrayLike) -> Ints:
    """Return what nodes offer. With a ratio of at least 1, `_physical` undoes the rounding exactly."""
    return np.asarray(np.rint(np.multiply(physical, ratio)), dtype=np.int64)


def _physical(allocatable: npt.ArrayLike, ratio: npt.ArrayLike) -> Ints:
    return np.asarray(np.rint(np.divide(allocatable, ratio)), dtype=np.int64)


def ratios_of(column: Codes[str]) -> Floats:
    """Return float64[N]: the ratios in the column of a label, with 1 for the nodes that lack it."""
    return np.array([*map(parse_ratio, column.values), 1.0])[column.codes]


def ratio_columns(labels: Mapping[str, Codes[str]]) -> dict[str, Floats]:
    """Return the columns cpu_overcommit and memory_overcommit of a frame of nodes, if some node has that ratio."""
    return {RATIO_NAMES[name]: ratios_of(labels[key]) for name, key in RATIO_LABELS.items() if key in labels}


def highest_ratios(labels: Mapping[str, Codes[str]], launched: Mapping[str, Iterable[str]] = {}) -> dict[str, float]:
    """Return the highest ratio of each resource that has one, even if it is 1.

    launched : the values of each label on the nodes that can be launched
    """
    texts = {
        name: [*(labels[key].values if key in labels else ()), *launched.get(key, ())]
        for name, key in RATIO_LABELS.items()
    }
    return {name: max(map(parse_ratio, values)) for name, values in texts.items() if values}


def differ_in_ratio(labels: Mapping[str, Codes[str]], is_selected: Mask, others: Mapping[str, str]) -> bool:
    """Return whether one of the selected nodes has other ratios than a node with the labels `others`."""
    ratios = ((ratios_of(labels[key]) if key in labels else 1, others.get(key, 1)) for key in RATIO_LABELS.values())
    return any((is_selected & (own != parse_ratio(other))).any() for own, other in ratios)


def overcommitted(schema: ResourceSchema, physical: Ints, labels: Mapping[str, Codes[str]]) -> Ints:
    """Return int64[R, N]: what nodes with these physical sizes and labels offer."""
    return _scaled(schema, physical, labels.get, offered, slice(None))


def physical_size(nodes: SizedNodes) -> Ints:
    """Return int64[R, N]: what the nodes have for pods. Without a ratio, this is `allocatable` itself."""
    return _scaled(nodes.schema, nodes.allocatable, nodes.labels.get, _physical, slice(None))


def physical_size_in(state: StateReadPort, node_rows: Ints | slice = slice(None)) -> Ints:
    """Return `physical_size` of some nodes of a state."""
    return _scaled(state.schema, state.allocatable, state.node_label, _physical, node_rows)


def physical_amounts(allocatable: Mapping[str, int], labels: Mapping[str, str]) -> dict[str, int]:
    """Return `physical_size` of one node, by resource."""
    ratios = {name: parse_ratio(labels[key]) for name, key in RATIO_LABELS.items() if key in labels}
    return {name: round(value / ratios[name]) if name in ratios else value for name, value in allocatable.items()}


def _scaled(
    schema: ResourceSchema,
    amounts: Ints,
    label: Callable[[str], Codes[str] | None],
    scale: Callable[[Ints, Floats], Ints],
    rows: Ints | slice,
) -> Ints:
    """Return the amounts of some nodes, with `scale` applied to each resource that has a ratio."""
    columns = {schema.index(name): column for name, key in RATIO_LABELS.items() if (column := label(key)) is not None}
    result = amounts[:, rows].copy() if columns else amounts[:, rows]
    for row, column in columns.items():
        result[row] = scale(result[row], ratios_of(Codes(column.codes[rows], column.values)))
    return result
