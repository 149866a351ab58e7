"""What schedulers whose decisions take time were doing at an earlier time."""

import numpy as np

from k8slab.analysis.explain.causes import Cause, Finding
from k8slab.application.scheduling.decisions import Decisions
from k8slab.domain.arrays import Ints
from k8slab.kernels.runtime.decision_columns import BOUND, CONFLICT, NO_NODE
from k8slab.units import counted, format_duration


class PastDecisions:
    """The record of a run's `Decisions`, with an entry for each attempt, ordered by pod and time."""

    def __init__(self, decisions: Decisions) -> None:
        log = decisions.log
        self._count = decisions.count
        self._starts_ns, self._ends_ns = np.array(log.start_ns), np.sort(np.array(log.end_ns))
        order = np.argsort(np.array(log.pod), kind="stable")
        self._pod, self._outcome = np.array(log.pod)[order], np.array(log.outcome)[order]
        of_attempt = np.array(log.decision)[order]
        self._start_ns, self._end_ns, self._journal_row = (
            np.array(column)[of_attempt] for column in (log.start_ns, log.end_ns, log.journal_row)
        )

    def change_ns(self, until_ns: int) -> list[int]:
        """Return the times at which a decision began or ended."""
        return [*self._starts_ns.tolist(), *self._ends_ns[self._ends_ns <= until_ns].tolist()]

    def _attempts(self, pod: int) -> Ints:
        return np.arange(self._pod.searchsorted(pod), self._pod.searchsorted(pod, side="right"))

    def is_deciding(self, pod: int, now_ns: int) -> bool:
        """Return whether a scheduler had the pod at a time."""
        attempts = self._attempts(pod)
        return bool(((self._start_ns[attempts] <= now_ns) & (now_ns < self._end_ns[attempts])).any())

    def find(self, pod: int, now_ns: int, *, unless_failed: bool = False) -> Finding | None:
        """Return a finding if a scheduler had the pod, or if none was idle.

        unless_failed : return None if the pod's last attempt had found no node
        """
        attempts = self._attempts(pod)
        attempts = attempts[self._start_ns[attempts] <= now_ns]
        outcomes = self._outcome[attempts[self._end_ns[attempts] <= now_ns]]
        if unless_failed and len(outcomes) and outcomes[-1] == NO_NODE:
            return None
        busy = self._starts_ns.searchsorted(now_ns, side="right") - self._ends_ns.searchsorted(now_ns, side="right")
        if len(outcomes) < len(attempts):
            length = format_duration(self._end_ns[attempts[-1]] - self._start_ns[attempts[-1]])
            detail = f"A scheduler was deciding about it, which took {length}."
        elif busy >= self._count:
            who = "The scheduler was" if self._count == 1 else f"All {self._count:,} schedulers were"
            detail = f"{who} busy with other pods."
        else:
            return None
        # A binding ends a wait, so only the attempts after the last one count.
        conflicts = int((outcomes[np.flatnonzero(outcomes == BOUND).max(initial=0) :] == CONFLICT).sum())
        history = f" The pod had had {counted(conflicts, 'conflict')}." if conflicts else ""
        return Finding(Cause.SCHEDULER, detail + history, setting="schedulers")

    def conflicts_until(self, pod: int, at_ns: int) -> int:
        """Return the number of conflicts that a pod had had after the bindings of a time."""
        attempts = self._attempts(pod)
        return int(((self._outcome[attempts] == CONFLICT) & (self._end_ns[attempts] <= at_ns)).sum())

    def start_of_binding(self, pod: int, bound_ns: int) -> tuple[int, int] | None:
        """Return the time and the journal row at which the decision behind a binding began, or None for a move."""
        attempts = self._attempts(pod)
        attempts = attempts[(self._outcome[attempts] == BOUND) & (self._end_ns[attempts] == bound_ns)]
        return (self._start_ns.item(attempts[-1]), self._journal_row.item(attempts[-1])) if len(attempts) else None
