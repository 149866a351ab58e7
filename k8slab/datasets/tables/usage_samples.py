"""Read a long table of usage over time, by pod, job or workload."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Final, Literal, cast

import numpy as np
lazy import pandas as pd

from k8slab.datasets.tables.cells import cell_text
from k8slab.datasets.tables.column import Cells, Numbers
from k8slab.datasets.tables.column_mapping import UNMAPPED, ColumnMapping
from k8slab.datasets.tables.column_units import known_unit, unit_choices
from k8slab.datasets.tables.files import open_table
from k8slab.datasets.tables.headings import field_of, squash
from k8slab.datasets.tables.series_labels import refuse_several_series, separating_within
from k8slab.datasets.tables.table import Table
from k8slab.datasets.tables.times import MIN_UNIX_SECONDS, TIME_UNITS
from k8slab.datasets.tables.usage_amounts import read_amounts, share_choices, states_unit
from k8slab.datasets.tables.usage_columns import choose_columns, is_stats_log
from k8slab.datasets.tables.usage_logs import COUNTER, ELAPSED, USAGE, name_fields
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.resources import CPU, GPU, MEMORY
from k8slab.domain.notices import READ_AS, Notice
from k8slab.errors import InputError
from k8slab.files.text import TextSource
from k8slab.units import counted

type Subject = Literal["pod", "job", "workload"]
type Clock = Literal["run", "date", "age"]
type CpuUnit = Literal["stated", "missing", "implied"]
WHAT: Final = "the usage table"
RESOURCES: Final = (CPU, MEMORY, GPU)
# The name of the only series of a table without names.
UNNAMED: Final = ""

_EXPECTED: Final = (
    "expected rows with pod, job or workload, with cpu, memory or gpu, and optionally with time or age. For a column "
    "per pod, or one of values, name the resource, as in RecordedUsage({'cpu': FILE}) or --usage cpu=FILE"
)


@dataclass(frozen=True)
class UsageSamples:
    """The n samples of a source of usage, in any order.

    Attributes
    ----------
    origin : str
        The name of the input, for messages.
    subject : {"pod", "job", "workload"}
        What the names stand for.
    names : list of str
        The distinct names, after "NAMESPACE/" if the source gives one.
    codes : int64[n]
        The name of each sample, as a position in `names`.
    seconds : float64[n]
        The time from which each sample holds.
    clock : {"run", "date", "age"}
        Whether the times count from the start of the run, from 1970, or from the start of a pod's containers.
    amounts : mapping of str to float64[n]
        Cores, bytes and GPUs by resource. NaN means no sample.
    fractions : tuple of str
        The resources whose amounts are instead fractions of the request.
    parts : int64[n], optional
        The container of each sample, as a position in `containers`. The containers of a name are added up.
    notices : list of Notice
        What was skipped or is doubtful.
    containers : tuple of str
        The distinct names of containers. "" stands for a whole pod.
    cells : Cells, optional
        For error messages, a table's column of times, or else of names, with the advice for rows of the same time.
    cpu_unit : {"stated", "missing", "implied"}
        Whether the user has stated the unit of CPU, has given plain numbers, or has used a format that implies it.
    names_workloads : bool
        Whether the name of a pod can also be that of its workload, as for a container or a service.
    """

    origin: str
    subject: Subject
    names: list[str]
    codes: Ints
    seconds: Numbers
    clock: Clock
    amounts: Mapping[str, Numbers]
    fractions: tuple[str, ...] = ()
    parts: Ints | None = None
    notices: list[Notice] = field(default_factory=list)
    containers: tuple[str, ...] = ("",)
    cells: Cells | None = None
    cpu_unit: CpuUnit = "implied"
    names_workloads: bool = False


def read_usage_table(
    source: TextSource | pd.DataFrame, mapping: ColumnMapping = UNMAPPED, *, prefer: str = ""
) -> UsageSamples:
    """Read a file or a frame, with the names in the field `prefer` if it has that. Raises InputError."""
    given = mapping
    # With a unit of time, the CPU is a counter. Its numbers are first read as they are.
    counter_unit = mapping.units[CPU] if mapping.units.get(CPU) in TIME_UNITS else ""
    if counter_unit:
        mapping = replace(mapping, units={**mapping.units, CPU: "cores"})
    table = open_table(source, USAGE, WHAT, mapping)
    table.advice = replace(table.advice, given=given)
    # Of several columns that can name the rows or give their times, a mapped one is preferred.
    key = table.first(prefer, *name_fields(mapping.columns))
    timed = "time" if mapping.columns.get("time", "") != "" else table.first("age", "time")
    usual = USAGE.match(table.headings.get(key, ""))
    is_log = key not in table.stated and not (usual and usual.name == key)
    has_names = bool(key or timed == "time")
    if not key:
        key = "pod"
        table.frame[key] = table.headings[key] = UNNAMED
    columns = choose_columns(table, key, RESOURCES) if has_names and len(table.frame) else {}
    if timed and CPU not in (*columns, *table.stated):
        _refuse_counter(table)
    if not columns:
        found = set(map(field_of, table.headings))
        missing = [] if table.headings[key] else ["pod"]
        missing += [] if found & {*RESOURCES} else [CPU, MEMORY]
        advice = f". {table.advice.for_missing(missing)}" if missing else ""
        raise InputError(f"{table.origin} has {counted(len(table.frame), 'row')}; {_EXPECTED}{advice}")
    # `kubectl top pods --containers` has the headings POD and NAME.
    container = table.first("container", "name" if key == prefer or "pod" in table.headings else "")
    codes, names = _names(table, key)
    parts, containers = distinct_names(table.cells(container), may_be_empty=True) if container else (None, [""])
    series = codes if parts is None else pd.factorize(codes * len(containers) + parts)[0]
    is_usual = not timed or timed in (*table.stated, *table.stated_units) or USAGE.knows(table.headings[timed])
    if not is_usual and series.max() + 1 == len(series):
        timed = ""  # Single samples need no time, and the cells under such a heading may be anything.
    seconds, clock = _sample_times(table, timed, key, series)
    used = {key, "namespace", container, timed, *columns.values()}
    table.report_unused(used, "Usage is read from columns such as 'cpu usage (m)' or 'memory'.")
    fractions = tuple(resource for resource, column in columns.items() if column.endswith("_fraction"))
    amounts = {resource: read_amounts(table, column) for resource, column in columns.items()}
    if "container" not in table.omitted and not prefer:
        values = next(iter(amounts.values()))
        _refuse_several_series(table, key, series, seconds, values, has_containers=bool(container))
    if key == "job" and clock != "age":
        # The times of a job count from its first sample.
        seconds = since_first(seconds, codes)
        clock = "age"
    if counter_unit:
        amounts[CPU] = _rates(amounts[CPU] * TIME_UNITS[counter_unit], series, seconds)
        if np.isnan(amounts[CPU]).all():
            raise InputError(f"{table.origin}: a counter of CPU time needs two samples of a name at different times")
    subject = cast("Subject", "pod" if key == "name" else key)
    # `sort_usage` reports two values for one time with these cells. A skipped column may tell their rows apart.
    apart = "time" if not timed else "pod" if is_log else "namespace" if container else "container"
    cells = replace(table.cells(timed or key), advice=table.advice.for_missing([apart]))
    samples = UsageSamples(
        table.origin, subject, names, codes, seconds, clock, amounts, fractions, parts, table.notices
    )
    if CPU in columns and CPU not in fractions:
        samples = replace(samples, cpu_unit="stated" if states_unit(table, columns[CPU]) else "missing")
    if is_log and samples.cpu_unit == "missing":  # Most logs of containers and machines are in percent.
        _refuse_plain_cpu(table, columns[CPU], amounts[CPU])
    # docker stats lists containers under the heading NAME.
    names_workloads = is_log or (key == "name" and is_stats_log(table, key))
    return replace(samples, cells=cells, containers=tuple(containers), names_workloads=names_workloads)


def _refuse_plain_cpu(table: Table, column: str, numbers: Numbers) -> None:
    """Raise InputError for the first number above 0, with each of its meanings."""
    if not (numbers > 0).any():
        return
    cells = table.cells(column)
    shown = float(numbers[np.argmax(numbers > 0)])
    choices = f"{unit_choices(CPU, shown, cells.unit_call)}, or {share_choices(table, column, numbers, shown)}"
    replace(cells, advice=f"Pass {choices}").reject(numbers > 0, "a unit, because CPU in a log can be in percent")


def _sample_times(table: Table, column: str, key: str, series: Ints) -> tuple[Numbers, Clock]:
    """Return the seconds of each sample, and from when they count. Without a column, all samples have age 0."""
    if not column:
        return np.zeros(len(series)), "age"
    heading = table.headings[column]
    is_elapsed = ELAPSED.fullmatch(squash(heading)) is not None
    if column == "age" or (is_elapsed and table.units.get(column, "s") in TIME_UNITS):
        seconds = table.durations(column)
        table.cells(column).reject(np.isnan(seconds), "a duration")
        # The elapsed time is an age if each name has one sample, and otherwise the time of the run.
        is_single = series.max() + 1 == len(series) and column not in table.stated and table.layout.knows(heading)
        if column == "age" or is_single:
            return seconds, "age"
        if column not in table.stated:
            remedy = f"If it is the age of each pod, pass {table.advice.call({'age': heading})}."
            message = f"{table.origin}: {heading!r} was read as the time of all pods. {remedy}"
            table.notices.append(Notice(READ_AS, message))
        return seconds, "run"
    # The times of a job count from its first sample anyway.
    times = table.sample_times(series, keeps_start=key == "job" or is_elapsed)
    (seconds,) = times.seconds
    return seconds, "date" if times.are_dates or seconds.min() >= MIN_UNIX_SECONDS else "run"


def _refuse_counter(table: Table) -> None:
    """Raise InputError if a skipped column is a counter of CPU time."""
    for heading in table.unknown:
        if match := COUNTER.fullmatch(squash(heading)):
            unit = known_unit(match[1] or "s", TIME_UNITS)
            raise InputError(
                f"{table.origin}: {heading!r} is a counter of CPU time. To read its increase per second, pass "
                f"{table.advice.call({CPU: heading}, {CPU: unit})}. If it is a rate already, give the unit 'cores'. "
                "To skip it, map cpu to ''."
            )


def _rates(totals: Numbers, series: Ints, seconds: Numbers) -> Numbers:
    """Return the increase per second from each total to the next of its series. The last total repeats its rate."""
    rows = pd.DataFrame({"series": series, "time": seconds, "total": totals}).dropna().sort_values(["time", "total"])
    rows = rows.drop_duplicates(["series", "time"])
    following = rows.groupby("series").shift(-1)
    # A counter that falls has restarted from 0.
    increase = following["total"] - rows["total"].where(rows["total"] <= following["total"], 0)
    rates = (increase / (following["time"] - rows["time"])).groupby(rows["series"]).ffill()
    return np.asarray(rates.reindex(range(len(totals))).to_numpy())


def _refuse_several_series(
    table: Table, key: str, series: Ints, seconds: Numbers, values: Numbers, *, has_containers: bool
) -> None:
    """Raise InputError if a skipped column separates the rows of one name into several series."""
    skipped = [text for text in table.unknown if text in table.written and not table.layout.knows(text)]
    labels = separating_within(table.written_frame[skipped], series, seconds, values)
    first = next(iter(labels), "")
    calls = {} if squash(table.headings[key]).startswith("pod") else {"read each as a pod": {"pod": first}}
    calls |= {} if has_containers else {"add them up": {"container": first}}
    if len(labels) and not has_containers and not pd.MultiIndex.from_arrays([series, seconds]).has_duplicates:
        calls["read one series"] = {"container": ""}
    others = {purpose: table.advice.call(columns) for purpose, columns in calls.items()}
    refuse_several_series(table.origin, labels, table.advice, others)


def since_first(seconds: Numbers, codes: Ints) -> Numbers:
    """Return each time as the seconds since the earliest time with the same code."""
    first = np.full(codes.max(initial=0) + 1, np.inf)
    np.minimum.at(first, codes, seconds)
    return np.asarray(seconds - first[codes])


def distinct_names(cells: Cells, *, may_be_empty: bool = False) -> tuple[Ints, list[str]]:
    """Return the code of each row and the distinct names. An empty cell is "", or else raises InputError."""
    codes, values = cells.distinct
    cells.reject((codes < 0) & (not may_be_empty), "a name")
    # Cells that differ only in surrounding spaces get the same code. The code -1 selects the appended "".
    texts = [(cell_text(value) or "").strip() for value in values] + ([""] if (codes < 0).any() else [])
    merged, names = pd.factorize(np.array(texts, dtype=object))
    return merged[codes], names.tolist()


def _names(table: Table, key: str) -> tuple[Ints, list[str]]:
    """Return the code of each row and the distinct names, as "NAMESPACE/NAME" if the row has a namespace."""
    codes, names = distinct_names(table.cells(key))
    if "namespace" not in table.headings or names == [UNNAMED]:
        return codes, names
    namespace_codes, namespaces = distinct_names(table.cells("namespace"), may_be_empty=True)
    # Encode each pair of namespace and name as one integer, to find the distinct pairs.
    pair_of_row, pairs = pd.factorize(namespace_codes * len(names) + codes)
    parts = ((namespaces[pair // len(names)], names[pair % len(names)]) for pair in pairs.tolist())
    full_names = [f"{namespace}/{name}" if namespace and "/" not in name else name for namespace, name in parts]
    # Different pairs can give the same full name, if a name already has its namespace. Their codes are merged.
    code_of_pair, distinct = pd.factorize(np.array(full_names, dtype=object))
    return code_of_pair[pair_of_row], distinct.tolist()
