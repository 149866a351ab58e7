"""The pods of a placement coming and going once more, one after another."""

from __future__ import annotations

from typing import TYPE_CHECKING

import numpy as np

from k8slab.policies.engine.stepwise import take_off
from k8slab.policies.snapshot import Snapshot

if TYPE_CHECKING:
    from k8slab.experiments.scheduling.placement import Placement


class Retrace:
    """A snapshot that is brought through a placement again; what is asked for must come in order.

    snapshot : fresh, its pods the workload's, in the workload's order
    """

    def __init__(self, placement: Placement, snapshot: Snapshot) -> None:
        self.snapshot = snapshot
        self._placement = placement
        leave = np.full(len(placement), -1) if placement.departures is None else placement.departures
        # Who had to go before its time leaves no node.
        leaving = np.flatnonzero((leave >= 0) & (placement.node_rows >= 0))
        self._leaving = leaving[np.argsort(leave[leaving], kind="stable")]
        self._leave_at = leave[self._leaving]
        self._came = self._left = self._gone = self._given_up = 0

    def before(self, number: int) -> Snapshot:
        """The cluster as the pod that arrived as `number` found it."""
        while True:
            self._come(min(number, self._next_to_change()))
            self._see_off()
            if self._came == number:
                return self.snapshot
            self._make_room()

    def after(self, number: int) -> Snapshot:
        """The cluster once that pod was there, or was left without a node."""
        self.before(number)
        self._make_room()
        self._come(number + 1)
        return self.snapshot

    def _next_to_change(self) -> int:
        """The number of the next pod before which others leave, or of which more comes than a node for it."""
        evictions, given_up, last = self._placement.evictions, self._placement.given_up, len(self._placement)
        leave = int(self._leave_at[self._left]) if self._left < len(self._leaving) else last
        return min(
            leave,
            evictions[self._gone].by if self._gone < len(evictions) else last,
            given_up[self._given_up] if self._given_up < len(given_up) else last,
        )

    def _come(self, stop: int) -> None:
        """Let all pods up to a number come, as nobody goes meanwhile."""
        arrived = self._placement.arrival[self._came : stop]
        node_rows = self._placement.first_rows[arrived]
        if (node_rows >= 0).any():
            self.snapshot.assume_all(arrived[node_rows >= 0], node_rows[node_rows >= 0])
        self._came = stop

    def _see_off(self) -> None:
        """Let those go that leave before the next pod comes."""
        stop = int(np.searchsorted(self._leave_at, self._came, side="right"))
        for pod in self._leaving[self._left : stop].tolist():
            self.snapshot.forget(pod, int(self._placement.node_rows[pod]))
        self._left = stop

    def _make_room(self) -> None:
        """Let those go that have to for the next pod."""
        placement, snapshot = self._placement, self.snapshot
        while self._gone < len(placement.evictions) and placement.evictions[self._gone].by == self._came:
            eviction = placement.evictions[self._gone]
            take_off(snapshot, eviction)
            snapshot.withdraw(eviction.node_row, int(snapshot.pods.priority[placement.arrival[eviction.by]]))
            self._gone += 1
        if self._came in placement.given_up[self._given_up : self._given_up + 1]:
            snapshot.end_promises(placement.arrival[[self._came]])
            self._given_up += 1
