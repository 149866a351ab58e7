"""`TraceTable`: the columns of a trace, found by heading, with a record of which were used."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import replace
from functools import cached_property
from typing import TYPE_CHECKING, Any, Final

import numpy as np

from k8slab.datasets.tables.advice import TableAdvice
from k8slab.datasets.tables.cells import NumberFormat, cell_text
from k8slab.datasets.tables.column import Cells, Mask, Numbers
from k8slab.datasets.tables.column_mapping import find_column
from k8slab.datasets.tables.extra_rows import data_rows
from k8slab.datasets.tables.headings import squash
from k8slab.datasets.tables.table import holds_names
from k8slab.datasets.tables.times import check_seconds, day_heading, read_times
from k8slab.datasets.traces.rows import JobRows
from k8slab.errors import InputError
from k8slab.files.csv_reader import Header, read_rows
from k8slab.units import counted

if TYPE_CHECKING:
    import pandas as pd

NUMBER: Final = re.compile(r"-?[0-9]+(?:[.,][0-9]+)?")
_NUMBER_FORMAT_ROWS: Final = 2000


class TraceTable:
    """A table whose columns are found by heading, ignoring case, spaces and punctuation.

    Attributes
    ----------
    frame : DataFrame
        The cells under their original headings.
    rows : JobRows
        The position of each row, and the notices so far.
    advice : TableAdvice
        What errors say about the headings.
    default_names : array
        The names of the jobs if no column has them: the index of the frame if it holds names, else the positions.
    """

    def __init__(self, frame: pd.DataFrame, rows: JobRows, separator: str = "", header_line: int = 0) -> None:
        self.frame = frame.reset_index(drop=True)
        self.rows = rows
        self._separator = separator
        self.headings = [str(heading) for heading in frame.columns]
        self.advice = TableAdvice(self.headings, header_line, "--column")
        self.default_names = frame.index.to_numpy() if holds_names(frame.index) else rows.lines
        # A Parquet file can hold lists, which become texts with semicolons.
        for position in np.flatnonzero(frame.dtypes.to_numpy() == np.dtype(object)).tolist():
            column = self.frame.iloc[:, position]
            if isinstance(column.get(column.first_valid_index()), list | tuple | np.ndarray):
                self.frame.isetitem(position, column.map(_list_text, na_action="ignore").to_numpy())
        # The positions of the columns that `cells` has handed out without `keep`. `other_columns` returns the rest.
        self._used: set[int] = set()
        self._cells: dict[int, Cells] = {}
        if not len(frame):
            raise InputError(f"{rows.file}: it has no rows; expected at least one job")

    @classmethod
    def parse(cls, text: str, file: str, header: Header, is_text: Callable[[str], bool]) -> TraceTable:
        """Parse the rows below a header. `is_text` selects the columns in which a name such as "007" is no number."""
        headings = [cell.strip() for cell in header.cells]

        def is_numeric(cell: str) -> bool:
            return header.separator in ",|" and not is_text(cell.strip())  # with other separators, "1.500" may be 1500

        # Identifiers in the first column are read much faster as integers, if the conversion loses no text.
        first_heading = header.cells[0]
        has_integer_keys = not is_numeric(first_heading) and _has_integer_keys(text, header)

        def is_read_as_number(cell: str) -> bool:
            return is_numeric(cell) or (has_integer_keys and cell == first_heading)

        parsed = read_rows(text, file, header, is_read_as_number)

        frame, notices = data_rows(parsed.frame, header, file)
        # Each row must reach the last column that has a heading.
        needed = max((position + 1 for position, heading in enumerate(headings) if heading), default=0)
        short = parsed.widths[parsed.widths < needed]
        short = short[short.index.isin(frame.index)]
        if len(short):
            line, width = next(iter(short.items()))
            raise InputError(f"{file}, line {line}: the row has {counted(width, 'cell')}; the header has {needed}")
        rows = JobRows(file, frame.index.to_numpy(), notices=notices)
        frame = frame.iloc[:, : len(headings)].set_axis(headings, axis="columns")
        return cls(frame, rows, header.separator, header.line)

    def find(self, *headings: str) -> str:
        """Return the first of these headings that the table has, or ""."""
        written = set(map(squash, self.headings))
        return next((heading for heading in headings if squash(heading) in written), "")

    def cells(self, heading: str, *, keep: bool = False) -> Cells:
        """Return a column. Unless `keep` is set, it is no longer one of the `other_columns`."""
        index = find_column(heading, self.headings, self.rows.file)
        if not keep:
            self._used.add(index)
        if index not in self._cells:  # Cached, so that a column finds its distinct cells only once.
            cells = self._cells[index] = self.as_cells(self.frame.iloc[:, index], self.headings[index])
            if days := day_heading(cells, self.headings):
                self._cells[index] = replace(cells, days=self.cells(days, keep=True))
        return self._cells[index]

    def empty_cells(self, heading: str, is_empty: Mask) -> None:
        """Empty the cells that stand for no value."""
        index = find_column(heading, self.headings, self.rows.file)
        self.frame.isetitem(index, self.frame.iloc[:, index].mask(is_empty).array)
        self._cells.pop(index, None)

    def as_cells(self, values: Any, heading: str) -> Cells:
        """Wrap one value per row as a column. Invalid cells in dropped rows are no error."""
        import pandas as pd

        return Cells(
            pd.Series(values), heading, self.rows.locate, self.number_format, self.rows.kept, self.advice.found
        )

    def texts(self, heading: str, *, keep: bool = False) -> pd.Series[str]:
        """Return a column as strings, with missing values for empty cells."""
        return as_texts(self.cells(heading, keep=keep))

    def seconds(self, *headings: str, unit: str = "s") -> list[Numbers]:
        """Return columns of points in time, with NaN for empty cells."""
        columns = [self.cells(heading) for heading in headings]
        times = read_times(columns, unit).seconds
        for cells, seconds in zip(columns, times, strict=True):
            self.rows.check_start(cells.heading, seconds)
            check_seconds(cells, seconds)
        return times

    def holds_numbers(self, at: int) -> bool:
        """Whether the first cell with content in the column at a position is a number."""
        column = self.frame.iloc[:, at]
        return column.dtype.kind in "iuf" or any(NUMBER.fullmatch(str(cell)) for cell in column.dropna().head(1))

    def other_columns(self, is_text: Callable[[str], bool]) -> dict[str, Any]:
        """Return the columns that have content and were not used: as numbers if all cells are, else as strings."""
        others: dict[str, Any] = {}
        for position, heading in enumerate(self.headings):
            column = self.frame.iloc[:, position]
            if position in self._used or not column.notna().any():
                continue
            cells = self.as_cells(column, heading)
            name = heading or f"column_{position + 1}"
            while name in others:
                name += "_"
            try:
                is_number = not is_text(heading) and self.holds_numbers(position)
                # A column that already has a numeric or boolean NumPy type is kept as it is.
                is_typed = isinstance(column.dtype, np.dtype) and column.dtype.kind in "ifb" and not is_text(heading)
                if is_typed:
                    others[name] = column
                elif is_number:
                    others[name] = cells.numbers()
                else:
                    others[name] = as_labels(cells)
            except InputError:  # Some cells are no numbers, so the column is kept as text.
                others[name] = column.astype(str).where(column.notna())
        return others

    @cached_property
    def number_format(self) -> NumberFormat:
        """The way this table writes numbers, inferred from its first rows."""
        cells = self.frame.head(_NUMBER_FORMAT_ROWS).to_numpy(dtype=object).ravel().tolist()
        numeric = (cell for cell in cells if isinstance(cell, str) and cell[:1].isdigit() and ":" not in cell)
        return NumberFormat.infer(numeric, self._separator)


def _list_text(cell: Any) -> str | None:
    return ";".join(cell_text(item) or "" for item in np.ravel(cell).tolist()) or None


def _has_integer_keys(text: str, header: Header) -> bool:
    """Whether each row starts with an integer that has no sign and no leading zero."""
    # Matches a line that starts in another way. An integer of at most 18 digits fits in int64.
    other_start = re.compile(rf"\n(?!(?:[1-9][0-9]{{0,17}}|0){re.escape(header.separator)}|\Z)")
    return header.end > 0 and text[header.end - 1] == "\n" and not other_start.search(text, header.end - 1)


def as_texts(cells: Cells) -> pd.Series[str]:
    """Return a column as strings, with missing values for empty cells."""
    import pandas as pd

    if cells.values.dtype == np.int64:
        return cells.values.astype(str)
    if isinstance(cells.values.dtype, pd.StringDtype) or pd.api.types.infer_dtype(cells.values) == "string":
        return cells.values
    codes, values = cells.distinct()
    # An empty cell has the code -1, which selects the appended None.
    return pd.Series(np.array([*map(cell_text, values.tolist()), None], dtype=object)[codes])


def as_labels(cells: Cells) -> pd.Series[str]:
    """Like `as_texts`, with missing values for blank strings too, which a data frame can hold."""
    texts = as_texts(cells)
    is_blank = texts.str.strip() == ""
    return texts.mask(is_blank) if is_blank.any() else texts
