"""Statistics across the inputs of a suite.

The interquartile mean and its stratified bootstrap follow Agarwal et al., "Deep Reinforcement Learning at the Edge of
the Statistical Precipice", NeurIPS 2021. Performance ratios follow Dolan and Moré, "Benchmarking Optimization Software
with Performance Profiles", Mathematical Programming 91, 2002. A failed run has the worst value: an infinite one.
"""

from typing import Final, Literal, NamedTuple

import numpy as np
lazy from scipy.special import ndtr, stdtrit

from k8slab.analysis.trials import statistics
from k8slab.analysis.trials.statistics import CONFIDENCE, Interval
from k8slab.domain.arrays import Floats, Mask

Outcome = Literal["win", "tie", "loss"]

_RESAMPLES: Final = 2_000
_BATCH: Final = 200
_SCALE_FACTOR: Final = 2
# With fewer seeds, the bootstrap interval covers too seldom.
MIN_SEEDS_FOR_INTERVAL: Final = 5


class Duel(NamedTuple):
    """A policy against the best other policy on one input.

    rival   : the index of the best other policy
    lead    : the policy's advantage over the rival. A positive lead is better, whatever the metric
    outcome : "win", "tie" or "loss" for the policy
    """

    rival: int
    lead: Interval
    outcome: Outcome


def interquartile_mean(values: Floats) -> float:
    """Return the mean of all values without the lowest and the highest quarter, each rounded down.

    >>> interquartile_mean(np.array([[0.0, 2.0], [4.0, 100.0]]))
    3.0
    """
    return float(_trimmed_means(values.reshape(1, -1))[0])


def _trimmed_means(rows: Floats) -> Floats:
    size = rows.shape[1]
    means: Floats = np.sort(rows, axis=1)[:, size // 4 : size - size // 4].mean(axis=1)
    return means


def interquartile_interval(values: Floats) -> Interval:
    """Return the interquartile mean of float64[inputs, seeds], with an interval for other seeds on these inputs.

    The seeds of each input are resampled separately. The percentiles are expanded as in `bootstrap_mean`.
    """
    inputs, seeds = values.shape
    mean = interquartile_mean(values)
    if seeds < MIN_SEEDS_FOR_INTERVAL:
        return Interval(mean, np.nan, np.nan)
    rng = np.random.default_rng(0)
    rows = np.arange(inputs)[:, None]
    # Each batch is [_BATCH, inputs, seeds]: for every input, its own values drawn with replacement.
    samples = (values[rows, rng.integers(0, seeds, (_BATCH, inputs, seeds))] for _ in range(_RESAMPLES // _BATCH))
    means = np.concatenate([_trimmed_means(batch.reshape(_BATCH, -1)) for batch in samples])
    tail = float(ndtr(stdtrit(seeds - 1, (1.0 - CONFIDENCE) / 2.0) * np.sqrt(seeds / (seeds - 1))))
    low, high = np.quantile(means, (tail, 1.0 - tail), method="nearest")
    return Interval(mean, float(low), float(high))


def performance_ratio(value: float, reference: float, *, higher_is_better: bool) -> float:
    """Return the factor by which a value is worse than a reference. It is below 1 if the value is better.

    >>> performance_ratio(80, 100, higher_is_better=True), performance_ratio(30, 10, higher_is_better=False)
    (1.25, 3.0)
    """
    if np.isinf(value) or np.isinf(reference):
        return np.inf if np.isinf(value) else 0.0
    if value == reference:
        return 1.0
    larger_if_worse, other = (reference, value) if higher_is_better else (value, reference)
    return larger_if_worse / other if other else np.inf


def geometric_mean_ratios(means: Floats, *, higher_is_better: bool) -> Floats:
    """Return each policy's geometric mean, over the inputs, of the factor by which it is worse than the best policy.

    No input counts more for having larger values (Fleming and Wallace, "How Not to Lie with Statistics", CACM 29(3),
    1986). On an input where a mean is 0, all means are increased by 1, so that the factors are finite.

    means : float64[policies, inputs]  not negative, or infinite after a failed run

    >>> geometric_mean_ratios(np.array([[10.0, 0.0], [20.0, 7.0]]), higher_is_better=False).round(9).tolist()
    [1.0, 4.0]
    """
    ratios = np.empty_like(means)
    for column, values in enumerate(means.T):
        shifted = values + 1 if (values == 0).any() else values
        best = shifted.max() if higher_is_better else shifted.min()
        ratios[:, column] = [performance_ratio(value, best, higher_is_better=higher_is_better) for value in shifted]
    result: Floats = np.exp(np.log(ratios).mean(axis=1))
    return result


def differ_in_scale(means: Floats) -> bool:
    """Return whether the mean over policies is more than twice as large on one input as on another.

    means : float64[policies, inputs]
    """
    levels = [values[np.isfinite(values)].mean() for values in means.T if np.isfinite(values).any()]
    return bool(levels) and bool(max(levels) > _SCALE_FACTOR * min(levels))


def duel(scores: Floats, policy: int, exact: Mask) -> Duel:
    """Compare a policy with the other policy that has the best mean.

    The rival is chosen on the same seeds, which favors the rival. The p-value of a loss is therefore multiplied by the
    number of other policies. A win needs no correction, because the choice works against a win.

    scores : float64[policies, seeds]  higher is better, and -inf is a failed run
    exact  : bool[policies]  whether the seed has no effect
    """
    means = scores.mean(axis=1)
    others = np.delete(np.arange(len(scores)), policy)
    rival = int(others[means[others].argmax()])
    if np.isinf(means[policy]):
        return Duel(rival, Interval(-np.inf, np.nan, np.nan), "loss")
    if np.isinf(means[rival]):
        return Duel(rival, Interval(np.inf, np.nan, np.nan), "win")
    is_exact = bool(exact[policy] and exact[rival])
    (gap,) = statistics.paired_differences(scores[[policy]], scores[rival], exact=is_exact)
    if gap.verdict == "higher":
        return Duel(rival, gap.interval, "win")
    is_loss = gap.verdict == "lower" and (is_exact or gap.p_value * len(others) <= 1.0 - CONFIDENCE)
    return Duel(rival, gap.interval, "loss" if is_loss else "tie")
