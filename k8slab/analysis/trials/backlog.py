"""The variants whose backlog grew. Their waits grow with the length of the run."""

from collections.abc import Callable, Iterable
from typing import Final

import numpy as np

from k8slab._typography import typeset
from k8slab.analysis.frames.run_metrics import grows_with_backlog
from k8slab.analysis.runtime.backlog_growth import BacklogGrowth
from k8slab.analysis.trials.pairing import DOUBT_MARK
from k8slab.domain.arrays import Mask
from k8slab.domain.metrics.run_metrics import BACKLOG_GROWS
from k8slab.units import shortened
lazy from k8slab.analysis.trials.trials import Trials

BACKLOG_NOTE: Final = f"{DOUBT_MARK} Unreliable: the backlog grows."
_MAX_NAMED: Final = 3


def falls_behind(trials: Trials, *metrics: str) -> Mask:
    """Return bool[variants]: whether a metric is a wait, and the backlog grew in at least half of the runs."""
    column = trials.column(BACKLOG_GROWS)
    if not column or not any(grows_with_backlog(trials.record(metric).name) for metric in metrics):
        return np.zeros(len(trials.built_keys), dtype=np.bool_)
    return np.asarray(trials.intervals(column)["mean"].to_numpy() >= 0.5)


def mean_growth(trials: Trials, variant: int) -> BacklogGrowth | None:
    """Return the means over a variant's runs whose backlog grew, or None if the result has no such amounts."""
    growths = [BacklogGrowth(*growth) for number, *growth in trials.backlogs if number == variant]
    if not growths:
        return None
    unit = growths[0].unit
    first, last = np.mean([(growth.first, growth.last) for growth in growths if growth.unit == unit], axis=0).tolist()
    return BacklogGrowth(first, last, unit)


def backlog_sentence(trials: Trials, is_behind: Mask, describe: Callable[[int], str]) -> str:
    """Say with which variants the backlog grew, and from what to what; empty if there are none.

    It says nothing of the others. The test for growth misses some overloads, so they need not keep up.
    """
    named: list[str] = []
    for variant in np.flatnonzero(is_behind).tolist():
        growth = mean_growth(trials, variant) if len(named) <= _MAX_NAMED else None
        named.append(describe(variant) if growth is None else f"{describe(variant)} ({growth.words})")
    if not named:
        return ""
    return f"The backlog grew with {shortened(named, _MAX_NAMED)}, so those waits depend on the length of the run."


def with_marks(texts: Iterable[str], is_doubted: Iterable[bool], *, is_typeset: bool = False) -> list[str]:
    """Add the mark of an unreliable interval to some texts. A text that has the mark keeps it once."""
    mark = typeset(DOUBT_MARK) if is_typeset else DOUBT_MARK
    pairs = zip(texts, is_doubted, strict=True)
    return [f"{text} {mark}" if flag and not text.endswith(mark) else text for text, flag in pairs]


def backlog_note(is_behind: Iterable[bool]) -> str:
    """Return the explanation of the mark, after a space; empty if nothing has it."""
    return f" {BACKLOG_NOTE}" if any(is_behind) else ""
