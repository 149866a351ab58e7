"""Step-by-step replay of a placement's arrivals, departures and preemptions."""

from __future__ import annotations

from typing import TYPE_CHECKING

import numpy as np

from k8slab.policies.engine.stepwise import take_off
from k8slab.policies.snapshot import Snapshot

if TYPE_CHECKING:
    from k8slab.experiments.scheduling.placement import Placement


class Retrace:
    """Replays a placement on a snapshot. Calls must use nondecreasing arrival numbers.

    `snapshot` must be in the initial state and hold the workload's pods in workload order.
    """

    def __init__(self, placement: Placement, snapshot: Snapshot) -> None:
        self.snapshot = snapshot
        self._placement = placement
        leave = np.full(len(placement), -1) if placement.departures is None else placement.departures
        # A pod that was preempted before its departure has no node to leave.
        leaving = np.flatnonzero((leave >= 0) & (placement.node_rows >= 0))
        self._leaving = leaving[np.argsort(leave[leaving], kind="stable")]
        self._leave_at = leave[self._leaving]
        self._came = self._left = self._gone = self._given_up = 0

    def before(self, number: int) -> Snapshot:
        """Return the snapshot just before the arrival with this number is scheduled."""
        while True:
            self._come(min(number, self._next_to_change()))
            self._see_off()
            if self._came == number:
                return self.snapshot
            self._make_room()

    def after(self, number: int) -> Snapshot:
        """Return the snapshot just after the arrival with this number was placed or found unschedulable."""
        self.before(number)
        self._make_room()
        self._come(number + 1)
        return self.snapshot

    def _next_to_change(self) -> int:
        """Return the number of the next arrival with a departure, a preemption or an abandoned nomination."""
        evictions, given_up, last = self._placement.evictions, self._placement.given_up, len(self._placement)
        leave = int(self._leave_at[self._left]) if self._left < len(self._leaving) else last
        return min(
            leave,
            evictions[self._gone].by if self._gone < len(evictions) else last,
            given_up[self._given_up] if self._given_up < len(given_up) else last,
        )

    def _come(self, stop: int) -> None:
        """Apply the arrivals before `stop` in one batch. No pod may depart in that range."""
        arrived = self._placement.arrival[self._came : stop]
        node_rows = self._placement.first_rows[arrived]
        if (node_rows >= 0).any():
            self.snapshot.assume_all(arrived[node_rows >= 0], node_rows[node_rows >= 0])
        self._came = stop

    def _see_off(self) -> None:
        """Remove the pods that depart before the next arrival."""
        stop = int(np.searchsorted(self._leave_at, self._came, side="right"))
        for pod in self._leaving[self._left : stop].tolist():
            self.snapshot.forget(pod, int(self._placement.node_rows[pod]))
        self._left = stop

    def _make_room(self) -> None:
        """Evict the victims of the next arrival, and clear its nomination if it was abandoned."""
        placement, snapshot = self._placement, self.snapshot
        while self._gone < len(placement.evictions) and placement.evictions[self._gone].by == self._came:
            eviction = placement.evictions[self._gone]
            take_off(snapshot, eviction)
            snapshot.withdraw(eviction.node_row, int(snapshot.pods.priority[placement.arrival[eviction.by]]))
            self._gone += 1
        if self._came in placement.given_up[self._given_up : self._given_up + 1]:
            snapshot.end_promises(placement.arrival[[self._came]])
            self._given_up += 1
