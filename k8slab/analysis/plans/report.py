"""The HTML report of a plan."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from k8slab.analysis.page import embed_plot, template
from k8slab.analysis.what_if.report import page_content

if TYPE_CHECKING:
    from k8slab.operations.plans.answers import Plan


def render(plan: Plan) -> str:
    """Return the report as a self-contained page."""
    from k8slab.analysis.plans.plots import HEIGHT

    lead, memory = [
        embed_plot(partial(plan.plot, resource=resource), HEIGHT, f"Requested {resource} by node")
        for resource in ("cpu", "memory")
    ]
    numbers = {name: value for name, value in plan.summary.items() if type(value) in (int, float)}
    facts = [(name.replace("_", " "), f"{round(value, 3):,}") for name, value in numbers.items()]
    return template("plan.html").render(
        title=plan.question,
        answer=plan.headline,
        facts=facts,
        lead=lead,
        figures=[memory],
        inputs=plan.inputs,
        is_replayed=plan.replay is not None,
        **page_content(plan),
    )
