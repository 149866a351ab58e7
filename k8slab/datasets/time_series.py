"""Read time series from a table, such as the CSV export of a Grafana panel.

A *wide* table has a time column and one column for each series. A *long* table has the columns Time, Series and Value,
with one row for each sample of each series.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Mapping
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeAlias

import numpy as np

from k8slab.datasets.tables.cells import NumberFormat, cell_text
from k8slab.datasets.tables.column import Cells, Numbers, skipped_rows, unused_columns
from k8slab.datasets.tables.column_mapping import UNMAPPED, ColumnMapping, find_column, holds_data, mapping_advice
from k8slab.datasets.tables.column_units import any_unit, heading_unit, resource_units, unit_size, unknown_unit
from k8slab.datasets.tables.extra_rows import find_text_rows, is_total_label
from k8slab.datasets.tables.files import parquet_frame
from k8slab.datasets.tables.headings import USAGE, squash
from k8slab.datasets.tables.series_labels import IDENTIFIER, separates_series
from k8slab.datasets.tables.times import INSTANT_UNITS, MAX_SECONDS, TIME_UNITS, read_times
from k8slab.datasets.tables.workbooks import table_text
from k8slab.domain.arrays import Ints
from k8slab.domain.notices import Notice, emit_warnings
from k8slab.domain.resources import CPU, MEMORY, column_of
from k8slab.errors import InputError, UnknownName
from k8slab.files.csv_reader import check_extra_cells, read_rows
from k8slab.units import counted, duration_ns

if TYPE_CHECKING:
    import pandas as pd

Parser: TypeAlias = Callable[[str, NumberFormat], float]

# The heading of the time column, after `squash`. The only group is the unit.
_TIME_HEADING: Final = re.compile(r"(?:date|time|timestamp|datetime|ts)(?:utc|(s|ms|us|ns|seconds|min|minutes))?")
# The search for the header looks at this many lines, and at this many cells of each line.
_SEARCHED_LINES: Final = 100
_SEARCHED_CELLS: Final = 200
_NAME_HEADINGS: Final = ("series", "metric")
_LABEL_HEADINGS: Final = (*_NAME_HEADINGS, "pod", "workload", "namespace", "container")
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
    column = USAGE.match(heading)
    # A match is the name of a column and the suffix of its unit. The column "cpu_milli" needs no suffix.
    is_milli = column in ((CPU, "m"), (column_of(CPU), None)) or heading.endswith(("(m)", "[m]"))
    return 1e-3 if is_milli else 1.0


def other_unit(heading: str, *, is_large: bool = False) -> str:
    """Return what a heading says that its series holds instead of CPU, such as "memory" or "MHz", or else "".

    `is_large` says that the values are high for cores. An unknown word in parentheses then counts as a unit.
    """
    column = USAGE.match(heading)
    word = squash(heading.partition("{")[0])
    if word.endswith("bytes") or (column is not None and column.name in (MEMORY, column_of(MEMORY))):
        return "memory"
    if word.endswith(("%", "percent", "percentage", "pct")):
        return "percentages"
    is_known = cores_per_unit(heading) != 1 or heading_unit(heading, resource_units(CPU))
    if not (is_large or re.search("cpu|usage|load|value", word)):
        heading = heading.replace("[", "(").replace("]", ")")  # After a name, as in "web [prod]", it may be a label.
    return "" if is_known else any_unit(heading, in_parentheses=is_large and " " in heading)


def read_series(
    content: bytes, name: str, column: str | None = None, time_unit: str | None = None, **options: Any
) -> pd.Series[Any]:
    """Return the values of a table's series in the unit of its name, indexed by seconds. Missing samples are NaN.

    The table has a time column, and either one column per series or the columns Series and Value. `column` names one
    of several series. Raises InputError with the line of an invalid cell, or if the choice is unclear.
    `options` are for `SeriesTable.read`.
    """
    table = SeriesTable.read(content, name, time_unit, **options)
    cells = _select(table.values, name, column, table.notices)
    (series,) = table.series({str(cells.name): cells}).values()
    table.reject_mixed(series, cells)
    series = table.without_repeats(series, cells)
    emit_warnings(table.notices)
    return series


def read_all_series(content: bytes, name: str, time_unit: str | None = None, **options: Any) -> pd.DataFrame:
    """Like `read_series`, but return every series, as columns with a common index."""
    import pandas as pd

    table = SeriesTable.read(content, name, time_unit, **options)
    return pd.concat(read_each_series(table), axis="columns", sort=True)


def read_each_series(
    table: SeriesTable, parse: Parser | None = None, expected: str = _EXPECTED
) -> dict[str, pd.Series[Any]]:
    """Like `read_series`, but return every series by name, each with its distinct times in order.

    parse    : converts a cell with a unit, or raises ValueError. The default reads the units of a load
    expected : the description of a valid cell, for the error message
    """
    columns = table.columns()
    if not columns:
        raise InputError(f"{table.name}: it has no series. Add a column of values")
    try:
        found = table.series(columns, parse, expected)
    except InputError as error:
        if all(holds_data(cells.dropna().astype(str).tolist() or ["0"]) for cells in columns.values()):
            raise
        advice = mapping_advice(["pod" if parse else "series", "value"], list(columns))
        raise InputError(f"{error}. A column of text may name the series. {advice}") from None
    # In a wide table, the other series are no labels.
    is_label = [heading not in columns or bool(IDENTIFIER.search(heading)) for heading in table.labels.columns]
    table = table._replace(labels=table.labels.loc[:, is_label])
    for column, series in found.items():
        table.reject_mixed(series, columns[column])
    found = {column: table.without_repeats(series, columns[column]) for column, series in found.items()}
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
    cells = _select(table.values, table.name, headings["value"], table.notices)
    (series,) = table.series({headings["value"]: cells}, parse, expected).values()
    emit_warnings(table.notices)
    texts = table.values.drop(columns=headings["value"]).fillna("").astype(str)
    texts = texts.rename(columns={headings[label]: label for label in labels if label in headings})
    return texts.set_axis(series.index).assign(value=series.to_numpy())


class SeriesTable(NamedTuple):
    """The cells of a table, indexed by line.

    name      : the name of the input, for messages
    times     : the time column
    values    : the other columns
    separator : the separator of a text file, or else ""
    time_unit : the unit of the times, if the caller gave one
    notices   : what was skipped or is doubtful so far
    labels    : the columns that might tell several series apart
    scale     : the cores, bytes or GPUs of a bare 1, if the caller gave the unit of the values
    """

    name: str
    times: pd.Series[Any]
    values: pd.DataFrame
    separator: str
    time_unit: str | None
    notices: list[Notice]
    labels: pd.DataFrame
    scale: float | None

    @classmethod
    def read(
        cls,
        content: bytes,
        name: str,
        time_unit: str | None,
        mapping: ColumnMapping = UNMAPPED,
        *,
        where: Mapping[str | int, Any] | None = None,
        step: str | float | None = None,
        has_cpu_per_unit: bool = False,
        resource: str = CPU,
        label_fields: Collection[str] = ("series",),
    ) -> SeriesTable:
        """Read a table with the fields time, value and `label_fields`. See `RecordedLoad.from_file`."""
        for given, known in ((mapping.columns, ("time", "value", *label_fields)), (mapping.units, ("time", "value"))):
            if unknown := [field for field in given if field not in known]:
                raise UnknownName("field", unknown[0], known, likely="value" if unknown[0] == resource else None)
        if sum((time_unit is not None, "time" in mapping.units, step is not None)) > 1:
            raise InputError(f"{name}: expected only one of time_unit, units['time'] and step")
        time_unit = mapping.units.get("time", time_unit)
        if time_unit and time_unit not in INSTANT_UNITS:
            raise UnknownName("time unit", time_unit, INSTANT_UNITS)
        frame, separator, notices = _read_frame(content, name, mapping)
        mapped = mapping.positions(list(frame.columns), name)
        timed = _time_columns(frame, name, mapping, has_step=step is not None)
        if step is not None and len(np.unique(np.diff(frame.index))) > 1:
            message = f"{name}: empty and skipped lines take no step. Write NaN for a missing sample."
            notices.append(Notice("skipped-rows", message))
        frame, selecting = _selected_rows(frame, name, where or {})
        taken = {*timed, *mapped.values(), *selecting}
        others = frame.iloc[:, [position for position in range(frame.shape[1]) if position not in taken]]
        values = _value_columns(frame, others, mapped, label_fields)
        scale = float(unit_size(resource, mapping.units["value"])) if "value" in mapping.units else None
        # The series of a long table are not named after the heading of the values, so its unit is applied here.
        if scale is None and not has_cpu_per_unit and "value" in mapped and values.shape[1] > 1:
            heading = frame.columns[mapped["value"]]
            unit = heading_unit(heading, resource_units(resource))
            scale = float(unit_size(resource, unit)) if unit else None
            notices += [] if unit else unknown_unit(name, "value", heading)
        if step is None:
            times = frame.iloc[:, timed[0]]
            if len(timed) == 2:
                times = (times.astype(str) + " " + frame.iloc[:, timed[1]].astype(str)).rename(times.name)
        else:
            by_series = values.groupby(values.iloc[:, 0] if _is_long(values) else np.zeros(len(values)), observed=True)
            times = by_series.cumcount() * (duration_ns(step, "step", least_ns=1000) / 1e9)
            time_unit = "s"
        labels = others.drop(columns=values.columns, errors="ignore") if _is_long(values) else others
        if mapping.columns.get("series") == "":
            labels = labels.iloc[:, :0]
        return cls(name, times, values, separator, time_unit, notices, labels, scale)

    def reject_mixed(self, series: pd.Series[Any], cells: pd.Series[Any]) -> None:
        """Raise InputError if another column shows that the samples of these cells belong to several series."""
        if self.labels.empty:
            return
        has_value = series.notna().to_numpy()
        seconds = series.index.to_numpy()[has_value]
        has_step = self.times.name is None
        for heading, labels in self.labels.loc[cells.index[has_value]].items():
            if heading != cells.name and len(labels) and separates_series(labels, seconds, has_step=has_step):
                first = {heading: cell_text(labels.iloc[0]) or ""}
                each = {"series": heading, "value": "HEADING" if _is_long(self.values) else cells.name}
                raise InputError(
                    f"{self.name}: the column {heading!r} separates {labels.nunique(dropna=False):,} series. "
                    f"Select one with where={first}, or read each with RecordedLoad.by_workload and columns={each}. "
                    "If the rows are one series, pass columns={'series': ''}."
                )

    def columns(self) -> dict[str, pd.Series[Any]]:
        """Return the cells of each series, by name."""
        if _is_long(self.values):
            names = self.values.iloc[:, 0]
            self._cells(names, NumberFormat()).reject(names.isna().to_numpy(), "the name of a series")
            return {str(name): cells for name, cells in self.values.iloc[:, 1].groupby(names, sort=False)}
        if self.values.columns.has_duplicates:
            column = self.values.columns[self.values.columns.duplicated()][0]
            raise InputError(f"{self.name}: column {column!r} appears twice. Remove or rename one of them.")
        return {str(name): cells for name, cells in self.values.items()}

    def series(
        self, columns: Mapping[str, pd.Series[Any]], parse: Parser | None = None, expected: str = _EXPECTED
    ) -> dict[str, pd.Series[Any]]:
        """Convert the cells of each series to numbers, indexed by seconds. See `read_each_series` for the arguments."""
        import pandas as pd

        texts = {name: {cell for cell in cells.tolist() if isinstance(cell, str)} for name, cells in columns.items()}
        common = NumberFormat.infer(set().union(*texts.values()), self.separator or ",")
        # An export can have thousands of short series, so all that are written alike are converted together.
        alike: dict[tuple[NumberFormat, float], list[str]] = {}
        for name in columns:
            own = NumberFormat.infer(texts[name], common.separator)
            alike.setdefault((own if own.decimal_mark else common, cores_per_unit(name)), []).append(name)
        seconds = self._seconds(np.concatenate([cells.index for cells in columns.values()]), common)
        found = {}
        for (numbers, _), names in alike.items():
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
        for name in columns:
            if parse is None and self.scale is None and any(text.endswith("%") for text in texts[name]):
                where = self._cells(columns[name], common).locate(0)
                message = f"{where}: 100% of {name} was read as 1 unit. Give its CPU as cpu_per_unit."
                self.notices.append(Notice("doubtful-unit", message))
        return {name: found[name] for name in columns}

    def without_repeats(self, series: pd.Series[Any], cells: pd.Series[Any]) -> pd.Series[Any]:
        """Return the series of these cells with its distinct times in order. The values of one time must agree."""
        if (np.diff(series.index.to_numpy()) > 0).all():
            return series
        by_time = series.groupby(level=0)
        differs = series.notna().to_numpy() & ~np.isclose(series, by_time.transform("first"))
        expected = f"a new time, because {series.name!r} has different values at the same time. Sum or average them."
        expected += "".join(f" {notice}" for notice in self.notices if notice.code == "doubtful-time")
        expected += " For a load, where={HEADING: VALUE} selects one series, and step= replaces a faulty clock."
        self._cells(self.times.loc[cells.index], NumberFormat()).reject(differs, expected)
        return by_time.first()

    def _seconds(self, lines: Ints, numbers: NumberFormat) -> pd.Series[float]:
        """Return the time of each of the lines, once."""
        import pandas as pd

        times = self._cells(self.times[self.times.index.isin(lines)], numbers)
        unit = self.time_unit or _unit_of(times.values)
        # Dates and clock times need no unit.
        if not unit and not times.values.head().astype(str).str.contains(r"\d[-/:]\d").any():
            self.notices.extend(unknown_unit(self.name, "time", times.heading))
        series = np.zeros(len(times.values), dtype=np.int64)
        if names := [heading for heading in self.values.columns if squash(heading) in _LABEL_HEADINGS]:
            rows = self.values.loc[times.values.index]
            series = rows.groupby(names, sort=False, dropna=False, observed=True).ngroup().to_numpy()
        instants = read_times([times], unit, "time_unit={!r}", is_guess=not self.time_unit, series=series)
        # The negated comparison also rejects NaN, which stands for an empty cell.
        times.reject(~(np.abs(instants.seconds[0]) < MAX_SECONDS), "a time. Give the unit of numbers as time_unit")
        self.notices.extend(instants.notices)
        return pd.Series(instants.seconds[0], index=times.values.index)

    def _values(self, cells: pd.Series[Any], numbers: NumberFormat, parse: Parser | None, expected: str) -> Numbers:
        given = self._cells(cells.mask(cells.astype(str).str.fullmatch(_NO_SAMPLE)), numbers)
        scale = self.scale or 1.0
        convert = partial(_load, heading_cores=self.scale or cores_per_unit(given.heading))
        values = given.numbers(lambda text: parse(text, numbers) / scale if parse else convert(text, numbers), expected)
        given.reject(values < 0, "0 or more")
        return values * scale

    def _cells(self, cells: pd.Series[Any], numbers: NumberFormat) -> Cells:
        where = "line" if self.separator else "row"
        return Cells(cells, str(cells.name), lambda row: f"{self.name}, {where} {cells.index[row]}", numbers)


def _time_columns(frame: pd.DataFrame, name: str, mapping: ColumnMapping, *, has_step: bool) -> list[int]:
    """Return the positions of the time columns. Without a step, there must be one, or a date and a time of day."""
    headings = list(frame.columns)
    mapped = mapping.positions(headings, name)
    timed = [at for at, heading in enumerate(headings) if _is_time_heading(heading) and at not in mapped.values()]
    by_heading = {squash(headings[at]): at for at in timed}
    if "time" in mapping.columns:
        timed = [mapped["time"]] if "time" in mapped else []
    elif len(timed) == 2 and by_heading.keys() == {"date", "time"}:
        clock = frame.iloc[:, by_heading["time"]].astype(str)
        if clock.str.match(r"\d\d?:\d\d").any():
            return [by_heading["date"], by_heading["time"]]
    if has_step and not (timed or mapped) and holds_data(headings):
        raise InputError(f"{name}: the first row holds numbers. {mapping_advice(['value'], headings)}")
    if (len(timed) != 1 and not has_step) or not len(frame):
        found = f"{counted(len(timed), 'time column')} and {counted(len(frame), 'row')}"
        advice = mapping_advice(["time", "value"] if headings[1:] else ["value"], headings)
        raise InputError(
            f"{name}: it has {found}; expected one column named Time, and a row for each sample. {advice}. "
            "For a load without times, give the time between rows, as in step='5m'"
        )
    return timed


def _selected_rows(frame: pd.DataFrame, name: str, where: Mapping[str | int, Any]) -> tuple[pd.DataFrame, list[int]]:
    """Return the rows that have the given value in each given column, and the positions of these columns."""
    if not isinstance(where, Mapping):
        raise InputError(f"where is {where!r}; expected a mapping of headings to values, such as {{'pod': 'web-0'}}")
    positions = [find_column(heading, list(frame.columns), name) for heading in where]
    for position, value in zip(positions, where.values(), strict=True):
        texts = frame.iloc[:, position].astype(object).map(cell_text).fillna("")
        frame = frame[texts.isin([cell_text(value) or "", str(value)])]
        if not len(frame):
            raise InputError(f"{name}: {UnknownName(f'value of {texts.name}', value, texts.unique())}")
    return frame, positions


def _value_columns(
    frame: pd.DataFrame, others: pd.DataFrame, mapped: Mapping[str, int], label_fields: Collection[str]
) -> pd.DataFrame:
    """Return the series in a wide or a long table. `others` has the columns of `frame` that have no role yet."""
    import pandas as pd

    if not mapped.keys() - {"time"}:
        return others
    columns = {squash(str(heading)): cells for heading, cells in others.items()}
    columns |= {field: frame.iloc[:, position] for field, position in mapped.items()}
    if "value" not in columns:
        raise InputError(f"the table has no column of values. {mapping_advice(['value'], list(frame.columns))}")
    labels = {field: columns[field] for field in label_fields if field in columns}
    return pd.DataFrame(labels | {"value": columns["value"]}) if labels else columns["value"].to_frame()


def _read_frame(content: bytes, name: str, mapping: ColumnMapping) -> tuple[pd.DataFrame, str, list[Notice]]:
    """Return the cells under their headings and indexed by line, the separator, and notices of what was skipped."""
    import pandas as pd

    if content.startswith(b"PAR1"):
        frame = parquet_frame(content, name, "a time series")
        return (
            frame.reset_index(drop=frame.index.name is None).rename(columns=str),
            "",
            [],
        )

    def is_heading(heading: str) -> bool:
        return _is_time_heading(heading) or mapping.names(heading)

    text, skipped = table_text(content, name, is_heading, ("load", "series"))
    lines = re.split(r"\r\n?|\n", text, maxsplit=_SEARCHED_LINES)
    start = _header_position(lines[:_SEARCHED_LINES], is_heading)
    text = "\n" * start + "\n".join(lines[start:])  # Blank lines replace the titles, so that line numbers stay right.
    # No heading is needed to find the header, and no column is read as numbers yet.
    header = mapping.header(text, name, lambda heading: False)
    rows = read_rows(text, name, header, lambda heading: False).frame
    if len(rows.columns) > len(rows):
        # pandas keeps each column of text in an array of its own, and takes longer for an array than for many cells.
        rows = pd.DataFrame(rows.to_numpy(dtype=object), index=rows.index, dtype=object)
    headings = [cell.strip() for cell in header.cells]
    notices = [Notice("skipped-sheets", skipped)] if skipped else []
    for kind, found in _rows_without_data(rows, headings).items():
        rows = rows.drop(index=[line for line, _ in found], errors="ignore")
        notices += skipped_rows(name, kind, found)
    check_extra_cells(rows, name, header)
    frame = rows.iloc[:, : len(headings)].set_axis(headings, axis="columns")
    if titles := [line for line in lines[:start] if line.strip(',;\t" ') and "sep=" not in line]:
        notices.append(Notice("skipped-rows", f"{name}: skipped {counted(len(titles), 'title row')}", len(titles)))
    has_heading = frame.columns != ""
    has_content = frame.notna().any().to_numpy()
    return frame.loc[:, has_heading | has_content], header.separator, notices


def _header_position(lines: list[str], is_heading: Callable[[str], bool]) -> int:
    """Return the position of the first line with a known heading, or 0. The other headings are arbitrary."""
    for position, line in enumerate(lines):
        cells = re.split("[,;\t|]", line)[:_SEARCHED_CELLS]
        if any(map(is_heading, cells)):
            return position
    return 0


def _rows_without_data(rows: pd.DataFrame, headings: list[str]) -> dict[str, list[tuple[int, str]]]:
    """Return the line and the first cell of comments, rules, repeated headers and a last row of totals, by kind."""
    found = find_text_rows(rows, headings, rows.index)
    found.pop("footnote", None)  # A time without a value looks like a footnote, but is a missing sample.
    if len(rows) and is_total_label(label := str(rows.iloc[-1, 0])):
        found["total"] = [(rows.index[-1], label)]
    return found


def _is_time_heading(heading: str) -> bool:
    return _TIME_HEADING.fullmatch(squash(heading)) is not None


def _is_long(frame: pd.DataFrame) -> bool:
    """Return whether the columns other than the time are Series and Value."""
    words = [squash(heading) for heading in frame.columns]
    return len(words) == 2 and words[0] in _NAME_HEADINGS and words[1] == "value"


def _select(frame: pd.DataFrame, name: str, column: str | None, notices: list[Notice]) -> pd.Series[Any]:
    """Return the cells of one series, given the columns other than the time."""
    is_long = _is_long(frame)
    names = list(frame.iloc[:, 0].astype(str).unique() if is_long else frame.columns)
    # If no series is chosen and only one column holds numbers, that column is the series.
    if column is None and not is_long and len(names) > 1:
        has_numbers = [cells.astype(str).str.match(r"[-+.]?[0-9]").any() for _, cells in frame.items()]
        if sum(has_numbers) == 1:
            column = names[has_numbers.index(True)]
            others = [other for other in names if other != column]
            notices += unused_columns(f"{name}:", others, "They hold no numbers.")
    if column is None and len(names) != 1:
        shown = ", ".join(repr(series[:200]) for series in names[:40]) + (", ..." if names[40:] else "")
        remedy = f": {shown}. Choose one with column=, or export their sum" if names else ". Add a column of values"
        raise InputError(f"{name}: it has {len(names):,} series{remedy}")
    column = names[0] if column is None else column
    if column not in names:
        raise InputError(f"{name}: {UnknownName('series', column, names)}")
    if names.count(column) > 1:
        raise InputError(f"{name}: column {column!r} appears twice. Remove or rename one of them.")
    if is_long:
        return frame.iloc[:, 1][frame.iloc[:, 0].astype(str) == column].rename(column)
    return frame[column]


def _unit_of(times: pd.Series[Any]) -> str:
    """Return the unit that the heading states, or "ms" for Unix times of 13 digits, as Grafana exports them."""
    match = _TIME_HEADING.fullmatch(squash(str(times.name)))
    if match and match[1]:
        return match[1]
    if unit := heading_unit(str(times.name), TIME_UNITS):
        return unit
    return "ms" if times.astype(str).str.fullmatch(r"[12][0-9]{12}").all() else ""


def _load(text: str, numbers: NumberFormat, heading_cores: float) -> float:
    """Return a cell with a scale or a unit, such as "1.25K req/s", in the unit of its heading."""
    match = _FORMATTED.fullmatch(text)
    if match is None:
        return float(text)
    number, scale, unit = match.groups("")
    value = float(numbers.number(number)) * _SCALES[scale] / (100 if unit == "%" else 1)
    # A cell such as "250m" or "2 cores" states cores, whatever the unit of the heading is.
    is_in_cores = _SCALES[scale] < 1 or unit.lstrip("v").startswith(("cpu", "core"))
    is_in_cores |= unit == "%" and heading_cores == 0.01
    return value / heading_cores if is_in_cores else value
