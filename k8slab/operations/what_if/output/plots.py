"""Requested and usable resources per zone, before and after a change."""

from typing import Final, NamedTuple

import numpy as np
import pandas as pd
from matplotlib.axes import Axes

from k8slab.analysis import style
from k8slab.errors import UnknownName

_COLUMNS: Final = {"cpu": "cpu_milli", "memory": "memory_bytes"}
_BAR_HEIGHT: Final = 0.36


class _Side(NamedTuple):
    """The bars before or after the change. `statuses` are those of the nodes that are schedulable then."""

    name: str
    statuses: tuple[str, ...]
    offset: float


_SIDES: Final = (
    _Side("before", ("ready", "drained", "lost", "removed"), offset=-0.2),
    _Side("after", ("ready", "added"), offset=0.2),
)


def plot_height(nodes: pd.DataFrame) -> float:
    """Return a figure height in inches that suits the number of zones."""
    return 1.7 + 0.55 * int(nodes["zone"].nunique())


def _is_schedulable(nodes: pd.DataFrame, side: _Side) -> pd.Series:
    # An answer that release 0.3.0 pickled lacks the column.
    if side.name == "before" and "was_schedulable" in nodes:
        return nodes["was_schedulable"]
    return nodes["status"].isin(side.statuses)


def plot_zones(nodes: pd.DataFrame, resource: str, ax: Axes | None = None) -> Axes:
    """Draw two bars per zone from the `nodes` frame of a change. Only schedulable nodes count."""
    if resource not in _COLUMNS:
        raise UnknownName("resource", resource, _COLUMNS)
    ax = style.new_axes(ax, height=plot_height(nodes))
    column = _COLUMNS[resource]
    divisor, _ = style.for_people(resource)
    zones = sorted(set(nodes["zone"]))
    for number, side in enumerate(_SIDES):
        usable = nodes[_is_schedulable(nodes, side)]
        by_zone = usable.groupby("zone")[[f"allocatable_{column}", f"{side.name}_{column}"]].sum()
        capacity, requested = (by_zone.reindex(zones, fill_value=0) / divisor).to_numpy().T
        positions = np.arange(len(zones)) + side.offset
        label = style.NO_LEGEND if number else "allocatable"
        outline = ax.barh(positions, capacity, _BAR_HEIGHT, color=style.theme().rule, label=label)
        ax.barh(positions, requested, _BAR_HEIGHT, color=style.color(number), label=f"requested {side.name}")
        pairs = zip(requested, capacity, strict=True)
        labels = [f"{used / total:.0%}" if total else "no nodes" for used, total in pairs]
        ax.bar_label(outline, labels, padding=4, color=style.theme().faint, fontsize=style.text_size(ax, 9))
    ax.set_yticks(range(len(zones)), [zone or "no zone" for zone in zones])
    ax.invert_yaxis()
    ax.margins(x=0.08)
    style.finish(ax, f"Requested {style.resource_name(resource)} by zone", style.amount_label(resource), "", grid="x")
    style.legend(ax)
    return ax
