"""Which wait a table shows: the time to a job's first start, or its total wait, which includes suspensions."""

from collections.abc import Iterable
from typing import Final

import numpy as np
lazy import pandas as pd

from k8slab.domain.metrics.run_metrics import WORKFLOW_JCT
lazy from k8slab.analysis.trials.trials import Trials

FIRST_WAIT: Final = "wait_mean"
FIRST_WAITS: Final = (FIRST_WAIT, "wait_p50", "wait_p95", "wait_max")
OMITTED_WAIT: Final = "omitted-wait"
TOTAL_WAIT: Final = "total_wait_mean"


def waits_again(runs: pd.DataFrame) -> bool:
    """Return whether a job waited after its first start. `runs` has one row of metrics per run."""
    if FIRST_WAIT not in runs or TOTAL_WAIT not in runs:
        return False
    first_s, total_s = runs[[FIRST_WAIT, TOTAL_WAIT]].to_numpy(np.float64).T
    return not np.allclose(first_s, total_s, rtol=1e-9, equal_nan=True)


def mean_wait(runs: pd.DataFrame) -> str:
    """Return the metric that covers all waiting in these runs."""
    return TOTAL_WAIT if waits_again(runs) else FIRST_WAIT


def with_total_wait(metrics: Iterable[str], runs: pd.DataFrame) -> list[str]:
    """Return a default choice of metrics, with `mean_wait` in place of the mean wait to the first start."""
    return list(dict.fromkeys(mean_wait(runs) if name == FIRST_WAIT else name for name in metrics))


def omitted_wait_sentence(metrics: Iterable[str], runs: pd.DataFrame) -> str:
    """Warn if a choice of metrics shows only waits to the first start, although jobs waited again. Else empty."""
    names = list(metrics)
    if set(names).isdisjoint(FIRST_WAITS) or TOTAL_WAIT in names or not waits_again(runs):
        return ""
    return "The first-start wait omits the time for which jobs were suspended or requeued; the total wait has it."


def completion_metric(trials: Trials) -> str:
    """Return the column with which a replay leads: the mean completion time of its workflows, or else of its jobs."""
    column = trials.column(WORKFLOW_JCT)
    return column if column and trials.built_runs[column].notna().any() else "jct_mean"


def leading_times(trials: Trials, *waits: str) -> list[str]:
    """Return the means of completion times, waits and slowdown that a replay ranks and checks, with further `waits`."""
    metrics = [completion_metric(trials), "jct_mean", FIRST_WAIT, *waits, "bounded_slowdown_mean"]
    return with_total_wait(dict.fromkeys(metrics), trials.built_runs)
