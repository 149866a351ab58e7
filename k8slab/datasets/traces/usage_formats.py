"""The usage in the files of traces: OpenDC's fragments, Google's task usage, sacct and the Standard Workload Format."""

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final

import numpy as np
lazy import pandas as pd

from k8slab.datasets.tables.column import Cells, Numbers
from k8slab.datasets.tables.files import parquet_frame
from k8slab.datasets.tables.usage_samples import WHAT, UsageSamples, distinct_names
from k8slab.datasets.traces.folders import task_files, usage_files
from k8slab.datasets.traces.loading import sacct_table
from k8slab.datasets.traces.rows import JobRows
from k8slab.datasets.traces.slurm.sacct import sacct_usage
from k8slab.datasets.traces.swf_log import swf_usage
from k8slab.datasets.traces.table import TraceTable
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.resources import CPU, GPU, MEMORY
from k8slab.domain.notices import Notice
from k8slab.errors import InputError
from k8slab.files.csv_reader import Header
from k8slab.files.json_records import holds_records
from k8slab.files.text import TextSource, decode, read_bytes, source_name, text_start
from k8slab.units import counted

_SNIFFED_BYTES: Final = 4096
# The first seven of the 19 or 20 fields of task_usage. The memory is the "canonical memory usage".
_GOOGLE_FIELDS: Final = ("start", "end", "job_id", "task_index", "machine_id", "cpu", "memory")
# The size of the largest machine, as the reader of task events assumes it.
_GOOGLE_MACHINE: Final = {CPU: 64, MEMORY: 256 * 2**30}
# How a file of each format starts: with a JSON object, with at least 19 numeric fields, with a heading for usage, or
# with a line of 18 numbers after any comments.
_STARTS: Final = {
    "prometheus": re.compile(r"\s*(?:\[\s*)?\{"),
    "google-2011": re.compile(r"(?:\s*#[^\n]*\n)*\s*(?:\d+,){5}(?:[-+.eE\d]*,){13}"),
    "sacct": re.compile(r"(?is).*\b(?:TotalCPU|MaxRSS)\b"),
    "swf": re.compile(r"(?:\s*;[^\n]*\n)*\s*-?[\d.]+(?:[ \t]+-?[\d.]+){17}"),
}


def detect_format(path: Path, content: bytes) -> str:
    """Return the format of a file of usage, which is "table" unless its name or its start shows another."""
    if path.name in usage_files(path):
        return "opendc"
    if ".swf" in path.name.lower():
        return "swf"
    if holds_records(content) or content.startswith((b"PAR1", b"PK\x03\x04")):  # Parquet, or a spreadsheet
        return "table"
    start = text_start(content)[:_SNIFFED_BYTES]
    return next((name for name, pattern in _STARTS.items() if pattern.match(start)), "table")


def read_opendc(path: Path) -> UsageSamples:
    """Read OpenDC's fragments from a folder or a file. The file of tasks beside them gives the MHz of a core."""
    (tasks_file, *_) = task_files(path if path.is_dir() else path.parent)
    found = [tasks_file.with_name(name) for name in usage_files(tasks_file)] if path.is_dir() else [path]
    if not found:
        raise InputError(f"{path} has no usage; expected fragments.parquet or trace.parquet of OpenDC")
    tasks = _parquet_table(tasks_file)
    fragments = _parquet_table(found[0])
    codes, names = distinct_names(fragments.column("id"))
    task_codes, task_names = distinct_names(tasks.column("id"))
    row_of_name = {task_names[code]: row for row, code in enumerate(task_codes.tolist())}
    # The row in `tasks` for each of `names`, and then for each fragment. It is -1 if the task is unknown.
    task_of_name = np.array([row_of_name.get(name, -1) for name in names])
    task = task_of_name[codes]
    fragments.column("id").reject(task < 0, f"a task of {tasks_file.name}")
    amounts = {}
    has_gpus = fragments.find("gpu_usage") and tasks.find("gpu_capacity")
    resources = (CPU, GPU) if has_gpus else (CPU,)
    for resource in resources:
        used_mhz = fragments.column(f"{resource}_usage").non_negative()
        # A task's capacity is the MHz of all its `count` cores or GPUs together. Both are indexed by fragment here.
        count = tasks.column(f"{resource}_count").non_negative()[task]
        mhz = tasks.column(f"{resource}_capacity").non_negative()[task]
        # `~(mhz > 0)` also holds for NaN, which stands for an empty cell.
        fragments.column(f"{resource}_usage").reject((used_mhz > 0) & ~(mhz > 0), "0, as its task has no capacity")
        amounts[resource] = used_mhz * count / np.where(mhz > 0, mhz, 1)
    seconds = _known(fragments.column("duration")) / 1000
    return _consecutive(fragments.rows.file, names, codes, seconds, amounts, [])


def read_google(content: bytes, file: str) -> UsageSamples:
    """Read the table task_usage of clusterdata-2011, which has no header row."""
    text = re.sub("(?m)^#.*", "", decode(content, file))
    width = text.lstrip().partition("\n")[0].count(",") + 1
    headings = [*_GOOGLE_FIELDS, *(f"field_{number + 1}" for number in range(len(_GOOGLE_FIELDS), width))]
    table = TraceTable.parse(text, file, Header(headings, ",", 0, 0), lambda heading: heading.endswith("_id"))
    start_us = _known(table.column("start"))
    end_us = _known(table.column("end"))
    table.column("end").reject(end_us < start_us, "a time after the start")
    codes, names = distinct_names(
        table.as_cells(table.strings("job_id") + "/" + table.strings("task_index"), "the task")
    )
    order = np.argsort(start_us, kind="stable")
    amounts = {name: table.column(name).non_negative()[order] * size for name, size in _GOOGLE_MACHINE.items()}
    scale = f"{file}: usage is a fraction of the largest machine. 1 stands for 64 cores and 256 GiB"
    notices = [*table.rows.notices, Notice("assumed-units", scale)]
    return _consecutive(file, names, codes[order], (end_us - start_us)[order] / 1e6, amounts, notices)


def read_sacct(source: TextSource) -> UsageSamples:
    """Read each job's mean CPU usage and its peak memory from the output of sacct."""
    table = sacct_table(source)
    return _constants(table.rows.file, sacct_usage(table), table.rows.notices)


def read_swf(content: bytes, file: str) -> UsageSamples:
    """Read each job's mean CPU usage and its used memory from a log in the Standard Workload Format."""
    return _constants(file, swf_usage(content, file), [])


def _parquet_table(path: Path) -> TraceTable:
    name = source_name(path)
    frame = parquet_frame(read_bytes(path, WHAT), name, WHAT)
    return TraceTable(frame, JobRows(name, np.arange(len(frame)), "row"))


def _known(cells: Cells) -> Numbers:
    """Return a column of numbers. Raises InputError for a negative or empty cell."""
    values = cells.non_negative()
    cells.reject(np.isnan(values), "a number")
    return values


def _consecutive(
    file: str, names: list[str], codes: Ints, seconds: Numbers, amounts: Mapping[str, Numbers], notices: list[Notice]
) -> UsageSamples:
    """Return samples that each last `seconds`, and follow one another from the start of their job."""
    # A sample starts after the total duration of the earlier samples of its job.
    age_s = pd.Series(seconds).groupby(codes).cumsum().to_numpy() - seconds
    lasts = seconds > 0
    if not lasts.any():
        raise InputError(f"{file} has no usage: all its samples have a duration of 0")
    kept = {resource: values[lasts] for resource, values in amounts.items()}
    return UsageSamples(file, "job", names, codes[lasts], age_s[lasts], "age", kept, notices=notices)


def _constants(file: str, jobs: pd.DataFrame, notices: list[Notice]) -> UsageSamples:
    """Return one sample for each job of a frame with `cpu` and `memory`, by job name."""
    jobs = jobs.dropna(how="all")
    if not len(jobs):
        raise InputError(f"{file} has no usage: it states neither the CPU time nor the used memory of any job")
    is_repeated = jobs.index.duplicated(keep=False)
    if count := jobs.index[is_repeated].nunique():
        message = f"{file}: skipped the usage of {counted(count, 'job')} that it lists more than once"
        notices = [*notices, Notice("skipped-rows", message, count)]
    jobs = jobs[~is_repeated]
    amounts = {resource: jobs[resource].to_numpy(dtype=np.float64) for resource in (CPU, MEMORY)}
    codes = np.arange(len(jobs))
    seconds = np.zeros(len(jobs))
    return UsageSamples(file, "job", jobs.index.tolist(), codes, seconds, "age", amounts, notices=notices)
