"""The first figure of the comparison report, and its sections that hold plots."""

from collections.abc import Mapping
from functools import partial
from typing import Any, Final

from k8slab.analysis import style
from k8slab.analysis.reports.page import embed_plot, folded, section
from k8slab.experiments.scheduling.output.comparison_plots import (
    allocation_curve,
    allocation_panels,
    policy_comparison,
    stranding_comparison,
    unscheduled_demand,
)
from k8slab.experiments.scheduling.output.distribution_plots import by_placement
from k8slab.experiments.scheduling.output.metric_text import label_of
from k8slab.experiments.scheduling.output.packing_plots import packing
from k8slab.units import joined
lazy from k8slab.experiments.scheduling.comparison import Comparison
lazy from k8slab.experiments.scheduling.placement import Placement

# More curves than this overlap, so the report shows only some policies, each in a panel of its own.
_MAX_CURVES: Final = 4


def lead_figure(comparison: Comparison) -> dict[str, str]:
    """Return the first figure: the headline metric of each policy."""
    return embed_plot(
        lambda ax: policy_comparison(comparison, ax=ax),
        1.6 + 0.27 * len(comparison.policies),
        f"{label_of(next(iter(comparison.leading_metrics), comparison.headline))} by policy, with confidence intervals",
    )


def figure_sections(comparison: Comparison, examples: Mapping[str, Placement]) -> list[dict[str, Any]]:
    """Return the sections. `examples` are the placements to show node by node, the best policy's first."""
    # If the workload fits, all allocation curves are the same straight line.
    arrivals = [_arrivals(comparison)] if comparison.headline.endswith("_allocated_percent") else []
    return [_stranding(comparison), *folded([*arrivals, _nodes(examples, comparison.dominant)])]


def _stranding(comparison: Comparison) -> dict[str, Any]:
    text = "Stranded capacity is free but unusable, because its node lacks another resource that pods need."
    figure = embed_plot(
        lambda ax: stranding_comparison(comparison, ax=ax),
        1.5 + 0.36 * len(comparison.policies),
        "Stranded capacity by policy and resource, with confidence intervals",
    )
    return section("Stranded capacity", text, figures=[figure])


def _arrivals(comparison: Comparison) -> dict[str, Any]:
    name = style.resource_name(comparison.dominant)
    text = (
        f"Demand is measured in {name}, the most requested resource relative to capacity. A policy follows the dotted "
        "diagonal while it places every pod, and falls below it when pods become unschedulable. Bands show the range "
        "over the seeds."
    )
    shown = comparison.ranked()
    subject = f"{name} allocated by each policy against arrived demand"
    if len(shown) <= _MAX_CURVES:
        allocation = embed_plot(lambda ax: allocation_curve(comparison, comparison.dominant, ax=ax), 4.6, subject)
    else:
        featured = {*shown[:2], comparison.baseline, shown[-1]}
        shown = [policy for policy in shown if policy in featured]
        allocation = embed_plot(partial(allocation_panels, comparison, shown), 3.2, subject)
        text += (
            " The figures show the two best policies, the baseline and the worst policy. The gray lines are the "
            "others. In Python, plot.allocation() shows all policies."
        )
    unscheduled = embed_plot(
        partial(unscheduled_demand, comparison, shown), 4.6, f"Unscheduled {name} demand by policy"
    )
    return section("Allocation as pods arrive", text, figures=[allocation, unscheduled])


def _nodes(examples: Mapping[str, Placement], resource: str) -> dict[str, Any]:
    name = style.resource_name(resource)
    packings = [
        embed_plot(partial(packing, placement, 60, resource), 3.9, f"{name} allocation per node: {title}", title)
        for title, placement in examples.items()
    ]
    seed = next(iter(examples.values())).seed
    distributions = [
        embed_plot(partial(by_placement, examples, measure, resource), 3.6, f"Distribution of {subject} over the nodes")
        for measure, subject in {"utilization": f"{name} utilization", "stranded": f"stranded {name}"}.items()
    ]
    text = f"Shown: {joined(list(examples))}, for seed {seed}. Each bar is a node, and each block is a pod."
    return section("Allocation per node", text, figures=[*packings, *distributions])
