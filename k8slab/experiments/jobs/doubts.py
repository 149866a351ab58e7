"""Detect the intervals that the samples of one trace cannot support.

A sample contains only what its trace contains. If rare events determine a metric, most traces have too few of them, so
their intervals are too low and too narrow. The rules therefore examine the run of the trace itself, and not the spread
of the samples. `benchmarks/interval_coverage.py` measures them on queues whose true waits are known.

A backlog is a period throughout which at least one job waits.
"""

import math
from collections.abc import Collection, Mapping
from enum import StrEnum
from typing import Final, NamedTuple

import numpy as np

from k8slab.analysis.trials.statistics import Interval
from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.notices import Notice

MEDIAN_WAIT: Final = "wait_p50"
# The rules about long jobs examine the share of this many of the longest jobs.
_LONGEST_JOBS: Final = 5
# Among exponential run times, the longest jobs exceed their expected share by this factor in about one trace of 50.
_TAIL_FACTOR: Final = 1.5
# Below this share of the squared run times, the longest jobs make no heavy tail, whatever the shape.
_LEAST_TAIL_SHARE: Final = 0.05
# From this shape on, run times have no third moment, so the mean wait of a trace has no finite variance.
_HEAVY_SHAPE: Final = 1 / 3
# Above this share of the squared run times, the longest jobs are outliers, whatever the shape of the other run times.
_OUTLIER_SHARE: Final = 0.4
# Above this share of all run time, the longest jobs determine the load, and with it even the median wait.
_DOMINANT_SHARE: Final = 1 / 8
# The doubt FEW_BACKLOGS applies if so many backlogs carry more than this share of the wait.
_LARGEST_BACKLOGS: Final = 3
_LARGEST_BACKLOGS_SHARE: Final = 3 / 4
# The doubt LONG_BACKLOGS applies above this share of the wait in backlogs that outlast a block. A limit that flags only
# 30 % of the traces at a load of 0.9 would raise the missed intervals at a load of 0.95 from 1 % to 12 %.
_LONG_BACKLOG_SHARE: Final = 1 / 3
# If waiting is a smaller part of the mean completion time, the doubts about waits do not extend to completion times.
_LEAST_WAIT_SHARE: Final = 0.05
# The samples disagree with the trace if their means differ by more than this factor.
_DISAGREEMENT_FACTOR: Final = 2.0
_WAIT_METRICS: Final = ("wait_", "total_wait_", "jct_", "bounded_slowdown_", "finish_time_fairness_", "workflow_jct_")


class Doubt(StrEnum):
    """A reason why an interval from samples is unreliable."""

    DISAGREEMENT = "disagreement"
    DRIFT = "drift"
    HEAVY_TAIL = "heavy-tail"
    FEW_BACKLOGS = "few-backlogs"
    LONG_BACKLOGS = "long-backlogs"
    SATURATION = "saturation"
    DOMINANT_JOBS = "dominant-jobs"
    MAXIMUM = "maximum"

    @property
    def text(self) -> str:
        """The reason in words."""
        return _REASONS[self]


_REASONS: Final = {
    Doubt.DISAGREEMENT: "the samples disagree with the trace's own result",
    Doubt.DRIFT: "the load may drift from block to block",
    Doubt.HEAVY_TAIL: "a few very long jobs dominate the run times",
    Doubt.FEW_BACKLOGS: "at most three backlogs carry most of the wait",
    Doubt.LONG_BACKLOGS: "much of the wait is in long backlogs",
    Doubt.SATURATION: "most jobs wait in backlogs that outlast a block",
    Doubt.DOMINANT_JOBS: "five jobs have over an eighth of all run time",
    Doubt.MAXIMUM: "a maximum depends on one job",
}


class OwnRun(NamedTuple):
    """The metrics of a queue's run on the trace itself, the doubts that it raises, and its final notices."""

    metrics: Mapping[str, float]
    doubts: Collection[Doubt]
    notices: tuple[Notice, ...] = ()


class _Backlogs(NamedTuple):
    """The length, total wait and number of waiting jobs of each backlog."""

    length_s: Floats
    wait_s: Floats
    jobs: Ints


def wait_doubts(submit_s: Floats, wait_s: Floats, duration_s: Floats, block_s: float) -> list[Doubt]:
    """Return the doubts that the jobs of a run raise about the intervals of waits. There are none if no job waited."""
    waited = wait_s > 0
    if not waited.any():
        return []
    backlogs = _backlogs(submit_s[waited], wait_s[waited])
    total_s = backlogs.wait_s.sum()
    finite_s = duration_s[np.isfinite(duration_s)]
    is_long = backlogs.length_s > block_s
    applies = {
        Doubt.HEAVY_TAIL: _has_heavy_tail(finite_s),
        Doubt.FEW_BACKLOGS: np.sort(backlogs.wait_s)[-_LARGEST_BACKLOGS:].sum() > _LARGEST_BACKLOGS_SHARE * total_s,
        Doubt.LONG_BACKLOGS: backlogs.wait_s[is_long].sum() > _LONG_BACKLOG_SHARE * total_s,
        Doubt.SATURATION: backlogs.jobs[is_long].sum() > len(wait_s) / 2,
        Doubt.DOMINANT_JOBS: _longest_dominate(finite_s, power=1, least_share=_DOMINANT_SHARE),
    }
    return [doubt for doubt, is_found in applies.items() if is_found]


def _backlogs(submit_s: Floats, wait_s: Floats) -> _Backlogs:
    """Merge the overlapping waits of jobs into backlogs.

    For example, waits from 0 to 5, from 3 to 9 and from 20 to 21 make one backlog of 9 s and one of 1 s.
    """
    order = np.argsort(submit_s, kind="stable")
    submit_s, wait_s = submit_s[order], wait_s[order]
    # For each job, the time by which it and all earlier jobs have started.
    cleared_s = np.maximum.accumulate(submit_s + wait_s)
    # The first and the last job of each backlog. A job begins a backlog if all earlier jobs had started before it came.
    first = np.flatnonzero(np.append(True, submit_s[1:] > cleared_s[:-1]))
    last = np.append(first[1:], len(submit_s)) - 1
    return _Backlogs(cleared_s[last] - submit_s[first], np.add.reduceat(wait_s, first), last - first + 1)


def _has_heavy_tail(duration_s: Floats) -> bool:
    # Squares count because the mean wait is proportional to their mean (the Pollaczek-Khinchine formula).
    if _longest_dominate(duration_s, power=2, least_share=_OUTLIER_SHARE):
        return True
    is_dominated = _longest_dominate(duration_s, power=2, least_share=_LEAST_TAIL_SHARE)
    return is_dominated and _tail_shape(duration_s) > _HEAVY_SHAPE


def _tail_shape(duration_s: Floats) -> float:
    """Fit a generalized Pareto distribution to the longer half of the run times by L-moments, and return its shape.

    The shape is 0 for exponential run times, and 1 / a for Pareto run times of shape a.
    """
    longer_s = np.sort(duration_s)[len(duration_s) // 2 :]
    excess_s = longer_s - longer_s[0]
    # The second L-moment weights the sorted values evenly from -1 to 1.
    l_scale = np.mean(excess_s * np.linspace(-1, 1, len(excess_s)))
    return float(2 - excess_s.mean() / l_scale) if l_scale > 0 else 0.0


def _longest_dominate(duration_s: Floats, power: int, least_share: float) -> bool:
    """Return whether the longest jobs have a much larger share of `duration_s ** power` than exponential ones have."""
    count = len(duration_s)
    if count <= _LONGEST_JOBS:
        return False
    values = np.sort(duration_s**power)
    # With a mean of 1, the k-th longest exponential run time is about log(count / (k - 1/2)).
    longest = np.log(count / (np.arange(_LONGEST_JOBS) + 0.5))
    # The mean of `run time ** power` is then the factorial of `power`.
    exponential_share = (longest**power).sum() / (math.factorial(power) * count)
    limit = max(_TAIL_FACTOR * exponential_share, least_share)
    return bool(values[-_LONGEST_JOBS:].sum() > limit * values.sum())


def doubt_about(metric: str, interval: Interval, own: OwnRun) -> Doubt | None:
    """Return the main reason why the interval of a metric is unreliable, or None."""
    if _disagrees(metric, interval, own.metrics.get(metric, math.nan)):
        return Doubt.DISAGREEMENT
    if not metric.startswith(_WAIT_METRICS):
        return None
    if metric.endswith("_max"):
        return Doubt.MAXIMUM
    if Doubt.DRIFT in own.doubts:
        return Doubt.DRIFT
    if metric.startswith("jct_") and own.metrics["total_wait_mean"] < _LEAST_WAIT_SHARE * own.metrics["jct_mean"]:
        return None
    if metric.endswith("_p50"):
        return next((doubt for doubt in (Doubt.SATURATION, Doubt.DOMINANT_JOBS) if doubt in own.doubts), None)
    return next(iter(own.doubts), None)


def _disagrees(metric: str, interval: Interval, own: float) -> bool:
    if math.isclose(own, interval.mean):
        return False
    smaller, larger = sorted((abs(own), abs(interval.mean)))
    # Samples that are far from the trace also differ widely, so their interval alone can be wide enough to hide that.
    is_far = metric.endswith("_mean") and larger > _DISAGREEMENT_FACTOR * smaller
    return is_far or not interval.holds(own)
