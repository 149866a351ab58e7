"""Read any table of jobs, by mapping its columns and units to the fields of a trace."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Final

import numpy as np

from k8slab.datasets.tables.cells import units_of
from k8slab.datasets.tables.headings import squash
from k8slab.datasets.tables.job_cells import TIME_UNITS, topology_key
from k8slab.datasets.traces.published import to_milli
from k8slab.datasets.traces.rows import Numbers
from k8slab.datasets.traces.table import TraceTable
from k8slab.datasets.traces.trace import Trace
from k8slab.domain.resources import CPU, GPU, MEMORY
from k8slab.errors import InputError, UnknownName
from k8slab.units import parse_quantity

_COUNT: Final = "(?:n|num|numberof|req|requested)?(?:{})(?:num|count|requests?|requested|req)?"
# Each field, with its usual headings in lowercase letters and digits. Earlier patterns take precedence.
FIELDS: Final[dict[str, tuple[str, ...]]] = {
    "job": ("job|jobid|jobnumber", "id|taskid", "jobname|name|task"),
    "submit": ("(?:submit|submitted|submission|sub)(?:time|at)?", "(?:arrival|creation|created?)(?:time|at)?"),
    "start": ("(?:start|started|scheduled)(?:time|at)?",),
    "end": ("(?:end|ended|finish|finished|completion|deletion)(?:time|at)?",),
    "duration": ("duration|runtime|run|elapsed|(?:exec|execution)time",),
    "estimate": ("(?:runtime)?estimate|estimated(?:runtime|duration)", "walltime|timelimit|req(?:uested)?time"),
    "pods": (_COUNT.format("pods|workers?|replicas|instances") + "|gangsize|instnum",),
    "processors": (_COUNT.format("procs|processors"),),
    "cpu": (_COUNT.format("v?cpus?|cores") + "|alloccpus",),
    "memory": (_COUNT.format("memory|mem|ram"),),
    "gpu": (_COUNT.format("gpus?"),),
    "gpu_model": ("gpumodel|gputype|gpuspec",),
    "tenant": ("tenant", "user|userid|username", "organization|account|namespace"),
    "priority": ("priority",),
    "min_count": ("mincount|minmember|minavailable",),
    "topology_key": ("topologykey",),
    "max_per_node": ("maxpernode",),
}


def _resource_units(resource: str) -> dict[str, float]:
    return {unit: float(parse_quantity(f"1{suffix}")) for unit, suffix in units_of(resource).items()}


# The units of each field, in seconds, cores, bytes or GPUs.
_UNITS: Final[dict[str, Mapping[str, float]]] = {
    **dict.fromkeys(("submit", "start", "end", "duration", "estimate"), TIME_UNITS),
    "cpu": _resource_units(CPU) | {"percent": 0.01},
    "memory": _resource_units(MEMORY),
    "gpu": _resource_units(GPU) | {"percent": 0.01},
}
_MIN_PLAUSIBLE_BYTES: Final = 4 * 2**20
_HOW_TO_MAP: Final = "with --column {0}=HEADING, or columns={{{0!r}: HEADING}} in Python"


def match_heading(heading: str) -> tuple[str, int, str] | None:
    """Return the field that a heading stands for, the rank of the match, and the heading's unit or "".

    >>> match_heading("Submit time (ms)"), match_heading("mem_gib"), match_heading("color")
    (('submit', 0, 'ms'), ('memory', 0, 'gib'), None)
    """
    word = squash(heading)
    for field, patterns in FIELDS.items():
        units = "|".join(_UNITS.get(field, ()))
        for rank, pattern in enumerate(patterns):
            if match := re.fullmatch(f"(?:{pattern})(?:in)?({units})?", word):
                return field, rank, match[1] or ""
    return None


def read_mapped(table: TraceTable, columns: Mapping[str, str], units: Mapping[str, str]) -> Trace:
    """Read a table. `columns` and `units` override what the headings imply."""
    fields = _Fields(table, columns, units)
    jobs = _read_times(fields) | _read_requests(fields)
    rows = table.rows
    jobs["job"] = table.identifiers(fields.headings["job"]) if "job" in fields else rows.lines.astype(str).tolist()
    for field in ("gpu_model", "tenant", "topology_key"):
        if field in fields:
            jobs[field] = table.texts(fields.headings[field])
    if "topology_key" in jobs:
        jobs["topology_key"] = [key and topology_key(key) for key in jobs["topology_key"]]
    for field in ("min_count", "max_per_node"):
        if field in fields:
            jobs[field] = fields.whole_numbers(field, minimum=1)
    if "min_count" in jobs:
        too_many = jobs["min_count"] > jobs["pods"]
        rows.reject(too_many, fields.headings["min_count"], jobs["min_count"], "at most the number of pods")
    if "priority" in fields:
        jobs["priority"] = np.nan_to_num(fields.whole_numbers("priority", minimum=1 - 2**31))
    table.report_unused(f"To use one, map it to a field: {', '.join(FIELDS)}.")
    trace = rows.finish(jobs, "table of jobs", "not stated in the file", "")
    return replace(trace, counts_processors="processors" in fields)


class _Fields:
    """The heading and the unit of each field that a table has."""

    def __init__(self, table: TraceTable, columns: Mapping[str, str], units: Mapping[str, str]) -> None:
        for field in columns.keys() - FIELDS.keys():
            raise UnknownName("trace field", field, FIELDS)
        self.table = table
        self.headings = _usual_headings(table, columns) | dict(columns)
        for heading in columns.values():
            table.column(heading)
        if "processors" in self and self.headings.keys() & {"cpu", "gpu", "pods"}:
            # The job's shape is given, so it cannot be split by processors.
            self.headings.setdefault("cpu", self.headings.pop("processors"))
        self.units = {field: _heading_unit(field, heading) for field, heading in self.headings.items()}
        for field, unit in units.items():
            if field not in _UNITS or field not in self:
                raise UnknownName("field with a unit", field, _UNITS.keys() & self.headings.keys())
            if unit.lower() not in _UNITS[field]:
                raise UnknownName(f"unit of {field}", unit, _UNITS[field])
            self.units[field] = unit.lower()

    def __contains__(self, field: str) -> bool:
        return field in self.headings

    def require(self, field: str, what: str) -> None:
        if field not in self:
            found = ", ".join(heading[:40] for heading in self.table.headings[:40])
            remedy = _HOW_TO_MAP.format(field)
            raise InputError(f"{self.table.rows.file}: no column of {what}. Name it {remedy}. Found: {found}")

    def seconds(self, field: str) -> Numbers:
        return self.table.seconds(self.headings[field], TIME_UNITS.get(self.units[field], 1.0))

    def whole_numbers(self, field: str, minimum: int) -> Numbers:
        values = self.table.numbers(self.headings[field])
        invalid = (values < minimum) | (values % 1 > 0)
        self.table.rows.reject(invalid, self.headings[field], values, f"a whole number, {minimum} or more")
        return values

    def quantities(self, resource: str) -> Numbers:
        """Return cores, bytes or GPUs. A cell's own unit takes precedence over that of its column."""
        heading, scale = self.headings[resource], _UNITS[resource].get(self.units[resource], 1.0)

        def parse(text: str) -> float:
            if not text[-1].isalpha():
                return float(text)
            return float(parse_quantity(self.table.number_format.quantity(text, resource))) / scale

        values = self.table.numbers(heading, parse, 'a quantity such as 2, "500m" or "1.5Gi"')
        self.table.rows.reject(values < 0, heading, values, "0 or more")
        return values * scale


def _usual_headings(table: TraceTable, mapped: Mapping[str, str]) -> dict[str, str]:
    """Find the fields that are not mapped, among the columns that are not mapped."""
    taken = set(map(squash, mapped.values()))
    candidates: dict[str, list[tuple[int, str]]] = {}
    for heading in table.headings:
        match = None if squash(heading) in taken else match_heading(heading)
        if match and match[0] not in mapped:
            candidates.setdefault(match[0], []).append((match[1], heading))
    chosen = {}
    for field, found in candidates.items():
        (rank, chosen[field]), *others = sorted(found)
        if others and others[0][0] == rank:
            both = f"{chosen[field]!r} and {others[0][1]!r}"
            raise InputError(f"{table.rows.file}: both {both} could be {field}. Choose {_HOW_TO_MAP.format(field)}.")
    return chosen


def _heading_unit(field: str, heading: str) -> str:
    """Return the unit that a heading ends in, as in "t0_ms", or ""."""
    match = match_heading(heading)
    if match and match[0] == field:
        return match[2]
    words = re.findall(r"[^\W_]+", heading.lower())
    return words[-1] if len(words) > 1 and words[-1] in _UNITS.get(field, ()) else ""


def _read_times(fields: _Fields) -> dict[str, Any]:
    rows = fields.table.rows
    arrival = "start" if "start" in fields and "submit" not in fields else "submit"
    fields.require(arrival, "submit times")
    submit = fields.seconds(arrival)
    rows.reject(np.isnan(submit), fields.headings[arrival], submit, "a time")
    since_submit = "duration" not in fields and "start" not in fields
    if "duration" in fields or "end" not in fields:
        fields.require("duration", "run times or end times")
        duration = fields.seconds("duration")
    else:
        start = submit if since_submit else fields.seconds("start")
        duration = (fields.seconds("end") - start).round(6)
        end_cells = fields.table.column(fields.headings["end"]).to_numpy()
        rows.reject(duration < 0, fields.headings["end"], end_cells, "a time that is not before the start")
    rows.drop(np.isnan(duration), "without a run time")
    if arrival == "start":
        rows.impute(rows.kept, "used the start time as the submit time of {}")
    if since_submit:
        rows.impute(rows.kept, "without start times, the run time of {} includes the recorded wait")
    times = {"submit_s": submit, "duration_s": duration}
    if "estimate" in fields:
        estimate = fields.seconds("estimate")
        times["estimate_s"] = np.where(estimate > 0, estimate, np.nan)
    return times


def _read_requests(fields: _Fields) -> dict[str, Any]:
    rows = fields.table.rows
    size = "processors" if "processors" in fields else "pods"
    pods = fields.whole_numbers(size, minimum=0) if size in fields else np.ones(len(rows))
    rows.drop(~(pods > 0), f"without {size}")
    requests = {"pods": pods}
    if size == "pods":
        cores = fields.quantities(CPU) if CPU in fields else np.full(len(rows), np.nan)
        rows.impute(np.isnan(cores), "assumed 1 core per pod for {} without a CPU request")
        requests["cpu_milli"] = to_milli(np.nan_to_num(cores, nan=1))
    if GPU in fields:
        requests["gpu_milli"] = to_milli(np.nan_to_num(fields.quantities(GPU)))
    if MEMORY in fields:
        memory = fields.quantities(MEMORY)
        if not fields.units[MEMORY]:
            remedy = "a unit, in the cell or the heading, with --unit memory=GiB, or units={'memory': 'GiB'} in Python"
            rows.reject((memory > 0) & (memory < _MIN_PLAUSIBLE_BYTES), fields.headings[MEMORY], memory, remedy)
        requests["memory_bytes"] = np.ceil(memory / np.fmax(pods, 1) if size == "processors" else memory)
    return requests
