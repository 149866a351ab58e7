"""The HTML report and the notebook view of a what-if answer."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final

from k8slab.analysis.page import embed_plot, template
from k8slab.analysis.what_if.text import finding_groups, sections

if TYPE_CHECKING:
    from k8slab.operations.what_if.answers import Answer

_MAX_ROWS: Final = 2000
_MAX_NOTEBOOK_ROWS: Final = 50
# A notebook folds the findings after this many causes, and shortens the list of workloads of each.
_MAX_NOTEBOOK_CAUSES: Final = 4
# The figures of a summary that are shown even if they are 0.
_MAIN_COUNTS: Final = ("moved", "pending", "more_replicas", "removable")


def render(answer: Answer) -> str:
    """Return the report as a self-contained page."""
    from k8slab.analysis.what_if.lead import lead_figure
    from k8slab.analysis.what_if.plots import plot_height, plot_zones

    tables = answer.tables
    figures = []
    if "workloads" in tables:
        for resource in ("cpu", "memory"):
            draw = partial(plot_zones, tables["nodes"], resource)
            figures.append(embed_plot(draw, plot_height(tables["nodes"]), f"Requested {resource} by zone"))
    lead = lead_figure(tables)
    if lead is None and figures:
        lead = figures.pop(0)
    counts = {name: value for name, value in answer.summary.items() if isinstance(value, int)}
    facts = [(name.replace("_", " "), f"{count:,}") for name, count in counts.items() if count or name in _MAIN_COUNTS]
    return template("what_if.html").render(
        title=answer.question,
        verdict=answer.headline,
        answer=answer.text,
        accept_to_pass=answer.accept_to_pass,
        lead=lead,
        facts=facts,
        figures=figures,
        inputs=answer.inputs,
        **page_content(answer),
    )


def notebook_view(answer: Answer) -> str:
    """Return the verdict and the first findings as an HTML fragment, with everything else folded."""
    return template("what_if_view.html").render(
        question=answer.question,
        headline=answer.headline,
        shown=_MAX_NOTEBOOK_CAUSES,
        **page_content(answer, _MAX_NOTEBOOK_ROWS),
    )


def page_content(answer: Answer, max_rows: int = _MAX_ROWS) -> dict[str, Any]:
    """Return the parts of an answer that its report and its notebook view share."""
    important = {*map(str, answer.unevaluated), *answer.caveats()}
    return {
        "scope": answer.scope,
        "findings": finding_groups(answer)[:max_rows],
        "unevaluated": answer.unevaluated,
        "caveats": answer.caveats(),
        "notes": answer.__k8slab_notes__,
        "commands": answer.commands,
        "sections": [(section.head(max_rows), section.size) for section in sections(answer)],
        "notices": [notice for notice in answer.notices if notice.message not in important],
    }
