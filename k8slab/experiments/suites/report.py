"""The HTML report of a run on a suite."""

from functools import partial
from typing import Any

from k8slab.analysis.methods.paragraphs import seeds_text
from k8slab.analysis.reports.page import Section, embed_plot, section
from k8slab.experiments.result_report import page, title_names
from k8slab.experiments.suites import text
from k8slab.experiments.suites.scaling_plots import SuiteBacktestPlots
lazy from k8slab.experiments.suites.result import SuiteComparison


def render(result: SuiteComparison, methods: str, has_replicas: bool) -> str:
    """Return the report as self-contained HTML. `methods` omits the caveats, which the answer and the notices give."""
    subject, plots, suite = result.subject, result.plot, result.manifest()["suite"]
    means = embed_plot(plots.iqm, 1.4 + 0.3 * len(result.policies), "The interquartile mean of each policy")
    leads = embed_plot(partial(plots.leads, subject), 1.8 + 0.22 * len(result.inputs), "The lead on each input")
    table, note = result._summary_table()
    tie = "zero" if result._exact.all() else "zero or not significant"
    sections = [
        section("Results", note, figures=[means], table=table),
        *([_replicas(result)] if has_replicas else []),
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
    if isinstance(plots, SuiteBacktestPlots):
        lead = embed_plot(plots.pareto, 4.2, "The replica-hours and the unserved load of each autoscaler")
    else:
        lead = embed_plot(plots.profile, 4.2, "The performance profile of each policy")
    noun = "autoscalers" if suite["command"] == "backtest" else "policies"
    title = f"{title_names(result.policies, noun)} on the suite {suite['name']}"
    return page(result, title, lead, facts, sections, result.notices, methods=methods)


def _replicas(result: Any) -> Section:
    worst_first = text.worst_first(result, result.subject)["input"]
    shown = {worst_first[len(worst_first) // 2]: "Typical load", worst_first[0]: "Worst load"}
    figures = [embed_plot(partial(result.plot.replicas, name), 3.4, kind, kind) for name, kind in shown.items()]
    note = f"The median and the worst load, by the factor by which {result.subject} is behind the best autoscaler."
    return section("Replicas and load", note, figures=figures)
