"""The numbers of an answer: few significant digits, the unit after the number, and changes in percent."""

import math
from typing import Final

import numpy as np

from k8slab.domain.instants import SECOND_NS
from k8slab.domain.metrics.metric import Metric
from k8slab.units import format_duration

_LEVEL_DIGITS: Final = 3
# Changes in percent are hard to read outside these limits, so a text gives a factor.
_PERCENT_RANGE: Final = (-95, 200)
_DURATION_NS: Final = {"s": SECOND_NS, "ms": SECOND_NS // 1000}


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
    """Return a mean with its unit.

    >>> level(Metric("jct", "JCT", "s"), 10_500), level(Metric("used", "used", "percent"), 61.36)
    ('2h 55m', '61.4 %')
    """
    if record.unit in _DURATION_NS:
        return _duration(record, value, _LEVEL_DIGITS)
    return f"{number(value, is_whole=is_whole)} {record.symbol}".rstrip()


def gap_text(record: Metric, *ends: float, signed: bool = False) -> str:
    """Return a difference, or a range of differences, with the unit.

    >>> gap_text(Metric("wait", "wait", "s"), -1.234, 90, signed=True), gap_text(Metric("n", "pods", "count"), 2, 3)
    ('-1.2s to +1m 30s', '2 to 3 pods')
    """
    if record.unit in _DURATION_NS:
        texts = [("+" if signed and end > 0 else "") + _duration(record, end, 2) for end in ends]
        return " to ".join(dict.fromkeys(texts))
    text = " to ".join(dict.fromkeys(gap_number(end, signed=signed) for end in ends))
    is_one = text.lstrip("+-") == "1"
    if record.is_share:
        return f"{text} percentage point{'' if is_one else 's'}"
    things = "" if record.noun or is_one else record.things  # A label that needs a noun is no plural.
    return f"{text} {things or record.symbol}".rstrip()


def _duration(record: Metric, value: float, digits: int) -> str:
    """Format a duration as all texts do. The significant digits apply below a minute."""
    if not math.isfinite(value):
        return "n/a"
    span_ns = value * _DURATION_NS[record.unit]
    return format_duration(round(float(f"{span_ns:.{digits}g}") if abs(span_ns) < 60 * SECOND_NS else span_ns))


def percent_change(record: Metric, gap: float, reference: float) -> float:
    """Return a difference in percent. It is NaN for a share, and unless both levels are amounts of the same sign."""
    if record.is_share or not reference > 0 or reference + gap < 0:
        return math.nan
    return 100 * gap / reference


def is_large(percent: float) -> bool:
    """Return whether a text gives a change as a factor. A fall to zero has none."""
    return percent >= _PERCENT_RANGE[1] or -100 < percent <= _PERCENT_RANGE[0]


def relative_text(*percents: float, signed: bool = False) -> str:
    """Return a change, or the range of two changes in the same direction: in percent, or as factors if one is large.

    >>> relative_text(-49, signed=True), relative_text(42_000), relative_text(-99), relative_text(50, 400)
    ('-49 %', '421-fold', '100-fold', '1.5- to 5-fold')
    """
    if any(map(is_large, percents)) and -100 not in percents:
        factors = [1 + percent / 100 for percent in percents]
        return "- to ".join(dict.fromkeys(gap_number(max(factor, 1 / factor)) for factor in factors)) + "-fold"
    texts = (gap_number(percent if signed else abs(percent), signed=signed) for percent in percents)
    return f"{' to '.join(dict.fromkeys(texts))} %"


def change(record: Metric, gap: float, reference: float, *, signed: bool = False) -> str:
    """Return a difference relative to the reference, or else in its own unit. Unless `signed`, only its size.

    >>> wait, share = Metric("wait", "wait", "s"), Metric("used", "used", "percent")
    >>> change(wait, -119, 242), change(wait, 3, 0, signed=True), change(share, 0.418, 12.7)
    ('49 %', '+3s', '0.42 percentage points')
    """
    percent = percent_change(record, gap, reference)
    if math.isnan(percent):
        # The subject of the sentence says what is counted.
        return gap_text(record._replace(noun=record.subject), gap if signed else abs(gap), signed=signed)
    return relative_text(percent, signed=signed)
