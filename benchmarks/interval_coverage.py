"""Measure the rankings and intervals of resampled replays: `python -m benchmarks.interval_coverage`.

The blocks, intervals and doubts are those of `replay`. Only the waits come from a faster model. The thresholds of the
doubts were chosen on the seeds from 1,000 on, but the one for drift was checked on the first 60. It exits with 1 if
a rate is significantly beyond its limit.
"""

import argparse
import sys
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

import numpy as np
import pandas as pd
from scipy import stats

from benchmarks.interval_cases import CASES, DAY_S, Case
from benchmarks.queue_model import QUEUES, Jobs
from k8slab.analysis.trials import statistics
from k8slab.datasets.traces.resampling import Blocks
from k8slab.domain.arrays import Floats
from k8slab.domain.instants import SECOND_NS
from k8slab.experiments.jobs.doubts import Doubt, OwnRun, doubt_about, wait_doubts
from k8slab.experiments.jobs.drift import load_drifts
from k8slab.experiments.jobs.ranking import order_doubt

METRICS: Final = ("wait_mean", "jct_mean", "wait_p50")
# A pair of queues differs clearly if one true wait is at most this share of the other.
_CLEAR_RATIO: Final = 0.8
# The limits, as shares of the traces.
_MOST_MISSED: Final = 0.1
_MOST_FLAGGED: Final = 0.3
_MOST_WRONG: Final = 0.05
_MOST_DOUBTED: Final = 0.3
# Over a hundred rates are checked, so each may fail by chance only rarely.
_CHANCE: Final = 0.002


class Estimate(NamedTuple):
    """An interval, and whether `replay` would flag it."""

    interval: statistics.Interval
    flagged: bool


class Order(NamedTuple):
    """The sign of a queue's mean wait minus its baseline's, and whether `replay` would let that order stand."""

    sign: float
    stands: bool


class Findings(NamedTuple):
    """What `replay` would say about one trace: the estimates of `METRICS` under fcfs, and the order of each pair."""

    estimates: dict[str, Estimate]
    orders: dict[tuple[str, str], Order]


class Truth(NamedTuple):
    """The true mean wait under each queue, and the true median wait under fcfs."""

    waits_s: Mapping[str, float]
    median_s: float


def _metrics(wait_s: Floats, jobs: Jobs) -> list[float]:
    return [wait_s.mean(), wait_s.mean() + jobs.duration_s.mean(), np.median(wait_s)]


def sample_runs(case: Case, jobs: Jobs, blocks: Blocks, samples: int) -> dict[str, Floats]:
    """Return the `METRICS` of each sample by queue, as float64[samples, metrics]."""
    sampled = []
    for draw in map(blocks.draw, range(samples)):
        order = np.argsort(draw.submit_s, kind="stable")
        rows = draw.rows[order]
        sampled.append(Jobs(draw.submit_s[order], jobs.duration_s[rows], jobs.width[rows], jobs.lot[rows]))
    return {
        queue: np.array([_metrics(QUEUES[queue].waits(sample, case.processors), sample) for sample in sampled])
        for queue in case.queues
    }


def judge(case: Case, jobs: Jobs, blocks: Blocks, runs: Mapping[str, Floats]) -> Findings:
    """Apply the rules of `replay` to the runs of the samples."""
    drifts = load_drifts(blocks)
    waits_s = {queue: QUEUES[queue].waits(jobs, case.processors) for queue in case.queues}
    metrics = dict(zip(METRICS, _metrics(waits_s["fcfs"], jobs), strict=True))
    doubts = wait_doubts(jobs.submit_s, waits_s["fcfs"], jobs.duration_s, blocks.length_s)
    own = OwnRun(metrics | {"total_wait_mean": metrics["wait_mean"]}, [Doubt.DRIFT, *doubts] if drifts else doubts)
    estimates = {}
    for metric, values in zip(METRICS, runs["fcfs"].T, strict=True):
        interval = statistics.mean_interval(values, blocks.count)
        interval = replace(interval, low=max(interval.low, 0.0))
        estimates[metric] = Estimate(interval, doubt_about(metric, interval, own) is not None)
    orders = {}
    for pair in case.pairs:
        means_s = np.array([runs[queue][:, 0] for queue in pair])
        doubt = order_doubt(means_s, np.array([waits_s[queue].mean() for queue in pair]), blocks.count, drifts=drifts)
        orders[pair] = Order(np.sign(np.mean(means_s[0] - means_s[1])), doubt is None)
    return Findings(estimates, orders)


def examine(case: Case, seed: int, samples: int) -> Findings:
    """Draw a trace, and return what `replay` would say about it."""
    jobs = case.jobs(seed)
    blocks = Blocks.of(case.trace(seed), DAY_S * SECOND_NS)
    return judge(case, jobs, blocks, sample_runs(case, jobs, blocks, samples))


def interval_rates(case: Case, truth: Truth, found: Sequence[Findings]) -> pd.DataFrame:
    """Return, by metric, the share of the traces whose interval is covered, flagged, or missed: neither of the two."""
    wait_s = truth.waits_s["fcfs"]
    rows = {}
    for metric, true_s in zip(METRICS, (wait_s, wait_s + case.mean_s, truth.median_s), strict=True):
        covered = np.array([item.estimates[metric].interval.holds(true_s) for item in found])
        flagged = np.array([item.estimates[metric].flagged for item in found])
        rows[metric] = {"covered": covered.mean(), "flagged": flagged.mean(), "missed": (~covered & ~flagged).mean()}
    return pd.DataFrame(rows).T


def order_rates(case: Case, truth: Truth, found: Sequence[Findings]) -> pd.DataFrame:
    """Return, by pair, the true ratio of the waits, and the share of the orders that stand, and stand though wrong."""
    rows = {}
    for queue, baseline in case.pairs:
        ratio = truth.waits_s[queue] / truth.waits_s[baseline]
        orders = [item.orders[queue, baseline] for item in found]
        rows[f"{queue} / {baseline}"] = {
            "ratio": ratio,
            "is_clear": min(ratio, 1 / ratio) <= _CLEAR_RATIO,
            "stands": np.mean([order.stands for order in orders]),
            "wrong": np.mean([order.stands and order.sign != np.sign(ratio - 1) for order in orders]),
        }
    return pd.DataFrame.from_dict(rows, orient="index")


def exceeds(share: float, limit: float, traces: int) -> bool:
    """Return whether a share of the traces is too far above a limit to be chance."""
    return bool(stats.binom.sf(round(share * traces) - 1, traces, limit) < _CHANCE)


def case_failures(case: Case, intervals: pd.DataFrame, orders: pd.DataFrame, traces: int) -> list[str]:
    """Return the rates of a case that exceed their limits."""
    rates = [(f"{metric} missed", share, _MOST_MISSED) for metric, share in intervals["missed"].items()]
    rates += [(f"{pair} wrong", share, _MOST_WRONG) for pair, share in orders["wrong"].items()]
    if case.is_sound:
        rates += [(f"{metric} flagged", share, _MOST_FLAGGED) for metric, share in intervals["flagged"].items()]
    return [
        f"{case.name}, load {case.load}: {name} in {share:.0%} of the traces, limit {limit:.0%}"
        for name, share, limit in rates
        if exceeds(share, limit, traces)
    ]


def report(measured: Sequence[tuple[Case, Truth, Sequence[Findings]]]) -> list[str]:
    """Print the rates of each case, and return those that exceed their limits."""
    failures = []
    clear_orders = []
    for case, truth, found in measured:
        intervals = interval_rates(case, truth, found)
        orders = order_rates(case, truth, found)
        print(f"{case.name}, load {case.load}", intervals.round(3), orders.round(3), sep="\n", end="\n\n")
        failures += case_failures(case, intervals, orders, len(found))
        if not case.drifts:
            clear_orders += orders.loc[orders["is_clear"], "stands"].tolist()
    stands = float(np.mean(clear_orders))
    print(f"Without drift, {stands:.1%} of the orders of {len(clear_orders)} clearly different pairs stand.")
    if 1 - stands > _MOST_DOUBTED:
        failures.append(f"{1 - stands:.0%} of the clear orders are in doubt, limit {_MOST_DOUBTED:.0%}")
    return failures


def main() -> None:
    """Measure every case."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--traces", type=int, default=100)
    parser.add_argument("--samples", type=int, default=20)
    options = parser.parse_args()
    measured = []
    for case in CASES:
        # Wide jobs take longer to simulate.
        truth = Truth(case.true_waits_s(traces=600 if case.is_wide else 1000), case.true_median_s(traces=200))
        measured.append((case, truth, [examine(case, seed, options.samples) for seed in range(options.traces)]))
    if failures := report(measured):
        sys.exit("\n".join(failures))


if __name__ == "__main__":
    main()
