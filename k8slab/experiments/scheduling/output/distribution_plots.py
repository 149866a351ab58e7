"""Cumulative distributions of utilization and stranded capacity over the nodes."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import TYPE_CHECKING, Union, cast

import numpy as np
import pandas as pd
from matplotlib.axes import Axes

from k8slab.analysis import style
from k8slab.analysis.frames import percent_column
from k8slab.analysis.overlays import shares_axes
from k8slab.analysis.utilization import stranded, utilization
from k8slab.domain.arrays import Floats
from k8slab.domain.resources import PODS
from k8slab.errors import InputError, UnknownName

if TYPE_CHECKING:
    from k8slab.experiments.scheduling.placement import Placement

Placements = Union["Placement", Mapping[str, "Placement"], Iterable["Placement"]]


@shares_axes
def utilization_distribution(placements: Placements, resource: str | None = None, ax: Axes | None = None) -> Axes:
    """Plot the cumulative distribution of node utilization.

    Parameters
    ----------
    placements : Placement, iterable of Placement, or mapping of str to Placement
        One placement gives a line per resource. Several give a line each, labeled by policy or by mapping key.
    resource : str, optional
        The resource to show; nodes that lack it are omitted. By default, all resources for one placement, and the most
        utilized resource for several.
    ax : matplotlib.axes.Axes, optional
        The axes to draw on. By default, a new figure is created.

    Returns
    -------
    matplotlib.axes.Axes
        The axes of the plot.

    Raises
    ------
    UnknownName
        If the resource is unknown.
    """
    title, lines = _lines(placements, resource, utilization, "utilization")
    ax = _draw(title, lines, style.new_axes(ax))
    return style.finish(
        ax,
        f"Node utilization{title[0]}",
        "Requested (% of the node's allocatable)",
        "Cumulative share of nodes (%)",
        note=_NOTE,
    )


@shares_axes
def stranding_distribution(placements: Placements, resource: str | None = None, ax: Axes | None = None) -> Axes:
    """Plot the cumulative distribution of stranded capacity per node.

    See `k8slab.analysis.stranded` for the definition.

    Parameters
    ----------
    placements : Placement, iterable of Placement, or mapping of str to Placement
        One placement gives a line per resource. Several give a line each, labeled by policy or by mapping key.
    resource : str, optional
        The resource to show; nodes that lack it are omitted. By default, all resources for one placement, and the most
        utilized resource for several.
    ax : matplotlib.axes.Axes, optional
        The axes to draw on. By default, a new figure is created.

    Returns
    -------
    matplotlib.axes.Axes
        The axes of the plot.

    Raises
    ------
    UnknownName
        If the resource is unknown.
    """
    title, lines = _lines(placements, resource, stranded, "stranded")
    ax = _draw(title, lines, style.new_axes(ax))
    return style.finish(
        ax,
        f"Stranded capacity per node{title[0]}",
        "Stranded (% of the node's allocatable)",
        "Cumulative share of nodes (%)",
        note=_NOTE,
    )


_NOTE = "Cumulative distribution over the nodes."
Title = tuple[str, str]  # (suffix of the plot title, legend title)


def _lines(
    placements: Placements, resource: str | None, frame_of: Callable[..., pd.DataFrame], measure: str
) -> tuple[Title, dict[str, Floats]]:
    """Return the titles, and the sorted values of each line by label."""
    by_label = _by_label(placements)
    if by_label is None:
        placement = cast("Placement", placements)
        frame = frame_of(placement)
        names = _resources(placement) if resource is None else [_check_resource(placement, resource)]
        lines = {style.resource_name(name): _sorted(frame, percent_column(name, measure)) for name in names}
        return ("", "resource"), {name: values for name, values in lines.items() if len(values)}
    first = next(iter(by_label.values()), None)
    if first is None:
        raise InputError("nothing to plot: expected at least one placement")
    chosen = _fullest(first) if resource is None else _check_resource(first, resource)
    lines = {name: _sorted(frame_of(item), percent_column(chosen, measure)) for name, item in by_label.items()}
    return (f": {style.resource_name(chosen)}", "placement"), lines


def _by_label(placements: Placements) -> dict[str, Placement] | None:
    """Return the placements by label, or None for a single placement."""
    if isinstance(placements, Mapping):
        return dict(placements)
    if not isinstance(placements, Iterable):
        return None
    by_label: dict[str, Placement] = {}
    for placement in placements:
        name = placement.policy.name
        by_label[name if name not in by_label else f"{name}, seed {placement.seed}"] = placement
    return by_label


def _resources(placement: Placement) -> list[str]:
    schema = placement.cluster.schema.union(placement.workload.schema)
    return [name for name in schema.names if name != PODS]


def _check_resource(placement: Placement, resource: str) -> str:
    names = _resources(placement)
    if resource not in names:
        raise UnknownName("resource", resource, names)
    return resource


def _fullest(placement: Placement) -> str:
    """Return the resource with the highest mean node utilization."""
    frame = utilization(placement)
    means = {name: float(frame[percent_column(name, "utilization")].mean()) for name in _resources(placement)}
    return max(means, key=lambda name: -1.0 if np.isnan(means[name]) else means[name])


def _sorted(frame: pd.DataFrame, column: str) -> Floats:
    return np.sort(frame[column].dropna().to_numpy(dtype=np.float64))


def _draw(title: Title, lines: Mapping[str, Floats], ax: Axes) -> Axes:
    """Draw each line as a cumulative step function."""
    top = max((100.0, *(float(values[-1]) for values in lines.values() if len(values))))
    for position, (name, values) in enumerate(lines.items()):
        # 1,000 steps exceed screen resolution, and many more make the files slow to render.
        at = np.unique(np.linspace(0, len(values) - 1, min(len(values), 1000)).round().astype(np.int64))
        share = 100.0 * (at + 1) / len(values)
        x, y = np.concatenate(([0.0], values[at], [top])), np.concatenate(([0.0], share, [100.0]))
        ax.step(x, y, where="post", linewidth=1.8, label=name, **style.line(position))
    style.percent_axes(ax, top)
    style.legend(ax, title[1])
    return ax
