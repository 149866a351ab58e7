"""`TraceTable`: a `Table` of jobs, whose columns are also read by their headings, and whose rows can be dropped."""

import re
from collections.abc import Callable
from functools import cached_property
from typing import Any, Final, cast

import numpy as np
lazy import pandas as pd

from k8slab.datasets.tables.cells import NumberFormat, cell_text
from k8slab.datasets.tables.column import Cells, Mask, Numbers
from k8slab.datasets.tables.column_mapping import find_column
from k8slab.datasets.tables.extra_rows import check_short_rows, data_rows
from k8slab.datasets.tables.headings import Column, Layout
from k8slab.datasets.tables.table import Table, holds_names
from k8slab.datasets.tables.times import check_seconds, read_times
from k8slab.datasets.traces.rows import JobRows
from k8slab.errors import InputError
from k8slab.files.csv_reader import Header, read_rows

NUMBER: Final = re.compile(r"-?[0-9]+(?:[.,][0-9]+)?")
_NUMBER_FORMAT_ROWS: Final = 2000


class TraceTable(Table):
    """A table that has no fields until `Fields` finds them, because these depend on its format.

    Attributes
    ----------
    rows : JobRows
        The position of each row, and the notices so far.
    default_names : array
        The names of the jobs if no column has them: the index of the frame if it holds names, else the positions.
    kept : set of str
        The headings that have been read, but stay among the `other_columns`.
    """

    def __init__(self, frame: pd.DataFrame, rows: JobRows, separator: str = "", header_line: int = 0) -> None:
        if not len(frame):
            raise InputError(f"{rows.file}: it has no rows; expected at least one job")
        self.rows = rows
        self.checked = rows.kept
        self.default_names = frame.index.to_numpy() if holds_names(frame.index) else rows.lines
        self.kept: set[str] = set()
        self._columns: dict[str, Cells] = {}
        layout = Layout("job", "job", {}, flag="--column")
        super().__init__(frame.reset_index(drop=True), layout, rows.file, separator, header_line=header_line)
        self.notices = rows.notices

    @staticmethod
    def _as_frame(frame: Any, layout: Layout, origin: str) -> pd.DataFrame:
        # A Parquet file can hold lists, which become texts with semicolons.
        for position in np.flatnonzero(frame.dtypes.to_numpy() == np.dtype(object)).tolist():
            column = frame.iloc[:, position]
            if isinstance(column.get(column.first_valid_index()), list | tuple | np.ndarray):
                frame.isetitem(position, column.map(_list_text, na_action="ignore").to_numpy())
        return cast("pd.DataFrame", frame)

    @classmethod
    def parse(cls, text: str, file: str, header: Header, is_text: Callable[[str], bool]) -> TraceTable:
        """Parse the rows below a header. `is_text` selects the columns in which a name such as "007" is no number."""

        def is_numeric(cell: str) -> bool:
            return header.separator in ",|" and not is_text(cell.strip())  # with other separators, "1.500" may be 1500

        # Identifiers in the first column are read much faster as integers, if the conversion loses no text.
        has_integer_keys = not is_numeric(header.cells[0]) and _has_integer_keys(text, header)
        numeric = {*filter(is_numeric, header.cells), *header.cells[: int(has_integer_keys)]}
        parsed = read_rows(text, file, header, numeric.__contains__)
        frame, notices = data_rows(parsed.frame, header, file)
        rows = JobRows(file, frame.index.to_numpy(), notices=notices)
        table = cls(frame, rows, header.separator, header.line)
        check_short_rows(table, frame.index, parsed.widths, is_error=True)
        return table

    def column(self, heading: str, *, keep: bool = False) -> Cells:
        """Return a column by its heading. Unless `keep` is set, it is no longer one of the `other_columns`."""
        if heading not in self._columns:  # Cached, so that a column finds its distinct cells only once.
            self._columns[heading] = self.written_cells(heading)
        (self.kept if keep else self.used).add(self._columns[heading].heading)
        return self._columns[heading]

    def empty_cells(self, heading: str, is_empty: Mask) -> None:
        """Empty the cells that stand for no value."""
        position = find_column(heading, self.written, self.origin)
        self.written_frame.isetitem(position, self.written_frame.iloc[:, position].mask(is_empty).array)
        self._columns.clear()

    def locate(self, row: int) -> str:
        return f"{self.rows.position} {self.rows.lines[row]}"

    def _may_hold(self, column: Column, position: int) -> bool:
        return column.name != "nodes" or self._holds_numbers(position)  # Otherwise it lists the names of nodes.

    def strings(self, heading: str, *, keep: bool = False) -> pd.Series:
        """Return a column as strings, with missing values for empty cells."""
        return as_texts(self.column(heading, keep=keep))

    def seconds(self, *headings: str, unit: str = "s") -> list[Numbers]:
        """Return columns of points in time, with NaN for empty cells."""
        columns = [self.column(heading) for heading in headings]
        times = read_times(columns, unit).seconds
        for cells, seconds in zip(columns, times, strict=True):
            self.rows.check_start(cells.heading, seconds)
            check_seconds(cells, seconds)
        return times

    def _holds_numbers(self, at: int) -> bool:
        """Whether the first cell with content in the column at a position is a number."""
        column = self.written_frame.iloc[:, at]
        return column.dtype.kind in "iuf" or any(NUMBER.fullmatch(str(cell)) for cell in column.dropna().head(1))

    def other_columns(self, is_text: Callable[[str], bool]) -> dict[str, Any]:
        """Return the columns that have content and were not used: as numbers if all cells are, else as strings."""
        others: dict[str, Any] = {}
        for position, heading in enumerate(self.written):
            column = self.written_frame.iloc[:, position]
            if heading in self.used or not column.notna().any():
                continue
            name = heading or f"column_{position + 1}"
            while name in others:
                name += "_"
            cells = self.as_cells(column, heading)
            try:
                if isinstance(column.dtype, np.dtype) and column.dtype.kind in "ifb" and not is_text(heading):
                    others[name] = column
                elif not is_text(heading) and self._holds_numbers(position):
                    others[name] = cells.numbers()
                else:
                    others[name] = as_labels(cells)
            except InputError:  # Some cells are no numbers, so the column is kept as text.
                others[name] = column.astype(str).where(column.notna())
        return others

    @cached_property
    def numbers(self) -> NumberFormat:
        """The way this table writes numbers, inferred from its first rows."""
        texts = self.written_frame.head(_NUMBER_FORMAT_ROWS).select_dtypes(exclude="number")
        cells = texts.to_numpy(dtype=object).ravel().tolist()
        numeric = (cell for cell in cells if isinstance(cell, str) and cell[:1].isdigit() and ":" not in cell)
        return NumberFormat.infer(numeric, self.separator)


def _list_text(cell: Any) -> str | None:
    return ";".join(cell_text(item) or "" for item in np.ravel(cell).tolist()) or None


def _has_integer_keys(text: str, header: Header) -> bool:
    """Whether each row starts with an integer that has no sign and no leading zero."""
    # Matches a line that starts in another way. An integer of at most 18 digits fits in int64.
    other_start = re.compile(rf"\n(?!(?:[1-9][0-9]{{0,17}}|0){re.escape(header.separator)}|\Z)")
    return header.end > 0 and text[header.end - 1] == "\n" and not other_start.search(text, header.end - 1)


def as_texts(cells: Cells) -> pd.Series:
    """Return a column as strings, with missing values for empty cells."""
    if cells.values.dtype == np.int64:
        return cells.values.astype(str)
    if isinstance(cells.values.dtype, pd.StringDtype) or pd.api.types.infer_dtype(cells.values) == "string":
        return cells.values
    codes, values = cells.distinct
    # An empty cell has the code -1, which selects the appended None.
    return pd.Series(np.array([*map(cell_text, values.tolist()), None], dtype=object)[codes])


def as_labels(cells: Cells) -> pd.Series:
    """Like `as_texts`, with missing values for blank strings too, which a data frame can hold."""
    texts = as_texts(cells)
    is_blank = texts.str.strip() == ""
    return texts.mask(is_blank) if is_blank.any() else texts
