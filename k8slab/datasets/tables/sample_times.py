"""Read the times of a usage table."""

from __future__ import annotations

import re
from contextlib import suppress
from dataclasses import replace
from typing import Final, Literal

import numpy as np

from k8slab.datasets.tables import times
from k8slab.datasets.tables.column import Numbers
from k8slab.datasets.tables.headings import squash
from k8slab.datasets.tables.table import Table
from k8slab.datasets.tables.usage_logs import ELAPSED
from k8slab.domain.arrays import Ints
from k8slab.domain.notices import Notice
from k8slab.errors import InputError

# The unit of a recent Unix time, by its digits. In seconds, such times would be too large.
_EPOCH_UNITS: Final = {13: "ms", 16: "us", 19: "ns"}


def read_sample_times(
    table: Table, column: str, key: str, series: Ints
) -> tuple[Numbers, Literal["run", "date", "age"]]:
    """Return the seconds of each sample and their `UsageSamples.clock`. Without a column, all samples have age 0."""
    if not column:
        return np.zeros(len(series)), "age"
    heading = table.headings[column]
    is_constant = series.max() + 1 == len(series)
    is_mapped = bool(table.stated & {"time", "age"}) or table.units.get("time", "s") not in times.TIME_UNITS
    elapsed = [text for text in table.written if ELAPSED.fullmatch(squash(text)) and table.layout.knows(text)]
    is_age = column == "age" or (not is_mapped and heading in elapsed and (key == "job" or is_constant))
    if elapsed and not (is_age or is_mapped or is_constant):
        remedy = f"If {elapsed[0]!r} is the age of each pod, pass {table.advice.call({'age': elapsed[0]})}."
        message = f"{table.origin}: {heading!r} was read as the time of all pods. {remedy}"
        table.notices.append(Notice("doubtful-time", message))
    if is_age or (heading in elapsed and not is_mapped):
        seconds = table.durations(column)
        table.cells(column).reject(np.isnan(seconds), "a duration")
        return seconds, "age" if is_age else "run"
    # The times of a job count from its first sample anyway.
    keeps_start = key == "job" or ELAPSED.fullmatch(squash(heading)) is not None
    seconds, are_dates = _read_instants(table, series, keeps_start=keeps_start)
    return seconds, "date" if are_dates or seconds.min() >= times.MIN_UNIX_SECONDS else "run"


def _read_instants(table: Table, series: Ints, *, keeps_start: bool) -> tuple[Numbers, bool]:
    """Return the seconds in the column of times, and whether they are dates. Times of day take a column of days."""
    cells = table.cells("time")
    first = str(cells.values.iloc[0])
    dates = [text for text in table.unknown if squash(text) == "date" and "time" not in table.stated]
    is_stated = "time" in table.stated_units
    if len(dates) == 1 and not (is_stated and table.units["time"] != times.CLOCK) and re.match(r"\d\d?:\d\d", first):
        days = table.unknown_column(dates[0]).values.astype(str)
        if re.fullmatch(r"\w+[-/. ]\w+[-/., ]+\d+", str(days.iloc[0])):
            cells = replace(cells, values=days + " " + cells.values.astype(str))
            table.unknown.remove(dates[0])
    unit = table.units.get("time", "ms" if squash(cells.heading).endswith("ms") else "")
    if epoch := re.fullmatch(r"([12]\d+)(?:\.\d+)?", first):
        unit = unit or _EPOCH_UNITS.get(len(epoch[1]), "")
    option = table.unit_option("time")
    (seconds,), are_dates, notices = times.read_times([cells], unit, option, is_guess=not is_stated, series=series)
    if notices and not (unit or are_dates):
        with suppress(InputError):  # This succeeds if the times fall back because they pass midnight.
            (seconds,), _, notices = times.read_times([cells], times.CLOCK, series=series)
    # The negated comparison also rejects NaN, which stands for an empty cell.
    expected = "a date or seconds. For milliseconds, use units={'time': 'ms'}"
    cells.reject(~(np.abs(seconds) < times.MAX_SECONDS), expected)
    table.notices += notices
    if not keeps_start and (unit == times.CLOCK or not is_stated):
        seconds = times.since_first_time_of_day(
            cells, seconds, table.notices, f"pass {option.format('min' if is_stated else 's')}"
        )
    return seconds, are_dates
