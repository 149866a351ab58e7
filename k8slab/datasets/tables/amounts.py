"""Read a column of resource amounts as Kubernetes quantities, and report amounts whose unit looks wrong."""

from __future__ import annotations

from fractions import Fraction
from statistics import median_high
from typing import Any, Final

import numpy as np

from k8slab.datasets.tables.cells import NO_VALUE, cell_text
from k8slab.datasets.tables.headings import LIMIT_COLUMNS
from k8slab.datasets.tables.table import Table
from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.columns import Codes
from k8slab.domain.notices import Notice
from k8slab.domain.plausible_amounts import (
    MAX_PLAUSIBLE_NODE_CORES,
    MAX_PLAUSIBLE_POD_CORES,
    is_implausible_amount,
    likely_memory_unit,
)
from k8slab.domain.resources import CPU, MEMORY, unit_of
from k8slab.errors import InputError, QuantityError
from k8slab.units import Quantity, amount, counted, format_amount, parse_quantity

LIMIT: Final = 2**53  # float64 counts exactly up to here, and no cluster has 8 PiB in one node
# How tables and cgroup files write that there is no limit.
_NO_LIMIT: Final = frozenset({"inf", "infinity", "max", "unlimited"})


def read_quantities(
    table: Table, column: str, resource: str, suffix: str | None, rows: Ints | None = None
) -> Codes[Quantity]:
    """Return the valid quantity of each row; code -1 marks a cell without a value.

    `suffix` is the Kubernetes suffix of the unit that the heading states: "Gi" for "Memory (GiB)", and "" for
    "Memory (bytes)". It is None if the heading states no unit. With `rows`, the other cells count as empty.

    Raises QuantityError with the row of an unreadable cell.
    """
    # Each distinct cell is read once. `codes` has the position in `cells` for each row, or -1 for an empty cell.
    heading = table.headings[column]
    try:
        if rows is None:
            codes, cells = table.frame[column].factorize()
        else:
            codes = np.full(len(table.frame), -1)
            codes[rows], cells = table.frame[column].iloc[rows].factorize()
    except TypeError:  # A frame or a Parquet file can hold lists.
        raise QuantityError(f"{table.origin}: column {heading} holds lists; expected one amount in each cell") from None
    # Every row needs CPU and memory, so a text such as "n/a" is an error there. Elsewhere it counts as an empty cell.
    is_limit = column in LIMIT_COLUMNS.values()
    is_optional = resource not in (CPU, MEMORY) or is_limit
    states_base_unit = suffix == ""

    quantities: list[Quantity] = []
    # The position in `quantities` of each distinct cell, or -1. The extra last entry serves the empty cells.
    quantity_of_cell = np.full(len(cells) + 1, -1, dtype=np.int32)
    # For each cell with an implausible quantity: the cell, the quantity as it is written, and its value.
    doubtful: dict[int, tuple[Any, str, float]] = {}
    # An Index would widen float32, and its 0.1 would no longer be a tenth.
    for code, cell in enumerate(np.asarray(cells) if cells.dtype == np.float32 else cells):
        if is_limit and str(cell).strip().lower() in _NO_LIMIT:
            continue
        if isinstance(cell, str):
            if is_optional and cell.strip().lower() in NO_VALUE:
                continue
            if cell == "<none>":  # kubectl prints this for a pod without a request.
                cell = "0"
        try:
            quantity = _quantity(table, column, cell, resource, suffix)
            value = float(parse_quantity(quantity))
        except InputError as error:
            where = table.locate(int(np.argmax(codes == code)))
            problem = f"{table.origin}, {where}, column {heading}: {error}"
            raise QuantityError(table.cells(column).advised(problem)) from None
        written = str(quantity) if isinstance(cell, str) else f"{cell_text(cell)}{suffix or ''}"
        has_base_unit = states_base_unit or (str(cell)[-1:].isalpha() and written[-1].isdigit())  # as in "256 cores"
        if not has_base_unit and _unit_warning(table, resource, written, value, value):
            doubtful[code] = cell, written, value
        quantity_of_cell[code] = len(quantities)
        quantities.append(quantity)
    if doubtful:
        rows = np.flatnonzero(np.isin(codes, list(doubtful)))
        cell, written, value = doubtful[codes[rows[0]]]
        median = median_high(doubtful[code][2] for code in codes[rows].tolist())
        warning = _unit_warning(table, resource, written, value, median)
        _report_doubtful_units(table, rows, f"{heading} {cell_text(cell)!r} means {warning}")
    return Codes(quantity_of_cell[codes], tuple(quantities))


def report_rounding(table: Table, column: str, resource: str, found: Codes[Quantity], rounded: list[int]) -> None:
    """Add a notice if rounding changes a quantity by over 1 %. `rounded` has the amount of each of `found.values`."""
    for code, (quantity, whole) in enumerate(zip(found.values, rounded, strict=True)):
        # Memory such as "512m" has its own notice.
        if whole > 100 or (resource == MEMORY and str(quantity).endswith("m")):
            continue
        if whole * 100 > parse_quantity(quantity) * amount(resource, 1) * 101:
            row = int(np.argmax(found.codes == code))
            cell = f"{table.headings[column]} {cell_text(table.frame[column].iloc[row])!r}"
            remedy = f"For a share of a machine, give the machine's size with units={{{column!r}: QUANTITY}}."
            message = f"{table.origin}, {table.locate(row)}: {cell} was rounded up to {format_amount(resource, whole)}."
            table.notices.append(Notice("rounded-amounts", f"{message} {remedy}"))
            return


def _report_doubtful_units(table: Table, rows: np.ndarray[Any, Any], warning: str) -> None:
    """Add one notice for these rows, with the warning of the first."""
    count = table.frame.index[rows].nunique()  # A count column repeats the rows, but not their labels in the index.
    more = f" The same applies to {counted(count - 1, 'more row')}." if count > 1 else ""
    message = f"{table.origin}, {table.locate(int(rows[0]))}: {warning}{more}"
    table.notices.append(Notice("doubtful-unit", message, count))


def _quantity(table: Table, column: str, cell: Any, resource: str, suffix: str | None) -> Quantity:
    if table.layout.holds_usage and resource != MEMORY and str(cell).endswith("%"):
        # The user can say what 1 % stands for.
        return parse_quantity(table.numbers.number(cell[:-1])) * table.scales.get(column, Fraction(1, 100))
    if column in table.scales and not str(cell)[-1:].isalpha():
        return parse_quantity(table.numbers.number(str(cell))) * table.scales[column]
    if isinstance(cell, str):
        return table.numbers.quantity(cell, resource, suffix or "")
    return parse_quantity(cell) * parse_quantity(f"1{suffix}") if suffix else cell


def is_implausible(table: Table, resource: str, value: float | Floats) -> Any:
    """Return whether a value in cores or bytes, or each of an array, suggests a missing unit."""
    max_cores = MAX_PLAUSIBLE_POD_CORES if table.layout.what == "pod" else MAX_PLAUSIBLE_NODE_CORES
    return is_implausible_amount(resource, value, max_cores)


def _unit_warning(table: Table, resource: str, quantity: str, value: float, median: float) -> str:
    """Return the meaning of an implausible quantity and the remedy, or "". The column's `median` suggests a unit."""
    if not is_implausible(table, resource, value):
        return ""
    is_bare = quantity.replace(".", "").isdigit()
    if unit_of(resource) == "bytes":
        if quantity.endswith("m"):
            return f"{value:,.10g} bytes, because the unit m is milli. Did you mean '{quantity[:-1]}Mi'?"
        if is_bare:
            unit = likely_memory_unit(median)
            argument = f", or pass units={{{resource!r}: {unit!r}}}" if table.layout.flag else ""
            return f"{value:,.10g} bytes. Add a unit to the cell or the heading, as in '{quantity}{unit}'{argument}."
    if resource == CPU and not quantity.endswith("m"):
        remedy = "name the column 'cpu (cores)'" + (", or pass units={'cpu': UNIT}" if table.layout.flag else "")
        return f"{value:,.0f} cores. For millicores, use the unit m. Otherwise, {remedy}."
    return ""
