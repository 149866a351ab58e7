"""Find a column that tells several series apart, so that their samples are never read as one series."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, Final

import numpy as np
import numpy.typing as npt

from k8slab.datasets.tables.cells import cell_text
from k8slab.datasets.tables.column import Numbers
from k8slab.datasets.tables.headings import squash
from k8slab.datasets.tables.times import DAY_S

if TYPE_CHECKING:
    import pandas as pd

_OBJECT: Final = re.compile(
    "name|(?:pod|container|namespace|workload|deployment|service|app|node|host|instance|machine|server|vm"
    "|series|metric)(?:name|id)?"
)
_IDENTIFIER: Final = re.compile(rf"(?i:(?:\b|_|\buu?|{_OBJECT.pattern})id)$|[a-z]I[dD]$")
# Series take turns if the label changes in this share of the steps, and this share of each label's steps is regular.
_CHANGING_SHARE: Final = 0.4
_REGULAR_SHARE: Final = 0.8
_SAMPLED_CELLS: Final = 100


def is_identifier(cells: pd.Series[Any]) -> bool:
    """Return whether a column has the heading of an identifier, and does not start with fractional amounts."""
    if not _IDENTIFIER.search(str(cells.name)):
        return False
    return not cells.dropna().head(_SAMPLED_CELLS).astype(str).str.fullmatch(r"\d*[.,]\d*[1-9]\d*").any()


def selecting_values(labels: pd.DataFrame, times: npt.NDArray[Any], values: pd.Series[Any]) -> dict[str, str]:
    """Return an argument `where` that selects the first series, with as few labels as give each time one value."""
    where = {}
    is_kept = np.ones(len(times), dtype=np.bool_)
    for heading, cells in labels.items():
        texts = cells.astype(object).map(cell_text).fillna("")
        has_conflict = values[is_kept].groupby(times[is_kept]).nunique().gt(1)
        if (has_conflict & texts[is_kept].groupby(times[is_kept]).nunique().gt(1)).any():
            where[str(heading)] = first = texts[is_kept].iloc[0]
            is_kept &= (texts == first).to_numpy()
    return where


def separates_series(cells: pd.Series[Any], seconds: Numbers, *, has_step: bool) -> bool:
    """Return whether the values of a column label series that overlap in time. `seconds` has the time of each row.

    A column that only describes the samples of one series, such as a status or a weekday, does not. With `has_step`,
    the times are only row numbers, so series that follow each other count too.
    """
    import pandas as pd

    codes, labels = cells.astype(str).factorize(use_na_sentinel=False)
    order = np.lexsort((codes, seconds))
    changes = np.count_nonzero(np.diff(codes[order]))
    # A column of numbers under a heading such as "server" may be a series itself.
    has_numbers = labels[:10].str.fullmatch(r"[-+]?[\d,]*\.?[\d,]+(?:e-?\d+)? ?[^\d\s]*", na=False).any()
    is_object = _OBJECT.fullmatch(squash(str(cells.name))) is not None
    names_objects = is_identifier(cells) or (is_object and not has_numbers)
    if changes < len(labels):  # Each label has one period to itself.
        return has_step and names_objects and 1 < len(labels) < len(codes)
    is_listed_by_label = (np.diff(codes) >= 0).all() and np.bincount(codes).min() > 1
    if is_listed_by_label or names_objects:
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
