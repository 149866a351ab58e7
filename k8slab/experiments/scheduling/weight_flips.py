"""Sensitivity of the decisions of a placement to the score weights."""

from collections.abc import Sequence

import numpy as np
lazy import pandas as pd

from k8slab.errors import InputError
from k8slab.experiments.progress import progress_bar
lazy from k8slab.experiments.scheduling.placement import Placement
lazy from k8slab.policies import Evaluation


def weight_flips(
    placement: Placement, factors: Sequence[float] = (0.0, 0.5, 2.0, 10.0), *, every: int = 1, progress: bool = False
) -> pd.DataFrame:
    """Count the decisions that would change if one score weight were multiplied by a factor.

    Each decision is replayed on the cluster state of the original run, so a changed decision does not affect later
    ones. A decision flips if the chosen node loses the highest total score; a new tie does not count. Unschedulable
    pods are ignored.

    Parameters
    ----------
    placement : Placement
        The run to analyze.
    factors : sequence of float, default (0.0, 0.5, 2.0, 10.0)
        The factors to apply to one weight at a time. 0 disables the score plugin.
    every : int, default 1
        Replay only every n-th arrival. Each decision takes a millisecond or more.
    progress : bool, default False
        Whether to show a progress bar.

    Returns
    -------
    DataFrame
        One row per score plugin and factor. `k8slab.analysis.FRAMES["weight_flips"]` describes the columns.

    Raises
    ------
    InputError
        If a factor is negative or not finite, or `every` is less than 1.
    """
    if every < 1:
        raise InputError(f"every={every!r}: expected 1 or more")
    for factor in factors:
        if not 0 <= factor < np.inf:
            raise InputError(f"weight factor {factor!r}: expected a number, 0 or more")
    profiles = placement.policy.profiles
    scores = list(
        dict.fromkeys((score.name, float(weight)) for profile in profiles for score, weight in profile.scores)
    )
    names = [name for name, _ in scores]
    flips = np.zeros((len(names), len(factors)), dtype=np.int64)
    decisions = 0
    numbers = range(0, len(placement), every)
    with progress_bar("varying weights", len(numbers), show=progress) as bar:
        for done, evaluation in enumerate(placement.replay(numbers)):
            if evaluation.chosen >= 0:
                decisions += 1
                used = [scores.index(pair) for pair in zip(evaluation.scores, evaluation.weights.tolist(), strict=True)]
                flips[used] += _find_flips(evaluation, factors)
            bar.set_completed(done + 1)
    rows = [(name, factor) for name in names for factor in factors]
    flipped = flips.ravel()
    return pd.DataFrame(
        {
            "plugin": np.array([name for name, _ in rows], dtype=object),
            "weight": np.repeat([weight for _, weight in scores], len(factors)),
            "factor": np.array([float(factor) for _, factor in rows]),
            "decisions": np.full(len(rows), decisions, dtype=np.int64),
            "flipped": flipped,
            "flipped_percent": 100.0 * flipped / max(decisions, 1),
        }
    )


def _find_flips(evaluation: Evaluation, factors: Sequence[float]) -> np.ndarray[tuple[int, int], np.dtype[np.bool_]]:
    """Return bool[scores, factors]: whether the chosen node would lose the highest total score."""
    feasible, chosen = evaluation.feasible, evaluation.chosen
    weighted = evaluation.weights[:, None] * evaluation.normalized
    flips = np.zeros((len(weighted), len(factors)), dtype=np.bool_)
    for row, contribution in enumerate(weighted):
        for column, factor in enumerate(factors):
            total = evaluation.total + (factor - 1.0) * contribution
            flips[row, column] = total[chosen] < total[feasible].max()
    return flips
