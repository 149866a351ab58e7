"""Convert a column of quantities with array operations, to the same amounts as `k8slab.units.amount`.

That function reads a float as its printed decimal, rounds it to nine decimals, and rounds the product with its unit up.
The printed decimal differs from the float by at most half the distance to the next float. If both ends of this interval
give the same amount, so does the decimal. The other cells, and those that need a message, are left to the parser.

| Rule                                   | Cell                    | Amount                          |
|----------------------------------------|-------------------------|---------------------------------|
| The printed decimal counts             | float32 0.1 cores       | 100m, though it is 0.1000000015 |
| It is rounded to nine decimals         | 0.3000000004 cores      | 300m                            |
| With a unit in `scales`, it rounds up  | 0.3000000004 of 2 cores | 601m                            |
| The product with the unit rounds up    | 0.2501 cores            | 251m                            |
| A positive number never becomes 0      | 1e-12 cores             | 1m, from the parser             |
| The two ends may differ                | 0.3000000005 cores      | 300m or 301m, so it is parsed   |

In a column of texts, the whole numbers are multiplied by the size that the parser gives to their unit.
"""

import re
from contextlib import suppress
from fractions import Fraction
from typing import Any, Final

import numpy as np
import numpy.typing as npt

from k8slab.datasets.tables.amounts import LIMIT, is_implausible
from k8slab.datasets.tables.table import Table
from k8slab.domain.arrays import Ints
from k8slab.errors import InputError
from k8slab.units import amount, parse_quantity

_NANO: Final = 10**9
# More than the rounding error of a float64 below 10**9.
_PRODUCT_ERROR: Final = 1e-6
_WHOLE_WITH_UNIT: Final = re.compile(r"([0-9]{1,15})( ?[A-Za-z]+|)")


def numeric_amounts(table: Table, column: str, resource: str) -> Ints | None:
    """Return the amount of each row, with -1 where `read_quantities` must decide, or None if it must decide all."""
    suffix = table.suffixes.get(column)
    is_scaled = column in table.scales  # The parser reads such a number as text, whose tenth decimal is rounded up.
    if table.frame[column].dtype.kind in "OU" and not is_scaled:
        return _text_amounts(table, column, resource)
    if table.frame[column].dtype.kind not in "iuf" or (is_scaled and table.numbers.decimal_mark == ","):
        return None
    unit = table.scales[column] if is_scaled else parse_quantity(f"1{suffix or ''}")
    size = unit * amount(resource, 1)
    if size.denominator != 1 or (size / _NANO).numerator * _NANO >= 2**62 or size >= LIMIT:
        return None
    codes, cells = table.frame[column].factorize()
    numbers = np.asarray(cells)
    if numbers.dtype.kind != "f":
        numbers = numbers.astype(np.float64)
    values = numbers.astype(np.float64, copy=False)
    is_valid = (values >= 0) & (values < LIMIT / 2 / int(size))
    values = np.where(is_valid, values, 0)
    amounts = _certain_amounts(np.where(is_valid, numbers, 0), int(size), np.ceil if is_scaled else np.rint)
    if suffix != "":
        is_valid &= ~is_implausible(table, resource, values * float(unit))

    # `report_rounding` needs the first cell that grows by over 1 %, and the cells too near to that limit to tell.
    # 10.5m becomes 11m, an excess of 11 - 1.01 * 10.5 = 0.395. Above 100m, rounding up adds less than 1 %.
    small = np.flatnonzero((amounts > 0) & (amounts <= 100))
    excess = amounts[small] - 1.01 * int(size) * values[small]
    margin = 2 * int(size) * (np.spacing(numbers[small]).astype(np.float64) + 1 / _NANO)
    is_valid[small[np.abs(excess) <= margin]] = False
    is_valid[small[excess > margin][:1]] = False
    by_row: Ints = np.append(np.where(is_valid, amounts, -1), -1)[codes]  # An empty cell has the code -1.
    return by_row


def _text_amounts(table: Table, column: str, resource: str) -> Ints | None:
    """Like `numeric_amounts`, for cells such as "500m" and "16 GiB"."""
    codes, cells = table.cells(column).distinct
    matches = [isinstance(cell, str) and _WHOLE_WITH_UNIT.fullmatch(cell) for cell in cells.tolist()]
    numbers = np.array([int(match[1]) if match else 0 for match in matches], dtype=np.int64)
    units = [match[2] if match else None for match in matches]

    # The size of each unit, or 0 if it is unknown, too large or not a whole amount.
    sizes = dict.fromkeys(units, 0)
    for unit in sizes.keys() - {None}:
        with suppress(InputError):
            one = table.numbers.quantity(f"1{unit}", resource, table.suffixes.get(column) or "")
            exact = parse_quantity(one) * amount(resource, 1)
            sizes[unit] = int(exact) if exact.denominator == 1 and exact < LIMIT else 0
    size = np.array([sizes[unit] for unit in units], dtype=np.int64)
    estimates = numbers * size.astype(np.float64)
    is_valid = (size > 0) & (estimates < LIMIT / 2) & ~is_implausible(table, resource, estimates / amount(resource, 1))
    by_row: Ints = np.append(np.where(is_valid, numbers * size, -1), -1)[codes]
    return by_row


def _certain_amounts(numbers: npt.NDArray[Any], size: int, rounding: np.ufunc) -> Ints:
    """Return the amounts of non-negative floats in a unit of this size, with -1 where the printed digits matter."""
    whole = np.floor(numbers)
    billionths = (numbers - whole).astype(np.float64) * _NANO
    spacing = np.spacing(numbers).astype(np.float64)
    error = np.where(billionths > 0, spacing * (_NANO / 2) + _PRODUCT_ERROR, 0)
    ratio = Fraction(size, _NANO)
    ends = (rounding(end).astype(np.int64) for end in (billionths - error, billionths + error))
    lowest, highest = (-(end * -ratio.numerator // ratio.denominator) for end in ends)  # This division rounds up.
    amounts = whole.astype(np.int64) * size + highest
    # The parser never rounds a positive number to 0.
    return np.where((lowest == highest) & (spacing <= 1) & ((amounts > 0) == (numbers > 0)), amounts, -1)
