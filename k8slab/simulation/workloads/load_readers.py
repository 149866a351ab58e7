"""Read the samples of a `RecordedLoad` from a pandas Series, a table or a Prometheus range query."""

from collections.abc import Mapping
from dataclasses import replace
from datetime import datetime
from os import PathLike
from typing import Any, Final, Literal, get_args

import numpy as np
lazy import pandas as pd

from k8slab.datasets.tables.column import Cells, without_placeholders
from k8slab.datasets.tables.column_mapping import ColumnMapping, selected_rows
from k8slab.datasets.tables.column_units import heading_unit, time_word
from k8slab.datasets.tables.load_headings import may_name_workload
from k8slab.datasets.tables.request_log import SUMMED_S, may_be_log
from k8slab.datasets.tables.series_file import is_time_heading, with_time_column
from k8slab.datasets.tables.times import MIN_UNIX_SECONDS, TIME_UNITS, Times, check_span
from k8slab.datasets.time_series import MEASURES, NAMES_WORKLOAD, STATES_UNIT, SeriesTable, read_each_series
from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.dates import EARLIEST_DATE_S
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.notices import Notice, emit_warnings
from k8slab.errors import InputError, UnknownName
from k8slab.files.data_frames import as_printed
from k8slab.files.documents import parse_documents
from k8slab.files.json_records import holds_records
from k8slab.files.text import TextSource, decode, read_bytes, source_name, starts_as_json
from k8slab.simulation.workloads.load_times import refuse_late_start, with_gaps_of_table
from k8slab.simulation.workloads.usage_tracks import Samples
from k8slab.units import Quantity
from k8slab.validation import error_context
lazy from k8slab.infrastructure.prometheus.responses import samples_table, workload_name, workloads_of

Gaps = Literal["hold", "interpolate", "zero", "error"]
Repeats = Literal["merge", "sum"]
# The key in `Series.attrs` that marks the rows of a table, whose reader has checked their times.
HAS_RULE: Final = "k8slab.repeats"
# The key in `Series.attrs` for the Unix time from which the times of a table count.
TABLE_START: Final = "k8slab.start_s"
# As seconds, larger numbers are beyond int64 nanoseconds. They are probably milliseconds.
_MAX_INDEX_S: Final = 9e9


def is_range_query(content: bytes, name: str) -> bool:
    """Return whether a file holds the answer of Prometheus, and not a table."""
    if holds_records(content):
        return False
    return starts_as_json(content) or name.lower().endswith((".json", ".yaml", ".yml"))


def table_options(
    mapping: ColumnMapping,
    step: object,
    repeats: Repeats | None,
    cpu_per_unit: Quantity | None,
    gaps: Gaps | None,
) -> dict[str, Any]:
    """Return the given arguments for `SeriesTable`."""
    has_cpu_per_unit = cpu_per_unit not in (None, 1)
    if "value" in mapping.units and has_cpu_per_unit:
        raise InputError("load: units['value'] and cpu_per_unit both give the unit; expected one of them")
    if repeats is not None and repeats not in get_args(Repeats):
        raise UnknownName("rule for repeats", repeats, get_args(Repeats))
    if mapping.columns.get("value") == "":
        if repeats == "merge":
            raise InputError("load: columns={'value': ''} counts the rows; expected repeats='sum', or a column")
        repeats = "sum"
        if cpu_per_unit is None and "value" not in mapping.units:
            message = "load: each row was counted as one core. Pass the CPU of a request, as in cpu_per_unit='5m'."
            emit_warnings([Notice("doubtful-unit", message)])
    options = {"mapping": mapping, "step": step, "repeats": repeats, "has_cpu_per_unit": has_cpu_per_unit}
    if repeats == "sum" and gaps in ("hold", "interpolate"):
        options["empty"] = np.nan
    return options


def has_table_options(options: Mapping[str, Any]) -> bool:
    return bool(options["mapping"]) or options["step"] is not None or options["repeats"] is not None


def check_samples(series: pd.Series, times_ns: Ints, *, has_start: bool) -> None:
    """Raise InputError if the rows of a Series are no samples of one period. `times_ns` are its distinct times."""
    index_ns = _index_ns(series.index)
    if series.index.dtype.kind not in "iufm" and not has_start:
        dates = Cells(
            pd.Series(series.index), "the index", lambda row: f"load, row {row}", unit_call=lambda _: "start="
        )
        check_span([dates], Times([index_ns / SECOND_NS], True, []), "")
    values = pd.to_numeric(series, errors="coerce").to_numpy(dtype=np.float64, na_value=np.nan)
    if may_be_log(pd.Series(values, (index_ns - index_ns.min()) / SECOND_NS)):
        raise InputError(
            "load: the rows repeat times or are unevenly spaced, as in a log of requests. With a time index, pass "
            "series.resample('1s').sum() to add them up, or series.resample('1s').mean().dropna() if they are samples."
        )


def parse_responses(content: bytes, name: str) -> list[Any]:
    return parse_documents(decode(content, name), name)


def query_table(
    responses: list[Any], name: str, time_unit: str | None, options: Mapping[str, Any], *, each: bool
) -> tuple[pd.DataFrame, dict[str, Any], str | None]:
    """Return the selected samples of a range query, the arguments for reading them, and their metric as NAME{}.

    With `each`, the series are named after their workloads, unless the caller has chosen a label.
    """
    mapping = options["mapping"]
    table, _ = selected_rows(samples_table(responses, name), name, mapping.where or {})
    if time_unit is not None or "time" in mapping.units:
        raise InputError(f"{name}: time_unit and units['time'] apply to tables, not to the result of a range query")
    columns = {"time": "time", "value": "value", **mapping.columns}
    metrics = table["__name__"].dropna().unique().tolist() if "__name__" in table else []
    counters = [metric for metric in metrics if metric.endswith("_total")]
    if counters and (each or len(metrics) > 1 or options.get("repeats") == "sum"):
        raise InputError(f"{name}: {counters[0]} is a counter. Query its rate(...).")
    if each and "series" not in columns:
        labels = table.drop(columns=["time", "value"]).assign(series="").fillna("")
        table = table.assign(series=[workload_name(row, name) for row in labels.to_dict("records")])
    options = {**options, "mapping": replace(mapping, columns=columns)}
    return table, options, f"{metrics[0]}{{}}" if len(metrics) == 1 else None


def series_by_name(
    source: pd.DataFrame | TextSource | Mapping[str, Any],
    time_unit: str | None,
    options: Mapping[str, Any],
    gaps: Gaps | None,
) -> dict[str, tuple[pd.Series, int]]:
    """Return each series of a source by name, with the nanoseconds by which it starts after the earliest one."""
    has_options = time_unit is not None or has_table_options(options)
    if isinstance(source, pd.DataFrame):
        # A frame of Polars or Arrow has no index, so its times are a column.
        has_column = source.index.equals(pd.RangeIndex(len(source))) and any(map(is_time_heading, map(str, source)))
        if has_column or has_options:
            return _on_one_clock(SeriesTable(with_time_column(source), "loads", time_unit, **options), gaps)
        return _series_of_frame(source)
    if isinstance(source, Mapping):
        name = "the response"
        responses = [source]
    else:
        name = source_name(source)
        content = read_bytes(source, "loads")
        if not is_range_query(content, name):
            return _on_one_clock(SeriesTable(content, name, time_unit, **options), gaps)
        responses = parse_responses(content, name)
    if not has_options:
        return _series_of_frame(workloads_of(responses, name))
    table, options, _ = query_table(responses, name, time_unit, options, each=True)
    return _on_one_clock(SeriesTable(table, name, None, **options), gaps)


def _series_of_frame(frame: pd.DataFrame) -> dict[str, tuple[pd.Series, int]]:
    if frame.columns.has_duplicates or not len(frame.columns):
        raise InputError(f"loads: the columns are {frame.columns.tolist()}; expected one per workload")
    found = {str(name): (series.copy(deep=False), 0) for name, series in frame.items()}
    for name, (series, _) in found.items():
        series.attrs[NAMES_WORKLOAD] = may_name_workload(name)
    return found


def as_load_of_workload(series: pd.Series) -> pd.Series:
    """Return a series whose name is that of a workload, and so says nothing about its unit."""
    marked = series.copy(deep=False)
    marked.attrs[NAMES_WORKLOAD] = True
    return marked


def check_common_start(found: Mapping[str, tuple[pd.Series, int]], start: str | datetime | None) -> None:
    """Refuse the result of `series_by_name` if all series begin late. One alone may be of a newer workload."""
    earliest = []
    for name, (series, start_ns) in found.items():
        with error_context(f"workload {name!r}"):
            times_ns, values = samples_of_series(series)
        first_s = series.attrs.get(TABLE_START) or first_date_s(series.index)
        earliest.append((times_ns + start_ns, values, first_s))
    times_ns, values, first_s = min(earliest, key=lambda item: item[0][np.isnan(item[1]).argmin()])
    refuse_late_start(times_ns, values, first_s, start)


def _on_one_clock(table: SeriesTable, gaps: Gaps | None) -> dict[str, tuple[pd.Series, int]]:
    """Return the result of `series_by_name` for a table."""
    series = read_each_series(table)
    start_s = min(each.index[0] for each in series.values())
    samples = {
        name: Samples(_whole_microseconds_ns(each.index.to_numpy() - start_s), each.to_numpy())
        for name, each in series.items()
    }
    has_unit = table.states_unit(table.values)
    measures = table.measures()
    found = {}
    for name, (times_ns, values) in with_gaps_of_table(samples, expects_gaps=gaps is not None).items():
        shifted = pd.Series(values, times_ns.astype("timedelta64[ns]"), name=name)
        shifted.attrs[STATES_UNIT] = has_unit
        shifted.attrs[MEASURES] = measures
        shifted.attrs[NAMES_WORKLOAD] = table.names_workloads(by_workload=True) and may_name_workload(name)
        shifted.attrs[HAS_RULE] = True
        shifted.attrs[SUMMED_S] = series[name].attrs.get(SUMMED_S)
        shifted.attrs[TABLE_START] = float(start_s) if start_s >= MIN_UNIX_SECONDS else None
        found[name] = shifted, int(times_ns[0])
    return found


def _whole_microseconds_ns(seconds: Floats) -> Ints:
    return np.asarray(np.rint(seconds * 1e6).astype(np.int64) * 1000)


def samples_of_series(series: pd.Series) -> tuple[Ints, Floats]:
    """Return the distinct times from 0, in order, and their values, with NaN for every invalid one."""
    if not isinstance(series, pd.Series):
        ending = ""
        if isinstance(series, str | PathLike | pd.DataFrame):
            ending = ". Pass one column, such as pd.read_csv('load.csv', index_col=0, parse_dates=True)['value']"
        raise InputError(
            f"load: got a {type(series).__name__}; expected a Load, a RecordedLoad or a pandas Series{ending}"
        )
    try:
        cells = without_placeholders(as_printed(series))
        numbers = pd.to_numeric(cells.astype(object)).to_numpy(dtype=np.float64, na_value=np.nan)
    except (TypeError, ValueError) as error:
        raise InputError(f"load: the series must hold numbers: {error}") from None
    values = np.where(np.isfinite(numbers), numbers, np.nan)
    if np.isnan(values).all():
        raise InputError(f"load: the series has {'only NaN or infinite values' if len(values) else 'no samples'}")
    if (negative := np.flatnonzero(values < 0)).size:
        raise InputError(
            f"load: the value at {series.index[negative[0]]} is {values[negative[0]]:g}; expected 0 or more"
        )
    times_ns = _index_ns(series.index)
    # Each sample must agree with the first sample that has the same time.
    distinct_ns, first_sample, time_of_sample = np.unique(times_ns, return_index=True, return_inverse=True)
    value_by_time = values[first_sample]
    conflicts = np.flatnonzero(~np.isclose(values, value_by_time[time_of_sample], equal_nan=True))
    if conflicts.size:
        raise InputError(f"load: the series has different values at {series.index[conflicts[0]]}. Sum or average them.")
    return distinct_ns - distinct_ns[0], value_by_time


def first_date_s(index: pd.Index) -> float | None:
    """Return the earliest time of a valid index as a Unix time, or None if it has no dates."""
    if index.dtype.kind in "iuf":
        return float(index.min()) if index.min() >= MIN_UNIX_SECONDS else None
    first_s = int(_index_ns(index).min()) / SECOND_NS
    return first_s if index.dtype.kind != "m" and first_s >= EARLIEST_DATE_S else None


def _index_ns(index: pd.Index) -> Ints:
    expected = "expected datetimes, timedeltas or seconds"
    if isinstance(index, pd.MultiIndex) or index.hasnans:
        raise InputError(f"load: the index of the series has several levels or missing times; {expected}")
    if isinstance(index, pd.RangeIndex) and (index.start, index.step) == (0, 1) and len(index) > 1:
        remedy = "Use set_index on the time column, after to_pandas() for Polars or Arrow."
        raise InputError(f"load: the series is indexed by row number; {expected}. {remedy}")
    if pd.api.types.is_numeric_dtype(index):
        name = str(index.name or "")
        if TIME_UNITS.get(heading_unit(name, TIME_UNITS)) != 1 and (word := time_word(name)):
            remedy = "Convert it with pd.to_timedelta(index, unit=...). If it holds seconds, use rename_axis('time')."
            raise InputError(f"load: the index {name!r} has the unit {word!r}; {expected}. {remedy}")
        seconds = index.to_numpy(dtype=np.float64)
        if np.abs(seconds).max() > _MAX_INDEX_S:
            raise InputError(f"load: the index reaches {seconds.max():g}; {expected}. Use pd.to_datetime with a unit.")
        return _whole_microseconds_ns(seconds - seconds.min())
    try:
        if isinstance(index, pd.PeriodIndex):
            index = index.to_timestamp()
        if not isinstance(index, pd.TimedeltaIndex):
            index = pd.to_datetime(index, utc=True, format="ISO8601")
        return np.asarray(index.as_unit("ns").asi8)
    except TypeError, ValueError:
        raise InputError(f"load: the index starts with {index[0]!r}; {expected}. Use pd.to_datetime.") from None
