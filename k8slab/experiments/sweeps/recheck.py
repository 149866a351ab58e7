"""Check by experiment that stored runs are still valid, because no hash covers all that a function can read.

A few of them are repeated. A result that differs is evidence of a change only if a second repetition confirms it,
because a measured time or an unseeded draw differs in every call.
"""

import heapq
import math
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from k8slab.experiments.sweeps.outcome import Outcome


class Difference(NamedTuple):
    """Evidence that a stored run is outdated. `text` is a clause, such as "gives cost = 3 instead of 2"."""

    run: int
    text: str


class Verdict(NamedTuple):
    """The result of the check.

    difference  : the evidence of a change, if there is any
    repeated    : the new outcome of each run that was repeated
    is_testable : whether any value was equal in two calls. Otherwise, the check could not have found a change
    """

    difference: Difference | None
    repeated: dict[int, Outcome]
    is_testable: bool


def covering_runs(runs: Iterable[tuple[int, float, Collection[Hashable]]]) -> list[int]:
    """Choose cheap runs that together have every feature, given each run's number, cost and features.

    This is the greedy algorithm for weighted set cover: take the run with the lowest cost for each new feature.

    >>> covering_runs([(0, 1.0, "ax"), (1, 9.0, "ay"), (2, 1.5, "bx"), (3, 1.2, "by")])
    [0, 3]
    """
    queue = [(cost / len(features), run, cost, len(features), features) for run, cost, features in runs]
    heapq.heapify(queue)
    covered: set[Hashable] = set()
    chosen = []
    while queue:
        _, run, cost, counted, features = heapq.heappop(queue)
        new = sum(feature not in covered for feature in features)
        if new == counted:
            chosen.append(run)
            covered.update(features)
        elif new:  # Its price has risen since it was queued.
            heapq.heappush(queue, (cost / new, run, cost, new, features))
    return chosen


def recheck(stored: Mapping[int, Outcome], repeat: Callable[[Sequence[int]], Iterator[tuple[int, Outcome]]]) -> Verdict:
    """Repeat some stored runs, and compare. `repeat` makes runs, and yields each number with its outcome."""
    repeated = dict(repeat(list(stored)))
    doubtful = [run for run in stored if differing_metrics(stored[run], repeated[run])]
    second = dict(repeat(doubtful))
    for run in doubtful:
        # A failure counts only if it repeats. After a single one, the other call has to decide alone.
        calls = [outcome for outcome in (repeated[run], second[run]) if not outcome.error] or [repeated[run]]
        new = repeated[run] = calls[0]
        unsteady = differing_metrics(new, calls[-1])
        if confirmed := [name for name in differing_metrics(stored[run], new) if name not in unsteady]:
            return Verdict(Difference(run, _clause(confirmed[0], stored[run], new)), repeated, is_testable=True)
    is_testable = any(_results(stored[run]).keys() - differing_metrics(stored[run], repeated[run]) for run in stored)
    return Verdict(None, repeated, is_testable)


def _results(outcome: Outcome) -> dict[str, Any]:
    """Return the value and the unit of each metric, in a form in which NaN equals NaN. A failed run has none."""
    values = {name: "nan" if math.isnan(value) else value for name, value in outcome.metrics.items()}
    return {name: (value, outcome.units.get(name)) for name, value in values.items()}


def differing_metrics(one: Outcome, other: Outcome) -> list[str]:
    """Name the metrics that differ, or that only one of the runs has."""
    first, second = _results(one), _results(other)
    return [name for name in second | first if first.get(name) != second.get(name)]


def _clause(name: str, stored: Outcome, new: Outcome) -> str:
    if new.error:
        return f"fails ({new.error})"
    if name not in new.metrics:
        return f"lacks the metric {name}"
    if name not in stored.metrics:
        return f"has the new metric {name}"
    if new.units.get(name) != stored.units.get(name):
        return f"gives {name} in another unit"
    return f"gives {name} = {new.metrics[name]} instead of {stored.metrics[name]}"
