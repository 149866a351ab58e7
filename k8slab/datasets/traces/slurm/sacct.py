"""Read the fields of Slurm's `sacct`, as its manual page describes them."""

import re
from functools import partial
from typing import Any, Final

import numpy as np
lazy import pandas as pd

from k8slab.datasets.tables.column import Mask, Numbers
from k8slab.datasets.tables.times import check_seconds, read_durations
from k8slab.datasets.traces.table import TraceTable
from k8slab.domain.notices import Notice
from k8slab.errors import InputError

# Recognizes the headings of sacct, joined with "|": one heading that is typical of sacct, or JobID together with a
# time. Other tables have some of these words too, but not with these capitals.
MARKER: Final = (
    r"\|(?:(?i:(?:alloc|req)[tg]res|(?:jobid|elapsed|timelimit)raw)|NCPUS|NNodes|(?:Alloc|Req)(?:CPUS|Nodes)|ReqMem)\|"
    r"|^(?=.*\|JobID\|).*\|(?:Submit|Start|Elapsed)\|"
)
# A number, a binary suffix, and "c" or "n" for an amount per core or per node.
_AMOUNT: Final = re.compile(r"([0-9]+(?:\.[0-9]+)?)([KMGTP]?)([cn?]?)")
_NO_LIMIT: Final = ("Partition_Limit", "Partition+", "INVALID", "NOT_SET")
# The states of a job that has not ended, in full and abbreviated.
_UNFINISHED: Final = "RUNNING|SUSPENDED|R$|S$"
_NOT_CUT: Final = "a cell that is not cut off. Run sacct with --parsable2"


def job_records(table: TraceTable) -> dict[str, Any]:
    """Drop steps and jobs that did not run to an end, and return the run times, the limits and the totals.

    The user chooses the columns of sacct, so any column may be missing. TRES are Slurm's trackable resources, in a list
    such as "cpu=4,mem=8G". GRES are its generic resources, in a list such as "gpu:2".
    """
    _drop_steps_and_unfinished(table)
    fields = {}
    if heading := table.find("Elapsed", "ElapsedRaw"):
        fields["duration"] = _seconds(table, heading, "s")
    if heading := table.find("Timelimit", "TimelimitRaw"):
        is_raw = table.column(heading).heading.lower().endswith("raw")
        fields["estimate"] = _seconds(table, heading, "min" if is_raw else "s")

    totals = _totals(table)
    return fields | {name: values for name, values in totals.items() if not np.isnan(values).all()}


def _drop_steps_and_unfinished(table: TraceTable) -> None:
    """Drop the steps, and the jobs that never started or had not ended."""
    rows = table.rows
    if heading := table.find("JobID", "JobIDRaw"):
        # The ID of a step has a dot, as in "123.batch". sacct ends a cell with "+" if it cuts the cell off.
        rows.drop(_matches(table, heading, r"[^.]*\."), "of job steps, which are parts of jobs", "row")
        table.column(heading).reject(_matches(table, heading, r"[^\[]*\+$"), _NOT_CUT)
    elif heading := table.find("Partition", "User"):
        rows.drop(_is_missing(table, heading), f"of job steps, which have no {heading.lower()}", "row")
    else:
        rows.note(rows.kept, "without JobID, job steps are read as jobs. Add it to the --format of sacct, or use -X")
    waiting = _is_missing(table, "Start", "None", "Unknown") | _matches(table, "State", "PENDING|PD$")
    rows.drop(waiting | _got_nothing(table) | _matches(table, "NodeList", "None"), "that never started")
    running = _is_missing(table, "End", "Unknown") | _matches(table, "State", _UNFINISHED)
    rows.drop(running, "that had not ended")
    rows.note(_matches(table, "JobID", r"\d+\+\d"), "{} of heterogeneous jobs start independently", noun="component")


def _totals(table: TraceTable) -> dict[str, Numbers]:
    """Return the nodes, cores, bytes and GPUs of each job. ReqMem and GRES fill in what the TRES columns lack."""
    rows = table.rows
    for heading in filter(table.find, ("AllocTRES", "ReqTRES")):
        table.column(heading).reject(_matches(table, heading, r".*\+$"), _NOT_CUT)
    nodes = _first_known(table, "node", "NNodes", "AllocNodes", "ReqNodes")
    cores = _first_known(table, "cpu", "AllocCPUS", "NCPUS", "ReqCPUS")
    memory = _first_known(table, "mem")
    gpus = _first_known(table, "gres/gpu")
    if table.find("ReqMem"):
        is_per_core = _matches(table, "ReqMem", ".*c$")
        is_per_node = _matches(table, "ReqMem", ".*n$")
        stated = table.column("ReqMem").numbers(_mebibytes, "memory such as 4G, 4Gn or 500Mc") * 2**20
        factor = np.select([is_per_core, is_per_node], [np.nan_to_num(cores, nan=1), np.fmax(nodes, 1)], default=1)
        requested = stated * factor
        memory = np.where(np.isnan(memory) & (requested > 0), requested, memory)  # 0 asks for a node's whole memory
    if heading := table.find("AllocGRES", "ReqGRES"):
        counts = table.column(heading).numbers(gres_gpus, "resources such as gpu:2")
        # ReqGRES counts per node, and AllocGRES counts for the whole job.
        gpus = np.where(np.isnan(gpus), counts * (np.fmax(nodes, 1) if heading == "ReqGRES" else 1), gpus)
    if not table.find("AllocTRES", "ReqTRES", "AllocGRES", "ReqGRES", "GPU", "GPUs"):
        rows.note(rows.kept, "it states no GPUs. If jobs use them, add AllocTRES to the --format of sacct")
    shares_gpu = _matches(table, "AllocTRES", r".*gres/(?:shard|mps)\b") & np.isnan(gpus)
    rows.note(shares_gpu, "the GPU shares (gres/shard or gres/mps) of {} are not modeled, so they hold no GPU")
    return {"nodes": nodes, "cpu": cores, "memory": memory, "gpu": gpus}


def sacct_usage(table: TraceTable) -> pd.DataFrame:
    """Return the cores and bytes that each job used, by name, or NaN.

    A job's own row has the CPU time of all its steps. Only steps have MaxRSS, which is the peak of their largest task.
    """
    key = table.find("JobID", "JobIDRaw")
    elapsed = table.find("Elapsed", "ElapsedRaw")
    if not (key and elapsed and table.find("TotalCPU", "MaxRSS")):
        remedy = "Add JobID,Elapsed,TotalCPU,MaxRSS,NTasks to the --format of sacct, and leave out -X"
        raise InputError(f"{table.rows.file} has no usage. {remedy}")
    table.column(key).reject(_is_missing(table, key), "the ID of a job or step")
    jobs = table.strings(key).str.partition(".")[0]
    is_step = _matches(table, key, r"[^.]*\.")
    cores, memory = np.full((2, len(jobs)), np.nan)
    if table.find("TotalCPU"):
        cpu_s = _seconds(table, "TotalCPU", "s")
        elapsed_s = _seconds(table, elapsed, "s")
        # The CPU time is 0 if it was not gathered, as with sacct -X.
        np.divide(cpu_s, elapsed_s, out=cores, where=(cpu_s > 0) & (elapsed_s > 0))
    if table.find("MaxRSS"):
        memory = table.column("MaxRSS").numbers(_count, "memory such as 4096K")
        memory = np.where(memory > 0, memory, np.nan)
        if table.find("NTasks"):
            memory *= np.fmax(table.column("NTasks").numbers(_count), 1)
        elif not np.isnan(memory).all():
            message = "without NTasks, a job's memory is that of its largest task. Add NTasks to the --format of sacct"
            table.rows.notices.append(Notice("assumed-usage", f"{table.rows.file}: {message}"))
    # The memory of a job is the largest among its steps.
    peaks = pd.Series(memory, jobs.to_numpy()).groupby(level=0).max()
    names = jobs.to_numpy()[~is_step]
    return pd.DataFrame({"cpu": cores[~is_step], "memory": peaks[names].to_numpy()}, names)


def _got_nothing(table: TraceTable) -> Mask:
    """Return the jobs that ended while they waited, as by a cancellation or a deadline. They can have a start time."""
    unallocated = _is_missing(table, "AllocTRES") & ~_matches(table, "State", "COMPLETED|CD$")
    if not unallocated.any():
        return unallocated
    # Slurm before 15.08 left AllocTRES empty for every job, so the time decides.
    if heading := table.find("Elapsed", "ElapsedRaw"):
        return np.asarray(unallocated & (_seconds(table, heading, "s") == 0))
    if table.find("Start") and table.find("End"):
        start, end = (table.strings(heading, keep=True) for heading in ("Start", "End"))
        return np.asarray(unallocated & (start == end).to_numpy(dtype=np.bool_, na_value=False))
    return np.zeros(len(table.rows), dtype=np.bool_)


def _matches(table: TraceTable, heading: str, pattern: str) -> Mask:
    """Return the rows whose cell starts with a pattern, which must not match a number."""
    cells = table.column(heading, keep=True) if table.find(heading) else None
    if cells is None or cells.values.dtype.kind in "iu":
        return np.zeros(len(table.rows), dtype=np.bool_)
    if heading.startswith("JobID"):  # All IDs differ, so matching only the distinct cells would save nothing.
        return np.asarray(cells.values.astype(str).str.match(pattern, na=False), dtype=np.bool_)
    codes, texts = cells.distinct
    # An empty cell has the code -1, which selects the appended False.
    return np.append(np.asarray(texts.astype(str).str.match(pattern), dtype=np.bool_), False)[codes]


def _is_missing(table: TraceTable, heading: str, *words: str) -> Mask:
    """Return the rows whose cell is empty or one of `words`. Without the column, no row counts as missing."""
    if not table.find(heading):
        return np.zeros(len(table.rows), dtype=np.bool_)
    values = table.column(heading, keep=True).values
    return np.asarray(values.isna() | (values.isin(words) if words else False), dtype=np.bool_)


def _seconds(table: TraceTable, heading: str, unit: str) -> Numbers:
    written = table.column(heading).values
    # A limit has whole minutes, so it loses nothing if its seconds are cut off.
    if heading == "Timelimit" and written.astype(str).str.endswith("+", na=False).any():
        written = written.replace(r"^(\d+-\d\d:\d\d):?\+$", r"\1:00", regex=True)
    cells = table.as_cells(written.mask(written.isin(_NO_LIMIT)), heading)
    return check_seconds(cells, read_durations(cells, unit))


def _first_known(table: TraceTable, resource: str, *headings: str) -> Numbers:
    """Return the first positive amount among the allocated TRES, these columns and the requested TRES."""
    found = np.full(len(table.rows), np.nan)
    for heading in filter(table.find, ("AllocTRES", *headings, "ReqTRES")):
        if heading.endswith("TRES"):
            values = table.column(heading).numbers(partial(_tres, resource), "resources such as cpu=4,mem=8G,node=1")
        else:
            values = table.column(heading).numbers(_count)
        found = np.where(np.isnan(found) & (values > 0), values, found)
    return found


def _count(text: str) -> float:
    """Parse a number with a binary suffix. Slurm writes 2,048 nodes as "2K"."""
    match = _AMOUNT.fullmatch(text)
    if match is None:
        raise ValueError(text)
    return float(round(float(match[1]) * 1024 ** " KMGTP".index(match[2] or " ")))


def _mebibytes(text: str) -> float:
    """Parse an amount of memory, which is in MiB if it has no suffix."""
    return _count(text) / (2**20 if re.search("[KMGTP]", text) else 1)


def _tres(resource: str, text: str) -> float:
    """Return an amount from a list such as "cpu=4,gres/gpu:a100=1,mem=8G". GPUs may be listed by model only."""
    amounts = dict(pair.split("=") for pair in text.split(","))
    if resource in amounts:
        return _mebibytes(amounts[resource]) * 2**20 if resource == "mem" else _count(amounts[resource])
    return sum(_count(amount) for name, amount in amounts.items() if name.startswith(f"{resource}:"))


def gres_gpus(text: str) -> float:
    """Return the GPUs in a list such as "gpu:v100:2", as Slurm wrote it before 20.11."""
    counts = []
    for entry in text.split(","):
        # An entry is NAME[:MODEL][:COUNT], perhaps with details in parentheses. Without a count, it is one device.
        parts = entry.split("(")[0].removeprefix("PER_NODE:").split(":")
        if parts[0] in ("gpu", "7696487"):  # 7696487 is Slurm's numeric ID of "gpu".
            counts.append(float(parts[-1]) if parts[-1].isdecimal() else 1.0)
    return sum(counts)
