"""The table of an experiment, with one row per variant."""

from collections.abc import Sequence
from typing import Final

import numpy as np

from k8slab.analysis.reports.latex import TextTable
from k8slab.analysis.trials.contrast import Contrast
from k8slab.analysis.trials.pairing import OWN
from k8slab.analysis.trials.study import Study
from k8slab.analysis.trials.text import key_cells
from k8slab.domain.metrics.run_metrics import OVERFILLED

# More columns do not fit the width of a notebook.
MAX_COLUMNS: Final = 8
Column = tuple[str, list[str]]


def means_table(contrasts: Sequence[Contrast], rows: Sequence[int]) -> TextTable:
    """Return the means of some metrics."""
    columns = [(one.heading, one.cells()) for one in contrasts]
    return _table(contrasts[0], [*columns, *(column for one in contrasts for column in _own_columns(one))], rows)


def question_table(study: Study, others: Sequence[Contrast], limit: int = MAX_COLUMNS) -> TextTable:
    """Return the means and differences of a question, and the means of `others`, in at most `limit` columns.

    If not all fit, these have precedence: the means of the question, the differences in its first metric or in all
    stated ones, the guardrails that differ, the further differences, and other metrics, the user's first.
    """
    first, *further = study.contrasts
    stated = study.question.metrics
    shown = list(study.contrasts)
    for contrast in others:
        if not any(is_copy(contrast, other) for other in shown):
            shown.append(contrast)
    means = {one: [(one.heading, one.cells()), *_own_columns(one)] for one in shown}
    gaps = {one: _difference_columns(one, names_metric=len(stated) != 1) for one in study.contrasts}
    varying = [one for one in shown if len(set(one.cells())) > 1]
    varying.sort(key=lambda one: not one.record.is_users)
    guardrails = [one for one in varying if one.record.guardrail or one.record.name == OVERFILLED]
    guardrails.sort(key=lambda one: one.record.is_delay)
    by_precedence = [means[one] for one in study.contrasts]
    by_precedence += [gaps[one] for one in [first, *(further if stated else [])]]
    by_precedence += [means[one] for one in guardrails] + list(gaps.values()) + [means[one] for one in varying + shown]
    kept = list(means[first])
    for group in filter(None, by_precedence):
        if group[0] not in kept and first.trials.built_keys.shape[1] + len(kept) + len(group) <= limit:
            kept += group
    ordered = [column for one in shown for column in (*means[one], *gaps.get(one, ())) if column in kept]
    return _table(first, ordered, study.rows)


def is_copy(contrast: Contrast, other: Contrast) -> bool:
    """Return whether two metrics have the same means, so that a table needs only one. Equal constants are no copies."""
    are_shares = contrast.record.is_share and other.record.is_share
    are_close = np.allclose(contrast.means, other.means, atol=0, rtol=1e-3 if are_shares else 0)
    return contrast.metric == other.metric or bool(are_close and (are_shares or np.ptp(other.means)))


def _table(first: Contrast, columns: Sequence[Column], rows: Sequence[int]) -> TextTable:
    keys = first.trials.built_keys
    names = key_cells(keys)
    cells = [[*names[variant], *(texts[variant] for _, texts in columns)] for variant in rows]
    return TextTable(cells, columns=[*keys, *(heading for heading, _ in columns)])


def _own_columns(contrast: Contrast) -> list[Column]:
    return [(f"{contrast.heading}, {OWN}", contrast.own_cells())] if contrast.pairing.own_values else []


def _difference_columns(contrast: Contrast, *, names_metric: bool) -> list[Column]:
    if not contrast.others:
        return []
    prefix = f"{contrast.heading}: " if names_metric else ""
    variants = range(len(contrast.names))
    return [
        (f"{prefix}difference", list(map(contrast.difference, variants))),
        (f"{prefix}verdict", list(map(contrast.verdict, variants))),
    ]
