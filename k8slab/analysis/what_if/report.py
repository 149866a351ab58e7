"""The HTML report of a what-if answer."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from k8slab.analysis.page import embed_plot, template
from k8slab.analysis.what_if.plots import plot_height, plot_zones
from k8slab.analysis.what_if.text import sections, table_section

if TYPE_CHECKING:
    from k8slab.experiments.cluster_what_if.answers import Answer

_MAX_ROWS: Final = 2000
# The figures of a summary that are shown even if they are 0.
_MAIN_COUNTS: Final = ("moved", "pending", "more_replicas", "removable")


def render(answer: Answer) -> str:
    """Return the report as a self-contained page."""
    tables = answer.tables
    listed = sections(answer)
    figures = []
    if "workloads" in tables:
        if len(tables["workloads"]):
            listed.append(table_section("Affected workloads", tables["workloads"]))
        for resource in ("cpu", "memory"):
            draw = partial(plot_zones, tables["nodes"], resource)
            figures.append(embed_plot(draw, plot_height(tables["nodes"]), f"Requested {resource} by zone"))
    counts = {name: value for name, value in answer.summary.items() if isinstance(value, int)}
    facts = [(name.replace("_", " "), f"{count:,}") for name, count in counts.items() if count or name in _MAIN_COUNTS]
    return template("what_if.html").render(
        title=answer.question,
        answer=answer.text,
        facts=facts,
        sections=[(section.head(_MAX_ROWS), section.size) for section in listed],
        figures=figures,
        notices=answer.notices,
        inputs=answer.inputs,
    )
