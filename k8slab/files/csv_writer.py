"""Format tables as CSV in which no text can run as a spreadsheet formula.

A string that starts with =, +, -, @, a tab or a carriage return gets a leading apostrophe, unless it is a plain number.
A string that already has apostrophes before such a character gets one more, so that `unescape_cell` is exact.
"""

import csv
import gzip
import io
import re
from collections.abc import Iterable
from typing import Any, Final

lazy import numpy as np
lazy import pandas as pd

_FORMULA: Final = re.compile(r"(?![+-][0-9]+(?:\.[0-9]+)?(?:e[+-]?[0-9]+)?\Z)'*[=+\-@\t\r]")
_ANY_FORMULA: Final = re.compile(r"\x00'*[=+\-@\t\r]")
_NEEDS_QUOTES: Final = re.compile(r'[,"\r\n]')
# In a table with so many rows, formatting each distinct value once is several times as fast as `to_csv`.
_MANY_ROWS: Final = 2000


def escape_cell(value: Any) -> Any:
    """Escape a string that a spreadsheet would evaluate; return any other value unchanged.

    >>> escape_cell("=1+1"), escape_cell("web"), escape_cell("-5")
    ("'=1+1", 'web', '-5')
    """
    return f"'{value}" if isinstance(value, str) and _FORMULA.match(value) else value


def unescape_cell(value: Any) -> Any:
    """Reverse `escape_cell`."""
    return value[1:] if isinstance(value, str) and value.startswith("'") and _FORMULA.match(value, 1) else value


def csv_text(frame: pd.DataFrame) -> str:
    """Return a frame as CSV, without its index, with escaped cells and headings and with LF line endings."""
    if len(frame) >= _MANY_ROWS and frame.shape[1] > 1 and "\r" not in (header := csv_text(frame.head(0))):
        columns = [_plain_cells(column) for _, column in frame.items()]
        if all(columns):
            return header + "\n".join(map(",".join, zip(*columns, strict=True))) + "\n"
    escaped = frame.rename(columns=escape_cell)
    for position, (_, column) in enumerate(frame.items()):
        if _may_hold_formula(column):
            escaped.isetitem(position, column.astype(object).map(escape_cell))
    text = str(escaped.to_csv(index=False, lineterminator="\n"))
    if "\r" in text:  # not every Python version quotes a carriage return, which would start a new row
        return str(escaped.to_csv(index=False, lineterminator="\n", quoting=csv.QUOTE_NONNUMERIC))
    return text


def _plain_cells(column: pd.Series) -> list[str]:
    """Return the cells of a column of numbers, or of text that needs no quotes or escapes. Otherwise return none."""
    if column.dtype == np.float64:
        # Compare the bits, because -0.0 equals 0.0.
        codes, bits = pd.factorize(column.to_numpy().view(np.int64))
        codes[column.isna().to_numpy()] = -1
        texts = list(map(repr, bits.view(np.float64).tolist()))
    elif column.dtype.kind in "iub":
        codes, values = column.factorize()
        texts = list(map(str, values.tolist()))
    else:
        cells: list[str] = column.to_numpy(dtype=object, na_value="").tolist() if column.dtype.kind == "O" else []
        if set(map(type, cells)) != {str}:
            return []
        distinct = "\x00".join(["", *set(cells)])
        return [] if _NEEDS_QUOTES.search(distinct) or _ANY_FORMULA.search(distinct) else cells
    # A missing value has the code -1.
    return list(np.array([*texts, ""], dtype=object)[codes].tolist())


def csv_bytes(frame: pd.DataFrame, *, compress: bool = False) -> bytes:
    """Return `csv_text` in UTF-8; with `compress`, as gzip data that has no timestamp."""
    content = csv_text(frame).encode("utf-8", "backslashreplace")  # a name from a file name can hold lone surrogates
    return gzip.compress(content, compresslevel=6, mtime=0) if compress else content


def csv_line(cells: Iterable[object]) -> str:
    """Return one escaped CSV row with its line ending, for files that grow row by row."""
    line = io.StringIO()
    csv.writer(line).writerow(map(escape_cell, cells))
    return line.getvalue().removesuffix("\r\n") + "\n"


def _may_hold_formula(column: pd.Series) -> bool:
    if column.dtype.kind not in "OU":
        return False
    values = column.cat.categories if column.dtype.name == "category" else column
    # One search of the joined column avoids a regular expression call per cell.
    return _ANY_FORMULA.search("\x00" + "\x00".join(map(str, values.to_numpy(dtype=object)))) is not None


def quoted_line(cells: Iterable[str], separator: str) -> str:
    """Join cells without line breaks to a line of CSV, and quote those that need it."""
    return separator.join(_quoted(cell) if '"' in cell or separator in cell else cell for cell in cells)


def _quoted(cell: str) -> str:
    return '"' + cell.replace('"', '""') + '"'
