"""The processes from which `interval_coverage` draws traces, and their true waits."""

from collections.abc import Callable
from typing import Final, NamedTuple

import numpy as np
import pandas as pd
from scipy import signal, stats

from benchmarks.queue_model import QUEUES, Jobs
from k8slab.datasets import Trace, load_trace
from k8slab.domain.arrays import Floats

HOUR_S: Final = 3600
DAY_S: Final = 86_400
DAYS: Final = 14
_HOURS: Final = 24 * DAYS
_STREAM: Final = 2027
# The traces that give a true value without a formula have seeds from here on.
_FIRST_TRUTH_SEED: Final = 1_000_000
_DRIFT_HOURS: Final = 4 * 24
# The share of the jobs of each width, in processors.
_WIDE: Final = {1: 0.5, 4: 0.3, 16: 0.15, 32: 0.05}

# A factor for each hour of a trace, with a mean of 1.
Profile = Callable[[np.random.Generator], Floats]


def steady(random: np.random.Generator) -> Floats:
    """Return the same factor for all hours."""
    return np.ones(_HOURS)


def daily_cycle(random: np.random.Generator) -> Floats:
    """Return factors that are four times as high at the peak of each day as at its low."""
    return 1 - 0.6 * np.cos(2 * np.pi * np.arange(_HOURS) / 24)


def uneven_days(random: np.random.Generator) -> Floats:
    """Return an independent factor for each day. Resampling is valid for such days, so they are no drift."""
    return np.repeat(random.uniform(0.7, 1.3, DAYS), 24)


def drift(spread: float) -> Profile:
    """Return a profile whose logarithm is autoregressive, with this standard deviation and a memory of four days."""

    def factors(random: np.random.Generator) -> Floats:
        memory = np.exp(-1 / _DRIFT_HOURS)
        steps = random.normal(0, spread, _HOURS)
        steps[1:] *= np.sqrt(1 - memory**2)
        return np.asarray(np.exp(signal.lfilter([1], [1, -memory], steps) - spread**2 / 2))

    return factors


def drifting_cycle(random: np.random.Generator) -> Floats:
    """Return a daily cycle around a level that drifts."""
    return daily_cycle(random) * drift(0.25)(random)


def growth(random: np.random.Generator) -> Floats:
    """Return factors that rise evenly from 0.6 to 1.4."""
    return np.linspace(0.6, 1.4, _HOURS)


class Case(NamedTuple):
    """Poisson arrivals at a pool of processors.

    run_times : a frozen SciPy distribution, which is scaled to a mean of `mean_s`
    is_wide   : whether jobs need up to 32 processors, or all need one
    arrivals  : scales the rate of arrivals
    lengths   : scales the run times
    drifts    : whether one of the two changes over days
    is_sound  : whether the intervals are known to be good, so that they should rarely be flagged
    """

    name: str
    run_times: stats.rv_continuous
    load: float
    processors: int = 1
    mean_s: float = 600.0
    is_wide: bool = False
    arrivals: Profile = steady
    lengths: Profile = steady
    drifts: bool = False
    is_sound: bool = False

    @property
    def pairs(self) -> list[tuple[str, str]]:
        """Each queue that is ranked, with its baseline."""
        pairs = [("sjf", "fcfs"), ("random", "fcfs"), ("last first", "fcfs")]
        if self.is_wide:
            pairs += [("easy", "fcfs"), ("easy", "sjf"), ("reverse random", "random")]
        return pairs

    @property
    def queues(self) -> list[str]:
        """The queues of `pairs`."""
        return [queue for queue in QUEUES if any(queue in pair for pair in self.pairs)]

    def jobs(self, seed: int) -> Jobs:
        """Draw the jobs of `DAYS` days."""
        random = np.random.default_rng([_STREAM, seed])
        shares = _WIDE if self.is_wide else {1: 1.0}
        mean_width = sum(width * share for width, share in shares.items())
        hourly_jobs = self.load * self.processors / mean_width / self.mean_s * HOUR_S
        hours = np.repeat(np.arange(_HOURS), random.poisson(hourly_jobs * self.arrivals(random)))
        submit_s = np.sort(hours + random.random(len(hours))) * HOUR_S
        duration_s = self.run_times.rvs(len(hours), random_state=random) * self.mean_s / self.run_times.mean()
        duration_s *= self.lengths(random)[hours]
        return Jobs(
            submit_s=submit_s.round(3),
            duration_s=np.maximum(duration_s, 0.001).round(3),
            width=random.choice(list(shares), len(hours), p=list(shares.values())),
            lot=random.random(len(hours)),
        )

    def trace(self, seed: int) -> Trace:
        """Return `jobs` as a trace."""
        jobs = self.jobs(seed)
        return load_trace(
            pd.DataFrame({"submit": jobs.submit_s, "duration": jobs.duration_s, "processors": jobs.width})
        )

    def true_waits_s(self, traces: int) -> dict[str, float]:
        """Return the mean wait under each queue: by formula for M/G/1, or else as the mean of this many traces."""
        if self.processors == 1 and self.arrivals is steady and self.lengths is steady:
            waits_s = self._formulas()
        else:
            drawn = map(self.jobs, range(_FIRST_TRUTH_SEED, _FIRST_TRUTH_SEED + traces))
            queues = [queue for queue in self.queues if queue not in self._equal_queues()]
            means = [[QUEUES[queue].waits(jobs, self.processors).mean() for queue in queues] for jobs in drawn]
            waits_s = dict(zip(queues, np.mean(means, axis=0).tolist(), strict=True))
        return waits_s | {queue: waits_s[other] for queue, other in self._equal_queues().items()}

    def true_median_s(self, traces: int) -> float:
        """Return the median wait of all jobs of this many traces under fcfs."""
        drawn = map(self.jobs, range(_FIRST_TRUTH_SEED, _FIRST_TRUTH_SEED + traces))
        return float(np.median(np.concatenate([QUEUES["fcfs"].waits(jobs, self.processors) for jobs in drawn])))

    def _equal_queues(self) -> dict[str, str]:
        """Return the queues whose true wait equals that of another queue."""
        if self.is_wide:
            return {"reverse random": "random"}
        # If all jobs are equally wide, an order that says nothing about their run times does not change the mean wait.
        return {"random": "fcfs", "last first": "fcfs"} if self.lengths is steady else {}

    def _formulas(self) -> dict[str, float]:
        """Return the mean waits by the formulas of Pollaczek and Khinchine (fcfs) and of Phipps (sjf)."""
        residual_s = self.load * self.mean_s * (1 + self.run_times.var() / self.run_times.mean() ** 2) / 2
        sizes = self.run_times.ppf((np.arange(1_000_000) + 0.5) / 1_000_000)
        load_of_shorter = self.load * np.cumsum(sizes) / len(sizes) / self.run_times.mean()
        return {
            "fcfs": float(residual_s / (1 - self.load)),
            "sjf": float(np.mean(residual_s / (1 - load_of_shorter) ** 2)),
        }


_EXPONENTIAL: Final = stats.expon()
_WIDE_JOBS: Final = Case("Wide jobs", _EXPONENTIAL, 0.3, processors=32, mean_s=3000.0, is_wide=True)
_POOL: Final = Case("16 processors", _EXPONENTIAL, 0.7, processors=16, mean_s=3000.0)

CASES: Final = (
    Case("Exponential", _EXPONENTIAL, 0.6, is_sound=True),
    Case("Exponential", _EXPONENTIAL, 0.9),
    Case("Exponential", _EXPONENTIAL, 0.95),
    Case("Log-normal, sigma 1.5", stats.lognorm(1.5), 0.7),
    Case("Log-normal, sigma 2", stats.lognorm(2), 0.7),
    Case("Pareto, shape 2.2", stats.pareto(2.2), 0.7),
    Case("Pareto from zero, shape 2.2", stats.lomax(2.2), 0.7),
    Case("Weibull, shape 0.7", stats.weibull_min(0.7), 0.5, is_sound=True),
    Case("Log-normal, sigma 1", stats.lognorm(1), 0.6),
    Case("Daily cycle", _EXPONENTIAL, 0.7, arrivals=daily_cycle, is_sound=True),
    Case("Uneven days", _EXPONENTIAL, 0.6, arrivals=uneven_days, is_sound=True),
    _POOL._replace(name="16 processors, daily cycle", run_times=stats.lognorm(1), arrivals=daily_cycle, is_sound=True),
    # "random" waits less than fcfs at the first load, about as long at the second, and longer at the third.
    _WIDE_JOBS._replace(load=0.15, is_sound=True),
    _WIDE_JOBS._replace(is_sound=True),
    _WIDE_JOBS._replace(load=0.45),
    _WIDE_JOBS._replace(name="Wide jobs, daily cycle", load=0.4, arrivals=daily_cycle),
    _WIDE_JOBS._replace(name="Wide jobs, log-normal", run_times=stats.lognorm(1.5)),
    Case("Drift", _EXPONENTIAL, 0.6, arrivals=drift(0.25), drifts=True),
    Case("Drift, daily cycle", _EXPONENTIAL, 0.5, arrivals=drifting_cycle, drifts=True),
    Case("Drift of run times", _EXPONENTIAL, 0.5, lengths=drift(0.25), drifts=True),
    Case("Growth", _EXPONENTIAL, 0.65, arrivals=growth, drifts=True),
    _POOL._replace(name="Drift, 16 processors", arrivals=drift(0.2), drifts=True),
    _WIDE_JOBS._replace(name="Drift, wide jobs", arrivals=drift(0.3), drifts=True),
)
