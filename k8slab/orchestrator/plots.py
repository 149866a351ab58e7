"""The plot of an orchestrator's history."""

from collections.abc import Callable
from typing import Any, Final, Protocol

import numpy as np
lazy import matplotlib.pyplot as plt
lazy import pandas as pd
lazy from matplotlib.axes import Axes
lazy from matplotlib.figure import Figure

from k8slab.analysis import style
from k8slab.analysis.frames import percent_column
from k8slab.analysis.plotting.plot_namespace import PlotNamespace
from k8slab.analysis.runtime.plots.time_axis import UNIT_SECONDS, time_unit
from k8slab.domain.instants import SECOND_NS
from k8slab.units import counted

_MAX_WORKLOADS: Final = 6
_PANEL_INCHES: Final = {"loads": 1.4, "replicas": 2.2, "utilization": 1.6, "failures": 1.6, "roles": 1.0}
# Converts times of the clock to positions on the axis.
Position = Callable[[Any], Any]


class Frames(Protocol):
    """The frames of an orchestrator, by name."""

    def __getitem__(self, name: str) -> pd.DataFrame: ...


def _timeline(frames: Frames) -> Figure:
    read = {name: frames[name] for name in ("loads", "replicas", "healing", "roles", "utilization")}
    cluster = read["utilization"]
    start_ns, end_ns = int(cluster["start_ns"].iloc[0]), int(cluster["end_ns"].iloc[-1])
    unit = time_unit((end_ns - start_ns) / SECOND_NS)

    def position(time_ns: Any) -> Any:
        return (np.asarray(time_ns) - start_ns) / SECOND_NS / UNIT_SECONDS[unit]

    has_content = {
        "loads": len(read["loads"]),
        "replicas": len(read["replicas"]),
        "utilization": True,
        "failures": len(read["healing"]) or cluster["nodes_failed"].any() or cluster["pods_pending"].any(),
        # A member without peers always leads.
        "roles": (read["roles"]["role"] != "leader").any(),
    }
    heights = {name: height for name, height in _PANEL_INCHES.items() if has_content[name]}
    figure, axes = plt.subplot_mosaic(
        [[name] for name in heights],
        sharex=True,
        figsize=(8.6, sum(heights.values()) + 0.6),
        height_ratios=list(heights.values()),
        layout="constrained",
        FigureClass=style.ReturnedFigure,
    )
    edges = position(np.append(cluster["start_ns"], end_ns))
    # The deployments that changed most often come first, and have the same color in each panel.
    names = list(read["replicas"]["workload"].value_counts().index)
    _utilization(axes["utilization"], cluster, edges)
    if "loads" in axes:
        _loads(axes["loads"], names, read["loads"], position, end_ns)
    if "replicas" in axes:
        _replicas(axes["replicas"], names, read["replicas"], position, end_ns)
    if "failures" in axes:
        _failures(axes["failures"], cluster, edges, read["healing"], position)
    for name, ax in axes.items():
        if name == "roles":
            _leaders(ax, read["roles"], position, end_ns)
        else:
            ax.margins(y=0.12)
            style.start_at_zero(ax.yaxis, at_least=1)
            style.legend(ax)
    lost = [name for name, frame in read.items() if frame.attrs["truncated"]]
    note = f". The oldest rows of {', '.join(lost)} were dropped." if lost else ""
    figure.axes[-1].set(xlabel=f"Time ({unit}){note}", xlim=(0, edges[-1] or 1))
    return figure


def _steps(ax: Axes, edges: Any, values: pd.Series, **keywords: Any) -> None:
    """Draw values that each hold from their edge to the next one."""
    ax.step(edges, np.append(values, values.iloc[-1]), where="post", **keywords)


def _loads(ax: Axes, names: list[str], loads: pd.DataFrame, position: Position, end_ns: int) -> None:
    loaded = [name for name in names if (loads["workload"] == name).any()]
    for name in loaded[:_MAX_WORKLOADS]:
        rows = loads[loads["workload"] == name]
        edges = position(np.append(rows["time_ns"], end_ns))
        _steps(ax, edges, rows["cpu_milli"] / 1000, label=name, color=style.color(names.index(name)))
    style.finish(ax, "Load", "", "CPU (cores)")


def _replicas(ax: Axes, names: list[str], replicas: pd.DataFrame, position: Position, end_ns: int) -> None:
    for index, name in enumerate(names[:_MAX_WORKLOADS]):
        rows = replicas[replicas["workload"] == name]
        edges = position(np.append(rows["time_ns"], end_ns))
        _steps(ax, edges, rows["ready"], label=f"{name}, ready", color=style.color(index))
        _steps(ax, edges, rows["desired"], color=style.color(index), linestyle=":", label=style.NO_LEGEND)
    ax.plot([], [], ":", color=style.theme().ink, label="desired")
    if len(names) > _MAX_WORKLOADS:
        ax.plot([], [], " ", label=f"{len(names) - _MAX_WORKLOADS:,} more not shown")
    style.finish(ax, "Replicas", "", "Pods")
    style.whole_ticks(ax.yaxis)


def _utilization(ax: Axes, cluster: pd.DataFrame, edges: Any) -> None:
    for index, resource in enumerate(cluster.attrs["resources"]):
        percent = cluster[percent_column(resource, "requested")]
        _steps(ax, edges, percent, label=style.resource_name(resource), **style.line(index))
    style.finish(ax, "Utilization of the ready nodes", "", "Requested (%)")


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
    style.finish(ax, "Failures", "", "Count")
    style.whole_ticks(ax.yaxis)


def _leaders(ax: Axes, roles: pd.DataFrame, position: Position, end_ns: int) -> None:
    """Draw one row of bars for each leader. A gap is a time without a known leader."""
    edges = position(np.append(roles["at_ns"], end_ns))
    leaders = sorted(set(roles["leader"]) - {""})
    for index, leader in enumerate(leaders):
        leads = (roles["leader"] == leader).to_numpy()
        ax.barh(index, np.diff(edges)[leads], left=edges[:-1][leads], height=0.6, color=style.color(index))
    style.finish(ax, f"Leader according to member {roles['member'].iloc[-1]}", "", "", grid="x")
    ax.set_yticks(range(len(leaders)), leaders)
    ax.set_ylim(max(len(leaders), 1) - 0.4, -0.6)


class OrchestratorPlots(PlotNamespace):
    """The plots of an orchestrator."""

    def timeline(self) -> Figure:
        """Plot the loads, the ready replicas, the utilization, the failures and the leader over time.

        Returns
        -------
        matplotlib.figure.Figure
            A new figure without the panels that would be empty.
        """
        return _timeline(self._result)
