"""The report of one placement, a self-contained HTML file."""

from functools import partial
from typing import Final

import pandas as pd

from k8slab.analysis import style
from k8slab.analysis.reports.latex import TextTable
from k8slab.analysis.reports.page import Image, Section, embed_plot, report_page, section
from k8slab.domain.cluster.job_columns import ignored_job_columns
from k8slab.experiments.methods import placement_methods
from k8slab.experiments.scheduling.output.packing_plots import packing
from k8slab.units import counted
lazy from k8slab.experiments.scheduling.placement import Placement

_DRAWN_NODES: Final = 60
_UNSCHEDULABLE_GROUPS: Final = 10


def table(placement: Placement) -> TextTable:
    """Return the main figures of a placement as text."""
    rows = [("pods placed", f"{placement.placed:,}"), ("pods not placed", f"{len(placement) - placement.placed:,}")]
    for resource, percent in placement.allocated_percent().items():
        rows.append((f"{style.resource_name(resource)} allocated (%)", f"{percent:.2f}"))
    return TextTable(rows, columns=["metric", placement.policy.name])


def render(placement: Placement) -> str:
    """Return the report as HTML with embedded plots."""
    manifest, name = placement.manifest(), placement.policy.name
    settings = {key: value for key, value in manifest.items() if key not in ("order", "departures")}  # one per pod
    return report_page(
        "placement",
        f"{name} on {counted(len(placement.cluster), 'node')}",
        placement.text,
        [*unschedulable_sections(placement, _UNSCHEDULABLE_GROUPS), *_nodes(placement)],
        lead=_packing(placement),
        facts=list(table(placement).itertuples(index=False, name=None)),
        notices=(
            *dict.fromkeys([*placement.cluster.notices, *placement.workload.notices]),
            *ignored_job_columns(placement.workload.labels),
        ),
        methods=placement_methods(placement),
        plot_call=f'plot.packing({_DRAWN_NODES}, "{_fullest(placement)}")',
        manifest=settings,
    )


def unschedulable_sections(placement: Placement, limit: int) -> list[Section]:
    """Return the table of the largest groups of unschedulable pods, unless all pods have a node."""
    groups = placement.unschedulable(limit=limit)
    listed = pd.DataFrame({"first pod": groups["first_pod"], "pods": groups["unplaced"], "reason": groups["message"]})
    text = "The largest groups of identical pods that have no node."
    if not placement.is_given:
        text = (
            f"The largest groups of identical pods that {placement.policy.name} could not place with seed "
            f"{placement.seed}. Each pod is attempted once."
        )
    return [section("Unschedulable pods", text, table=listed, plain=True)] if len(groups) else []


def _packing(placement: Placement) -> Image | None:
    if not placement.allocated_percent():
        return None
    return embed_plot(partial(packing, placement, _DRAWN_NODES, _fullest(placement)), 3.9, "Allocation per node")


def _fullest(placement: Placement) -> str:
    allocated = placement.allocated_percent()
    return max(allocated, key=allocated.__getitem__, default="cpu")


def _nodes(placement: Placement) -> list[Section]:
    if not placement.allocated_percent():
        return []
    figures = [
        embed_plot(lambda ax: placement.plot.utilization(ax=ax), 3.6, "Distribution of node utilization"),
        embed_plot(lambda ax: placement.plot.stranding(ax=ax), 3.6, "Distribution of stranded capacity"),
    ]
    return [section("Allocation per node", figures=figures)]
