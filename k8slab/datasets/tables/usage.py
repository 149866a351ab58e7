"""Read a table of the CPU and memory that workloads or pods use, such as the output of `kubectl top pods`."""

from __future__ import annotations

from fractions import Fraction
from os import PathLike
from typing import TYPE_CHECKING, Final, NamedTuple

from k8slab.datasets.tables.amounts import read_quantities
from k8slab.datasets.tables.cells import cell_text
from k8slab.datasets.tables.files import read_table
from k8slab.datasets.tables.headings import USAGE
from k8slab.datasets.tables.table import Table
from k8slab.domain.notices import Notice
from k8slab.domain.resources import CPU, MEMORY, column_of
from k8slab.errors import InputError
from k8slab.units import parse_quantity

if TYPE_CHECKING:
    import pandas as pd

_WHAT: Final = "the usage table"
_EXPECTED: Final = "expected the columns workload or pod, and cpu or memory, and optionally namespace and container"
_MIN_MEMORY_BYTES: Final = 2**20
# The units of the columns cpu_milli and memory_bytes.
_SUFFIXES: Final = {column_of(CPU): "m", column_of(MEMORY): ""}


class UsageRow(NamedTuple):
    """One measurement.

    where     : the file and the line, for messages
    name      : that of a workload or a pod, after "NAMESPACE/" if the table gives one
    container : "" for a whole pod
    amounts   : in cores and bytes, without the resources whose cells are empty
    """

    where: str
    name: str
    container: str
    amounts: dict[str, Fraction]


class Usage(NamedTuple):
    """The rows of a usage table, whether they name pods instead of workloads, and what was skipped or is doubtful."""

    rows: list[UsageRow]
    names_pods: bool
    notices: list[Notice]


def read_usage(source: str | PathLike[str] | pd.DataFrame) -> Usage:
    """Read a file or a frame. Raises InputError for a missing column or an invalid cell."""
    table = read_table(source, USAGE, _WHAT) if isinstance(source, str | PathLike) else _frame_table(source)
    key = _first_column(table, "workload", "pod", "name")
    columns = {name: column for name in (CPU, MEMORY) if (column := _first_column(table, name, column_of(name)))}
    if not (key and columns):
        found = ", ".join([*table.headings.values(), *table.unknown])[:400]
        raise InputError(f"{table.origin} has the columns {found}; {_EXPECTED}")
    # `kubectl top pods --containers` has the headings POD and NAME.
    container = _first_column(table, "container") if key == "name" else _first_column(table, "container", "name")
    used = {"workload", "pod", "namespace", key, container, *columns.values()}
    skipped = [heading for column, heading in table.headings.items() if column not in used]
    table.report_columns([*skipped, *table.unknown], "Usage is read from columns such as 'cpu (m)' and 'memory (MiB)'.")
    amounts = {resource: _amounts(table, column, resource) for resource, column in columns.items()}
    namespaces = _texts(table, "namespace")
    containers = _texts(table, container)
    rows = []
    for row, name in enumerate(_texts(table, key)):
        full_name = f"{namespaces[row]}/{name}" if namespaces[row] and "/" not in name else name
        given = {resource: value for resource, values in amounts.items() if (value := values[row]) is not None}
        rows.append(UsageRow(f"{table.origin}, {table.locate(row)}", full_name, containers[row], given))
    return Usage(rows, key != "workload", table.notices)


def _frame_table(frame: pd.DataFrame) -> Table:
    # A frame from groupby has its names in the index.
    levels = [name for name in frame.index.names if name is not None and name not in frame.columns]
    frame = frame.reset_index(levels) if levels else frame
    return Table(frame.mask(frame.isin([""])), USAGE, _WHAT)


def _first_column(table: Table, *columns: str) -> str:
    return next((column for column in columns if column in table.headings), "")


def _texts(table: Table, column: str) -> list[str]:
    if column not in table.headings:
        return [""] * len(table.frame)
    return [(cell_text(cell) or "").strip() for cell in table.frame[column]]


def _amounts(table: Table, column: str, resource: str) -> list[Fraction | None]:
    found = read_quantities(table, column, resource, _SUFFIXES.get(column, table.suffixes.get(column)))
    values = [parse_quantity(quantity) for quantity in found.values]
    for code, value in enumerate(values):
        if value < 0 or (resource == MEMORY and 0 < value < _MIN_MEMORY_BYTES):
            row = found.codes.tolist().index(code)
            cell = f"{table.headings[column]} {cell_text(table.frame[column].iloc[row])!r}"
            problem = (
                "; expected 0 or more" if value < 0 else " is less than 1Mi; expected bytes, or a unit as in 512Mi"
            )
            raise InputError(f"{table.origin}, {table.locate(row)}: {cell}{problem}")
    return [None if code < 0 else values[code] for code in found.codes.tolist()]
