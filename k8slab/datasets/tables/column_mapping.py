"""The arguments `columns`, `units` and `where` of the table readers."""

import csv
import re
import unicodedata
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

lazy import pandas as pd

from k8slab.datasets.tables.cells import cell_text
from k8slab.datasets.tables.headings import squash
from k8slab.domain.notices import warn_of_input
from k8slab.errors import InputError, UnknownName
from k8slab.files.csv_reader import Header, find_header

type Columns = Mapping[str, str | int | None] | Sequence[str | None] | None
type Units = Mapping[str, str] | None
type Where = Mapping[str | int, Any]

# A number, a quantity, a time, a date, or what stands for a missing number.
_DATA: Final = re.compile(r"[-+.]?\d|(?i:(?:nan|inf|n/a|#n/a|#div/0!)$)|.*(?:\d:\d\d|\d, \d{4})")
_SEPARATORS: Final = "\t;|, "
_MAX_ROW_LENGTH: Final = 10_000
_CLOCK_FIELDS: Final = ("time", "at", "submit", "start", "arrival")


@dataclass(frozen=True)
class ColumnMapping:
    """What the user has stated about a table.

    columns   : by field, the heading of its column, or its position from 0, or "" for no column
    units     : by field, the unit of the cells that have none
    width     : the number of columns, if they were given as a list, or else 0
    where     : by heading, the value of the rows to read
    has_start : whether the date of time 0 is given
    whole     : all of the user's arguments, if these are only the part for one table
    """

    columns: Mapping[str, str | int]
    units: Mapping[str, str]
    width: int = 0
    where: Where | None = None
    has_start: bool = False
    whole: ColumnMapping | None = None

    @classmethod
    def of(cls, columns: Columns, units: Units, where: Where | None = None, start: object = None) -> ColumnMapping:
        """Check the arguments of a reader. A list has the field of each column, in order."""
        width = 0
        if isinstance(columns, list | tuple):
            width = len(columns)
            if repeated := [name for name in columns if name and columns.count(name) > 1]:
                raise InputError(f"columns lists {repeated[0]!r} twice; expected each field once")
            columns = {str(name): position for position, name in enumerate(columns) if name}
        for argument, given, kinds in (("columns", columns, str | int | None), ("units", units, str | None)):
            if not isinstance(given, Mapping | None):
                raise InputError(f"{argument} has type {type(given).__name__}; expected a mapping of fields to texts")
            for name, text in (given or {}).items():
                if not isinstance(text, kinds) or isinstance(text, bool):
                    raise InputError(f"{argument}[{name!r}] is {text!r}; expected a text")
        assert isinstance(columns, Mapping | None)
        headings = {str(name): "" if heading is None else heading for name, heading in (columns or {}).items()}
        stated = {str(name): unit or "" for name, unit in (units or {}).items()}
        return cls(headings, stated, width, where, has_start=start is not None)

    def __bool__(self) -> bool:
        return bool(self.columns or self.units or self.where)

    def refuse(self, origin: str) -> None:
        """Raise InputError if anything is stated about an input whose format is fixed."""
        if self:
            arguments = "where applies" if self.where else "columns and units apply"
            raise InputError(f"{origin}: {arguments} only to plain tables")

    def skips(self, position: int) -> bool:
        """Return whether the user's list of fields marks a column with ""."""
        return position < self.width and position not in self.columns.values()

    @property
    def days(self) -> str | int | None:
        """The column of the field date, if another field has the times of day that belong to it."""
        has_clock = any(self.columns.get(name, "") != "" for name in _CLOCK_FIELDS)
        return self.columns["date"] if has_clock and self.columns.get("date", "") != "" else None

    def names(self, heading: str) -> bool:
        """Return whether the user has named this heading."""
        return any(isinstance(text, str) and squash(text) == squash(heading) != "" for text in self.columns.values())

    def header(self, text: str, origin: str, is_heading: Callable[[str], int]) -> Header:
        """Find the header of delimited text. If a mapped position holds data there, the headings are "0", "1", ..."""
        header = find_header(text, origin, lambda heading: is_heading(heading) or self.names(heading))
        last = max((column for column in self.columns.values() if isinstance(column, int)), default=0)
        line = text[: header.end].splitlines()[-1]
        if last and holds_data(header.cells):
            # A comma in a row of data may be a decimal mark, and a space may be part of a date.
            separator = next((mark for mark in _SEPARATORS if line.count(mark) >= last), header.separator)
            header = replace(header, cells=_cells(line, separator), separator=separator, is_aligned=False)
        if self.columns == {"value": 0} and holds_data(header.cells) and not text[header.end :].strip():
            # The only row of a load has several samples, and not one with separators of thousands.
            is_spaced = " " in line.strip() and ", " not in line and all(map(_DATA.match, line.split()))
            separator = next((mark for mark in "\t;|" if mark in line), " " if is_spaced else ",")
            header = replace(header, cells=_cells(line.strip(), separator), separator=separator, is_aligned=False)
        if self.width > 1 and (len(header.cells) < self.width or (not last and holds_data(header.cells))):
            header = self._with_width(header, line, text)
        mapped = [cell for position, cell in enumerate(header.cells) if position in self.columns.values()]
        is_from_pandas = header.cells[:2] == ["", "0"]  # pandas numbers the columns that have no name.
        is_data = holds_data(header.cells if self.width and not any(mapped) else mapped)
        if is_data and not is_from_pandas and not any(map(self.names, header.cells)):
            return Header([str(position) for position in range(len(header.cells))], header.separator, 0, 0)
        return header

    def _with_width(self, header: Header, line: str, text: str) -> Header:
        """Return the header with the separator that best gives its line and the next one the listed columns."""
        lines = [line, *text[header.end : header.end + _MAX_ROW_LENGTH].strip().splitlines()[:1]]
        widths = {mark: min(len(_cells(one.strip(" "), mark)) for one in lines) for mark in _SEPARATORS}
        fitting = [mark for mark in _SEPARATORS if widths[mark] >= self.width]
        if not fitting:
            return header
        # Only a comma and a space can be part of a number, so only their choice depends on the exact width.
        separator = " " if fitting[0] == "," and widths[" "] == self.width < widths[","] else fitting[0]
        return replace(header, cells=_cells(line.strip(" "), separator), separator=separator, is_aligned=False)

    def positions(self, headings: Sequence[str], origin: str) -> dict[str, int]:
        """Return the position of each field that is mapped to a column."""
        return {name: find_column(given, headings, origin) for name, given in self.columns.items() if given != ""}


UNMAPPED: Final = ColumnMapping({}, {})


def _cells(line: str, separator: str) -> list[str]:
    return next(csv.reader([line], delimiter=separator, skipinitialspace=True))


def holds_data(cells: Sequence[str]) -> bool:
    """Return whether any of the cells is a number or a date, and so is probably no heading."""
    return any(_DATA.match(cell.strip()[:100]) for cell in cells)


def find_column(given: str | int, headings: Sequence[str], origin: str, noun: str = "column") -> int:
    """Return the position of a column. Case and punctuation matter only if they tell two headings apart."""
    if isinstance(given, int):
        if not 0 <= given < len(headings):
            raise InputError(f"{origin}: no column at position {given}; expected 0 to {len(headings) - 1}")
        return given
    found = [position for position, heading in enumerate(headings) if heading == given]
    found = found or [position for position, heading in enumerate(headings) if squash(heading) == squash(given)]
    if not found:
        hint = "For a table without a header, list its fields in order." if holds_data(headings) else ""
        raise InputError(f"{origin}: {UnknownName(noun, given, headings, hint)}")
    if len(found) > 1:
        raise InputError(f"{origin}: column {given!r} appears twice. Remove or rename one of them.")
    return found[0]


def selected_rows(frame: pd.DataFrame, origin: str, where: Where) -> tuple[pd.DataFrame, list[int]]:
    """Return the rows that have the given value in each given column, and the positions of these columns."""
    if not isinstance(where, Mapping):
        raise InputError(f"where is {where!r}; expected a mapping of headings to values, such as {{'pod': 'web-0'}}")
    positions = [find_column(heading, [*map(str, frame.columns)], origin) for heading in where]
    for position, value in zip(positions, where.values(), strict=True):
        texts = frame.iloc[:, position].astype(object).map(cell_text).fillna("")
        wanted = [cell_text(value) or "", str(value)]
        frame = frame[texts.isin(wanted)]
        if not len(frame):
            raise InputError(f"{origin}: {UnknownName(f'value of {texts.name}', value, texts.unique())}")
        if alike := [text for text in texts.unique() if text not in wanted and _spelling(text) == _spelling(wanted[1])]:
            warn_of_input(f"{origin}: where skipped the rows whose {texts.name} is {alike[0]!r}, and not {value!r}")
    return frame, positions


def _spelling(text: str) -> str:
    """Return a text without the differences that typing causes: case, Unicode forms and a final period."""
    return unicodedata.normalize("NFKC", text).casefold().rstrip(". ")
