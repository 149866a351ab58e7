"""Read rates of data as people write them."""

import re
from collections.abc import Callable
from typing import Final

# A rate such as "5 kB/s" or "40 Mibit/s". Every part after the number is optional.
_RATE: Final = re.compile(
    r"(?P<number>.*?) ?(?:(?P<prefix>[kKMGT])(?P<binary>i)?)?(?P<unit>B|bit|b)?(?:/s|ps)?", re.DOTALL
)
_RATE_POWERS: Final = {None: 0, "k": 1, "K": 1, "M": 2, "G": 3, "T": 4}


def parse_rate(text: str, standard_number: Callable[[str], str] = str) -> float:
    """Return the bytes per second of a text. `standard_number` rewrites its number for `float`. Raises ValueError.

    >>> parse_rate("5 kB/s"), parse_rate("40Mbps")
    (5000.0, 5000000.0)
    """
    parts = _RATE.fullmatch(text)
    assert parts is not None, "any text matches, with all of it as the number"
    amount = float(standard_number(parts["number"]))
    base = 1024 if parts["binary"] else 1000
    units_per_byte = 8 if parts["unit"] in ("b", "bit") else 1
    return float(amount * base ** _RATE_POWERS[parts["prefix"]] / units_per_byte)
