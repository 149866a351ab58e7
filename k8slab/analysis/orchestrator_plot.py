"""The plot of an orchestrator's history."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final, Protocol

import numpy as np
import pandas as pd

from k8slab.analysis import style
from k8slab.analysis.frames import percent_column
from k8slab.analysis.plot_namespace import PlotNamespace
from k8slab.analysis.runtime.plots.time_axis import UNIT_SECONDS, time_unit
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.resources import CPU, MEMORY
from k8slab.units import counted

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

_MAX_WORKLOADS: Final = 6
# Converts times of the clock to positions on the axis.
Position = Callable[[Any], Any]


class Frames(Protocol):
    """The frames of an orchestrator, by name."""

    def __getitem__(self, name: str) -> pd.DataFrame: ...


def _timeline(frames: Frames) -> Figure:
    import matplotlib.pyplot as plt
    from matplotlib.ticker import StrMethodFormatter

    read = {name: frames[name] for name in ("replicas", "scaling", "healing", "roles", "utilization")}
    cluster = read["utilization"]
    start_ns, end_ns = int(cluster["start_ns"].iloc[0]), int(cluster["end_ns"].iloc[-1])
    unit = time_unit((end_ns - start_ns) / SECOND_NS)

    def position(time_ns: Any) -> Any:
        return (np.asarray(time_ns) - start_ns) / SECOND_NS / UNIT_SECONDS[unit]

    figure, axes = plt.subplots(
        4,
        sharex=True,
        figsize=(8.6, 7.2),
        height_ratios=(3, 2, 2, 1.2),
        layout="constrained",
        FigureClass=style.ReturnedFigure,
    )
    edges = position(np.append(cluster["start_ns"], end_ns))
    _replicas(axes[0], read["replicas"], read["scaling"], position, end_ns)
    for index, resource in enumerate((CPU, MEMORY)):
        percent = cluster[percent_column(resource, "requested")]
        _steps(axes[1], edges, percent, label=style.resource_name(resource), **style.line(index))
    _failures(axes[2], cluster, edges, read["healing"], position)
    _leaders(axes[3], read["roles"], position, end_ns)

    lost = [name for name, frame in read.items() if frame.attrs["truncated"]]
    note = f"The oldest rows of {', '.join(lost)} were dropped." if lost else ""
    style.finish(axes[0], "Replicas", "", "Running pods", note=note)
    style.finish(axes[1], "Utilization of the ready nodes", "", "Requested")
    style.finish(axes[2], "Failures", "", "Count")
    member = read["roles"]["member"].iloc[-1]
    style.finish(axes[3], f"Leader according to member {member}", f"Time ({unit})", "", grid="x")
    for ax in axes[:3]:
        ax.set_ylim(0, 1.08 * ax.get_ylim()[1])
        if ax.get_legend_handles_labels()[0]:
            style.legend(ax)
    for ax in (axes[0], axes[2]):
        ax.set_ylim(0, max(ax.get_ylim()[1], 1))
        style.whole_ticks(ax.yaxis)
    axes[1].yaxis.set_major_formatter(StrMethodFormatter("{x:g} %"))
    axes[3].set_xlim(0, edges[-1] or 1)
    return figure


def _steps(ax: Axes, edges: Any, values: pd.Series[Any], **keywords: Any) -> None:
    """Draw values that each hold from their edge to the next one."""
    ax.step(edges, np.append(values, values.iloc[-1]), where="post", **keywords)


def _replicas(ax: Axes, replicas: pd.DataFrame, scaling: pd.DataFrame, position: Position, end_ns: int) -> None:
    """Draw the deployments that changed most often, with the autoscalers' steps."""
    names = replicas["workload"].value_counts().index
    for index, name in enumerate(names[:_MAX_WORKLOADS]):
        rows = replicas[replicas["workload"] == name]
        _steps(ax, position(np.append(rows["time_ns"], end_ns)), rows["running"], label=name, **style.line(index))
    steps = scaling[scaling["workload"].isin(names[:_MAX_WORKLOADS])]
    change = steps["desired"] - steps["replicas"]
    for rows, marker, label in ((steps[change > 0], "^", "scaled up"), (steps[change < 0], "v", "scaled down")):
        if len(rows):
            ax.plot(
                position(rows["time_ns"]), rows["desired"], marker, color=style.theme().ink, markersize=4, label=label
            )
    if len(names) > _MAX_WORKLOADS:
        ax.plot([], [], " ", label=f"{len(names) - _MAX_WORKLOADS:,} more not shown")
    if not len(names):
        ax.text(0.5, 0.5, "No deployments", transform=ax.transAxes, ha="center", color=style.theme().faint)


def _failures(ax: Axes, cluster: pd.DataFrame, edges: Any, healing: pd.DataFrame, position: Position) -> None:
    """Draw the failed nodes and the pending pods, and the number of each healing action at each time."""
    _steps(ax, edges, cluster["nodes_failed"], label="failed nodes", **style.line(1))
    if cluster["pods_pending"].any():
        _steps(ax, edges, cluster["pods_pending"], label="pending pods", **style.line(2))
    for index, (action, rows) in enumerate(healing.groupby("action")):
        counts = rows.groupby("time_ns").size()
        marker = style.MARKERS[index % len(style.MARKERS)]
        label = f"{action} ({counted(len(rows), 'event')})"
        ax.plot(position(counts.index), counts, marker, color=style.color(3 + index), markersize=5, label=label)


def _leaders(ax: Axes, roles: pd.DataFrame, position: Position, end_ns: int) -> None:
    """Draw one row of bars for each leader. A gap is a time without a known leader."""
    edges = position(np.append(roles["at_ns"], end_ns))
    leaders = sorted(set(roles["leader"]) - {""})
    for index, leader in enumerate(leaders):
        leads = (roles["leader"] == leader).to_numpy()
        ax.barh(index, np.diff(edges)[leads], left=edges[:-1][leads], height=0.6, color=style.color(index))
    ax.set_yticks(range(len(leaders)), leaders)
    ax.set_ylim(max(len(leaders), 1) - 0.4, -0.6)


class OrchestratorPlots(PlotNamespace):
    """The plots of an orchestrator."""

    def timeline(self) -> Figure:
        """Plot the replicas, the utilization, the failed nodes and the leader over time, with the actions taken.

        Returns
        -------
        matplotlib.figure.Figure
            A new figure with four panels.
        """
        return _timeline(self._result)
