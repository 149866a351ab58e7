"""The plots of placements and comparisons, as `result.plot` offers them."""

from __future__ import annotations

from inspect import unwrap
from typing import cast

from matplotlib.axes import Axes

from k8slab.analysis.overlays import shares_axes
from k8slab.analysis.plot_namespace import PlotNamespace, bind
from k8slab.experiments.result_plots import TrialPlots
from k8slab.experiments.scheduling.output.comparison_plots import (
    allocation_curve,
    policy_comparison,
    stranding_comparison,
)
from k8slab.experiments.scheduling.output.distribution_plots import stranding_distribution, utilization_distribution
from k8slab.experiments.scheduling.output.packing_plots import heatmap, packing


class PlacementPlots(PlotNamespace):
    """The plots of a placement, available as `placement.plot`."""

    packing = bind(packing)
    heatmap = bind(heatmap)

    @shares_axes
    def utilization(self, ax: Axes | None = None) -> Axes:
        """Plot the cumulative distribution of node utilization, with one line per resource.

        Parameters
        ----------
        ax : matplotlib.axes.Axes, optional
            The axes to draw on. By default, a new figure is created.

        Returns
        -------
        matplotlib.axes.Axes
            The axes of the plot.
        """
        return cast(Axes, unwrap(utilization_distribution)(self._result, ax=ax))

    @shares_axes
    def stranding(self, ax: Axes | None = None) -> Axes:
        """Plot the cumulative distribution of stranded capacity per node, with one line per resource.

        Parameters
        ----------
        ax : matplotlib.axes.Axes, optional
            The axes to draw on. By default, a new figure is created.

        Returns
        -------
        matplotlib.axes.Axes
            The axes of the plot.
        """
        return cast(Axes, unwrap(stranding_distribution)(self._result, ax=ax))

    def __repr__(self) -> str:
        return "<plots of a placement: .packing() .heatmap() .utilization() .stranding()>"


class ComparisonPlots(TrialPlots):
    """The plots of a comparison, available as `comparison.plot`."""

    allocation = shares_axes(bind(allocation_curve))
    policies = bind(policy_comparison)
    stranding = bind(stranding_comparison)

    def __repr__(self) -> str:
        return "<plots of a comparison: .allocation() .differences() .policies() .stranding()>"
