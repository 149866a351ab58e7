"""Read a column of resource amounts as Kubernetes quantities, and refuse amounts whose unit must be wrong."""

from dataclasses import replace
from fractions import Fraction
from typing import Any, Final

import numpy as np

from k8slab.datasets.tables.cells import NO_VALUE, AmbiguousCell, cell_text
from k8slab.datasets.tables.column import Cells, Numbers
from k8slab.datasets.tables.column_units import format_quantity, percent_amount, unit_choices, unit_size
from k8slab.datasets.tables.headings import LIMIT_COLUMNS, field_of
from k8slab.datasets.tables.table import Table
from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.cluster.plausible_amounts import (
    MAX_PLAUSIBLE_NODE_CORES,
    MAX_PLAUSIBLE_POD_CORES,
    is_implausible_amount,
)
from k8slab.domain.cluster.resources import CPU, MEMORY
from k8slab.domain.notices import Notice
from k8slab.errors import InputError, QuantityError
from k8slab.units import Quantity, amount, format_amount, parse_quantity

LIMIT: Final = 2**53  # float64 counts exactly up to here, and no cluster has 8 PiB in one node


def read_quantities(
    table: Table, column: str, resource: str, suffix: str | None, rows: Ints | None = None, *, is_saved: bool = False
) -> Codes[Quantity]:
    """Return the valid quantity of each row; code -1 marks a cell without a value.

    `suffix` is the Kubernetes suffix of the unit that the heading states: "Gi" for "Memory (GiB)", and "" for
    "Memory (bytes)". It is None if the heading states no unit. With `rows`, the other cells count as empty.
    With `is_saved`, an implausible amount is no error.

    Raises QuantityError with the row of an unreadable cell.
    """
    # Each distinct cell is read once. `codes` has the position in `cells` for each row, or -1 for an empty cell.
    column_cells = table.cells(column)
    rows = np.arange(len(table.frame)) if rows is None else rows
    codes = np.full(len(table.frame), -1)
    codes[rows], cells = replace(column_cells, values=column_cells.values.iloc[rows]).distinct
    # Every row needs CPU and memory, so a text such as "n/a" is an error there. Elsewhere it counts as an empty cell.
    is_optional = resource not in (CPU, MEMORY) or column in LIMIT_COLUMNS.values()

    quantities: list[Quantity] = []
    # The position in `quantities` of each distinct cell, or -1. The extra last entry serves the empty cells.
    quantity_of_cell = np.full(len(cells) + 1, -1, dtype=np.int32)
    # An Index would widen float32, and its 0.1 would no longer be a tenth.
    for code, cell in enumerate(np.asarray(cells) if cells.dtype == np.float32 else cells):
        if isinstance(cell, str):
            if is_optional and cell.strip().lower() in NO_VALUE:
                continue
            if cell == "<none>":  # kubectl prints this for a pod without a request.
                cell = "0"
        try:
            quantity = _quantity(table, column, cell, resource, suffix)
            value = float(parse_quantity(quantity))
            if is_implausible(table, resource, value) and not is_saved:
                _check_unit(table, column, resource, cell, value, suffix)
        except InputError as error:
            problem = f"{column_cells.locate(int(np.argmax(codes == code)))}, column {column_cells.heading}: {error}"
            raise QuantityError(
                problem if isinstance(error, AmbiguousCell) else column_cells.advised(problem)
            ) from None
        quantity_of_cell[code] = len(quantities)
        quantities.append(quantity)
    return Codes(quantity_of_cell[codes], tuple(quantities))


def read_floats(cells: Cells, resource: str, unit: str, percent: Fraction | None = None, call: str = "") -> Numbers:
    """Return cores, bytes or GPUs, with NaN for empty cells. A cell's own unit takes precedence over `unit`.

    `percent` and `call` are for `percent_amount`.
    """
    # The unit is either a name such as "gib", or a quantity such as "256Gi". `parse` returns multiples of it.
    scale = float(unit_size(resource, unit or "1"))

    def parse(text: str) -> float:
        if text.endswith("%"):
            return float(percent_amount(text, cells.number_format, resource, percent, call)) / scale
        if not text[-1].isalpha():
            return float(text)
        return float(parse_quantity(cells.number_format.quantity(text, resource))) / scale

    values = cells.non_negative(parse, 'a quantity such as 2, "500m" or "1.5Gi"')
    cells.reject(values > 2**63 / scale, "less; check its unit")
    return values * scale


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


def _quantity(table: Table, column: str, cell: Any, resource: str, suffix: str | None) -> Quantity:
    if isinstance(cell, str) and cell.endswith("%"):
        is_named = field_of(column) in table.stated
        call = "" if is_named else table.advice.call({column: table.headings[column]})
        return percent_amount(cell, table.numbers, resource, table.scales.get(column), call)
    if column in table.scales and not str(cell)[-1:].isalpha():
        return parse_quantity(table.numbers.number(str(cell))) * table.scales[column]
    if isinstance(cell, str):
        return table.numbers.quantity(cell, resource, suffix or "")
    return parse_quantity(cell) * parse_quantity(f"1{suffix}") if suffix else cell


def is_implausible(table: Table, resource: str, value: float | Floats) -> Any:
    """Return whether a value in cores or bytes, or each of an array, suggests a missing unit."""
    max_cores = MAX_PLAUSIBLE_POD_CORES if table.layout.what == "pod" else MAX_PLAUSIBLE_NODE_CORES
    return is_implausible_amount(resource, value, max_cores)


def _check_unit(table: Table, column: str, resource: str, cell: Any, value: float, suffix: str | None) -> None:
    """Raise InputError for an implausible amount, unless the cell or its column states a unit that explains it."""
    text = (cell_text(cell) or "").strip()
    if resource != CPU and text.endswith("m"):
        meaning = f"{text!r} means {value:g} bytes, because the unit m is milli"
        raise AmbiguousCell(f"{meaning}. Did you mean '{text[:-1]}Mi'?")
    if suffix is None and not text[-1].isalpha():
        meaning = f"{text!r} means {format_quantity(resource, value)}"
        choices = unit_choices(resource, value, table.cells(column).unit_call)
        raise AmbiguousCell(f"{meaning}. Add a unit to the cell, or use {choices}")
