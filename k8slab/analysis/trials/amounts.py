"""The numbers of an answer: few significant digits, the unit after the number, and changes in percent."""

import math
from collections.abc import Iterable
from typing import Final

import numpy as np

from k8slab.domain.instants import SECOND_NS
from k8slab.domain.metrics.metric import Metric
from k8slab.units import format_duration
lazy from k8slab.analysis.trials.statistics import Interval

_LEVEL_DIGITS: Final = 3
# Values that differ by less than a millionth are equal, so no difference needs more digits.
_MAX_DIGITS: Final = 8
# Changes in percent are hard to read outside these limits, so a text gives a factor.
_PERCENT_RANGE: Final = (-95, 200)
_DAY_S: Final = 86_400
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


class ComparedValues:
    """Formats two means and their difference with equal decimals, so that the numbers of a sentence add up.

    The decimals show three digits of the larger mean, two of the difference, and one of each further lead.

    >>> gap = Interval(-2.5, -3.14, -1.9)
    >>> values = ComparedValues(Metric("nodes", "nodes", "count"), [161.9, 164.4], gap)
    >>> values.level(161.9), values.level(164.4), values.difference(gap)
    ('161.9', '164.4', '-2.5, 95 % CI -3.1 to -1.9')
    """

    def __init__(self, record: Metric, means: Iterable[float], gap: Interval, leads: Iterable[float] = ()) -> None:
        self._record = record
        sizes = [abs(mean) for mean in means]
        # The digits of a difference that is small beside its interval mean little.
        gap_size = np.nanmax([abs(gap.mean), (gap.high - gap.low) / 2])
        largest = max(*sizes, gap_size)
        steps = [*leads, gap.mean if abs(gap.mean) > gap_size / 100 else 0]
        needed = [_decimals(largest, _LEVEL_DIGITS), _decimals(gap_size, 2), *(_decimals(step, 1) for step in steps)]
        self._decimals = min(max(needed), _decimals(largest, _MAX_DIGITS))
        # Numbers such as 0.09 and 0.04 need no trailing zeros.
        numbers = np.nan_to_num([*sizes, gap.low, gap.high, *steps])
        while self._decimals and np.allclose(numbers, numbers.round(self._decimals - 1), rtol=1e-9, atol=0):
            self._decimals -= 1
        # "1m 30s" has no decimals, and "1d 2h 3m" has no seconds. A small difference needs plain numbers instead.
        self._unit_ns = _DURATION_NS.get(record.unit, 0)
        largest_s = largest * self._unit_ns / SECOND_NS
        resolution_s = 60 if largest_s >= _DAY_S else 1
        self._is_clock_time = largest_s >= 60 and gap_size * self._unit_ns / SECOND_NS >= 10 * resolution_s

    def level(self, mean: float) -> str:
        """Return a mean with its unit. Zero needs none, unless it is a share or a duration."""
        text = self._number(mean, is_level=True)
        return self._with_unit(text, self._record.symbol if mean or self._record.is_share else "")

    def difference(self, gap: Interval) -> str:
        """Return a difference with its sign and unit, and its confidence interval unless both ends look the same."""
        amount = self._number(gap.mean, signed=True)
        points = "point" if amount in ("+1", "-1") else "points"
        text = self._with_unit(amount, points if self._record.is_share else self._record.symbol)
        low = self._number(gap.low)
        high = self._number(gap.high, signed=gap.low < 0)
        return text if low == high else f"{text}, 95 % CI {low} to {high}"

    def _with_unit(self, number_text: str, unit: str) -> str:
        return number_text if self._unit_ns else f"{number_text} {unit}".rstrip()

    def _number(self, value: float, *, signed: bool = False, is_level: bool = False) -> str:
        """Return a number. Only a duration has its unit, because the ends of its interval can have different ones."""
        if not math.isfinite(value):
            return "n/a"
        sign = "+" if signed and value > 0 else ""
        if self._is_clock_time:
            return sign + _duration(self._record, value, 2)
        text = f"{value:,.{self._decimals}f}"
        # A small mean would keep only one digit, and "-0.0" would hide whether an interval includes zero.
        if abs(value) * 10**self._decimals < (10 if is_level else 0.5):
            text = number(round(value, self._decimals + _MAX_DIGITS), _LEVEL_DIGITS if is_level else 2)
        return sign + text + (self._record.unit if self._unit_ns else "")


def _decimals(value: float, digits: int) -> int:
    """Return the decimals that show this many significant digits of a value. Zero needs none."""
    return max(digits - 1 - math.floor(math.log10(abs(value))), 0) if value else 0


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


def relative_text(percent: float) -> str:
    """Return a change for a table or a plot: in percent, or as a factor if it is large. A fall to zero has no factor.

    >>> relative_text(-49), relative_text(42_000), relative_text(-99)
    ('-49 %', '421-fold', '100-fold')
    """
    if percent >= _PERCENT_RANGE[1] or -100 < percent <= _PERCENT_RANGE[0]:
        factor = 1 + percent / 100
        return f"{gap_number(max(factor, 1 / factor))}-fold"
    return f"{gap_number(percent, signed=True)} %"


def change(record: Metric, gap: float, reference: float) -> str:
    """Return a difference for a plot: relative to the reference, or else in its own unit.

    >>> wait, share = Metric("wait", "wait", "s"), Metric("used", "used", "percent")
    >>> change(wait, -119, 242), change(wait, 3, 0), change(share, 0.418, 12.7)
    ('-49 %', '+3s', '+0.42 pp')
    """
    percent = percent_change(record, gap, reference)
    if not math.isnan(percent):
        return relative_text(percent)
    if record.unit in _DURATION_NS:
        return ("+" if gap > 0 else "") + _duration(record, gap, 2)
    return f"{gap_number(gap, signed=True)} {'pp' if record.is_share else record.symbol}".rstrip()
