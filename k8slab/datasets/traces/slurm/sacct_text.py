"""Turn the text that Slurm's `sacct` prints into CSV.

sacct prints each cell as it is. A quotation mark therefore means nothing, and free text such as a job's name can
contain the delimiter or a line break.
"""

import csv
import re
from collections.abc import Iterator
from dataclasses import replace
from itertools import combinations_with_replacement, islice
from typing import Final, NamedTuple

from k8slab.datasets.tables.extra_rows import is_total_label
from k8slab.datasets.tables.headings import squash
from k8slab.datasets.traces.slurm.sacct import MARKER
from k8slab.domain.notices import Notice
from k8slab.errors import InputError
from k8slab.files.csv_reader import Header
from k8slab.files.csv_writer import quoted_line
from k8slab.units import counted

COMMAND: Final = "sacct -a -P -o JobID,User,Submit,Start,End,Elapsed,Timelimit,AllocTRES,State"

_ALIGNED: Final = re.compile(r"\s*?^([^\n]*)\n(-+(?: -+)+) *\r?$", re.MULTILINE)
_DAYS_AND_TIME: Final = re.compile(r"\d+-\d\d:\d\d:\d\d")
_PASTED_COMMAND: Final = re.compile(r"(?:[^\n|,]{0,200}[$#%>] *)?sacct [^\n]*")
_STEP: Final = re.compile(r"[0-9]\.(?:batch|extern)\b")
_STATE: Final = re.compile(
    r"\|(?:COMPLETED|FAILED|CANCELLED|TIMEOUT|RUNNING|PENDING|NODE_FAIL|[0-9]+:[0-9]+\|[A-Z]{2})"
)
_JOB_ID_FIRST: Final = re.compile(r"[0-9][-0-9_+,%\[\]]*(?:\.\w+)?\|")
_TRES_ITEM: Final = re.compile(r"([\w/:.-]+)=[0-9.]+[KMGTP]?")
_FREE_TEXT: Final = (
    "JobName", "Constraints", "Comment", "AdminComment", "SystemComment", "SubmitLine", "WorkDir", "Extra", "Container",
    "StdIn", "StdOut", "StdErr", "Licenses",
)  # fmt: skip
_COMMA_LISTS: Final = ("NodeList", "Partition", "Flags", "AllocGRES", "ReqGRES")
# How each cell of a field starts.
_FORMS: Final = {
    **dict.fromkeys(("JobID", "JobIDRaw", "Submit", "NCPUS", "NNodes", "AllocCPUS", "ReqCPUS", "ElapsedRaw"), r"\d"),
    **dict.fromkeys(("Start", "End", "Eligible"), r"\d|None|Unknown"),
    **dict.fromkeys(("Elapsed", "ExitCode", "Suspended"), r"[\d-]+:"),
    **dict.fromkeys(("AllocTRES", "ReqTRES"), r".*=|$"),
    **dict.fromkeys(("Timelimit", "ReqMem", "UID", "GID"), r"\d|UNLIMITED|Partition[_+]|INVALID|$"),
    "ReqGRES": "[^=]*$",
    "State": "[A-Z]{2}",
}
# The fields that the releases of Open XDMoD prescribe for sacct --noheader.
_XDMOD_FIELDS: Final = [
    f"JobID JobIDRaw Cluster Partition {qos} Account Group GID User UID Submit Eligible Start End Elapsed ExitCode "
    f"State NNodes NCPUS ReqCPUS ReqMem {resources} Timelimit NodeList JobName".split()
    for resources in ("ReqTRES AllocTRES", "ReqGRES ReqTRES AllocTRES", "ReqGRES ReqTRES", "")
    for qos in ("QOS", "")
]
_SNIFFED_CHARACTERS: Final = 20_000
_MAX_READINGS: Final = 1000
_MAX_LINES_PER_ROW: Final = 200


class SacctTable(NamedTuple):
    """The output as CSV text with the same line numbers, its header, and what was assumed."""

    text: str
    header: Header
    notices: list[Notice]


def separate_columns(text: str) -> str:
    """Put "|" between the columns of sacct's default output, whose cells may be empty, and blank a pasted command."""
    if command := _PASTED_COMMAND.match(text):
        text = text[command.end() :]
    match = _ALIGNED.match(text[:10_000])
    if match is None or not _has_marker(match[1].split()):
        return text
    spans = [column.span() for column in re.finditer("-+", match[2])]
    lines = ("" if line.startswith(match[2]) else line for line in text.split("\n"))
    return "\n".join("|".join(_aligned_cells(line, spans)) for line in lines)


def _aligned_cells(line: str, spans: list[tuple[int, int]]) -> Iterator[str]:
    """Yield the cells of a row. sacct cuts text to its column, but a longer time moves the rest of the row."""
    shift = 0
    for start, end in spans:
        long_time = _DAYS_AND_TIME.match(line, start + shift)
        stop = max(end + shift, long_time.end() if long_time else 0)
        yield line[start + shift : stop].strip()
        shift = stop - end


def lists_steps(text: str, header: Header) -> bool:
    """Whether a table has job steps such as "12.batch", which identify sacct even if the headings were respelled."""
    return "jobid" in map(squash, header.cells) and bool(_STEP.search(text, header.end, header.end + 100_000))


def sacct_header(text: str, file: str) -> Header | None:
    """Return the header of output with any --delimiter, or of output for Open XDMoD, which has none.

    Returns None for other text. Raises InputError for other output of sacct without a header.
    """
    start = text[:_SNIFFED_CHARACTERS]
    blank = start[: len(start) - len(start.lstrip("\r\n"))]
    lines = start[len(blank) :].split("\n")
    first = lines[0].rstrip("\r")
    delimiters = set(re.findall(r"\W+", first))
    if len(delimiters) == 1 and (delimiter := delimiters.pop()).strip(' "') and _has_marker(first.split(delimiter)):
        return Header(first.split(delimiter), delimiter, blank.count("\n") + 1, len(blank) + len(lines[0]) + 1)
    if not _JOB_ID_FIRST.match(first) or not _STATE.search(start):
        return None
    rows = [line.rstrip("\r").split("|") for line in lines]
    headings = max(_XDMOD_FIELDS, key=lambda fields: sum(_has_forms(fields, row[: len(fields)]) for row in rows))
    if not _has_forms(headings, rows[0][: len(headings)]):
        raise InputError(
            f"{file}: this looks like the output of sacct --noheader. Add the header row, or run: {COMMAND}"
        )
    has_final_bar = all(row[-1] == "" for row in rows[:-1] or rows) and len(rows[0]) > len(headings)  # --parsable
    return Header([*headings, ""] if has_final_bar else headings, "|", 0, 0)


def as_csv(text: str, header: Header, file: str) -> SacctTable:
    """Quote the cells that need it, and join the rows that a line break divides. Valid CSV rows stay as they are."""
    body, delimiter = text[header.end :], header.separator
    separator = delimiter if delimiter in (",", ";", "\t") else "|"
    is_regular = body.count(delimiter) == (len(header.cells) - 1) * (body.rstrip().count("\n") + 1)
    if delimiter == " " or (is_regular and delimiter == separator and '"' not in body):
        return SacctTable(text, header, [])
    splitter = _RowSplitter(header, file)
    lines = re.split(r"\r\n?|\n", body)
    rows, continuations = splitter.rows(lines)
    body = "\n".join(quoted_line(rows.get(at, ()), separator) for at in range(len(lines)))
    notices = []
    if continuations:
        message = (
            f"{file}: read {counted(len(continuations), 'line')} as the rest of the previous job's {header.cells[-1]} "
            f"(first in line {header.line + 1 + continuations[0]})"
        )
        notices.append(Notice("joined-lines", message, len(continuations)))
    return SacctTable(text[: header.end] + body, replace(header, separator=separator), notices)


class _RowSplitter:
    """Splits lines into cells. A reading is right if the fields other than free text have their usual forms."""

    def __init__(self, header: Header, file: str) -> None:
        self._file, self._first_line = file, header.line + 1
        self._headings, self._delimiter = header.cells, header.separator
        free = (*_FREE_TEXT, *_COMMA_LISTS) if self._delimiter == "," else _FREE_TEXT
        self._free = [at for at, heading in enumerate(self._headings) if heading in free]

    def rows(self, lines: list[str]) -> tuple[dict[int, list[str]], list[int]]:
        """Return the cells of the row that starts in each line, and the lines that continue the last cell of a row."""
        rows: dict[int, list[str]] = {}
        continuations: list[int] = []
        previous: list[str] | None = None
        at = 0
        while at < len(lines):
            line, count = lines[at], 1
            if line.strip():
                cells, count = self._row_from(lines, at)
                if cells is not None:
                    previous = rows[at] = cells
                elif previous is not None and self._continues_last_cell(line):
                    previous[-1] += f" {line}"
                    continuations.append(at)
                else:
                    rows[at] = line.split(self._delimiter)
                    self._check_irregular_row(rows[at], at)
            at += count
        return rows, continuations

    def _check_irregular_row(self, cells: list[str], at: int) -> None:
        """Raise InputError for a row with too many or too few cells. The table's reader skips comments and totals."""
        width = len(self._headings)
        problem = f"{self._file}, line {self._first_line + at}: the row has {counted(len(cells), 'cell')}"
        if cells[0].startswith(("#", "--", ":-", "==", "```")) or is_total_label(cells[0]):
            return
        if any(cells[width:]):
            raise InputError(
                f"{problem}, but the header has {width} columns, and it is unclear which cell contains "
                f"{self._delimiter!r}. Run sacct with a delimiter that no cell contains, such as --delimiter='^|^', or "
                "without the fields of free text."
            )
        if any(self._headings[len(cells) :]):
            raise InputError(f"{problem}; the header has {width}")

    def _row_from(self, lines: list[str], first: int) -> tuple[list[str] | None, int]:
        """Return the row that starts in a line, if there is one, and the number of its lines."""
        text = lines[first]
        single = self._cells(text)
        if single and text.count('"') % 2 == 0:  # otherwise, a quoted cell of CSV may go on
            return single, 1
        for count, line in enumerate(lines[first + 1 : first + _MAX_LINES_PER_ROW], 2):
            if self._starts_row(line):  # a truncated row must not take in the next job
                break
            text += f"\n{line}"
            cells = self._cells(text)
            if not cells or not _has_forms(self._headings, cells):
                continue
            breaks_free_text = all(at in self._free for at, cell in enumerate(cells) if "\n" in cell)
            if _csv_cells(text, self._delimiter) == cells or (breaks_free_text and not single):
                return [cell.replace("\n", " ") for cell in cells], count
        return single, 1

    def _starts_row(self, line: str) -> bool:
        if self._headings[0] in _FORMS:
            first, delimiter, _ = line.partition(self._delimiter)
            return bool(delimiter) and _has_forms(self._headings[:1], [first])
        cells = self._cells(line)
        return cells is not None and _has_forms(self._headings, cells)

    def _continues_last_cell(self, line: str) -> bool:
        may_be_truncated_row = self._starts_row(line) if self._headings[0] in _FORMS else self._delimiter in line
        return self._headings[-1] in _FREE_TEXT and not may_be_truncated_row

    def _cells(self, text: str) -> list[str] | None:
        """Return one cell for each heading, or None."""
        pieces, width = text.split(self._delimiter), len(self._headings)
        if len(pieces) < width:
            return None
        if '"' in text:  # a spreadsheet or pandas may have saved the output again
            cells = _csv_cells(text, self._delimiter)
            if len(cells) == width:
                return cells
        if self._delimiter == ",":
            pieces = _join_lists(pieces)
        if pieces[-1] and not self._headings[-1]:  # with --parsable, a whole row ends in the delimiter
            return None
        return pieces if len(pieces) == width else self._join_free_text(pieces)

    def _join_free_text(self, pieces: list[str]) -> list[str] | None:
        """Give the surplus pieces to the cells of free text. Returns None if that leaves the job's user in doubt."""
        surplus, readings = len(pieces) - len(self._headings), []
        if not 0 < surplus < 100:
            return None
        for owners in islice(combinations_with_replacement(self._free, surplus), _MAX_READINGS):
            rest = iter(pieces)
            row = [self._delimiter.join(islice(rest, 1 + owners.count(at))) for at in range(len(self._headings))]
            if _has_forms(self._headings, row):
                readings.append(row)
        users = {row[at] for row in readings for at, heading in enumerate(self._headings) if heading == "User"}
        return readings[0] if readings and len(users) < 2 else None


def _has_marker(headings: list[str]) -> bool:
    return bool(re.search(MARKER, "|".join(["", *headings, ""])))


def _has_forms(headings: list[str], cells: list[str]) -> bool:
    if len(cells) != len(headings):
        return False
    return all(re.match(_FORMS.get(heading, ""), cell) for heading, cell in zip(headings, cells, strict=True))


def _csv_cells(text: str, separator: str) -> list[str]:
    """Return the cells of a valid CSV row, or none."""
    if len(separator) > 1:
        return []
    try:
        return next(csv.reader([text], delimiter=separator, strict=True))
    except csv.Error:
        return []


def _join_lists(pieces: list[str]) -> list[str]:
    """Undo the splits at the commas of lists such as "cpu=4,mem=8G" and "n[1,3]". A repeated resource starts a list."""
    cells: list[str] = []
    resources: set[str] = set()
    for piece in pieces:
        item = _TRES_ITEM.fullmatch(piece)
        continues_tres = item is not None and bool(resources) and item[1] not in resources
        if continues_tres or (cells and re.search(r"\[[0-9,-]+$", cells[-1])):
            cells[-1] += f",{piece}"
        else:
            cells.append(piece)
            resources = set()
        if item is not None:
            resources.add(item[1])
    return cells
