"""The steady state of a replica's queue where no formula gives it, by sampling.

That is the case under a CPU quota, with log-normal CPU times, and behind a round-robin balancer. Many copies of each
queue advance together in NumPy arrays, each by one arrival or completion per step. The seed is fixed, so a result
depends only on its setting, and is kept for later runs. Times are in periods of the quota, and work is in core-periods.
"""

import math
from collections.abc import Sequence
from itertools import groupby
from typing import Final, NamedTuple

import numpy as np
from scipy import special

from k8slab.domain.arrays import Floats, Mask

# A distribution is tabulated at these multiples of the mean CPU time, which are 2.3 % apart.
TIMES: Final = np.logspace(-3, 7, 1001)
_SEED: Final = 0
# A copy serves a number of requests in this range to warm up, and as many again that count.
_SHORTEST: Final = 64
_LONGEST: Final = 2048
_LONGEST_IF_ROUGH: Final = 512
_COPIES: Final = 512
_COPIES_IF_ROUGH: Final = 128
# The standard error comes from the differences between this many groups of copies.
_GROUPS: Final = 8
# The requests of all settings that advance together, which bounds the memory at about 150 MB.
_BATCH_REQUESTS: Final = 2**20
_KEPT_RESULTS: Final = 4096


class Setting(NamedTuple):
    """One replica under a steady load.

    cores       : the most CPU that it can use at an instant
    limit       : its quota per period, which is infinite without one
    threads     : the most requests that run at once. The others wait in order
    utilization : its load, as a share of the smaller of `cores` and `limit`
    work        : the mean CPU time of a request
    sigma       : the standard deviation of the logarithm of CPU times, or None for exponential times
    rotation    : it gets every n-th request of a Poisson process. With 1, its own arrivals are Poisson
    is_rough    : whether a small sample is enough
    """

    cores: float
    limit: float
    threads: int
    utilization: float
    work: float
    sigma: float | None
    rotation: int
    is_rough: bool

    @property
    def load(self) -> float:
        """The mean CPU usage, in cores."""
        return self.utilization * min(self.cores, self.limit)

    @property
    def copies(self) -> int:
        """The number of copies of the queue that are sampled."""
        return _COPIES_IF_ROUGH if self.is_rough else _COPIES

    @property
    def settling_requests(self) -> float:
        """The requests after which an empty queue is near its steady state."""
        squared_variation = 1.0 if self.sigma is None else math.expm1(self.sigma**2)
        # These are the relaxation time in heavy traffic, the time to fill many cores, and two periods of a quota.
        relaxation = 4 * (1 + squared_variation) / (1 - self.utilization) ** 2
        filling = 4 * (1 + squared_variation) * self.load
        return max(relaxation, filling, 2 * self.load / self.work if self.limit < self.cores else 0)

    @property
    def length(self) -> int:
        """The requests that count in each copy. It is a power of two, so that many settings can share their steps."""
        longest = _LONGEST_IF_ROUGH if self.is_rough else _LONGEST
        return int(np.clip(2 ** math.ceil(math.log2(self.settling_requests)), _SHORTEST, longest))


class Sample(NamedTuple):
    """The steady state of one setting. Response times are multiples of the mean CPU time.

    share_above : the share of responses that take longer than each of `TIMES`
    statistics  : the mean, the p95 and the p99
    error       : their largest relative standard error, which is infinite if the queue had no time to settle
    active      : the share of periods in which the replica had work
    throttled   : the share of all periods in which its quota ran out
    """

    share_above: Floats
    statistics: Floats
    error: float
    active: float
    throttled: float


# The cache of `sample_queues`, which is emptied when it exceeds _KEPT_RESULTS.
_kept: dict[Setting, Sample] = {}


def sample_queues(settings: Sequence[Setting]) -> list[Sample]:
    """Return the steady state of each setting."""
    found = {setting: sample for setting in settings if (sample := _kept.get(setting))}
    missing = sorted(set(settings) - set(found), key=lambda setting: (setting.length, setting.copies, setting.threads))
    for (length, copies), group in groupby(missing, key=lambda setting: (setting.length, setting.copies)):
        alike = list(group)
        size = _BATCH_REQUESTS // (length * copies)
        for start in range(0, len(alike), size):
            batch = alike[start : start + size]
            found.update(zip(batch, _sample_batch(batch), strict=True))
    if len(_kept) > _KEPT_RESULTS:
        _kept.clear()
    _kept.update(found)
    return [found[setting] for setting in settings]


def _sample_batch(settings: list[Setting]) -> list[Sample]:
    """Sample settings that have the same length and number of copies."""
    copies = _Copies(settings)
    # Each request takes two steps: its arrival and its completion.
    steps = 2 * settings[0].length
    # The first half of the steps is the warm-up, after which the counters of periods start anew.
    for _ in range(steps):
        copies.step()
    copies.active[:] = 0
    copies.throttled[:] = 0
    first_period = np.floor(copies.now)
    responses = np.array([copies.step() for _ in range(steps)]).T
    periods = np.floor(copies.now) - first_period
    samples = []
    for position, setting in enumerate(settings):
        own = slice(position * setting.copies, (position + 1) * setting.copies)
        all_periods = max(periods[own].sum(), 1)
        samples.append(
            _summarize(
                setting,
                responses[own] / setting.work,
                active=copies.active[own].sum() / all_periods,
                throttled=copies.throttled[own].sum() / all_periods,
            )
        )
    return samples


def _summarize(setting: Setting, responses: Floats, *, active: float, throttled: float) -> Sample:
    """Tabulate float64[copies, steps], which has NaN for the steps that were arrivals."""
    groups = [np.sort(group[~np.isnan(group)]) for group in responses.reshape(_GROUPS, -1)]
    times = np.sort(np.concatenate(groups))
    statistics = _statistics(times)
    error = math.inf
    if setting.length >= setting.settling_requests:
        spread = np.std([_statistics(group) for group in groups], axis=0, ddof=1)
        error = (spread / statistics).max() / math.sqrt(_GROUPS)
    share_above = 1 - times.searchsorted(TIMES, side="right") / len(times)
    return Sample(share_above, statistics, error, active, throttled)


def _statistics(ascending: Floats) -> Floats:
    p95, p99 = (ascending[int(level * len(ascending))] for level in (0.95, 0.99))
    return np.array([ascending.mean(), p95, p99])


def _draw_requests(setting: Setting) -> tuple[Floats, Floats]:
    """Return the arrival times and the work of the requests that all copies of a setting share.

    Each copy starts at another place in one cycle of requests. The start of the cycle is repeated at the end, so that
    the last copy does not run out of requests.
    """
    count = setting.copies * setting.length
    random = np.random.default_rng(_SEED)
    # Evenly spaced quantiles have the right number of rare, expensive requests, which independent draws would not.
    levels = (random.permutation(count) + 0.5) / count
    work = -np.log(levels) if setting.sigma is None else np.exp(setting.sigma * special.ndtri(levels))
    # The gap between every n-th event of a Poisson process has a gamma distribution.
    gaps = random.standard_gamma(setting.rotation, count)
    work *= setting.work / work.mean()
    gaps *= setting.work / setting.load / gaps.mean()
    size = count + 4 * setting.length + 1
    return np.resize(gaps, size).cumsum(), np.resize(work, size)


class _Copies:
    """The state of n copies of queues. Arrays are [n], or [n, threads] for the running requests.

    The running requests of a copy share its CPU equally. So one counter, `progress`, measures the work that each has
    received, and a request is complete when the counter reaches its entry in `complete_at`.

    arrival, work : the arrival time and the work of every request of all settings, one setting after the other
    next_arrival  : the index in those two arrays of the copy's next request to arrive
    next_start    : the same for its next request to get a thread. The requests between the two indices wait
    now           : the copy's clock. A period ends at every whole number
    quota_left    : what remains of the quota in the current period
    running       : the number of requests that have a thread
    active        : the number of periods in which the copy had work
    throttled     : the number of periods in which its quota ran out
    complete_at   : [n, threads]  infinite for a free thread
    arrived       : [n, threads]  the arrival time of each running request
    first_thread  : the flat index of the copy's first entry in the two-dimensional arrays
    """

    def __init__(self, settings: list[Setting]) -> None:
        def for_each_copy(values: list[float]) -> Floats:
            return np.repeat(np.array(values, dtype=np.float64), settings[0].copies)

        arrivals, works = zip(*map(_draw_requests, settings), strict=True)
        self.arrival = np.concatenate(arrivals)
        self.work = np.concatenate(works)
        self.cores = for_each_copy([setting.cores for setting in settings])
        self.threads = for_each_copy([setting.threads for setting in settings])
        # A quota that cannot be spent keeps infinities out of the arithmetic.
        self.quota = for_each_copy([min(setting.limit, 2 * setting.cores) for setting in settings])
        # Each copy starts at its own place in the requests of its setting.
        start_of_setting = len(arrivals[0]) * np.arange(len(settings))
        offset_of_copy = settings[0].length * np.arange(settings[0].copies)
        self.next_arrival = np.add.outer(start_of_setting, offset_of_copy).ravel()
        self.next_start = self.next_arrival.copy()
        self.now = self.arrival[self.next_arrival]
        self.quota_left = self.quota.copy()
        count = len(self.now)
        self.running = np.zeros(count)
        self.progress = np.zeros(count)
        self.active = np.zeros(count)
        self.throttled = np.zeros(count)
        width = max(setting.threads for setting in settings)
        self.complete_at = np.full((count, width), np.inf)
        self.arrived = np.zeros((count, width))
        self.first_thread = width * np.arange(count)

    def step(self) -> Floats:
        """Advance each copy to its next event. Return the response time of a completion, and NaN for an arrival."""
        # Find the request that completes first, and when it does. Until then, each running request gets as much work.
        thread = self.first_thread + self.complete_at.argmin(axis=1)
        is_busy = self.running > 0
        sharing = np.maximum(self.running, 1)
        speed = np.minimum(sharing, self.cores)
        needed = np.where(is_busy, self.complete_at.take(thread) - self.progress, 0) * sharing
        completion = self._time_after(needed, speed)

        # Advance to that completion or to the next arrival, whichever is earlier.
        arrival = self.arrival.take(self.next_arrival)
        completes = is_busy & (completion <= arrival)
        self.progress += self._run_until(np.where(completes, completion, arrival), speed * is_busy) / sharing
        response = np.where(completes, self.now - self.arrived.take(thread), np.nan)

        # Free the thread of a completed request, or count the arrival. Either event can let one waiting request start.
        self.complete_at.put(thread[completes], np.inf)
        self.running -= completes
        self.next_arrival += ~completes
        self._start((self.next_start < self.next_arrival) & (self.running < self.threads))
        return response

    def _time_after(self, work: Floats, speed: Floats) -> Floats:
        """Return when an amount of work is done, at a speed in cores for as long as each period's quota lasts."""
        refill = np.floor(self.now) + 1
        # The work that is left for later periods. It takes some whole periods, and a part of one more.
        later = work - np.minimum(self.quota_left, speed * (refill - self.now))
        per_period = np.minimum(self.quota, speed)
        # The margin keeps a rounding error from making work that just fits a quota wait for the next one.
        whole_periods = np.ceil(later / per_period - 1e-7) - 1
        after_refill = refill + whole_periods + (later - whole_periods * per_period) / speed
        # A negative number of whole periods means that the work ends within the current period.
        return np.asarray(np.where(whole_periods < 0, self.now + work / speed, after_refill))

    def _run_until(self, end: Floats, speed: Floats) -> Floats:
        """Move the clock, spend the quotas, count the periods that end, and return the work that was done."""
        period = np.floor(self.now)
        last_period = np.floor(end)
        is_refilled = last_period > period
        whole_periods = np.maximum(last_period - period - 1, 0)
        # The work has three parts: `first` in the current period, the whole periods between, and `last` in the period
        # that contains `end`. The quota limits each part.
        wanted = speed * (np.minimum(end, period + 1) - self.now)
        first = np.minimum(wanted, self.quota_left)
        last = np.minimum(speed * (end - last_period), self.quota) * is_refilled
        is_busy = speed > 0
        # The current period counts once it has ended. It was active if it has work now, or has spent some quota.
        was_active = is_busy | (self.quota_left < self.quota)
        was_throttled = wanted > self.quota_left
        self.active += (is_refilled & was_active) + whole_periods * is_busy
        self.throttled += (is_refilled & was_throttled) + whole_periods * (speed > self.quota)
        self.quota_left = np.where(is_refilled, self.quota - last, self.quota_left - first)
        self.now = end
        return np.asarray(first + whole_periods * np.minimum(speed, self.quota) + last)

    def _start(self, starts: Mask) -> None:
        """Give the oldest waiting request of some copies a free thread."""
        # A free thread has an infinite entry, so `argmax` finds one.
        thread = (self.first_thread + self.complete_at.argmax(axis=1))[starts]
        request = self.next_start[starts]
        self.complete_at.put(thread, self.progress[starts] + self.work.take(request))
        self.arrived.put(thread, self.arrival.take(request))
        self.next_start += starts
        self.running += starts
