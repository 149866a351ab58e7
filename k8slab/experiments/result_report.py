"""The report of every experiment. A kind of experiment adds its own sections."""

import math
from collections.abc import Iterable, Sequence
from functools import partial
from typing import Any, Final

import pandas as pd

from k8slab.analysis.methods.paragraphs import paragraph
from k8slab.analysis.reports.page import (
    Image,
    Section,
    embed_figure,
    embed_plot,
    folded,
    grouped_block,
    report_page,
    section,
)
from k8slab.analysis.style import PaperFigure
from k8slab.analysis.trials.backlog import backlog_note, falls_behind
from k8slab.analysis.trials.contrast import Contrast
from k8slab.analysis.trials.figure import draw_question
from k8slab.analysis.trials.remarks import other_outcomes_text
from k8slab.analysis.trials.text import key_cells
from k8slab.analysis.trials.unsettled import unsettled_note
from k8slab.experiments.result_plots import differences_height
from k8slab.units import joined
lazy from k8slab.experiments.result import TrialResult

MAX_NAMES_IN_TITLE: Final = 3
_TESTS: Final = (
    "Runs are paired by seed, and parentheses give 95 % confidence intervals, without a correction. A difference is "
    "significant if its interval excludes 0, and a sign-flip test gives p <= 0.05 after Holm's correction within the "
    "metric. An exact difference has no test."
)


def title_names(names: Sequence[str], plural: str) -> str:
    """Return the variants for a title: by name if they are few, and otherwise by their number.

    >>> title_names(["fcfs", "easy"], "queues"), title_names(list("abcd"), "queues")
    ('fcfs and easy', '4 queues')
    """
    return joined(names) if len(names) <= MAX_NAMES_IN_TITLE else f"{len(names):,} {plural}"


def page(
    result: TrialResult,
    title: str,
    overview: Image | None,
    facts: Iterable[Sequence[str]],
    sections: list[Section],
    notices: Sequence[object] = (),
    methods: str = "",
    overview_call: str = "plot()",
) -> str:
    """Return a self-contained HTML report: the result's text, a figure, the table of its question, and `sections`.

    overview : the first figure; by default that of the means. The figure of a stated question precedes it
    overview_call : the call that draws `overview`
    """
    manifest = result.manifest()
    study = result._study()
    contrasts = study.contrasts
    first: list[Section] = []
    lead = overview
    if study.compares_variants:
        lead = _question_figure(contrasts)
        first = [_question_section(result), *([section("Overview", figures=[overview])] if overview else [])]
    elif contrasts:
        lead = overview or means_figure(result, contrasts[0].metric)
        if contrasts[0].others:
            first = [_question_section(result, _differences_figure(result, contrasts[0]))]
    if others := other_outcomes_text(study):
        first.append(section("Other outcomes", others))
    return report_page(
        manifest["kind"],
        title,
        result.text,
        [*first, *sections],
        lead=lead,
        facts=facts,
        notices=notices,
        methods=methods or result.methods(),
        manifest=manifest,
        plot_call=overview_call if overview and lead is overview else "plot()",
        names=result._users_names,
    )


def _question_section(result: TrialResult, *figures: Image) -> Section:
    title = f"Against {result._contrast().short_baseline}"
    tables, note = TrialResult._page_tables(result)  # A suite has its own table in another section.
    return section(title, note, figures=figures, blocks=list(map(grouped_block, tables)))


def _question_figure(contrasts: Sequence[Contrast]) -> Image:
    def make() -> PaperFigure:
        figure = PaperFigure(layout="constrained")
        draw_question(figure, contrasts, is_wide=True)
        return figure

    metrics = joined(contrast.heading for contrast in contrasts)
    return embed_figure(make, f"Means of {metrics}, and their paired differences from {contrasts[0].baseline}")


def _differences_figure(result: TrialResult, contrast: Contrast) -> Image:
    description = f"Paired differences in {contrast.heading} from {contrast.baseline}"
    height = differences_height(len(contrast.others))
    return embed_plot(partial(result.plot.differences, contrast.metric), height, description)


def means_figure(result: TrialResult, metric: str) -> Image:
    """Return the plot of one metric's means."""
    height = 1.4 + 0.3 * len(result.trials.built_keys)
    return embed_plot(partial(result.plot.means, metric), height, result.heading(metric))


def means_section(result: TrialResult, metrics: Sequence[str]) -> Section:
    """Return the table of means."""
    text = "Means over the seeds, with 95 % confidence intervals where the seeds differ."
    text += backlog_note(falls_behind(result.trials, *metrics))
    return section("Results", text, table=result.table(metrics))


def differences_sections(result: TrialResult, metrics: Sequence[str], baseline: Any = None) -> list[Section]:
    """Return the folded table of differences and p-values, unless there are none."""
    contrasts = [result._contrast(metric, baseline) for metric in metrics]
    rows = []
    for contrast in contrasts:
        names = key_cells(contrast.trials.built_keys)
        for variant in filter(contrast.tests.__contains__, result._row_order(contrast)):
            p_value = contrast.tests[variant].p_value
            p_text = "" if math.isnan(p_value) else f"{p_value:.3g}"
            rows.append(
                [*names[variant], contrast.heading, contrast.difference(variant), p_text, contrast.verdict(variant)]
            )
    if not rows:
        return []
    first = contrasts[0]
    table = pd.DataFrame(rows, columns=[*result.trials.built_keys, "metric", "difference", "p-value", "verdict"])
    scope = " in the same condition" if any(first.conditions) else ""
    method = _TESTS if table["p-value"].any() else ""
    text = paragraph(f"A difference is the row minus {first.baseline}{scope}.", method, unsettled_note(*contrasts))
    title = "Differences" if baseline is None else f"Differences from {baseline}"
    return folded([section(title, text, table=table)])
