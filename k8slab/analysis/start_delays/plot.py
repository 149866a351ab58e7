"""The plot of start delays."""

from typing import Final

import numpy as np
from matplotlib.axes import Axes

from k8slab.analysis import style
from k8slab.analysis.runtime.plots.time_axis import UNIT_SECONDS, run_caption, time_unit
from k8slab.analysis.start_delays.intervals import FETCHED, HELD, SHARED, needed_items
from k8slab.errors import InputError
lazy from k8slab.analysis.runtime.record import RunRecord

_OUTCOMES: Final = (FETCHED, SHARED, HELD)


def start_delays(run: RunRecord, ax: Axes | None = None) -> Axes:
    """Plot how long pods waited for images, files and containers, by whether each was fetched, shared or held."""
    items = needed_items(run.built_frames)
    if items is None or items.empty:
        raise InputError("nothing to plot: no pod fetched or reused an item. Pass Simulation(start_delays=...)")
    items = run._window.rows(items, "bound_s")
    if items.empty:
        raise InputError("nothing to plot: no pod fetched or reused an item after the warm-up")
    # The wait for one kind of item begins when the pod has those of the previous kind.
    start = ["pod", "node", "bound_s"]
    ends_s = items.groupby([*start, "kind"], sort=False)["ready_s"].max()
    begin_s = items.join(ends_s.groupby(start).shift().rename("begin_s"), on=[*start, "kind"])["begin_s"]
    waits_s = items["ready_s"] - begin_s.fillna(items["bound_s"])
    by_outcome = waits_s.groupby([items["kind"], items["outcome"]]).agg(["mean", "max", "size"])
    order = [(kind, outcome) for kind in items["kind"].unique() for outcome in _OUTCOMES]
    table = by_outcome.loc[[row for row in order if row in by_outcome.index]]

    ax = style.new_axes(ax, 8.0, 2.4 + 0.3 * len(table))
    unit = time_unit(table["max"].fillna(0).max())
    rows = np.arange(len(table))
    colors = [style.color(_OUTCOMES.index(outcome)) for _, outcome in table.index]
    ax.barh(rows, table["mean"] / UNIT_SECONDS[unit], 0.6, color=colors)
    ax.plot(table["max"] / UNIT_SECONDS[unit], rows, "|", color=style.theme().ink, markersize=12, clip_on=False)
    ax.set_yticks(rows, [f"{kind}, {outcome} ({count:,})" for (kind, outcome), count in table["size"].items()])
    ax.set_ylim(len(table) - 0.5, -0.5)
    style.start_at_zero(ax.xaxis)
    note = f"{run_caption(run)} Bars are means, and marks are maxima."
    return style.finish(ax, "Start delays", f"Wait for the item ({unit})", "Items (count)", note=note, grid="x")
