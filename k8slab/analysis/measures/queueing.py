"""Response times of M/M/c queues with any amount of CPU, of tabulated queues, and of mixtures of queues."""

from typing import Final, NamedTuple

import numpy as np
from scipy import special

from k8slab.domain.arrays import Floats, Ints

# The steady state has no finite wait at a utilization of 1, but a queue never gets there in finite time.
MIN_SLACK: Final = 0.02
# Quantiles are bracketed between these times, in seconds, and found to 6 digits.
_SHORTEST_S: Final = 1e-9
_LONGEST_S: Final = 1e12
_BISECTIONS: Final = 26


class Queues(NamedTuple):
    """The distribution of the response time in each of n queues. All times are float64[n], in seconds.

    delay_s        : the fixed time behind a backlog
    waiting        : the probability that all workers are busy when a request arrives
    wait_s         : the mean wait of such a request, which is exponential
    busy_service_s : the mean of its service time, which is exponential too
    service_s      : the same for the other requests
    """

    delay_s: Floats
    waiting: Floats
    wait_s: Floats
    busy_service_s: Floats
    service_s: Floats

    @classmethod
    def steady(cls, cores: Floats, load: Floats, cpu_time_s: float) -> Queues:
        """Return queues without a backlog, given the load in cores. Each has a worker per core, rounded up.

        Busy workers share the cores. The mean is exact, and so is the distribution for whole cores or below one core.
        """
        workers = np.ceil(cores.round(6))
        utilization = np.minimum(load / cores, 1)
        # `blocking` is Erlang's B formula for one worker less: the probability that exactly that many workers are busy,
        # given that no more are. `waiting` follows from it, and is Erlang's C formula.
        offered = utilization * cores
        poisson = np.exp(special.xlogy(workers - 1, offered) - offered - special.gammaln(workers))
        blocking = poisson / special.gammaincc(workers, offered)
        waiting = blocking * utilization / (1 - utilization + blocking * utilization)
        # Above a utilization of 1, random fluctuations add about as much to the backlog as they cause below it.
        slack = np.maximum(np.abs(cores - load), MIN_SLACK * cores)
        busy_service_s = cpu_time_s * workers / cores
        service_s = cpu_time_s + blocking * (busy_service_s - cpu_time_s)
        return cls(np.zeros(len(cores)), waiting, cpu_time_s / slack, busy_service_s, service_s)

    def mean_s(self) -> Floats:
        """Return the mean response times."""
        return self.delay_s + self.waiting * (self.wait_s + self.busy_service_s) + (1 - self.waiting) * self.service_s

    def share_above(self, time_s: Floats | float) -> Floats:
        """Return the probability that a response takes longer than a time."""
        rest_s = np.maximum(time_s - self.delay_s, 0)
        # The remaining time in units of the two means. A request that waits takes the sum of two exponential times.
        served = rest_s / self.busy_service_s
        waited = rest_s / self.wait_s
        # With exprel, the tail of that sum stays exact when the two means are equal.
        added = served * np.exp(-np.minimum(served, waited)) * special.exprel(-np.abs(served - waited))
        after_wait = np.exp(-served) + added
        return np.asarray(self.waiting * after_wait + (1 - self.waiting) * np.exp(-rest_s / self.service_s))

    def excess_s(self, time_s: float) -> Floats:
        """Return the mean time by which responses exceed a time that is not below the delay."""
        rest_s = time_s - self.delay_s
        # Exponential times have no memory, so each phase that is not over adds its mean.
        served_at_once = (1 - self.waiting) * np.exp(-rest_s / self.service_s)
        still_waiting = self.waiting * np.exp(-rest_s / self.wait_s)
        served_later = self.share_above(time_s) - served_at_once
        return served_at_once * self.service_s + still_waiting * self.wait_s + served_later * self.busy_service_s


class TabulatedQueues(NamedTuple):
    """The distribution of the response time in each of n queues, as a row of a table.

    delay_s : float64[n]     the fixed time behind a backlog
    curve   : int64[n]       the row of the table
    unit_s  : float64[n]     the unit of `mean` and `times`
    mean    : float64[n]     the mean response time without the delay
    table   : float64[C, T]  the share of responses that take longer than each time
    times   : float64[T]     a geometric series
    """

    delay_s: Floats
    curve: Ints
    unit_s: Floats
    mean: Floats
    table: Floats
    times: Floats

    def mean_s(self) -> Floats:
        """Return the mean response times."""
        return self.delay_s + self.unit_s * self.mean

    def share_above(self, time_s: Floats | float) -> Floats:
        """Return the probability that a response takes longer than a time."""
        return self._look_up(self.table, time_s)

    def excess_s(self, time_s: float) -> Floats:
        """Return the mean time by which responses exceed a time that is not below the delay."""
        areas = np.diff(self.times, append=self.times[-1]) * (self.table + np.roll(self.table, -1, axis=1)) / 2
        tails = areas[:, ::-1].cumsum(axis=1)[:, ::-1]
        # As a share of the whole area, so that the error of the table cancels.
        return np.asarray(self.unit_s * self.mean * self._look_up(tails / tails[:, :1], time_s))

    def _look_up(self, table: Floats, time_s: Floats | float) -> Floats:
        rest = np.clip((time_s - self.delay_s) / self.unit_s, self.times[0], self.times[-2])
        # The times are a geometric series, so a logarithm gives the fractional column. Interpolate between two columns.
        position = np.log(rest / self.times[0]) / np.log(self.times[1] / self.times[0])
        column = position.astype(np.int64)
        before = table[self.curve, column]
        return np.asarray(before + (position - column) * (table[self.curve, column + 1] - before))


class Part(NamedTuple):
    """Some queues, with the group and the number of requests of each."""

    queues: Queues | TabulatedQueues
    group: Ints
    requests: Floats


class Mixture(NamedTuple):
    """The requests of G groups of queues. All results are float64[G].

    parts     : the queues
    failed    : float64[G]  further requests, which get no response
    timeout_s : the time of a failed request, and the longest time of any other
    """

    parts: list[Part]
    failed: Floats
    timeout_s: float

    def counts(self) -> Floats:
        """Return the number of requests."""
        return self.failed + self._summed([np.ones(len(part.group)) for part in self.parts])

    def total_times_s(self) -> Floats:
        """Return the sum of the response times."""
        means_s = [part.queues.mean_s() - part.queues.excess_s(self.timeout_s) for part in self.parts]
        return self.failed * self.timeout_s + self._summed(means_s)

    def slower_than(self, times_s: Floats) -> Floats:
        """Return the number of requests that take longer than their group's time."""
        shares = [part.queues.share_above(times_s[part.group]) for part in self.parts]
        return (self.failed + self._summed(shares)) * (times_s < self.timeout_s)

    def quantiles_s(self, level: float) -> Floats:
        """Return a quantile of the response times, or NaN for a group without requests."""
        counts = self.counts()
        # Bisect on a logarithmic scale, for all groups at once.
        low = np.full(len(counts), _SHORTEST_S)
        high = np.full(len(counts), _LONGEST_S)
        for _ in range(_BISECTIONS):
            middle = np.sqrt(low * high)
            is_short = self.slower_than(middle) > (1 - level) * counts
            low, high = np.where(is_short, middle, low), np.where(is_short, high, middle)
        return np.where(counts > 0, np.minimum(high, self.timeout_s), np.nan)

    def _summed(self, values: list[Floats]) -> Floats:
        """Add up a value of each request, given for the queues of each part."""
        total = np.zeros(len(self.failed))
        for part, value in zip(self.parts, values, strict=True):
            total += np.bincount(part.group, part.requests * value, len(total))
        return total
