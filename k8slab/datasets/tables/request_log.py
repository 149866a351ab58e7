"""Tell a log with one row per request from a table of samples, and add up its rows in each step."""

from collections.abc import Mapping
from typing import Final

import numpy as np
lazy import pandas as pd

from k8slab.domain.arrays import Ints, Mask
from k8slab.errors import InputError

# The key in `Series.attrs` for the seconds that each sum covers.
SUMMED_S: Final = "k8slab.summed_s"
_SECOND_US: Final = 10**6
# The intervals of evenly spaced samples may differ from their median by this share.
_JITTER: Final = 0.25
_BELOW_A_SECOND_US: Final = (1 - _JITTER) * _SECOND_US
_MAX_SUMS: Final = 5 * 10**7


def sums_by_step(
    found: Mapping[str, pd.Series], name: str, step_ns: int | None, empty: float
) -> dict[str, pd.Series] | None:
    """Return the sum of each series in each step, or None for a table of samples. All are indexed by seconds.

    The steps start at multiples of their length, and one without a row gets the value `empty`.
    """
    rows = {key: series.dropna() for key, series in found.items()}
    times_us = {key: np.rint(series.index.to_numpy() * _SECOND_US).astype(np.int64) for key, series in rows.items()}
    are_ones = all((series == 1).all() for series in rows.values())
    if not _is_log(max(times_us.values(), key=len), are_ones=are_ones, has_step=step_ns is not None):
        return None
    all_us = np.concatenate(list(times_us.values()))
    resolution_us = int(np.gcd.reduce(all_us - all_us[0]))
    if step_ns is not None:
        step_us = step_ns // 1000
    elif resolution_us % (60 * _SECOND_US) == 0:  # The times do not say in which second a request came.
        step_us = resolution_us
    else:
        step_us = _SECOND_US
    steps = pd.RangeIndex(all_us.min() // step_us, all_us.max() // step_us + 1)
    if len(steps) * len(rows) > _MAX_SUMS:
        raise InputError(f"{name}: the log covers {len(steps):,} steps. Check its times, or pass a longer step.")
    seconds = np.arange(len(steps)) * (step_us / _SECOND_US)
    sums = {
        key: series.groupby(times_us[key] // step_us).sum().reindex(steps, fill_value=empty).set_axis(seconds)
        for key, series in rows.items()
    }
    for series in sums.values():
        series.attrs[SUMMED_S] = step_us / _SECOND_US
    return sums


def looks_like_log(rows: pd.Series) -> bool:
    """Return whether values by second seem to be requests, or of several sources. A sum needs less evidence."""
    rows = rows.dropna()
    distinct_us = np.unique(np.rint(rows.index.to_numpy() * _SECOND_US).astype(np.int64))
    intervals_us = np.diff(distinct_us)
    # Exports of adjacent periods repeat only a few rows.
    if len(rows) - len(distinct_us) >= max(len(distinct_us) / 2, 2):
        return True
    if len(intervals_us) < 2:
        return False
    spacing_us, is_usual = _spacing(intervals_us)
    is_even = is_usual.mean() > 0.5
    if (rows == 1).all():
        # Samples of 1 are a second or more apart, or have no pauses. With many gaps, they still lie on a grid.
        is_sampled = is_usual.all() or (is_even and spacing_us >= _BELOW_A_SECOND_US)
        is_sampled |= np.gcd.reduce(intervals_us) > _SECOND_US
    else:
        # Some random arrivals come much closer together than the rest, unlike the readings of an imprecise timer.
        is_sampled = is_even or intervals_us.min() >= min(spacing_us / 10, _BELOW_A_SECOND_US)
    return not is_sampled


def may_be_log(rows: pd.Series) -> bool:
    """Like `looks_like_log`, but also if all values are 1 and any time repeats, since each row could be a request."""
    rows = rows.dropna()
    return bool((rows == 1).all() and not rows.index.is_unique) or looks_like_log(rows)


def _spacing(intervals_us: Ints) -> tuple[int, Mask]:
    """Return the median interval, and which intervals are close to it."""
    spacing_us = int(np.quantile(intervals_us, 0.5, method="lower"))
    return spacing_us, np.isclose(intervals_us, spacing_us, rtol=_JITTER)


def _is_log(times_us: Ints, *, are_ones: bool, has_step: bool) -> bool:
    """Return whether rows at these times are events. `are_ones` says that every value is 1.

    The first case that applies decides. The examples are times in seconds.

    1. All rows have one time (5, 5, 5): samples.
    2. Ones, with a step or at uneven times (0, 3, 10, 40): a log.
    3. Other ones: a log if two are closer than usual (0, 10, 20, 21, 31), or well within a second, as from a load
       generator (0, 0.1, 0.2). Otherwise (0, 60, 120), samples.
    4. Other values at even times, most with as many rows as the rest (0, 0, 60, 60): samples of several sources.
    5. Other values: a log if there is a step, or two are well within a second (0, 0.2, 3, 9). Otherwise
       (0, 20, 90, 300), samples.
    """
    distinct_us, rows_per_time = np.unique(times_us, return_counts=True)
    intervals_us = np.diff(distinct_us)
    if not len(intervals_us):
        return False
    spacing_us, is_usual = _spacing(intervals_us)
    is_even = is_usual.mean() > 0.5
    if are_ones and (has_step or not is_even):
        return True
    if are_ones:
        return bool(intervals_us.min() < (1 - _JITTER) * max(spacing_us, _SECOND_US))
    if is_even and np.bincount(rows_per_time).max() >= len(distinct_us) / 2:
        return False
    return bool(has_step or intervals_us.min() < _BELOW_A_SECOND_US)
