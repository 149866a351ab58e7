"""The plots of placements and comparisons, as `result.plot` offers them."""

from k8slab.analysis.plotting.overlays import shares_axes
from k8slab.analysis.plotting.plot_namespace import PlotNamespace, bind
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
    utilization = shares_axes(bind(utilization_distribution))
    stranding = shares_axes(bind(stranding_distribution))


class ComparisonPlots(TrialPlots):
    """The plots of a comparison, available as `comparison.plot`."""

    allocation = shares_axes(bind(allocation_curve))
    policies = bind(policy_comparison)
    stranding = bind(stranding_comparison)
