"""Compare each changed run with the original: the wait removed, the cost, and the pods or jobs that wait longer."""

import math
from collections.abc import Sequence
from typing import Final, NamedTuple

lazy import pandas as pd

from k8slab.analysis.explain.causes import Cause
from k8slab.domain.cluster.resources import PODS
from k8slab.domain.instants import SECOND_NS
from k8slab.experiments.explain.remedies.chance import NEGLIGIBLE_PERCENT, SeedCheck, Spread
from k8slab.experiments.explain.remedies.change import Change
from k8slab.experiments.explain.remedies.subject import Outcome, Subject
from k8slab.units import counted, format_duration, joined
lazy from k8slab.experiments.runtime.run import Run
lazy from k8slab.simulation.runtime.settings import RunInputs

# A smaller increase does not count as a longer wait.
_NOTICEABLE_NS: Final = SECOND_NS
# A remedy that removes up to so many percentage points less than another is preferred if it costs less.
_CLOSE_PERCENT: Final = 5.0
# Untested remedies matter to the answer only if the recommended remedy removes less than this.
_SUFFICIENT_PERCENT: Final = 80.0


class Row(NamedTuple):
    """One tested remedy. The fields are the columns of `Remedies`."""

    remedy: str
    wait_removed_percent: float
    cost_change_percent: float
    cost_change: float
    waiting_longer: int
    who_waits_longer: str
    wait_s: float
    still_waiting: int
    cause: str
    code: str
    applicable: bool = True
    seed_check: str = ""
    further_seeds: int = 0
    further_removed_percent: float = math.nan
    further_low_percent: float = math.nan
    further_high_percent: float = math.nan

    @property
    def expected_percent(self) -> float:
        """The best estimate of the effect. The first seed overestimates it, because that seed chose the remedy."""
        return self.further_removed_percent if self.seed_check == SeedCheck.CONFIRMED else self.wait_removed_percent


def shortlist(rows: Sequence[Row]) -> list[Row]:
    """Return the remedy to recommend, and if it adds cost, the best remedy that adds none. Either can be missing."""
    # Among the remedies that help about as much as the most effective one, the cheapest is best.
    usable = [row for row in rows if row.applicable and row.seed_check != SeedCheck.CHANCE]
    helpful = [row for row in usable if row.expected_percent >= NEGLIGIBLE_PERCENT]
    if not helpful:
        return []
    most = max(row.expected_percent for row in helpful)
    close = [row for row in helpful if row.expected_percent >= most - _CLOSE_PERCENT]
    best = min(close, key=lambda row: (max(row.cost_change_percent, 0), -row.expected_percent))
    free = [row for row in helpful if row.cost_change_percent <= 0]
    if best.cost_change_percent <= 0 or not free:
        return [best]
    return [best, max(free, key=lambda row: row.expected_percent)]


def recommended(rows: Sequence[Row]) -> list[Row]:
    """Return the shortlist of the remedies that were checked on further seeds, or of all remedies if none was."""
    return shortlist([row for row in rows if row.seed_check] or rows)


class RunRemedies(NamedTuple):
    """The remedies of one run, best first, and the waiting without them.

    queue         : the name of the run in a replay, or None
    subject       : whose waiting is measured
    wait_s        : the subject's total wait without a remedy
    still_waiting : how many of the subject's pods or jobs waited when the original run ended
    rows          : the tested remedies
    notices       : what was not tested, and what is doubtful
    minor         : the notices that do not affect the recommendation
    """

    queue: str | None
    subject: Subject
    wait_s: float
    still_waiting: int
    rows: list[Row]
    notices: list[str]
    minor: Sequence[str] = ()


class Findings:
    """Collects the results for one run. `base` is the outcome of that run without a remedy."""

    def __init__(self, run: Run, queue: str | None, subject: Subject, base: Outcome) -> None:
        self.base = base
        self._queue = queue
        self._subject = subject
        self._rows: dict[str, Row] = {}
        self._notices: list[str] = []
        self._failures: list[str] = []
        # Each doubt about a changed run, with the labels of the remedies to which it applies.
        self._doubts: dict[str, list[str]] = {}
        simulation: RunInputs = run.simulation
        self._has_claims = bool(simulation.cluster.objects.claims)
        if simulation.namespaces and (rejected := int(run.metrics["pods_refused"][0])):
            self._notices.append(f"Admission rejected {counted(rejected, 'pod creation')}. That counts as no wait.")

    def add(self, change: Change, cause: Cause, outcome: Outcome) -> float:
        """Record a tested remedy, and return the percentage of the wait that it removed."""
        longer = outcome.by_name_ns.sub(self.base.by_name_ns, fill_value=0)
        longer = longer[longer >= _NOTICEABLE_NS]
        cost_change, cost_change_percent = self._cost_change(outcome)
        row = Row(
            remedy=change.label,
            wait_removed_percent=100 * (1 - outcome.wait_ns / self.base.wait_ns),
            cost_change_percent=cost_change_percent,
            cost_change=cost_change,
            waiting_longer=len(longer),
            who_waits_longer=self._who(longer),
            wait_s=outcome.wait_ns / SECOND_NS,
            still_waiting=outcome.still_waiting,
            cause=cause.value,
            code=change.code("run" if self._queue is None else f"result.runs[{self._queue!r}]"),
            applicable=change.applicable,
        )
        self._rows[change.label] = row
        for doubt in self._doubts_about(outcome):
            self._doubts.setdefault(doubt, []).append(change.label)
        return row.wait_removed_percent

    @property
    def rows(self) -> list[Row]:
        """The remedies so far, by their effect. Changes that are only evidence come last."""
        return sorted(
            self._rows.values(),
            key=lambda row: (not row.applicable, row.wait_s, row.cost_change_percent, row.waiting_longer, row.remedy),
        )

    def add_spread(self, label: str, spread: Spread) -> None:
        """Record the effect of a tested remedy on further seeds."""
        self._rows[label] = self._rows[label]._replace(
            seed_check=spread.check.value,
            further_seeds=spread.seeds,
            further_removed_percent=spread.removed_percent,
            further_low_percent=spread.low_percent,
            further_high_percent=spread.high_percent,
        )

    def _who(self, longer_ns: pd.Series) -> str:
        """Count the pods or jobs that wait longer, and name the pod or job whose wait grows most."""
        if not len(longer_ns):
            return ""
        unit = self._subject.unit
        most = f"{unit} {longer_ns.idxmax()} by {format_duration(round(longer_ns.max()))}"
        return most if len(longer_ns) == 1 else f"{counted(len(longer_ns), unit)}, most of all {most}"

    def _growth(self, outcome: Outcome) -> float:
        """Return the largest relative increase of a resource of the initial nodes, counting only unpriced nodes."""
        before = self.base.capacity[self.base.capacity > 0].drop(PODS, errors="ignore")
        added = (outcome.capacity - outcome.priced) - (self.base.capacity - self.base.priced)
        return float((added[before.index] / before).max()) if len(before) else 0.0

    def _cost_change(self, outcome: Outcome) -> tuple[float, float]:
        """Return the change in money and in percent. Nodes without a price count by their size, and only in percent."""
        growth = self._growth(outcome)
        if growth or math.isnan(self.base.cost):
            return math.nan, 100 * growth
        change = outcome.cost - self.base.cost
        if not self.base.cost:
            return change, math.inf if change else 0.0
        return change, 100 * change / self.base.cost

    def _doubts_about(self, outcome: Outcome) -> list[str]:
        known = {notice.code for notice in self.base.notices}
        doubts = [str(notice) for notice in outcome.notices if notice.code not in known]
        if outcome.arrived_ns is None:
            doubts.append(f"The {self._subject} was never created.")
        elif outcome.arrived_ns != self.base.arrived_ns:
            doubts.append(f"The name {self._subject.name} went to a pod of another time. Ask about its workload.")
        if self._growth(outcome) and self._has_claims:
            doubts.append("No local volumes or devices of resource claims were added.")
        return doubts

    def add_failure(self, change: Change, error: str) -> None:
        """Record that the changed simulation does not run."""
        self._failures.append(f'"{change.label}" could not be tested: {error}')

    def add_cause_without_remedy(self, cause: Cause, share_percent: float) -> None:
        """Record that no change was found for a cause."""
        self._notices.append(f'No remedy is known for the cause "{cause}", with {share_percent:.0f} % of the wait.')

    def summary(self, untested: Sequence[Change], reason: str) -> RunRemedies:
        """Return the results, which do not depend on the order in which the runs finished."""
        rows = self.rows
        chosen = recommended(rows)
        named = {row.remedy for row in chosen}
        if chosen:
            best = chosen[0]
            rows = [best, *(row for row in rows if row is not best)]

        # A doubt is minor if it concerns no recommended remedy.
        doubts = {f"With {_quoted(sorted(labels))}: {doubt}": labels for doubt, labels in self._doubts.items()}
        minor = [notice for notice, labels in doubts.items() if named.isdisjoint(labels)]

        # The remedies that failed or were not tested are minor if the recommended remedy suffices.
        without_result = sorted(self._failures)
        if untested:
            without_result.append(f"Not tested ({reason}): {_quoted([change.label for change in untested])}.")
        if chosen and chosen[0].expected_percent >= _SUFFICIENT_PERCENT:
            minor += without_result
        return RunRemedies(
            queue=self._queue,
            subject=self._subject,
            wait_s=self.base.wait_ns / SECOND_NS,
            still_waiting=self.base.still_waiting,
            rows=rows,
            notices=[*sorted(self._notices), *sorted(doubts), *without_result],
            minor=minor,
        )


def _quoted(labels: Sequence[str]) -> str:
    return joined(f'"{label}"' for label in labels)
