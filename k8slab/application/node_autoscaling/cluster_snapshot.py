"""The cluster snapshot of cluster-autoscaler, updated incrementally from the journal.

It holds the free capacity, condition and pod list of each node. An update costs time proportional to the events since
the previous update, not to the size of the cluster. See `kernels.cluster_snapshot` for the arrays.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import cache, cached_property
from itertools import pairwise
from typing import TYPE_CHECKING, Final, NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab import kernels
from k8slab.application.node_autoscaling.feasibility import Fits
from k8slab.application.node_autoscaling.node_provider import NodeProviderPort
from k8slab.application.node_autoscaling.pods_by_node import PodsByNode
from k8slab.application.node_autoscaling.running_pods import Kinds, PodKinds
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.columns import Codes32, NodeColumns, with_room
from k8slab.domain.models import NODE_STATES, NodeState
from k8slab.domain.ports import OF_CONTAINERS, VERBS, ClusterStatePort, Record
from k8slab.policies.trial_placement import without_pods

if TYPE_CHECKING:
    from k8slab.kernels.node_autoscaling.cluster_snapshot import Snapshot
    from k8slab.kernels.node_autoscaling.scale_down import Nodes

_NODE_ADDED, _POD_UPDATED = map(VERBS.index, ("NODE_ADDED", "POD_UPDATED"))
_OF_CONTAINERS: Final = frozenset(map(VERBS.index, OF_CONTAINERS))
# These events require a node to be read again. For all others, its free capacity follows from pod requests.
_READ_AGAIN: Final = frozenset(
    map(VERBS.index, ("NODE_ADDED", "NODE_REMOVED", "NODE_STATE", "NODE_UPDATED", "POD_UPDATED"))
)


class NodeCounts(NamedTuple):
    """Counts of live nodes and of unready nodes, in total and by group. Cordoned nodes count as ready."""

    there: int
    unready: int
    by_group: list[int]
    unready_by_group: list[int]


class Kept(NamedTuple):
    """Capacity reserved for pending pods: the pods and their nodes, both int64[H]."""

    pods: Ints
    nodes: Ints


_NOBODY: Final[Ints] = np.zeros((2, 0), dtype=np.int64)
NOTHING_KEPT: Final = Kept(np.zeros(0, dtype=np.int64), np.zeros(0, dtype=np.int64))


class ClusterSnapshot:
    """The pods on each node in binding order, and scheduling simulations for single-node filters.

    The snapshot reflects the last `sync`, and simulations do not change it. Requests of expendable pods count as free.
    """

    def __init__(self, state: ClusterStatePort, provider: NodeProviderPort, fits: Fits, running: PodKinds) -> None:
        self._state = state
        self._running = running
        self._provider = provider
        self._fits = fits
        self._seen = state.version
        self._counts = np.zeros((2, len(provider.groups) + 1), dtype=np.int64)
        self._counted: NodeCounts | None = None
        self._condition: npt.NDArray[np.int8] = np.zeros(0, dtype=np.int8)
        self._free: Ints = np.zeros((0, len(state.schema)), dtype=np.int64)
        self._allocatable = self._free
        self._is_open: Mask = np.zeros(0, dtype=np.bool_)
        self._pods = PodsByNode(state)
        self._has_begun = False
        # Nodes that joined after the time that is being replayed.
        self._unseen: Ints = _NOBODY[0]

    def catch_up(self) -> Ints | None:
        """Apply new journal events. Return the affected nodes, possibly with duplicates, or None if no event."""
        state, fits = self._state, self._fits
        if self._seen == state.version and self._has_begun:
            return None
        record = self._read()
        verbs = set(record.verb.tobytes())
        if verbs <= _OF_CONTAINERS and self._has_begun:
            return record.node[:0]
        nodes = record.places(state.pod_node) if _POD_UPDATED in verbs else record.node
        nodes = nodes[nodes >= 0]
        fits.heed(record)
        self._grow()
        if not self._has_begun:
            self._has_begun, nodes, verbs = True, np.arange(state.node_count), {_NODE_ADDED}
        self._pods.move(record, self._free)
        if verbs & _READ_AGAIN or self._running.some_are_expendable:
            self._read_nodes(nodes, self._requested(nodes))
        kernels.cluster_snapshot.look_again(nodes, self._condition, self._snapshot)
        return nodes

    def relive(self, instants: Sequence[int]) -> Iterator[Ints | None]:
        """Apply the journal in parts, and yield the result of a `sync` at each of `times_ns` and at its end.

        Supports only pod arrivals, bindings and completions, and node additions. No pod may be expendable.
        """
        record = self._read()
        self._grow()
        self._unseen = record.node[record.verb == _NODE_ADDED] if _NODE_ADDED in record.verb.tobytes() else _NOBODY[0]
        for first, stop in pairwise([0, *record.at_ns.searchsorted(instants).tolist(), len(record.verb)]):
            if first == stop:
                yield None
                continue
            part = record.part(first, stop)
            if joined := part.verb.tobytes().count(_NODE_ADDED):
                self._read_nodes(self._unseen[:joined], 0)
                self._unseen = self._unseen[joined:]
            self._pods.move(part, self._free)
            nodes = part.node[part.node >= 0]
            kernels.cluster_snapshot.look_again(nodes, self._condition, self._snapshot)
            yield nodes

    def _read(self) -> Record:
        """Return the journal events since the previous call."""
        record, self._seen = self._state.record(self._seen), self._state.version
        return record

    def _read_nodes(self, nodes: Ints, requested: Ints | int) -> None:
        """Read the allocatable and condition of these nodes, given their requests, int64[K, R]."""
        state = self._state
        self._allocatable[nodes] = has = state.allocatable.T[nodes]
        self._free[nodes] = has - requested
        self._counted = None
        kernels.cluster_snapshot.recount(
            nodes, state.node_alive, state.node_state, _conditions(), self._provider.group_of(), self._condition,
            self._counts,
        )  # fmt: skip

    def counts(self) -> NodeCounts:
        """Return the node counts as of the last `sync`."""
        if self._counted is None:
            there, unready = self._counts.tolist()
            self._counted = NodeCounts(sum(there), sum(unready), there[:-1], unready[:-1])
        return self._counted

    def upcoming(self) -> Ints:
        """Return the number of upcoming nodes per group, int64[G], at the time of the snapshot."""
        asked = self._provider.upcoming()
        if not len(self._unseen):
            return asked
        return asked + np.bincount(self._provider.group_of()[self._unseen], minlength=len(asked))

    def nodes(self) -> Nodes:
        """Return the node arrays for the scale-down kernels."""
        return kernels.scale_down.Nodes(self._condition, self._provider.group_of(), self._allocatable, self._free)

    def _requested(self, nodes: Ints) -> Ints:
        """Return the requests on these nodes, int64[K, R], excluding expendable pods."""
        requested = self._state.requested.T[nodes]
        if self._running.some_are_expendable:
            rows, turn = self.pods_on(nodes)
            out = self._running.expendable(rows)
            np.subtract.at(requested, turn[out], self._state.pod_request[rows[out]])
        return requested

    def node_columns(self) -> NodeColumns:
        """Return the node columns for scheduling policies, excluding expendable pods."""
        columns = self._state.node_columns()
        if not self._running.some_are_expendable:
            return columns
        return without_pods(columns, lambda pods: self._running.expendable(pods.rows))

    def pods_on(self, nodes: Ints) -> tuple[Ints, Ints]:
        """See `PodsByNode.pods_on`."""
        return self._pods.on(nodes)

    def held(self, nodes: Ints) -> Ints:
        """Return each node's number of pods to evict and of terminating pods, int64[2, K]."""
        counts, kind = np.empty((2, len(nodes)), dtype=np.int64), self._running.judged()
        kernels.cluster_snapshot.count_held(nodes, self._pods.holders, kind, self._state.pod_leaving, counts)
        return counts

    def line_up(self, nodes: Ints, kept: Kept) -> tuple[Ints, Ints, Ints]:
        """Return the nodes (empty ones first), their pods to evict and the offset of each node's pods.

        The shapes are int64[K], int64[n] and int64[K + 1]. Pods with a reservation on a node are included.
        """
        ordered, begins = np.empty(len(nodes), dtype=np.int64), np.empty(len(nodes) + 1, dtype=np.int64)
        rows = kernels.cluster_snapshot.line_up(
            nodes, self._pods.holders, self._running.judged(), self._state.pod_leaving, *kept, self._snapshot.turn,
            ordered, begins,
        )  # fmt: skip
        return ordered, rows, begins

    def find_room(self, classes: Codes32, kept: Kept, coming: Ints, rooms: Ints) -> Ints:
        """Place pods of these classes in order by first fit. Return their nodes, int64[n], or -1 for none.

        Rows from the state's node count on denote upcoming nodes.

        reserved  : capacity that is already taken
        upcoming  : int64[K]     group of each upcoming node
        available : int64[G, R]  free capacity of an empty node of each group
        """
        found, on_template = np.empty(len(classes), dtype=np.int64), self._fits.on_template
        kernels.cluster_snapshot.fill(classes, self._classed(kept), coming, on_template, rooms, self._snapshot, found)
        return found

    def _classed(self, kept: Kept) -> Ints:
        """Return the pod classes and the nodes of the reservations, int64[2, H]."""
        if not len(kept.pods):
            return _NOBODY
        return np.array([self._fits.class_of(kept.pods), kept.nodes], dtype=np.int64)

    def empty_in_turn(
        self,
        nodes: Ints,
        begins: Ints,
        classes: Codes32,
        kinds: Kinds,
        shut: Ints,
        kept: Kept,
        guards: Mask,
        allowed: Ints,
    ) -> Mask:
        """Return which nodes, bool[K], are removable when drained in order. See `kernels.cluster_snapshot`."""
        goes = np.empty(len(nodes), dtype=np.bool_)
        kernels.cluster_snapshot.empty_in_turn(
            nodes, begins, classes, kinds, shut, self._classed(kept), guards, allowed, self._snapshot, goes
        )
        return goes

    @cached_property
    def _snapshot(self) -> Snapshot:
        none, nowhere = _NOBODY[0], np.zeros((0, 0), dtype=np.bool_)
        return kernels.cluster_snapshot.Snapshot(
            self._free, self._is_open, nowhere, self._free, none, none, self._is_open
        )

    def _grow(self) -> None:
        """Resize the arrays for new nodes and pod classes."""
        nodes, snapshot = self._state.node_count, self._snapshot
        if nodes > len(self._is_open):
            self._free, self._allocatable = with_room(self._free, nodes), with_room(self._allocatable, nodes)
            self._is_open, self._condition = with_room(self._is_open, nodes), with_room(self._condition, nodes)
        allowed, request, first = self._fits.verdicts(), self._fits.request, snapshot.first
        if len(request) > len(first):
            first = np.pad(first, (0, len(request) - len(first)))
        # The feasibility matrix is reallocated whenever classes are added.
        if nodes > len(snapshot.is_open) or allowed is not snapshot.allowed:
            self._snapshot = kernels.cluster_snapshot.Snapshot(
                self._free[:nodes], self._is_open[:nodes], allowed, request, first, with_room(snapshot.turn, nodes, -1),
                with_room(snapshot.charged, nodes),
            )  # fmt: skip


@cache
def _conditions() -> npt.NDArray[np.int8]:
    """Return the condition of a live node for each node state code."""
    codes = kernels.cluster_snapshot
    ready = {NodeState.READY: codes.OPEN, NodeState.CORDONED: codes.CORDONED}
    return np.array([ready.get(state, codes.UNREADY) for state in NODE_STATES], dtype=np.int8)
