"""Plots of a backtest: the trade-off between node cost and pod wait time."""

from __future__ import annotations

from typing import TYPE_CHECKING

import numpy as np

from k8slab.analysis import style
from k8slab.analysis.node_autoscaling.backtest_metrics import LABELS
from k8slab.units import counted, format_duration

if TYPE_CHECKING:
    from matplotlib.axes import Axes

    from k8slab.experiments.node_autoscaling.backtest import Backtest


def pareto(result: Backtest, x: str = "pending_p95", y: str = "cost", ax: Axes | None = None) -> Axes:
    """Plot two metrics with a small point per run, a large point per autoscaler mean, and the Pareto front.

    `x` and `y` are backtest metrics for which lower is better. Raises UnknownName for an unknown metric.
    """
    front = result.pareto(x, y)
    ax = style.new_axes(ax, 7.6, 4.6)
    means = result.frame.groupby("autoscaler", sort=False)[[x, y]].mean()
    for position, name in enumerate(result.names):
        runs = result.frame[result.frame["autoscaler"] == name]
        color = style.color(position)
        ax.scatter(runs[x], runs[y], s=14, color=color, alpha=0.45, linewidths=0)
        ax.scatter(means.loc[name, x], means.loc[name, y], s=80, color=color, label=name, zorder=3)
    best = means.loc[front].sort_values(x)
    front_label = "Pareto front" if len(best) > 1 else None
    ax.plot(best[x], best[y], color=style.FAINT, linewidth=1.0, linestyle=(0, (3, 2)), zorder=1, label=front_label)
    style.legend(ax)
    right = max(1.0, float(np.nanmax(result.frame[x].to_numpy(), initial=0.0)) * 1.06)
    # The left margin keeps points at zero from being clipped by the axis.
    ax.set_xlim(-0.02 * right, right)
    ax.margins(y=0.12)
    seeds = counted(result.frame["seed"].nunique(), "seed")
    note = f"{format_duration(result.until_ns)} simulated, {seeds}. Small points are runs; large points are means."
    (x_name, x_unit), (y_name, y_unit) = LABELS[x], LABELS[y]
    title = f"Trade-off between {y_name} and {x_name}"
    x_label, y_label = style.sentence(f"{x_name} ({x_unit})"), style.sentence(f"{y_name} ({y_unit})")
    return style.finish(ax, title, x_label, y_label, note=note)
