"""The first figure of the comparison report, and its sections that hold plots."""

from collections.abc import Mapping
from functools import partial
from typing import Any

from k8slab.analysis import style
from k8slab.analysis.reports.page import Draw, embed_plot, folded, section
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
    figures = [
        embed_plot(*_allocation(comparison), f"{name} allocated by each policy against arrived demand"),
        embed_plot(partial(unscheduled_demand, comparison), 4.6, f"Unscheduled {name} demand by policy"),
    ]
    return section("Allocation as pods arrive", text, figures=figures)


def _allocation(comparison: Comparison) -> tuple[Draw, float]:
    """The allocation plot and its height. More than four curves overlap, so each gets its own panel."""
    count = len(comparison.policies)
    if count <= 4:
        return lambda ax: allocation_curve(comparison, comparison.dominant, ax=ax), 4.6
    # The panels are four to a row, and `-(-a // b)` divides and rounds up.
    return partial(allocation_panels, comparison), 0.6 + 2.3 * -(-count // 4)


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
