"""Read a table of the CPU and memory that workloads or pods use, such as the output of `kubectl top pods`."""

from __future__ import annotations

import re
from collections.abc import Iterable
from fractions import Fraction
from os import PathLike
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import numpy as np

from k8slab.datasets.tables.amounts import read_quantities
from k8slab.datasets.tables.cells import cell_text
from k8slab.datasets.tables.column import Mask, Numbers, without_placeholders
from k8slab.datasets.tables.column_mapping import UNMAPPED, ColumnMapping
from k8slab.datasets.tables.files import read_table
from k8slab.datasets.tables.headings import USAGE, Layout, squash
from k8slab.datasets.tables.table import Table
from k8slab.datasets.tables.usage_columns import settle_column
from k8slab.domain.notices import Notice
from k8slab.domain.plausible_amounts import MAX_PLAUSIBLE_POD_CORES
from k8slab.domain.resources import CPU, GPU, MEMORY, column_of
from k8slab.errors import InputError
from k8slab.files.data_frames import as_printed
from k8slab.files.kubectl_text import USAGE_HEADINGS
from k8slab.units import parse_quantity

if TYPE_CHECKING:
    import pandas as pd

WHAT: Final = "the usage table"
TIME_HEADINGS: Final = "(?:time|timestamp|date|datetime|ts)(?:utc|s|seconds|ms)?"
_USAGE_AND_LIMIT: Final = re.compile(r"(\d[\d.,]* ?[A-Za-z]+(?= ?/ ?\d)|-(?=-(?: / --)?$))")
_KEYS: Final = ("workload", "pod", "name")
_EXPECTED: Final = "expected the columns workload or pod, and cpu or memory, and optionally namespace and container"
# Smaller amounts of memory probably lack their unit, and are rejected. `read_amounts` uses the second, lower limit for
# measurements that have a unit.
_MIN_MEMORY_BYTES: Final = 2**20
_MIN_WORKING_SET_BYTES: Final = 2**15
# The units of the columns cpu_milli, memory_bytes and gpu_milli.
_SUFFIXES: Final = {column_of(CPU): "m", column_of(MEMORY): "", column_of(GPU): "m"}


class UsageRow(NamedTuple):
    """One measurement.

    where     : the file and the line, for messages
    name      : the name of a workload or a pod, after "NAMESPACE/" if the table gives one
    container : "" for a whole pod
    amounts   : in cores and bytes, without the resources whose cells are empty
    """

    where: str
    name: str
    container: str
    amounts: dict[str, Fraction]


class Usage(NamedTuple):
    """A usage table.

    rows       : the measurements
    names_pods : whether the rows name pods instead of workloads
    notices    : what was skipped or is doubtful
    """

    rows: list[UsageRow]
    names_pods: bool
    notices: list[Notice]


def read_usage(source: str | PathLike[str] | pd.DataFrame) -> Usage:
    """Read a file or a frame. Raises InputError for a missing column or an invalid cell."""
    return usage_rows(usage_table(source))


def usage_table(source: str | PathLike[str] | pd.DataFrame) -> Table:
    """Return the cells of a file or a frame. Raises InputError if it is no table."""
    return read_table(source, USAGE, WHAT) if isinstance(source, str | PathLike) else frame_table(source, USAGE)


def has_usage_columns(table: Table, resources: Iterable[str] = ()) -> bool:
    """Return whether a table has the columns that `usage_rows` needs, and one for each of these resources."""
    found = _amount_columns(table)
    return bool(first_column(table, *_KEYS) and found) and found.keys() >= set(resources)


def has_times(table: Table) -> bool:
    """Return whether a table has a column of times, which `usage_rows` skips."""
    return any(re.fullmatch(TIME_HEADINGS, squash(heading)) for heading in table.unknown)


def _amount_columns(table: Table) -> dict[str, str]:
    return {name: column for name in (CPU, MEMORY) if (column := first_column(table, name, column_of(name)))}


def usage_rows(table: Table) -> Usage:
    """Return the rows of a table. Raises InputError for a missing column or an invalid cell."""
    key = first_column(table, *_KEYS)
    columns = _amount_columns(table)
    if not (key and columns):
        missing = [name for name, found in (("pod", key), (CPU, columns)) if not found]
        advice = table.advice.for_missing(missing)
        raise InputError(f"{table.origin}: {_EXPECTED}. {advice}. In Python, pass it to RecordedUsage")
    columns = settled_columns(table, key, columns)
    # `kubectl top pods --containers` has the headings POD and NAME.
    container = first_column(table, "container") if key == "name" else first_column(table, "container", "name")
    used = {"workload", "pod", "namespace", key, container, *columns.values()}
    skipped = [heading for column, heading in table.headings.items() if column not in used]
    table.report_columns([*skipped, *table.unknown], "Usage is read from columns such as 'cpu usage (m)' or 'memory'.")
    amounts = {resource: _amounts(table, column, resource) for resource, column in columns.items()}
    namespaces = table.texts("namespace")
    containers = table.texts(container)
    rows = []
    for row, name in enumerate(table.texts(key)):
        full_name = f"{namespaces[row]}/{name}" if namespaces[row] and "/" not in name else name
        given = {resource: value for resource, values in amounts.items() if (value := values[row]) is not None}
        rows.append(UsageRow(f"{table.origin}, {table.locate(row)}", full_name, containers[row], given))
    return Usage(rows, key != "workload", table.notices)


def settled_columns(table: Table, key: str, columns: dict[str, str]) -> dict[str, str]:
    """Return the column of each resource after `settle_column`, and report those that still are sizes.

    Cells such as "<unknown>" become empty. A column of CPU or memory that has no other cells is reported, because
    every pod uses these resources. In a column of GPUs, such cells are usual for pods without one.
    """
    for resource, column in columns.items():
        cells = table.frame[column]
        table.frame[column] = without_placeholders(_without_limits(cells))
        lacks_samples = resource in (CPU, MEMORY) and table.frame[column].isna().all()
        if lacks_samples and (texts := {text for text in map(cell_text, cells.unique()) if text and text.strip()}):
            message = f"{table.origin}: the column {table.headings[column]!r} has no sample, only {min(texts)!r}"
            table.notices.append(Notice("no-samples", message))
    settled = {resource: settle_column(table, key, column, read_amounts) for resource, column in columns.items()}
    table.report_doubtful_sizes()
    return settled


def _without_limits(cells: pd.Series[Any]) -> pd.Series[Any]:
    """Return the usage in the cells of docker stats, which are "USAGE / LIMIT", or "--" while a container starts."""
    if cells.dtype.kind != "O" or not cells.astype(str).str.contains("/|--").any():
        return cells
    found = {cell: match[1] for cell in cells.astype(str).dropna().unique() if (match := _USAGE_AND_LIMIT.match(cell))}
    return cells.mask(cells.isin(found), cells.map(found)) if found else cells


def frame_table(frame: pd.DataFrame, layout: Layout, mapping: ColumnMapping = UNMAPPED, what: str = WHAT) -> Table:
    """Return a frame as a table, with the named levels of its index as columns."""
    if frame.index.dtype.kind in "mM" and frame.index.name is None:
        times = layout.match("time")
        if times and {times, layout.match("age") or times}.isdisjoint(
            layout.match(str(name)) for name in frame.columns
        ):
            frame = frame.rename_axis("time")
    # A frame from groupby has its names in the index.
    levels = [name for name in frame.index.names if name is not None and name not in frame.columns]
    frame = frame.reset_index(levels) if levels else frame
    frame = frame.copy(deep=False)
    # An empty string counts as a missing cell.
    for position in np.flatnonzero([dtype.kind == "O" for dtype in frame.dtypes]).tolist():
        frame.isetitem(position, frame.iloc[:, position].mask(frame.iloc[:, position].isin([""])))
    return Table(frame, layout, what, mapping=mapping)


def first_column(table: Table, *columns: str) -> str:
    """Return the first of these columns that the table has, or ""."""
    return next((column for column in columns if column in table.headings), "")


def _amounts(table: Table, column: str, resource: str) -> list[Fraction | None]:
    """Return a column as exact cores or bytes, with None for empty cells."""
    found = read_quantities(table, column, resource, _suffix(table, column))
    values = [parse_quantity(quantity) for quantity in found.values]
    # An empty cell has the code -1, which selects the appended NaN.
    amounts = np.array([*map(float, values), np.nan])[found.codes]
    _check_amounts(table, column, resource, amounts)
    return [None if code < 0 else values[code] for code in found.codes.tolist()]


def read_amounts(table: Table, column: str, resource: str) -> Numbers:
    """Return a column in cores, bytes or GPUs, with NaN for empty cells. Raises InputError for an invalid cell."""
    suffix = _suffix(table, column)
    numbers = _plain_numbers(table, column)
    if numbers is None:
        found = read_quantities(table, column, resource, suffix)
        values = [float(parse_quantity(quantity)) for quantity in found.values]
        amounts: Numbers = np.array([*values, np.nan])[found.codes]  # The code -1 of an empty cell selects the NaN.
    else:
        amounts = numbers * float(parse_quantity(f"1{suffix or ''}") * table.scales.get(column, 1))
        if suffix is None and resource == CPU and (amounts > MAX_PLAUSIBLE_POD_CORES).any():
            row = int(np.nanargmax(amounts))
            remedy = "Name the column 'cpu (m)' for millicores, or else 'cpu (cores)'."
            message = f"{table.origin}, {table.locate(row)}: read {amounts[row]:,g} as cores. {remedy}"
            table.notices.append(Notice("doubtful-unit", message))
    is_credible = _is_credible(amounts, lacks_scale=numbers is not None and not suffix)
    # NaN passes the check, so only the amounts that are not credible are checked.
    _check_amounts(table, column, resource, np.where(is_credible, np.nan, amounts))
    return amounts


def _is_credible(amounts: Numbers, *, lacks_scale: bool) -> Mask:
    """Return which amounts are accepted as bytes even if they are below 1Mi, as for a container that sleeps.

    `lacks_scale` means that neither the cells nor the heading have a suffix such as "Mi".
    """
    if lacks_scale:
        # All cells have the same unit. If one of them reaches 1Mi, that unit is bytes.
        return np.asarray((amounts > 0) & (amounts >= _MIN_MEMORY_BYTES).any())
    return amounts >= _MIN_WORKING_SET_BYTES


def states_unit(table: Table, column: str) -> bool:
    """Return whether the caller, the heading or every cell other than 0 states the unit of a column of CPU."""
    cells = table.frame[column].dropna().unique()
    have_units = all(cell == "0" or str(cell)[-1:].isalpha() or str(cell).endswith("%") for cell in cells)
    return _suffix(table, column) is not None or have_units


def _suffix(table: Table, column: str) -> str | None:
    return _SUFFIXES.get(column, table.suffixes.get(column))


def _plain_numbers(table: Table, column: str) -> Numbers | None:
    """Return a column as floats if it holds only finite numbers without units, or else None.

    This is a fast path: parsing such a column cell by cell is too slow.
    """
    cells = table.frame[column]
    # With another separator than the comma, "1.500" may mean 1500.
    if cells.dtype.kind not in "iuf" and (cells.dtype.kind != "O" or table.separator not in ("", ",")):
        return None
    try:
        numbers: Numbers = as_printed(cells).astype(np.float64).to_numpy()
    except (TypeError, ValueError):
        return None
    return None if np.isinf(numbers).any() else numbers


def _is_too_small(table: Table, column: str, resource: str, amounts: Numbers) -> Mask:
    """Return which amounts of memory probably lack their unit. A number in the unit of its column does not."""
    is_small = (amounts > 0) & (amounts < _MIN_MEMORY_BYTES) & (resource == MEMORY)
    # The heading of kubectl says bytes, but its cells have units of their own.
    has_unit = table.headings[column] not in USAGE_HEADINGS or resource in table.stated_units
    if is_small.any() and has_unit and _suffix(table, column) is not None:
        is_small &= table.frame[column].astype(str).str.endswith("m").to_numpy(dtype=np.bool_)  # "512m" is milli.
    return is_small


def _check_amounts(table: Table, column: str, resource: str, amounts: Numbers) -> None:
    is_too_small = _is_too_small(table, column, resource, amounts)
    is_invalid = (amounts < 0) | is_too_small
    if is_invalid.any():
        row = int(np.argmax(is_invalid))
        cell = f"{table.headings[column]} {cell_text(table.frame[column].iloc[row])!r}"
        small = " is less than 1Mi; expected its unit, as in 512Mi or units={'memory': 'MiB'}"
        problem = small if is_too_small[row] else "; expected 0 or more"
        raise InputError(table.cells(column).advised(f"{table.origin}, {table.locate(row)}: {cell}{problem}"))
