"""Counts as stacked bars, the first figure of the reports whose answer is a count."""

from collections.abc import Collection
from functools import partial
from itertools import cycle
from typing import Final

import numpy as np
import pandas as pd
from matplotlib.axes import Axes

from k8slab.analysis import style
from k8slab.analysis.reports.page import embed_plot

_MAX_BARS: Final = 10
_MAX_LABEL_CHARACTERS: Final = 44
_BAD_COLORS: Final = (style.SECOND, "#8c2d04", "#E69F00", "#CC79A7", "#4d1a02")
_OTHER_COLORS: Final = (style.ACCENT, "#56B4E9", "#9a9a9a", "#009E73")


def counts_figure(counts: pd.DataFrame, title: str, unit: str, bad: Collection[str] = ()) -> dict[str, str]:
    """Return `plot_counts` as an inline image."""
    height = 1.3 + 0.27 * max(min(len(counts), _MAX_BARS), counts.shape[1])
    return embed_plot(partial(plot_counts, counts, title, unit, bad), height, title)


def plot_counts(counts: pd.DataFrame, title: str, unit: str, bad: Collection[str], ax: Axes) -> Axes:
    """Draw a bar per row, with a part per column. The columns in `bad` get warm colors, and their rows come first."""
    is_bad = counts.columns.isin(list(bad))
    # `lexsort` sorts by its last key first: by the sum of the bad columns, and then by the total, both descending.
    totals = counts.sum(axis="columns")
    bad_totals = counts.loc[:, is_bad].sum(axis="columns")
    order = np.lexsort((-totals, -bad_totals))
    shown = counts.iloc[order[:_MAX_BARS]]
    colors = dict(zip(counts.columns[is_bad & shown.any()], cycle(_BAD_COLORS)))
    colors |= zip(counts.columns[~is_bad & shown.any()], cycle(_OTHER_COLORS))
    style.bars(ax, shown[list(colors)], colors, totals=True)
    note = f"The first {len(shown)} of {len(counts):,}." if len(shown) < len(counts) else ""
    style.finish_rows(ax, [_shortened(str(name)) for name in shown.index], title, unit, note=style.caveat(ax, note))
    if ax.containers:
        style.legend(ax)
    return ax


def _shortened(name: str) -> str:
    """Names differ at their end, so a long one loses its beginning."""
    return name if len(name) <= _MAX_LABEL_CHARACTERS else f"…{name[1 - _MAX_LABEL_CHARACTERS :]}"
