"""One metric of each variant against its baseline. Texts, tables and plots share its numbers and verdicts."""

from __future__ import annotations

import math
from collections.abc import Container, Sequence
from dataclasses import astuple
from functools import cached_property
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import numpy as np
import pandas as pd

from k8slab.analysis.dropped_work import excluded
from k8slab.analysis.trials.text import NumberFormat, omission_marks
from k8slab.domain.arrays import Ints
from k8slab.domain.directions import as_cost

if TYPE_CHECKING:
    from k8slab.experiments.result import TrialResult
    from k8slab.experiments.statistics import Difference
    from k8slab.experiments.trials import Trials

NOT_RANKED: Final = "not ranked"


class Pairing(NamedTuple):
    """Which variants are compared. The sequences are indexed by the number of a variant in `trials`.

    baselines  : the number of its baseline
    names      : its name; in a grid, the values of the compared parameters
    conditions : in a grid, the values of the other parameters; otherwise empty strings
    unreliable : the names of the variants whose difference has an unreliable interval
    """

    trials: Trials
    baselines: Ints
    names: Sequence[str]
    conditions: Sequence[str]
    unreliable: Container[str] = ()

    @classmethod
    def by_name(cls, trials: Trials, baseline: str | None) -> Pairing:
        """Compare all variants with the one of this name, by default the first."""
        names = trials.keys.iloc[:, 0].tolist()
        return cls(trials, trials.baselines_named(baseline), names, [""] * len(names))


class Contrast:
    """The means of one metric and their paired differences. Methods take the number of a variant.

    direction : as from `direction_of`
    others    : the variants that are no baseline
    """

    def __init__(self, pairing: Pairing, metric: str, heading: str, direction: str | None) -> None:
        self.trials, self.baselines, self.names, self.conditions, self._unreliable = pairing
        self.metric = metric
        self.heading = heading
        self.direction = direction
        self.baseline = self.names[self.baselines[0]]
        self.others = [variant for variant, baseline in enumerate(self.baselines) if variant != baseline]
        self._intervals = self.trials.intervals(metric)
        self._means = self.trials.lower_limits(metric).to_numpy()
        self._is_limit = self.trials.omissions(metric).bounded
        self._is_excluded = excluded(self.trials)
        self._mean_format = NumberFormat(self._intervals)

    @cached_property
    def tests(self) -> dict[int, Difference]:
        """The test of each variant that shares a seed with its baseline."""
        return {variant: test for variant, (test, _) in self.trials.tests(self.metric, self.baselines).items()}

    @cached_property
    def gaps(self) -> pd.DataFrame:
        """By variant, the `mean`, `low` and `high` of its difference; NaN without a test."""
        rows = [astuple(test.interval) for test in self.tests.values()]
        gaps = pd.DataFrame(rows, index=list(self.tests), columns=["mean", "low", "high"], dtype=float)
        return gaps.reindex(range(len(self.names)))

    @cached_property
    def _gap_format(self) -> NumberFormat:
        return NumberFormat(self.gaps, least=self._mean_format.decimals)

    def describe(self, variant: int) -> str:
        """Return the name of a variant, with its condition."""
        return self.names[variant] + (f" at {self.conditions[variant]}" if self.conditions[variant] else "")

    def groups(self) -> list[list[int]]:
        """Return the other variants, grouped by name. The best mean over the conditions comes first.

        Without a direction, the largest difference comes first. Incomplete and impossible variants come last.
        """
        by_name: dict[str, list[int]] = {}
        for variant in self.others:
            by_name.setdefault(self.names[variant], []).append(variant)
        costs = (
            as_cost(self._means, self.direction) if self.direction else -abs(self._means - self._means[self.baselines])
        )
        is_unranked = ~self.trials.omissions(self.metric).ranked | np.isnan(costs)
        return sorted(
            by_name.values(),
            key=lambda group: (self._is_excluded[group].any(), is_unranked[group].sum(), np.nansum(costs[group])),
        )

    def ranking(self) -> list[int]:
        """Return all variants, with the best mean first and impossible placements last."""
        order: list[int] = np.lexsort([as_cost(self._means, self.direction), self._is_excluded]).tolist()
        return order

    def mean(self, variant: int) -> str:
        """Return the mean, or its lower limit if recoveries were unfinished."""
        return ("at least " if self._is_limit[variant] else "") + self._mean_format(self._means[variant])

    def cells(self) -> list[str]:
        """Return each mean with its interval, and with what it leaves out."""
        cells = []
        for row, mark in zip(self._intervals.itertuples(), omission_marks(self.trials, self.metric), strict=True):
            cell = self.mean(row.Index) if self._is_limit[row.Index] else self._mean_format.cell(row)
            cells.append(f"{cell}; {mark}" if mark else cell)
        return cells

    def difference(self, variant: int, label: str = "") -> str:
        """Return the difference with its interval, which begins with `label`; empty for a baseline."""
        if variant == self.baselines[variant]:
            return ""
        gap = self.gaps.loc[[variant]]
        number = self._gap_format
        row = next(gap.itertuples())
        if row.mean and number(abs(row.mean)) == number(0):  # Larger differences have set too few decimals.
            number = NumberFormat(gap)
        interval = number.interval(row, signed=True)
        if label and row.mean and row.low == row.high:
            return f"{number(row.mean, signed=True)} on every seed"
        return number(row.mean, signed=True) + (f" ({label}{interval})" if interval else "")

    def verdict(self, variant: int) -> str:
        """Return the verdict of `differences`, unless a side is impossible or has no values."""
        baseline = self.baselines[variant]
        if variant == baseline:
            return "baseline"
        if variant not in self.tests or self._is_excluded[[variant, baseline]].any():
            return NOT_RANKED
        test = self.tests[variant]
        if self.names[variant] in self._unreliable:
            return f"{test.verdict} (unreliable interval)"
        return f"{test.verdict} (exact)" if test.distinguishable and math.isnan(test.p_value) else test.verdict

    def is_distinguishable(self, variant: int) -> bool:
        """Return whether the verdict is "higher" or "lower"."""
        return variant in self.tests and self.tests[variant].distinguishable and self.verdict(variant) != NOT_RANKED

    def favored(self, variant: int) -> list[int]:
        """Return the variant or its baseline, whichever has the better mean. Both, in a tie or without a direction."""
        sides = [variant, int(self.baselines[variant])]
        costs = as_cost(self._means[sides], self.direction)
        return [sides[costs.argmin()]] if self.direction and np.ptp(costs) > 0 else sides


def contrast_of(result: TrialResult, metric: str | None = None, baseline: Any = None) -> Contrast:
    """Return the contrast of a metric. The defaults are those of the result's question."""
    return result.__k8slab_contrast__(metric, baseline)
