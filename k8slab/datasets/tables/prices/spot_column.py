"""Read the spot prices of a catalog. A cell has one price, or ZONE=PRICE pairs that commas separate.

A *plain* cell has its prices per hour, as numbers without a currency or thousands separators.
"""

import math
import re
from collections.abc import Mapping, Sequence
from functools import cache
from statistics import fmean
from typing import Final

from k8slab.datasets.tables.cells import NO_VALUE, cell_text, split_price
from k8slab.datasets.tables.headings import PRICE, SPOT_PRICE, squash
from k8slab.datasets.tables.prices.optional_cells import skip_unreadable
from k8slab.datasets.tables.table import Table
from k8slab.errors import InputError

_NO_PRICE: Final = re.compile(r"(?:unavailable|not available|n/a|unknown)\b.*", re.IGNORECASE)
# Under these headings, a user's own catalog may mark its spot types with 1 or true.
_FLAG_HEADINGS: Final = ("spot", "preemptible")


def read_spot_prices(table: Table) -> list[str]:
    """Return each row's cell with plain prices per hour, or "" if it has none. Unreadable cells are skipped."""
    currencies = {split_price((cell_text(cell) or "").strip())[1] for cell in table.frame[PRICE]} - {""}
    may_be_flag = squash(table.headings[SPOT_PRICE]) in _FLAG_HEADINGS

    @cache
    def plain(text: str) -> str:
        if text.lower() in NO_VALUE or _NO_PRICE.fullmatch(text):
            return ""
        if "=" in text:
            return spot_cell(parse_spot_cell(text))
        number, currency, hours = split_price(text)
        is_other_currency = bool(currency and currencies) and currency not in currencies
        if is_other_currency or (may_be_flag and text == "1"):
            raise ValueError(text)
        try:
            price = _price(table.numbers.number(number)) / float(hours or 1)
        except InputError, ArithmeticError:
            raise ValueError(text) from None
        # Lists have 0 for the types without spot capacity.
        return f"{price:.12g}" if price else ""

    def read(cell: object) -> str:
        return plain((cell_text(cell) or "").strip())

    skip_unreadable(table, SPOT_PRICE, read, f"a price in the currency of {table.headings[PRICE]}")
    return [read(cell) for cell in table.frame[SPOT_PRICE]]


def merged_spot_prices(zones: Sequence[str], cells: Sequence[str]) -> str:
    """Return the cell of a type that has several rows, from the zones and the plain cell of each row."""
    if len(set(cells)) == 1:
        return cells[0]
    by_zone: dict[str, float] = {}
    without_zone = []
    for names, cell in zip(zones, cells, strict=True):
        prices = parse_spot_cell(cell)
        if isinstance(prices, dict):
            by_zone |= prices
        elif prices is not None and names:
            by_zone |= dict.fromkeys(names.split(), prices)
        elif prices is not None:
            without_zone.append(prices)
    return spot_cell(by_zone or fmean(without_zone))


def parse_spot_cell(text: str) -> float | dict[str, float] | None:
    """Return the prices of a plain cell. Raises ValueError for any other text.

    >>> parse_spot_cell("0.02"), parse_spot_cell("a=0.02,b=0.03"), parse_spot_cell("")
    (0.02, {'a': 0.02, 'b': 0.03}, None)
    """
    if "=" not in text:
        return _price(text) if text else None
    pairs = (item.partition("=") for item in text.split(","))
    return {zone.strip(): _price(price) for zone, _, price in pairs}


def spot_cell(prices: float | Mapping[str, float] | None) -> str:
    """Return the plain cell of some prices."""
    if isinstance(prices, Mapping):
        return ",".join(f"{zone}={price}" for zone, price in prices.items())
    return "" if prices is None else str(prices)


def _price(text: str) -> float:
    price = float(text)
    if not 0 <= price < math.inf:
        raise ValueError(text)
    return price
