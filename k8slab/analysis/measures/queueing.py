"""Response times of M/M/c queues with any amount of CPU, and of mixtures of such queues."""

from __future__ import annotations

from typing import Final, NamedTuple

import numpy as np
from scipy import special

from k8slab.domain.arrays import Floats, Ints

# The steady state has no finite wait at a utilization of 1, but a queue never gets there in finite time.
_MIN_SLACK: Final = 0.02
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
        # Erlang's B formula for one worker less: the probability that exactly these are busy, given that no more are.
        offered = utilization * cores
        poisson = np.exp(special.xlogy(workers - 1, offered) - offered - special.gammaln(workers))
        blocking = poisson / special.gammaincc(workers, offered)
        waiting = blocking * utilization / (1 - utilization + blocking * utilization)
        # Above a utilization of 1, random fluctuations add about as much to the backlog as they cause below it.
        slack = np.maximum(np.abs(cores - load), _MIN_SLACK * cores)
        busy_service_s = cpu_time_s * workers / cores
        service_s = cpu_time_s + blocking * (busy_service_s - cpu_time_s)
        return cls(np.zeros(len(cores)), waiting, cpu_time_s / slack, busy_service_s, service_s)

    def mean_s(self) -> Floats:
        """Return the mean response times."""
        return self.delay_s + self.waiting * (self.wait_s + self.busy_service_s) + (1 - self.waiting) * self.service_s

    def share_above(self, time_s: Floats | float) -> Floats:
        """Return the probability that a response takes longer than a time."""
        rest_s = np.maximum(time_s - self.delay_s, 0)
        served, waited = rest_s / self.busy_service_s, rest_s / self.wait_s
        # With exprel, the tail of the sum of two exponentials stays exact when their means are equal.
        added = served * np.exp(-np.minimum(served, waited)) * special.exprel(-np.abs(served - waited))
        after_wait = np.exp(-served) + added
        return np.asarray(self.waiting * after_wait + (1 - self.waiting) * np.exp(-rest_s / self.service_s))

    def quantiles_s(self, level: float, requests: Floats, group: Ints, failed: Floats, timeout_s: float) -> Floats:
        """Return float64[G]: a quantile for the requests of each group of queues, or NaN if it has none.

        `requests` and `group` are [n]. `failed`, float64[G], are further requests that take `timeout_s`.
        """
        total = np.bincount(group, requests, len(failed)) + failed
        low, high = np.full(len(failed), _SHORTEST_S), np.full(len(failed), _LONGEST_S)
        for _ in range(_BISECTIONS):
            middle = np.sqrt(low * high)
            slower = np.bincount(group, requests * self.share_above(middle[group]), len(failed))
            is_short = slower + failed * (middle < timeout_s) > (1 - level) * total
            low, high = np.where(is_short, middle, low), np.where(is_short, high, middle)
        return np.where(total > 0, high, np.nan)
