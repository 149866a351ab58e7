"""The numbers of an answer: few significant digits, the unit after the number, and changes in percent."""

from __future__ import annotations

import math
from typing import Final

import numpy as np

from k8slab.domain.metric import Metric

_LEVEL_DIGITS: Final = 3


def number(value: float, digits: int = _LEVEL_DIGITS, *, is_whole: bool = False) -> str:
    """Round to significant digits. If `is_whole`, as for a count, keep all digits before the decimal point.

    >>> number(1358.0), number(61.36), number(0.004539), number(15.0), number(-0.0)
    ('1,360', '61.4', '0.00454', '15', '0')
    """
    if not math.isfinite(value):
        return "n/a"
    rounded = float(f"{value:.{digits}g}")
    if abs(rounded) >= 1000:
        return f"{value if is_whole else rounded:,.0f}"
    return np.format_float_positional(rounded + 0.0, trim="-")


def gap_number(value: float, *, signed: bool = False, is_whole: bool = False) -> str:
    """Round a difference, which is less certain than a level. Below 100, it has two significant digits.

    >>> gap_number(-14.6, signed=True), gap_number(131.2, signed=True), gap_number(0.418), gap_number(0, signed=True)
    ('-15', '+131', '0.42', '0')
    """
    digits = _LEVEL_DIGITS if abs(value) >= 99.5 else 2
    return ("+" if signed and value > 0 else "") + number(value, digits, is_whole=is_whole or float(value).is_integer())


def level(record: Metric, value: float, *, is_whole: bool = False) -> str:
    """Return a mean with its unit."""
    return f"{number(value, is_whole=is_whole)} {record.symbol}".rstrip()


def with_gap_unit(record: Metric, text: str) -> str:
    """Append the unit of a difference to one or two numbers."""
    if record.is_share:
        return f"{text} percentage point{'' if text.lstrip('+-') == '1' else 's'}"
    return f"{text} {record.symbol}".rstrip()


def percent_change(record: Metric, gap: float, reference: float) -> float:
    """Return a difference in percent. It is NaN for a share, and unless both levels are amounts of the same sign."""
    if record.is_share or not reference > 0 or reference + gap < 0:
        return math.nan
    return 100 * gap / reference


def change(record: Metric, gap: float, reference: float, *, signed: bool = False) -> str:
    """Return a difference in percent of the reference, or else in its own unit. Unless `signed`, only its size.

    >>> wait, share = Metric("wait", "wait", "s"), Metric("used", "used", "percent")
    >>> change(wait, -119, 242), change(wait, 3, 0, signed=True), change(share, 0.418, 12.7)
    ('49 %', '+3 s', '0.42 percentage points')
    """
    percent = percent_change(record, gap, reference)
    value = gap if math.isnan(percent) else percent
    text = gap_number(value if signed else abs(value), signed=signed)
    return with_gap_unit(record, text) if math.isnan(percent) else f"{text} %"
