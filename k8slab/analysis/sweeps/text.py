"""Labels, tables and sentences that describe a sweep."""

from __future__ import annotations

import math
from collections.abc import Iterable
from itertools import product
from typing import TYPE_CHECKING, Any, Final

import numpy as np

from k8slab.analysis.latex import TextTable
from k8slab.analysis.methods import data_sentences, paragraph, seeds_text, software, statistics_sentences
from k8slab.analysis.runtime.metric_text import metric_label
from k8slab.analysis.scheduling.metric_text import label_of
from k8slab.analysis.sweeps.labels import Label, label_text
from k8slab.units import counted, joined

if TYPE_CHECKING:
    import pandas as pd

    from k8slab.experiments.sweeps.result import Sweep

_UNITS: Final = {"percent": "%", "s": "s", "ms": "ms"}
_MAX_VALUES_LISTED: Final = 8


def heading(sweep: Sweep, metric: str) -> str:
    """Return the display name of a metric, with its unit."""
    if metric in sweep.units:
        unit = _UNITS.get(sweep.units[metric])
        return metric_label(metric) + (f" ({unit})" if unit else "")
    label = label_of(metric) if sweep.kind == "placement" else metric.replace("_", " ")
    return f"{label.removesuffix(' percent')} (%)" if label.endswith(" percent") else label


class NumberFormat:
    """Formats the values of one metric with equal decimals: enough to show the width of the intervals."""

    def __init__(self, intervals: pd.DataFrame) -> None:
        shown = intervals[["mean", "low", "high"]].to_numpy(np.float64)
        widths = shown[:, 2] - shown[:, 1]
        values = shown[np.isfinite(shown)]
        self._decimals = 0
        if (values != np.round(values)).any():
            largest = float(np.abs(values).max())
            detail = float(np.median(widths[widths > 0])) if (widths > 0).any() else largest / 100
            self._decimals = max(0, 1 - math.floor(math.log10(max(detail, largest / 10_000))))

    def __call__(self, value: float, *, signed: bool = False) -> str:
        """Return a number as text."""
        if not math.isfinite(value):
            return "n/a"
        return f"{value:{'+' if signed and value else ''}z,.{self._decimals}f}".replace("-", "−")

    def interval(self, row: Any, *, signed: bool = False) -> str:
        """Return the confidence interval of a row; empty if it has no width."""
        return f"{self(row.low, signed=signed)} to {self(row.high, signed=signed)}" if row.high > row.low else ""

    def cell(self, row: Any) -> str:
        """Return the mean of a row with its confidence interval."""
        return f"{self(row.mean)} ({self.interval(row)})" if self.interval(row) else self(row.mean)


def table(sweep: Sweep, metrics: Iterable[str]) -> TextTable:
    """Return one row of text per combination."""
    rows = [list(map(label_text, labels)) for labels in product(*sweep.grid.values())]
    headings = list(sweep.grid)
    for metric in metrics:
        intervals = sweep.intervals(metric)
        number = NumberFormat(intervals)
        headings.append(heading(sweep, metric))
        for cells, row in zip(rows, intervals.itertuples(), strict=True):
            cells.append(number.cell(row))
    return TextTable(rows, columns=headings)


def answer(sweep: Sweep, metric: str | None) -> str:
    """Name the combinations with the lowest and the highest mean. A sweep does not know which is better."""
    metric = metric or next(iter(sweep.main_metrics), None)
    return paragraph(_extremes(sweep, metric) if metric else "", sweep.failure_summary(), _unfinished(sweep))


def _extremes(sweep: Sweep, metric: str) -> str:
    intervals = sweep.intervals(metric)
    number, subject = NumberFormat(intervals), heading(sweep, metric)
    rows = list(intervals.dropna(subset="mean").sort_values("mean", kind="stable").itertuples())
    if not rows:
        return f"No run has a finite value for {subject}."
    lowest, highest = rows[0], rows[-1]
    seeds = int(intervals["seeds"].max())
    opening = f"Over {seeds:,} seeds, the mean of {subject}" if seeds > 1 else f"With one seed, {subject}"
    if lowest.mean == highest.mean:
        return f"{opening} is {number(lowest.mean)}{' for every combination' if len(rows) > 1 else ''}."
    low, high = (f"{number.cell(row)} with {sweep.describe(row.Index)}" for row in (lowest, highest))
    return f"{opening} ranges from {low} to {high}."


def _unfinished(sweep: Sweep) -> str:
    planned = len(sweep.seeds) * math.prod(map(len, sweep.grid.values()))
    return f"Only {len(sweep.frame):,} of the {planned:,} runs were made." if len(sweep.frame) < planned else ""


def methods(sweep: Sweep) -> str:
    """Describe the design of a sweep and its analysis."""
    combinations = math.prod(map(len, sweep.grid.values()))
    parameters = [f"{name} ({values_text(labels)})" for name, labels in sweep.grid.items()]
    design = f"each of {counted(combinations, 'combination')} of {joined(parameters)}" if parameters else "one setting"
    failed = f"The statistics omit {counted(len(sweep.failures), 'failed run')}." if len(sweep.failures) else ""
    return paragraph(
        f"We ran {sweep.name} with {software(sweep.versions)} for {design}, with {seeds_text(sweep.seeds)}.",
        _unfinished(sweep),
        failed,
        statistics_sentences(len(sweep.seeds), compared="combinations" if combinations > 1 else ""),
        data_sentences(sweep.sources),
    )


def values_text(labels: tuple[Label, ...]) -> str:
    """List the values of a parameter, or count them if there are many."""
    if len(labels) <= _MAX_VALUES_LISTED:
        return ", ".join(map(label_text, labels))
    return f"{len(labels):,} values from {label_text(labels[0])} to {label_text(labels[-1])}"
