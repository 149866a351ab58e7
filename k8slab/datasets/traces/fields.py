"""The fields of a table of jobs: their usual headings, their units, and the column that holds each."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import lru_cache
from typing import Any, Final

import numpy as np

from k8slab.datasets.tables.column import Cells, Numbers, without_infinity
from k8slab.datasets.tables.column_units import (
    PERCENT,
    checked_unit,
    heading_unit,
    percent_amount,
    resource_units,
    stated_unit,
    unit_size,
)
from k8slab.datasets.tables.headings import WORKFLOW_COLUMN, squash
from k8slab.datasets.tables.times import INSTANT_UNITS, TIME_UNITS
from k8slab.datasets.traces.table import TraceTable
from k8slab.domain.job_columns import WORKFLOW, WORKFLOW_FIELD
from k8slab.domain.resources import CPU, GPU, MEMORY
from k8slab.errors import InputError, UnknownName
from k8slab.units import parse_quantity

RESOURCES: Final = (CPU, MEMORY, GPU)
INSTANTS: Final = ("submit", "start", "end")
# The headings that k8slab gives workflows: in `Trace.jobs` and in a saved workload.
WORKFLOW_HEADINGS: Final = (WORKFLOW, WORKFLOW_COLUMN)
TEXT_FIELDS: Final = ("job", "gpu_model", "tenant", "topology_key", "depends_on")

# The pattern for the heading of a number of things, as in "num_gpus". "{}" stands for the words for the thing.
_COUNT: Final = "(?:n|num|numberof|req|requested)?(?:{})(?:num|count|requests?|requested|req)?"
_PER_POD: Final = "per(?:pod|node|worker|instance|replica)"


def _amount(words: str) -> tuple[str, ...]:
    """Return the patterns for the headings of a resource: plain, marked as a total, and marked as per pod."""
    plain = _COUNT.format(words)
    return plain, f"total{plain}|{plain}total", plain + _PER_POD


# Each field, with its usual headings in lowercase letters and digits. Earlier patterns take precedence.
FIELDS: Final[dict[str, tuple[str, ...]]] = {
    "job": ("job|jobid|jobnumber", "id|taskid", "jobname|name|task"),
    "submit": (
        "(?:submit|submitted|submission|sub)(?:time|at)?", "(?:arrival|creation|created?)(?:time|at)?", "timestamp",
    ),
    "start": ("(?:start|started|scheduled)(?:time|at)?",),
    "end": ("(?:end|ended|finish|finished|completion|deletion)(?:time|at)?",),
    "duration": ("duration|runtime|run|elapsed|(?:exec|execution)time",),
    "estimate": ("(?:runtime)?estimate|estimated(?:runtime|duration)", "walltime|timelimit|req(?:uested)?time"),
    "pods": (_COUNT.format("pods|workers?|replicas|instances") + "|gangsize|instnum", "count|instancenum"),
    "nodes": (f"(?!node$){_COUNT.format('nodes?')}",),
    "processors": (_COUNT.format("procs|processors"),),
    CPU: _amount("v?cpus?|cores|alloccpus"),
    MEMORY: _amount("memory|mem|ram"),
    GPU: _amount("gpus?"),
    "gpu_model": ("gpumodel|gputype|gpuspec",),
    "tenant": ("tenant", "user|userid|username", "organization|account|namespace"),
    "priority": ("priority",),
    "min_count": ("mincount|minmember|minavailable",),
    "topology_key": ("topologykey",),
    "max_per_node": ("maxpernode",),
    "deadline": ("deadline", "ddl"),
    "due_in": ("duein|relativedeadline",),
    "depends_on": ("dependson", "parents|parentids|dependencies"),
}  # fmt: skip


_UNITS: Final[dict[str, Collection[str]]] = {
    **dict.fromkeys((*INSTANTS, "deadline", "due_in", "duration", "estimate"), TIME_UNITS),
    **{name: resource_units(name) for name in RESOURCES},
}


@dataclass(frozen=True)
class TraceFormat:
    """One kind of table of jobs.

    Attributes
    ----------
    title, source, citation : str
        The credit on the trace's card.
    signature : str
        The headings that together identify the table, separated by spaces.
    marker : str
        Instead, a regular expression to search for in the headings, each between "|".
    columns, units : mapping of str to str
        The heading and the unit of each field. "a|b" is the first heading that the table has, and "" is no column.
    usual_headings : bool
        Whether the other fields are found by their usual headings.
    derive : callable, optional
        Drops rows, and returns the fields that no single column holds, in seconds, cores, bytes and GPUs.
    per_pod : bool
        Whether a row without a pod count is one pod. Otherwise it holds a job's totals, which may be split.
    texts : str
        The headings of other columns that hold names, even if these look like numbers.
    header : str
        For a file that is published without a header, its headings in order.
    shape, file_name : str
        Regular expressions that identify such a file: of its first row, joined by commas, and of its name.
    is_unquoted : bool
        Whether such a file is split at each separator, so that a quotation mark is an ordinary character.
    submits_at_start : bool
        Whether the submit time of a workflow's task is its recorded start, which includes its wait.
    """

    title: str
    source: str = "not stated in the file"
    citation: str = ""
    signature: str = ""
    marker: str = ""
    columns: Mapping[str, str] = field(default_factory=dict)
    units: Mapping[str, str] = field(default_factory=dict)
    usual_headings: bool = False
    derive: Callable[[TraceTable], dict[str, Any]] | None = None
    per_pod: bool = False
    texts: str = ""
    header: str = ""
    shape: str = ""
    file_name: str = ""
    is_unquoted: bool = False
    submits_at_start: bool = False

    def matches(self, headings: list[str]) -> bool:
        """Whether a table with these headings has this format."""
        if self.marker:
            return bool(re.search(self.marker, "|".join(["", *map(str.strip, headings), ""])))
        return bool(self.signature) and set(map(squash, self.signature.split())) <= set(map(squash, headings))

    def is_text(self, heading: str, columns: Mapping[str, str]) -> bool:
        """Whether a column holds names. `columns` is the user's mapping."""
        # The format and the user may state that the column holds names.
        stated = self.texts.split()
        for mapping in (self.columns, columns):
            for name in TEXT_FIELDS:
                stated += mapping.get(name, "").split("|")  # An entry can be "a|b", for two headings.
        stated += [columns.get(WORKFLOW_FIELD, ""), WORKFLOW_FIELD, *WORKFLOW_HEADINGS]
        if squash(heading) in map(squash, stated):
            return bool(heading)  # A field without a column has added "", which must not match an empty heading.
        # Otherwise, a usual heading of a text field holds names, unless the user has mapped it to another field.
        match = match_heading(heading)
        if match is None:
            return False
        usual_field, _, _ = match
        return usual_field in TEXT_FIELDS and heading not in columns.values()


@lru_cache(maxsize=4096)
def match_heading(heading: str) -> tuple[str, int, str] | None:
    """Return the field that a heading stands for, the rank of the match, and the heading's unit or "".

    The rank is the position of the matching pattern in `FIELDS`, so a lower rank is a better match.

    >>> match_heading("Submit time (ms)"), match_heading("mem_gib"), match_heading("color")
    (('submit', 0, 'ms'), ('memory', 0, 'gib'), None)
    """
    word = squash(heading)
    if len(word) >= 100:
        return None
    for name, patterns in FIELDS.items():
        units = "|".join(_UNITS.get(name, ()))
        for rank, pattern in enumerate(patterns):
            if match := re.fullmatch(f"(?:{pattern})(?:in)?({units})?", word):
                return name, rank, match[1] or ""
    return None


class Fields:
    """The column and the unit of each field that a table has. `columns` and `units` override the format's.

    The heading "" in `columns` means that the field has no column.

    Attributes
    ----------
    headings, units : dict of str to str
        The heading and the unit of each field. The unit is "" if nothing states it.
    mapped : dict of str to str
        The headings that the user has mapped to fields.
    given_units, stated_units : collection of str
        The fields whose unit comes from the user, and from the user or the format.
    derived : dict
        The values of the fields that the format computes.
    per_pod : set of str
        The resources whose heading or mapping says that they are per pod.
    totals : set of str
        The resources whose heading says that they are the job's total.
    """

    def __init__(
        self, table: TraceTable, format: TraceFormat, columns: Mapping[str, str], units: Mapping[str, str]
    ) -> None:
        known = [*FIELDS, *(f"{resource}_per_pod" for resource in RESOURCES), WORKFLOW_FIELD]
        if unknown := [name for name in columns if name not in known]:
            raise UnknownName("trace field", unknown[0], known)
        self.table = table
        self._cells: dict[str, Cells] = {}
        given = {name.removesuffix("_per_pod"): heading for name, heading in columns.items()}
        self.given_units = units
        self.mapped = _mapped_headings(table, given)
        switched_off = [name for name, heading in given.items() if not heading]
        # The user's mapping takes precedence over a value that the format computes.
        derived = format.derive(table) if format.derive else {}
        self.derived = {name: values for name, values in derived.items() if name not in {*self.mapped, *switched_off}}
        self.headings = self._find_headings(format, without_column=[*self.derived, *switched_off])
        for name in self.headings.keys() & {"estimate", "max_per_node", "deadline", "due_in"}:
            limits = without_infinity(table.cells(self.headings[name], keep=True).values)
            table.empty_cells(self.headings[name], limits.isna().to_numpy())
        if "processors" in self and any(name in self for name in (CPU, GPU, "pods")):
            # A job with stated CPUs, GPUs or pods is not split by processors. The processors then serve as its CPUs,
            # unless another column has the CPUs.
            self.headings.setdefault(CPU, self.headings.pop("processors"))
        words = {resource: squash(self.headings.get(resource, "")) for resource in RESOURCES}
        self.per_pod = {name for name in words if f"{name}_per_pod" in columns or re.search(_PER_POD, words[name])}
        self.totals = {name for name in words if "total" in words[name]} - self.per_pod
        self.units = self._find_units(format, units, remapped=given.keys())
        self.stated_units = units.keys() | (format.units.keys() - given.keys())

    def _find_headings(self, format: TraceFormat, without_column: Sequence[str]) -> dict[str, str]:
        """Return the heading of each field: the user's, else the format's, else a usual heading."""
        stated = {}  # "" stands for no column, and keeps a usual heading from being used.
        for name, options in format.columns.items():
            if not options:
                stated[name] = ""
            elif heading := self.table.find(*options.split("|")):
                stated[name] = heading
        stated |= dict.fromkeys(without_column, "") | self.mapped
        usual = _usual_headings(self.table, stated) if format.usual_headings else {}
        return {name: heading for name, heading in (usual | stated).items() if heading}

    def _find_units(self, format: TraceFormat, given: Mapping[str, str], remapped: Collection[str]) -> dict[str, str]:
        """Return the unit of each field: the user's, else the format's, else the unit in the heading."""
        units = {name: self._heading_unit(name) for name in self.headings if name not in given}
        # The format's unit describes the format's column, and not one that the user has chosen.
        units |= {name: unit for name, unit in format.units.items() if name not in remapped}
        for name, unit in given.items():
            if name not in _UNITS or name not in self.headings:
                raise UnknownName("field with a unit", name, _UNITS.keys() & self.headings.keys())
            units[name] = _check_unit(name, unit)
        return units

    def _heading_unit(self, name: str) -> str:
        heading = self.headings[name]
        if (match := match_heading(heading)) and match[0] == name:
            return match[2]
        if name not in self.mapped or name not in _UNITS:
            return heading_unit(heading, _UNITS.get(name, ()))
        return stated_unit(self.table.rows.file, heading, _UNITS[name], self.table.advice.unit_call(name))

    def __contains__(self, name: str) -> bool:
        return name in self.headings or name in self.derived

    def require(self, name: str, what: str) -> None:
        """Raise InputError if the table lacks a field."""
        if name not in self:
            missing = [name] if name == "duration" or "duration" in self or "end" in self else [name, "duration"]
            advice = self.table.advice.for_missing(missing)
            raise InputError(f"{self.table.rows.file}: no column of {what}. {advice}")

    def cells(self, name: str) -> Cells:
        """Return the column of a field."""
        if name in self.derived:
            return self.table.as_cells(self.derived[name], name)
        if name not in self._cells:  # Cached, so that a column finds its distinct cells only once.
            advice = self.table.advice.for_cell(name, is_optional=name not in (*INSTANTS, "duration"))
            cells = self.table.cells(self.headings[name])
            self._cells[name] = replace(cells, advice=advice, unit_call=self.table.advice.unit_call(name))
        return self._cells[name]

    def whole_numbers(self, name: str, minimum: int) -> Numbers:
        """Return a field's integers, with NaN for empty cells."""
        cells = self.cells(name)
        values = cells.numbers()
        cells.reject((values < minimum) | (values > np.floor(values)), f"a whole number, {minimum} or more")
        return values

    def quantities(self, resource: str) -> Numbers:
        """Return cores, bytes or GPUs. A cell's own unit takes precedence over the unit of its column."""
        cells = self.cells(resource)
        unit = "" if resource in self.derived else self.units[resource]
        # The unit is either a name such as "gib", or a quantity such as "256Gi". `parse` returns multiples of it.
        scale = float(unit_size(resource, unit or "1"))
        percent = unit_size(resource, unit) if resource in self.given_units or unit == PERCENT else None
        call = "" if resource in self.mapped else self.table.advice.call({resource: cells.heading})

        def parse(text: str) -> float:
            if text.endswith("%"):
                return float(percent_amount(text, cells.number_format, resource, percent, call)) / scale
            if not text[-1].isalpha():
                return float(text)
            return float(parse_quantity(cells.number_format.quantity(text, resource))) / scale

        values = cells.non_negative(parse, 'a quantity such as 2, "500m" or "1.5Gi"')
        cells.reject(values > 2**63 / scale, "less; check its unit")
        # Dropped rows were not checked, so their values are replaced with 0.
        return np.where(self.table.rows.kept, values, 0) * scale


def _mapped_headings(table: TraceTable, given: Mapping[str, str]) -> dict[str, str]:
    """Return the headings that the user has mapped to fields."""
    mapped = {name: heading for name, heading in given.items() if heading}
    for name, heading in mapped.items():
        table.cells(heading, keep=name == WORKFLOW_FIELD)  # Raises if the table lacks the column.
    match = match_heading(mapped["pods"]) if "pods" in mapped else None
    if match is not None and match[0] == "nodes":
        # A column such as "num_nodes" counts nodes, so the requests beside it are totals.
        mapped.setdefault("nodes", mapped.pop("pods"))
    return mapped


def _check_unit(name: str, unit: str) -> str:
    """Return the name of a unit in lowercase, or the quantity that 1 stands for in a normalized column."""
    if name in RESOURCES and unit_size(name, unit):
        return unit if unit[0].isdigit() else unit.lower()
    return checked_unit(name, unit, INSTANT_UNITS if name in (*INSTANTS, "deadline") else TIME_UNITS)


def _usual_headings(table: TraceTable, stated: Mapping[str, str]) -> dict[str, str]:
    """Find the fields that `stated` lacks by their usual headings, among the columns that `stated` does not use."""
    taken = set(map(squash, stated.values()))
    # For each field, the rank and the heading of each column that could hold it.
    candidates: dict[str, list[tuple[int, str]]] = {}
    for position, heading in enumerate(table.headings):
        match = match_heading(heading)
        if match is None or squash(heading) in taken:
            continue
        name, rank, _ = match
        if name in stated:
            continue
        if name == "nodes" and not table.holds_numbers(position):
            continue  # This column lists the names of nodes.
        candidates.setdefault(name, []).append((rank, heading))

    # Nextflow's duration includes the wait, and its realtime does not.
    if "duration" not in stated and (
        realtime := next((text for text in table.headings if squash(text) == "realtime"), "")
    ):
        if table.find("native_id", "hash", "%cpu", "peak_rss"):
            candidates["duration"] = [(0, realtime)]
        elif "duration" in candidates and table.texts(realtime, keep=True).str.match(r"\d.").any():
            candidates["duration"].append((0, realtime))

    # The heading with the lowest rank wins, and a tie is an error.
    chosen = {}
    for name, found in candidates.items():
        best_rank = min(rank for rank, _ in found)
        best = sorted(heading for rank, heading in found if rank == best_rank)
        if len(best) > 1:
            both = f"{best[0]!r} and {best[1]!r}"
            firsts = {heading: table.frame.iloc[:1, table.headings.index(heading)] for heading in best}
            choice = f"{table.advice.found}. Pass {table.advice.choices(name, firsts)}"
            raise InputError(f"{table.rows.file}: both {both} could be {name}. {choice}")
        chosen[name] = best[0]
    if squash(chosen.get("submit", "")).startswith("timestamp") and "start" in {*chosen, *stated}:
        del chosen["submit"]  # The timestamp may be the time at which the row was logged.
    return chosen
