"""The fill of each bin of a packing."""

import numpy as np
from matplotlib.axes import Axes

from k8slab.analysis import style
from k8slab.units import counted
lazy from k8slab.experiments.bin_packing.result import Packing


def fill_plot(packing: Packing, ax: Axes | None = None) -> Axes:
    """Plot a heatmap with one row per dimension and one column per bin, fullest first."""
    ax = style.new_axes(ax, height=min(2.0 + 0.35 * len(packing.capacity), 9.0))
    percent = 100 * packing.loads / np.maximum(packing.capacity, 1)
    percent = percent[np.argsort(-percent.sum(axis=1), kind="stable")]
    dims = len(packing.capacity)
    if packing.bins:
        extent = (0.5, packing.bins + 0.5, dims - 0.5, -0.5)
        image = ax.imshow(percent.T, cmap="Blues", vmin=0, vmax=100, aspect="auto", extent=extent, interpolation="none")
        ax.figure.colorbar(image, ax=ax).set_label("Filled (% of capacity)", fontsize=style.text_size(ax, 10))
    if packing.lower_bound < packing.bins:
        ax.axvline(packing.lower_bound + 0.5, color=style.color(1), linestyle="--")
    ax.set_yticks(range(dims), [style.resource_name(name) for name in packing.dimensions])
    style.whole_ticks(ax.xaxis)
    note = "Optimal: equal to the lower bound"
    if not packing.optimal:
        note = f"Dashed line: the lower bound of {packing.lower_bound:,}"
    title = f"{packing.algorithm}: {counted(len(packing.sizes), 'item')} in {counted(packing.bins, 'bin')}"
    return style.finish(ax, title, "Bins, fullest first", "", note=note, grid="none")
