"""Cumulative distributions of utilization and stranded capacity over the nodes."""

from collections.abc import Callable, Mapping
from typing import Final

import numpy as np
import pandas as pd
from matplotlib.axes import Axes

from k8slab.analysis import style
from k8slab.analysis.frames import percent_column
from k8slab.analysis.utilization import stranded, utilization
from k8slab.domain.cluster.resources import PODS
lazy from k8slab.experiments.scheduling.placement import Placement

# By measure: the function that gives its frame, the title, and the label of the axis.
_MEASURES: Final[dict[str, tuple[Callable[..., pd.DataFrame], str, str]]] = {
    "utilization": (utilization, "Node utilization", "Requested (% of the node's allocatable)"),
    "stranded": (stranded, "Stranded capacity per node", "Stranded (% of the node's allocatable)"),
}


def utilization_distribution(placement: Placement, ax: Axes | None = None) -> Axes:
    """Plot the cumulative distribution of node utilization, with one line per resource."""
    return _by_resource(placement, "utilization", ax)


def stranding_distribution(placement: Placement, ax: Axes | None = None) -> Axes:
    """Plot the cumulative distribution of stranded capacity per node, with one line per resource.

    See `k8slab.analysis.stranded` for the definition.
    """
    return _by_resource(placement, "stranded", ax)


def _by_resource(placement: Placement, measure: str, ax: Axes | None) -> Axes:
    frame_of, title, label = _MEASURES[measure]
    frame = frame_of(placement)
    resources = [name for name in placement.cluster.schema.union(placement.workload.schema).names if name != PODS]
    lines = {style.resource_name(name): frame[percent_column(name, measure)] for name in resources}
    return _draw({name: values for name, values in lines.items() if values.count()}, title, label, "resource", ax)


def by_placement(placements: Mapping[str, Placement], measure: str, resource: str, ax: Axes | None = None) -> Axes:
    """Plot "utilization" or "stranded" of one resource, with one line per placement. Nodes that lack it are omitted."""
    frame_of, title, label = _MEASURES[measure]
    lines = {name: frame_of(placement)[percent_column(resource, measure)] for name, placement in placements.items()}
    return _draw(lines, f"{title}: {style.resource_name(resource)}", label, "placement", ax)


def _draw(lines: Mapping[str, pd.Series], title: str, label: str, legend_title: str, ax: Axes | None) -> Axes:
    """Draw each line as a cumulative step function."""
    ax = style.new_axes(ax)
    top = np.nanmax([100.0, *(percent.max() for percent in lines.values())])
    for position, (name, percent) in enumerate(lines.items()):
        values = np.sort(percent.dropna().to_numpy(np.float64))
        # 1,000 steps exceed screen resolution, and many more make the files slow to render.
        at = np.unique(np.linspace(0, len(values) - 1, min(len(values), 1000)).round().astype(np.int64))
        share = 100.0 * (at + 1) / len(values)
        x, y = np.concatenate(([0.0], values[at], [top])), np.concatenate(([0.0], share, [100.0]))
        ax.step(x, y, where="post", linewidth=1.8, label=name, **style.line(position))
    style.percent_axes(ax, top)
    style.legend(ax, legend_title)
    note = "Cumulative distribution over the nodes."
    return style.finish(ax, title, label, "Cumulative share of nodes (%)", note=note)
