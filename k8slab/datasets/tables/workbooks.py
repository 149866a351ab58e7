"""Convert a sheet of an Excel workbook to CSV text, so that every table reader accepts workbooks."""

import csv
import io
import re
import threading
import warnings
import zipfile
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Collection, Iterator
from contextlib import closing, contextmanager
from datetime import timedelta
from typing import Any, Final, NamedTuple

lazy import openpyxl
lazy from openpyxl.cell.read_only import EMPTY_CELL
lazy from openpyxl.worksheet.cell_range import CellRange

from k8slab.errors import InputError
from k8slab.extras import require
from k8slab.files.text import MIN_EXPANSION_BYTES, decode
from k8slab.units import counted, format_bytes

# Overlapping `catch_warnings` blocks of two threads would restore the wrong filters.
_FILTERS_LOCK: Final = threading.RLock()
_SUFFIXES: Final = (".xlsx", ".xlsm", ".xls", ".ods", ".numbers")
# The first bytes of a zip archive (.xlsx, .ods) and of a compound file (.xls, or an encrypted .xlsx).
_MAGIC: Final = (b"PK\x03\x04", b"\xd0\xcf\x11\xe0")
_MAX_CELLS: Final = 20_000_000
_HEADER_SEARCH_ROWS: Final = 100
# Text in a number format, where a percent sign does not scale the number.
_LITERAL: Final = re.compile(r'"[^"]*"|[\\_*].')
_DECIMAL_COMMA: Final = re.compile(r"\b0,\d|\d{4},\d|\d,(?:\d\d?|\d{4,})(?!\d)|\d\.\d{3}[.,]\d")
_MERGED: Final = re.compile(rb"""<(?:\w+:)?mergeCell\s+ref=["']([^"'<]+)""")


class TableText(NamedTuple):
    """The delimited text of a table, its file and sheet for messages, and a message if sheets were skipped."""

    text: str
    origin: str
    skipped: str = ""


class _Sheet(NamedTuple):
    """The content of a sheet. Rows and columns count from 1.

    title    : the name of the sheet
    rows     : the values by row and then by column
    formulas : the row and the column of each formula
    merged   : the merged ranges, as openpyxl's `CellRange`
    """

    title: str
    rows: dict[int, dict[int, Any]]
    formulas: list[tuple[int, int]]
    merged: list[Any]


def is_workbook(content: bytes, name: str) -> bool:
    """Return whether a file is a workbook of any format, as opposed to text or an ordinary zip archive."""
    is_packaged = content.startswith(_MAGIC[0]) and (b"xl/workbook." in content or b"opendocument" in content[:100])
    return is_packaged or content.startswith(_MAGIC[1]) or name.lower().endswith(_SUFFIXES)


def table_text(
    content: bytes,
    name: str,
    is_heading: Callable[[str], bool],
    titles: Collection[str],
    is_named: Callable[[str], bool] = lambda heading: False,
) -> TableText:
    """Decode a text file, or convert a sheet of an .xlsx workbook. Line numbers are the sheet's row numbers.

    Of several sheets, a sheet whose title contains one of the lowercase words `titles` is preferred, and then the sheet
    with the most headings that the user has named, and that `is_heading` knows. Raises InputError for a tie.
    """
    if not is_workbook(content, name) and not content.startswith(_MAGIC):
        return TableText(decode(content, name), name)
    if b"xl/workbook.xml" not in content:
        raise InputError(
            f"{name}: of workbooks and archives, only complete, unencrypted .xlsx files are read. Save the sheet as "
            ".xlsx or as CSV."
        )
    require("openpyxl", "xlsx", f"{name}: reading an .xlsx workbook instead of CSV")
    sheets = _visible_sheets(content, name)
    if not sheets:
        raise InputError(f"{name}: the workbook is empty; expected a sheet with a header row")
    ranks = []
    for sheet in sheets:
        is_preferred, known, has_title = _rank(sheet, is_heading, titles)
        _, named, _ = _rank(sheet, is_named, titles)
        ranks.append((is_preferred, named, known, has_title))
    sheet, *tied = [sheet for sheet, rank in zip(sheets, ranks, strict=True) if rank == max(ranks)]
    if tied:
        raise InputError(
            f"{name}: the sheets {sheet.title!r} and {tied[0].title!r} fit equally well. Put {next(iter(titles))!r} in "
            "the title of one sheet only, hide the other, or save the sheet as CSV."
        )
    others = [repr(other.title) for other in sheets if other is not sheet]
    skipped = f"{name}: read the sheet {sheet.title!r}, and skipped {counted(len(others), 'sheet')}: "
    origin = f"{name}, sheet {sheet.title!r}"
    text = _csv_text(_with_results(sheet, content, origin), name)
    return TableText(text, origin, skipped + ", ".join(others) if others else "")


@contextmanager
def _opened(content: bytes, name: str, *, formulas: bool) -> Iterator[Any]:
    """Open a workbook for streaming. Otherwise openpyxl creates an object for each cell of each merged range."""
    try:
        with zipfile.ZipFile(io.BytesIO(content)) as archive, _FILTERS_LOCK, warnings.catch_warnings():
            if sum(member.file_size for member in archive.infolist()) > MIN_EXPANSION_BYTES:
                limit = format_bytes(MIN_EXPANSION_BYTES)
                raise InputError(f"{name}: the workbook expands to over {limit}. Save it as CSV.")
            # openpyxl warns of styles and extensions that it would not save. Other threads keep their warnings.
            warnings.filterwarnings("ignore", module="openpyxl")
            options = {"read_only": True, "data_only": not formulas, "keep_links": False}
            with closing(openpyxl.load_workbook(io.BytesIO(content), **options)) as workbook:
                yield workbook
    except InputError:
        raise
    except Exception as error:  # openpyxl passes on the errors of zipfile, the XML parser and its own conversions
        raise InputError(f"{name}: the .xlsx file is truncated or damaged. Save it again, or as CSV.") from error


def _visible_sheets(content: bytes, name: str) -> list[_Sheet]:
    """Return the visible sheets that have content, with formulas in place of their results."""
    sheets = []
    with _opened(content, name, formulas=True) as workbook:
        for source in workbook.worksheets:
            if source.sheet_state == "visible":
                sheet = _Sheet(source.title, {}, [], _merged_ranges(source))
                for cell in _cells(source, name):
                    if cell.value is not None:
                        sheet.rows.setdefault(cell.row, {})[cell.column] = _value(cell)
                    if cell.data_type == "f":
                        sheet.formulas.append((cell.row, cell.column))
                sheets.append(sheet)
    return [sheet for sheet in sheets if sheet.rows]


def _cells(source: Any, name: str) -> Iterator[Any]:
    """Yield the cells that a sheet stores."""
    source.reset_dimensions()  # the stated size can be wrong, and openpyxl would pad each row to it
    count = 0
    for row in source.iter_rows():
        count += len(row) or 1
        _check_size(count, source.title, name)
        yield from (cell for cell in row if cell is not EMPTY_CELL)


def _value(cell: Any) -> Any:
    """Return the value of a cell. A percentage, which is stored as a fraction, becomes the text that it shows."""
    is_percent = type(cell.value) in (int, float) and "%" in _LITERAL.sub("", cell.number_format)
    return f"{cell.value * 100:.15g}%" if is_percent else cell.value


def _check_size(cells: int, title: str, name: str) -> None:
    if cells > _MAX_CELLS:
        raise InputError(f"{name}: the sheet {title!r} spans over {_MAX_CELLS:,} cells. Save the table as CSV.")


def _merged_ranges(source: Any) -> list[Any]:
    """Return the merged ranges of a sheet, for which the streaming reader has no public interface."""
    with source._get_source() as xml:
        return [CellRange(reference.decode()) for reference in _MERGED.findall(xml.read())]


def _rank(sheet: _Sheet, is_heading: Callable[[str], bool], titles: Collection[str]) -> tuple[bool, int, bool]:
    """Return the sort key of a sheet: a fitting title with a known heading, the most headings in a row, the title."""
    rows = (
        {value for value in row.values() if isinstance(value, str)}
        for number, row in sheet.rows.items()
        if number <= _HEADER_SEARCH_ROWS
    )
    headings = max((sum(map(is_heading, texts)) for texts in rows), default=0)
    has_title = any(word in sheet.title.lower() for word in titles)
    return headings > 0 and has_title, headings, has_title


def _with_results(sheet: _Sheet, content: bytes, name: str) -> _Sheet:
    """Replace each formula of a sheet with its stored result."""
    if formulas := set(sheet.formulas):
        with _opened(content, name, formulas=False) as workbook:
            for cell in _cells(workbook[sheet.title], name):
                if (cell.row, cell.column) not in formulas:
                    continue
                if cell.value is None and cell.data_type == "n":
                    remedy = "Open and save it in a spreadsheet."
                    raise InputError(f"{name}, cell {cell.coordinate}: the formula has no stored result. {remedy}")
                sheet.rows[cell.row][cell.column] = _value(cell)
    return sheet


def _apply_merged_cells(sheet: _Sheet, name: str) -> None:
    """Give the value of a merged range to its first cell in each row that has content, and clear its other cells."""
    numbers = sorted(sheet.rows)  # The numbers of the rows that have content.
    visited = 0  # Counts the cells looked at, so that many overlapping ranges cannot take unlimited time.
    for merged in sheet.merged:
        value = sheet.rows.get(merged.min_row, {}).get(merged.min_col)
        first = bisect_left(numbers, merged.min_row)
        end = bisect_right(numbers, merged.max_row)
        for number in numbers[first:end]:
            row = sheet.rows[number]
            visited += len(row) or 1
            for column in [column for column in row if merged.min_col <= column <= merged.max_col]:
                del row[column]
            if value is not None:
                row[merged.min_col] = value
        _check_size(visited, sheet.title, name)


def _csv_text(sheet: _Sheet, name: str) -> str:
    _apply_merged_cells(sheet, name)
    used = {column for row in sheet.rows.values() for column, value in row.items() if _cell_text(value)} or {1}
    columns = range(min(used), max(used) + 1)
    _check_size(len(sheet.rows) * len(columns), sheet.title, name)
    text = io.StringIO()
    previous = 0
    texts = {value for row in sheet.rows.values() for value in row.values() if isinstance(value, str)}
    has_decimal_commas = any(map(_DECIMAL_COMMA.search, texts))
    writer = csv.writer(text, lineterminator="\n")
    for number, row in sorted(sheet.rows.items()):
        text.write("\n" * (number - previous - 1))  # Blank lines keep the line numbers equal to the row numbers.
        writer.writerow([_cell_text(row.get(column), has_decimal_commas) for column in columns])
        previous = number
    return text.getvalue()


def _cell_text(value: Any, has_decimal_commas: bool = False) -> str:
    if isinstance(value, float):
        text = f"{value:.15g}"  # the precision that a spreadsheet shows
        # Beside a text such as "0,25", the point of "1.375" would be read as a thousands separator.
        return f"{text}0" if has_decimal_commas and re.search(r"\.[0-9]{3}$", text) else text
    if isinstance(value, timedelta):
        return f"{value.total_seconds():.15g}s"
    return "" if value is None else " ".join(str(value).splitlines())
