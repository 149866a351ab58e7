"""Published models of the jobs of parallel machines. A released suite uses them, so their output is fixed.

Sizes, run times and arrivals follow Lublin and Feitelson, "The Workload on Parallel Supercomputers: Modeling the
Characteristics of Rigid Jobs", JPDC 2003, with the parameters that do not separate batch from interactive jobs.
Estimates follow Tsafrir, Etsion and Feitelson, "Modeling User Runtime Estimates", JSSPP 2005.

Logarithms and powers come from `decimal`, because those of NumPy can differ between machines in the last bit.
"""

from bisect import bisect_left
from decimal import ROUND_HALF_EVEN, Context, Decimal
from functools import cache
from typing import Final, NamedTuple

import numpy as np

from k8slab.datasets.suites.draws import Draws
from k8slab.domain.arrays import Floats, Ints

HOUR_S: Final = 3600
_DECIMAL: Final = Context(prec=20, rounding=ROUND_HALF_EVEN, Emin=-9999, Emax=9999, traps=[])
# Continuous distributions are tabulated at this many points for each unit of their logarithm.
_STEPS: Final = 32


class _Gamma(NamedTuple):
    """A gamma distribution."""

    shape: float
    scale: float

    def density(self, x: float) -> float:
        """Return the density, relative to that at the mean."""
        mean = self.shape * self.scale
        return _exp((self.shape - 1) * _log(x / mean) - (x - mean) / self.scale)


# The shares of all jobs that have one processor, and that are parallel with a power of two as their size.
_SERIAL_SHARE: Final = 0.244
_POWER_OF_TWO_SHARE: Final = 0.576
# The base-2 logarithm of a parallel job's size is uniform in a lower or an upper range. The upper one ends at the size
# of the machine.
_LEAST_LOG_SIZE: Final = 0.8
_UPPER_RANGE: Final = 2.5
_LOWER_RANGE_SHARE: Final = 0.86
# The natural logarithm of a run time in seconds has one of two distributions. Wider jobs are less often short.
_SHORT: Final = _Gamma(4.2, 0.94)
_LONG: Final = _Gamma(312, 0.03)
_SHORT_SHARE: Final = 0.78
_SHORT_SHARE_PER_PROCESSOR: Final = -0.0054
_MAX_LOG_RUN: Final = 12
# The natural logarithm of the seconds between arrivals, at the mean rate of a day.
_GAP: Final = _Gamma(10.2303 * 1.0225, 0.4871)
_MAX_LOG_GAP: Final = 13
# The half hour of an arrival. The model's day starts at 05:00, which has the number 11, and ends with the number 58.
_HALF_HOUR: Final = _Gamma(8.1737, 3.9631)
_FIRST_HALF_HOUR: Final = 11
_HALF_HOURS: Final = 48

# The *head* is the 20 popular estimates, which 89 % of the jobs use: the time limit of the machine, the times in
# `_COMMON_MINUTES`, and multiples of `_ROUND_HOURS`. The *tail* is the rare estimates of the other jobs.
_HEAD: Final = 20
_HEAD_PERCENT: Final = 89
_COMMON_MINUTES: Final = (5, 10, 15, 20, 30, 60, 120, 180, 240, 300, 360, 480, 600, 720, 1080)
_ROUND_HOURS: Final = (200, 100, 50, 10, 5, 2, 1)
# The rank in popularity of the limit, and of the other 19 estimates from the shortest on, in three logs.
_POPULARITY: Final = (
    (1, 3, 4, 2, 12, 9, 8, 18, 6, 7, 11, 20, 16, 5, 14, 13, 10, 15, 17, 19),  # CTC SP2
    (1, 4, 10, 14, 20, 2, 3, 7, 12, 6, 19, 5, 18, 16, 9, 17, 15, 13, 8, 11),  # KTH SP2
    (1, 6, 5, 3, 7, 2, 18, 19, 4, 11, 20, 9, 10, 14, 13, 16, 15, 17, 8, 12),  # SDSC Blue Horizon
)
# The number of estimates in the tail, as the model gives it for 1,000 jobs.
_TAIL: Final = 15


def sizes(draws: Draws, count: int, processors: int) -> Ints:
    """Return the processors of each job, on a machine whose size is a power of two."""
    # Draw the base-2 logarithm of each size from the lower range, up to `middle`, or from the upper range.
    highest = processors.bit_length() - 1
    middle = highest - _UPPER_RANGE
    is_lower = draws.uniform(count) < _LOWER_RANGE_SHARE
    within = draws.uniform(count)
    log_size = np.where(is_lower, _LEAST_LOG_SIZE + within * (middle - _LEAST_LOG_SIZE), middle + within * _UPPER_RANGE)

    # One more draw makes a job serial, rounds its size to a power of two, or rounds its size to any whole number.
    kind = draws.uniform(count)
    size = 1 << np.rint(log_size).astype(np.int64)
    is_other = kind >= _SERIAL_SHARE + _POWER_OF_TWO_SHARE
    size[is_other] = [round(_exp(value)) for value in (log_size[is_other] * _log(2)).tolist()]
    size[kind < _SERIAL_SHARE] = 1
    return size


def run_times(draws: Draws, size: Ints) -> Ints:
    """Return the run time in seconds of jobs of these sizes."""
    count = len(size)
    is_short = draws.uniform(count) < _SHORT_SHARE + _SHORT_SHARE_PER_PROCESSOR * size
    short_s = _log_gamma(draws, count, _SHORT, _MAX_LOG_RUN)
    long_s = _log_gamma(draws, count, _LONG, _MAX_LOG_RUN)
    return np.where(is_short, short_s, long_s).astype(np.int64)


def submit_times(draws: Draws, count: int, span_s: float) -> Ints:
    """Return sorted arrival times in seconds from midnight on, at a mean rate of `count` jobs in `span_s`."""
    elapsed = np.cumsum(_log_gamma(draws, count, _GAP, _MAX_LOG_GAP))
    # The gaps are scaled before the daily cycle is applied, so that a day has 24 hours at every load.
    days, part = np.divmod(elapsed * (span_s / elapsed[-1]) / (24 * HOUR_S), 1)
    # `part` is a fraction of one day's arrivals. Find the half hour in which the daily cycle reaches that fraction,
    # and interpolate within the half hour.
    bounds = _daily_shares()
    half_hour = np.searchsorted(bounds, part, side="right") - 1
    within = (part - bounds[half_hour]) / np.diff(bounds)[half_hour]
    return np.asarray((days * _HALF_HOURS + half_hour + within) * (HOUR_S // 2)).astype(np.int64)


def estimates(draws: Draws, run_s: Ints, limit_s: int) -> Ints:
    """Return an estimate for each job, between its run time and a limit of at least 18 hours."""
    unused = _sorted_estimates(draws, len(run_s), limit_s)
    estimate_s = np.full(len(run_s), limit_s)
    # From the longest job on, each takes one of the unused estimates that cover it. If none does, it keeps the limit.
    longest_first = np.argsort(-run_s, kind="stable")
    for job, draw in zip(longest_first.tolist(), draws.uniform(len(run_s)).tolist(), strict=True):
        first_covering = bisect_left(unused, run_s.item(job))
        covering_count = len(unused) - first_covering
        if covering_count > 0:
            estimate_s[job] = unused.pop(first_covering + int(draw * covering_count))
    return estimate_s


def _sorted_estimates(draws: Draws, count: int, limit_s: int) -> list[int]:
    """Draw estimates in seconds that belong to no job yet, and return them from the shortest on."""
    # The popular estimates take their ranks from one of the three logs, and the rare estimates get random ranks.
    log = draws.below(len(_POPULARITY), 1).item()
    head_ranks = np.array(_POPULARITY[log]) - 1
    tail_ranks = draws.permutation(_TAIL)
    # Each possible estimate, and the percentage of jobs that use it.
    values_s = np.array([*_head_times(limit_s), *_tail_times(limit_s)])
    percent = [*_head_percent()[head_ranks], *_tail_percent()[tail_ranks]]
    drawn_s = values_s[draws.weighted(percent, count)]
    return sorted(drawn_s.tolist())


def _head_times(limit_s: int) -> list[int]:
    """Return the limit, and the other popular estimates from the shortest on."""
    times = [limit_s, *(60 * minutes for minutes in _COMMON_MINUTES)]
    for hours in _ROUND_HOURS:
        times += reversed(range(hours * HOUR_S, limit_s, hours * HOUR_S))
    distinct = list(dict.fromkeys(times))
    others = distinct[1:_HEAD]  # Position 0 is the limit.
    return [limit_s, *sorted(others)]


def _tail_times(limit_s: int) -> list[int]:
    """Return the rare estimates in whole minutes. They are denser among short times."""
    # The constants here and in the next two functions are the fitted parameters of the model of estimates.
    bend = 1 + 12.1039 * _power(_HEAD + _TAIL, -0.6026)
    ranks = [rank / _TAIL for rank in range(1, _TAIL + 1)]
    return [60 * round(limit_s / 60 * (bend - 1) * rank / (bend - rank)) for rank in ranks]


@cache
def _head_percent() -> Floats:
    """Return the percentage of jobs with each popular estimate, from the most popular on."""
    others = np.array([14.0491 * _exp(-0.177531 * rank) + 0.462513 for rank in range(2, _HEAD + 1)])
    return np.array([_HEAD_PERCENT - np.cumsum(others)[-1], *others])


@cache
def _tail_percent() -> Floats:
    weights = np.array([_power(rank, -2.267) for rank in range(_HEAD + 1, _HEAD + _TAIL + 1)])
    return np.asarray(weights * (100 - _HEAD_PERCENT) / np.cumsum(weights)[-1])


@cache
def _daily_shares() -> Floats:
    """Return the share of a day's arrivals before each half hour, and a final 1."""
    numbers = range(_FIRST_HALF_HOUR, _FIRST_HALF_HOUR + _HALF_HOURS)
    weights_from_five = [_HALF_HOUR.density(number) for number in numbers]
    weights_from_midnight = np.roll(weights_from_five, _FIRST_HALF_HOUR - 1)
    totals = np.cumsum([0, *weights_from_midnight])
    return np.asarray(totals / totals[-1])


def _log_gamma(draws: Draws, count: int, gamma: _Gamma, limit: int) -> Floats:
    """Return values whose natural logarithm has a gamma distribution that is cut off at a limit."""
    # Draw a step of the tabulated distribution, and then a uniform value between the edges of the step.
    step = draws.weighted(_step_weights(gamma, limit), count)
    edges = _step_edges(limit)
    return np.asarray(edges[step] + draws.uniform(count) * np.diff(edges)[step])


@cache
def _step_weights(gamma: _Gamma, limit: int) -> Floats:
    return np.array([gamma.density((step + 0.5) / _STEPS) for step in range(limit * _STEPS)])


@cache
def _step_edges(limit: int) -> Floats:
    return np.array([_exp(step / _STEPS) for step in range(limit * _STEPS + 1)])


def _exp(x: float) -> float:
    return float(_DECIMAL.exp(Decimal.from_float(x)))


def _log(x: float) -> float:
    return float(_DECIMAL.ln(Decimal.from_float(x)))


def _power(base: float, exponent: float) -> float:
    return _exp(exponent * _log(base))
