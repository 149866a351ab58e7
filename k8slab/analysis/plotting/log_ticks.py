"""Ticks for a logarithmic axis, which may contain no power of ten."""

import math
from collections.abc import Sequence

from matplotlib.axis import Axis
from matplotlib.ticker import Locator, MaxNLocator


class LogTicks(Locator):
    """Gives an axis at least two ticks: those of its scale, or else at 1, 2 and 5, or else at even distances."""

    def __init__(self, axis: Axis) -> None:
        self._axis = axis
        self._of_scale = axis.get_major_locator()

    def __call__(self) -> Sequence[float]:
        low, high = sorted(self._axis.get_view_interval())
        ticks = list(self._of_scale())
        # A symmetric logarithmic axis is linear below its threshold.
        first = max(low, getattr(self._axis.get_transform(), "linthresh", 0))
        if high < 100 * first:  # On a longer axis, the labels at 2 and 5 would overlap.
            power = math.floor(math.log10(first))
            ticks = [tick for tick in ticks if tick <= 0]
            ticks += [digit * 10.0**exponent for exponent in range(power, power + 3) for digit in (1, 2, 5)]
        if sum(low <= tick <= high for tick in ticks) >= 2:
            return ticks
        return [tick for tick in MaxNLocator(4, steps=[1, 2, 5, 10]).tick_values(low, high) if tick >= low]

    def nonsingular(self, v0: float, v1: float) -> tuple[float, float]:
        return self._of_scale.nonsingular(v0, v1)
