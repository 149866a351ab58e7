"""Find a column that tells several series apart, so that their samples are never read as one series."""

import re
from collections.abc import Mapping
from typing import Final

import numpy as np
lazy import pandas as pd

from k8slab.datasets.tables.advice import TableAdvice
from k8slab.datasets.tables.cells import cell_text
from k8slab.datasets.tables.column import Numbers
from k8slab.datasets.tables.headings import squash
from k8slab.datasets.tables.times import DAY_S
from k8slab.domain.arrays import Ints
from k8slab.errors import InputError
from k8slab.units import joined

_OBJECT: Final = re.compile(
    "name|(?:pod|container|namespace|workload|deployment|service|app|node|host|instance|machine|server|vm"
    "|series|metric)(?:name|id)?"
)
_METRIC: Final = re.compile("(?:metric|measure|measurement|kpi|resource|variable)(?:name|type)?")
_PLACE: Final = re.compile(
    "(?:aws|gcp|azure|cloud|grid|availability|bidding)?"
    "(?:region|zone|az|location|country|site|datacent(?:er|re)|cluster|account|provider|platform)(?:name|id|code|key)?"
)
_IDENTIFIER: Final = re.compile(rf"(?i:(?:\b|_|\buu?|{_OBJECT.pattern})id)$|[a-z]I[dD]$")
# Series take turns if the label changes in this share of the steps, and this share of each label's steps is regular.
_CHANGING_SHARE: Final = 0.4
_REGULAR_SHARE: Final = 0.8
# A series resumes after another if its value is this many times closer to its own last one than to the other's.
_RESUMING_FACTOR: Final = 4
_SAMPLED_CELLS: Final = 100
_SHOWN_SERIES: Final = 5


def is_identifier(cells: pd.Series) -> bool:
    """Return whether a column has the heading of an identifier, and does not start with fractional amounts."""
    return _IDENTIFIER.search(str(cells.name)) is not None and not _has_fractions(cells)


def describes_values(heading: str) -> bool:
    """Return whether the cells under a heading say what the values of their rows measure."""
    return _METRIC.fullmatch(squash(heading)) is not None or squash(heading) in ("unit", "units")


def _has_fractions(cells: pd.Series) -> bool:
    return bool(cells.dropna().head(_SAMPLED_CELLS).astype(str).str.fullmatch(r"\d*[.,]\d*[1-9]\d*").any())


def refuse_several_series(
    origin: str, labels: pd.DataFrame, advice: TableAdvice, others: Mapping[str, str], *, can_select: bool = True
) -> None:
    """Raise InputError if there are `labels`, which separate series. `others` has further calls, by purpose.

    `can_select` says that the reader has the argument `where`.
    """
    if labels.empty:
        return
    series = labels.astype(object).map(cell_text).fillna("").drop_duplicates().to_dict("records")
    calls = [f"{advice.call(where=where)} to read only that series" for where in series[:_SHOWN_SERIES] if can_select]
    if not any(_METRIC.fullmatch(squash(heading)) for heading in labels):
        calls += [f"{call} to {purpose}" for purpose, call in others.items()]
    problem = f"{origin}: the rows are {len(series):,} series, which differ in {joined(map(repr, labels))}."
    remedy = "Pass one of these:" if can_select else "Keep the rows of one series" + (", or pass:" if calls else ".")
    raise InputError("\n  ".join([f"{problem} {advice.found}. {remedy}", *calls]))


def separating(
    labels: pd.DataFrame, seconds: Numbers, values: Numbers | None = None, *, has_step: bool = False
) -> pd.DataFrame:
    """Return the columns that label several series among the rows. `seconds` and `values` are those of each row."""
    return labels.loc[
        :, [not _has_fractions(cells) and _separates(cells, seconds, values, has_step) for _, cells in labels.items()]
    ]


def separating_within(
    labels: pd.DataFrame, series: Ints, seconds: Numbers, values: Numbers, *, has_step: bool = False
) -> pd.DataFrame:
    """Like `separating`, for rows that already form several series. `series` has the code of each row's.

    A column is judged by the longest series in which it varies. The result has the rows of that series.
    """
    sizes = np.bincount(series)
    for _, cells in labels.items():
        if _has_fractions(cells):
            continue
        codes = cells.astype(str).factorize(use_na_sentinel=False)[0]
        some_code = np.zeros(len(sizes), dtype=np.int64)
        some_code[series] = codes
        varies = np.bincount(series, codes != some_code[series]) > 0
        rows = series == (sizes * varies).argmax()
        if varies.any() and _separates(cells[rows], seconds[rows], values[rows], has_step):
            return separating(labels[rows], seconds[rows], values[rows], has_step=has_step)
    return labels.iloc[:0]


def _separates(cells: pd.Series, seconds: Numbers, values: Numbers | None, has_step: bool) -> bool:
    """Return whether the values of a column label series that overlap in time.

    A column that only describes the samples of one series, such as a status or a weekday, does not. With `has_step`,
    the times are only row numbers, so series that follow each other count too.
    """
    codes, labels = cells.astype(str).factorize(use_na_sentinel=False)
    order = np.lexsort((codes, seconds))
    if _METRIC.fullmatch(squash(str(cells.name))) and len(labels) > 1:
        return not labels.str.match(r"[-+.]?\d", na=False).any()
    changes = np.count_nonzero(np.diff(codes[order]))
    # A column of numbers under a heading such as "server" may be a series itself.
    has_numbers = labels[:10].str.fullmatch(r"[-+]?[\d,]*\.?[\d,]+(?:e-?\d+)? ?[^\d\s]*", na=False).any()
    is_object = _OBJECT.fullmatch(squash(str(cells.name))) is not None
    is_place = _PLACE.fullmatch(squash(str(cells.name))) is not None
    names_objects = is_identifier(cells) or is_place or (is_object and not has_numbers)
    if changes < len(labels):  # Each label has one period to itself.
        return has_step and len(labels) > 1 and (is_place or (names_objects and len(labels) < len(codes)))
    is_listed_by_label = (np.diff(codes) >= 0).all() and np.bincount(codes).min() > 1
    if is_listed_by_label or names_objects:
        return True
    if values is not None and not has_numbers and _resume(codes[order], seconds[order], values[order]):
        return True
    if changes < _CHANGING_SHARE * len(codes):
        return False
    steps = pd.Series(seconds[order]).groupby(codes[order]).diff().dropna()
    if has_numbers and not is_object:
        # Numbers also repeat within one series, as minutes do. They are labels only if their samples come in bursts.
        gaps = np.diff(np.unique(seconds))
        if not len(gaps) or np.quantile(gaps, 0.25) * len(labels) > steps.median() / 2:
            return False
    is_regular = np.isclose(steps, steps.median(), rtol=0.25).mean() >= _REGULAR_SHARE
    # A label that returns only after a day or more is a time of day or a weekday.
    return bool(is_regular and len(steps) >= len(labels) and steps.median() < DAY_S)


def _resume(codes: Ints, seconds: Numbers, values: Numbers) -> bool:
    """Return whether the values of several labels go on where they left off. The rows are in the order of time.

    This finds series with uneven times, such as prices. Evenly spaced samples are evidence of a single series.
    """
    intervals = np.diff(seconds)
    if np.isclose(intervals, np.median(intervals), rtol=0.25).mean() >= _REGULAR_SHARE:
        return False
    rows = pd.DataFrame({"code": codes, "value": values}).dropna()
    to_previous = rows["value"].diff().abs()
    to_own = rows.groupby("code")["value"].diff().abs()
    is_change = rows["code"].diff() != 0
    returns = is_change & to_own.notna()
    if rows["code"][returns].nunique() < 2:
        return False
    # A class of values, such as "low" and "high", changes with a step of the usual size.
    usual_step = to_own.mean()
    return bool(to_previous[returns].mean() > _RESUMING_FACTOR * max(usual_step, to_own[returns].mean()))
