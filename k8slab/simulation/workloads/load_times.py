"""Find the step of a recorded load, and the times at which its samples are missing."""

from collections.abc import Mapping
from datetime import datetime
from typing import Any, Final

import numpy as np
import numpy.typing as npt

from k8slab.datasets.start_date import seconds_since_1970
from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.dates import date_text
from k8slab.domain.instants import DAY_NS, HOUR_NS, SECOND_NS
from k8slab.errors import InputError
from k8slab.simulation.workloads.usage_tracks import GAP_STEPS, SAMPLES_FOR_OWN_STEP, Samples
from k8slab.units import format_duration

# A long gap is filled at a coarser step, so that it gets about this many points at most.
_MAX_POINTS_PER_GAP: Final = 1000
# A series is regular if this share of its intervals is within a quarter of its step.
_REGULAR_SHARE: Final = 0.8
# A rate has no value during its first window, so this many samples may be missing at the start.
_FEW_SAMPLES: Final = 5


def median_step(times_ns: Ints) -> int:
    """Return the usual time between two samples, or a second if there is only one."""
    return _lower_median(np.diff(times_ns))


def shifted_samples(times_ns: Ints, values: npt.NDArray[Any], offset_ns: int) -> tuple[Ints, npt.NDArray[Any]]:
    """Add an offset to the times. The last sample at or before time 0, or else the first, then holds from time 0."""
    times_ns = times_ns + offset_ns
    first = max(int(np.searchsorted(times_ns, 0, side="right")) - 1, 0)
    return np.append(0, times_ns[first + 1 :]), values[first:]


def start_offset_ns(first_s: float | None, start: str | datetime | None) -> int:
    """Return the time that the argument `start` cuts off, given the Unix time at which the samples begin."""
    if start is None or first_s is None:
        return 0
    return max(round((seconds_since_1970(start, "load") - first_s) * SECOND_NS), 0)


def refuse_late_start(times_ns: Ints, values: Floats, first_s: float | None, start: str | datetime | None) -> None:
    """Raise InputError if a load has no value for a long time from time 0, which would make it constant there.

    `first_s` is the Unix time of the first of `times_ns`, if they have dates. `start` is the date of time 0.
    """
    is_known = ~np.isnan(values)
    if is_known[0] or not is_known.any():
        return
    known_ns = int(times_ns[is_known.argmax()])
    start_ns = start_offset_ns(first_s, start)
    step_ns = median_step(times_ns)
    few_samples_ns = max(min(_FEW_SAMPLES * step_ns, DAY_NS), step_ns)
    small_part_ns = min((int(times_ns[-1]) - start_ns) // 10, HOUR_NS)
    if known_ns - start_ns <= max(few_samples_ns, small_part_ns):
        return
    problem = f"the first sample is {format_duration(known_ns - start_ns)} after the start"
    filling = "gaps='zero' if there was no load before it, or gaps='hold' to use its value there"
    if first_s is None:
        raise InputError(f"load: {problem}. Remove the rows before it, or pass {filling}.")
    date = date_text(first_s + known_ns / SECOND_NS)
    raise InputError(
        f"load: {problem}, at {date}. A server may have deleted older samples: by default, Prometheus keeps 15 days. "
        f"Pass start={date!r} to begin there, {filling}."
    )


def with_missing_samples(times_ns: Ints, values: Floats, step_ns: int) -> Samples:
    """Insert NaN at each step for which the series has no sample."""
    missing = []
    for before in np.flatnonzero(np.diff(times_ns) > GAP_STEPS * step_ns).tolist():
        first_ns = times_ns[before] + step_ns
        stop_ns = times_ns[before + 1] - step_ns // 2
        missing.append(np.arange(first_ns, stop_ns, max(step_ns, (stop_ns - first_ns) // _MAX_POINTS_PER_GAP)))
    if not missing:
        return Samples(times_ns, values)
    missing_ns = np.concatenate(missing)
    positions = np.searchsorted(times_ns, missing_ns)
    return Samples(np.insert(times_ns, positions, missing_ns), np.insert(values, positions, np.nan))


def with_gaps_of_table(series: Mapping[str, Samples], *, expects_gaps: bool) -> dict[str, Samples]:
    """Insert NaN where each series of one table lacks a sample, also before its first sample and after its last.

    A series keeps its own times. If all share one clock, it takes those of the others, unless it has a regular step
    and the caller expects no gaps.
    """
    all_ns = np.unique(np.concatenate([samples.at_ns for samples in series.values()]))
    if all(len(samples.at_ns) == len(all_ns) for samples in series.values()):
        return dict(series)
    intervals = np.concatenate([np.diff(samples.at_ns) for samples in series.values()])
    # With separate clocks, the samples of two series are closer together than any two of one series.
    shares_clock = not len(intervals) or np.diff(all_ns).min() >= intervals.min()
    table_step_ns = _lower_median(intervals)
    longest_ns = max(np.ptp(samples.at_ns) for samples in series.values())
    completed = {}
    for name, (times_ns, values) in series.items():
        has_own_step = len(times_ns) >= SAMPLES_FOR_OWN_STEP
        step_ns = median_step(times_ns) if has_own_step else table_step_ns
        is_regular = has_own_step and np.isclose(np.diff(times_ns), step_ns, rtol=0.25).mean() >= _REGULAR_SHARE
        if shares_clock and (expects_gaps or not is_regular):
            completed[name] = Samples(all_ns, np.full(len(all_ns), np.nan))
            completed[name].value[np.searchsorted(all_ns, times_ns)] = values
            continue
        # A series that is as long as the others may be up to a step behind them or ahead of them, and lack nothing.
        is_shorter = longest_ns - np.ptp(times_ns) > step_ns / 2
        least_gap_ns = step_ns / 2 if is_shorter and not shares_clock else step_ns
        before = all_ns[:1] if times_ns[0] - all_ns[0] >= least_gap_ns else all_ns[:0]
        after = all_ns[-1:] if all_ns[-1] - times_ns[-1] >= least_gap_ns else all_ns[:0]
        padded = np.pad(values, (len(before), len(after)), constant_values=np.nan)
        completed[name] = with_missing_samples(np.concatenate([before, times_ns, after]), padded, step_ns)
    return completed


def _lower_median(intervals_ns: Ints) -> int:
    return int(np.quantile(intervals_ns, 0.5, method="lower")) if len(intervals_ns) else SECOND_NS
