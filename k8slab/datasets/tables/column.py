"""`Cells`: one column of any table, read as numbers or rejected with the position of a cell."""

import re
from collections.abc import Callable, Container, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, Final

import numpy as np
import numpy.typing as npt
lazy import pandas as pd

from k8slab.datasets.tables.cells import NO_VALUE, AmbiguousCell, NumberFormat, cell_text
from k8slab.domain.notices import SKIPPED_TEXT, Notice
from k8slab.errors import InputError
from k8slab.files.data_frames import as_printed
from k8slab.units import counted

type _Series = pd.Series

type Mask = npt.NDArray[np.bool_]
type Numbers = npt.NDArray[np.float64]

MISSING: Final = NO_VALUE | {"nan", "nat", "unknown", "<unknown>", "unlimited"}
_INFINITY: Final = frozenset({"inf", "+inf", ".inf", "infinity", "+infinity", "infinite", "∞", "max", "unlimited"})
# Numbers that have one reading under every decimal mark. "1.500" has two.
_PLAIN: Final = r"-?(?:[0-9]{1,19}(?:\.(?:[0-9]{1,2}|[0-9]{4,30}))?|(?:0|[0-9]{4,19})\.[0-9]{3})"
_BARE_NUMBER: Final = re.compile(r"[-+]?[0-9]*\.?[0-9]+(?:[eE][-+]?[0-9]+)?")


@dataclass(frozen=True)
class Cells:
    """A column, and what is needed to report one of its cells.

    Attributes
    ----------
    values : Series
        The cells, as text or typed values.
    heading : str
        The heading as written.
    locate : callable
        Returns the file and the line of a row, given its position from 0.
    number_format : NumberFormat
        How the table writes numbers.
    checked : bool[rows], optional
        The rows in which an invalid cell is an error. By default, all.
    advice : str, optional
        The last sentences of an error, from `TableAdvice`.
    unit_call : callable, optional
        Returns the call that gives the column a unit.
    days : Cells, optional
        The column of dates beside a column of times of day.
    missing : collection of str, optional
        The lowercase texts that stand for an empty cell.
    """

    values: _Series
    heading: str
    locate: Callable[[int], str]
    number_format: NumberFormat = field(default_factory=NumberFormat)
    checked: Mask | None = None
    advice: str = ""
    unit_call: Callable[[str], str] = "the unit {}".format
    days: Cells | None = None
    missing: Container[str] = MISSING

    def reject(self, invalid: Mask, expected: str) -> None:
        """Raise InputError for the first invalid cell."""
        rows = np.flatnonzero(invalid if self.checked is None else invalid & self.checked)
        if len(rows):
            raise InputError(self.advised(f"{self.describe(int(rows[0]))}; expected {expected}"))

    def advised(self, problem: str) -> str:
        """Return the message for a problem with a cell."""
        return f"{problem.removesuffix('.')}. {self.advice}" if self.advice else problem

    def describe(self, row: int) -> str:
        """Return the file and the line of a cell, its heading, and the cell as written."""
        return f"{self.locate(row)}: {self.heading} is {show_cell(self.values.iloc[row])}"

    @cached_property
    def distinct(self) -> tuple[npt.NDArray[np.intp], pd.Index]:
        """The code of each row, which is -1 for an empty cell, and the distinct cells."""
        try:
            codes, cells = self.values.factorize()
        except TypeError:
            raise InputError(f"{self.locate(0)}: column {self.heading!r} holds lists; expected single values") from None
        return codes, cells

    def numbers(
        self,
        parse: Callable[[str], float] = float,
        expected: str = "a number",
        parse_many: Callable[[pd.Index], Numbers] | None = None,
    ) -> Numbers:
        """Return finite numbers, with NaN for empty cells.

        `parse` receives only the cells that are not bare numbers, such as "1,5 GiB", and receives them unconverted.
        `parse_many` converts many cells at once, and returns NaN for the cells that it leaves to `parse`.
        """
        if self.values.dtype.kind in "iuf":
            values: Numbers = as_printed(self.values).to_numpy(dtype=np.float64, na_value=np.nan)
            self.reject(np.isinf(values), expected)
            return values

        codes, _ = self.distinct
        # The appended NaN serves the code -1 of empty cells.
        by_cell = np.append(self._distinct_numbers(parse, parse_many), np.nan)
        by_row: Numbers = by_cell[codes]
        self.reject(np.isinf(by_row), expected)
        return by_row

    def non_negative(self, parse: Callable[[str], float] = float, expected: str = "a number") -> Numbers:
        """Like `numbers`, but a negative number is an error."""
        values = self.numbers(parse, expected)
        self.reject(values < 0, "0 or more")
        return values

    def _distinct_numbers(
        self, parse: Callable[[str], float], parse_many: Callable[[pd.Index], Numbers] | None
    ) -> Numbers:
        """Return the number of each distinct cell: NaN for a text such as "unknown", and infinity if it is invalid.

        Each cell is converted in the fastest way that applies: as a plain number, by `parse_many`, or by `parse`.
        """
        codes, cells = self.distinct
        texts = cells.astype(str)
        is_plain = np.asarray(texts.str.fullmatch(_PLAIN), dtype=np.bool_)
        values = np.array(parse_many(texts), dtype=np.float64) if parse_many else np.full(len(cells), np.nan)
        values[is_plain] = texts[is_plain].to_numpy(dtype=object).astype(np.float64)
        is_left = np.isnan(values)
        for code, cell in zip(np.flatnonzero(is_left).tolist(), cells[is_left].tolist(), strict=True):
            try:
                values[code] = self._number(cell, parse)
            except AmbiguousCell as error:
                where = self.locate(int(np.argmax(codes == code)))
                raise InputError(self.advised(f"{where}, column {self.heading}: {error}")) from None
            except ValueError, ArithmeticError:
                values[code] = np.inf
        return values

    def _number(self, cell: object, parse: Callable[[str], float]) -> float:
        # The table's number format does not apply to a cell of a frame that is a number already.
        if isinstance(cell, float):
            return cell
        if str(cell).strip().lower() in self.missing:
            return np.nan
        text = self.number_format.number(str(cell))  # This changes only bare numbers.
        return float(text) if _BARE_NUMBER.fullmatch(text) else parse(text)


def shares(cells: Cells, *, is_percent: bool = False) -> Numbers:
    """Return a column of fractions, with NaN for empty cells. With `is_percent`, a cell needs no sign % for that."""
    numbers = cells.non_negative(lambda text: float(cells.number_format.number(text.removesuffix("%").strip())))
    return np.where(is_percent or has_percent_sign(cells.values), numbers / 100, numbers)


def has_percent_sign(cells: pd.Series) -> Mask:
    """Return which cells end in %."""
    if cells.dtype.kind != "O":
        return np.zeros(len(cells), dtype=np.bool_)
    return np.asarray(cells.astype(str).str.endswith("%", na=False), dtype=np.bool_)


def without_placeholders(cells: pd.Series, words: Container[str] = MISSING) -> pd.Series:
    """Return samples with an empty cell for each text such as "<unknown>" or "N/A"."""
    if cells.dtype.kind != "O":
        return cells
    return cells.mask(cells.isin([text for text in cells.astype(str).unique() if str(text).strip().lower() in words]))


def without_infinity(cells: pd.Series) -> pd.Series:
    """Return a column of optional limits with an empty cell for each infinity, which means no limit."""
    return without_placeholders(cells.mask(cells.isin([np.inf])) if cells.dtype.kind in "fO" else cells, _INFINITY)


def is_above_zero(cells: pd.Series) -> Mask:
    """Return which cells have a digit other than 0."""
    return np.asarray(cells.astype(str).str.contains("[1-9]", na=False), dtype=np.bool_)


def first_above_zero(cells: pd.Series) -> Any:
    """Return the cell on which an error shows its choices, because all of them give the same for 0."""
    return cells.iloc[int(np.argmax(is_above_zero(cells)))] if len(cells) else None


def show_cell(value: object) -> str:
    """Format a cell for an error message."""
    if not isinstance(value, np.ndarray) and cell_text(value) is None:
        return "missing"
    return f"{value:.15g}" if isinstance(value, float | np.number) else repr(str(value)[:80])


def skipped_rows(origin: str, kind: str, lines: Sequence[tuple[int, str]]) -> list[Notice]:
    """Return one notice for lines that are not data, given as (line number, text), if there are any."""
    shown = ", ".join(f"line {number} ({text[:40]!r})" for number, text in lines[:3]) + (", ..." if lines[3:] else "")
    message = f"{origin}: skipped {counted(len(lines), f'{kind} row')}: {shown}"
    code = SKIPPED_TEXT if kind in ("title", "comment", "rule", "repeated header", "total") else "skipped-rows"
    return [Notice(code, message, len(lines))] if lines else []


def unused_columns(prefix: str, headings: Sequence[str], remedy: str) -> list[Notice]:
    """Return one notice for the columns that are not used, if there are any."""
    shown = " ".join(", ".join(headings[:20]).split()) + (", ..." if headings[20:] else "")
    message = f"{prefix} skipped {counted(len(headings), 'column')}: {shown}. {remedy}"
    return [Notice("skipped-columns", message, len(headings))] if headings else []
