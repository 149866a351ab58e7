"""Tested remedies in words."""

import math
from typing import Final

from k8slab.analysis.runtime.metric_text import format_metric
from k8slab.experiments.explain.remedies.chance import NEGLIGIBLE_PERCENT, SeedCheck
from k8slab.experiments.explain.remedies.findings import Row, RunRemedies, recommended
from k8slab.units import counted

# If the best remedy removes at most this much of the wait, the answer may add a change that is only evidence.
_MOST_PERCENT: Final = 50.0


def answer(found: RunRemedies) -> str:
    """Name the best remedy of a run that an operator can apply, and the best remedy that costs nothing."""
    prefix = "" if found.queue is None else f"Under {found.queue}: "
    subject = found.subject
    if not found.wait_s:
        no_wait = f"No {subject.unit} waited" if subject.name is None else f"The {subject} did not wait"
        return f"{prefix}{no_wait}, so there is nothing to remedy."
    wait = f"the wait of {subject} ({format_metric(found.wait_s, 's')})"
    chosen = recommended(found.rows)
    if not found.rows:
        return f"{prefix}No remedy was tested for {wait}."
    if not chosen:
        return " ".join([prefix + _without_remedy(found, wait), *_evidence(found, 0)])
    best, *free = chosen
    cost = f" and changes the {cost_text(best, ' by ')}" if best.cost_change_percent else ""
    sentences = [
        f'{prefix}The best remedy is "{best.remedy}", which removes {percent_text(best.wait_removed_percent)} of '
        f"{wait}{cost}.",
        *_caveats(best, found),
    ]
    for row in free:
        spread = f" ({range_text(row)} on further seeds)" if row.further_seeds else ""
        if row.seed_check == SeedCheck.TOO_FEW:
            spread = ", which may be chance"
        sentences.append(
            f'Without added cost, "{row.remedy}" removes {percent_text(row.wait_removed_percent)}{spread}.'
        )
    if best.wait_removed_percent <= _MOST_PERCENT:
        sentences += _evidence(found, best.wait_removed_percent)
    return " ".join(sentences)


def _without_remedy(found: RunRemedies, wait: str) -> str:
    """Say that no remedy is recommended, and name the first remedy whose effect may be chance, if any."""
    for row in found.rows:
        if row.seed_check == SeedCheck.CHANCE:
            return (
                f'No remedy reliably shortens {wait}. "{row.remedy}" removes {percent_text(row.wait_removed_percent)} '
                f"with this seed, but {range_text(row)} on {counted(row.further_seeds, 'further seed')}."
            )
    return f"No tested remedy that an operator can apply removes {NEGLIGIBLE_PERCENT:.0f} % of {wait}."


def _evidence(found: RunRemedies, removed_percent: float) -> list[str]:
    """Name the best change that no operator can make, if it removes clearly more than the best remedy."""
    least = removed_percent + NEGLIGIBLE_PERCENT
    rows = [row for row in found.rows if not row.applicable and row.wait_removed_percent >= least]
    if not rows:
        return []
    best = rows[0]
    return [f'As evidence of the cause, "{best.remedy}" removes {percent_text(best.wait_removed_percent)}.']


def _caveats(row: Row, found: RunRemedies) -> list[str]:
    """Say how well further seeds confirm a remedy, and which pods or jobs wait longer or still wait."""
    seeds = counted(row.further_seeds, "further seed")
    sentences = []
    if not row.seed_check:
        sentences.append("The remedy was tested with one seed only.")
    elif row.seed_check == SeedCheck.CONFIRMED:
        sentences.append(f"On {seeds}, it removes {range_text(row)}.")
    elif row.seed_check == SeedCheck.OTHER_SUBJECT:
        sentences.append(f"This may be chance: other seeds do not have the same {found.subject.unit}.")
    elif row.seed_check == SeedCheck.TOO_FEW and row.further_seeds:
        sentences.append(f"This may be chance: only {seeds} had a wait, and there it removes {range_text(row)}.")
    elif row.seed_check == SeedCheck.TOO_FEW:
        sentences.append("This may be chance: no further seed had a wait.")
    if row.waiting_longer:
        sentences.append(f"Waiting longer: {row.who_waits_longer}.")
    if row.still_waiting:
        sentences.append(f"Still waiting at the end: {counted(row.still_waiting, found.subject.unit)}.")
    return sentences


def range_text(row: Row) -> str:
    """Format the least and the most that a remedy removes on further seeds."""
    low = percent_text(row.further_low_percent)
    high = percent_text(row.further_high_percent)
    if math.isinf(row.further_low_percent):
        # The remedy caused a wait on a seed that had no wait without the remedy.
        return "less than 0 %" if low == high else f"less than 0 to {high}"
    return low if low == high else f"{low.removesuffix(' %')} to {high}"


def percent_text(percent: float) -> str:
    """Format a percentage, so that only all of the wait is shown as 100 %."""
    return f"{min(percent, 99.9):.1f} %" if 99.5 <= percent < 100 else f"{percent:z,.0f} %"


def cost_text(row: Row, separator: str = " ") -> str:
    """Format the change in cost, or the change in capacity if the nodes have no prices."""
    if not row.cost_change_percent:
        return "none"
    if math.isinf(row.cost_change_percent):
        return f"cost{separator}{row.cost_change:+,.2f}"
    measure = "capacity" if math.isnan(row.cost_change) else "cost"
    return f"{measure}{separator}{row.cost_change_percent:+,.1f} %"
