"""The page and the sections that the reports of experiments share."""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any

import pandas as pd

from k8slab.analysis.page import embed_figure, embed_plot, folded, grouped_block, section, template
from k8slab.analysis.style import PaperFigure
from k8slab.analysis.trials.contrast import Contrast, asked_contrasts, compares_variants, contrast_of
from k8slab.analysis.trials.effects import other_outcomes_text
from k8slab.analysis.trials.figure import draw_question
from k8slab.analysis.trials.plots import differences_height
from k8slab.analysis.trials.question import question_of
from k8slab.analysis.trials.table import pairing_note
from k8slab.analysis.trials.text import key_cells
from k8slab.analysis.trials.unsettled import unsettled_note
from k8slab.units import joined

if TYPE_CHECKING:
    from k8slab.experiments.result import TrialResult

Section = dict[str, Any]
Figure = dict[str, str]


def page(
    result: TrialResult,
    title: str,
    lead: dict[str, str] | None,
    facts: Iterable[Sequence[str]],
    sections: list[Section],
    notices: Sequence[object] = (),
    answer: str = "",
    metric: str | None = None,
    methods: str = "",
) -> str:
    """Return a self-contained HTML report. `lead` is the figure that answers its question, about `metric`."""
    manifest = result.manifest()
    answer = answer or result.answer()
    lead, first, further = question_sections(result, lead, metric)
    return template("sections.html").render(
        kind=manifest["kind"],
        title=title,
        answer=answer,
        lead=lead,
        facts=facts,
        notices=notices,
        sections=[*first, *sections[:1], *further, *sections[1:]],
        methods=methods or result.methods(),
        manifest=manifest,
    )


def question_sections(
    result: TrialResult, lead: Figure | None, metric: str | None = None
) -> tuple[Figure | None, list[Section], list[Section]]:
    """Return a report's first figure, and the sections to put before and after its own first section.

    With a question, its figure and its table come first. The report's own first figure, `lead`, then follows them.
    """
    contrasts = asked_contrasts(result, metric) if result.trials.metrics else []
    if not contrasts or not contrasts[0].others:
        return lead, [], []
    others = other_outcomes_text(result)
    further = [section("Other outcomes", others)] if others else []
    title = f"Against {contrasts[0].short_baseline if question_of(result) else contrasts[0].baseline}"
    if not question_of(result):
        return lead, [], [section(title, figures=[_differences_figure(result, contrasts[0])]), *further]
    blocks = [grouped_block(table) for table in result.__k8slab_page_tables__()]
    first = [section(title, result.__k8slab_page_note__()) | {"blocks": blocks}]
    first += [section("Overview", figures=[lead])] if lead else []
    return _question_figure(contrasts), first, further


def _question_figure(contrasts: Sequence[Contrast]) -> Figure:
    def make() -> PaperFigure:
        figure = PaperFigure(layout="constrained")
        draw_question(figure, contrasts, is_wide=True)
        return figure

    metrics = joined(contrast.heading for contrast in contrasts)
    return embed_figure(make, f"Means of {metrics}, and their paired differences from {contrasts[0].baseline}")


def _differences_figure(result: TrialResult, contrast: Contrast) -> Figure:
    description = f"Paired differences in {contrast.heading} from {contrast.baseline}"
    height = differences_height(len(contrast.others))
    return embed_plot(partial(result.plot.differences, contrast.metric), height, description)


def means_section(result: TrialResult, metrics: Sequence[str]) -> Section:
    """Return the table of means."""
    text = "Means over the seeds, with 95 % confidence intervals where the seeds differ."
    return section("Results", text, table=result.table(metrics))


def means_figures(result: TrialResult, metrics: Sequence[str]) -> list[dict[str, str]]:
    """Return one plot of the means per metric, unless the figure of a question has the means."""
    if compares_variants(result):
        return []
    height = 1.4 + 0.3 * len(result.trials.built_keys)
    return [embed_plot(partial(result.plot.means, name), height, result.heading(name)) for name in metrics]


def means_lead(result: TrialResult, metric: str) -> Figure | None:
    """Return the plot of one metric's means, as the first figure of a report without a question."""
    return next(iter(means_figures(result, [metric])), None)


def differences_sections(result: TrialResult, metrics: Sequence[str]) -> list[Section]:
    """Return the table of differences from the report's baseline, unless there are none."""
    contrasts = [contrast_of(result, metric) for metric in metrics]
    rows = []
    for contrast in contrasts:
        names = key_cells(contrast.trials.built_keys)
        for variant, test in sorted(contrast.tests.items()):
            p_value = "" if math.isnan(test.p_value) else f"{test.p_value:.3g}"
            cells = [contrast.heading, contrast.difference(variant), p_value, contrast.verdict(variant)]
            rows.append([*names[variant], *cells])
    if not rows:
        return []
    table = pd.DataFrame(rows, columns=[*result.trials.built_keys, "metric", "difference", "p-value", "verdict"])
    sections = [
        section("Differences", f"{pairing_note(contrasts[0])} {unsettled_note(*contrasts)}".strip(), table=table)
    ]
    return folded(sections) if question_of(result) else sections
