"""Read the speed of jobs from a file."""

from pathlib import Path

from k8slab.application.jobs.speed import KEYS, NODE_LABEL, Speed, SpeedTable, as_speeds
from k8slab.datasets.tables.column import shares
from k8slab.datasets.tables.headings import squash
from k8slab.datasets.tables.workbooks import table_text
from k8slab.datasets.traces.table import TraceTable
from k8slab.domain.notices import Notice, emit_warnings
from k8slab.files.csv_reader import find_header
from k8slab.files.text import read_bytes, source_name
from k8slab.policies.python_file import load_object, names_python_file


def load_speed(text: str, folder: Path = Path()) -> Speed:
    """Return the speed function FILE.py:NAME, or the table in a CSV or Excel file."""
    if names_python_file(text):
        return as_speeds([load_object(text, "speed", folder)])[0]
    file = source_name(folder / text)
    content, file, skipped = table_text(read_bytes(folder / text, "a speed table"), file, _is_standard, ("speed",))
    header = find_header(content, file, lambda heading: _is_standard(heading) + (squash(heading) == "speed"))
    table = TraceTable.parse(content, file, header, _is_text)
    speeds = table.column("speed")
    columns = {_standard(name): list(values) for name, values in table.other_columns(_is_text).items()}
    emit_warnings([*table.rows.notices, *([Notice("skipped-sheets", skipped)] if skipped else [])])
    return SpeedTable({**columns, "speed": shares(speeds).tolist()}, table.rows.locate)


def _standard(heading: str) -> str:
    if heading.lower().startswith(NODE_LABEL):
        return NODE_LABEL + heading[len(NODE_LABEL) :].strip()
    return squash(heading) if squash(heading) in (*KEYS, "speed") else heading


def _is_standard(heading: str) -> bool:
    return _is_text(heading) or _standard(heading) in (*KEYS, "speed")


def _is_text(heading: str) -> bool:
    return _standard(heading) in ("job", "tenant") or _standard(heading).startswith(NODE_LABEL)
