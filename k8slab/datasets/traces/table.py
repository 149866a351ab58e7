"""`TraceTable`: the cells of a CSV or Parquet trace, read as numbers, times and text."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from functools import cached_property
from typing import TYPE_CHECKING, Any, Final

import numpy as np
import numpy.typing as npt

from k8slab.datasets.tables.cells import NO_VALUE, NumberFormat, cell_text
from k8slab.datasets.tables.extra_rows import find_text_rows, is_total_label
from k8slab.datasets.tables.files import parquet_frame
from k8slab.datasets.tables.headings import squash
from k8slab.datasets.tables.job_cells import parse_seconds
from k8slab.datasets.traces.rows import JobRows, Numbers
from k8slab.domain.notices import Notice
from k8slab.errors import InputError, UnknownName
from k8slab.files.csv_reader import check_extra_cells, find_header, read_rows
from k8slab.files.text import decode
from k8slab.units import counted

if TYPE_CHECKING:
    import pandas as pd

_MISSING: Final = NO_VALUE | {"nan", "nat", "unknown", "unlimited"}
_ISO_DATE: Final = re.compile(r"\d{4}[-/]\d\d[-/]\d\d")


class TraceTable:
    """A table whose columns are found by heading, ignoring case, spaces and punctuation.

    Attributes
    ----------
    frame : DataFrame
        The cells under their original headings.
    rows : JobRows
        The position of each row, and the notices so far.
    """

    def __init__(self, frame: pd.DataFrame, rows: JobRows, separator: str = "") -> None:
        self.frame, self.rows, self._separator = frame, rows, separator
        self.headings = [str(heading) for heading in frame.columns]
        self._used: set[int] = set()
        if not len(frame):
            raise InputError(f"{rows.file}: it has no rows; expected at least one job")

    @classmethod
    def parse(cls, content: bytes, file: str, is_heading: Callable[[str], bool]) -> TraceTable:
        """Parse Parquet or delimited text. `is_heading` helps to find the header row and the separator."""
        if content.startswith(b"PAR1") or file.lower().endswith(".parquet"):
            frame = parquet_frame(content, file, "a trace")
            frame = frame.reset_index() if frame.index.name else frame
            return cls(frame, JobRows(file, np.arange(len(frame)), "row", content))
        text = decode(content, file)
        header = find_header(text, file, is_heading)
        headings = [cell.strip() for cell in header.cells]
        # A column of names such as "007" must stay text, so only `numbers` converts cells.
        parsed = read_rows(text, file, header, lambda heading: False)
        skipped = {"title": header.titles, **find_text_rows(parsed.frame, headings, parsed.frame.index)}
        skipped.pop("footnote", None)  # in a log, a last line of text is more likely a damaged row
        labels = parsed.frame[0].tail(1).dropna()
        skipped["total"] = [(line, label) for line, label in labels.items() if is_total_label(label)]
        frame = parsed.frame.drop(index=[line for lines in skipped.values() for line, _ in lines], errors="ignore")
        check_extra_cells(frame, file, header)
        needed = max((at + 1 for at, heading in enumerate(headings) if heading), default=0)
        widths = parsed.widths.loc[frame.index]
        for line, width in widths[widths < needed].head(1).items():
            raise InputError(f"{file}, line {line}: the row has {counted(width, 'cell')}; the header has {needed}")
        rows = JobRows(file, frame.index.to_numpy(), "line", content)
        for kind, lines in skipped.items():
            if lines:
                message = f"{file}: skipped {counted(len(lines), f'{kind} row')} (first in line {lines[0][0]})"
                rows.notices.append(Notice("skipped-text", message, len(lines)))
        return cls(frame.iloc[:, : len(headings)].set_axis(headings, axis="columns"), rows, header.separator)

    def has(self, *headings: str) -> bool:
        """Whether the table has all of these columns."""
        return set(map(squash, headings)) <= set(map(squash, self.headings))

    def column(self, heading: str) -> pd.Series[Any]:
        """Return the cells of a column, and mark it as used."""
        found = [at for at, written in enumerate(self.headings) if written == heading]
        found = found or [at for at, written in enumerate(self.headings) if squash(written) == squash(heading)]
        if not found:
            raise InputError(f"{self.rows.file}: {UnknownName('column', heading, self.headings)}")
        if len(found) > 1:
            raise InputError(f"{self.rows.file}: column {heading!r} appears twice. Remove or rename one of them.")
        self._used.add(found[0])
        return self.frame.iloc[:, found[0]]

    def texts(self, heading: str) -> npt.NDArray[np.object_]:
        """Return a column as strings, with None for empty cells."""
        codes, cells = self._distinct(heading)
        return np.array([*map(cell_text, cells), None], dtype=object)[codes]

    def identifiers(self, heading: str) -> npt.NDArray[np.object_]:
        """Return a column of strings in which no cell may be empty."""
        texts = self.texts(heading)
        self.rows.reject(self.column(heading).isna().to_numpy(), heading, texts, "an identifier")
        return texts

    def numbers(self, heading: str, parse: Callable[[str], float] = float, expected: str = "a number") -> Numbers:
        """Return a column as finite numbers, with NaN for empty cells. `parse` converts a cell's text."""
        column = self.column(heading)
        if column.dtype.kind in "iuf":
            values: Numbers = column.to_numpy(dtype=np.float64, na_value=np.nan)
            self.rows.reject(np.isinf(values), heading, values, expected)
            return values
        codes, cells = self._distinct(heading)
        values = np.full(len(cells) + 1, np.nan)
        for code, cell in enumerate(cells):
            text = str(cell).strip()
            try:
                if text.isdecimal():
                    values[code] = parse(text)
                elif text.lower() not in _MISSING:
                    values[code] = parse(self.number_format.number(text))
            except (ValueError, OverflowError) as error:
                if "ambiguous" in str(error):
                    where = self.rows.locate(int(np.argmax(codes == code)))
                    raise InputError(f"{where}, column {heading}: {error}") from None
                values[code] = np.inf
        self.rows.reject(np.isinf(values)[codes], heading, column.to_numpy(), expected)
        return values[codes]

    def amounts(self, heading: str, *, whole: bool = False) -> Numbers:
        """Return a column of numbers in which no cell may be empty or negative."""
        values = self.numbers(heading)
        invalid = ~(values >= 0) | (whole & (values % 1 > 0))
        self.rows.reject(invalid, heading, values, f"a {'whole ' * whole}number, 0 or more")
        return values

    def seconds(self, heading: str, unit_s: float = 1.0) -> Numbers:
        """Return a column of times that are not negative, with NaN for empty cells. Dates count from 1970."""
        import pandas as pd

        column = self.column(heading)
        if column.dtype.kind == "m":
            values: Numbers = column.dt.total_seconds().to_numpy(dtype=np.float64, na_value=np.nan)
        elif self.holds_dates(heading):
            dates = pd.to_datetime(column, format="ISO8601", utc=True, errors="coerce")
            unread = (dates.isna() & column.notna() & ~column.astype(str).str.lower().isin(_MISSING)).to_numpy()
            self.rows.reject(unread, heading, column.to_numpy(), "a date such as 2024-01-31 14:05:00")
            values = (dates - pd.Timestamp(0, tz="UTC")).dt.total_seconds().to_numpy(np.float64, na_value=np.nan)
        else:
            expected = "a number, a duration such as 1h30m or 01:30:00, or a date such as 2024-01-31 14:05:00"
            values = self.numbers(heading, lambda text: parse_seconds(text, unit_s), expected)
            self.rows.reject(values < 0, heading, values, "a time that is not negative")
            values = values * unit_s if unit_s >= 1 else values / round(1 / unit_s)
        self.rows.check_seconds(heading, values)
        return values

    def holds_dates(self, heading: str) -> bool:
        """Whether a column has dates instead of numbers."""
        column = self.column(heading)
        return column.dtype.kind == "M" or any(_ISO_DATE.match(str(cell)) for cell in column.dropna().head(100))

    def report_unused(self, remedy: str, ignored: Iterable[str] = ()) -> None:
        """Add one notice for the columns that no method has read, other than `ignored`."""
        known = set(map(squash, ignored))
        unused = [
            heading or f"{at + 1} (no heading)"
            for at, heading in enumerate(self.headings)
            if at not in self._used and squash(heading) not in known and self.frame.iloc[:, at].notna().any()
        ]
        if unused:
            shown = ", ".join(unused[:20]) + (", ..." if unused[20:] else "")
            message = f"{self.rows.file}: skipped {counted(len(unused), 'column')}: {shown}. {remedy}"
            self.rows.notices.append(Notice("skipped-columns", message, len(unused)))

    @cached_property
    def number_format(self) -> NumberFormat:
        """The way this table writes numbers, inferred from its first rows."""
        cells = self.frame.head(2000).to_numpy(dtype=object).ravel().tolist()
        numeric = (cell for cell in cells if isinstance(cell, str) and cell[:1].isdigit() and ":" not in cell)
        return NumberFormat.infer(numeric, self._separator)

    def _distinct(self, heading: str) -> tuple[npt.NDArray[np.intp], list[Any]]:
        try:
            codes, cells = self.column(heading).factorize()
        except TypeError:
            raise InputError(f"{self.rows.file}: column {heading!r} holds lists; expected single values") from None
        return codes, cells.tolist()
