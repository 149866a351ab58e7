"""Read time series from a table, such as the CSV export of a Grafana panel.

A *wide* table has a time column and one column for each series. A *long* table has the columns Time, Series and Value,
with one row for each sample of each series.
"""

import re
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any, Final

import numpy as np
lazy import pandas as pd

from k8slab.datasets.tables.advice import TableAdvice
from k8slab.datasets.tables.cells import NumberFormat
from k8slab.datasets.tables.column import Cells, Numbers, has_percent_sign, is_above_zero, skipped_rows, unused_columns
from k8slab.datasets.tables.column_mapping import UNMAPPED, ColumnMapping, find_column, holds_data, selected_rows
from k8slab.datasets.tables.column_units import (
    PERCENT,
    heading_unit,
    heading_words,
    resource_units,
    split_legend,
    stated_time_unit,
    stated_unit,
    states_rate,
    unit_size,
)
from k8slab.datasets.tables.day_columns import neighbors, refuse_unread_days, require_joined_days
from k8slab.datasets.tables.headings import squash
from k8slab.datasets.tables.load_headings import may_name_workload
from k8slab.datasets.tables.request_log import looks_like_log, may_be_log, sums_by_step
from k8slab.datasets.tables.series_file import as_one_column, is_time_heading, read_series_frame
from k8slab.datasets.tables.series_labels import (
    describes_values,
    is_identifier,
    refuse_several_series,
    separating,
    separating_within,
)
from k8slab.datasets.tables.times import INSTANT_UNITS, TIME_UNITS, day_heading, read_sample_times, same_time_unit
from k8slab.datasets.tables.usage_logs import measure_of
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.resources import CPU
from k8slab.domain.notices import READ_AS, Notice, emit_warnings
from k8slab.errors import InputError, UnknownName
from k8slab.units import counted, duration_ns, shortened

type Parser = Callable[[str, NumberFormat], float]

# The key in `Series.attrs` that says whether the caller or the cells have stated the unit of a rate.
STATES_UNIT: Final = "k8slab.unit"
# The key for the texts, other than its name, that say what a series measures, most telling first.
MEASURES: Final = "k8slab.measures"
# The measure of rows that the caller has asked to count as 1 each.
COUNTED: Final = "k8slab.counted"
# The key that says whether the name of a series is taken as that of a workload, and so states no unit.
NAMES_WORKLOAD: Final = "k8slab.workload"
_NAME_HEADINGS: Final = ("series", "metric")
_LABEL_HEADINGS: Final = (*_NAME_HEADINGS, "pod", "workload", "namespace", "container")
# The name of the series that counts the rows of a log.
_ROWS: Final = "rows"
_NO_SAMPLE: Final = r"(?i)undefined|no data|[+-]?inf(?:inity)?"
# A value as Grafana formats it: a number, a scale and a unit, such as "1.25K req/s".
_FORMATTED: Final = re.compile(
    r"([-+]?[0-9][0-9.,]*(?:[eE][-+]?[0-9]+)?) ?(Mil|[nµumkKM]?) ?(%|v?cpus?|cores?|ops|rps|qps|(?:req|ops|c)/s)?"
)
_SCALES: Final = {"": 1.0, "n": 1e-9, "µ": 1e-6, "u": 1e-6, "m": 1e-3, "k": 1e3, "K": 1e3, "M": 1e6, "Mil": 1e6}
_SCALE_WORDS: Final = {"milli": 1e-3, "micro": 1e-6, "nano": 1e-9}
_SMALL_CORES: Final = re.compile(r"(milli|micro|nano)(?:cores?|cpus?)$|cpu(milli|micro|nano)s?$")
_EXPECTED: Final = "a number, such as 1.5, 250m or 1.2K req/s. In Grafana, turn off 'Formatted data'"


def cores_per_unit(heading: str) -> float:
    """Return the cores that 1 stands for under a heading. This is 1 unless the heading names a smaller unit.

    >>> [cores_per_unit(heading) for heading in ("cpu_milli", "CPU usage (m)", "web (millicores)", "cpu")]
    [0.001, 0.001, 0.001, 1.0]
    """
    if match := _SMALL_CORES.search(squash(heading)):
        return _SCALE_WORDS[match[1] or match[2]]
    measure = measure_of(heading)
    if measure and measure.resource == CPU and measure.unit and measure.is_absolute:
        return float(unit_size(CPU, measure.unit))
    return 1e-3 if heading.endswith(("(m)", "[m]")) else 1.0


def read_series(
    content: bytes | pd.DataFrame, name: str, column: str | None = None, time_unit: str | None = None, **options: Any
) -> pd.Series:
    """Return the values of a table's series in the unit of its name, indexed by seconds. Missing samples are NaN.

    The table has a time column, and either one column per series or the columns Series and Value. `column` names one
    of several series. Raises InputError with the line of an invalid cell, or if the choice is unclear.
    `options` are for `SeriesTable`.
    """
    table = SeriesTable(content, name, time_unit, **options)
    cells = table.select(column)
    columns = {str(cells.name): cells}
    (series,) = table.combined(table.series(columns), columns).values()
    series.attrs[STATES_UNIT] = table.states_unit(cells)
    series.attrs[MEASURES] = table.measures(cells.index)
    series.attrs[NAMES_WORKLOAD] = table.names_workloads(by_workload=False) and may_name_workload(str(series.name))
    emit_warnings(table.notices)
    return series


def read_each_series(
    table: SeriesTable, parse: Parser | None = None, expected: str = _EXPECTED
) -> dict[str, pd.Series]:
    """Like `read_series`, but return every series by name, each with its distinct times in order.

    parse    : converts a cell with a unit, or raises ValueError. The default reads the units of a load
    expected : the description of a valid cell, for the error message
    """
    columns = table.columns()
    try:
        found = table.series(columns, parse, expected)
    except InputError as error:
        if all(holds_data(cells.dropna().astype(str).tolist() or ["0"]) for cells in columns.values()):
            raise
        advice = table.advice.for_missing(["series" if table.is_load else "pod", "value"])
        problem = str(error).partition(f". {table.advice.found}")[0]  # This advice replaces that for one cell.
        raise InputError(f"{problem}. A column of text may name the series. {advice}{table.log_advice}") from None
    # In a wide table, the other series are no labels.
    is_label = [heading not in columns or is_identifier(cells) for heading, cells in table.labels.items()]
    table.labels = table.labels.loc[:, is_label]
    found = table.combined(found, columns)
    emit_warnings(table.notices)
    return found


def read_labeled_samples(
    table: SeriesTable, labels: Collection[str], parse: Parser, expected: str
) -> pd.DataFrame | None:
    """Return a table with a row for each sample, if it has the column Value and any of `labels`, or else None.

    The result is indexed by seconds. Its column "value" holds numbers, and the others hold text.
    """
    headings = {squash(heading): heading for heading in table.values.columns}
    if "value" not in headings or headings.keys().isdisjoint(labels):
        return None
    cells = table.select(headings["value"])
    (series,) = table.series({headings["value"]: cells}, parse, expected).values()
    names = [headings[label] for label in labels if label in headings]
    groups = table.values.groupby(names, sort=False, dropna=False, observed=True).ngroup().to_numpy()
    seconds = series.index.to_numpy()
    others = table.labels.drop(columns=[*names, headings["value"]], errors="ignore")
    # Series with common times are told apart later, from copies of one series.
    if pd.MultiIndex.from_arrays([groups, seconds]).has_duplicates:
        others = others.filter(regex="(?i)^metric")
    refuse_several_series(table.name, separating_within(others, groups, seconds, series.to_numpy()), table.advice, {})
    emit_warnings(table.notices)
    texts = table.values.drop(columns=headings["value"]).fillna("").astype(str)
    texts = texts.rename(columns={headings[label]: label for label in labels if label in headings})
    return texts.set_axis(series.index).assign(value=series.to_numpy())


class SeriesTable:
    """The cells of a table, indexed by line.

    name      : the name of the input, for messages
    times     : the time column
    days      : the column of dates beside times of day, if any
    values    : the other columns
    separator : the separator of a text file, or else ""
    time_unit : the unit of the times, if the caller gave one
    notices   : what was skipped or is doubtful so far
    labels    : the columns that might tell several series apart
    scale     : the cores, bytes or GPUs of a bare 1, if the caller gave the unit of the values
    advice    : what errors say about the headings
    mapping   : the caller's arguments
    repeats   : "merge" or "sum" for the rows of one time, or None to merge them with a notice
    is_load   : whether the table is read as loads, and not as usage
    step_ns   : the step in which the rows of a log are added up, if the caller gave one
    empty     : the value of such a step without a row
    resource  : what the values measure

    `has_cpu_per_unit` says that the caller has given the CPU that 1, or 100 %, stands for.
    """

    def __init__(
        self,
        content: bytes | pd.DataFrame,
        name: str,
        time_unit: str | None,
        mapping: ColumnMapping = UNMAPPED,
        *,
        step: str | float | None = None,
        repeats: str | None = None,
        empty: float = 0.0,
        has_cpu_per_unit: bool = False,
        resource: str = CPU,
        label_fields: Collection[str] = ("series",),
    ) -> None:
        """Read a table with the fields time, value and `label_fields`. See `RecordedLoad.from_file`."""
        column_fields = ("time", "date", "value", *label_fields)
        for given, known in ((mapping.columns, column_fields), (mapping.units, ("time", "value"))):
            if unknown := [field for field in given if field not in known]:
                raise UnknownName("field", unknown[0], known, likely="value" if unknown[0] == resource else None)
        if sum((time_unit is not None, "time" in mapping.units, step is not None and repeats != "sum")) > 1:
            raise InputError(f"{name}: expected only one of time_unit, units['time'] and step")
        time_unit = mapping.units.get("time", time_unit)
        if time_unit and time_unit not in INSTANT_UNITS:
            raise UnknownName("time unit", time_unit, INSTANT_UNITS, likely=same_time_unit(time_unit, INSTANT_UNITS))
        frame, header, notices, name = read_series_frame(content, name, mapping)
        if mapping.width == 1 and "value" in mapping.columns and header and not header.line:
            frame = as_one_column(frame)
        self.name = name
        self.notices = notices
        self.separator = header.separator if header else ""
        self.time_unit = time_unit
        self.mapping = mapping
        self.repeats = repeats
        self.empty = empty
        self.has_cpu_per_unit = has_cpu_per_unit
        self.resource = resource
        self.is_load = "series" in label_fields
        flag = "" if self.is_load else "--usage-column"
        self.advice = TableAdvice(list(frame.columns), header.line if header else 0, flag, mapping)
        mapped = mapping.positions(list(frame.columns), name)
        timed = _time_columns(frame, name, mapping, self.advice, has_step=step is not None)
        self.step_ns = None
        if step is not None and repeats == "sum" and (timed or time_unit):  # The step groups the times.
            timed = _time_columns(frame, name, mapping, self.advice, has_step=False)
            self.step_ns = duration_ns(step, "step", least_ns=1000)
            step = None
        if step is not None and len(np.unique(np.diff(frame.index))) > 1:
            message = f"{name}: empty and skipped lines take no step. Write NaN for a missing sample."
            self.notices.append(Notice("skipped-rows", message))
        frame, selecting = selected_rows(frame, name, mapping.where or {})
        self.times = frame.iloc[:, timed[0]] if timed else frame.iloc[:0, 0]
        self.days = frame.iloc[:, timed[1]] if timed[1:] else None
        taken = {*timed, *mapped.values(), *selecting}
        others = frame.iloc[:, [position for position in range(frame.shape[1]) if position not in taken]]
        free = frame.iloc[:, [at for at in range(frame.shape[1]) if at not in taken and not mapping.skips(at)]]
        fields = {field: frame.iloc[:, at] for field, at in mapped.items() if field not in ("time", "date")}
        if "value" in fields:
            samples = len(frame) // max(fields["series"].nunique(), 1) if "series" in fields else len(frame)
            _refuse_unlisted_samples(free, samples, name, mapping, is_headerless=bool(header and not header.line))
        self._neighbors = [frame.iloc[:, at] for at in neighbors(timed[:1], frame.shape[1]) if at not in taken]
        self._cell_units: set[str] = set()
        self._descriptions = frame.iloc[:, [describes_values(str(heading)) for heading in frame.columns]]
        if repeats == "sum" and _counts_rows(free, mapping):
            unused = [] if "value" in mapping.columns else [str(one) for one in free if one not in label_fields]
            self.notices += unused_columns(f"{name}:", unused, "They hold no numbers, so the rows were counted.")
            fields["value"] = pd.Series(1, frame.index, name=_ROWS)
        self.values = self._value_columns(free, fields, label_fields) if fields else free
        self._value_heading = str(fields["value"].name) if "value" in fields else ""
        self._series_heading = str(fields.get("series", self.values.iloc[:, 0]).name) if _is_long(self.values) else ""
        if not len(self.values.columns):
            raise InputError(f"{name}: it has no series. Add a column of values. {self.advice.found}{self.log_advice}")
        self.labels = others.drop(columns=self.values.columns, errors="ignore") if _is_long(self.values) else others
        if mapping.columns.get("series") == "":
            self.labels = self.labels.iloc[:, :0]
        unit = mapping.units.get("value", "")
        # The series of a long table are not named after the heading of the values, so its unit is applied here.
        if not (unit or has_cpu_per_unit) and "value" in fields:
            heading = str(fields["value"].name)
            if self.values.shape[1] > 1 or heading_unit(heading, resource_units(resource)) == PERCENT:
                unit = self._unit_in(heading)
        self.scale = float(unit_size(resource, unit)) if unit else None
        if step is not None:
            self._time_by(step)

    def _unit_in(self, heading: str) -> str:
        """Return the unit in the heading of the values, or "". A load in another unit needs cpu_per_unit instead."""
        known = resource_units(self.resource)
        if self.is_load and not heading_unit(heading, known):
            return "m" if cores_per_unit(heading) == 1e-3 else ""
        return stated_unit(self.name, heading, known, self.advice.unit_call("value"))

    def measures(self, lines: pd.Index | None = None) -> tuple[str, ...]:
        """Return the texts that say what the values in some lines measure, apart from the names of their series.

        The units in the cells come first, and are known once `series` has read them.
        """
        found = sorted(self._cell_units, key=lambda unit: (unit == "cores", unit))
        if self.scale is not None and "per" not in heading_words(self._value_heading):
            found.append("cores")
        if self.mapping.columns.get("value") == "":
            return (COUNTED,)
        found.append(self._value_heading)
        rows = self._descriptions if lines is None else self._descriptions.loc[lines]
        for heading, cells in rows.items():
            texts = cells.dropna().astype(str).unique()
            if heading not in (self._series_heading, self._value_heading) and len(texts) == 1:
                found.append(texts[0])
        return tuple(found)

    def names_workloads(self, *, by_workload: bool) -> bool:
        """Return whether the names of the series may be those of workloads, and not of what was measured."""
        return not describes_values(self._series_heading) if self._series_heading else by_workload

    def _value_columns(
        self, others: pd.DataFrame, fields: Mapping[str, pd.Series], label_fields: Collection[str]
    ) -> pd.DataFrame:
        """Return the values with their labels. `fields` are the mapped columns, and `others` have no role yet."""
        columns = {squash(str(heading)): cells for heading, cells in others.items()} | dict(fields)
        if "value" not in columns:
            raise InputError(f"{self.name}: the table has no column of values. {self.advice.for_missing(['value'])}")
        labels = {field: columns[field] for field in label_fields if field in columns}
        return pd.DataFrame(labels | {"value": columns["value"]}) if labels else columns["value"].to_frame()

    def _time_by(self, step: str | float) -> None:
        """Put the rows of each series one step apart. Add a notice if the table's own times disagree."""
        step_s = duration_ns(step, "step", least_ns=1000) / 1e9
        series = self.values.iloc[:, 0] if _is_long(self.values) else np.zeros(len(self.values))
        times = self.values.groupby(series, observed=True).cumcount() * step_s
        stated = self.times.dropna()
        if len(stated):
            with suppress(InputError):  # A step also serves to replace unreadable times.
                numbers = NumberFormat.infer(stated.head(100).astype(str), self.separator or ",")
                shift_s = self.seconds(stated.index.to_numpy(), numbers).reindex(times.index) - times
                drift_s = shift_s - shift_s.groupby(series, observed=True).transform("first")
                if (drift_s.abs() > step_s / 2).any():
                    message = (
                        f"{self.name}: step={step!r} replaced the times in {stated.name!r}, which are not one step "
                        "apart. To add up a log of requests in each step, pass repeats='sum'. To keep the times, omit "
                        "step. If they are wrong, remove their column."
                    )
                    self.notices.append(Notice("doubtful-time", message))
        self.times = times
        self.days = None
        self.time_unit = "s"

    def states_unit(self, cells: pd.Series | pd.DataFrame) -> bool:
        """Return whether the caller or the first of some cells state the unit of a rate."""
        return self.scale is not None or any(map(states_rate, cells.head(20).to_numpy().ravel()))

    def scale_of(self, series: str) -> float | None:
        """Return what a bare 1 stands for, if the caller or the name of a series of usage states it."""
        return self.scale or (None if self.is_load else split_legend(series, self.resource)[1])

    def _series_names(self) -> pd.Series:
        """Return the series of each row of a long table. Raises InputError for an empty cell."""
        names = self.values.iloc[:, 0]
        cells = self._cells(names, NumberFormat(), "series" if self.is_load else "pod")
        cells.reject(names.isna().to_numpy(), "the name of a series")
        return names

    def columns(self) -> dict[str, pd.Series]:
        """Return the cells of each series, by name."""
        if _is_long(self.values):
            names = self._series_names()
            return {str(name): cells for name, cells in self.values.iloc[:, 1].groupby(names, sort=False)}
        if self.values.columns.has_duplicates:
            column = self.values.columns[self.values.columns.duplicated()][0]
            raise InputError(f"{self.name}: column {column!r} appears twice. Remove or rename one of them.")
        return {str(name): cells for name, cells in self.values.items()}

    def series(
        self, columns: Mapping[str, pd.Series], parse: Parser | None = None, expected: str = _EXPECTED
    ) -> dict[str, pd.Series]:
        """Convert the cells of each series to numbers, indexed by seconds. See `read_each_series` for the arguments."""
        texts = {name: {cell for cell in cells.tolist() if isinstance(cell, str)} for name, cells in columns.items()}
        common = NumberFormat.infer(set().union(*texts.values()), self.separator or ",")
        # An export can have thousands of short series, so all that are written alike are converted together.
        alike: dict[tuple[NumberFormat, float, float | None], list[str]] = {}
        for name in columns:
            own = NumberFormat.infer(texts[name], common.separator)
            form = own if own.decimal_mark else common, cores_per_unit(name), self.scale_of(name)
            alike.setdefault(form, []).append(name)
        seconds = self.seconds(np.concatenate([cells.index for cells in columns.values()]), common)
        found = {}
        for (numbers, *_), names in alike.items():
            cells = pd.concat([columns[name] for name in names])
            try:
                values = self._values(cells.rename(names[0]), numbers, parse, expected)
            except InputError:
                for name in names:  # The error must name the series that has the invalid cell.
                    self._values(columns[name].rename(name), numbers, parse, expected)
                raise
            ends = np.cumsum([len(columns[name]) for name in names])[:-1]
            times = np.split(seconds.loc[cells.index].to_numpy(), ends)
            for name, own_values, own_times in zip(names, np.split(values, ends), times, strict=True):
                found[name] = pd.Series(own_values, index=own_times, name=name)
        if parse is None and self.scale is None and not self.has_cpu_per_unit:
            for column in columns.values():
                _refuse_percentages(self._cells(column, common))
        return {name: found[name] for name in columns}

    def combined(self, found: Mapping[str, pd.Series], columns: Mapping[str, pd.Series]) -> dict[str, pd.Series]:
        """Return the series of these cells with one value for each time, or for each step of a log."""
        longest = max(found, key=lambda name: len(found[name]))
        if self.repeats is None and self._is_request_log(found[longest], columns[longest]):
            self.notices.append(Notice(READ_AS, f"{self.name}: each row was counted as one request"))
            self.repeats = "sum"
        if self.repeats == "sum":
            lines = [line for name, rows in found.items() for line in columns[name][rows.isna().to_numpy()].items()]
            self.notices.extend(skipped_rows(self.name, "valueless", [(line, str(cell)) for line, cell in lines]))
        if self.repeats == "sum" and (sums := sums_by_step(found, self.name, self.step_ns, self.empty)):
            return sums
        result = dict(found)
        retimed = []
        # A column of identifiers is read last, so that the error of another column can name it as the cause.
        for name in sorted(found, key=lambda name: name in self.labels):
            series = result[name] = self._one_value_per_time(found[name], columns[name])
            if self.step_ns and not np.isclose(np.diff(series.index), self.step_ns / 1e9, rtol=0.05).any():
                result[name] = series.set_axis(np.arange(len(series)) * (self.step_ns / 1e9))
                retimed.append(repr(name))
        if retimed:
            message = f"step replaced the times of {shortened(retimed, 3)}, whose rows are evenly spaced samples."
            self.notices.append(Notice("doubtful-time", f"{self.name}: {message}"))
        return result

    def _is_request_log(self, series: pd.Series, cells: pd.Series) -> bool:
        """Return whether all values are 1 and no amounts of CPU, and come at uneven times or in uneven numbers."""
        if not (series == 1).all() or measure_of(str(series.name)) or states_rate(series.name):
            return False
        is_even = not series.index.is_unique and np.ptp(series.index.value_counts()) == 0
        return looks_like_log(series) and not is_even and self._separating_labels(series, cells).empty

    def _one_value_per_time(self, rows: pd.Series, cells: pd.Series) -> pd.Series:
        """Return the series of these cells with its distinct times in order, by the rule `repeats`.

        Raises InputError if the rows belong to several series, or need a rule that the caller has not given.
        """
        series = rows
        differs = np.zeros(len(rows), dtype=np.bool_)
        if not (np.diff(rows.index.to_numpy()) > 0).all():
            by_time = rows.groupby(level=0)
            series = by_time.sum(min_count=1) if self.repeats == "sum" else by_time.first()
            differs = rows.notna().to_numpy() & ~np.isclose(rows, by_time.transform("first")) & (self.repeats != "sum")
        repeated = int(rows.count() - series.count())
        is_log = self.repeats is None and may_be_log(rows)
        adding = "repeats='sum' to add them up"
        # The caller has said what to do with several series, if most of their samples have common times.
        are_together = repeated >= len(series) / 2
        if self.repeats is None or not are_together or differs.any():
            self._refuse_labels(rows, cells, can_sum=are_together, has_conflict=bool(differs.any()))
        if differs.any():
            remedy = f"Pass {adding}, or step= to replace a faulty clock" if self.is_load else "Sum or average them"
            times = replace(self._cells(self.times.loc[cells.index], NumberFormat()), advice=self.advice.found)
            times.reject(differs, f"a new time, because {rows.name!r} has different values at the same time. {remedy}")
        if is_log:
            problem = f"the rows of {rows.name!r} repeat times or are unevenly spaced, as in a log of requests"
            shown = int(np.argmax(series > 0))
            total = rows[rows.index // 1 == series.index[shown] // 1].sum()
            merging = f"repeats='merge' if they are samples, for {series.iloc[shown]:g}"
            raise InputError(f"{self.name}: {problem}. Pass {adding}, for {total:g} at first, or {merging}.")
        if repeated and self.repeats is None:
            merged = f"merged {counted(repeated, 'row')} of {rows.name!r} with an equal row of the same time"
            self.notices.append(Notice(READ_AS, f"{self.name}: {merged}", repeated))
        return series

    def _refuse_labels(self, rows: pd.Series, cells: pd.Series, *, can_sum: bool, has_conflict: bool) -> None:
        """Raise InputError if other columns separate several series. In a conflict, so does any text that differs."""
        labels = self._separating_labels(rows, cells)
        if has_conflict and labels.empty:
            texts = self.labels.loc[cells.index, [not _has_numbers(column) for _, column in self.labels.items()]]
            labels = texts.loc[:, texts.groupby(rows.index.to_numpy()).nunique().max().to_numpy() > 1]
        if labels.empty:
            return
        value = str(self.mapping.columns.get("value", "value" if _is_long(self.values) else cells.name))
        each = self.advice.call({"series" if self.is_load else "pod": str(labels.columns[0]), "value": value})
        purpose = "read each with RecordedLoad.by_workload" if self.is_load else "read each as a pod"
        others = {purpose: each} if labels.iloc[:, 0].notna().all() else {}
        if self.is_load and can_sum:
            others["add them up"] = "repeats='sum'"
        if self.is_load and not has_conflict:
            others["read one series"] = "repeats='merge'" if can_sum else self.advice.call({"series": ""})
        refuse_several_series(self.name, labels, self.advice, others)

    def _separating_labels(self, series: pd.Series, cells: pd.Series) -> pd.DataFrame:
        """Return the other columns that show that the samples of these cells belong to several series."""
        has_value = series.notna().to_numpy()
        if self.labels.empty or not has_value.any():
            return self.labels.iloc[:0]
        labels = self.labels.loc[cells.index[has_value], self.labels.columns != cells.name]
        seconds = series.index.to_numpy()[has_value]
        # The values in a log are the sizes of requests, which differ by kind within one series.
        values = None if self.repeats == "sum" else series.to_numpy()[has_value]
        return separating(labels, seconds, values, has_step=self.times.name is None)

    def select(self, column: str | None) -> pd.Series:
        """Return the cells of one series. `column` names it, unless it is the only column with numbers."""
        frame = self.values
        is_long = _is_long(frame)
        names = list(self._series_names().astype(str).unique() if is_long else frame.columns)
        if column is None:
            numeric = names if is_long else [str(name) for name, cells in frame.items() if _has_numbers(cells)]
            choices = numeric or names
            if len(choices) != 1:
                raise self._unclear_series(choices)
            (column,) = choices
            others = [other for other in names if other != column]
            self.notices.extend(unused_columns(f"{self.name}:", others, "They hold no numbers."))
        if not is_long:
            return frame.iloc[:, find_column(str(column), names, self.name, "series")]
        if column not in names:
            raise InputError(f"{self.name}: {UnknownName('series', column, names)}")
        return frame.iloc[:, 1][frame.iloc[:, 0].astype(str) == column].rename(column)

    @property
    def log_advice(self) -> str:
        """The end of an error about a table without numbers."""
        return ". To count the rows of a log, pass repeats='sum'" if self.is_load and self.repeats is None else ""

    def _unclear_series(self, choices: list[str]) -> InputError:
        """Return the error for a table with several series, of which the caller has chosen none."""
        shown = ", ".join(repr(series[:200]) for series in choices[:40]) + (", ..." if choices[40:] else "")
        likely = TableAdvice(choices).likely_heading(CPU)
        remedy = f"Choose one with column={likely!r}, or export their sum."
        if self.is_load:
            remedy += f" To count the rows, pass {self.advice.call({'value': ''})}."
        others = self.labels.drop(columns=choices, errors="ignore")
        if len(self.times) and not (labels := separating(others, self.times.factorize()[0] * 1.0)).empty:
            remedy += (
                f" Also select one series, as with {self.advice.call(where=labels.iloc[0].astype(str).to_dict())}."
            )
        return InputError(f"{self.name}: it has {len(choices):,} series: {shown}. {remedy} {self.advice.found}")

    def seconds(self, lines: Ints, numbers: NumberFormat) -> pd.Series:
        """Return the time of each of the lines, once."""
        times = self._cells(self.times[self.times.index.isin(lines)], numbers, "time")
        if self.days is not None:
            times = replace(times, days=self._cells(self.days.loc[times.values.index], numbers, "time"))
        unit = self.time_unit or heading_unit(times.heading, TIME_UNITS)
        # Dates and clock times need no unit.
        if not unit and not times.values.head().astype(str).str.contains(r"\d[-/:]\d").any():
            unit = stated_time_unit(self.name, times.heading, times.values, times.unit_call)
        series = np.zeros(len(times.values), dtype=np.int64)
        if names := [heading for heading in self.values.columns if squash(heading) in _LABEL_HEADINGS]:
            rows = self.values.loc[times.values.index]
            series = rows.groupby(names, sort=False, dropna=False, observed=True).ngroup().to_numpy()
        beside = (self._cells(cells.loc[times.values.index], numbers) for cells in self._neighbors)
        refuse_unread_days(times, series, beside, self.advice)
        is_stated = bool(self.time_unit)
        instants = read_sample_times(times, unit, series, is_stated=is_stated, has_start=self.mapping.has_start)
        if self.mapping.days is not None:
            require_joined_days(times, instants, self.advice)
        self.notices.extend(instants.notices)
        return pd.Series(instants.seconds[0], index=times.values.index)

    def _values(self, cells: pd.Series, numbers: NumberFormat, parse: Parser | None, expected: str) -> Numbers:
        given = self._cells(cells.mask(cells.astype(str).str.fullmatch(_NO_SAMPLE)), numbers)
        scale = self.scale_of(given.heading) or 1.0
        convert = partial(_load, heading_cores=self.scale or cores_per_unit(given.heading), units=self._cell_units)
        read = (lambda text: parse(text, numbers) / scale) if parse else partial(convert, numbers=numbers)
        return given.non_negative(read, expected) * scale

    def _cells(self, cells: pd.Series, numbers: NumberFormat, field: str = "value") -> Cells:
        where = "line" if self.separator else "row"
        advice = self.advice.for_cell(field, is_optional=False)
        if field == "value" and cells.dtype.kind == "O" and not _has_numbers(cells.head()):
            advice += self.log_advice
        found = Cells(cells, str(cells.name), lambda row: f"{self.name}, {where} {cells.index[row]}", numbers)
        return replace(found, advice=advice, unit_call=self.advice.unit_call(field))


def _refuse_percentages(cells: Cells) -> None:
    remedy = (
        f"Pass {cells.unit_call(PERCENT)} for shares of one core. For shares of a request or a machine, pass the CPU "
        "of 100 % as cpu_per_unit"
    )
    is_share = has_percent_sign(cells.values)
    if is_share.any():
        replace(cells, advice="").reject(is_share & is_above_zero(cells.values), f"a share of a known size. {remedy}")


def _time_columns(
    frame: pd.DataFrame, name: str, mapping: ColumnMapping, advice: TableAdvice, *, has_step: bool
) -> list[int]:
    """Return the positions of the time columns. Without a step, there must be one, or a time of day and a date."""
    headings = list(frame.columns)
    mapped = mapping.positions(headings, name)
    timed = [at for at, heading in enumerate(headings) if is_time_heading(heading) and at not in mapped.values()]
    timed = [at for at in timed if not mapping.skips(at)]
    if "time" in mapping.columns:
        timed = [mapped["time"]] if "time" in mapped else []
    if "date" in mapped and len(timed) < 2:
        return [*timed, mapped["date"]] if mapping.days is not None or timed else [mapped["date"]]
    for at in timed:
        days = day_heading(Cells(frame.iloc[:, at], headings[at], str), headings)
        if days and {*timed} <= {at, headings.index(days)}:
            return [at, headings.index(days)]
    if has_step and not (timed or mapped) and holds_data(headings):
        raise InputError(f"{name}: the first row holds numbers. {advice.for_missing(['value'])}")
    if (len(timed) != 1 and not has_step) or not len(frame):
        found = f"{counted(len(timed), 'time column')} and {counted(len(frame), 'row')}"
        is_one_row = not len(frame) and holds_data(headings) and len(headings) > 2
        fields = ["time", "value"] if headings[1:] and not is_one_row else ["value"]
        remedy = advice.for_missing([field for field in fields if field not in mapped] or fields)
        raise InputError(
            f"{name}: it has {found}; expected one column named Time, and a row for each sample. {remedy}. "
            "For a load without times, give the time between rows, as in step='5m'"
        )
    return timed


def _refuse_unlisted_samples(
    free: pd.DataFrame, samples: int, name: str, mapping: ColumnMapping, *, is_headerless: bool
) -> None:
    """Raise InputError if further samples may be in the columns that the caller has neither named nor skipped.

    `samples` is the number of rows of each series.
    """
    is_listed = is_headerless or mapping.width
    count = sum(_has_numbers(cells) for _, cells in free.items()) if is_listed else 0
    if count > samples or (count and mapping.width == 1):
        raise InputError(
            f"{name}: columns leaves out {counted(count, 'column')} of numbers. If they are further samples, write one "
            "sample in each row. Otherwise, list all columns in order, with '' for each one to skip."
        )


def _counts_rows(others: pd.DataFrame, mapping: ColumnMapping) -> bool:
    """Return whether each row of a sum is 1, because the caller says so, or the columns without a role hold text."""
    if "value" in mapping.columns:
        return mapping.columns["value"] == ""
    return all(cells.notna().any() and not _has_numbers(cells) for _, cells in others.items())


def _is_long(frame: pd.DataFrame) -> bool:
    """Return whether the columns other than the time are Series and Value."""
    words = [squash(heading) for heading in frame.columns]
    return len(words) == 2 and words[0] in _NAME_HEADINGS and words[1] == "value"


def _has_numbers(cells: pd.Series) -> bool:
    return bool(cells.astype(str).str.match(r"[-+.]?[0-9]").any())


def _load(text: str, numbers: NumberFormat, heading_cores: float, units: set[str]) -> float:
    """Return a cell such as "1.25K req/s" in the unit of its heading, and add the cell's own unit to `units`."""
    match = _FORMATTED.fullmatch(text)
    if match is None:
        return float(text)
    number, scale, unit = match.groups("")
    value = float(numbers.number(number)) * _SCALES[scale] / (100 if unit == "%" else 1)
    # A cell such as "250m" or "2 cores" states cores, whatever the unit of the heading is.
    is_in_cores = _SCALES[scale] < 1 or unit.lstrip("v").startswith(("cpu", "core"))
    is_in_cores |= unit == "%" and heading_cores == 0.01
    if unit not in ("", "%") or is_in_cores:
        units.add(unit if unit.endswith("s") and not unit.endswith(("cpus", "cores")) else "cores")
    return value / heading_cores if is_in_cores else value
