"""The outcomes that moved in an experiment: both ends of each change, and whether chance can explain it."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from enum import Enum, auto
from functools import cache
from typing import TYPE_CHECKING, Final, NamedTuple

import numpy as np

from k8slab.analysis.frames.run_metrics import definition_of, outcome_of
from k8slab.analysis.jobs.shown_waits import FIRST_WAIT, TOTAL_WAIT, mean_wait
from k8slab.analysis.outcomes import choose_outcomes
from k8slab.analysis.trials.text import NumberFormat
from k8slab.domain.arrays import Floats
from k8slab.experiments import statistics
from k8slab.units import joined

if TYPE_CHECKING:
    from k8slab.experiments.result import TrialResult
    from k8slab.experiments.trials import Trials

NO_CLEAR_EFFECT: Final = "no outcome differs clearly, although"
# The outcomes whose headings do not fit into a sentence.
_SUBJECTS: Final = {
    "violations": "mean number of safety violations",
    "without_leader_max_ms": "longest time without a leader (ms)",
    "leaders_elected": "mean number of leaders elected",
    "write_latency_median_ms": "median write latency (ms)",
    "messages": "mean number of messages",
    "evictions": "mean number of evictions",
    "unavailable_mean": "mean share of unavailable replicas (%)",
    "response_time_missed_percent": "share of requests that miss the response time goal (%)",
    "jain_slowdown": "fairness between tenants (Jain's index)",
}


class Evidence(Enum):
    """What the seeds say about the difference between the lowest and the highest mean of a metric."""

    EXACT = auto()  # the seed affects neither variant
    SIGNIFICANT = auto()
    UNTESTED = auto()  # the seeds agree, but they are too few for a test among this many variants
    DOUBTFUL = auto()  # the test failed, or the few seeds disagree about the direction
    UNRANKED = auto()  # fewer than two variants have a complete mean


class Effect(NamedTuple):
    """An outcome that an experiment leads with."""

    metric: str
    evidence: Evidence


def find_effects(trials: Trials, user_metrics: Sequence[str] = ()) -> list[Effect]:
    """Apply `choose_outcomes` to the means of the variants that have runs."""
    # Of the two mean waits, only the one that tables show is a candidate.
    other_wait = {FIRST_WAIT, TOTAL_WAIT} - {mean_wait(trials.runs)}
    metrics = [name for name in trials.metrics if name in user_metrics or (outcome_of(name) and name not in other_wait)]
    has_runs = trials.finished.any(axis=1)
    means = {name: _means(trials.used_values(name))[has_runs] for name in metrics}
    evidence = cache(lambda metric: _evidence(trials, metric))
    chosen = choose_outcomes(means, user_metrics, lambda metric: evidence(metric) is Evidence.DOUBTFUL)
    return [Effect(metric, evidence(metric)) for metric in chosen]


def _means(values: Floats) -> Floats:
    return np.asarray(np.ma.masked_invalid(values).mean(axis=1).filled(np.nan))


def _evidence(trials: Trials, metric: str) -> Evidence:
    values = trials.used_values(metric)
    means = np.where(trials.omissions(metric).ranked, _means(values), np.nan)
    variants = int(np.isfinite(means).sum())
    if variants < 2:
        return Evidence.UNRANKED
    ends = [int(np.nanargmin(means)), int(np.nanargmax(means))]
    if trials.seed_independent[ends].all():
        return Evidence.EXACT
    low, high = values[ends]
    gaps = (high - low)[np.isfinite(high - low)]
    if len(gaps) < statistics.seeds_needed(1):
        return Evidence.DOUBTFUL if (gaps < 0).any() else Evidence.UNTESTED
    (difference,) = statistics.paired_differences(high[np.newaxis], low, blocks=trials.blocks)
    if not difference.distinguishable:
        return Evidence.DOUBTFUL
    # The ends were selected among all pairs of variants, so the test is corrected for that many comparisons.
    is_significant = difference.p_value * variants * (variants - 1) / 2 <= 1 - statistics.CONFIDENCE
    return Evidence.SIGNIFICANT if is_significant else Evidence.UNTESTED


def are_doubtful(effects: Sequence[Effect]) -> bool:
    """Return whether the seeds leave all effects in doubt, so that a text must not present one as a finding."""
    return bool(effects) and all(effect.evidence is Evidence.DOUBTFUL for effect in effects)


def chance_sentence(result: TrialResult, effects: Sequence[Effect]) -> str:
    """Say whether chance can explain the effects; empty if no effect has two means to compare."""
    if all(effect.evidence is Evidence.UNRANKED for effect in effects):
        return ""
    if result.trials.seed_independent.all():
        return "All seeds gave the same result, so the differences are exact."
    if all(effect.evidence is Evidence.EXACT for effect in effects):
        return "The seed does not affect these differences."
    needed = statistics.seeds_needed(1)
    if len(result.trials.seeds) < needed:
        return f"This may be chance; a test needs {needed} or more seeds."
    firm = [effect.metric for effect in effects if effect.evidence in (Evidence.EXACT, Evidence.SIGNIFICANT)]
    if not firm:
        return "This is not significant, so it may be chance."
    if len(firm) < len(effects):
        names = [result.heading(metric).partition(" (")[0] for metric in firm]
        return f"The difference is significant only in {joined(names)}."
    return f"{'The' if len(firm) == 1 else 'Each'} difference is significant."


def subject_of(result: TrialResult, metric: str) -> str:
    """Return the heading of a metric as a singular noun phrase, such as "mean number of OOM kills"."""
    if metric in _SUBJECTS:
        return _SUBJECTS[metric]
    definition = definition_of(metric)
    if definition and definition.unit in ("count", "pods", "nodes", "node h", "replica-seconds"):
        return f"mean number of {definition.label.removeprefix('mean ')}"
    return result.heading(metric)


def ranges_sentence(
    result: TrialResult, effects: Sequence[Effect], describe: Callable[[int], str], opening: str = ""
) -> str:
    """Give both ends of each effect, the better first; empty if there are no effects.

    describe : gives the name of the variant with this number
    opening  : the words before the first effect
    """
    clauses = []
    for metric, _ in effects:
        intervals = result.trials.intervals(metric)
        number = NumberFormat(intervals)
        means = intervals["mean"][result.trials.omissions(metric).ranked]
        if means.empty:
            clauses.append(f"the means of {result.heading(metric)} are incomplete and cannot be ranked")
            continue
        ends = dict.fromkeys([int(means.idxmin()), int(means.idxmax())])
        texts = [number(means[end]) + (f" with {describe(end)}" if describe(end) else "") for end in ends]
        outcome = outcome_of(metric)
        if outcome and outcome.higher_is_better:
            texts.reverse()
        clauses.append(f"the {subject_of(result, metric)} is {' and '.join(texts)}")
    text = f"{opening} {'; '.join(clauses)}.".lstrip()
    return text[0].upper() + text[1:] if clauses else ""
