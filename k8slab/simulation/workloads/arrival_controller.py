"""The controller that makes the pods of traces and streams pending at their arrival times.

These pods get their rows in the cluster state before the run, but do not count as present until they arrive.
"""

from collections.abc import Callable

import numpy as np

from k8slab.application.admission.controller import AdmissionController
from k8slab.application.runtime.calendar import Rank
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.ports import ClusterStatePort


class ArrivalController:
    """Makes pods arrive by moving a cursor over their sorted arrival times.

    at_ns    : int64[n]  the arrival times, ascending
    pod_rows : int64[n]  the row of each pod in the state
    """

    # Admission control, if enabled. A rejected pod never arrives.
    gate: AdmissionController | None = None
    # Lets another controller delay pods, such as jobs that depend on others. It takes the due pods, and returns which
    # of them it holds back. That controller must call `admit` for them later.
    hold: Callable[[Ints], Mask] | None = None
    name = "arrivals"
    rank: int = Rank.ARRIVALS

    def __init__(self, state: ClusterStatePort, at_ns: Ints, pod_rows: Ints) -> None:
        assert (np.diff(at_ns) >= 0).all(), "arrivals are not sorted"
        self._state = state
        self._at_ns = at_ns
        self._rows = pod_rows
        # The index of the next arrival.
        self._cursor = 0
        self._next_ns = int(at_ns[0]) if len(at_ns) else None

    def ahead(self, before_ns: int) -> tuple[Ints, Ints]:
        """Return the times and rows, int64[n], of the remaining arrivals before `before_ns`."""
        stop = self._at_ns.searchsorted(before_ns)
        return self._at_ns[self._cursor : stop], self._rows[self._cursor : stop]

    def skip_until(self, now_ns: int) -> None:
        """Move past the arrivals up to and including a time, which the caller has handled."""
        self._cursor = int(self._at_ns.searchsorted(now_ns, side="right"))
        self._next_ns = int(self._at_ns[self._cursor]) if self._cursor < len(self._at_ns) else None

    def next_ns(self, now_ns: int) -> int | None:
        """Return the time of the next arrival, or None after the last."""
        return self._next_ns

    def run_once(self, now_ns: int) -> None:
        """Admit the pods that are due, except those that `hold` keeps back."""
        first = self._cursor
        self.skip_until(now_ns)
        rows = self._rows[first : self._cursor]
        self.admit(rows if self.hold is None else rows[~self.hold(rows)], now_ns)

    def admit(self, rows: Ints, now_ns: int) -> None:
        """Make pods arrive now, unless admission control rejects them."""
        if self.gate is not None:
            rows = rows[self.gate.screen(rows, now_ns)]
        self._state.arrive(rows)
        if self.gate is not None:
            self.gate.apply_defaults(rows)
