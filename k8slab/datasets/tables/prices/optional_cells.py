"""Skip the unreadable cells in the optional columns of a price list.

Users download these lists, and cannot correct them. The reference promises that such a cell counts as empty.
"""

from collections.abc import Callable
from typing import Any

import numpy as np

from k8slab.datasets.tables.table import Table
from k8slab.domain.notices import Notice
from k8slab.units import counted


def skip_unreadable(table: Table, column: str, parse: Callable[[Any], object], expected: str) -> None:
    """Empty the cells for which `parse` raises ValueError, and report the first of them. The column may be absent."""
    if column not in table.frame:
        return
    cells = table.frame[column]
    # A frame or a Parquet file can hold lists, which cannot be factorized.
    is_nested = np.array([isinstance(cell, list | tuple | set | dict | np.ndarray) for cell in cells], dtype=np.bool_)
    codes, distinct = cells.mask(is_nested).factorize()
    unreadable = []
    for code, cell in enumerate(np.asarray(distinct)):
        try:
            parse(cell)
        except ValueError:
            unreadable.append(code)
    is_invalid = is_nested | np.isin(codes, unreadable)
    if not is_invalid.any():
        return
    count = int(is_invalid.sum())
    found = table.cells(column).describe(int(np.argmax(is_invalid)))
    skipped = "the cell" if count == 1 else f"this and {counted(count - 1, 'more cell')}"
    remedy = "Correct or empty such cells, or rename the column if it means something else."
    message = f"{found}; expected {expected}. Skipped {skipped}. {remedy}"
    table.notices.append(Notice("skipped-cells", message, count))
    table.frame[column] = cells.mask(is_invalid)
