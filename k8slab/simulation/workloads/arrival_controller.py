"""The controller that releases preallocated pods at their arrival times."""

from collections.abc import Callable

import numpy as np

from k8slab.application.admission.controller import AdmissionController
from k8slab.application.runtime.calendar import Rank
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.ports import ClusterStatePort


class ArrivalController:
    """Makes pods arrive by moving a cursor over their sorted arrival times.

    at_ns    : int64[n], sorted
    pod_rows : int64[n], rows that already exist in the state
    """

    # Admission control, if enabled. A rejected pod never arrives.
    gate: AdmissionController | None = None
    # Takes the due pods, and returns those that its owner will `admit` later.
    hold: Callable[[Ints], Mask] | None = None
    name = "arrivals"
    rank: int = Rank.ARRIVALS

    def __init__(self, state: ClusterStatePort, at_ns: Ints, pod_rows: Ints) -> None:
        assert (np.diff(at_ns) >= 0).all(), "arrivals are not sorted"
        self._state = state
        self._at = at_ns
        self._rows = pod_rows
        self._next = 0
        self._next_ns = int(at_ns[0]) if len(at_ns) else None

    def ahead(self, before_ns: int) -> tuple[Ints, Ints]:
        """Return the times and rows, int64[n], of the remaining arrivals before `before_ns`."""
        last = self._at.searchsorted(before_ns)
        return self._at[self._next : last], self._rows[self._next : last]

    def skip_until(self, now_ns: int) -> None:
        """Move past the arrivals up to and including a time, which the caller has handled."""
        self._next = int(self._at.searchsorted(now_ns, side="right"))
        self._next_ns = int(self._at[self._next]) if self._next < len(self._at) else None

    def next_ns(self, now_ns: int) -> int | None:
        return self._next_ns

    def run_once(self, now_ns: int) -> None:
        first = self._next
        self.skip_until(now_ns)
        rows = self._rows[first : self._next]
        self.admit(rows if self.hold is None else rows[~self.hold(rows)], now_ns)

    def admit(self, rows: Ints, now_ns: int) -> None:
        """Make pods arrive now, unless admission control rejects them."""
        if self.gate is not None:
            rows = rows[self.gate.screen(rows, now_ns)]
        self._state.arrive(rows)
        if self.gate is not None:
            self.gate.apply_defaults(rows)
