"""`load_trace`: recognize the format of a trace and read it."""

import csv
import hashlib
import io
import os
import re
import tarfile
import zipfile
import zlib
from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Final

import numpy as np
lazy import pandas as pd

from k8slab.datasets.opendc import looks_like_topology
from k8slab.datasets.tables.advice import TableAdvice
from k8slab.datasets.tables.column import skipped_rows
from k8slab.datasets.tables.column_mapping import UNMAPPED, ColumnMapping, Columns, find_column
from k8slab.datasets.tables.extra_rows import is_total_label
from k8slab.datasets.tables.files import parquet_frame, read_table, typed_frame
from k8slab.datasets.tables.headings import PODS, Layout, squash
from k8slab.datasets.tables.spot_columns import SPOT_NODE_COLUMNS
from k8slab.datasets.tables.table import Table
from k8slab.datasets.tables.workbooks import is_workbook, table_text
from k8slab.datasets.traces.batsim import read_batsim
from k8slab.datasets.traces.card import changes_in
from k8slab.datasets.traces.fields import match_heading
from k8slab.datasets.traces.folders import task_files, usage_files
from k8slab.datasets.traces.formats import FORMATS, workflow_advice
from k8slab.datasets.traces.listed import TIMED_PODS, read_listed
from k8slab.datasets.traces.mapping import read_mapped
from k8slab.datasets.traces.philly import philly_table
from k8slab.datasets.traces.rows import STANDARD_COLUMNS, JobRows
from k8slab.datasets.traces.slurm import sacct_text
from k8slab.datasets.traces.swf_log import read_swf
from k8slab.datasets.traces.table import NUMBER, TraceTable
from k8slab.datasets.traces.trace import Trace
from k8slab.datasets.traces.wfformat import workflow_table
from k8slab.domain.cluster.job_columns import STAGE, WORKFLOW, WORKFLOW_FIELD
from k8slab.domain.notices import Notice, emit_warnings, warn_of_input
from k8slab.errors import InputError, UnknownName
from k8slab.files.csv_reader import Header, find_header
from k8slab.files.csv_writer import quoted_line
from k8slab.files.data_frames import as_pandas
from k8slab.files.documents import parse_json
from k8slab.files.loaders import Content, advising_loader
from k8slab.files.text import STDIN, TextSource, decode, named_stream, read_bytes, read_limited, source_name, text_start

TRACE_FORMATS: Final = ("swf", "batsim", "workload", *FORMATS)
_KNOWN_HEADINGS: Final = {
    squash(heading) for format in FORMATS.values() for heading in f"{format.signature} {format.header}".split()
}
# A header comment, or a line of numbers between spaces.
_SWF_START: Final = re.compile(r"\s*(?:;[^;\r\n]*(?:[\r\n]|\Z)|-?[0-9.]+(?:[ \t]+-?[0-9.]+){5})")
# Gavel's tab-separated fields: two or three texts, a command-line option, 0 or 1, and two numbers.
_GAVEL_START: Final = re.compile(r"(?:[^\t\n]*\t){2,3}-[^\t\n]*\t[01]\t[0-9]+\t[0-9.]+\t")
# Gavel's fields, with a mode after the GPUs and a duration before the arrival.
_SHOCKWAVE_START: Final = re.compile(
    r"\s*(?:[^\t\n]*\t){4}[01]\t[0-9]+\t[0-9]+\t[^\t\n]+(?:\t[-+.0-9eE]+){4}[ \t]*\r?$", re.MULTILINE
)
_SLURM_JSON: Final = re.compile(r'"(?:[Ss]lurm"\s*:\s*\{|derived_exit_code")')
_FILE_FORMATS: Final = ("swf", "batsim", "philly", "wfformat")
_SNIFFED_BYTES: Final = 4096
_MATCHED_HEADING_CHARS: Final = 200
_MAX_TAR_MEMBERS: Final = 1000


def load_trace(
    source: TextSource | pd.DataFrame,
    format: str | None = None,
    *,
    columns: Columns = None,
    units: Mapping[str, str] | None = None,
    drop_negative_times: bool = False,
    repair_dependencies: bool = False,
) -> Trace:
    """Read a trace of jobs. docs/reference/trace-formats.md describes the formats.

    Parameters
    ----------
    source : str, path, open file or DataFrame
        The trace, which may be compressed with gzip or be the only file in a zip or tar archive. "-" is standard input.
        A trace of OpenDC or of the Workflow Trace Archive may be a folder.
    format : str, optional
        One of swf, batsim, evalys, sacct, slurm-db, wfformat, philly, pollux, tiresias, chronus, shockwave, helios,
        acme, alibaba-pai, alibaba-2018, alibaba-dlrm, alibaba-spot, azure-vm, azure-functions, huawei, google-2011,
        opendc, opendc-vm, wta, workload and table. By default, it is recognized from the content. "workload" is a table
        of pods for `Workload.load`, and "table" is any other table with one row per job.
    columns : mapping or list, optional
        For a table, the heading of each field whose heading is not a usual one. The fields are job, submit, start, end,
        duration, estimate, pods, nodes, processors, cpu, memory, gpu, cpu_per_pod, memory_per_pod, gpu_per_pod,
        gpu_model, tenant, priority, min_count, topology_key, max_per_node, deadline, due_in, depends_on and workflow.
        A submit time and a duration or end time are required. The heading None leaves a field without a column.
        A list has the fields in the order of the columns; see docs/reference/tables.md.
    units : mapping of str to str, optional
        For a table, the unit of each field whose heading has none, such as "ms", "milli", "percent" or "GiB". The
        defaults are seconds, cores, GPUs and bytes. For dates, it is "mdy", "dmy", "ymd", "serial" or "yyyymmdd". For a
        normalized request, it is the quantity that 1 stands for, such as "256Gi".
    drop_negative_times : bool, default False
        Whether to drop the rows from before the start of the trace, instead of raising an error.
    repair_dependencies : bool, default False
        For a table of jobs, whether to ignore the parents that it lacks and drop the jobs in or after a cycle, instead
        of raising an error. This is implied for an Alibaba 2018 file that is recognized by a header row.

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
        For dropped rows, imputed values and unused columns, and if no job has a run time.

    Notes
    -----
    Further rules apply to single formats:

    - "swf": a row of headings, and fields after the 18th, are skipped with a warning. In such a log, memory is ignored
      if its median exceeds 256 GiB per processor.
    - "sacct": totals come from AllocTRES, or else from NCPUS, NNodes, ReqTRES or ReqMem, where M and G are binary.
      Output with ``--noheader`` is read only if it has the fields that Open XDMoD prescribes.
    - "slurm-db": totals come from tres_alloc, or else from cpus_req, nodes_alloc and mem_req. Each site assigns its own
      TRES numbers, so check the GPUs if there is a warning.
    - "batsim": nb_res is the machine size.
    - "evalys": each requested resource is a processor, requested_time is the estimate, and rejected jobs are dropped.
    - "wfformat": versions 1.0 to 1.5 are read. A task's measured memory is its request.
    - "pollux", "tiresias", "chronus", "helios" and "acme": the GPUs are a job's total. The deadline of a Chronus job is
      the first value of expect_time_list, unless the job is best effort.
    - "philly", "alibaba-pai", "alibaba-2018" and "wta": jobs or tasks without a known run time are dropped, but the
      Running tasks of "alibaba-pai" never end.
    - "alibaba-dlrm", "huawei" and "google-2011": a job that outlasts the trace never ends. "google-2011" drops the
      tasks that are not scheduled within the file.

    A job does not wait for a parent that was skipped when the file was read, or that `Trace.select` left out.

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
    if (columns or units) and format not in (None, "workload", *FORMATS):
        raise InputError(f"the format {format!r} has fixed columns and units. To map them, use the format 'table'.")
    mapping = ColumnMapping.of(columns, units)
    with advising_loader(source, Content.TRACE, Content.TABLE):
        trace = _Reader(format, mapping, drop_negative_times, repair_dependencies).read(
            as_pandas(source, TIMED_PODS.holds_text)
        )
    # The reader of workload tables has issued its own notices.
    issued = trace.listed_pods.workload.notices if trace.listed_pods else ()
    emit_warnings(notice for notice in trace.card.notices if notice not in issued)
    warn_without_run_times(trace)
    return trace


def warn_without_run_times(trace: Trace) -> None:
    """Warn if every job ends at once or never, and name the skipped columns, which could hold the run times."""
    if not len(trace) or not trace.jobs["duration_s"].isin([0, np.inf]).all():
        return
    if trace.listed_pods:
        headings = trace.listed_pods.headings
        skipped = [heading for heading in headings if not TIMED_PODS.knows(heading)]
        ending = ". Map 'end' for end times. To keep the pods' names and gangs, add the format 'workload'"
    else:
        headings = tuple(trace.jobs.columns.drop(["imputed", "line", "depends_on", STAGE, WORKFLOW], errors="ignore"))
        skipped = [heading for heading in headings if heading not in STANDARD_COLUMNS]
        if not skipped and not trace.jobs["duration_s"].any():  # The table states that its jobs take no time.
            return
        ending = ""
    candidates = f" The run time may be in a skipped column: {', '.join(skipped[:20])}." if skipped else ""
    advice = TableAdvice(headings, flag="--column").for_missing(["duration"])
    warn_of_input(f"No job has a run time.{candidates} {advice}{ending}")


def sacct_table(source: TextSource) -> TraceTable:
    """Return the cells of sacct's output, with the rows of job steps."""
    table = _Reader("sacct", UNMAPPED, drop_negative_times=False, repair_dependencies=False).from_file(source)
    assert isinstance(table, TraceTable)
    return table


class _Reader:
    """Reads one input with the options of `load_trace`.

    A reader is used once, and fills in three attributes as it reads. `file` is the name of the input for messages, and
    `sha256` is its checksum. `format` is None until it is known. Unless the user gave it, it is set by the first of
    these that recognizes the input: `_text_format` from the start of the file, `_find_header` from the first rows, and
    `_choose_format` from the headings.
    """

    def __init__(
        self,
        format: str | None,
        mapping: ColumnMapping,
        drop_negative_times: bool,
        repair_dependencies: bool,
    ) -> None:
        self.repair_dependencies = repair_dependencies
        self.format = format
        self.mapping = mapping
        self.columns = {name: str(heading) for name, heading in mapping.columns.items()}
        self.drop_negative_times = drop_negative_times
        self.file = "a frame"
        self.sha256 = ""
        self.workbook = ""  # The name of the file, if `file` also names a sheet.

    def read(self, source: TextSource | pd.DataFrame) -> Trace:
        if isinstance(source, pd.DataFrame) and self.format in _FILE_FORMATS:
            raise InputError(f"the format {self.format!r} is read from a file, not from a frame")
        # The content of the file is freed before the table is read.
        found = self._from_frame(source) if isinstance(source, pd.DataFrame) else self.from_file(source)
        if isinstance(found, TraceTable):
            found.advice = replace(found.advice, given=self.mapping)
            found.rows.drop_negative_times = self.drop_negative_times
            found.rows.repair_dependencies = self.repair_dependencies
            found = read_mapped(found, FORMATS[self.format or "table"], self.columns, self.mapping.units)
        changes = [f"read {name} from {heading or 'no column'}" for name, heading in self.columns.items()]
        changes += [f"read {name} in the unit {unit}" for name, unit in self.mapping.units.items()]
        changes += changes_in(found.card.notices)
        file = self.workbook or found.card.file
        advice = "" if WORKFLOW_FIELD in self.columns else workflow_advice(self.format)
        card = replace(found.card, file=file, sha256=self.sha256, changes=tuple(changes), _advice=advice)
        return replace(found, card=card)

    def _from_frame(self, frame: pd.DataFrame) -> TraceTable | Trace:
        headings = [str(heading) for heading in frame.columns]
        if self._choose_format(headings) == "workload":
            return read_listed(Table(frame, _pod_layout(headings), self.file, mapping=self.mapping))
        notices = []
        if len(frame) > 1 and headings and is_total_label(label := str(frame.iloc[-1, 0])):
            frame = frame.iloc[:-1]
            notices = skipped_rows(self.file, "total", [(len(frame), label)])
        return TraceTable(frame, JobRows(self.file, np.arange(len(frame)), "row", notices=notices))

    def _from_folder(self, folder: Path) -> TraceTable | Trace:
        if self.format in _FILE_FORMATS:
            raise InputError(f"{folder} is a folder, but the format {self.format!r} is read from a file")
        files = task_files(folder)
        self.file = folder.resolve().name
        digest = hashlib.sha256()
        frames = []
        for file in files:
            content = read_bytes(file, "a trace")
            digest.update(content)
            frames.append(parquet_frame(content, f"{self.file}/{file.name}", "a trace"))
        self.sha256 = digest.hexdigest()
        frames = [frame.reset_index() if frame.index.name else frame for frame in frames]
        found = self._from_frame(pd.concat(frames, ignore_index=True))
        if isinstance(found, TraceTable):
            for name in usage_files(files[0]):
                message = f"{self.file}: the usage in {name} is not read with the jobs, but only by usage= or --usage"
                found.rows.notices.append(Notice("not-modeled", message))
        return found

    def from_file(self, source: TextSource) -> TraceTable | Trace:
        """Read a file or a folder. Return its jobs as a trace, or as a table whose columns must still be mapped."""
        if isinstance(source, str | os.PathLike) and str(source) != STDIN and os.path.isdir(source):
            return self._from_folder(Path(source))
        file = self.file = source_name(source)
        content = _extract(read_bytes(source, "a trace"), file)
        self.sha256 = hashlib.sha256(content).hexdigest()
        if self.format not in _FILE_FORMATS and (frame := typed_frame(content, file, "a trace")) is not None:
            return self._from_frame(frame.reset_index() if frame.index.name else frame)
        if self.format is None and not is_workbook(content, file):
            self.format = _text_format(content, file, is_mapped=bool(self.columns or self.mapping.units))

        # The formats that are not delimited text have their own readers.
        if self.format in ("swf", "batsim"):
            read_format = read_swf if self.format == "swf" else read_batsim
            return read_format(content, file, self.drop_negative_times)
        if self.format == "philly":
            return philly_table(parse_json(decode(content, file), file), file)
        if self.format == "wfformat":
            return workflow_table(
                parse_json(decode(content, file), file), file, has_memory_unit="memory" in self.mapping.units
            )

        # Everything else is delimited text, or a workbook that is converted to such text.
        text, self.file, skipped = table_text(content, file, self._is_heading, ("job", "trace"), self.mapping.names)
        self.workbook = file if self.file != file else ""
        text = sacct_text.separate_columns(text)
        header = self._find_header(text)
        if self._choose_format(header.cells) == "workload":
            stream = named_stream(content, file)
            return read_listed(read_table(stream, _pod_layout(header.cells), "a trace", self.mapping))
        del content  # Frees the memory before the text is parsed.
        format = FORMATS[self.format or ""]
        notices = [Notice("skipped-sheets", skipped)] if skipped else []
        if format is FORMATS["sacct"] or (self.format == "table" and FORMATS["sacct"].matches(header.cells)):
            text, header, joined_lines = sacct_text.as_csv(text, header, file)
            notices += joined_lines
        elif format.is_unquoted and header.line == 0 and '"' in text:
            # This format has no quoting, so the CSV reader must take its quotation marks as ordinary characters.
            lines = re.split(r"\r\n?|\n", text)
            text = "\n".join(quoted_line(line.split(header.separator), header.separator) for line in lines)
        table = TraceTable.parse(text, self.file, header, partial(format.is_text, columns=self.columns))
        table.rows.notices += notices
        return table

    def _find_header(self, text: str) -> Header:
        """Return the header of delimited text. This sets `self.format` if the first rows show the format."""
        if self.format in (None, "sacct") and (header := sacct_text.sacct_header(text, self.file)):
            self.format = "sacct"
            return header
        has_positions = any(isinstance(column, int) for column in self.mapping.columns.values())
        published = None if has_positions and self.format is None else self._published_header(text)
        header = published or self.mapping.header(text, self.file, self._is_heading)
        if self.format is None and sacct_text.lists_steps(text, header):
            self.format = "sacct"
        return header

    def _is_heading(self, heading: str) -> bool:
        return (
            heading.strip() in filter(None, self.columns.values())
            or bool(match_heading(heading[:_MATCHED_HEADING_CHARS]))
            or (squash(heading[:_MATCHED_HEADING_CHARS]) in _KNOWN_HEADINGS)
        )

    def _published_header(self, text: str) -> Header | None:
        """Return the header of a file that is published without one, if its name or its first row identify it."""
        cells, separator = self._first_row(text)
        is_data = any(map(NUMBER.fullmatch, cells))
        for name, format in FORMATS.items():
            if not self._fits_without_header(name, cells):
                continue
            headings = format.header.split()
            if is_data:
                self.format = name
                return Header(headings, separator, 0, 0)
            if self.format == name:  # The file has been given a header with other headings.
                return replace(find_header(text, self.file, cells.__contains__), cells=headings)
        return None

    def _first_row(self, text: str) -> tuple[list[str], str]:
        """Return the cells of the first row, and their separator. A comment counts only as a format's own header."""
        lines = filter(None, re.split("[\r\n]", text[:_SNIFFED_BYTES]))
        line = next((line for line in lines if not line.startswith("#") or _is_published_header(line)), "")
        if self.format in FORMATS and FORMATS[self.format].is_unquoted and "\t" in line:
            separator = "\t"
            written = line.split(separator)
        else:
            separator = max(",;\t|", key=line.count)
            written = next(csv.reader([line], delimiter=separator), [])
        return [cell.strip() for cell in written], separator

    def _fits_without_header(self, name: str, cells: list[str]) -> bool:
        """Return whether a file with this first row has a format that is published without a header."""
        format = FORMATS[name]
        width = len(format.header.split())
        if not width or self.format not in (None, name):
            return False
        if format.matches(cells):  # The first row is the format's own header, so the file needs no other.
            return False
        if len(cells) < width or any(cells[width:]):
            return False
        if self.format == name or (format.file_name and re.search(format.file_name, self.workbook or self.file)):
            return True
        # `format.shape` is a pattern for a row with commas between the cells and points in the numbers.
        row = ",".join(cell.replace(",", ".") for cell in cells[:width])
        return re.fullmatch(format.shape, row) is not None

    def _choose_format(self, headings: list[str]) -> str:
        """Check the headings against `self.format`, or set the format from the headings. Return the format."""
        for name, column in self.mapping.columns.items():
            if isinstance(column, int):
                self.columns[name] = headings[find_column(column, headings, self.file)].strip()
        words = set(map(squash, headings))
        if self.format in FORMATS:
            format = FORMATS[self.format]
            missing = [word for word in format.signature.split() if squash(word) not in words]
            if missing and not (self.columns and format.usual_headings):
                expected = format.header or format.signature
                raise InputError(f"{self.file}: expected the columns of {format.title}: {expected.replace(' ', ', ')}")
        if self.format is not None:
            return self.format

        # The format is unknown so far. Reject the tables that cannot be traces.
        if words >= set(map(squash, SPOT_NODE_COLUMNS)):
            raise InputError(f"{self.file} lists nodes, not jobs. Use it as the cluster.")
        if not self.columns and sum(map(self._is_heading, headings)) < 2 and any(map(NUMBER.fullmatch, headings)):
            names = ", ".join(name for name, format in FORMATS.items() if format.header)
            remedy = f"Add one such as job,submit,duration,cpu, or name a published format with --format: {names}"
            advice = TableAdvice(headings, flag="--column").for_missing(["submit", "duration", "cpu"])
            raise InputError(f"{self.file}: the table has no header row. {remedy}. {advice}")

        # Take the first published format that matches, else a table of pods, else a plain table of jobs.
        published = [name for name, format in FORMATS.items() if format.matches(headings)]
        # A mapping makes each row a job, unless it has a field that only pods have.
        needs_pods = self.columns.keys() & {"pod", "gang"} or "arrival" in {*self.columns, *self.mapping.units}
        is_mapped = self.mapping and (self.mapping.units or self.columns.keys() != {WORKFLOW_FIELD})
        is_listed = needs_pods or (_lists_pods(headings) and not is_mapped)
        self.format = next(iter(published), "workload" if is_listed else "table")
        # The published trace names parents that it lacks.
        self.repair_dependencies |= self.format == "alibaba-2018"
        return self.format


def _is_published_header(line: str) -> bool:
    return any(format.matches(re.split("[,;\t|]", line)) for format in FORMATS.values())


def _lists_pods(headings: list[str]) -> bool:
    """Whether the rows of a table are pods, and not jobs.

    With a column "count", a row is a job of that many pods if the table has a column of job names or lacks memory.
    """
    words = set(map(squash, headings))
    fields = {match.name for match in map(match_heading, headings) if match}
    is_pod_count = "count" in words and "memory" in fields and not words & {"job", "jobid", "jobname"}
    return is_pod_count or bool(words & {"pod", "podname", "podphase", "gang", "podgroup"})


def _pod_layout(headings: list[str]) -> Layout:
    return PODS if {"numgpu", "gpumilli"} <= set(map(squash, headings)) else TIMED_PODS  # openb has its own times


def _text_format(content: bytes, file: str, *, is_mapped: bool) -> str | None:
    """Return the format that the start of a file shows, or None if the headings of a table decide."""
    start = text_start(content)[:_SNIFFED_BYTES]
    if start.startswith("version https://git-lfs"):
        raise InputError(f"{file}: this is a Git LFS pointer, not the trace. Download the file with git lfs pull.")
    if _SHOCKWAVE_START.match(start):
        return "shockwave"
    if _GAVEL_START.match(start):
        raise InputError(
            f"{file}: a Gavel trace states training steps, and no run times. Save a table with the columns submit, "
            "gpus and duration, which is the steps divided by the throughput on the fastest GPU type. Pass the "
            "throughputs on the other types with --speed, as fractions of that one."
        )
    if re.match(r"\s*\[\s*[{\]]", start):  # a JSON array of objects, or an empty array
        return "philly"
    if start.lstrip().startswith("{"):
        return _json_format(decode(content, file), file, is_mapped=is_mapped)
    if is_mapped:
        return None
    if ".swf" in file.lower():
        return "swf"
    if start.lstrip().startswith("[") or file.lower().endswith((".json", ".json.gz")):
        return "batsim"
    return "swf" if _SWF_START.match(start) else None


def _json_format(text: str, file: str, *, is_mapped: bool) -> str | None:
    if '"profiles"' not in text:  # A Batsim workload has this key.
        if looks_like_topology(text[:_SNIFFED_BYTES]):
            raise InputError(f"{file} is an OpenDC topology, which lists nodes, not jobs. Use it as the cluster.")
        if '"workflow"' in text:
            return "wfformat"
        if _SLURM_JSON.search(text):
            raise InputError(f"{file}: the JSON output of sacct is not read. Run: {sacct_text.COMMAND}")
    return None if is_mapped else "batsim"


def _extract(content: bytes, file: str) -> bytes:
    """Return the trace in a zip or tar archive, and other content unchanged."""
    try:
        with io.BytesIO(content) as compressed:
            if content[257:262] == b"ustar":  # the signature of tar
                with tarfile.open(fileobj=compressed, mode="r:") as tar:
                    names = [member.name for member in islice(tar, _MAX_TAR_MEMBERS) if member.isfile()]
                    return read_limited(tar.extractfile(_only_trace(names, file)) or io.BytesIO(), file, compressed)
            if is_workbook(content, file) or not (content.startswith(b"PK\x03\x04") or file.lower().endswith(".zip")):
                return content
            with zipfile.ZipFile(compressed) as archive:
                names = [name for name in archive.namelist() if not name.endswith("/")]
                with archive.open(_only_trace(names, file)) as stream:
                    return read_limited(stream, file, compressed)
    except (OSError, EOFError, IndexError, RuntimeError, zipfile.BadZipFile, tarfile.TarError, zlib.error) as error:
        raise InputError(f"cannot read {file!r}: the archive is empty, encrypted or damaged") from error


def _only_trace(names: list[str], file: str) -> str:
    """Return the first SWF log of an archive, or else its only file. The metadata files of macOS do not count."""
    names = [name for name in names if not re.search(r"^__MACOSX|(?:^|/)\._", name)]
    logs = [name for name in names if name.endswith(".swf")]
    if not logs and len(names) > 1:
        raise InputError(f"{file}: the archive holds {len(names)} files. Extract the trace first.")
    return (logs or names)[0]
