"""The HTML report and the notebook view of a what-if answer."""

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any, Final

import pandas as pd

from k8slab.analysis.reports.cautions import without_repeats
from k8slab.analysis.reports.page import (
    Cell,
    Section,
    Verdict,
    embed_plot,
    list_sections,
    notice_sections,
    report_page,
    section,
    template,
)
from k8slab.operations.what_if.findings.kinds import OUTAGE
from k8slab.operations.what_if.output import text
from k8slab.units import shortened
lazy from k8slab.operations.what_if.answers import Answer
lazy from k8slab.operations.what_if.output.lead import lead_figure
lazy from k8slab.operations.what_if.output.plots import plot_height, plot_zones

_MAX_ROWS: Final = 2000
_MAX_NOTEBOOK_ROWS: Final = 50
_MAX_FINDING_LINES: Final = 50
# This many remedies fit the first screen of a report.
_MAX_REMEDIES: Final = 3
# A notebook folds the findings after this many causes, and shortens the list of workloads of each.
_MAX_NOTEBOOK_CAUSES: Final = 4
# The figures of a summary that are shown even if they are 0.
_MAIN_COUNTS: Final = ("moved", "pending", "more_replicas", "removable")
_ASSUMPTIONS: Final = (
    "Autoscalers act only if the question says so, Jobs do not finish, and new pods become ready as soon as they are "
    "scheduled."
)


def render(answer: Answer) -> str:
    """Return the report as a self-contained page."""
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
    content = page_content(answer)
    capacity = "Only schedulable nodes count. Percentages are the requested share of the allocatable amount."
    follows = f", which follows {answer.inputs['policy_follows']}" if "policy_follows" in answer.inputs else ""
    settings = {"policy": f"{answer.inputs['policy']}{follows}", "seed": answer.inputs["seed"]}
    sections = [
        *_finding_sections(content["findings"]),
        *list_sections("Refused or not evaluated", answer.unevaluated, note=_accept_advice(answer)),
        *list_sections("Notices that could change the verdict", content["caveats"]),
        section("Details", html=table_macros().folded_sections(content["sections"])),
        *([section("Capacity", capacity, figures=figures)] if figures else []),
        *notice_sections(content["notices"]),
        assumptions_section(answer, _ASSUMPTIONS, settings),
    ]
    return report_page(
        "what-if",
        answer.question,
        without_repeats(answer.text, " ".join(answer._reworded_in_headline)),
        sections,
        lead=lead,
        facts=facts,
        version=answer.inputs["versions"]["k8slab"],
        verdict=verdict_box(answer, content["findings"]),
        scope=answer.scope,
    )


def verdict_box(answer: Answer, findings: Sequence[text.FindingGroup]) -> Verdict | None:
    """Return the verdict, with the remedies of the first failing findings, or of the outages of a safe change."""
    if not (kind := answer._shown_verdict):
        return None
    problems = text.finding_groups(answer, OUTAGE) if kind == OUTAGE else [group for group in findings if group.fails]
    remedied = [group for group in problems if group.remedy]
    remedies = [(_first_line(group.lines), group.remedy) for group in remedied[:_MAX_REMEDIES]]
    if answer.accept_to_pass:
        remedies.append((str(answer.unevaluated[0]), _accept_advice(answer)))
    return Verdict(kind, answer.headline, remedies, omitted=len(remedied[_MAX_REMEDIES:]), next_step=_next_step(answer))


def _next_step(answer: Answer) -> str:
    """Say what to do about the outage of a safe change; empty for other verdicts."""
    if answer._shown_verdict != OUTAGE:
        return ""
    return (
        "Decide whether you can accept the outage. If not, let it fail the check: add --fail-on default,outage, "
        'or pass fail_on="default,outage" in Python.'
    )


def _first_line(lines: Sequence[str]) -> str:
    """Return the first line of a finding, and the objects with which its other lines begin."""
    first, *others = lines
    objects = dict.fromkeys(line.partition(": ")[0] for line in others)
    return f"{first}; also {shortened(objects, _MAX_REMEDIES)}" if others else first


def _accept_advice(answer: Answer) -> str:
    objects = ",".join(answer.accept_to_pass)
    return f"To let it pass after a review, add --accept {objects}." if objects else ""


def table_macros() -> Any:
    """Return the functions that write the tables of an answer as HTML."""
    return template("what_if_parts.html").module


def _finding_sections(findings: Sequence[text.FindingGroup]) -> list[Section]:
    if not findings:
        return []
    note = "Each remedy was simulated together with the change, unless it says otherwise." if findings[0].remedy else ""
    return [section("Findings", html=table_macros().finding_table(findings, _MAX_FINDING_LINES), note=note)]


def assumptions_section(answer: Answer, assumptions: str, settings: Mapping[str, object]) -> Section:
    """Return the last section, with the cluster and the settings of a question."""
    cluster = answer.inputs["cluster"]
    rows = [("cluster", Cell(cluster["source"], f"sha256 {cluster['sha256']}")), *settings.items()]
    table = pd.DataFrame(rows, columns=["input", "value"])
    return section("Inputs and assumptions", assumptions, table=table, plain=True)


def notebook_view(answer: Answer) -> str:
    """Return the verdict and the first findings as an HTML fragment, with everything else folded."""
    return template("what_if_view.html").render(
        question=answer.question,
        headline=answer.headline,
        next_step=_next_step(answer),
        shown=_MAX_NOTEBOOK_CAUSES,
        **page_content(answer, _MAX_NOTEBOOK_ROWS),
    )


def page_content(answer: Answer, max_rows: int = _MAX_ROWS) -> dict[str, Any]:
    """Return the parts of an answer that its report and its notebook view share."""
    important = {*map(str, answer.unevaluated), *answer.caveats()}
    return {
        "verdict": answer._shown_verdict,
        "scope": answer.scope,
        "findings": text.finding_groups(answer)[:max_rows],
        "unevaluated": answer.unevaluated,
        "caveats": answer.caveats(),
        "notes": answer._answer_notes,
        "commands": answer.commands,
        "sections": [(part.head(max_rows), part.size) for part in text.sections(answer)],
        "notices": [notice for notice in answer.notices if notice.message not in important],
    }
