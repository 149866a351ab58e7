"""`load_trace`: recognize the format of a trace and read it."""

from __future__ import annotations

import io
import re
import zipfile
import zlib
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Final

import numpy as np

from k8slab.datasets.tables.files import read_table
from k8slab.datasets.tables.headings import PODS
from k8slab.datasets.tables.spot_columns import SPOT_NODE_COLUMNS
from k8slab.datasets.tables.table import Table
from k8slab.datasets.traces import published
from k8slab.datasets.traces.batsim import read_batsim
from k8slab.datasets.traces.listed import TIMED_PODS, read_listed
from k8slab.datasets.traces.mapping import match_heading, read_mapped
from k8slab.datasets.traces.rows import JobRows
from k8slab.datasets.traces.swf_log import read_swf
from k8slab.datasets.traces.table import TraceTable
from k8slab.datasets.traces.trace import Trace
from k8slab.domain.notices import emit_warnings
from k8slab.errors import InputError, UnknownName
from k8slab.files.text import TextSource, decode, read_bytes, read_limited, source_name

if TYPE_CHECKING:
    import pandas as pd

TRACE_FORMATS: Final = ("swf", "batsim", "alibaba-dlrm", "alibaba-spot", "opendc", "workload", "table")
_PUBLISHED: Final[dict[str, tuple[tuple[str, ...], Callable[[TraceTable], Trace]]]] = {
    "alibaba-dlrm": (published.DLRM_COLUMNS, published.read_dlrm),
    "alibaba-spot": (published.SPOT_COLUMNS, published.read_spot_jobs),
    "opendc": (published.OPENDC_COLUMNS, published.read_opendc),
}
# A header comment, or a line of numbers between spaces.
_SWF_START: Final = re.compile(r"\s*(?:;[^;\r\n]*(?:[\r\n]|\Z)|-?[0-9.]+(?:[ \t]+-?[0-9.]+){5})")
_SNIFFED_BYTES: Final = 4096


def load_trace(
    source: TextSource | pd.DataFrame,
    format: str | None = None,
    *,
    columns: Mapping[str, str] | None = None,
    units: Mapping[str, str] | None = None,
) -> Trace:
    """Read a trace of jobs. docs/traces.md describes the formats.

    Parameters
    ----------
    source : str, path, open file or DataFrame
        The trace, which may be compressed with gzip or zip. "-" is standard input.
    format : {"swf", "batsim", "alibaba-dlrm", "alibaba-spot", "opendc", "workload", "table"}, optional
        By default, the format is recognized from the content. "workload" is a table of pods for `Workload.load`, and
        "table" is any other CSV or Parquet table with one row per job.
    columns : mapping of str to str, optional
        For "table", the heading of each field whose heading is not a usual one. The fields are job, submit, start,
        end, duration, estimate, pods, processors, cpu, memory, gpu, gpu_model, tenant, priority, min_count,
        topology_key and max_per_node. A submit time and a duration or end time are required.
    units : mapping of str to str, optional
        For "table", the unit of each field whose heading has none, such as "ms", "milli", "percent" or "GiB".
        The defaults are seconds, cores, GPUs and bytes.

    Returns
    -------
    Trace
        The jobs by submit time, with a card that gives the source, the citation and the changed rows.

    Raises
    ------
    InputError
        If a row is malformed or a time is negative. The message names the file and the line.

    Warns
    -----
    InputWarning
        For dropped rows, imputed values and unused columns.

    Examples
    --------
    >>> import io
    >>> log = io.StringIO("name,t0,minutes,cores\\nb,30,2,4\\na,10,1.5,8")
    >>> trace = load_trace(log, columns={"submit": "t0", "duration": "minutes"}, units={"duration": "min"})
    >>> trace.jobs[["job", "submit_s", "duration_s", "cpu_milli"]].values.tolist()
    [['a', 0.0, 90.0, 8000], ['b', 20.0, 120.0, 4000]]
    """
    if format is not None and format not in TRACE_FORMATS:
        raise UnknownName("trace format", format, TRACE_FORMATS)
    if columns or units:
        if format not in (None, "table"):
            raise InputError(f"the format {format!r} has fixed columns and units. To map them, use the format 'table'.")
        format = "table"
    trace = _read(source, format, columns or {}, units or {})
    # The reader of workload tables has issued its own notices.
    issued = trace.listed_pods.workload.notices if trace.listed_pods else ()
    emit_warnings(notice for notice in trace.card.notices if notice not in issued)
    return trace


def _read(
    source: TextSource | pd.DataFrame, format: str | None, columns: Mapping[str, str], units: Mapping[str, str]
) -> Trace:
    import pandas as pd

    if isinstance(source, pd.DataFrame):
        if format in ("swf", "batsim"):
            raise InputError(f"the format {format!r} is read from a file, not from a frame")
        file, content = "a frame", b""
        table = TraceTable(source, JobRows(file, np.arange(len(source)), "row"))
    else:
        file = source_name(source)
        content = _unzip(read_bytes(source, "a trace"), file)
        format = format or _text_format(content, file)
        if format in ("swf", "batsim"):
            return (read_swf if format == "swf" else read_batsim)(content, file)
        table = TraceTable.parse(content, file, lambda heading: _is_heading(heading, columns))
    format = format or _table_format(table)
    if format == "workload":
        layout = PODS if table.has("num_gpu", "gpu_milli") else TIMED_PODS  # openb has its own time columns
        if isinstance(source, pd.DataFrame):
            return read_listed(Table(source, layout, file), content)
        stream = io.BytesIO(content)
        stream.name = file
        return read_listed(read_table(stream, layout, "a trace"), content)
    return read_mapped(table, columns, units) if format == "table" else _PUBLISHED[format][1](table)


def _is_heading(heading: str, columns: Mapping[str, str]) -> bool:
    return heading.strip() in columns.values() or (len(heading) < 100 and match_heading(heading) is not None)


def _text_format(content: bytes, file: str) -> str | None:
    """Return "swf" or "batsim", or None for a table."""
    if ".swf" in file.lower():
        return "swf"
    if content.startswith(b"PAR1") or file.lower().endswith(".parquet"):
        return None
    start = decode(content[:_SNIFFED_BYTES], file, errors="replace")
    if start.lstrip().startswith(("{", "[")) or file.lower().endswith((".json", ".json.gz")):
        return "batsim"
    return "swf" if _SWF_START.match(start) else None


def _table_format(table: TraceTable) -> str:
    if table.has(*SPOT_NODE_COLUMNS):
        raise InputError(f"{table.rows.file} lists nodes, not jobs. Use it as the cluster.")
    for name, (headings, _) in _PUBLISHED.items():
        if table.has(*headings):
            return name
    pod_columns = ("pod", "pod_name", "pod_phase", "gang", "pod_group", "count")
    return "workload" if any(map(table.has, pod_columns)) else "table"


def _unzip(content: bytes, file: str) -> bytes:
    """Return the trace in a zip archive, and other content unchanged."""
    if not content.startswith(b"PK\x03\x04") and not file.lower().endswith(".zip"):
        return content
    try:
        with io.BytesIO(content) as compressed, zipfile.ZipFile(compressed) as archive:
            names = [name for name in archive.namelist() if not name.endswith("/") and not name.startswith("__MACOSX")]
            if "[Content_Types].xml" in names or "mimetype" in names:
                raise InputError(f"{file}: workbooks (.xlsx, .ods) are not read. Save the sheet as CSV.")
            logs = [name for name in names if name.endswith(".swf")]
            if not logs and len(names) > 1:
                raise InputError(f"{file}: the zip file holds {len(names)} files. Extract the trace first.")
            with archive.open((logs or names)[0]) as stream:
                return read_limited(stream, file, compressed)
    except (OSError, EOFError, IndexError, RuntimeError, zipfile.BadZipFile, zlib.error) as error:
        raise InputError(f"cannot read {file!r}: the zip file is empty, encrypted or damaged") from error
