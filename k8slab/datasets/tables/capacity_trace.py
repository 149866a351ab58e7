"""Read how many spot instances a cloud had over time: from a table, or by zone from SkyPilot's files or Series."""

import hashlib
from collections.abc import Mapping, Sequence
from datetime import datetime
from os import PathLike
from typing import Final, NamedTuple

import numpy as np
lazy import pandas as pd

from k8slab.datasets.start_date import seconds_since_1970
from k8slab.datasets.tables.cells import cell_text
from k8slab.datasets.tables.column_mapping import ColumnMapping
from k8slab.datasets.tables.files import open_table
from k8slab.datasets.tables.headings import TIME_FIELD, Layout
from k8slab.datasets.tables.step_series import holding_rows
from k8slab.datasets.tables.table import Table
from k8slab.domain.dates import EARLIEST_DATE_S, Dates, Role, with_attributes
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.notices import Notice, emit_warnings
from k8slab.errors import InputError
from k8slab.files.data_frames import as_pandas
from k8slab.files.documents import parse_documents
from k8slab.files.text import decode, named_stream, read_bytes, source_name, text_start
from k8slab.units import counted, format_duration

type _Frame = pd.DataFrame

_WHAT: Final = "the capacity trace"
_KEYS: Final = ["zone", "instance_type"]
_LAYOUT: Final = Layout(
    "capacity",
    "zone",
    {
        "time": TIME_FIELD,
        "available": "capacity|availableinstances|availablenodes",
        "zone": "availabilityzone|az",
        "instance_type": ("instancetype", "type", "machinetype", "vmsize"),
        "series": "",
    },
)
# Two times are always evenly spaced, so they do not show that a trace has a regular step.
_LEAST_REGULAR: Final = 3


class _Part(NamedTuple):
    """One table of a trace.

    changes   : the columns of `CapacityTrace.changes`
    end_s     : the end of its last sample
    are_dates : whether the times count from 1970
    """

    changes: _Frame
    end_s: float
    are_dates: bool
    notices: Sequence[Notice]


class CapacityTrace:
    """The changes of spot capacity. See `SpotCapacity` for the sources.

    changes : zone, instance_type, time_s and available, sorted by the first three. "" stands for all zones or types
    end_s   : until when all zones are known; infinite if the capacity is stated for only one time
    dates   : None if the times count from the start of the run
    """

    def __init__(self, source: object, mapping: ColumnMapping, start: str | datetime | None, where: str) -> None:
        sources = source if isinstance(source, Mapping) and _is_by_zone(source) else {"": source}
        parts = [_read_part(item, str(zone), mapping) for zone, item in sources.items()]
        are_dates = parts[0].are_dates
        if any(part.are_dates != are_dates for part in parts):
            raise InputError(f"{where}: only some zones have dates; give all of them dates, or seconds from the start")
        if start is not None and not are_dates:
            raise InputError(f"{where}: start={start!r} needs a trace with dates, but its times are numbers")
        changes = pd.concat([part.changes for part in parts]).sort_values([*_KEYS, "time_s"], ignore_index=True)
        start_s = float(changes["time_s"].min()) if are_dates else 0.0
        if start is not None:
            start_s = seconds_since_1970(start, where)
        end_s = min(part.end_s for part in parts)
        self.changes = changes.assign(time_s=changes["time_s"] - start_s)
        self.end_s = end_s - start_s
        self.notices = tuple(notice for part in parts for notice in part.notices)
        is_dated = start_s >= EARLIEST_DATE_S and np.isfinite(end_s)
        self.dates = Dates(Role.CONDITIONS, start_s, end_s, start is not None) if is_dated else None
        emit_warnings(self.notices)

    def from_date(self, start_s: float) -> CapacityTrace:
        """Return a dated trace with this Unix time at time 0."""
        assert self.dates is not None
        offset_s = self.dates.offset_ns(start_s) / SECOND_NS
        changes = self.changes.assign(time_s=self.changes["time_s"] + offset_s)
        return with_attributes(self, changes=changes, end_s=self.end_s + offset_s)

    def __repr__(self) -> str:
        digest = hashlib.sha256()
        for key, rows in self.changes.groupby(_KEYS):
            digest.update(repr(key).encode() + rows[["time_s", "available"]].to_numpy("<f8").tobytes())
        span = f" over {format_duration(max(round(self.end_s * SECOND_NS), 0))}" if np.isfinite(self.end_s) else ""
        return f"<CapacityTrace: {counted(len(self.changes), 'step')}{span}, sha256 {digest.hexdigest()[:12]}>"

    def __eq__(self, other: object) -> bool:
        return isinstance(other, CapacityTrace) and self.end_s == other.end_s and self.changes.equals(other.changes)

    def __hash__(self) -> int:
        return hash(repr(self))


def _is_by_zone(source: Mapping[object, object]) -> bool:
    """Return False for the columns of a table and for a parsed file of SkyPilot's."""
    is_column = [isinstance(value, list | tuple | range | np.ndarray) for value in source.values()]
    return bool(source) and "available" not in source and not any(is_column)


def _read_part(source: object, zone: str, mapping: ColumnMapping) -> _Part:
    """Read one source. A `zone` other than "" is that of all its rows."""
    table, end_s = _open(source, f"{_WHAT} of {zone!r}" if zone else _WHAT, mapping)
    table.require("time", "available")
    rows = pd.DataFrame({key: _names(table, key) for key in _KEYS})
    if zone:
        rows["zone"] = zone
    series = rows.groupby(_KEYS).ngroup().to_numpy()
    times = table.sample_times(series)
    cells = table.cells("available")
    counts = cells.numbers(expected="a number of nodes")
    cells.reject(~(counts >= 0) | (counts % 1 != 0), "a whole number of nodes, 0 or more. Round it, or remove the row")
    holding = holding_rows(table, series, times.seconds[0], cells, counts)
    table.report_unused((), "Capacity is read by time, zone and instance type.")
    rows = rows.assign(time_s=times.seconds[0], available=np.minimum(counts, np.iinfo(np.int32).max).astype(np.int64))
    is_change = np.append(True, (np.diff(series[holding]) != 0) | (np.diff(counts[holding]) != 0))
    changes = rows.iloc[holding[is_change]]
    return _Part(changes, end_s or _end_s(np.unique(times.seconds[0])), times.are_dates, table.notices)


def _end_s(times_s: np.ndarray) -> float:
    """Return the end of a table with these distinct times. The last of evenly spaced samples lasts for one step."""
    if len(times_s) == 1:
        return np.inf
    steps_s = np.diff(times_s)
    is_regular = len(times_s) >= _LEAST_REGULAR and np.allclose(steps_s, steps_s[0])
    return float(times_s[-1] + (steps_s[0] if is_regular else 0))


def _names(table: Table, column: str) -> np.ndarray:
    """Return the text of each row, or "". Each distinct cell is converted once, because a trace repeats a few names."""
    if column not in table.headings:
        return np.full(len(table.frame), "", dtype=object)
    codes, cells = table.cells(column).distinct
    return np.array([*((cell_text(cell) or "").strip() for cell in cells), ""], dtype=object)[codes]


def _open(source: object, what: str, mapping: ColumnMapping) -> tuple[Table, float | None]:
    """Return a source as a table, and its end if it states one."""
    source = as_pandas(source)
    if isinstance(source, pd.Series):
        source = pd.DataFrame({"time": source.index, "available": source.to_numpy()})
    elif isinstance(source, Mapping) and "data" in source:
        return _skypilot_table(source, what)
    elif isinstance(source, str | PathLike) or hasattr(source, "read"):
        name = source_name(source)
        content = read_bytes(source, what)
        if text_start(content).lstrip().startswith("{") and b'"data"' in content and b'"metadata"' in content:
            mapping.refuse(name)
            return _skypilot_table(parse_documents(decode(content, name), name)[0], name)
        if not isinstance(source, str | PathLike):  # An open file cannot be read twice.
            source = named_stream(content, name)
    elif not isinstance(source, pd.DataFrame | Mapping | list | tuple):
        raise InputError(f"{what} has type {type(source).__name__}; expected a path, a table, or a Series by time")
    return open_table(source, _LAYOUT, what, mapping), None


def _skypilot_table(document: Mapping[str, object], name: str) -> tuple[Table, float]:
    """Return the samples of one of SkyPilot's files, and their end."""
    metadata = document.get("metadata")
    step_s = metadata.get("gap_seconds") if isinstance(metadata, Mapping) else None
    counts = document.get("data")
    if not (isinstance(step_s, int | float) and 0 < step_s < np.inf and isinstance(counts, list)):
        raise InputError(f'{name}: expected SkyPilot\'s format, {{"metadata": {{"gap_seconds": 300}}, "data": [4, 0]}}')
    samples = pd.DataFrame({"time_s": np.arange(len(counts)) * step_s, "available": counts})
    return Table(samples, _LAYOUT, name), len(counts) * step_s
