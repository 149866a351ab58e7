"""Requested and usable resources per zone, before and after a change."""

from __future__ import annotations

from typing import Final

import numpy as np
import pandas as pd
from matplotlib.axes import Axes
from matplotlib.patches import Patch

from k8slab.analysis import style
from k8slab.errors import UnknownName

_COLUMNS: Final = {"cpu": "cpu_milli", "memory": "memory_bytes"}
_BAR_HEIGHT: Final = 0.36


def plot_height(nodes: pd.DataFrame) -> float:
    """Return a figure height in inches that suits the number of zones."""
    return 1.7 + 0.55 * int(nodes["zone"].nunique())


def plot_zones(nodes: pd.DataFrame, resource: str, ax: Axes | None = None) -> Axes:
    """Draw two bars per zone from the `nodes` frame of a change. Only schedulable nodes count."""
    if resource not in _COLUMNS:
        raise UnknownName("resource", resource, _COLUMNS)
    ax = style.new_axes(ax, height=plot_height(nodes))
    column, (divisor, _) = _COLUMNS[resource], style.for_people(resource)
    zones = sorted(set(nodes["zone"]))
    sides = (("before", ("ready", "drained", "lost"), style.ACCENT), ("after", ("ready", "added"), style.SECOND))
    for number, (side, statuses, color) in enumerate(sides):
        usable = nodes[nodes["status"].isin(statuses)].groupby("zone")[[f"allocatable_{column}", f"{side}_{column}"]]
        capacity, requested = (usable.sum().reindex(zones, fill_value=0) / divisor).to_numpy().T
        positions = np.arange(len(zones)) + (number - 0.5) * (_BAR_HEIGHT + 0.04)
        outline = ax.barh(positions, capacity, _BAR_HEIGHT, color=style.RULE)
        ax.barh(positions, requested, _BAR_HEIGHT, color=color)
        pairs = zip(requested, capacity, strict=True)
        labels = [f"{used / total:.0%}" if total else "no nodes" for used, total in pairs]
        ax.bar_label(outline, labels, padding=4, color=style.FAINT, fontsize=9)
    ax.set_yticks(range(len(zones)), [zone or "no zone" for zone in zones])
    ax.invert_yaxis()
    ax.margins(x=0.08)
    handles = [Patch(color=color, label=f"requested {side}") for side, _, color in sides]
    style.finish(ax, f"Requested {style.resource_name(resource)} by zone", style.amount_label(resource), "", grid="x")
    style.legend(ax, handles=[*handles, Patch(color=style.RULE, label="allocatable")])
    return ax
