"""Split delimited text into a table: find the separator and the header row, and keep each row's line number."""

import csv
import io
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from itertools import chain, islice, repeat
from statistics import median_high
from typing import Any, Final

import numpy as np
import numpy.typing as npt
lazy import pandas as pd

from k8slab.errors import InputError
from k8slab.files.chunks import ChunkStream
from k8slab.files.csv_writer import quoted_line
from k8slab.limits import PODS
from k8slab.units import counted

type _Frame = pd.DataFrame
type _Counts = pd.Series

_SEPARATORS: Final = ",;\t| "
_HEADER_SEARCH_LINES: Final = 100
_MAX_HEADER_CHARACTERS: Final = 2**22
_LINE: Final = re.compile(r"[^\r\n]*(?:\r\n?|\n|\Z)")
_PIECE: Final = 2**18
# The start of a cell that is no number, no boolean and not "inf" or "nan".
_WORD: Final = re.compile(r"(?!true|false|inf|nan)[a-z]|[0-9]+[-/:][0-9]", re.IGNORECASE | re.ASCII)
_DIGIT_FIRST: Final = re.compile(r"\s*[-+.]?[0-9]")
_ALIGNED_CELL: Final = re.compile(r"[^ \r\n]+(?: [^ \r\n]+)*")
_SEPARATOR_LINE: Final = re.compile(r'"?sep=(.)"?[,;\s]*', re.IGNORECASE | re.ASCII)


@dataclass(frozen=True)
class Header:
    """The header row of a delimited text.

    Attributes
    ----------
    cells : list of str
        The headings as written.
    separator : str
        The character between cells.
    line : int
        The line number, from 1.
    end : int
        The offset in the text at which the data rows start.
    titles : list of (int, str)
        The number and text of each line above the header that has content.
    is_aligned : bool
        Whether it takes two or more spaces to separate cells.
    """

    cells: list[str]
    separator: str
    line: int
    end: int
    titles: list[tuple[int, str]] = field(default_factory=list)
    is_aligned: bool = False


@dataclass(frozen=True)
class Rows:
    """The rows below a header, without the blank ones.

    Attributes
    ----------
    frame : DataFrame
        One column per heading, labeled by position, and more if rows have extra cells. The index holds line numbers.
    widths : Series
        The number of cells on each line.
    """

    frame: _Frame
    widths: _Counts


def find_header(text: str, name: str, is_heading: Callable[[str], int]) -> Header:
    """Choose the line and the separator that give the most known headings.

    If no line has two known headings, the header is the first line with content that is no title. `is_heading` can
    return 2 for a heading that suffices.
    """
    separators, titles = _SEPARATORS, list[tuple[int, str]]()
    best, best_score = None, 1
    for number, match in enumerate(islice(_LINE.finditer(text, 0, _MAX_HEADER_CHARACTERS), _HEADER_SEARCH_LINES), 1):
        line = match[0].rstrip("\r\n")
        if not line.strip(_SEPARATORS + '"'):
            continue
        if best is None and (declared := _SEPARATOR_LINE.fullmatch(line)) and declared[1] in _SEPARATORS + ":^~":
            separators = declared[1]
            continue
        for separator in sorted(separators, key=lambda candidate: (candidate == " ", -line.count(candidate))):
            cells, end = _read_record(text, match.start(), separator)
            # A title sentence can contain headings too, so spaces count as separators only as a last resort.
            score = sum(map(is_heading, set(cells[:200])))
            score = 0 if score < 2 else score if separator == " " else 1000 * score
            if best is None or score > best_score:
                best, best_score = Header(cells, separator, number, end, list(titles)), score
        if best_score >= 3000 and not line.startswith("#"):
            break
        titles.append((number, line.strip(_SEPARATORS)))
    if best is None:
        raise InputError(f"{name}: the file is empty; expected a header row and at least one data row")
    if best.end >= _MAX_HEADER_CHARACTERS:
        raise InputError(f"{name}, line {best.line}: the line is too long for a header row; expected a CSV table")
    header = best if best_score else _below_titles(text, best, separators.replace(" ", "") or " ")
    return _as_aligned(text, header, is_heading) if header.separator == " " or len(header.cells) == 1 else header


def _as_aligned(text: str, header: Header, is_heading: Callable[[str], int]) -> Header:
    """Return the header with single spaces as part of the cells, if the rows fit that better."""
    lines = islice(_LINE.finditer(text, 0, _MAX_HEADER_CHARACTERS), header.line - 1, header.line + _HEADER_SEARCH_LINES)
    first, *others = (line[0] for line in lines)
    rows = [line for line in others if line.strip() and not line.startswith("#")]
    cells = _ALIGNED_CELL.findall(first)
    fitting = sum(len(_ALIGNED_CELL.findall(row)) == len(cells) for row in rows)
    if len(cells) < 2 or fitting <= len(rows) / 2 or any('"' in line for line in (first, *rows)):
        return header
    fitting_words = sum(len(row.split()) == len(header.cells) for row in rows)
    # "CPU REQUESTS" above "2 cores" fits either way.
    has_phrase = any(" " in cell and (is_heading(cell) or not any(map(is_heading, cell.split()))) for cell in cells)
    if fitting > fitting_words or (fitting == fitting_words and has_phrase):
        return replace(header, cells=cells, separator=" ", is_aligned=True)
    return header


def _below_titles(text: str, first: Header, separators: str) -> Header:
    """Return the first line that fills most columns of the table, if it has only words. Otherwise, return `first`."""
    lines = islice(_LINE.finditer(text, 0, _MAX_HEADER_CHARACTERS), first.line - 1, _HEADER_SEARCH_LINES)
    filled = {number: line for number, line in enumerate(lines, first.line) if line[0].strip(_SEPARATORS + '"\r\n')}
    separator = max(separators, key=lambda mark: sum(mark in line[0] for line in filled.values()))
    width = median_high(line[0].count(separator) + 1 for line in filled.values())
    titles: list[tuple[int, str]] = []
    for number, line in filled.items():
        cells, end = _read_record(text, line.start(), separator)
        if sum(bool(cell.strip()) for cell in cells) > width / 2 and not line[0].startswith("#"):
            is_header = bool(titles) and width > 1 and not any(map(_DIGIT_FIRST.match, cells))
            return Header(cells, separator, number, end, titles) if is_header else first
        titles.append((number, line[0].strip(_SEPARATORS + "\r\n")))
    return first


def read_rows(text: str, name: str, header: Header, numeric: Callable[[str], bool], *, strip: bool = True) -> Rows:
    """Parse the rows below a header. Only an empty cell is missing: "NA" is a valid name.

    Parameters
    ----------
    text, name : str
        The whole text, and its name for messages.
    header : Header
        The result of `find_header`.
    numeric : callable
        Whether the column under a heading becomes numbers if all its cells are plain numbers.
    strip : bool, default True
        Whether to remove the spaces around each cell.
    """
    end = len(text) - len(text[-100:]) + len(text[-100:].rstrip("\r\n"))  # so that the text is copied only once
    body = text[header.end : end].rstrip("\r\n")
    if "\r" in body and ('"' not in body or text[header.end - 1] == "\r"):
        body = body.replace("\r\n", "\n").replace("\r", "\n")
    if header.is_aligned:
        body = "\n".join(quoted_line(_ALIGNED_CELL.findall(line), " ") for line in body.split("\n"))
    line_count, width = body.count("\n") + 1, len(header.cells)
    PODS.check(line_count, name)

    def parse(width: int) -> pd.DataFrame | None:
        if width * line_count > 20 * len(text) + 10**6:  # padding the rows would take far more memory than the text
            raise InputError(f"{name}: some rows have {width:,} cells, most far fewer; expected one cell per heading")
        texts = [at for at in range(width) if at >= len(header.cells) or not numeric(header.cells[at])]
        # A column that starts with a word stays text anyway, and pandas reads it faster if it is not told so.
        if '"' not in body:
            texts = [at for at in texts if at >= len(first) or not _WORD.match(first[at])]
        return _parse_cells(body, header.separator, width, texts, strip)

    # pandas rejects every row that is too long but the first, whose extra cells it would turn into an index.
    first = _read_record(body, 0, header.separator)[0]
    frame = parse(width) if len(first) <= width else None
    if frame is not None and len(frame) == line_count and not frame[width - 1].hasnans:
        widths, lines = np.full(line_count, width), np.arange(1, line_count + 1)
    else:
        widths, lines = _measure_records(body, header.separator, strip)
        frame = parse(int(widths.max(initial=width))) if frame is None else frame
    first_line = header.line + sum(cell.count("\n") for cell in header.cells)
    if strip and len(lines) < line_count:
        _check_swallowed_rows(body, header, lines, f"{name}, line", first_line)
    lines += first_line
    if frame is None or len(frame) != len(lines):
        raise InputError(
            f"{name}, line {lines[-1]}: a quoted cell is not closed. The file is truncated, or a quote is missing."
        )
    frame.index = pd.Index(lines)
    if strip and (not body.isascii() or _may_end_in_space(body, header.separator)):
        strip_cells(frame)
    if frame[0].hasnans:
        frame = frame.dropna(how="all")
    return Rows(frame, pd.Series(widths, index=lines))


def _check_swallowed_rows(body: str, header: Header, starts: npt.NDArray[np.int64], where: str, offset: int) -> None:
    """Raise InputError if a quoted cell spans lines that each look like a row, as when a program writes no quoting.

    `starts` has the line of `body`, from 1, in which each record starts.
    """
    lines, width = body.split("\n"), len(header.cells)
    ends = np.append(starts[1:], len(lines) + 1)
    for record in np.flatnonzero(ends - starts > 1).tolist():
        spanned = [line for line in lines[starts[record] - 1 : ends[record] - 1] if line.strip()]
        widths = [len(line.split(None if header.separator == " " else header.separator)) for line in spanned]
        if len(spanned) > 1 and min(widths) >= width > 2:
            raise InputError(
                f"{where} {starts[record] + offset}: a quoted cell is not closed in that line, and would take in the "
                "rows below it. Remove the quotation mark, or quote the whole cell and double the mark."
            )


def strip_cells(frame: pd.DataFrame, rows: pd.Series | None = None) -> None:
    """Remove the spaces around the texts of all rows or of the selected ones, in place."""
    for at in frame.select_dtypes(exclude=["number", "bool"]):
        stripped = frame[at].astype(str).str.strip()
        stripped = stripped.mask(frame[at].isna() | (stripped == ""))
        frame[at] = stripped if rows is None else stripped.where(rows, frame[at])


def check_extra_cells(frame: pd.DataFrame, name: str, header: Header) -> None:
    """Raise InputError if a row has content beyond the last heading, because its cells may be shifted."""
    extra = frame.iloc[:, len(header.cells) :].notna().any(axis=1)
    if extra.any():
        line = extra.idxmax()
        raise InputError(
            f"{name}, line {line}: the row has {frame.loc[line].last_valid_index() + 1} cells, but the header has "
            f"{counted(len(header.cells), 'column')}. Add the missing heading, or quote cells that contain "
            f"{header.separator!r}."
        )


def _may_end_in_space(body: str, separator: str) -> bool:
    """Whether a cell of ASCII text may have spaces around it. The parser has removed the leading ones."""
    if '"' in body or "\t" in body:
        return True
    return " " in body and (separator == " " or body.endswith(" ") or f" {separator}" in body or " \n" in body)


def _parse_cells(body: str, separator: str, width: int, texts: list[int], strip: bool) -> pd.DataFrame | None:
    """Return one row per record, or None if a record has more than `width` cells or an unclosed quote."""
    pieces = (body[start : start + _PIECE].encode() for start in range(0, len(body), _PIECE))
    try:
        frame = pd.read_csv(
            io.BufferedReader(ChunkStream(chain([f"{separator.join(map(str, range(width)))}\n".encode()], pieces), "")),
            sep=separator,
            dtype={str(at): str for at in texts},
            keep_default_na=False,
            na_values=[""],
            skip_blank_lines=False,
            skipinitialspace=strip,
            low_memory=False,
        )
    except pd.errors.ParserError as error:
        if "out of memory" in str(error):
            raise MemoryError from error
        return None
    frame.columns = pd.RangeIndex(width)
    return frame


def _read_record(text: str, start: int, separator: str) -> tuple[list[str], int]:
    """Return the cells of the record at an offset, and the offset after it. Quoted cells may span lines."""
    end = start

    def lines() -> Iterator[str]:
        nonlocal end
        for match in islice(_LINE.finditer(text, start, _MAX_HEADER_CHARACTERS), _HEADER_SEARCH_LINES):
            end = match.end()
            yield match[0]

    with _csv_records(lines(), separator, True) as records:
        cells = next(records)
    return cells, end


def _measure_records(body: str, separator: str, strip: bool) -> tuple[npt.NDArray[np.int64], npt.NDArray[np.int64]]:
    """Return the number of cells and the first line of each record. pandas reports neither."""
    if body and '"' not in body and separator != " ":
        widths = np.fromiter(map(str.count, body.split("\n"), repeat(separator)), dtype=np.int64) + 1
        return widths, np.arange(1, len(widths) + 1)
    stream = io.TextIOWrapper(io.BytesIO(body.encode()), encoding="utf-8", newline="")
    with _csv_records(stream, separator, strip) as records:
        found: npt.NDArray[Any] = np.fromiter(
            ((len(cells), records.line_num) for cells in records), dtype=np.dtype((np.int64, 2))
        )
    return found[:, 0], np.append(0, found[:, 1])[:-1] + 1


@contextmanager
def _csv_records(lines: Iterator[str], separator: str, strip: bool) -> Iterator[Any]:
    previous = csv.field_size_limit(2**31 - 1)  # a JSON cell can exceed the default of 128 KiB
    try:
        yield csv.reader(lines, delimiter=separator, skipinitialspace=strip)
    finally:
        csv.field_size_limit(previous)
