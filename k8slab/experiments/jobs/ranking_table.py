"""The ranking of a resampled replay, as text."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import TYPE_CHECKING

from k8slab.analysis.latex import TextTable
from k8slab.analysis.trials.pairing import OWN

if TYPE_CHECKING:
    from k8slab.experiments.jobs.comparison import QueueComparison


def ranking_table(result: QueueComparison, metrics: Sequence[str]) -> TextTable:
    """Return the `ranking` of each metric against the first queue, as text."""
    rows = [
        [
            rank.queue,
            result.heading(metric),
            f"{rank.lower:,} of {rank.samples:,}",
            format_ratio(rank.ratio),
            format_ratio(rank.own_ratio),
            f"in doubt ({rank.doubt})" if rank.doubt else "stands",
        ]
        for metric in metrics
        for rank in result.ranking(metric=metric).itertuples()
    ]
    return TextTable(rows, columns=["queue", "metric", "lower in samples", "ratio", f"ratio, {OWN}", "order"])


def format_ratio(ratio: float) -> str:
    """Format a ratio with two decimals, or with up to six if it would look like 0 or 1.

    >>> [format_ratio(ratio) for ratio in (0.456, 0.9987, 0.002, 1.0, 12.0)]
    ['0.46', '0.999', '0.002', '1.00', '12.00']
    """
    if math.isnan(ratio):
        return ""
    decimals = next((count for count in range(2, 7) if round(ratio, count) not in (0, 1)), 2)
    return f"{ratio:,.{decimals}f}"
