"""Read the times in any table: numbers, durations and dates, as programs and spreadsheets write them.

A form is never guessed silently. If the cells have two readings, the error names the unit that settles it.
"""

import re
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import date
from typing import Final, NamedTuple

import numpy as np
lazy import pandas as pd

from k8slab.datasets.tables.cells import AmbiguousCell
from k8slab.datasets.tables.column import MISSING, Cells, Numbers, show_cell, without_placeholders
from k8slab.domain.arrays import Ints
from k8slab.domain.notices import READ_AS, Notice
from k8slab.errors import InputError
from k8slab.units import DURATION_UNITS, format_duration, parse_duration

DAY_S: Final = 86_400
MAX_SECONDS: Final = 2**33  # 272 years, which int64 nanoseconds can hold
# Seconds per unit.
TIME_UNITS: Final = {
    "ns": 1e-9,
    "us": 1e-6,
    "ms": 1e-3,
    **dict.fromkeys(("s", "sec", "secs", "seconds"), 1.0),
    **dict.fromkeys(("min", "mins", "minutes"), 60.0),
    **dict.fromkeys(("h", "hours"), 3600.0),
    **dict.fromkeys(("d", "days"), 86400.0),
}
# Units that say how dates are written.
DATE_FORMS: Final = {
    "mdy": "month first",
    "dmy": "day first",
    "ymd": "year first",
    "serial": "spreadsheet serial dates",
    "yyyymmdd": "dates without separators",
}
# The unit of times that are in order, and may pass midnight or the end of daylight saving time.
CLOCK: Final = "clock"
INSTANT_UNITS: Final = (*TIME_UNITS, *DATE_FORMS, CLOCK)
# No run starts after 30 years, so times of at least this many seconds are Unix times.
MIN_UNIX_SECONDS: Final = 1e9
# The headings of a column of times, in lowercase letters and digits. The only group is the unit.
TIME_HEADINGS: Final = f"(?:date|time|timestamp|datetime|ts)(?:utc)?(?:(?:in)?({'|'.join(INSTANT_UNITS)}))?"
_MAX_SPAN_S: Final = 20 * 365.25 * DAY_S
# The unit of a recent Unix time, by its digits. In seconds, such times would be too large.
_EPOCH_UNITS: Final = {13: "ms", 16: "us", 19: "ns"}

_CLOCK: Final = re.compile(r"(?:(-?\d+)(?:-| days?,? \+?))?(\d+):([0-5]\d)(?::([0-5]\d))?([.,]\d+)?")
_PLAIN_CLOCK: Final = "(?:[0-9]{1,3}-)?[0-9]{2}:[0-5][0-9]:[0-5][0-9]"
_STARTS_AS_CLOCK: Final = re.compile(r"\d\d?:\d\d")
_TIME_OF_DAY: Final = re.compile(r"(?:[01]?\d|2[0-3]):\d\d(?::\d\d(?:[.,]\d+)?)?")

_MONTHS: Final = (
    "january", "february", "march", "april", "may", "june", "july", "august", "september", "october", "november",
    "december",
)  # fmt: skip
_WEEKDAY: Final = r"(?:(?:mon|tue|wed|thu|fri|sat|sun)[a-z]*,? +)?"
# A date is split at its first colon. Each half has few distinct values, even in a million rows.
_DAY_AND_HOUR: Final = re.compile(
    rf"{_WEEKDAY}(\d{{1,4}}|[a-z]{{3,9}})([-/. ]) ?(\d\d?|[a-z]{{3,9}})(?:\2|, | ) ?(\d{{4}}|\d\d?)"
    r"(?:(?:,? +|t|_)(\d\d?))?"
)
_AFTER_HOUR: Final = re.compile(
    r":([0-5]\d)(?::([0-5]\d(?:[.,]\d+)?))?\s*(?:([ap])\.?m\.?)?\s*"
    r"(?:(?:utc|gmt)?([+-])(\d\d?):?([0-5]\d)?(?: [a-z]{3,4})?(?: m=\+[\d.]+)?|([a-z]{0,4}))"
)
# The command `date` writes the year last. The groups are the day, the time with its zone, and the year.
_YEAR_LAST: Final = rf"(?i)^ *({_WEEKDAY}(?:[a-z]{{3,9}} +\d\d?|\d\d? [a-z]{{3,9}})) (\d\d?:\d\d.{{0,20}}?) (\d{{4}})\b"
# Hours east of UTC. CST, IST and BST are left out, because each names several zones.
_ZONES: Final = {
    "": 0, "z": 0, "utc": 0, "gmt": 0, "cet": 1, "cest": 2, "eet": 2, "eest": 3, "jst": 9, "kst": 9,
    "est": -5, "edt": -4, "cdt": -5, "mst": -7, "mdt": -6, "pst": -8, "pdt": -7,
    "wet": 0, "west": 1, "msk": 3, "hkt": 8, "awst": 8, "aest": 10, "aedt": 11, "nzst": 12, "nzdt": 13,
}  # fmt: skip
_HALVES: Final = {"a": 0, "p": 12}
_ISO_DATE: Final = re.compile(r"(?:\d{4}-\d\d-\d\d(?:[T ]|$)|\d{8}T\d)[\d:.]*(?:Z| ?[-+][\d:]+)?")
_STATES_ZONE: Final = re.compile(rf"(?i):\d\d(?:[.,]\d+)?(?: ?[ap]m)? ?(?:[-+]\d|{'|'.join(filter(None, _ZONES))})")
_SERIAL_1970: Final = 25_569
_SERIAL_RANGE: Final = (36_526, 51_136)  # the years 2000 to 2039
_EXPECTED_DATE: Final = "a date such as 2024-01-31 14:05:00"


class Times(NamedTuple):
    """The result of `read_times`: float64[rows] for each column, whether they were dates or times of day."""

    seconds: list[Numbers]
    are_dates: bool
    notices: list[Notice]
    are_clock: bool = False


def read_times(
    columns: Sequence[Cells], unit: str = "", *, is_guess: bool = False, series: Ints | None = None
) -> Times:
    """Read columns of points in time that are written in one form, such as submit, start and end.

    Dates count from 1970, in UTC unless they have a zone. Empty cells are NaN. The range is not checked.

    Parameters
    ----------
    columns : sequence of Cells
        The columns, earliest first. The cells of one can settle the form of another.
    unit : str, optional
        One of `INSTANT_UNITS`. By default, numbers are seconds unless they look like dates.
    is_guess : bool, default False
        Whether the unit comes from a heading. It is then checked against the numbers.
    series : int64[rows], optional
        If the rows are samples, the code of each row's series.
    """
    dated = [cells for cells in columns if holds_dates(cells)]
    if dated:
        for cells in columns:
            if not holds_dates(cells):
                cells.reject(~np.isnan(cells.numbers(expected=_EXPECTED_DATE)), f"a date, as in {dated[0].heading}")
        dates = _read_dates(columns, unit)
        if series is None:
            return dates
        return dates._replace(seconds=[_past_repeated_hour(columns[0], dates.seconds[0], series, unit)])
    if unit not in TIME_UNITS and (unit == CLOCK or _are_days(columns[0].days) or all(map(holds_clock, columns))):
        return _read_times_of_day(columns, unit, series)
    numbers = [read_durations(cells, unit if unit in TIME_UNITS else "") for cells in columns]
    known = np.concatenate(numbers)
    known = known[~np.isnan(known)]
    form = unit
    notices = []
    if is_guess and unit in TIME_UNITS and len(known):
        _check_heading_unit(columns[0], known, unit)
    if not unit and len(known) and _numeric_form(known) and all(map(_holds_numbers, columns)):
        form = _numeric_form(known)
        cells, values = next(pair for pair in zip(columns, numbers, strict=True) if not np.isnan(pair[1]).all())
        row = int(np.argmin(np.isnan(values)))
        found = f"{cells.locate(row)}: {cells.heading} {show_cell(values[row])}"
        if form == "serial" and not (_decimals(known) >= 6 and _are_whole_seconds(known)):
            remedy = f"Use {cells.unit_call('serial')} for {DATE_FORMS[form]}, or {cells.unit_call('s')} for seconds."
            raise InputError(cells.advised(f"{found} is ambiguous. {remedy}"))
        message = (
            f"{found} and the other times were read as {DATE_FORMS[form]}. For seconds, use {cells.unit_call('s')}."
        )
        notices.append(Notice(READ_AS, message))
    if form == "serial":
        digits = 0 if _are_whole_seconds(known) else 3
        numbers = [((values - _SERIAL_1970) * DAY_S).round(digits) for values in numbers]
    elif form in DATE_FORMS:
        for at, (cells, values) in enumerate(zip(columns, numbers, strict=True)):
            numbers[at] = _compact_dates(values)
            cells.reject(np.isnan(numbers[at]) & ~np.isnan(values), "a date such as 20240131 or 20240131140500")
    return Times(numbers, form in DATE_FORMS, notices)


def read_sample_times(cells: Cells, unit: str, series: Ints, *, is_stated: bool, has_start: bool) -> Times:
    """Read the time of each sample. `is_stated` says that the user has given the unit, and `has_start` time 0."""
    first = cells.values.iloc[0]
    if epoch := re.fullmatch(r"([12]\d+)(?:\.\d+)?", f"{first:f}" if isinstance(first, float) else str(first)):
        unit = unit or _EPOCH_UNITS.get(len(epoch[1]), "")
    times = read_times([cells], unit, is_guess=not is_stated, series=series)
    if not (is_stated or has_start):
        check_span([cells], times, unit)
    # The negated comparison also rejects NaN, which stands for an empty cell.
    cells.reject(~(np.abs(times.seconds[0]) < MAX_SECONDS), "a date or a number of seconds")
    return times


def check_span(columns: Sequence[Cells], times: Times, heading_unit: str) -> None:
    """Raise InputError if times span over 20 years, unless they are numbers in the unit of their heading."""
    kept = columns[0].checked
    seconds = np.stack(times.seconds) if kept is None else np.where(kept, times.seconds, np.nan)
    known = seconds[np.isfinite(seconds)]
    if not len(known) or (heading_unit and not times.are_dates):
        return
    span_s = float(np.ptp(known))
    if span_s <= _MAX_SPAN_S and known.max() < MAX_SECONDS:
        return
    distances_s = np.abs(seconds - np.quantile(known, 0.5, method="higher"))
    column, row = np.unravel_index(np.nanargmax(distances_s), seconds.shape)
    cells = columns[int(column)]
    is_stray = times.are_dates or (span_s > _MAX_SPAN_S and np.diff(np.sort(known)).max() > span_s / 2)
    remedy = "Correct or remove that row, or pass" if is_stray else "Pass"
    units = [unit for unit in ("ms", "us", "ns") if span_s * TIME_UNITS[unit] <= _MAX_SPAN_S and not is_stray]
    calls = [
        f"{cells.unit_call(unit)} for a span of {_format_span(span_s * TIME_UNITS[unit])}"
        for unit in (*units, "s")
        if known.max() * TIME_UNITS[unit] < MAX_SECONDS
    ]
    problem = f"so the times span {_format_span(span_s)}" if span_s > _MAX_SPAN_S else "which is too large for seconds"
    raise InputError(
        f"{cells.describe(int(row))}, {problem}. {remedy} {', or '.join(calls) or cells.unit_call('UNIT')}"
    )


def _format_span(seconds: float) -> str:
    return f"{seconds / DAY_S / 365.25:,.0f} years" if seconds > 730 * DAY_S else format_duration(round(seconds * 1e9))


def day_heading(cells: Cells, headings: Sequence[str], stated: str = "") -> str:
    """Return the heading of the dates beside times of day, such as "Date", or "end_date" for "end_time", or "".

    `stated` is the heading that the user has given for the field date.
    """
    if cells.values.dtype.kind != "O" or not len(cells.values):
        return ""
    if not _STARTS_AS_CLOCK.match(str(cells.values.iloc[int(cells.values.notna().argmax())])):
        return ""
    by_word = {re.sub(r"[\W_]", "", heading.lower()): heading for heading in headings if heading != cells.heading}
    own = re.sub(r"[\W_]|time", "", cells.heading.lower()) + "date"
    return (own != "date" and by_word.get(own)) or stated or by_word.get("date") or by_word.get("day", "")


def _holds_numbers(cells: Cells) -> bool:
    """Return whether a column of valid times has only plain numbers, and no duration such as 11:30:00 or 12h."""
    if cells.values.dtype.kind != "O":
        return bool(cells.values.dtype.kind != "m")
    return not cells.distinct[1].astype(str).str.contains(r":|\d ?[a-df-zA-DF-Zµ]").any()


def _check_heading_unit(cells: Cells, seconds: Numbers, unit: str) -> None:
    """Raise InputError if times lie early in 1970, but are recent dates in a longer unit than that of the heading."""
    # The times of a trace can start minutes after 0, but then they do not all lie close together.
    if seconds.min() < DAY_S and not 0 < np.ptp(seconds) < seconds.min() / 20:
        return
    for other in ("s", "ms", "us"):
        factor = TIME_UNITS[other] / TIME_UNITS[unit]
        if factor > 1 and _numeric_form(seconds * factor / DAY_S + _SERIAL_1970) == "serial":
            day = np.datetime64(int(seconds.min() * factor // DAY_S), "D")
            choice = f"{cells.unit_call(other)} for {day}, or {cells.unit_call(unit)} for a time in 1970"
            raise InputError(f"{cells.describe(0)}, which does not fit its heading. Pass {choice}")


def _past_repeated_hour(cells: Cells, seconds: Numbers, series: Ints, unit: str) -> Numbers:
    """Return the times of samples that may be in order but for one step back of up to an hour at night.

    Daylight saving time then ended, or rows are out of order. Raises InputError unless the unit is `CLOCK`.
    """
    if not (np.abs(np.diff(seconds) + 2700) < 900).any():
        return seconds
    steps = pd.Series(seconds).groupby(series).diff().to_numpy()
    is_fall = steps < 0
    before = (seconds - steps)[is_fall]
    is_at_night = (np.abs(steps[is_fall] + 2700) < 900) & (before % DAY_S >= 3600) & (before % DAY_S < 4 * 3600)
    falls_so_far = pd.Series(is_fall).groupby(series).cumsum().to_numpy()
    if falls_so_far.max() != 1 or not is_at_night.all() or np.ptp(before) > 3600:
        return seconds
    if _STATES_ZONE.search(str(cells.values.iloc[int(is_fall.argmax())])):
        return seconds  # Only a local clock falls back.
    if unit != CLOCK:
        ended = (
            "write the times in UTC"
            if unit in DATE_FORMS
            else f"use {cells.unit_call(CLOCK)} to add an hour from there on"
        )
        remedy = f"If daylight saving time ended, {ended}. Otherwise, sort the rows"
        raise InputError(f"{cells.describe(int(is_fall.argmax()))}, so the clock falls back. {remedy}")
    return np.asarray(seconds + 3600 * ((falls_so_far > 0) | (seconds > before.max())))


def holds_clock(cells: Cells) -> bool:
    """Return whether all cells with content are times of day."""
    if cells.values.dtype.kind != "O" or not cells.values.dropna().head(20).astype(str).str.contains(":").any():
        return False
    texts = cells.distinct[1].astype(str)
    return bool((texts.str.fullmatch(_TIME_OF_DAY.pattern) | texts.str.lower().isin(MISSING)).all())


def _are_days(cells: Cells | None) -> bool:
    """Return whether a column has dates, and not the names or the numbers of days."""
    return cells is not None and (holds_dates(cells) or cells.values.head(1).astype(str).str.match(r"\d{5}").any())


def _read_times_of_day(columns: Sequence[Cells], unit: str, series: Ints | None) -> Times:
    """Read times of day. A column without dates of its own follows the column before it, or else its own order."""
    are_dates = _are_days(columns[0].days)
    found: list[Numbers] = []
    midnight = np.zeros(len(columns[0].values))
    for cells in columns:
        texts = cells.values.astype(str).mask(without_placeholders(cells.values).isna())
        cells.reject((~texts.str.contains(":", na=True)).to_numpy(dtype=np.bool_), "a time of day, such as 23:59:00")
        if are_dates:
            (clock,) = _read_dates([replace(cells, values="1970-01-01 " + texts)], "").seconds
        else:
            clock = read_durations(cells, "min").round(6)
            # "23:50" can also be minutes and seconds, unless it passes midnight as hours and minutes.
            if unit != CLOCK and not (found or (np.diff(clock) < -DAY_S / 2).any()):
                clock = read_durations(cells).round(6)
        has_own_days = cells.days is not None and (not found or cells.days.heading.lower() not in ("date", "day"))
        if are_dates and has_own_days and cells.days is not None:
            days = replace(cells.days, unit_call=cells.unit_call)
            midnight = read_times([days], unit if unit in DATE_FORMS else "").seconds[0] // DAY_S * DAY_S
        elif found:
            fall_s = np.fmax.reduce(found) - (midnight + clock)
            midnight = midnight + DAY_S * (fall_s > (0 if unit == CLOCK else DAY_S / 2))
        else:
            midnight = DAY_S * _day_numbers(cells, clock, series, is_stated=unit == CLOCK)
        found.append(midnight + clock)
    return Times(found, are_dates, [], are_clock=not are_dates)


def _day_numbers(cells: Cells, clock: Numbers, series: Ints | None, *, is_stated: bool) -> Numbers:
    """Return the day of each time of day. A fall of over 12 hours in a column that otherwise rises is midnight."""
    times = pd.Series(clock).ffill()
    codes = np.zeros(len(clock)) if series is None else series
    steps = times.groupby(codes).diff()
    has_midnight = (steps < -DAY_S / 2).any()
    is_fall = ((steps < 0) & (steps >= -DAY_S / 2)).to_numpy()
    is_almost_sorted = not (is_fall & (steps <= -3600)).any()
    if is_stated:
        cells.reject(is_fall & (steps <= -3600).to_numpy(), "times in order, at most 12 hours apart")
    elif is_fall.any():
        # Jobs may be listed in any order, and samples in reverse.
        if (has_midnight and is_almost_sorted) or (series is not None and (has_midnight or (steps > 0).any())):
            passing = f", or {cells.unit_call(CLOCK)} if they pass midnight" if is_almost_sorted else ""
            remedy = f"Sort the rows or add the dates, or pass {cells.unit_call('s')} for times of one day{passing}"
            cells.reject(is_fall, f"a later time than the one before it. {remedy}")
        return np.zeros(len(clock))
    if (np.diff(codes) < 0).any():  # The series take turns, and may be a moment apart at midnight.
        return np.asarray((times.diff() < -DAY_S / 2).cumsum() - (times.diff() > DAY_S - 3600).cumsum(), np.float64)
    starts_next_day = has_midnight & (times.groupby(codes).transform("first") < times.iloc[0] - DAY_S / 2)
    return np.asarray((steps < -DAY_S / 2).groupby(codes).cumsum() + starts_next_day, np.float64)


def read_durations(cells: Cells, unit: str = "") -> Numbers:
    """Return a column of durations in seconds, with NaN for empty cells."""
    if cells.values.dtype.kind == "m":
        return np.asarray(cells.values.dt.total_seconds().to_numpy(dtype=np.float64, na_value=np.nan))
    scale = TIME_UNITS[unit or "s"]
    expected = f"a number, a duration such as 1h30m or 01:30:00, or {_EXPECTED_DATE}"
    values = cells.numbers(lambda text: _read_cell(text, unit, cells.unit_call), expected, lambda x: _clocks(x) / scale)
    with np.errstate(over="ignore"):
        return values * scale if scale >= 1 else values / round(1 / scale)


def same_time_unit(word: str, known: Collection[str]) -> str | None:
    """Return the known unit that a word means in a duration, such as "min" for the "m" of "5m", or None."""
    size_ns = DURATION_UNITS.get(word.lower())
    return next((unit for unit in TIME_UNITS if unit in known and DURATION_UNITS[unit] == size_ns), None)


def check_seconds(cells: Cells, seconds: Numbers) -> Numbers:
    """Return the times of a column, after rejecting negative and implausibly large ones."""
    cells.reject(seconds < 0, "a time that is not negative")
    cells.reject(seconds >= MAX_SECONDS, "seconds. The number is too large; check its unit")
    return seconds


def _clocks(texts: pd.Index) -> Numbers:
    """Return the seconds of "02:30:00" and "1-02:30:00", the usual forms in large logs, and NaN for other texts."""
    is_clock = np.asarray(texts.str.fullmatch(_PLAIN_CLOCK), dtype=np.bool_)
    padded = "".join([text.rjust(12, "0") for text in texts[is_clock].tolist()])
    digits = np.frombuffer(padded.encode(), dtype=np.uint8).reshape(-1, 12) - ord("0")
    seconds = np.full(len(texts), np.nan)
    seconds[is_clock] = digits @ np.array([100 * DAY_S, 10 * DAY_S, DAY_S, 0, 36_000, 3600, 0, 600, 60, 0, 10, 1])
    return seconds


def _read_cell(text: str, unit: str, unit_call: Callable[[str], str]) -> float:
    """Return a number, a clock time or a duration, in `unit`. For "01:30", the unit is that of the last field.

    >>> [_read_cell(text, "", str) for text in ("2.5", "1h30m", "1-00:00:05", "1 days 00:00:30", "PT1M")]
    [2.5, 5400.0, 86405.0, 86430.0, 60.0]
    """
    scale = TIME_UNITS[unit or "s"]
    if match := _CLOCK.fullmatch(text):
        days, first, second, third, fraction = match.groups()
        seconds = float(first) * 60 + float(second)
        if third:
            seconds = seconds * 60 + float(third)
        elif days or (scale >= 60 and not fraction):
            seconds *= 60
        elif not unit and not fraction:
            choice = f"{unit_call('s')} for minutes and seconds, or {unit_call('min')} for hours and minutes"
            raise AmbiguousCell(f"{text!r} is ambiguous. Use {choice}.")
        return (float(days or 0) * DAY_S + seconds + float((fraction or "0").replace(",", "."))) / scale
    span_ns = parse_duration(text)
    return float(text) if span_ns is None else span_ns / DURATION_UNITS[unit or "s"]


def _numeric_form(known: Numbers) -> str:
    """Return the form of dates that all numbers could have, or ""."""
    if _SERIAL_RANGE[0] <= known.min() and known.max() < _SERIAL_RANGE[1]:
        return "serial"
    could_be = known.min() >= 19_700_101 and not np.isnan(_compact_dates(known[:100])).any()
    return "yyyymmdd" if could_be and not np.isnan(_compact_dates(known)).any() else ""


def _decimals(values: Numbers) -> int:
    return next((digits for digits in range(9) if (np.abs(values.round(digits) - values) < 1e-10).all()), 9)


def _are_whole_seconds(days: Numbers) -> bool:
    """Whether serial dates fall on whole seconds, within the precision to which they were written."""
    with np.errstate(all="ignore"):
        seconds = days % 1 * DAY_S
        return bool((np.abs(seconds - seconds.round()) <= DAY_S / 2 * 10.0 ** -_decimals(days) + 1e-4).all())


def _compact_dates(values: Numbers) -> Numbers:
    """Convert YYYYMMDD, YYYYMMDDhhmm and YYYYMMDDhhmmss to seconds. Other numbers become NaN."""
    values = np.where((values > 0) & (values < 1e14) & (values == np.floor(values)), values, 0)
    stamps = (values * np.select([values < 1e8, values < 1e12], [1e6, 100], 1)).astype(np.int64)
    days, clock = np.divmod(stamps, 10**6)
    hours, minutes, seconds = clock // 10_000, clock // 100 % 100, clock % 100
    valid = (days >= 19_700_101) & (days < 21_000_000) & (hours < 24) & (minutes < 60) & (seconds < 60)
    distinct, codes = np.unique(np.where(valid, days, 0), return_inverse=True)
    dates = pd.to_datetime(distinct.astype(str), format="%Y%m%d", errors="coerce")
    midnights: Numbers = (dates - pd.Timestamp(0)).total_seconds().to_numpy()
    return np.asarray(midnights[codes] + hours * 3600 + minutes * 60 + seconds)


def holds_dates(cells: Cells) -> bool:
    """Return whether any of the first cells of a column is a date."""
    if cells.values.dtype.kind != "O":
        return bool(cells.values.dtype.kind == "M")
    filled = cells.values.head(100).dropna().astype(str).tolist()
    if all(text.strip().lower() in MISSING for text in filled):
        filled = cells.distinct[1][:100].astype(str).tolist()
    filled = [re.sub(_YEAR_LAST, r"\1 \3 \2", text) for text in filled]
    return any(_ISO_DATE.fullmatch(text) or _parse_day(text.partition(":")[0], {})[0] >= 0 for text in filled)


class _Day(NamedTuple):
    """The three fields of a date as written, and the orders that its spelling allows."""

    fields: tuple[int, ...]
    orders: tuple[str, ...]


def _read_dates(columns: Sequence[Cells], unit: str) -> Times:
    days: dict[_Day, int] = {}
    parts = [_read_clocks(cells, days) for cells in columns]
    orders = [unit] if unit in ("mdy", "dmy", "ymd") else _possible_orders(list(days))
    readings = np.array([[*(_midnight(day, order) for day in days), 0] for order in orders])
    unsure = (readings != readings[0]).any(axis=0) & ~np.isnan(readings[0])
    # Within a single day, the order changes no difference between times.
    is_one_day = len(days) == 1 and not any(((codes < 0) & ~np.isnan(clocks)).any() for codes, clocks in parts)
    for cells, (codes, _) in zip(columns, parts, strict=True):
        cells.reject(np.isnan(readings[0])[codes], f"a valid date, {DATE_FORMS[orders[0]]}")
        if unsure[codes].any() and not is_one_day:
            row = np.flatnonzero(unsure[codes]).item(0)
            choice = ", or ".join(f"{cells.unit_call(order)} for {DATE_FORMS[order]}" for order in orders)
            shown = show_cell(cells.values.iloc[row])
            raise InputError(cells.advised(f"{cells.locate(row)}: {cells.heading} {shown} is ambiguous. Use {choice}."))
    return Times([readings[0][codes] + clocks for codes, clocks in parts], True, [])


def _read_clocks(cells: Cells, days: dict[_Day, int]) -> tuple[Ints, Numbers]:
    """Return each row's position in `days`, which grows, and the seconds from that day. Position -1 is 1970-01-01."""
    clocks = _read_iso_dates(cells.values)
    codes, rows = np.full(len(clocks), -1), np.flatnonzero(np.isnan(clocks) & cells.values.notna().to_numpy())
    texts = cells.values.iloc[rows].astype(str).str.replace(_YEAR_LAST, r"\1 \3 \2", regex=True)
    head, heads = texts.str.replace(":.*", "", regex=True).factorize()
    tail, tails = texts.str.replace("^[^:]*(:?)", r"\1", regex=True).factorize()
    # Infinity marks an invalid half, and NaN an absent hour or absent minutes.
    day, hour = np.array([_parse_day(text, days) for text in heads.tolist()]).reshape(-1, 2)[head].T
    seconds, noon = np.array([_parse_minutes(text) for text in tails.tolist()]).reshape(-1, 2)[tail].T
    invalid = np.isinf(hour) | np.isinf(seconds) | (np.isnan(hour) != np.isnan(seconds))
    invalid |= hour > np.where(np.isnan(noon), 23, 12)
    hour = np.where(invalid, 0, np.nan_to_num(hour))
    hour = np.where(np.isnan(noon), hour, hour % 12 + noon)
    clocks[rows] = np.select([invalid, day < 0], [np.inf, np.nan], hour * 3600 + np.nan_to_num(seconds))
    codes[rows] = day
    cells.reject(np.isinf(clocks), _EXPECTED_DATE)
    return codes, clocks


def _read_iso_dates(values: pd.Series) -> Numbers:
    """Return the seconds of typed dates and of most ISO 8601 texts, and NaN for other cells."""
    if values.dtype.kind != "M":
        values = values.astype(str).mask(values.isna())
        if not any(_ISO_DATE.fullmatch(text) for text in values.dropna().head(1000).tolist()):
            return np.full(len(values), np.nan)
        values = values.where(values.str.len() >= 10)  # pandas would take "2024" for a date
        # Arrow is eight times faster, but reads all cells or none.
        if getattr(values.dtype, "storage", "") == "pyarrow":
            for kind in ("us", "us, tz=UTC"):
                with suppress(ValueError):
                    values.head(100).astype(f"timestamp[{kind}][pyarrow]")
                    stamps = values.astype(f"timestamp[{kind}][pyarrow]").astype("int64[pyarrow]")
                    return np.asarray(stamps.to_numpy(dtype=np.float64, na_value=np.nan) / 1e6)
    dates = pd.to_datetime(values, format="ISO8601", utc=True, errors="coerce", cache=False)
    instants = dates.dt.tz_localize(None).to_numpy().astype("datetime64[us]")
    return np.where(np.isnat(instants), np.nan, instants.astype(np.int64) / 1e6)


def _parse_day(text: str, days: dict[_Day, int]) -> tuple[int, float]:
    """Return the position of a date's day in `days`, which grows, and its hour. An empty cell has position -1."""
    text = text.strip().lower()
    match = _DAY_AND_HOUR.fullmatch(text) if len(text) < 80 else None
    if match is None:
        return -1, np.nan if text in MISSING else np.inf
    first, mark, second, third, hour = match.groups()
    fields = [int(word) if word.isdecimal() else _month(word) for word in (first, second, third)]
    orders: tuple[str, ...] = ("dmy",) if second.isalpha() or (mark == "." and fields[1] <= 12) else ("mdy", "dmy")
    if first.isalpha():
        orders = ("mdy",)
    elif len(first) > 2:
        orders = ("ymd",)
    elif len(first) == len(third) == 2:
        orders += ("ymd",)
    if 0 in fields[:2] or (mark == " " and first.isdecimal() and second.isdecimal()):
        return -1, np.inf
    return days.setdefault(_Day(tuple(fields), orders), len(days)), float(hour or "nan")


def _month(word: str) -> int:
    return next((number for number, name in enumerate(_MONTHS, 1) if name.startswith(word)), 0)


def _parse_minutes(text: str) -> tuple[float, float]:
    """Return the seconds after the hour minus the zone's offset, and on a 12-hour clock the hours to add."""
    match = _AFTER_HOUR.fullmatch(text.strip().lower()) if len(text) < 80 else None
    if match is None or (match[7] or "") not in _ZONES:
        return np.inf if text else np.nan, np.nan
    minutes, seconds, half, sign, zone_hours, zone_minutes, zone = match.groups()
    offset = int(f"{sign}1") * (int(zone_hours) * 60 + int(zone_minutes or 0)) if sign else _ZONES[zone] * 60
    return (int(minutes) - offset) * 60 + float((seconds or "0").replace(",", ".")), _HALVES.get(half, np.nan)


def _possible_orders(days: list[_Day]) -> list[str]:
    """Return the orders under which the most dates are valid."""
    days = [day for day in days if len(day.orders) > 1] or days
    orders = [order for order in ("mdy", "dmy", "ymd") if any(order in day.orders for day in days)]
    if orders[1:] and len({day.fields[2] for day in days}) <= len({day.fields[0] for day in days}):
        orders = [order for order in orders if order != "ymd"]  # a year varies less than a day
    valid = {order: sum(not np.isnan(_midnight(day, order)) for day in days) for order in orders}
    return [order for order in orders if valid[order] == max(valid.values())] or ["ymd"]


def _midnight(day: _Day, order: str) -> float:
    """Return the seconds from 1970 to a day, or NaN if it does not exist. A spelling with one order keeps that."""
    order = order if len(day.orders) > 1 else day.orders[0]
    year, month, number = (day.fields[order.index(letter)] for letter in "ymd")
    try:
        found = date(year if year > 99 else year + (2000 if year < 70 else 1900), month, number)
    except ValueError:
        return np.nan
    return float((found - date(1970, 1, 1)).days * DAY_S)
