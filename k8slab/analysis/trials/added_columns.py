"""The columns that a user has added to the `frame` of an experiment, or has overwritten."""

from collections import Counter
from collections.abc import Collection, Iterable
from dataclasses import dataclass, field
from numbers import Real

import pandas as pd

from k8slab.domain.notices import warn_of_input
from k8slab.errors import InputError


def aligned_columns(frame: pd.DataFrame, names: list[str], runs: pd.DataFrame) -> pd.DataFrame:
    """Return columns of the user's frame in the order of `runs`. Raises InputError unless its index has each run."""
    if frame.index.is_unique and frame.index.nlevels == runs.index.nlevels and runs.index.isin(frame.index).all():
        frame = frame.reindex(runs.index)
    if not frame.index.equals(runs.index) or any(_is_reordered(frame[key], runs[key]) for key in runs if key in frame):
        raise InputError(
            f"cannot use the added column {names[0]!r}: the rows of `frame` no longer align with the runs, because "
            "rows were dropped or the index was changed. Make such edits in a copy, such as to_frame()"
        )
    return frame[names]


def _is_reordered(column: pd.Series, original: pd.Series) -> bool:
    """Return whether the same values stand in other rows, as after sorting with `ignore_index`."""
    if column.equals(original):
        return False
    cells, original_cells = list(map(str, column)), list(map(str, original))
    return cells != original_cells and sorted(cells) == sorted(original_cells)


def storable(column: pd.Series) -> pd.Series:
    """Return numbers as they are, and anything else as text."""
    return column if column.dtype.kind in "biuf" else column.astype(object).map(str, na_action="ignore")


@dataclass(frozen=True, eq=False)
class OverwriteCheck:
    """Compares the user's `frame` with the original `runs`.

    warned      : the metrics that have had their warning. A result shares this set with the results of its `focus`
    takes_added : whether a column with a new name would be a metric
    """

    frame: pd.DataFrame
    runs: pd.DataFrame
    warned: set[str]
    takes_added: bool
    # The columns as they were at their last check, which is slow for a sorted frame, and the result of that check.
    _checked: dict[str, tuple[pd.Series, bool]] = field(default_factory=dict, init=False)

    def is_changed(self, name: str, keys: Collection[str]) -> bool:
        """Return whether the user has changed the values of a metric. The columns `keys` identify a run."""
        if name not in self.runs or name not in self.frame:
            return False
        if not self.frame[name].equals(self._checked.setdefault(name, (self.runs[name], False))[0]):
            self._checked[name] = self.frame[name].copy(), is_overwritten(self.frame, self.runs, name, keys)
        return self._checked[name][1]

    def warn(self, metrics: Iterable[str], keys: Collection[str]) -> None:
        """Warn once of each metric that `is_changed`."""
        for name in metrics:
            if name not in self.warned and self.is_changed(name, keys):
                self.warned.add(name)
                advice = f" Give your values a new name, such as frame['my_{name}']." if self.takes_added else ""
                warn_of_input(f"frame[{name!r}] was overwritten, but the metric keeps its original values.{advice}")


def is_overwritten(frame: pd.DataFrame, runs: pd.DataFrame, metric: str, keys: Collection[str]) -> bool:
    """Return whether a run has another value in the user's frame. Sorting, adding or dropping rows does not count."""

    def has_new_rows(columns: list[str]) -> bool:
        rows, original_rows = _count_rows(frame[columns]), _count_rows(runs[columns])
        return bool(rows - original_rows and original_rows - rows)

    shared = set(frame) & set(runs)
    # The index may have been reset, so the unedited keys identify a run.
    return metric in shared and has_new_rows(
        [metric, *(key for key in keys if key in shared and not has_new_rows([key]))]
    )


def _count_rows(frame: pd.DataFrame) -> Counter[str]:
    """Count the rows as text, in which 1 equals 1.0, and all missing values are equal."""
    rows = frame.astype(object).to_numpy(na_value=None)
    return Counter(str([float(cell) if isinstance(cell, Real) else cell for cell in row]) for row in rows)
