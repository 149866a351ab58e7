"""Read a column of resource amounts as Kubernetes quantities, and report amounts whose unit looks wrong."""

from __future__ import annotations

from typing import Any, Final

import numpy as np

from k8slab.datasets.tables.added_cells import skip_unreadable
from k8slab.datasets.tables.cells import NO_VALUE, cell_text
from k8slab.datasets.tables.table import Table
from k8slab.domain.columns import Codes
from k8slab.domain.notices import Notice
from k8slab.domain.resources import CPU, MEMORY, unit_of
from k8slab.errors import InputError, QuantityError
from k8slab.units import Quantity, amount, counted, parse_quantity

LIMIT: Final = 2**53  # float64 counts exactly up to here, and no cluster has 8 PiB in one node
_MIN_PLAUSIBLE_BYTES: Final = 4 * 2**20
_MAX_PLAUSIBLE_NODE_CORES: Final = 999
MAX_PLAUSIBLE_POD_CORES: Final = 199


def read_quantities(table: Table, column: str, resource: str, suffix: str | None) -> Codes[Quantity]:
    """Return the valid quantity of each row; code -1 marks a cell without a value.

    `suffix` is the unit that the heading states, or None. Raises QuantityError with the row of an unreadable cell,
    unless the column is in `Table.added`.
    """
    expected = 'a quantity of 0 or more, such as 2, "500m" or "1.5Gi"'
    skip_unreadable(table, column, lambda cell: _check_cell(table, cell, resource, suffix), expected)
    codes, cells = table.frame[column].factorize()
    heading = table.headings[column]
    quantities: list[Quantity] = []
    # The index in `quantities` of each distinct cell. The extra last entry serves the code -1 of empty cells.
    numbering = np.full(len(cells) + 1, -1, dtype=np.int32)
    # For each distinct cell with an implausible unit, by its code, the text of the warning.
    unit_warnings = {}
    # An Index would widen float32, and its 0.1 would no longer be a tenth.
    for code, cell in enumerate(np.asarray(cells) if cells.dtype == np.float32 else cells):
        if isinstance(cell, str) and cell.strip().lower() in NO_VALUE:
            # "<none>" is a limit or a measurement that is absent, but a request of 0.
            if resource not in (CPU, MEMORY) or column in table.added:
                continue
            cell = "0" if cell == "<none>" else cell  # kubectl prints this for a pod without a request
        try:
            quantity = _quantity(table, cell, resource, suffix)
            value = float(parse_quantity(quantity))
        except InputError as error:
            where = table.locate(int(np.argmax(codes == code)))
            raise QuantityError(f"{table.origin}, {where}, column {heading}: {error}") from None
        written = str(quantity) if isinstance(cell, str) else f"{cell_text(cell)}{suffix or ''}"
        # The suffix "" means that the heading states the base unit, so the unit is not in doubt.
        if suffix != "" and (warning := _unit_warning(table, resource, written, value)):
            unit_warnings[code] = f"{heading} {cell_text(cell)!r} means {warning}"
        numbering[code] = len(quantities)
        quantities.append(quantity)
    if unit_warnings:
        rows = np.flatnonzero(np.isin(codes, list(unit_warnings)))
        count = table.frame.index[rows].nunique()
        more = f" The same applies to {counted(count - 1, 'more row')}." if count > 1 else ""
        message = f"{table.origin}, {table.locate(int(rows[0]))}: {unit_warnings[codes[rows[0]]]}{more}"
        table.notices.append(Notice("doubtful-unit", message, count))
    return Codes(numbering[codes], tuple(quantities))


def _quantity(table: Table, cell: Any, resource: str, suffix: str | None) -> Quantity:
    if isinstance(cell, str):
        return table.numbers.quantity(cell, resource, suffix or "")
    return parse_quantity(cell) * parse_quantity(f"1{suffix}") if suffix else cell


def _check_cell(table: Table, cell: Any, resource: str, suffix: str | None) -> None:
    """Raise ValueError unless a cell is empty or a possible amount."""
    if isinstance(cell, str) and cell.strip().lower() in NO_VALUE:
        return
    quantity = _quantity(table, cell, resource, suffix)
    if parse_quantity(quantity) < 0 or amount(resource, quantity) >= LIMIT:
        raise ValueError(cell)


def _unit_warning(table: Table, resource: str, quantity: str, value: float) -> str:
    """Return the meaning of an implausible quantity and the remedy, or ""."""
    is_bare = quantity.replace(".", "").isdigit()
    if unit_of(resource) == "bytes" and 0 < value < _MIN_PLAUSIBLE_BYTES:
        if quantity.endswith("m"):
            return f"{value:,.10g} bytes, because the unit m is milli. Did you mean '{quantity[:-1]}Mi'?"
        if is_bare:
            unit = "Gi" if value < 100 else "Mi"
            return f"{value:,.10g} bytes. Add a unit to the cell or the heading, as in '{quantity}{unit}'."
    max_cores = MAX_PLAUSIBLE_POD_CORES if table.layout.what == "pod" else _MAX_PLAUSIBLE_NODE_CORES
    if resource == CPU and value > max_cores and not quantity.endswith("m"):
        return f"{value:,.0f} cores. For millicores, use the unit m. Otherwise, name the column 'cpu (cores)'."
    return ""
