"""Convert the samples of a recorded load to cores, by what the name of their series says about them."""

import re
from typing import Final

import numpy as np
lazy import pandas as pd

from k8slab.datasets.tables.column_units import PERCENT, any_unit, heading_unit, resource_units, states_rate
from k8slab.datasets.tables.headings import squash
from k8slab.datasets.tables.request_log import SUMMED_S
from k8slab.datasets.tables.usage_logs import measure_of
from k8slab.datasets.time_series import STATES_UNIT, cores_per_unit
from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.cluster.plausible_amounts import MAX_PLAUSIBLE_POD_CORES
from k8slab.domain.cluster.resources import CPU, MEMORY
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
# The key in `Series.attrs` that marks values which the reader has converted to cores.
_IS_IN_CORES: Final = "k8slab.cores"
# The headings of counts per period, by its length in seconds.
_PERIODS: Final = {
    60: re.compile(r"(?i)(?:/ ?|per[ _-]?)(?:m|min|minute)(?![a-z])|(?<![a-z])[rqt]pm(?![a-z])"),
    3600: re.compile(r"(?i)(?:/ ?|per[ _-]?)(?:h|hr|hour)(?![a-z])|(?<![a-z])(?:[rqt]ph|hourly)(?![a-z])"),
    86_400: re.compile(r"(?i)(?:/ ?|per[ _-]?)(?:d|day)(?![a-z])|(?<![a-z])daily(?![a-z])"),
}


def as_cores(series: pd.Series, times_ns: Ints, values: Floats, given_cores: float, *, is_given: bool) -> Floats:
    """Return the demand at each sample of a series, with NaN where `values` has it. `given_cores` is cpu_per_unit."""
    name = _measured_name(series)
    if _COUNTER_NAME.fullmatch(name):
        _warn(f"{name} is a counter, so its increase per second is used. To choose the window, query its rate(...).")
        return _rates(name, times_ns, values) * given_cores
    named_cores = cores_per_unit(name)
    # The default of 1 means that the caller gave no unit, so the unit in the name applies.
    if given_cores == 1:
        unit = other_unit(name, is_large=float(np.nanmax(values)) > MAX_PLAUSIBLE_POD_CORES)
        if unit and not (is_given or series.attrs.get(STATES_UNIT)):
            first = values[np.argmax(values > 0)] if (values > 0).any() else 0.0
            raise InputError(f"load: {name!r} seems to hold {unit}. Pass {_unit_choices(unit, first)}.")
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
    name = _measured_name(series)
    if series.attrs.get(_IS_IN_CORES) or cores_per_unit(name) != 1 or re.search("(?i)cpu|cores", name):
        return None
    if _COUNTER_NAME.fullmatch(name):
        return _rates(name, times_ns, values)
    named_s = next((seconds for seconds, pattern in _PERIODS.items() if pattern.search(name)), 1)
    return values / float(series.attrs.get(SUMMED_S) or named_s)


def _unit_choices(unit: str, value: float) -> str:
    as_cores = f"cpu_per_unit='1' for {value:g} cores"
    if unit != "percentages":
        return f"{as_cores}, or another CPU that 1 stands for"
    return (
        f"cpu_per_unit='10m' for {value / 100:g} cores, if 100 % is one core, or {as_cores}. For {value:g} % of a "
        "request or a machine, pass a hundredth of its CPU"
    )


def other_unit(heading: str, *, is_large: bool = False) -> str:
    """Return what a heading says that its series holds instead of CPU, such as "memory" or "MHz", or else "".

    `is_large` says that the values are high for cores. An unknown word in parentheses then counts as a unit.
    """
    measure = measure_of(heading)
    word = squash(heading.partition("{")[0])
    if word.endswith("bytes") or (measure and measure.resource == MEMORY):
        return "memory"
    if word.endswith(("%", "percent", "percentage", "pct")) or heading_unit(heading.partition("{")[0], [PERCENT]):
        return "percentages"
    is_known = cores_per_unit(heading) != 1 or heading_unit(heading, resource_units(CPU))
    if not (is_large or re.search("cpu|usage|load|value", word)):
        heading = heading.replace("[", "(").replace("]", ")")  # After a name, as in "web [prod]", it may be a label.
    return "" if is_known else any_unit(heading, in_parentheses=is_large and " " in heading)


def _measured_name(series: pd.Series) -> str:
    """Return the name of a series, or that of its stored metric if it is an unchanged result of `query_range`."""
    origin = series.attrs.get("prometheus")
    # pandas passes `attrs` on to derived series, such as a rate that the caller has computed from a counter.
    is_unchanged = origin and origin["query"] == series.name and origin["sum"] == series.sum()
    return str(origin["metric"] if origin and is_unchanged else series.name)


def named_as_cores(series: pd.Series) -> pd.Series:
    """Return a series that is already in cores without its name, which may state another unit. A counter keeps it."""
    series = series.rename(series.name if _COUNTER_NAME.fullmatch(str(series.name)) else None)
    series.attrs[_IS_IN_CORES] = True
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
