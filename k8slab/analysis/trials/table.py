"""The table that answers a stated question."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from k8slab.analysis.latex import TextTable
from k8slab.analysis.trials.contrast import Contrast, asked_contrasts, contrast_of
from k8slab.analysis.trials.question import question_of
from k8slab.analysis.trials.text import key_cells

if TYPE_CHECKING:
    from k8slab.experiments.result import TrialResult


def focused_table(
    result: TrialResult, metrics: Sequence[str], means: Callable[[Contrast], list[str]] = Contrast.cells
) -> TextTable:
    """Return the means of `metrics`, with the difference and the verdict in each metric of the question.

    means : gives the cells of a metric's means
    """
    contrasts = asked_contrasts(result)
    keys = contrasts[0].trials.built_keys
    columns = []
    for metric in metrics:
        contrast = contrast_of(result, metric)
        columns.append((contrast.heading, means(contrast)))
        if metric in question_of(result).metrics:
            columns += _difference_columns(contrast, names_metric=len(contrasts) > 1)
    if not question_of(result).metrics:  # The columns of the default table keep their positions.
        columns += _difference_columns(contrasts[0], names_metric=True)
    rows = [[*names, *(cells[variant] for _, cells in columns)] for variant, names in enumerate(key_cells(keys))]
    return TextTable(rows, columns=[*keys, *(heading for heading, _ in columns)])


def _difference_columns(contrast: Contrast, *, names_metric: bool) -> list[tuple[str, list[str]]]:
    prefix = f"{contrast.heading}: " if names_metric else ""
    variants = range(len(contrast.names))
    return [
        (f"{prefix}difference", list(map(contrast.difference, variants))),
        (f"{prefix}verdict", list(map(contrast.verdict, variants))),
    ]


def pairing_note(contrast: Contrast) -> str:
    """Say how to read a table of differences."""
    if not contrast.others:
        return ""
    scope = " in the same condition" if any(contrast.conditions) else ""
    return (
        f"A difference is the row minus {contrast.baseline}{scope}, paired by seed. Parentheses give 95 % confidence "
        "intervals. Verdicts have Holm's correction within each metric; the intervals do not."
    )
