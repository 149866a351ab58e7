"""The nodes before and after a plan."""

from typing import Final

import numpy as np
import pandas as pd
from matplotlib.axes import Axes

from k8slab.analysis import style
from k8slab.errors import UnknownName
from k8slab.units import counted

HEIGHT: Final = 3.4
_COLUMNS: Final = {"cpu": "cpu_milli", "memory": "memory_bytes"}
_ROW_DISTANCE: Final = 1.35
# With more nodes than this, the gaps between them would hide the nodes.
_MAX_SEPARATED: Final = 150


def plot_nodes(usage: pd.DataFrame, resource: str, ax: Axes | None = None, note: str = "") -> Axes:
    """Draw a row of nodes for each value of `when` in a plan's `usage` frame. The fullest nodes come first."""
    if resource not in _COLUMNS:
        raise UnknownName("resource", resource, _COLUMNS)
    ax = style.new_axes(ax, height=HEIGHT)
    theme = style.theme()
    divisor, _ = style.for_people(resource)
    widest = usage.groupby("when")[f"allocatable_{_COLUMNS[resource]}"].sum().max() / divisor
    baselines = {when: -number * _ROW_DISTANCE for number, when in enumerate(usage["when"].unique())}
    labels = []
    for when, bottom in baselines.items():
        nodes = usage[usage["when"] == when]
        capacity = nodes[f"allocatable_{_COLUMNS[resource]}"].to_numpy() / divisor
        requested = nodes[f"requested_{_COLUMNS[resource]}"].to_numpy() / divisor
        share = np.minimum(np.divide(requested, capacity, out=np.zeros(len(nodes)), where=capacity > 0), 1)
        order = np.argsort(-share, kind="stable")
        ends = np.cumsum(capacity[order])
        gap = np.minimum(widest / 400, capacity[order] / 4) if len(nodes) <= _MAX_SEPARATED else 0
        edges = np.append(0, np.column_stack([ends - gap, ends]))
        areas = ("allocatable", np.ones(len(nodes)), theme.rule), ("requested", share[order], style.color(0))
        for name, heights, color in areas:
            label = name if bottom == 0 else style.NO_LEGEND
            steps = np.column_stack([heights, np.zeros(len(nodes))]).ravel()
            ax.stairs(bottom + steps, edges, baseline=bottom, fill=True, color=color, linewidth=0, label=label)
        labels.append(f"{when}\n{counted(len(nodes), 'node')}\n{requested.sum() / (capacity.sum() or 1):.0%} requested")
    ax.set_yticks([bottom + 0.5 for bottom in baselines.values()], labels)
    ax.tick_params(axis="y", length=0)
    ax.set_xlim(0, widest * 1.01 or 1)
    title = f"Requested {style.resource_name(resource)} by node"
    style.finish(ax, title, style.amount_label(resource), "", note=note, grid="none")
    style.legend(ax)
    return ax
