"""Read the times in any table: numbers, durations and dates, as programs and spreadsheets write them.

A form is never guessed silently. If the cells have two readings, the error names the unit that settles it.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from contextlib import suppress
from datetime import date
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import numpy as np

from k8slab.datasets.tables.cells import AmbiguousCell
from k8slab.datasets.tables.column import MISSING, Cells, Numbers, show_cell
from k8slab.domain.arrays import Ints
from k8slab.domain.notices import Notice
from k8slab.errors import InputError
from k8slab.units import DURATION_UNITS, parse_duration

if TYPE_CHECKING:
    import pandas as pd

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
# The unit of times of day that are in order, and may pass midnight.
CLOCK: Final = "clock"
INSTANT_UNITS: Final = (*TIME_UNITS, *DATE_FORMS, CLOCK)
# No run starts after 30 years, so times of at least this many seconds are Unix times.
MIN_UNIX_SECONDS: Final = 1e9

_CLOCK: Final = re.compile(r"(?:(-?\d+)(?:-| days?,? \+?))?(\d+):([0-5]\d)(?::([0-5]\d))?([.,]\d+)?")
_PLAIN_CLOCK: Final = "(?:[0-9]{1,3}-)?[0-9]{2}:[0-5][0-9]:[0-5][0-9]"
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
_SERIAL_1970: Final = 25_569
_SERIAL_RANGE: Final = (36_526, 51_136)  # the years 2000 to 2039
_EXPECTED_DATE: Final = "a date such as 2024-01-31 14:05:00"


class Times(NamedTuple):
    """The result of `read_times`: float64[rows] for each column, whether they were dates, and any assumption."""

    seconds: list[Numbers]
    are_dates: bool
    notices: list[Notice]


def read_times(
    columns: Sequence[Cells],
    unit: str = "",
    option: str = "the unit {}",
    *,
    is_guess: bool = False,
    series: Ints | None = None,
) -> Times:
    """Read columns of points in time that are written in one form, such as submit, start and end.

    Dates count from 1970, in UTC unless they have a zone. Empty cells are NaN. The range is not checked.

    Parameters
    ----------
    columns : sequence of Cells
        The columns. The cells of one can settle the form of another.
    unit : str, optional
        One of `INSTANT_UNITS`. By default, numbers are seconds unless they look like dates.
    option : str, optional
        How the user states a unit, for messages. "{}" stands for the unit.
    is_guess : bool, default False
        Whether the unit comes from a heading. It is then checked against the numbers.
    series : int64[rows], optional
        If the rows are samples, the code of each row's series. Clock times should not fall back within a series.
    """
    dated = [cells for cells in columns if _holds_dates(cells)]
    if dated:
        for cells in columns:
            if not _holds_dates(cells):
                cells.reject(~np.isnan(cells.numbers(expected=_EXPECTED_DATE)), f"a date, as in {dated[0].heading}")
        dates = _read_dates(columns, unit, option)
        return dates if series is None else dates._replace(notices=_repeated_hour(columns[0], dates.seconds[0], series))
    if unit == CLOCK:
        return Times(_past_midnight(columns, series), False, [])
    numbers = [read_durations(cells, unit if unit in TIME_UNITS else "", option) for cells in columns]
    known = np.concatenate(numbers)
    known = known[~np.isnan(known)]
    form = unit
    notices = _falling_clock(columns[0], numbers[0], option, series)
    if is_guess and unit in TIME_UNITS and len(known):
        notices += _other_unit(columns[0], known, unit, option)
    if not unit and len(known) and _numeric_form(known) and all(map(_holds_numbers, columns)):
        form = _numeric_form(known)
        cells, values = next(pair for pair in zip(columns, numbers, strict=True) if not np.isnan(pair[1]).all())
        row = int(np.argmin(np.isnan(values)))
        found = f"{cells.locate(row)}: {cells.heading} {show_cell(values[row])}"
        if form == "serial" and not (_decimals(known) >= 6 and _are_whole_seconds(known)):
            remedy = f"Choose with {option.format('serial')}, or with {option.format('s')}."
            problem = f"{found} is ambiguous: the column could hold {DATE_FORMS[form]} or seconds. {remedy}"
            raise InputError(cells.advised(problem))
        message = f"{found} and the other times were read as {DATE_FORMS[form]}. For seconds, use {option.format('s')}."
        notices.append(Notice("assumed-dates", message))
    if form == "serial":
        digits = 0 if _are_whole_seconds(known) else 3
        numbers = [((values - _SERIAL_1970) * DAY_S).round(digits) for values in numbers]
    elif form in DATE_FORMS:
        for at, (cells, values) in enumerate(zip(columns, numbers, strict=True)):
            numbers[at] = _compact_dates(values)
            cells.reject(np.isnan(numbers[at]) & ~np.isnan(values), "a date such as 20240131 or 20240131140500")
    return Times(numbers, form in DATE_FORMS, notices)


def since_first_time_of_day(cells: Cells, seconds: Numbers, notices: list[Notice], remedy: str) -> Numbers:
    """Let samples at times of day count from the first, and add a notice. `remedy` says how to keep their times."""
    is_late_text = cells.values.dtype.kind == "O" and seconds.min() > 0
    if not (is_late_text and all(_TIME_OF_DAY.fullmatch(str(cell).strip()) for cell in cells.distinct()[1])):
        return seconds
    reading = "which was read as a time of day, and as the start of the run"
    message = f"{cells.describe(int(seconds.argmin()))}, {reading}. If it is the time since that start, {remedy}."
    notices.append(Notice("doubtful-time", message))
    return np.asarray((seconds - seconds.min()).round(6))


def _holds_numbers(cells: Cells) -> bool:
    """Return whether a column of valid times has only plain numbers, and no duration such as 11:30:00 or 12h."""
    if cells.values.dtype.kind != "O":
        return bool(cells.values.dtype.kind != "m")
    return not cells.distinct()[1].astype(str).str.contains(r":|\d ?[a-df-zA-DF-Zµ]").any()


def _other_unit(cells: Cells, seconds: Numbers, unit: str, option: str) -> list[Notice]:
    """Return a notice if times lie early in 1970, but are recent dates in a longer unit."""
    # The times of a trace can start minutes after 0, but then they do not all lie close together.
    if seconds.min() < DAY_S and not 0 < np.ptp(seconds) < seconds.min() / 20:
        return []
    for other in ("s", "ms", "us"):
        factor = TIME_UNITS[other] / TIME_UNITS[unit]
        if factor > 1 and _numeric_form(seconds * factor / DAY_S + _SERIAL_1970) == "serial":
            day = np.datetime64(int(seconds.min() * factor // DAY_S), "D")
            found = f"{cells.describe(0)}. It was read in {unit}, as a time in 1970, but in {other} it is near {day}"
            return [Notice("doubtful-time", f"{found}. Choose with {option.format(other)} or {option.format(unit)}.")]
    return []


def _falling_clock(cells: Cells, seconds: Numbers, option: str, series: Ints | None) -> list[Notice]:
    """Return a notice if times of day fall back. Rows that are no samples may be in any order."""
    import pandas as pd

    if not len(seconds) or not _CLOCK.fullmatch(str(cells.values.iloc[0])) or (seconds >= DAY_S).any():
        return []
    steps = pd.Series(seconds).groupby(np.zeros(len(seconds)) if series is None else series).diff().to_numpy()
    falls = np.flatnonzero(steps < 0)
    passes_midnight = (steps[falls] <= -DAY_S / 2).all()
    if not len(falls) or not (passes_midnight or (series is not None and (steps > 0).any())):
        return []
    remedy = f"If the times pass midnight, use {option.format(CLOCK)}. Otherwise, sort the rows or add the dates."
    return [Notice("doubtful-time", f"{cells.describe(falls[0])}, which is earlier than the time before it. {remedy}")]


def _repeated_hour(cells: Cells, seconds: Numbers, series: Ints) -> list[Notice]:
    """Return a notice if samples are in order but for one step back of almost an hour at night."""
    steps = np.where(np.diff(series) == 0, np.diff(seconds), 0)
    falls = np.flatnonzero(steps < 0)
    if len(falls) != 1 or not (-3600 < steps[falls[0]] < -1800 and 3600 <= seconds[falls[0]] % DAY_S < 4 * 3600):
        return []
    remedy = "If daylight saving time ended, export the times in UTC, or give a load its step."
    return [Notice("doubtful-time", f"{cells.describe(falls[0] + 1)}, so the clock falls back. {remedy}")]


def _past_midnight(columns: Sequence[Cells], series: Ints | None) -> list[Numbers]:
    """Read times of day. A day starts where the first column falls back, and the other columns follow within a day."""
    import pandas as pd

    for cells in columns:
        is_clock = cells.values.astype(str).str.contains(":", na=False) | cells.values.isna()
        cells.reject(~is_clock.to_numpy(), "a time of day, such as 23:59:00")
    first, *others = (read_durations(cells, "min").round(6) for cells in columns)
    # Only series that are listed one after another count their days separately.
    blocks = series if series is not None and (np.diff(series) >= 0).all() else np.zeros(len(first))
    steps = pd.Series(first).ffill().groupby(blocks).diff()
    columns[0].reject(((steps < 0) & (steps > -DAY_S / 2)).to_numpy(), "times in order, at most 12 hours apart")
    first = first + (steps < 0).groupby(blocks).cumsum().to_numpy() * DAY_S
    return [first, *(first + (other - first).round(6) % DAY_S for other in others)]


def read_durations(cells: Cells, unit: str = "", option: str = "the unit {}") -> Numbers:
    """Return a column of durations in seconds, with NaN for empty cells. The arguments are those of `read_times`."""
    if cells.values.dtype.kind == "m":
        return np.asarray(cells.values.dt.total_seconds().to_numpy(dtype=np.float64, na_value=np.nan))
    scale = TIME_UNITS[unit or "s"]
    expected = f"a number, a duration such as 1h30m or 01:30:00, or {_EXPECTED_DATE}"
    values = cells.numbers(lambda text: _read_cell(text, unit, option), expected, lambda x: _clocks(x) / scale)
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


def _clocks(texts: pd.Index[str]) -> Numbers:
    """Return the seconds of "02:30:00" and "1-02:30:00", the usual forms in large logs, and NaN for other texts."""
    is_clock = np.asarray(texts.str.fullmatch(_PLAIN_CLOCK), dtype=np.bool_)
    padded = "".join([text.rjust(12, "0") for text in texts[is_clock].tolist()])
    digits = np.frombuffer(padded.encode(), dtype=np.uint8).reshape(-1, 12) - ord("0")
    seconds = np.full(len(texts), np.nan)
    seconds[is_clock] = digits @ np.array([100 * DAY_S, 10 * DAY_S, DAY_S, 0, 36_000, 3600, 0, 600, 60, 0, 10, 1])
    return seconds


def _read_cell(text: str, unit: str, option: str) -> float:
    """Return a number, a clock time or a duration, in `unit`. For "01:30", the unit is that of the last field.

    >>> [_read_cell(text, "", "") for text in ("2.5", "1h30m", "1-00:00:05", "1 days 00:00:30", "PT1M")]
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
            choice = f"{option.format('s')} for minutes and seconds, or {option.format('min')} for hours and minutes"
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
    import pandas as pd

    values = np.where((values > 0) & (values < 1e14) & (values == np.floor(values)), values, 0)
    stamps = (values * np.select([values < 1e8, values < 1e12], [1e6, 100], 1)).astype(np.int64)
    days, clock = np.divmod(stamps, 10**6)
    hours, minutes, seconds = clock // 10_000, clock // 100 % 100, clock % 100
    valid = (days >= 19_700_101) & (days < 21_000_000) & (hours < 24) & (minutes < 60) & (seconds < 60)
    distinct, codes = np.unique(np.where(valid, days, 0), return_inverse=True)
    dates = pd.to_datetime(distinct.astype(str), format="%Y%m%d", errors="coerce")
    midnights: Numbers = (dates - pd.Timestamp(0)).total_seconds().to_numpy()
    return np.asarray(midnights[codes] + hours * 3600 + minutes * 60 + seconds)


def _holds_dates(cells: Cells) -> bool:
    if cells.values.dtype.kind != "O":
        return bool(cells.values.dtype.kind == "M")
    filled = cells.values.head(100).dropna().astype(str).tolist()
    if all(text.strip().lower() in MISSING for text in filled):
        filled = cells.distinct()[1][:100].astype(str).tolist()
    filled = [re.sub(_YEAR_LAST, r"\1 \3 \2", text) for text in filled]
    return any(_ISO_DATE.fullmatch(text) or _parse_day(text.partition(":")[0], {})[0] >= 0 for text in filled)


class _Day(NamedTuple):
    """The three fields of a date as written, and the orders that its spelling allows."""

    fields: tuple[int, ...]
    orders: tuple[str, ...]


def _read_dates(columns: Sequence[Cells], unit: str, option: str) -> Times:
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
            choice = ", or ".join(f"{option.format(order)} for {DATE_FORMS[order]}" for order in orders)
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


def _read_iso_dates(values: pd.Series[Any]) -> Numbers:
    """Return the seconds of typed dates and of most ISO 8601 texts, and NaN for other cells."""
    import pandas as pd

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
