"""Whether the finished runs of a suite can be scored by another metric."""

from collections.abc import Mapping
from typing import Any

lazy import pandas as pd

from k8slab.analysis.trials.question import Question
from k8slab.domain.metrics.directions import HIGHER, LOWER
from k8slab.errors import InputError
lazy from k8slab.analysis.trials.trials import Trials


def counts_placed_work(metric: str) -> bool:
    """Return whether an unplaced pod lowers a metric. Under other metrics, a run that places fewer pods fails."""
    return metric.endswith("_allocated_percent") or metric in ("placed", "placed_percent")


def rescored(suite: Mapping[str, Any], runs: pd.DataFrame, question: Question, trials: Trials) -> Mapping[str, Any]:
    """Return the manifest's entry for a suite that ranks by the first metric of a question."""
    metric = next(iter(question.metrics), suite["metric"])
    current = HIGHER if suite["higher_is_better"] else LOWER
    direction = question.better.get(metric) or trials.record(metric).direction
    if (metric, direction) == (suite["metric"], current):
        return suite
    if suite["command"] == "backtest":
        raise InputError(f"a suite of loads ranks only by its score, lowest first. Use table({metric!r}) for the means")
    if direction not in (HIGHER, LOWER):
        raise InputError(f'a suite needs the direction of {metric}; pass better="higher" or "lower"')
    if (runs[metric] < 0).any():
        raise InputError(f"{metric} is negative in some runs, so a suite cannot rank policies by it")
    has_other_rule = "placed" in runs and counts_placed_work(metric) != counts_placed_work(suite["metric"])
    if has_other_rule and runs.groupby(["input", "seed"])["placed"].nunique().max() > 1:
        raise InputError(
            f"the policies placed different numbers of pods, which a suite scores differently under {metric}. "
            f"Run the suite with metric={metric!r}"
        )
    return {**suite, "metric": metric, "higher_is_better": direction == HIGHER, "other_metric": True}
