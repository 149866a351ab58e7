"""Ticks such as "10 min" and "2 h" for an axis whose values are seconds or milliseconds."""

from collections.abc import Sequence
from typing import Final, NamedTuple

from matplotlib.axis import Axis
from matplotlib.category import StrCategoryLocator
from matplotlib.ticker import FixedLocator, Formatter, Locator, LogFormatter, MaxNLocator, NullLocator

from k8slab._typography import typeset

_UNIT_SECONDS: Final = {"d": 86_400.0, "h": 3600.0, "min": 60.0, "s": 1.0, "ms": 0.001}
_LOG_TICKS_S: Final = (0, 0.001, 0.01, 0.1, 1, 10, 60, 600, 3600, 21_600, *(86_400 * 10**power for power in range(5)))
_MIN_LOG_TICKS: Final = 3
# An axis uses a unit once it reaches this multiple of the unit.
_LEAST_COUNT: Final = 3


class _LabelUnit(NamedTuple):
    """The unit of an axis's values.

    seconds  : the length of the unit in seconds
    too_long : the value from which plain numbers are hard to read
    """

    seconds: float
    too_long: float


_LABEL_UNITS: Final = {" (s)": _LabelUnit(1.0, 600), " (ms)": _LabelUnit(0.001, 10_000)}


def _unit_reaching(seconds: float, count: float) -> str:
    """Return the largest unit that fits into `seconds` at least `count` times, or "ms" if none does."""
    return next((unit for unit, size in _UNIT_SECONDS.items() if abs(seconds) >= count * size), "ms")


class _DurationLocator(Locator):
    """Puts ticks at round numbers of one unit, or of several units on a logarithmic axis.

    seconds : the length of the axis value 1, in seconds
    """

    def __init__(self, axis: Axis, seconds: float) -> None:
        self._axis = axis
        self.seconds = seconds

    def __call__(self) -> Sequence[float]:
        ticks_s = self._log_ticks_s() or self._even_ticks_s()
        return [tick / self.seconds for tick in ticks_s]

    def unit_of(self, tick_s: float) -> str:
        return _unit_reaching(tick_s, 1) if self._log_ticks_s() else self._common_unit()

    def _view_s(self) -> list[float]:
        return sorted(self.seconds * float(limit) for limit in self._axis.get_view_interval())

    def _common_unit(self) -> str:
        return _unit_reaching(max(map(abs, self._view_s())), _LEAST_COUNT)

    def _log_ticks_s(self) -> list[float]:
        """Return the ticks of a logarithmic axis; none if it is linear, or too short for them."""
        scale = self._axis.get_scale()
        if scale == "linear":
            return []
        low, high = self._view_s()
        # A symmetric logarithmic axis is linear near zero, where the ticks would overlap.
        linear_s = self.seconds * getattr(self._axis.get_transform(), "linthresh", 0)
        ticks = [float(tick) for tick in _LOG_TICKS_S if low <= tick <= high and not 0 < tick < linear_s]
        return ticks if len(ticks) >= _MIN_LOG_TICKS else []

    def _even_ticks_s(self) -> list[float]:
        low, high = self._view_s()
        size = _UNIT_SECONDS[self._common_unit()]
        bins = min(max(self._axis.get_tick_space() * 2 // 3, 2), 8)
        ticks = MaxNLocator(bins, steps=[1, 2, 5, 10]).tick_values(low / size, high / size)
        return [size * tick for tick in ticks if low <= size * tick <= high]


class _DurationFormatter(Formatter):
    def __init__(self, locator: _DurationLocator) -> None:
        self._locator = locator

    def __call__(self, x: float, pos: int | None = None) -> str:
        seconds = x * self._locator.seconds
        unit = self._locator.unit_of(seconds)
        return f"{seconds / _UNIT_SECONDS[unit]:,.10g} {unit}" if seconds else "0"


def with_duration_ticks(axis: Axis, label: str) -> str:
    """Give the ticks units if the label ends in "(s)" or "(ms)" and the axis is long. Return the label to use.

    The values keep their unit, so limits and further artists are still given in seconds or milliseconds.
    """
    if isinstance(axis.get_major_locator(), FixedLocator | StrCategoryLocator):
        return label
    for suffix, unit in _LABEL_UNITS.items():
        if label.endswith(suffix) and max(map(abs, axis.get_view_interval())) >= unit.too_long:
            locator = _DurationLocator(axis, unit.seconds)
            axis.set_major_locator(locator)
            axis.set_minor_locator(NullLocator())
            axis.set_major_formatter(_DurationFormatter(locator))
            _restore_unit_later(axis, label, suffix)
            return label.removesuffix(suffix)
    return label


def _restore_unit_later(axis: Axis, label: str, suffix: str) -> None:
    """Put the unit back into the label when a logarithmic scale has replaced the ticks, which changes the limits."""
    words = typeset(label.removesuffix(suffix)).split()

    def restore(_: object) -> None:
        if isinstance(axis.get_major_formatter(), LogFormatter) and axis.label.get_text().split() == words:
            axis.label.set_text(axis.label.get_text() + suffix)

    axis.axes.callbacks.connect("xlim_changed" if axis is axis.axes.xaxis else "ylim_changed", restore)
