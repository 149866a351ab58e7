"""The events that custom controllers can watch, read from the state's journal."""

from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass
from typing import Final

import numpy as np

from k8slab.application.custom_controllers.node_readiness import ReadinessTracker, held_back_nodes
from k8slab.application.health.node_changes import is_deleted
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.models import NODE_STATES, NodeState
from k8slab.domain.ports import EVENT_TYPES, Change, ClusterStatePort

# Event -> the journal event type from which it is derived.
WATCHABLE_EVENTS: Final = {
    "pod_created": "POD_ADDED",
    "pod_scheduled": "BOUND",
    "pod_unbound": "UNBOUND",
    "pod_restarted": "RESTARTED",
    "pod_terminating": "LEAVING",
    "pod_finished": "FINISHED",
    "pod_deleted": "POD_REMOVED",
    "node_added": "NODE_ADDED",
    "node_ready": "NODE_STATE",
    "node_not_ready": "NODE_STATE",
    "node_cordoned": "NODE_STATE",
    "node_removed": "NODE_REMOVED",
}
_EVENT_OF_TYPE: Final = {event_type: event for event, event_type in WATCHABLE_EVENTS.items()}
# `ReadinessTracker` decides when a node is ready.
_EVENT_OF_STATE: Final = {NodeState.READY: "", NodeState.CORDONED: "node_cordoned"}


@dataclass(frozen=True, slots=True)
class ClusterEvent:
    """An event that a controller watches.

    Attributes
    ----------
    kind : str
        One of the controller's `watches`, such as "pod_restarted".
    time_s : float
        When it happened, in seconds.
    pod : str or None
        The name of the pod, which may have been deleted since. None for a node event.
    node : str or None
        The name of the node. For a pod event, the node that the pod was last bound to, if any.
    """

    kind: str
    time_s: float
    pod: str | None
    node: str | None


class EventWatcher:
    """Collects the watched events from the journal. It stores names, which stay valid after a compaction.

    since, held_back : an earlier version of the state at which to begin, and its `held_back_nodes`
    """

    # None unless "node_ready" is watched.
    _readiness: ReadinessTracker | None = None

    def __init__(
        self, state: ClusterStatePort, watches: Collection[str], since: int | None = None, held_back: Iterable[int] = ()
    ) -> None:
        self._state = state
        self._watches = frozenset(watches)
        self._types = {WATCHABLE_EVENTS[event] for event in watches}
        if "node_removed" in self._watches:
            self._types.add("NODE_STATE")  # See `_deletions`.
        if "node_ready" in self._watches:
            self._types.add("NODE_UPDATED")
            self._readiness = ReadinessTracker(state, held_back_nodes(state) if since is None else held_back)
        self._is_watched = np.array([event_type in self._types for event_type in EVENT_TYPES])
        self._events: list[ClusterEvent] = []
        self._seen = state.version if since is None else since

    def poll(self) -> bool:
        """Read the new journal entries, and return whether any event is waiting."""
        state = self._state
        if self._watches and state.version != self._seen:
            # The columnar check avoids an object per entry after a fast-forward interval.
            if self._is_watched[state.record(self._seen).event_type].any():
                changes = [change for change in state.changes(self._seen) if change.event_type in self._types]
                deletions = self._deletions(changes)
                readied = () if self._readiness is None else self._readiness.positions_in(changes)
                for index, change in enumerate(changes):
                    self._events += self._events_of(change, is_deletion=index in deletions, is_readied=index in readied)
            self._seen = state.version
        return bool(self._events)

    def take(self) -> tuple[ClusterEvent, ...]:
        """Remove and return the waiting events, oldest first."""
        self.poll()
        events, self._events = tuple(self._events), []
        return events

    def discard(self) -> None:
        """Drop the waiting events and the unread journal entries."""
        self._events, self._seen = [], self._state.version

    def _deletions(self, changes: list[Change]) -> set[int]:
        """Return the indices of the changes that delete a Node object, which is the last change of its state."""
        last = {int(change.node_rows[0]): i for i, change in enumerate(changes) if change.event_type == "NODE_STATE"}
        return {index for row, index in last.items() if is_deleted(self._state, row)}

    def _events_of(self, change: Change, *, is_deletion: bool, is_readied: bool) -> Iterator[ClusterEvent]:
        state = self._state
        kind = _EVENT_OF_TYPE.get(change.event_type, "")
        time_s = change.time_ns / SECOND_NS
        if is_deletion:
            kind = "node_removed"
        elif is_readied:
            kind = "node_ready"
        elif change.event_type == "NODE_STATE":
            kind = _EVENT_OF_STATE.get(NODE_STATES[change.value], "node_not_ready")
        elif change.event_type == "NODE_REMOVED" and is_deleted(state, int(change.node_rows[0])):
            return
        # A LEAVING entry of 0 marks the end of a termination.
        if kind not in self._watches or (change.event_type == "LEAVING" and not change.value):
            return
        for pod, named_node in zip(change.pod_rows.tolist(), change.node_rows.tolist(), strict=True):
            node = named_node if named_node >= 0 or kind == "pod_created" else int(state.pod_last_node[pod])
            yield ClusterEvent(
                kind, time_s, state.pod_name(pod) if pod >= 0 else None, state.node_name(node) if node >= 0 else None
            )
