"""Find the outcomes that moved in an experiment, and test whether chance can explain them."""

from __future__ import annotations

from collections.abc import Sequence
from functools import cache

import numpy as np

from k8slab.analysis.frames.run_metrics import outcome_of
from k8slab.analysis.jobs.shown_waits import FIRST_WAIT, TOTAL_WAIT, mean_wait
from k8slab.analysis.outcomes import choose_outcomes
from k8slab.analysis.trials.effects import SEEDS_FOR_A_TEST, Certainty, Effect
from k8slab.domain.arrays import Floats
from k8slab.experiments import statistics
from k8slab.experiments.trials import Trials


def find_effects(trials: Trials, user_metrics: Sequence[str] = ()) -> list[Effect]:
    """Apply `choose_outcomes` to the means of the variants that have runs."""
    # Of the two mean waits, only the one that tables show is a candidate.
    other_wait = {FIRST_WAIT, TOTAL_WAIT} - {mean_wait(trials.runs)}
    metrics = [name for name in trials.metrics if name in user_metrics or (outcome_of(name) and name not in other_wait)]
    has_runs = trials.finished.any(axis=1)
    means = {name: _means(trials.used_values(name))[has_runs] for name in metrics}
    certainty = cache(lambda metric: _certainty(trials, metric))
    chosen = choose_outcomes(means, user_metrics, lambda metric: certainty(metric) is Certainty.DOUBTFUL)
    return [Effect(metric, certainty(metric)) for metric in chosen]


def _means(values: Floats) -> Floats:
    return np.asarray(np.ma.masked_invalid(values).mean(axis=1).filled(np.nan))


def _certainty(trials: Trials, metric: str) -> Certainty:
    values = trials.used_values(metric)
    means = np.where(trials.omissions(metric).ranked, _means(values), np.nan)
    variants = int(np.isfinite(means).sum())
    if variants < 2:
        return Certainty.UNRANKED
    ends = [int(np.nanargmin(means)), int(np.nanargmax(means))]
    if trials.seed_independent[ends].all():
        return Certainty.EXACT
    low, high = values[ends]
    gaps = (high - low)[np.isfinite(high - low)]
    if len(gaps) < SEEDS_FOR_A_TEST:
        return Certainty.DOUBTFUL if (gaps < 0).any() else Certainty.UNTESTED
    (difference,) = statistics.paired_differences(high[np.newaxis], low, blocks=trials.blocks)
    if not difference.distinguishable:
        return Certainty.DOUBTFUL
    # The ends were selected among all pairs of variants, so the test is corrected for that many comparisons.
    is_significant = difference.p_value * variants * (variants - 1) / 2 <= 1 - statistics.CONFIDENCE
    return Certainty.SIGNIFICANT if is_significant else Certainty.UNTESTED
