"""Convert the samples of a recorded load to cores, by what the name of their series says about them."""

import re
from typing import Final

import numpy as np
lazy import pandas as pd

from k8slab.datasets.tables.column_units import PERCENT, heading_unit, states_rate
from k8slab.datasets.tables.load_headings import Meaning, may_name_workload, meaning_of
from k8slab.datasets.tables.request_log import SUMMED_S
from k8slab.datasets.time_series import COUNTED, MEASURES, NAMES_WORKLOAD, STATES_UNIT, cores_per_unit
from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.notices import Notice, emit_warnings
from k8slab.errors import InputError
from k8slab.simulation.workloads.usage_tracks import almost_only_rises

# The name of a Prometheus counter. The suffix _total alone is not enough, since a column cpu_total may be a sum.
_COUNTER_NAME: Final = re.compile(r"\w+(?:_seconds_total|_total\{.*\})")
# A sum of counters has no metric name, and falls when a pod ends. Above _MAX_PLAUSIBLE_CORES, even a short series is
# reported if it rises in at least this share of its steps.
COUNTER_RISING_SHARE: Final = 0.8
_MAX_PLAUSIBLE_CORES: Final = 1000
# The headings of counts per period, by its length in seconds.
_PERIODS: Final = {
    60: re.compile(r"(?i)(?:/ ?|per[ _-]?)(?:m|min|minute)(?![a-z])|(?<![a-z])[rqt]pm(?![a-z])"),
    3600: re.compile(r"(?i)(?:/ ?|per[ _-]?)(?:h|hr|hour)(?![a-z])|(?<![a-z])(?:[rqt]ph|hourly)(?![a-z])"),
    86_400: re.compile(r"(?i)(?:/ ?|per[ _-]?)(?:d|day)(?![a-z])|(?<![a-z])daily(?![a-z])"),
}
# The headings of counts, such as CloudWatch's RequestCount, and the words that make a rate of them.
_COUNT: Final = re.compile(r"(?i:(?<![a-z])(?:count|total|sum))(?![a-z])|(?<=[a-z])(?:Count|Total|Sum)(?![a-z])")
_PER_TIME: Final = re.compile(r"(?i)(?<![a-z])(?:per|i?rate|[rqt]p[smh])(?![a-z])|/")


def as_cores(series: pd.Series, times_ns: Ints, values: Floats, given_cores: float | None) -> Floats:
    """Return the demand at each sample of a series, with NaN where `values` has it. `given_cores` is cpu_per_unit."""
    name = _measured_name(series)
    is_counter = _COUNTER_NAME.fullmatch(name) is not None
    if is_counter:
        values = _rates(name, times_ns, values)
    if given_cores is None:
        _require_cpu(series, values)
        given_cores = 1
    if is_counter:
        _warn(f"{name} is a counter, so its increase per second is used. To choose the window, query its rate(...).")
        return values * given_cores
    named_cores = cores_per_unit(name)
    if given_cores == 1:
        cores = values * named_cores
    else:
        if named_cores not in (1, given_cores):
            _warn(f"cpu_per_unit applies to the numbers of {name!r} as they are, instead of the unit in that name.")
        cores = values * given_cores
    is_rate = series.attrs.get(STATES_UNIT) or named_cores != 1 or states_rate(name)
    if not is_rate and _looks_like_counter(cores[~np.isnan(cores)]):
        subject = "The series" if name == "None" else repr(name)
        remedy = "If it is a counter, query its rate(...), or end its name in _seconds_total."
        _warn(f"{subject} keeps rising, to {np.nanmax(cores):,.6g} cores. {remedy}")
    return cores


def as_requests_per_s(series: pd.Series, times_ns: Ints, values: Floats) -> Floats | None:
    """Return the samples of a series as requests per second, or None if they are amounts of CPU."""
    heading, meaning = _telling_heading(series)
    if meaning is Meaning.CPU:
        return None
    if _COUNTER_NAME.fullmatch(name := _measured_name(series)):
        return _rates(name, times_ns, values)
    named_s = next((seconds for seconds, pattern in _PERIODS.items() if pattern.search(heading)), 1)
    return values / float(series.attrs.get(SUMMED_S) or named_s)


def heading_of_counts(series: pd.Series) -> str:
    """Return the heading of a series if it names a count without saying over which period. Otherwise ""."""
    heading, _ = _telling_heading(series)
    has_period = series.attrs.get(SUMMED_S) or _COUNTER_NAME.fullmatch(_measured_name(series))
    return heading if _COUNT.search(heading) and not (has_period or _PER_TIME.search(heading)) else ""


def _telling_heading(series: pd.Series) -> tuple[str, Meaning]:
    """Return the first text about a series that says what it measures, and its meaning."""
    headings = list(series.attrs.get(MEASURES, ()))
    name = "" if series.name is None else _measured_name(series)
    origin = series.attrs.get("prometheus", {})
    if COUNTED in headings:
        return "", Meaning.NOTHING
    # pandas passes `attrs` on, so a new name such as "cores" shows that the caller has converted the values.
    if origin.get("by_workload") and may_name_workload(name):
        headings.append(origin["query"])
    if not series.attrs.get(NAMES_WORKLOAD):
        headings.append(name)
    meanings = ((heading, meaning_of(heading)) for heading in headings)
    return next((found for found in meanings if found[1] is not Meaning.NOTHING), ("", Meaning.NOTHING))


def _require_cpu(series: pd.Series, values: Floats) -> None:
    """Raise InputError if a series is described as anything but CPU."""
    heading, meaning = _telling_heading(series)
    if meaning is not Meaning.OTHER:
        return
    first = values[np.argmax(values > 0)] if (values > 0).any() else 0.0
    as_given = f"cpu_per_unit='1' for {first * cores_per_unit(_measured_name(series)):g} cores"
    if heading_unit(heading.partition("{")[0], [PERCENT]):
        choices = (
            f"cpu_per_unit='10m' for {first / 100:g} cores, if 100 % is one core, or {as_given}. For {first:g} % of a "
            "request or a machine, pass a hundredth of its CPU"
        )
    else:
        choices = f"{as_given}, or the CPU that 1 stands for, such as cpu_per_unit='5m' for requests that take 5 ms"
    problem = f"{heading[:200]!r} does not say that the values are cores"
    raise InputError(f"load: {problem}. Give the RecordedLoad {choices}.")


def _measured_name(series: pd.Series) -> str:
    """Return the name of a series, or that of its stored metric if it is an unchanged result of `query_range`."""
    origin = series.attrs.get("prometheus")
    # pandas passes `attrs` on to derived series, such as a rate that the caller has computed from a counter.
    is_unchanged = origin and origin["query"] == series.name and origin.get("sum") == series.sum()
    return str(origin["metric"] if origin and is_unchanged else series.name)


def named_as_cores(series: pd.Series) -> pd.Series:
    """Return a series that is already in cores without its name, which may state another unit. A counter keeps it."""
    series = series.rename(series.name if _COUNTER_NAME.fullmatch(str(series.name)) else None)
    series.attrs[MEASURES] = ("cores",)
    return series


def warn_if_rounded(cores: Floats) -> None:
    """Warn if rounding to whole mCPU changes the samples by over 1 % on average."""
    milli = cores * 1000
    if np.nansum(np.abs(np.rint(milli) - milli)) > np.nansum(milli) / 100:
        _warn("rounding to whole mCPU changes it by over 1 %. For shares of a machine, give its CPU as cpu_per_unit.")


def _rates(name: str, times_ns: Ints, totals: Floats) -> Floats:
    """Return the increase per second up to the next sample. The last sample repeats the rate before it."""
    (valid,) = np.nonzero(~np.isnan(totals))
    if len(valid) < 2:
        raise InputError(f"load: the counter {name} has one sample; expected at least two for its rate")
    increases = np.diff(totals[valid])
    # As in Prometheus, a counter that falls has restarted from 0.
    increases = np.where(increases < 0, totals[valid[1:]], increases)
    per_second = increases / (np.diff(times_ns[valid]) / SECOND_NS)
    rates = np.full(len(totals), np.nan)
    rates[valid] = np.append(per_second, per_second[-1])
    return rates


def _looks_like_counter(cores: Floats) -> bool:
    if almost_only_rises(cores, np.array([0, len(cores)])):
        return True
    if len(cores) < 3 or cores.max() <= _MAX_PLAUSIBLE_CORES:
        return False
    return bool(np.mean(np.diff(cores) > 0) >= COUNTER_RISING_SHARE)


def _warn(message: str) -> None:
    emit_warnings([Notice("doubtful-unit", f"load: {message}")])
