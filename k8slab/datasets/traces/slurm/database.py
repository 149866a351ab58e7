"""Read the table of jobs in Slurm's accounting database, such as slurm-log.csv of the MIT Supercloud dataset."""

from functools import partial
from typing import Any, Final

import numpy as np

from k8slab.datasets.tables.column import Numbers
from k8slab.datasets.traces.rows import first_positive
from k8slab.datasets.traces.slurm.sacct import gres_gpus
from k8slab.datasets.traces.table import TraceTable
from k8slab.units import joined

# The identifiers of trackable resources (TRES). Each site assigns the identifiers above 1000.
_CPU: Final = 1
_MEMORY_MIB: Final = 2
_NODES: Final = 4
_FIRST_SITE_TRES: Final = 1001
_USUAL_GPU_TRES: Final = (1001, 1002)
_NO_TIME_LIMIT: Final = 2**32 - 2  # NO_VAL, which INFINITE follows
# The flag in mem_req for memory per core instead of per node. The field had 32 bits before Slurm 17.02.
_PER_CORE_FLAGS: Final = (2**63, 2**31)
_NULL: Final = ("\\N", "NULL")


def job_table(table: TraceTable) -> dict[str, Any]:
    """Drop the jobs that did not run to an end, and return the run times, the limits and the totals."""
    rows = table.rows
    start, end = table.seconds("time_start", "time_end")
    rows.drop(_numbers(table, "deleted") > 0, "that Slurm marked as deleted")
    # A job that is cancelled while it waits gets its end time as its start time.
    unallocated = (end == start) & ((_numbers(table, "nodes_alloc") == 0) | _lacks_allocation(table))
    # A time that is not set is 0 or empty. `~(x > 0)` covers both, because an empty cell is NaN.
    rows.drop(~(start > 0) | unallocated, "that never started")
    rows.drop(~(end > 0), "that had not ended")
    table.column("time_end").reject(end < start, "no earlier than time_start")
    suspended = np.nan_to_num(_numbers(table, "time_suspended"))
    limit = _numbers(table, "timelimit")
    nodes = first_positive(_tres(table, "tres_alloc", _NODES), _numbers(table, "nodes_alloc"))
    cores = first_positive(_tres(table, "tres_alloc", _CPU), _numbers(table, "cpus_alloc"), _numbers(table, "cpus_req"))
    mebibytes = first_positive(_tres(table, "tres_alloc", _MEMORY_MIB), _requested_mebibytes(table, cores, nodes))
    fields = {
        "estimate": np.where(limit < _NO_TIME_LIMIT, limit * 60, np.nan),
        "nodes": nodes,
        "cpu": cores,
        "memory": mebibytes * 2**20,
        "gpu": _gpus(table),
    }
    known = {name: values for name, values in fields.items() if not np.isnan(values).all()}
    return {"start": start, "duration": np.maximum(end - start - suspended, 0), **known}


def _numbers(table: TraceTable, heading: str) -> Numbers:
    """Return a column that the table may lack, with NaN for the database's NULL."""
    if not table.find(heading):
        return np.full(len(table.rows), np.nan)
    return table.column(heading).numbers(lambda text: np.nan if text in _NULL else float(text))


def _lacks_allocation(table: TraceTable) -> Any:
    """Return the rows whose tres_alloc has no CPUs. Without that column, no row counts."""
    return bool(table.find("tres_alloc")) & ~(_tres(table, "tres_alloc", _CPU) > 0)


def _parse_tres(text: str) -> dict[int, float]:
    """Parse a list such as "1=16,2=64000,4=1"."""
    items = [] if text in _NULL else [item.split("=") for item in text.split(",") if item]
    return {int(identifier): float(amount) for identifier, amount in items}


def _per_cell(table: TraceTable, heading: str, parse: Any, expected: str) -> Numbers:
    """Convert each distinct text of a column that the table may lack. `Cells.numbers` would round large integers."""
    if not table.find(heading):
        return np.full(len(table.rows), np.nan)
    codes, texts = table.strings(heading).factorize()
    values = np.full(len(texts) + 1, np.nan)
    for code, text in enumerate(texts):
        try:
            values[code] = np.nan if text in _NULL else parse(text)
        except ValueError, ArithmeticError:
            table.column(heading).reject(codes == code, expected)
    return np.asarray(values[codes])


def _tres(table: TraceTable, heading: str, identifier: int) -> Numbers:
    expected = "resources such as 1=16,2=64000,4=1"
    return _per_cell(table, heading, lambda text: _parse_tres(text).get(identifier, np.nan), expected)


def _requested_mebibytes(table: TraceTable, cores: Numbers, nodes: Numbers) -> Numbers:
    """Return each job's total memory from mem_req, which is per core if it has a flag, and otherwise per node."""

    def parse(text: str, per_core: bool) -> float:
        """Return the MiB in a cell, or NaN unless the cell is of the wanted kind: per core or per node."""
        value = int(text.removesuffix(".0"))
        flag = next((flag for flag in _PER_CORE_FLAGS if value >= flag), 0)
        # Without the flag, the 32-bit NO_VAL and INFINITE are 2**31 - 2 and 2**31 - 1. They are no amounts.
        mebibytes = value - flag
        if mebibytes >= 2**31 - 2:
            return np.nan
        is_per_core = flag != 0
        return mebibytes if is_per_core == per_core else np.nan

    expected = "a whole number of MiB"
    per_core = _per_cell(table, "mem_req", partial(parse, per_core=True), expected)
    per_node = _per_cell(table, "mem_req", partial(parse, per_core=False), expected)
    return first_positive(per_core * cores, per_node * np.fmax(nodes, 1))


def _gpus(table: TraceTable) -> Numbers:
    """Return the GPUs by name if the table names them, as it did before Slurm 20.11, and else by the usual TRES."""
    rows = table.rows
    named = _per_cell(table, "gres_alloc", gres_gpus, "resources such as gpu:2")
    if (named > 0).any() or not table.find("tres_alloc"):
        return np.where(named > 0, named, np.nan)
    gpus = first_positive(*(_tres(table, "tres_alloc", identifier) for identifier in _USUAL_GPU_TRES))
    remedy = "If they are something else at this site, use --column gpu= to ignore them"
    rows.impute(gpus > 0, f"read TRES 1001, or else 1002, as the GPUs of {{}}. {remedy}")
    # Report the other resources that the site has defined.
    listed = {key for text in table.strings("tres_alloc")[rows.kept].dropna().unique() for key in _parse_tres(text)}
    others = sorted(key for key in listed if key >= _FIRST_SITE_TRES and key not in _USUAL_GPU_TRES)
    if others:
        has_other = first_positive(*(_tres(table, "tres_alloc", identifier) for identifier in others)) > 0
        rows.note(has_other, f"the site's own TRES {joined(map(str, others))} of {{}} are not modeled")
    return gpus
