"""The report of a sweep, a self-contained HTML file."""

from collections.abc import Iterable, Sequence
from itertools import starmap
from typing import Any, Final

import pandas as pd

from k8slab.analysis import style
from k8slab.analysis.outcomes import leads_with_tradeoff
from k8slab.analysis.reports.page import embed_plot, folded, section
from k8slab.analysis.trials.guardrails import with_guardrails
from k8slab.analysis.trials.labels import Label, label_text, parameter_heading
from k8slab.analysis.trials.question import question_of
from k8slab.domain.metrics.run_metrics import DETECTOR_TRADEOFF
from k8slab.experiments.result_report import MAX_NAMES_IN_TITLE, differences_sections, means_section, page
from k8slab.experiments.sweeps.effect_text import EFFECTS_METHOD, effects_table
from k8slab.units import counted, joined
lazy from k8slab.experiments.sweeps.result import Sweep

_MAX_FAILURES: Final = 20


def render(sweep: Sweep, metrics: Iterable[str] | None = None) -> str:
    """Return the report as HTML with embedded plots."""
    stated = question_of(sweep).metrics
    shown = list(stated) or sweep.trials.select(sweep._plot_metrics() if metrics is None else metrics)
    sections = [_failures(sweep)] if len(sweep.built_failures) else []
    figures = (
        {} if sweep._study().compares_variants else {metric: _plots(sweep, metric) for metric in shown if sweep.grid}
    )
    lead = None
    if len(stated) > 1 or (figures and leads_with_tradeoff(shown)):
        lead = _tradeoff(sweep, *(stated[:2] or DETECTOR_TRADEOFF))
    elif figures:
        lead = figures[shown[0]].pop(0)
    # The report has the test of each metric that its text names.
    tested = list(dict.fromkeys([*sweep._metrics, *shown[:1]]))
    tables = [
        effects_table(sweep, name) for name in tested if not question_of(sweep) and sweep._parameter_effects(name)
    ]
    if tables:
        sections.append(section("Effects of the parameters", EFFECTS_METHOD, table=pd.concat(tables)))
    if shown and not (stated and sweep._study().compares_variants):
        sections.append(means_section(sweep, with_guardrails(sweep.trials, shown)))
    sections += differences_sections(sweep, tested)
    sections += folded(section(_title(sweep, metric), figures=plots) for metric, plots in figures.items() if plots)
    counts = {
        "combinations": sweep.trials.built_keys,
        "seeds": sweep.seeds,
        "runs": sweep.built_frame,
        "failed": sweep.built_failures,
    }
    facts = [(name, f"{len(items):,}") for name, items in counts.items()]
    title = _title(sweep, shown[0]) if shown else sweep.name
    title = joined([title, *map(sweep.heading, stated[1:])])
    title += f"{',' if stated[1:] else ''} by {joined(starmap(_with_values, sweep.grid.items()))}" if sweep.grid else ""
    return page(sweep, title, lead, facts, sections)


def _with_values(parameter: str, labels: Sequence[Label]) -> str:
    """Return a parameter for a title, with its values if they are few."""
    heading = parameter_heading(parameter)
    if len(labels) > MAX_NAMES_IN_TITLE:
        return heading
    values = ", ".join(map(label_text, labels))
    return f"{heading.removesuffix(')')}: {values})" if heading.endswith(")") else f"{heading} ({values})"


def _tradeoff(sweep: Sweep, x: str, y: str) -> dict[str, str] | None:
    """Return the plot of two metrics against each other, unless no combination has both."""
    if not (sweep.intervals(x)["mean"].notna() & sweep.intervals(y)["mean"].notna()).any():
        return None
    return embed_plot(lambda ax: sweep.plot.tradeoff(x, y, ax), 4.0, f"{_title(sweep, y)} against {sweep.heading(x)}")


def _title(sweep: Sweep, metric: str) -> str:
    return style.sentence(sweep.heading(metric))


def _plots(sweep: Sweep, metric: str) -> list[dict[str, str]]:
    title = _title(sweep, metric)
    figures = [
        embed_plot(lambda ax: sweep.plot._largest_effects(metric, ax), 4.0, f"{title}, with confidence intervals")
    ]
    if sum(len(labels) > 1 for labels in sweep.grid.values()) > 1:
        figures.append(embed_plot(lambda ax: sweep.plot.heatmap(metric, ax=ax), 3.8, f"{title}, as a heatmap"))
    return figures


def _failures(sweep: Sweep) -> dict[str, Any]:
    listed = sweep.built_failures.drop(columns="traceback").head(_MAX_FAILURES)
    text = (
        f"{counted(len(sweep.built_failures), 'run')} failed. The frame `failures` has all errors and their tracebacks."
    )
    return section("Failed runs", text, table=listed.map(label_text), plain=True)
