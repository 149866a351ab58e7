"""The data dictionary of the public frames: the name, dtype, unit and meaning of every column.

The columns are stable across versions, and tests check every frame against them. The `column` module defines the
format of an entry. The other modules hold the entries by topic.
"""

from typing import Final

import pandas as pd

from k8slab.analysis.frames.autoscaling import ELASTIC
from k8slab.analysis.frames.call_graph import REQUESTS
from k8slab.analysis.frames.column import Column, percent_column, resource_column, stem_of, texts
from k8slab.analysis.frames.comparisons import COMPARING
from k8slab.analysis.frames.fgd import REPRODUCING
from k8slab.analysis.frames.kueue import KUEUE
from k8slab.analysis.frames.raft import CONSENSUS
from k8slab.analysis.frames.runtime import RUNNING
from k8slab.analysis.frames.scheduling import PLACING
from k8slab.errors import UnknownName

__all__ = ["FRAMES", "Column", "check_frame", "describe", "percent_column", "resource_column", "stem_of", "texts"]

FRAMES: Final[dict[str, tuple[Column, ...]]] = {
    **PLACING, **COMPARING, **RUNNING, **ELASTIC, **REPRODUCING, **CONSENSUS, **KUEUE, **REQUESTS,
}  # fmt: skip


def describe(kind: str) -> pd.DataFrame:
    """Return the documentation of a frame's columns.

    Parameters
    ----------
    kind : str
        A key of `FRAMES`, such as "placement" or "run_pods".

    Returns
    -------
    pandas.DataFrame
        One row per column, with the columns `column`, `dtype`, `unit` and `meaning`.

    Raises
    ------
    UnknownName
        If `kind` is not a key of `FRAMES`.
    """
    rows = [(column.name, column.dtype, column.unit, column.meaning) for column in _frame_columns(kind)]
    return pd.DataFrame(rows, columns=["column", "dtype", "unit", "meaning"])


def check_frame(kind: str, frame: pd.DataFrame) -> None:
    """Check the column names, order and dtypes of a frame against `FRAMES`.

    Value ranges are not checked.

    Parameters
    ----------
    kind : str
        A key of `FRAMES`.
    frame : pandas.DataFrame
        The frame to check.

    Raises
    ------
    AssertionError
        If a required column is missing or out of order, or a column is duplicated, unknown or of the wrong dtype.
    UnknownName
        If `kind` is not a key of `FRAMES`.
    """
    columns = _frame_columns(kind)
    names = list(frame.columns)
    assert len(set(names)) == len(names), f"{kind}: duplicate column in {names}"
    fixed = [column.name for column in columns if column.required]
    found = [name for name in names if name in fixed]
    assert found == fixed, f"{kind}: has columns {found}, expected {fixed}"
    for name in names:
        column = next((column for column in columns if column.matches(name)), None)
        assert column is not None, f"{kind}: column {name!r} is not in the dictionary"
        assert _has_dtype(frame[name], column.dtype), f"{kind}: {name} is {frame[name].dtype}, not {column.dtype}"


def _frame_columns(kind: str) -> tuple[Column, ...]:
    if kind not in FRAMES:
        raise UnknownName("frame", kind, FRAMES)
    return FRAMES[kind]


def _has_dtype(column: pd.Series, dtype: str) -> bool:
    if dtype != "string":
        return dtype in ("any", str(column.dtype))
    # Check the values, because the dtype of text depends on the pandas version (object, str or categorical), and pandas
    # cannot infer it for a column in which every value is missing.
    values = column.cat.categories if isinstance(column.dtype, pd.CategoricalDtype) else column.dropna()
    return all(isinstance(value, str) for value in values)
