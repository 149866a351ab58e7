"""The plot of the users' response times over time."""

from typing import Final

import numpy as np
import pandas as pd
from matplotlib.axes import Axes

from k8slab.analysis import style
from k8slab.analysis.call_graph.summary import CallSummary
from k8slab.analysis.runtime.metric_text import format_metric
from k8slab.analysis.runtime.plots.time_axis import bin_edges, draw_steps, over_time, run_caption
from k8slab.domain.arrays import Floats
from k8slab.errors import InputError
lazy from k8slab.analysis.runtime.record import RunRecord

# The tallest bar of failures reaches this share of the height of the axes.
_FAILURE_HEIGHT: Final = 0.25


def summary_to_plot(run: RunRecord) -> CallSummary:
    """Return the summary of a run's call graph. Raises InputError if it has none."""
    if run._call_summary is None or not run.until_ns:
        raise InputError("nothing to plot: the run has simulated no requests. Pass Simulation(call_graph=...)")
    return run._call_summary


@over_time
def end_to_end(run: RunRecord, ax: Axes | None = None) -> Axes:
    """Plot the users' response times over time, with the goal and the share of failed requests.

    With several kinds of request, it shows the p99 of each. Raises InputError if the run has no call graph.
    """
    goals_ms = summary_to_plot(run).goals_ms
    frame = run.built_frames._built_in("end_to_end")
    ax = style.new_axes(ax, 9.0, 4.0)
    edges, unit = bin_edges(frame.drop_duplicates("start_s"), ax)
    if len(goals_ms) == 1:
        lines = {name: frame[f"{name}_ms"] for name in ("p99", "p95", "mean")}
    else:
        lines = {f"p99 of {kind}": frame.loc[frame["kind"] == kind, "p99_ms"] for kind in goals_ms}
    for position, (label, times_ms) in enumerate(lines.items()):
        # During failures, all percentiles equal the timeout. The first line then stays on top.
        zorder = 2 + 1 / (position + 2)
        draw_steps(ax, times_ms, edges, color=style.color(position), linewidth=1.3, label=label, zorder=zorder)

    goal_ms, *other_goals = set(goals_ms.values())
    if other_goals:
        for position, (kind, own_ms) in enumerate(goals_ms.items()):
            ax.axhline(own_ms, color=style.color(position), linestyle="--", linewidth=1, label=f"goal of {kind}")
    else:
        ax.axhline(goal_ms, color=style.theme().ink, linestyle="--", linewidth=1, label="goal")
    ax.set_yscale("log")
    ax.set_xlim(0, edges[-1])
    _draw_failures(ax, frame, edges)
    style.legend(ax)
    x_label = f"Simulated time ({unit})"
    return style.finish(ax, "Response times, end to end", x_label, "Response time (ms)", note=run_caption(run))


def _draw_failures(ax: Axes, frame: pd.DataFrame, edges: Floats) -> None:
    """Draw the share of failed requests as bars along the bottom, and keep the curves above them."""
    failed = (frame["failed_percent"] * frame["finished"]).groupby(frame["start_s"]).sum()
    percent = (failed / frame.groupby("start_s")["finished"].sum()).fillna(0).to_numpy()
    if not percent.any():
        return
    bottom, top = np.log(ax.get_ylim())
    ax.set_ylim(*np.exp([top - (top - bottom) / (1 - _FAILURE_HEIGHT), top]))
    heights = _FAILURE_HEIGHT * percent / percent.max()
    ax.fill_between(
        edges,
        np.append(heights, heights[-1]),
        step="post",
        transform=ax.get_xaxis_transform(),
        color=style.theme().faint,
        linewidth=0,
        label=f"failed, up to {format_metric(percent.max(), 'percent')}",
    )
