"""Run a failure detector on the heartbeats that a health source reports for live nodes."""

from collections.abc import Callable, Sequence
from typing import Final

import numpy as np
import numpy.typing as npt

from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.state_codes import UNKNOWN
from k8slab.domain.health.detectors import FailureDetector
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.models import Node
from k8slab.domain.ports import HealthSourcePort, NodeRepositoryPort, StateReadPort
from k8slab.infrastructure.column_reads import ids_of

# The period at which the node lifecycle controller checks its nodes.
POLL_NS: Final = 5 * SECOND_NS


class ReportedHeartbeats:
    """A HeartbeatPort that polls a health source every `POLL_NS`.

    A heartbeat gets the time of the poll that receives it. The first poll of a new node counts as a heartbeat.

    list_nodes    : returns the nodes for the health source
    heard_ns      : the time of the last heartbeat by node ID, which `reset` keeps
    timeout_start : maps such a time to the start of the node's timeout after a `reset`, or to None for the next poll
    """

    def __init__(
        self,
        state: StateReadPort,
        nodes: NodeRepositoryPort,
        health: HealthSourcePort,
        detector: FailureDetector,
        start_ns: int,
    ) -> None:
        self._state = state
        self.list_nodes: Callable[[], Sequence[Node]] = nodes.list_nodes
        self.heard_ns: dict[str, int] = {}
        self.timeout_start: Callable[[int], int | None] = lambda heard_ns: None
        self._health = health
        self._detector = detector
        self._next_ns = start_ns
        # By node row: the times of the latest heartbeats, as many as the detector reads, and the time from which the
        # node is suspected without a further heartbeat.
        self._arrivals: dict[int, list[int]] = {}
        self._deadline: dict[int, int] = {}
        # The rows of the nodes that were suspected at the last poll.
        self._suspected: set[int] = set()

    def next_ns(self, now_ns: int) -> int | None:
        """Return the time of the next poll."""
        return self._next_ns

    def take(self, now_ns: int) -> tuple[Ints, npt.NDArray[np.bool_]]:
        """Poll now. Return the rows of the nodes whose status changed, and whether each is now suspected."""
        self._next_ns = (now_ns // POLL_NS + 1) * POLL_NS
        nodes = self.list_nodes()
        heard = set(self._health.heard_from(nodes, now_ns))
        changed = []
        known = {self._state.node_row(node_id): node_id for node_id in ids_of(nodes)}
        # Most nodes have the same recent heartbeats, so the detector is asked once for all of them.
        deadlines: dict[tuple[int, ...], int] = {}
        for row, node_id in sorted(known.items()):
            if node_id in heard:
                self.heard_ns[node_id] = now_ns
                self._record_heartbeat(row, now_ns, deadlines)
            elif row not in self._arrivals:
                start_ns = self.timeout_start(self.heard_ns.setdefault(node_id, now_ns))
                self._record_heartbeat(row, now_ns if start_ns is None else start_ns, deadlines)
            suspected = now_ns >= self._deadline[row]
            if suspected != (row in self._suspected):
                changed.append((row, suspected))
        for row in self._arrivals.keys() - known.keys():
            del self._arrivals[row], self._deadline[row]
        for node_id in self.heard_ns.keys() - known.values():
            del self.heard_ns[node_id]
        self._suspected = {row for row in known if now_ns >= self._deadline[row]}
        rows = [row for row, _ in changed]
        suspected_now = [flag for _, flag in changed]
        return np.array(rows, dtype=np.int64), np.array(suspected_now, dtype=np.bool_)

    def reset(self) -> None:
        """After an interruption, treat every node as heard from at its `timeout_start`, unless it is Unknown."""
        state = self._state
        unknown = np.flatnonzero(state.node_alive & (state.node_state == UNKNOWN)).tolist()
        # The next poll treats every node without an entry as new. The Unknown nodes get a deadline that has passed.
        self._arrivals = {row: [] for row in unknown}
        self._deadline = dict.fromkeys(unknown, 0)
        self._suspected = set(unknown)

    def _record_heartbeat(self, row: int, now_ns: int, deadlines: dict[tuple[int, ...], int]) -> None:
        arrivals = self._arrivals.setdefault(row, [])
        if not arrivals or arrivals[-1] != now_ns:
            arrivals[:] = [*arrivals, now_ns][-self._detector.memory :]
        key = tuple(arrivals)
        if key not in deadlines:
            deadlines[key] = int(self._detector.deadlines(np.array(arrivals, dtype=np.int64))[-1])
        self._deadline[row] = deadlines[key]
