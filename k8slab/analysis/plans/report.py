"""The HTML report and the notebook view of a plan."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final

from k8slab.analysis.page import embed_plot, template
from k8slab.analysis.what_if.report import page_content

if TYPE_CHECKING:
    from k8slab.operations.plans.answers import Plan

_MAX_NOTEBOOK_ROWS: Final = 50


def render(plan: Plan) -> str:
    """Return the report as a self-contained page."""
    from k8slab.analysis.plans.plots import HEIGHT

    lead, memory = [
        embed_plot(partial(plan.plot, resource=resource), HEIGHT, f"Requested {resource} by node")
        for resource in ("cpu", "memory")
    ]
    return template("plan.html").render(
        title=plan.question,
        answer=plan.text,
        lead=lead,
        facts=[],
        figures=[memory],
        inputs=plan.inputs,
        is_replayed=plan.built_replay is not None,
        **_overview(plan),
        **page_content(plan),
    )


def notebook_view(plan: Plan) -> str:
    """Return the overview as an HTML fragment, with everything else folded."""
    content = page_content(plan, _MAX_NOTEBOOK_ROWS)
    return template("plan_view.html").render(headline=plan.headline, **_overview(plan), **content)


def _overview(plan: Plan) -> dict[str, Any]:
    return {
        "points": _joined_lines(plan.overview[len(plan.headline_lines) :]),
        "complete_lists": _joined_lines(plan.complete_lists),
        "failures": [*plan.unevaluated, *plan.explanations],
    }


def _joined_lines(lines: list[str]) -> list[str]:
    """Join each indented line to the line that it continues, since a browser breaks lines itself."""
    return "\n".join(lines).replace("\n  ", " ").splitlines()
