"""Plots of node failures and of the performance of failure detectors."""

from __future__ import annotations

from typing import TYPE_CHECKING

import numpy as np
import numpy.typing as npt
from matplotlib.axes import Axes

from k8slab.analysis import style
from k8slab.analysis.runtime.time_axis import run_caption, scale_time_axis
from k8slab.domain.instants import SECOND_NS
from k8slab.errors import InputError
from k8slab.units import counted

if TYPE_CHECKING:
    import pandas as pd

    from k8slab.analysis.runtime.record import RunRecord


def failures(run: RunRecord, ax: Axes | None = None) -> Axes:
    """Plot the number of nodes that were down, and the number marked unreachable or not ready, over time.

    Raises InputError if no node was down or marked unreachable.
    """
    frames = run.frames
    outages = frames.detections[frames.detections["detector"] == _active_detector(run)]
    health = frames.health[frames.health["pod"].isna()]
    if not len(outages) and not len(health):
        raise InputError("nothing to plot: no node was down or marked unreachable. Pass faults to the Simulation")
    is_marked = (health["condition"] != "Ready").astype(int)
    # A node whose first change is a recovery was unhealthy from the start.
    was_marked = is_marked.groupby(health["node"], observed=True).shift().fillna(1 - is_marked).astype(int)
    initially_marked = int(was_marked[~health["node"].duplicated()].sum())
    edges, scale = scale_time_axis(np.array([0]), np.array([run.until_ns]))
    unit = edges[-1] / run.until_ns
    ax = style.new_axes(ax, 9.0, 4.0)
    down_at = np.concatenate([outages["down_s"], outages["up_s"]]) * 1e9
    down_delta = np.repeat([1, -1], len(outages))
    removed_ns = _removed_while_unreachable(health, frames.node_intervals)
    marked_at = np.concatenate([np.zeros(initially_marked), health["time_ns"].to_numpy(), removed_ns])
    marked_delta = np.concatenate([np.ones(initially_marked), is_marked - was_marked, np.full(len(removed_ns), -1)])
    marked = "marked unreachable or not ready" if (health["condition"] == "NotReady").any() else "marked unreachable"
    series = (("actually down", down_at, down_delta), (marked, marked_at, marked_delta))
    for position, (label, at, delta) in enumerate(series):
        order = np.argsort(at, kind="stable")
        times = np.concatenate([[0], at[order], [run.until_ns]]) * unit
        level = np.concatenate([[0], np.cumsum(delta[order])])
        # Use an area and a line, because two lines would mostly overlap.
        if position == 0:
            ax.stairs(level, times, fill=True, color=style.SECOND, alpha=0.35, linewidth=0, label=label)
        else:
            ax.stairs(level, times, baseline=None, color=style.ACCENT, linewidth=1.4, label=label)
    style.legend(ax)
    ax.set_ylim(bottom=0)
    ax.margins(x=0.0)
    style.whole_ticks(ax.yaxis)
    evicted, restarts = (run.metrics[name][0] for name in ("pods_evicted", "restarts"))
    note = f"{run_caption(run)} {counted(int(evicted), 'pod')} evicted, {counted(int(restarts), 'container restart')}."
    return style.finish(ax, "Node failures", f"Simulated time ({scale})", "Nodes", note=note)


def detectors(run: RunRecord, ax: Axes | None = None) -> Axes:
    """Plot the cumulative distribution of each failure detector's detection delay.

    Missed outages keep a line below 100 %. The legend shows the false positives. Raises InputError if no node was down.
    """
    scores = run.frames.detectors
    if not len(scores) or not scores["outages"].iloc[0]:
        raise InputError("nothing to plot: no node was down. Pass faults such as NodeFailures to the Simulation")
    detections = run.frames.detections
    ax = style.new_axes(ax, 7.8, 4.2)
    longest = np.nanmax([scores["delay_max_s"].max(), 1.0])
    for position, row in enumerate(scores.itertuples()):
        delay = np.sort(detections.loc[detections["detector"] == row.detector, "delay_s"].dropna().to_numpy())
        share = 100.0 * np.arange(len(delay) + 1) / row.outages
        name = f"{row.detector} ({row.wrong:,} of {row.suspicions:,})"
        times = np.concatenate([[0.0], delay, [1.05 * longest]])
        ax.stairs(share, times, baseline=None, label=name, linewidth=1.7, **style.line(position))
    style.legend(ax, "detector (false alarms)")
    ax.set_ylim(0, 103)
    ax.set_xlim(0, 1.05 * longest)
    outages = int(scores["outages"].iloc[0])
    note = f"{run_caption(run)} {counted(outages, 'node outage')}."
    return style.finish(ax, "Failure detection delay", "Time since outage start (s)", "Outages detected (%)", note=note)


def _removed_while_unreachable(health: pd.DataFrame, intervals: pd.DataFrame) -> npt.NDArray[np.float64]:
    """Return the removal times, in ns, of nodes that were removed while marked unreachable."""
    last = health.groupby("node", sort=False).tail(1)
    lost = last.loc[last["condition"] != "Ready", "node"]
    ended = intervals[(intervals["end"] != "still there") & intervals["node"].isin(lost)]
    return np.asarray(ended["ended_s"] * SECOND_NS, dtype=np.float64)


def _active_detector(run: RunRecord) -> str:
    scores = run.frames.detectors
    return str(scores["detector"].iloc[0]) if len(scores) else ""
