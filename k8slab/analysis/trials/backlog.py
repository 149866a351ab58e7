"""The variants that do not keep up with their arrivals. Their waits grow with the length of the run."""

from collections.abc import Iterable
from typing import Final

import numpy as np

from k8slab._typography import typeset
from k8slab.analysis.frames.run_metrics import grows_with_backlog
from k8slab.analysis.trials.pairing import DOUBT_MARK
from k8slab.domain.arrays import Mask
from k8slab.domain.metrics.run_metrics import BACKLOG_GROWS
lazy from k8slab.analysis.trials.trials import Trials

BACKLOG_NOTE: Final = f"{DOUBT_MARK} Unreliable: the backlog grows."


def falls_behind(trials: Trials, *metrics: str) -> Mask:
    """Return bool[variants]: whether a metric is a wait, and the backlog grew in at least half of the runs."""
    column = trials.column(BACKLOG_GROWS)
    if not column or not any(grows_with_backlog(trials.record(metric).name) for metric in metrics):
        return np.zeros(len(trials.built_keys), dtype=np.bool_)
    return np.asarray(trials.intervals(column)["mean"].to_numpy() >= 0.5)


def with_marks(texts: Iterable[str], is_doubted: Iterable[bool], *, is_typeset: bool = False) -> list[str]:
    """Add the mark of an unreliable interval to some texts. A text that has the mark keeps it once."""
    mark = typeset(DOUBT_MARK) if is_typeset else DOUBT_MARK
    pairs = zip(texts, is_doubted, strict=True)
    return [f"{text} {mark}" if flag and not text.endswith(mark) else text for text, flag in pairs]


def backlog_note(is_behind: Iterable[bool]) -> str:
    """Return the explanation of the mark, after a space; empty if nothing has it."""
    return f" {BACKLOG_NOTE}" if any(is_behind) else ""
