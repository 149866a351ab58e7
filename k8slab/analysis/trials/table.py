"""The table of an experiment, with one row per variant."""

from collections.abc import Sequence
from typing import Any

from k8slab.analysis.reports.latex import TextTable
from k8slab.analysis.trials.contrast import Contrast
from k8slab.analysis.trials.pairing import OWN
from k8slab.analysis.trials.study import Study
from k8slab.analysis.trials.text import key_cells

Column = tuple[str, list[str]]


def means_table(study: Study, metrics: Sequence[str], compared: Sequence[str] = (), baseline: Any = None) -> TextTable:
    """Return the means of `metrics`, and the difference and the verdict in those that are `compared`."""
    if not metrics:
        return TextTable(key_cells(study.trials.built_keys), columns=list(study.trials.built_keys))
    study.trials.warn(metrics)
    contrasts = [study.contrast(metric, baseline) for metric in metrics]
    stated = study.question.metrics
    columns: list[Column] = []
    last: list[Column] = []  # Further columns leave the main metrics in their positions.
    for contrast in contrasts:
        columns.append((contrast.heading, contrast.cells()))
        if contrast.metric in compared and (contrast.others or stated):
            (columns if stated else last).extend(_difference_columns(contrast, names_metric=len(stated) != 1))
    last[:0] = [(f"{one.heading}, {OWN}", one.own_cells()) for one in contrasts if one.pairing.own_values]
    columns += last
    keys = contrasts[0].trials.built_keys
    names = key_cells(keys)
    rows = [[*names[variant], *(cells[variant] for _, cells in columns)] for variant in study.row_order(contrasts[0])]
    return TextTable(rows, columns=[*keys, *(heading for heading, _ in columns)])


def _difference_columns(contrast: Contrast, *, names_metric: bool) -> list[Column]:
    prefix = f"{contrast.heading}: " if names_metric else ""
    variants = range(len(contrast.names))
    return [
        (f"{prefix}difference", list(map(contrast.difference, variants))),
        (f"{prefix}verdict", list(map(contrast.verdict, variants))),
    ]
