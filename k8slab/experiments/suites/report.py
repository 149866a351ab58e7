"""The HTML report of a run on a suite."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING, Any

from k8slab.analysis.methods.paragraphs import seeds_text
from k8slab.analysis.page import Draw, embed_plot, section
from k8slab.experiments.result_report import page
from k8slab.experiments.suites import text

if TYPE_CHECKING:
    from k8slab.experiments.suites.result import SuiteComparison


def render(
    result: SuiteComparison,
    contestants: str,
    methods: str,
    lead: tuple[Draw, str],
    details: Sequence[dict[str, Any]] = (),
) -> str:
    """Return the report as self-contained HTML. `lead` is its first plot, with a description.

    `methods` omits the caveats, which the answer and the notices give. `details` are sections that follow the results.
    """
    subject, plots, suite = result.subject, result.plot, result.manifest()["suite"]
    means = embed_plot(plots.iqm, 1.4 + 0.3 * len(result.policies), "The interquartile mean of each policy")
    leads = embed_plot(partial(plots.leads, subject), 1.8 + 0.22 * len(result.inputs), "The lead on each input")
    table, note = result._summary_table()
    tie = "zero" if result._exact.all() else "zero or not significant"
    sections = [
        section("Results", note, figures=[means], table=table),
        *details,
        section(
            f"{subject} on each input",
            f"A tie is a difference that is {tie}. The worst input is first in the table.",
            figures=[leads],
            table=text.input_table(result, subject),
        ),
        section("Repeat the worst input", "This call runs only that input.", code=result.worst_call()),
    ]
    facts = [
        ("Suite", f"{suite['name']}:{suite['selection']}"),
        ("Metric", result.heading(result.metric)),
        ("Seeds", seeds_text(result.seeds)),
    ]
    draw, description = lead
    title = f"{contestants} on the suite {suite['name']}"
    return page(result, title, embed_plot(draw, 4.2, description), facts, sections, result.notices, methods=methods)
