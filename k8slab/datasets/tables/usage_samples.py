"""Read a long table of usage over time, by pod, job or workload."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from fractions import Fraction
from typing import TYPE_CHECKING, Any, Final, Literal, TypeAlias, cast

import numpy as np

from k8slab.datasets.tables.cells import cell_text
from k8slab.datasets.tables.column import Cells, Mask, Numbers, percentages
from k8slab.datasets.tables.column_mapping import UNMAPPED, ColumnMapping
from k8slab.datasets.tables.column_units import PERCENT, known_unit
from k8slab.datasets.tables.files import read_table
from k8slab.datasets.tables.headings import USAGE, Column, field_of, squash
from k8slab.datasets.tables.sample_times import read_sample_times
from k8slab.datasets.tables.series_labels import separates_series
from k8slab.datasets.tables.table import Table
from k8slab.datasets.tables.times import TIME_UNITS
from k8slab.datasets.tables.usage import (
    TIME_HEADINGS,
    WHAT,
    first_column,
    frame_table,
    read_amounts,
    settled_columns,
    states_unit,
)
from k8slab.datasets.tables.usage_logs import COUNTER, MACHINE, add_log_columns, name_fields
from k8slab.domain.arrays import Ints
from k8slab.domain.notices import Notice
from k8slab.domain.resources import CPU, GPU, MEMORY, column_of
from k8slab.errors import InputError
from k8slab.files.text import TextSource
from k8slab.units import counted

if TYPE_CHECKING:
    import pandas as pd

Subject: TypeAlias = Literal["pod", "job", "workload"]
CpuUnit: TypeAlias = Literal["stated", "missing", "implied"]
RESOURCES: Final = (CPU, MEMORY, GPU)
# The name of the only series of a table without names.
UNNAMED: Final = ""

_LAYOUT: Final = replace(
    USAGE,
    fields={
        **USAGE.fields,
        "job": "jobid|jobname",
        "time": TIME_HEADINGS,
        "age": "(?:age|elapsed)(?:s|seconds)?",
        **{f"{resource}_fraction": "" for resource in RESOURCES},
    },
    complete=add_log_columns,
)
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
    clock: Literal["run", "date", "age"]
    amounts: Mapping[str, Numbers]
    fractions: tuple[str, ...] = ()
    parts: Ints | None = None
    notices: list[Notice] = field(default_factory=list)
    containers: tuple[str, ...] = ("",)
    cells: Cells | None = None
    cpu_unit: CpuUnit = "implied"
    names_workloads: bool = False


def read_usage_table(source: TextSource | pd.DataFrame, mapping: ColumnMapping = UNMAPPED) -> UsageSamples:
    """Read a file or a frame. Raises InputError for a missing column or an invalid cell."""
    import pandas as pd

    # With a unit of time, the CPU is a counter. Its numbers are first read as they are.
    counter_unit = mapping.units[CPU] if mapping.units.get(CPU) in TIME_UNITS else ""
    if counter_unit:
        mapping = replace(mapping, units={**mapping.units, CPU: "cores"})
    is_frame = isinstance(source, pd.DataFrame)
    table = frame_table(source, _LAYOUT, mapping) if is_frame else read_table(source, _LAYOUT, WHAT, mapping)
    # Of several columns that can name the rows or give their times, a mapped one is preferred.
    key = first_column(table, *name_fields(mapping.columns))
    timed = "time" if mapping.columns.get("time", "") != "" else first_column(table, "age", "time")
    is_log = key not in table.stated and _LAYOUT.match(table.headings.get(key, "")) != Column(key)
    columns = {
        resource: column
        for resource in RESOURCES
        if (column := first_column(table, resource, column_of(resource), f"{resource}_fraction"))
    }
    if timed and CPU not in (*columns, *table.stated):
        _refuse_counter(table)
    if not ((key or timed == "time") and columns and len(table.frame)):
        missing = [name for name, found in (("pod", key), (CPU, columns), (MEMORY, columns)) if not found]
        advice = f". {table.advice.for_missing(missing)}" if missing else ""
        raise InputError(f"{table.origin} has {counted(len(table.frame), 'row')}; {_EXPECTED}{advice}")
    if not key:
        key = "pod"
        table.frame[key] = table.headings[key] = UNNAMED
    # docker stats lists containers under the heading NAME, with their CPU in percent.
    is_docker = key == "name" and CPU in columns.values() and CPU not in table.stated and _in_percent(table, CPU)
    columns = settled_columns(table, key, _with_percentages(table, key, columns))
    # `kubectl top pods --containers` has the headings POD and NAME.
    container = first_column(table, "container", "name") if key == "pod" else first_column(table, "container")
    codes, names = _names(table, key)
    parts, containers = _codes_and_texts(table, container) if container else (None, [""])
    series = codes if parts is None else pd.factorize(codes * len(containers) + parts)[0]
    is_usual = not timed or timed in (*table.stated, *table.stated_units) or _LAYOUT.knows(table.headings[timed])
    if not is_usual and series.max() + 1 == len(series):
        timed = ""  # Single samples need no time, and the cells under such a heading may be anything.
    seconds, clock = read_sample_times(table, timed, key, series)
    used = {key, "namespace", container, timed, *columns.values()}
    skipped = [heading for column, heading in table.headings.items() if column not in used]
    table.report_columns([*skipped, *table.unknown], "Usage is read from columns such as 'cpu usage (m)' or 'memory'.")
    fractions = tuple(resource for resource, column in columns.items() if column.endswith("_fraction"))
    amounts = {
        resource: _fractions(table, column) if resource in fractions else read_amounts(table, column, resource)
        for resource, column in columns.items()
    }
    if (key == "workload" or is_log) and timed and not container:
        _report_mixed(table, codes, seconds)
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
        table.origin, subject, names, codes, seconds, clock, amounts, fractions, notices=table.notices, cells=cells
    )
    if CPU in columns and CPU not in fractions:
        samples = replace(samples, cpu_unit="stated" if states_unit(table, columns[CPU]) else "missing")
    if is_log and samples.cpu_unit == "missing":  # Most logs of containers and machines are in percent.
        remedy = "Give its unit with units={'cpu': 'percent'} or units={'cpu': 'cores'}."
        if "util" in squash(table.headings[CPU]):
            raise InputError(f"{table.origin}: {table.headings[CPU]!r} can be a percentage or cores. {remedy}")
        message = f"{table.origin}: {table.headings[CPU]!r} was read as cores. {remedy}"
        table.notices.append(Notice("doubtful-unit", message))
    return replace(samples, parts=parts, containers=tuple(containers), names_workloads=is_log or is_docker)


def _refuse_counter(table: Table) -> None:
    """Raise InputError if a skipped column is a counter of CPU time."""
    for heading in table.unknown:
        if match := COUNTER.fullmatch(squash(heading)):
            unit = known_unit(match[1] or "s", TIME_UNITS)
            raise InputError(
                f"{table.origin}: {heading!r} is a counter of CPU time. To read its increase per second, pass "
                f"{table.unit_option(CPU).format(unit)} and {table.advice.call({CPU: heading})}. If it is a rate "
                "already, give the unit 'cores'. To skip it, map cpu to ''."
            )


def _rates(totals: Numbers, series: Ints, seconds: Numbers) -> Numbers:
    """Return the increase per second from each total to the next of its series. The last total repeats its rate."""
    import pandas as pd

    rows = pd.DataFrame({"series": series, "time": seconds, "total": totals}).dropna().sort_values(["time", "total"])
    rows = rows.drop_duplicates(["series", "time"])
    following = rows.groupby("series").shift(-1)
    # A counter that falls has restarted from 0.
    increase = following["total"] - rows["total"].where(rows["total"] <= following["total"], 0)
    rates = (increase / (following["time"] - rows["time"])).groupby(rows["series"]).ffill()
    return np.asarray(rates.reindex(range(len(totals))).to_numpy())


def _in_percent(table: Table, column: str) -> bool:
    """Return whether the user, the heading of a log or a cell says that a column of amounts is in percent."""
    if unit := table.stated_units.get(field_of(column)):
        return unit.lower() == PERCENT
    return table.suffixes.get(column) == PERCENT or bool(_have_percent_sign(table.frame[column]).any())


def _with_percentages(table: Table, key: str, columns: dict[str, str]) -> dict[str, str]:
    """Return the columns after giving percentages their meaning: shares of a machine's size, or else of one core."""
    for resource, column in columns.items():
        fraction = f"{resource}_fraction"
        if column == fraction or not _in_percent(table, column):
            continue
        heading = table.headings[column]
        is_stated = resource in (*table.stated, *table.stated_units)
        # A user who maps the names and the field cpu has chosen shares of one core.
        if MACHINE.fullmatch(squash(table.headings[key])) and not (is_stated and key in table.stated):
            columns = columns | {resource: fraction}
            table.frame[fraction] = table.frame[column]
            table.headings[fraction] = table.headings.pop(column)
            table.scales[fraction] = Fraction(1, 100)
            meaning = "the request, which must be the size of the machine"
        else:
            if table.suffixes.get(column) == PERCENT:
                table.suffixes[column] = ""
                table.scales[column] = Fraction(1, 100)
            meaning = f"one core or GPU. If it is the request, pass {table.advice.call({fraction: heading})}"
        if not is_stated:
            table.notices.append(Notice("assumed-unit", f"{table.origin}: 100 % in {heading!r} was read as {meaning}."))
    return columns


def _report_mixed(table: Table, codes: Ints, seconds: Numbers) -> None:
    """Add a notice for each skipped column that separates several series of the workload with the most samples."""
    rows = codes == np.bincount(codes).argmax()
    for heading, labels in table.unknown_cells.loc[table.frame.index[rows]].items():
        if separates_series(labels, seconds[rows], has_step=False):
            cause = f"the column {heading!r} separates several series of a workload, which were read as one"
            remedy = f"If they are pods, pass columns={{'pod': {heading!r}}}. Otherwise, keep one or average them."
            table.notices.append(Notice("skipped-columns", f"{table.origin}: {cause}. {remedy}"))


def _codes_and_texts(table: Table, column: str) -> tuple[Ints, list[str]]:
    """Return the code of each row and the distinct texts of a column, with "" for empty cells."""
    import pandas as pd

    codes, cells = table.frame[column].factorize(use_na_sentinel=False)
    texts = ["" if pd.isna(cell) else str(cell).strip() for cell in cells]
    # Cells that differ only in surrounding spaces get the same code.
    merged, distinct = pd.factorize(np.array(texts, dtype=object))
    return merged[codes], distinct.tolist()


def since_first(seconds: Numbers, codes: Ints) -> Numbers:
    """Return each time as the seconds since the earliest time with the same code."""
    first = np.full(codes.max(initial=0) + 1, np.inf)
    np.minimum.at(first, codes, seconds)
    return np.asarray(seconds - first[codes])


def distinct_names(cells: Cells) -> tuple[Ints, list[str]]:
    """Return the code of each row and the distinct names. Raises InputError for an empty cell."""
    import pandas as pd

    codes, values = cells.distinct()
    cells.reject(codes < 0, "a name")
    merged, names = pd.factorize(np.array([(cell_text(value) or "").strip() for value in values], dtype=object))
    return merged[codes], names.tolist()


def _names(table: Table, key: str) -> tuple[Ints, list[str]]:
    """Return the code of each row and the distinct names, as "NAMESPACE/NAME" if the row has a namespace."""
    import pandas as pd

    codes, names = distinct_names(table.cells(key))
    if "namespace" not in table.headings or names == [UNNAMED]:
        return codes, names
    namespace_codes, namespaces = _codes_and_texts(table, "namespace")
    # Encode each pair of namespace and name as one integer, to find the distinct pairs.
    pair_of_row, pairs = pd.factorize(namespace_codes * len(names) + codes)
    full_names = []
    for pair in pairs.tolist():
        namespace_code, name_code = divmod(pair, len(names))
        namespace = namespaces[namespace_code]
        name = names[name_code]
        full_names.append(f"{namespace}/{name}" if namespace and "/" not in name else name)
    # Different pairs can give the same full name, if a name already has its namespace. Their codes are merged.
    code_of_pair, distinct = pd.factorize(np.array(full_names, dtype=object))
    return code_of_pair[pair_of_row], distinct.tolist()


def _fractions(table: Table, column: str) -> Numbers:
    cells = table.cells(column)
    values = percentages(cells)
    cells.reject(values < 0, "0 or more")
    return np.where(column in table.scales or _have_percent_sign(cells.values), values / 100, values)


def _have_percent_sign(cells: pd.Series[Any]) -> Mask:
    if cells.dtype.kind != "O":
        return np.zeros(len(cells), dtype=np.bool_)
    return np.asarray(cells.astype(str).str.endswith("%", na=False), dtype=np.bool_)
