"""The HTML report and the notebook view of a plan."""

from functools import partial
from typing import Any, Final

from k8slab.analysis.reports.page import embed_plot, list_sections, notice_sections, report_page, section, template
from k8slab.operations.what_if.output.report import assumptions_section, page_content, table_macros, verdict_box
lazy from k8slab.operations.plans.answers import Plan
lazy from k8slab.operations.plans.output.plots import HEIGHT

_MAX_NOTEBOOK_ROWS: Final = 50


def render(plan: Plan) -> str:
    """Return the report as a self-contained page."""
    lead, memory = [
        embed_plot(partial(plan.plot, resource=resource), HEIGHT, f"Requested {resource} by node")
        for resource in ("cpu", "memory")
    ]
    content = page_content(plan) | _overview(plan)
    tables = [(part, size) for part, size in content["sections"] if not part.is_detail]
    details = [(part, size) for part, size in content["sections"] if part.is_detail]
    usage = "Save them as a script for bash. k8slab does not run them."
    assumptions = "The plan counts requests, not usage. Autoscalers do not act, and Jobs do not finish."
    if plan.built_replay is not None:
        assumptions += " Only the replay of the new requests has usage and HPAs."
    settings = {name: value for name, value in plan.inputs.items() if name in ("catalogue", "policy", "seed", "effort")}
    sections = [
        *list_sections("Why the plan fails", content["failures"]),
        *list_sections("Complete lists", content["complete_lists"]),
        *(section(part.title, html=table_macros().section_table(part, size)) for part, size in tables),
        *([section("Commands", usage, script="\n".join(plan.commands))] if plan.commands else []),
        section("Memory", figures=[memory], note="Each node is as wide as its capacity."),
        *list_sections("Checks, bounds and alternatives", content["notes"]),
        *list_sections("Notices that could change the plan", content["caveats"]),
        *([section("Details", html=table_macros().folded_sections(details))] if details else []),
        *notice_sections(content["notices"]),
        assumptions_section(plan, assumptions, settings),
    ]
    version = plan.inputs["versions"]["k8slab"]
    return report_page(
        "plan",
        plan.question,
        plan.text,
        sections,
        lead=lead,
        version=version,
        verdict=verdict_box(plan, ()),
        points=content["points"],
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
