"""The fields of a table of jobs: their usual headings, their units, and the column that holds each."""

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from functools import lru_cache
from typing import Any, Final

import numpy as np

from k8slab.datasets.tables.amounts import read_floats
from k8slab.datasets.tables.column import Cells, Numbers, without_infinity
from k8slab.datasets.tables.column_mapping import ColumnMapping
from k8slab.datasets.tables.column_units import PERCENT, percent_size, resource_units
from k8slab.datasets.tables.headings import TIME_UNIT, WORKFLOW_COLUMN, Layout, squash
from k8slab.datasets.traces.table import TraceTable, as_texts
from k8slab.domain.cluster.job_columns import WORKFLOW, WORKFLOW_FIELD
from k8slab.domain.cluster.resources import CPU, GPU, MEMORY
from k8slab.errors import UnknownName

RESOURCES: Final = (CPU, MEMORY, GPU)
INSTANTS: Final = ("submit", "start", "end")
# The headings that k8slab gives workflows: in `Trace.jobs` and in a saved workload.
WORKFLOW_HEADINGS: Final = (WORKFLOW, WORKFLOW_COLUMN)
TEXT_FIELDS: Final = ("job", "gpu_model", "tenant", "topology_key", "depends_on")

# The pattern for the heading of a number of things, as in "num_gpus". "{}" stands for the words for the thing.
_COUNT: Final = "(?:n|num|numberof|req|requested)?(?:{})(?:num|count|requests?|requested|req)?"
_PER_POD: Final = "per(?:pod|node|worker|instance|replica)"


def _amount(resource: str, words: str) -> tuple[str, ...]:
    """Return the patterns for the headings of a resource: plain, marked as a total, and marked as per pod."""
    plain = _COUNT.format(words)
    unit = f"(?:in)?({'|'.join(resource_units(resource))})?"
    return plain + unit, f"(?:total{plain}|{plain}total){unit}", plain + _PER_POD + unit


def _time(*patterns: str) -> tuple[str, ...]:
    """Return the patterns with an optional unit of time."""
    return tuple(f"(?:{pattern})(?:{TIME_UNIT})?" for pattern in patterns)


FIELDS: Final[dict[str, str | tuple[str, ...]]] = {
    "job": ("job|jobid|jobnumber", "id|taskid", "jobname|name|task"),
    "submit": _time(
        "(?:submit|submitted|submission|sub)(?:time|at)?", "(?:arrival|creation|created?)(?:time|at)?", "timestamp"
    ),
    "start": _time("(?:start|started|scheduled)(?:time|at)?"),
    "end": _time("(?:end|ended|finish|finished|completion|deletion)(?:time|at)?"),
    "duration": _time("duration|runtime|run|elapsed|(?:exec|execution)time"),
    "estimate": _time("(?:runtime)?estimate|estimated(?:runtime|duration)", "walltime|timelimit|req(?:uested)?time"),
    "pods": (_COUNT.format("pods|workers?|replicas|instances") + "|gangsize|instnum", "count|instancenum"),
    "nodes": f"(?!node$){_COUNT.format('nodes?')}",
    "processors": _COUNT.format("procs|processors"),
    CPU: _amount(CPU, "v?cpus?|cores|alloccpus"),
    MEMORY: _amount(MEMORY, "memory|mem|ram"),
    GPU: _amount(GPU, "gpus?"),
    "gpu_model": "gputype|gpuspec",
    "tenant": ("tenant", "user|userid|username", "organization|account|namespace"),
    "priority": "",
    "min_count": "minmember|minavailable",
    "topology_key": "",
    "max_per_node": "",
    "deadline": _time("deadline", "ddl"),
    "due_in": _time("duein|relativedeadline"),
    "depends_on": ("dependson", "parents|parentids|dependencies"),
}
_JOBS: Final = Layout("job", "job", {**FIELDS, WORKFLOW_FIELD: ""}, flag="--column", prefers_standard=False)
match_heading: Final = lru_cache(maxsize=4096)(_JOBS.match)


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
    has_instances : bool
        Whether `pods` counts instances, each of which is a job of its own.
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
    has_instances: bool = False

    def matches(self, headings: list[str]) -> bool:
        """Whether a table with these headings has this format."""
        if self.marker:
            return bool(re.search(self.marker, "|".join(["", *map(str.strip, headings), ""])))
        return bool(self.signature) and set(map(squash, self.signature.split())) <= set(map(squash, headings))

    def is_text(self, heading: str, columns: Mapping[str, str]) -> bool:
        """Whether a column holds names. `columns` is the user's mapping."""
        # The format and the user may state that the column holds names. An entry can be "a|b", for two headings.
        entries = [mapping.get(name, "") for mapping in (self.columns, columns) for name in TEXT_FIELDS]
        stated = [*self.texts.split(), *"|".join(entries).split("|"), columns.get(WORKFLOW_FIELD, "")]
        stated += [WORKFLOW_FIELD, *WORKFLOW_HEADINGS]
        if squash(heading) in map(squash, stated):
            return bool(heading)  # A field without a column has added "", which must not match an empty heading.
        # Otherwise, a usual heading of a text field holds names, unless the user has mapped it to another field.
        match = match_heading(heading)
        return match is not None and match.name in TEXT_FIELDS and heading not in columns.values()


class Fields:
    """The column and the unit of each field that a table has. `columns` and `units` override the format's.

    The heading "" in `columns` means that the field has no column.

    Attributes
    ----------
    headings, units : dict of str to str
        The heading and the unit of each field. The unit is "" if nothing states it.
    mapped : dict of str to str
        The headings that the user has mapped to fields.
    stated_units : collection of str
        The fields whose unit comes from the user or the format.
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
        if unknown := [name for name in (*columns, *units) if name not in known]:
            raise UnknownName("trace field", unknown[0], known)
        self.table = table
        given = {name.removesuffix("_per_pod"): heading for name, heading in columns.items()}
        if (match := match_heading(given.get("pods", ""))) and match.name == "nodes":
            # A column such as "num_nodes" counts nodes, so the requests beside it are totals.
            given["nodes"] = given.get("nodes") or given["pods"]
            del given["pods"]
        self.mapped = {name: heading for name, heading in given.items() if heading}
        for name, heading in self.mapped.items():
            table.column(heading, keep=name == WORKFLOW_FIELD)  # This marks it as used.
        # The user's mapping takes precedence over a value that the format computes.
        derived = format.derive(table) if format.derive else {}
        self.derived = {name: values for name, values in derived.items() if name not in given}
        without_column = dict.fromkeys(self.derived.keys() & FIELDS, "")
        positions = self._positions(format, ColumnMapping(without_column | given, units))
        for name in positions.keys() & {"estimate", "max_per_node", "deadline", "due_in"}:
            limits = table.written_cells(table.written[positions[name]])
            table.empty_cells(limits.heading, without_infinity(limits.values).isna().to_numpy())
        # The format's unit describes the format's column, and not one that the user has chosen.
        implied_units = {name: unit for name, unit in format.units.items() if name not in given}
        table.set_columns(positions, implied_units)
        self.headings = table.headings
        self.units = dict.fromkeys(self.headings, "") | table.units
        self.stated_units = units.keys() | implied_units.keys()
        words = {resource: squash(self.headings.get(resource, "")) for resource in RESOURCES}
        self.per_pod = {name for name in words if f"{name}_per_pod" in columns or re.search(_PER_POD, words[name])}
        self.totals = {name for name in words if "total" in words[name]} - self.per_pod

    def _positions(self, format: TraceFormat, mapping: ColumnMapping) -> dict[str, int]:
        """Return the position of each field: that in `mapping`, else the format's, else that of a usual heading."""
        table = self.table
        found = {name: table.find(*options.split("|")) for name, options in format.columns.items() if options}
        stated = {name: found.get(name, "") for name in format.columns if found.get(name) != ""} | dict(mapping.columns)
        # Nextflow's duration includes the wait, and its realtime does not.
        realtime = table.find("realtime") if format.usual_headings and "duration" not in stated else ""
        if realtime and table.find("native_id", "hash", "%cpu", "peak_rss"):
            stated["duration"] = realtime
        positions = table.match_columns(_JOBS, replace(mapping, columns=stated), by_heading=format.usual_headings)
        usual = {name: table.written[position] for name, position in positions.items() if name not in stated}
        if realtime and "duration" in usual and as_texts(table.written_cells(realtime)).str.match(r"\d.").any():
            raise table.tie_error("duration", [usual["duration"], table.column(realtime).heading])
        if squash(usual.get("submit", "")).startswith("timestamp") and "start" in {*positions, *stated}:
            del positions["submit"]  # The timestamp may be the time at which the row was logged.
        if "processors" in positions and {CPU, GPU, "pods"} & {*positions, *self.derived}:
            # A job with stated CPUs, GPUs or pods is not split by processors. The processors then serve as its CPUs,
            # unless another column has the CPUs.
            positions.setdefault(CPU, positions.pop("processors"))
        return positions

    def __contains__(self, name: str) -> bool:
        return name in self.headings or name in self.derived

    def cells(self, name: str) -> Cells:
        """Return the column of a field."""
        return self.table.as_cells(self.derived[name], name) if name in self.derived else self.table.cells(name)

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
        percent = percent_size(resource, unit) if resource in self.table.stated_units or unit == PERCENT else None
        call = "" if resource in self.mapped else self.table.advice.call({resource: cells.heading})
        # Dropped rows were not checked, so their values are replaced with 0.
        return np.where(self.table.rows.kept, read_floats(cells, resource, unit, percent, call), 0)
