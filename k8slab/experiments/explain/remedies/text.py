"""Tested remedies in words."""

from __future__ import annotations

import math
from typing import Final

from k8slab.analysis.runtime.metric_text import format_metric
from k8slab.experiments.explain.remedies.findings import Row, RunRemedies
from k8slab.units import counted, joined

METHOD: Final = (
    "Each remedy was tested in one run with the same seed, including any warm-up. To tell an effect from chance, add "
    "seeds=10 to its code."
)
# An effect below this percentage is not worth a recommendation.
_NEGLIGIBLE_PERCENT: Final = 5.0
_MOST_PERCENT: Final = 50.0


def answer(found: RunRemedies) -> str:
    """Name the best remedy of a run, and the best that costs nothing."""
    prefix = "" if found.queue is None else f"Under {found.queue}: "
    subject = found.subject
    if not found.wait_s:
        no_wait = f"No {subject.unit} waited" if subject.name is None else f"The {subject} did not wait"
        return f"{prefix}{no_wait}, so there is nothing to remedy."
    sentences = [f"{prefix}The total wait of {subject} was {format_metric(found.wait_s, 's')}."]
    helpful = [row for row in found.rows if row.wait_removed_percent >= _NEGLIGIBLE_PERCENT]
    if not found.rows:
        sentences.append("No remedy was tested.")
    elif not helpful:
        sentences.append(f"No tested remedy removes {_NEGLIGIBLE_PERCENT:.0f} % of it.")
    else:
        if helpful[0].wait_removed_percent <= _MOST_PERCENT:
            sentences.append("No tested remedy removes most of it.")
        sentences.append(f"The best remedy is {_effect(helpful[0], found)}")
        free = [row for row in helpful if row.cost_change_percent <= 0]
        if free and free[0] is not helpful[0]:
            sentences.append(f"The best one without added cost is {_effect(free[0], found)}")
    return " ".join(sentences)


def _effect(row: Row, found: RunRemedies) -> str:
    effects = [f"removes {percent_text(row.wait_removed_percent)} of the wait"]
    if row.cost_change_percent:
        effects.append(f"changes the {cost_text(row, ' by ')}")
    text = f'"{row.remedy}", which {joined(effects)}.'
    if row.waiting_longer:
        text += f" Waiting longer for it: {row.who_waits_longer}."
    if row.still_waiting:
        text += f" Still waiting at the end: {counted(row.still_waiting, found.subject.unit)}."
    return text


def percent_text(percent: float) -> str:
    """Format a percentage, so that only all of the wait is shown as 100 %."""
    return f"{min(percent, 99.9):.1f} %" if 99.5 <= percent < 100 else f"{percent:z,.0f} %"


def cost_text(row: Row, separator: str = " ") -> str:
    """Format the change in cost, or without prices in capacity."""
    if not row.cost_change_percent:
        return "none"
    if math.isinf(row.cost_change_percent):
        return f"cost{separator}{row.cost_change:+,.2f}"
    measure = "capacity" if math.isnan(row.cost_change) else "cost"
    return f"{measure}{separator}{row.cost_change_percent:+,.1f} %"
