"""Measure the intervals of resampled replays on M/G/1 queues: `python -m benchmarks.interval_coverage`.

The blocks, intervals and doubts are those of `replay`. Only the waits come from a faster model of one processor. The
thresholds of the doubts were chosen on other random streams than these.
"""

from __future__ import annotations

import argparse
import heapq
from collections.abc import Callable
from dataclasses import replace
from typing import Final, NamedTuple

import numba
import numpy as np
import pandas as pd
from scipy import stats

from k8slab.datasets import Trace, load_trace
from k8slab.datasets.traces.resampling import Blocks
from k8slab.domain.arrays import Floats
from k8slab.domain.instants import SECOND_NS
from k8slab.experiments import statistics
from k8slab.experiments.jobs.doubts import OwnRun, doubt_about, wait_doubts

DAY_S: Final = 86_400
DAYS: Final = 14
MEAN_S: Final = 600.0
_STREAM: Final = 2027
# The median wait has no closed form, so it comes from one run of this many jobs.
_LONG_RUN_JOBS: Final = 4_000_000

Waits = Callable[[Floats, Floats], Floats]


class Case(NamedTuple):
    """An M/G/1 queue. `run_times` is a frozen SciPy distribution, which is scaled to a mean of `MEAN_S`."""

    name: str
    run_times: stats.rv_continuous
    load: float

    def durations(self, random: np.random.Generator, count: int) -> Floats:
        """Draw run times in seconds."""
        return np.asarray(self.run_times.rvs(count, random_state=random) * MEAN_S / self.run_times.mean())

    def trace(self, seed: int) -> Trace:
        """Draw a trace of `DAYS` days."""
        random = np.random.default_rng([_STREAM, seed])
        count = random.poisson(self.load / MEAN_S * DAYS * DAY_S)
        submit_s = np.sort(random.uniform(0, DAYS * DAY_S, count))
        duration_s = np.maximum(self.durations(random, count), 0.001)
        return load_trace(pd.DataFrame({"submit": submit_s.round(3), "duration": duration_s.round(3), "cpu": 1}))

    def residual_s(self) -> float:
        """Return the mean remaining run time that an arrival finds on the processor."""
        return float(self.load * MEAN_S * (1 + self.run_times.var() / self.run_times.mean() ** 2) / 2)

    def fcfs_wait_s(self) -> float:
        """Return the true mean wait in arrival order, by the Pollaczek-Khinchine formula."""
        return self.residual_s() / (1 - self.load)

    def sjf_wait_s(self) -> float:
        """Return the true mean wait with the shortest job first, by Phipps's formula."""
        sizes = self.run_times.ppf((np.arange(1_000_000) + 0.5) / 1_000_000)
        load_of_shorter = self.load * np.cumsum(sizes) / len(sizes) / self.run_times.mean()
        return float(np.mean(self.residual_s() / (1 - load_of_shorter) ** 2))

    def median_wait_s(self) -> float:
        """Return the median wait in arrival order, from one long run."""
        random = np.random.default_rng(_STREAM)
        submit_s = np.cumsum(random.exponential(MEAN_S / self.load, _LONG_RUN_JOBS))
        return float(np.median(fcfs_waits(submit_s, self.durations(random, _LONG_RUN_JOBS))))


CASES: Final = (
    Case("Exponential", stats.expon(), 0.6),
    Case("Exponential", stats.expon(), 0.9),
    Case("Exponential", stats.expon(), 0.95),
    Case("Log-normal, sigma 1.5", stats.lognorm(1.5), 0.7),
    Case("Log-normal, sigma 2", stats.lognorm(2), 0.7),
    Case("Pareto, shape 2.2", stats.pareto(2.2), 0.7),
    Case("Pareto from zero, shape 2.2", stats.lomax(2.2), 0.7),
    Case("Weibull, shape 0.7", stats.weibull_min(0.7), 0.5),
)


def fcfs_waits(submit_s: Floats, duration_s: Floats) -> Floats:
    """Return the waits of jobs in arrival order, by Lindley's recursion."""
    surplus_s = np.append(0.0, np.cumsum(duration_s[:-1] - np.diff(submit_s)))
    return np.asarray(surplus_s - np.minimum.accumulate(surplus_s))


@numba.njit
def sjf_waits(submit_s: Floats, duration_s: Floats) -> Floats:
    """Return the waits of jobs, given in arrival order, if the shortest waiting job starts next."""
    wait_s = np.zeros(len(submit_s))
    waiting = [(duration_s[0], 0)]
    arrived = 1
    now_s = submit_s[0]
    for _ in range(len(submit_s)):
        if not waiting:
            now_s = max(now_s, submit_s[arrived])
        while arrived < len(submit_s) and submit_s[arrived] <= now_s:
            heapq.heappush(waiting, (duration_s[arrived], arrived))
            arrived += 1
        job = heapq.heappop(waiting)[1]
        wait_s[job] = now_s - submit_s[job]
        now_s += duration_s[job]
    return wait_s


class Estimate(NamedTuple):
    """An interval, and whether `replay` would flag it."""

    interval: statistics.Interval
    flagged: bool


def _queue(blocks: Blocks, waits_of: Waits, samples: int) -> tuple[Floats, dict[str, Estimate]]:
    """Return the mean wait of each sample under one queue, and the estimates of the mean and the median."""
    submit_s, duration_s = blocks.trace.jobs[["submit_s", "duration_s"]].to_numpy().T.copy()
    sampled = []
    for seed in range(samples):
        draw = blocks.draw(seed)
        order = np.argsort(draw.submit_s, kind="stable")
        sampled.append(waits_of(draw.submit_s[order], duration_s[draw.rows[order]]))
    wait_s = waits_of(submit_s, duration_s)
    own = OwnRun(
        {"wait_mean": wait_s.mean(), "wait_p50": float(np.median(wait_s))},
        wait_doubts(submit_s, wait_s, duration_s, blocks.length_s),
    )
    values = {"wait_mean": np.array(list(map(np.mean, sampled))), "wait_p50": np.array(list(map(np.median, sampled)))}
    estimates = {}
    for metric, sample in values.items():
        interval = statistics.mean_interval(sample, blocks.count)
        interval = replace(interval, low=max(interval.low, 0.0))
        estimates[metric] = Estimate(interval, doubt_about(metric, interval, own) is not None)
    return values["wait_mean"], estimates


def estimate(trace: Trace, samples: int) -> dict[str, Estimate]:
    """Return the mean and the median wait under fcfs, and the difference of the mean under sjf from that under fcfs."""
    blocks = Blocks.of(trace, DAY_S * SECOND_NS)
    fcfs_means, fcfs = _queue(blocks, fcfs_waits, samples)
    sjf_means, sjf = _queue(blocks, sjf_waits, samples)
    (difference,) = statistics.paired_differences(sjf_means[None], fcfs_means, blocks=blocks.count)
    is_flagged = fcfs["wait_mean"].flagged or sjf["wait_mean"].flagged
    return fcfs | {"difference": Estimate(difference.interval, is_flagged)}


def measure(case: Case, traces: int, samples: int) -> pd.DataFrame:
    """Return, by quantity, the percentage of traces that are covered, flagged or either, and the median width."""
    truths = {
        "wait_mean": case.fcfs_wait_s(),
        "difference": case.sjf_wait_s() - case.fcfs_wait_s(),
        "wait_p50": case.median_wait_s(),
    }
    estimates = [estimate(case.trace(seed), samples) for seed in range(traces)]
    rows = {}
    for quantity, truth in truths.items():
        intervals = [found[quantity].interval for found in estimates]
        covered = np.array([interval.holds(truth) for interval in intervals])
        flagged = np.array([found[quantity].flagged for found in estimates])
        rows[quantity] = {
            "covered": 100 * covered.mean(),
            "flagged": 100 * flagged.mean(),
            "either": 100 * (covered | flagged).mean(),
            "width_s": np.median([interval.high - interval.low for interval in intervals]),
            "truth_s": truth,
        }
    return pd.DataFrame(rows).T


def main() -> None:
    """Print the table of every case."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--traces", type=int, default=200)
    parser.add_argument("--samples", type=int, default=20)
    options = parser.parse_args()
    for case in CASES:
        print(f"{case.name}, load {case.load}")
        print(measure(case, options.traces, options.samples).round(1).to_string(), end="\n\n", flush=True)


if __name__ == "__main__":
    main()
