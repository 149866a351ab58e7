"""Bounds the memory of a long-running orchestrator by dropping deleted pods and the journal.

Compaction renumbers pod rows, so every component that stores rows or reads the journal must be registered as a
`RowHolder`. With Raft peers, a compaction is one replicated command, and all members keep the same row numbers.
"""

from typing import Final, Protocol

import numpy as np

from k8slab.domain.cluster.row_map import RowMap
from k8slab.domain.ports import CommandPort
from k8slab.infrastructure.entity_view import EntityView
from k8slab.state import ClusterState

MIN_JOURNAL_ROWS: Final = 4096
# A compaction visits every pod and node. Waiting for this many changes each keeps the cost per change constant.
JOURNAL_ROWS_PER_OBJECT: Final = 4


class RowHolder(Protocol):
    """A component that stores pod rows or reads the journal."""

    def prepare_compaction(self, rows: RowMap) -> None:
        """Read the rest of the journal and renumber all stored rows.

        The state is locked and still has the old numbers. The component must not write to it.
        """


class Compactor:
    """Compacts a state whenever its journal has grown long.

    Parameters
    ----------
    state : ClusterState
        The state to compact.
    commands : CommandPort or None
        Replicates the compaction, if there are peers.
    """

    def __init__(self, state: ClusterState, commands: CommandPort | None) -> None:
        self._state = state
        self._commands = commands
        self._holders: list[RowHolder] = [EntityView(state)]
        if commands is not None:
            commands.register("compact", self._compact)

    def register(self, holder: RowHolder) -> None:
        """Notify a component before each compaction."""
        self._holders.append(holder)

    def compact_if_due(self) -> None:
        """Compact the state if enough has changed. With peers, only the leader may call this."""
        state = self._state
        with state.lock:
            objects = int(np.count_nonzero(state.pod_alive)) + state.node_count
            if len(state.journal) < max(MIN_JOURNAL_ROWS, JOURNAL_ROWS_PER_OBJECT * objects):
                return
            if self._commands is None:
                self._compact()
            else:
                self._commands.decide("compact")

    def _compact(self) -> None:
        rows = RowMap(np.flatnonzero(self._state.pod_alive).tolist())
        for holder in self._holders:
            holder.prepare_compaction(rows)
        self._state.compact()
