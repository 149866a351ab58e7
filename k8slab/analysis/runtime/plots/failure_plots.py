"""Plots of node failures and of the performance of failure detectors."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import numpy as np
import numpy.typing as npt
from matplotlib.axes import Axes

from k8slab.analysis import style
from k8slab.analysis.runtime.plots.time_axis import UNIT_SECONDS, run_caption, scale_time_axis, time_unit
from k8slab.domain.arrays import Floats
from k8slab.domain.instants import SECOND_NS
from k8slab.errors import InputError
from k8slab.units import counted, format_duration

if TYPE_CHECKING:
    import pandas as pd

    from k8slab.analysis.runtime.record import RunRecord

_PHASES: Final = ("until detection", "until eviction", "until rescheduling", "until ready")
_MAX_RECOVERIES: Final = 15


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
    # The factor from nanoseconds to the unit of the time axis.
    unit = edges[-1] / run.until_ns
    ax = style.new_axes(ax, 9.0, 4.0)
    # Each curve is given by the times at which its count changes, and by the change at each time.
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


def recoveries(run: RunRecord, ax: Axes | None = None) -> Axes:
    """Plot the time of each recovery as a bar, split into its phases. An unfinished one lasts until the run ends.

    Of more than 15, it shows the unfinished and the longest. Raises InputError if no failure took a replica.
    """
    frame = run.recoveries
    until_s = run.until_ns / SECOND_NS
    if not len(frame):
        raise InputError(
            "nothing to plot: no failure took a Deployment or a StatefulSet below its desired replicas. "
            "Pass faults to the Simulation"
        )
    shown = frame.sort_values("recovery_s", ascending=False, na_position="first", kind="stable")
    shown = shown.head(_MAX_RECOVERIES).sort_index()
    edges_s = _phase_edges_s(shown, until_s)
    unit = time_unit(edges_s.max())
    edges = edges_s / UNIT_SECONDS[unit]
    ax = style.new_axes(ax, 9.0, max(2.6, 1.6 + 0.3 * len(shown)))
    positions = np.arange(len(shown))
    for phase, label in enumerate(_PHASES):
        widths = edges[:, phase + 1] - edges[:, phase]
        ax.barh(positions, widths, 0.7, left=edges[:, phase], color=style.color(phase), label=label)
    is_open = shown["recovered_s"].isna().to_numpy()
    markers = []
    if is_open.any():
        ends = edges[is_open, -1]
        markers = ax.plot(
            ends, positions[is_open], ">", color=style.theme().ink, label="never recovered", clip_on=False
        )
    columns = shown["workload"], shown["cause"], shown["start_s"]
    ax.set_yticks(positions, [_recovery_label(*row) for row in zip(*columns, strict=True)])
    ax.set(xlim=(0, 1.04 * edges.max()), ylim=(len(shown) - 0.4, -0.6))
    style.legend(ax, handles=[*ax.containers[-len(_PHASES) :], *markers])
    note = run_caption(run)
    if len(shown) < len(frame):
        note += f" The {len(shown)} worst of {len(frame):,} recoveries."
    if unfinished := int(frame["recovered_s"].isna().sum()):
        note += f" {unfinished:,} never recovered."
    return style.finish(ax, "Time to recover", f"Time since the failure began ({unit})", "", note=note, grid="x")


def _phase_edges_s(frame: pd.DataFrame, until_s: float) -> Floats:
    """Return float64[rows, 5]: the start and the end of each phase, in seconds since the failure began."""
    end_s = frame["recovered_s"].fillna(until_s)
    detected_s = frame["detected_s"].fillna(end_s)
    # A pod that is not evicted waits for its container or its node, which belongs to the last phase.
    evicted_s = frame["evicted_s"].fillna(detected_s)
    rescheduled_s = frame["rescheduled_s"].fillna(end_s.where(frame["evicted_s"].notna(), detected_s))
    edges_s = np.column_stack([frame["start_s"], detected_s, evicted_s, rescheduled_s, end_s])
    return np.asarray(np.maximum.accumulate(edges_s, axis=1) - edges_s[:, :1])


def _recovery_label(workload: str, cause: str, start_s: float) -> str:
    first, *others = cause.split(", ")
    more = f" and {len(others)} more" if others else ""
    return f"{workload} at {format_duration(round(start_s) * SECOND_NS)}: {first}{more}"


def _removed_while_unreachable(health: pd.DataFrame, intervals: pd.DataFrame) -> npt.NDArray[np.float64]:
    """Return the removal times, in ns, of nodes that were removed while marked unreachable."""
    last = health.groupby("node", sort=False).tail(1)
    lost = last.loc[last["condition"] != "Ready", "node"]
    ended = intervals[(intervals["end"] != "still there") & intervals["node"].isin(lost)]
    return np.asarray(ended["ended_s"] * SECOND_NS, dtype=np.float64)


def _active_detector(run: RunRecord) -> str:
    scores = run.frames.detectors
    return str(scores["detector"].iloc[0]) if len(scores) else ""
