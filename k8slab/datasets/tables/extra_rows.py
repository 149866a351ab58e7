"""Find the rows of a spreadsheet that are not data: comments, repeated headers, footnotes and totals."""

import re
from contextlib import suppress
from dataclasses import replace
from typing import Final

import numpy as np
import numpy.typing as npt
lazy import pandas as pd

from k8slab.datasets.tables.amounts import read_floats
from k8slab.datasets.tables.column import skipped_rows
from k8slab.datasets.tables.headings import COUNT, field_of
from k8slab.datasets.tables.stamp import Stamp
from k8slab.datasets.tables.table import Table
from k8slab.domain.notices import Notice
from k8slab.errors import InputError
from k8slab.files.csv_reader import Header, check_extra_cells
from k8slab.units import counted

_TOTAL: Final = re.compile(
    r"(?:.*\s)?[*(=]*(?:(?:sub-?|grand[-_]?)?total[es]?|totaal|sum|summe|somme|suma|gesamt(?:summe)?)(?:[\s:*)].*)?",
    re.IGNORECASE,
)
_TOTAL_STEMS: Final = "tota|sum|somme|gesamt"
_POSSIBLE_TOTALS: Final = ("", "all", "all nodes", "all pods", "overall", "cluster", "σ", "合计", "合計", "итого")
# Such as #N/A, #DIV/0! and #NAME?. It is a cell of a row, and starts no comment.
_SPREADSHEET_ERROR: Final = r"#(?:N/A|[A-Z/0]+[!?])"
_KUBERNETES_NAME: Final = re.compile(r"[a-z0-9.-]+")


def _text_rows(frame: pd.DataFrame, headings: list[str], typed: pd.Index) -> dict[str, list[tuple[int, str]]]:
    """Return the line and first cell of the comments, rules, repeated headers, footnotes and sums, by kind.

    `typed` holds the lines that `save` did not write. Only those can be comments or rules.
    """
    at = next((at for at, heading in enumerate(headings) if heading), 0)
    first = frame[at]
    if first.dtype.kind != "O":
        return {}
    comments = first[first.str.startswith("#", na=False)]
    comments = comments[~comments.str.fullmatch(_SPREADSHEET_ERROR, na=False)]
    starts = first.fillna(frame[0]) if at and frame[0].dtype.kind == "O" else first  # A grid starts with a bar.
    rules = starts[starts.str.startswith(("--", ":-", "==", "```", "__", "+-", "+="), na=False)]
    comments, rules = comments.loc[comments.index.intersection(typed)], rules.loc[rules.index.intersection(typed)]
    repeats = frame.loc[first.isin([headings[at], "\ufeff" + headings[at]])].iloc[:, at + 1 : len(headings)]
    is_repeat = (repeats.to_numpy(dtype=object, na_value="") == np.array(headings[at + 1 :], dtype=object)).all(axis=1)
    found = {
        "comment": list(comments.items()) if len(comments) < len(first) else [],  # else rows are numbered #1, #2, ...
        "rule": [(line, text) for line, text in rules.items() if not text.strip("-=:+`_ ")],
        "repeated header": list(first.loc[repeats.index[is_repeat]].items()),
        "footnote": [],
    }
    # `kubectl top --sum` ends with underscores and a row of totals that has no name.
    sums = frame.loc[frame.index.intersection([line + 1 for line, text in found["rule"] if text.startswith("_")])]
    found["total"] = list(sums.loc[sums[len(headings) - 1].isna(), at].items())
    for line, cells in frame.iloc[1:].tail(20).iloc[::-1].iterrows():
        filled = cells.dropna()
        if line not in comments.index and line not in sums.index:
            # A single word could be a name whose amounts are missing, which is an error.
            if len(filled) > 1 or not re.search("[ :]", str(filled.iloc[0])):
                break
            found["footnote"].insert(0, (line, str(filled.iloc[0])))
    return found


def data_rows(
    frame: pd.DataFrame, header: Header, name: str, typed: pd.Index | None = None
) -> tuple[pd.DataFrame, list[Notice]]:
    """Return the rows that are no text, with one column for each heading, and notices of the others.

    `typed` is as for `_text_rows`. Without it, the table is a log, whose last row may hold totals. Any other last line
    of text is then kept, because it is more likely a damaged row, or a time without a value, than a footnote.
    """
    headings = [cell.strip() for cell in header.cells]
    skipped = _text_rows(frame, headings, frame.index if typed is None else typed)
    if not header.line:  # Without a header, the headings are 0, 1 and so on, which a row of data can equal.
        skipped.pop("repeated header", None)
    if typed is None:
        skipped.pop("footnote", None)
        if len(frame) and is_total_label(label := str(frame.iloc[-1, 0])):
            skipped["total"] = [(frame.index[-1], label)]
    if lines := [line for rows in skipped.values() for line, _ in rows]:
        frame = frame.drop(index=lines)
    check_extra_cells(frame, name, header)
    kinds = {"title": header.titles, **skipped}
    frame = frame.iloc[:, : len(headings)].set_axis(headings, axis="columns")
    return frame, [notice for kind, rows in kinds.items() for notice in skipped_rows(name, kind, rows)]


def check_short_rows(table: Table, lines: pd.Index, widths: pd.Series, *, is_error: bool) -> None:
    """Report or refuse the rows in these lines that end before the last heading, other than a stamp."""
    needed = max((at + 1 for at, text in enumerate(table.written) if text and not Stamp.parse(text)), default=0)
    short = widths[widths < needed]
    short = short[short.index.isin(lines)] if len(short) else short
    if not len(short):
        return
    cells = counted(int(short.iloc[0]), "cell")
    cause = f"{table.origin}, line {short.index[0]}: the row has {cells}; the header has {needed}"
    if is_error or table.separator == " ":  # With spaces as separators, the missing cell could be in any column.
        raise InputError(cause + (". Separate the cells with commas or tabs." if table.separator == " " else ""))
    message = f"{cause}. The last columns were read as empty in {counted(len(short), 'such row')}."
    table.notices.append(Notice("short-rows", message, len(short)))


def drop_total_rows(table: Table, first_column: pd.Series, typed: pd.Index) -> None:
    """Remove and report the rows of totals. Their label is in the name column, or else in `first_column`.

    A label that is also a valid name, such as "sum", counts only on a last row that holds the sums of the others.
    Only the lines in `typed` are considered.
    """
    if table.frame.index.nunique() < 2 or typed.empty:
        return
    labels = table.frame.get(table.layout.key, first_column)
    if labels.hasnans or labels.dtype.kind != "O":
        labels = labels.astype(object).where(labels.notna(), first_column.astype(object)).map(_label)
    candidates = labels.iloc[1:][labels.iloc[1:].str.contains(_TOTAL_STEMS, case=False)]
    totals = [(line, text) for line, text in candidates.items() if line in typed and is_total_label(text)]
    if not totals and labels.index[-1] in typed:
        line, text = labels.index[-1], labels.iloc[-1]
        has_sums = _last_row_holds_sums(table)
        if has_sums and (_TOTAL.fullmatch(text) or text.lower() in _POSSIBLE_TOTALS):
            totals = [(line, text)]
        elif _TOTAL.fullmatch(text) or (has_sums and len(labels) > 3):
            message = (
                f"{table.origin}, {table.locate(-1)}: {text!r} was read as data. If it is a row of totals, remove it."
            )
            table.notices.append(Notice("possible-total", message))
    if totals:
        table.frame = table.frame.drop(index=[line for line, _ in totals])
        table.notices += skipped_rows(table.origin, "total", totals)


def drop_last_total(table: Table) -> None:
    """Remove and report the last row of a frame if it holds totals."""
    names = table.frame.get(table.layout.key, table.frame.get("workload", table.frame.get("name")))
    if (
        names is not None
        and len(names) > 1
        and _TOTAL.fullmatch(str(names.iloc[-1]))
        and not table.layout.is_saved(table.written)
    ):
        drop_total_rows(table, names, table.frame.index[-1:])


def is_total_label(text: str) -> bool:
    """Whether a cell says that its row holds totals. A valid Kubernetes name, such as "sum", does not."""
    return bool(_TOTAL.fullmatch(text)) and not _KUBERNETES_NAME.fullmatch(text)


def _label(cell: object) -> str:
    return cell if isinstance(cell, str) and not cell[:1].isdigit() else ""


def _last_row_holds_sums(table: Table) -> bool:
    """Whether the last row's CPU and memory are the sums of the rows above, with or without their counts."""
    counts = np.nan_to_num(_approximate(table, COUNT)[:-1], nan=1, posinf=1) if COUNT in table.frame else 1
    matched = False
    for column in ("cpu", "cpu_milli", "memory", "memory_bytes"):
        if column in table.frame:
            values = _approximate(table, column)
            if 0 < values[-1] < np.inf:  # a spreadsheet's sum of texts such as "16Gi" is 0
                if not np.isclose(values[-1], [values[:-1].sum(), (values[:-1] * counts).sum()], rtol=1e-3).any():
                    return False
                matched = True
    return matched


def _approximate(table: Table, column: str) -> npt.NDArray[np.float64]:
    """Return a column's amounts as floats. Unreadable cells are no error, and are not finite."""
    cells = table.as_cells(table.frame[column], column)
    numbers = replace(table.numbers, is_whole=True)
    with suppress(InputError):
        unchecked = replace(cells, number_format=numbers, checked=np.zeros(len(table.frame), dtype=np.bool_))
        return read_floats(unchecked, field_of(column), table.units.get(column, ""))
    return np.full(len(table.frame), np.nan)
