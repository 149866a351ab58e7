"""A detector's suspicions in a simulation: computed when the faults are drawn, and delivered when due."""

from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.health.detectors import Suspicions


class SimulatedHeartbeats:
    """A `HeartbeatPort` that replays precomputed suspicions, which depend only on the faults.

    until_ns : end of the run; a suspicion that lasts until then has no end event
    """

    def __init__(self, suspicions: Suspicions, until_ns: int) -> None:
        self._until_ns = until_ns
        self._changes = _changes(suspicions, until_ns)
        self._cursor = 0
        self._update_next()

    def renew(self, node_rows: Ints, suspicions: Suspicions, now_ns: int) -> None:
        """Replace the future suspicions of nodes that were added or whose faults changed."""
        kept = _take(self._changes, slice(self._cursor, None))
        kept = _take(kept, ~np.isin(kept.node_row, node_rows))
        new = _changes(suspicions, self._until_ns)
        new = _take(new, new.at_ns > now_ns)
        if len(new.at_ns):
            kept = _SuspicionChanges(*(np.concatenate(columns) for columns in zip(kept, new, strict=True)))
            kept = _take(kept, _order(kept))
        self._changes, self._cursor = kept, 0
        self._update_next()

    def _update_next(self) -> None:
        at_ns = self._changes.at_ns
        self._next = int(at_ns[self._cursor]) if self._cursor < len(at_ns) else NEVER

    def next_ns(self, now_ns: int) -> int | None:
        """Return the time of the next change, or None."""
        return None if self._next == NEVER else self._next

    def take(self, now_ns: int) -> tuple[Ints, npt.NDArray[np.bool_]]:
        """Consume the changes up to `now_ns`, and return (node rows, suspected)."""
        begin, end = self._cursor, int(np.searchsorted(self._changes.at_ns, now_ns, side="right"))
        self._cursor = end
        self._update_next()
        return self._changes.node_row[begin:end], self._changes.suspected[begin:end]


class _SuspicionChanges(NamedTuple):
    """Suspicion starts and ends, sorted by time, then node, with ends first. `suspected` is bool[C]."""

    at_ns: Ints
    node_row: Ints
    suspected: npt.NDArray[np.bool_]


def _changes(suspicions: Suspicions, until_ns: int) -> _SuspicionChanges:
    ends = suspicions.end_ns < until_ns
    changes = _SuspicionChanges(
        np.concatenate([suspicions.start_ns, suspicions.end_ns[ends]]),
        np.concatenate([suspicions.node_rows, suspicions.node_rows[ends]]),
        np.repeat([True, False], [len(ends), int(ends.sum())]),
    )
    return _take(changes, _order(changes))


def _order(changes: _SuspicionChanges) -> Ints:
    return np.lexsort((changes.suspected, changes.node_row, changes.at_ns))


def _take(changes: _SuspicionChanges, which: Any) -> _SuspicionChanges:
    return _SuspicionChanges(*(column[which] for column in changes))
