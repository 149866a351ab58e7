"""When a node is ready for a custom controller: once it can take pods.

A repaired node keeps its NoExecute taint until the next pass of the node lifecycle controller, and an autoscaler taints
a node that it removes. Controllers see no taints, so the node's state includes these.
"""

from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

import numpy as np

from k8slab.application.health.node_lifecycle import MONITOR_PERIOD_NS
from k8slab.application.node_autoscaling import node_deletion
from k8slab.application.node_autoscaling.karpenter.pods import TAINT as DISRUPTED_TAINT
from k8slab.domain.cluster.columns import Taints
from k8slab.domain.cluster.state_codes import READY
from k8slab.domain.health.node_lifecycle.node_taints import NOT_READY, UNREACHABLE
from k8slab.domain.models import NODE_STATES, NodeState
from k8slab.domain.ports import Change, ClusterStatePort

_STATE_BY_TAINT: Final = {
    NOT_READY: NodeState.NOT_READY,
    UNREACHABLE: NodeState.NOT_READY,
    node_deletion.TAINT.key: NodeState.CORDONED,
    DISRUPTED_TAINT.key: NodeState.CORDONED,
}


def _state_with(taints: Taints) -> NodeState:
    """Return the state that controllers see of a ready node with these taints."""
    return next((_STATE_BY_TAINT[taint.key] for taint in taints if taint.key in _STATE_BY_TAINT), NodeState.READY)


def seen_state(state: ClusterStatePort, row: int) -> NodeState:
    """Return the state of a node as controllers see it."""
    own = NODE_STATES[state.node_state[row]]
    return _state_with(state.node_taints(row)) if own is NodeState.READY else own


def held_back_nodes(state: ClusterStatePort) -> list[int]:
    """Return the rows of the nodes that would be ready without their taints."""
    column = state.node_columns().taints
    codes = [code for code, taints in enumerate(column.values) if _state_with(taints) is not NodeState.READY]
    if not codes:
        return []
    rows: list[int] = np.flatnonzero(np.isin(column.codes, codes) & (state.node_state == READY)).tolist()
    return rows


class _Candidate(NamedTuple):
    """The latest change that may have made a node ready, and the time up to which a later one replaces it."""

    position: int
    until_ns: int


class ReadinessTracker:
    """Finds the changes in the journal at which nodes became ready. `held_back` is the result of `held_back_nodes`."""

    def __init__(self, state: ClusterStatePort, held_back: Iterable[int]) -> None:
        self._state = state
        self._held_back = set(held_back)

    def positions_in(self, changes: Sequence[Change]) -> set[int]:
        """Return the positions of those changes, among all that are new since the last call.

        The journal lacks the taints. So if a node has none left, its last update within one pass has removed them.
        """
        positions = set()
        candidates: dict[int, _Candidate] = {}
        for position, change in enumerate(changes):
            if change.event_type not in ("NODE_STATE", "NODE_UPDATED"):
                continue
            row = int(change.node_rows[0])
            may_be_ready = row in self._held_back
            self._held_back.discard(row)
            if change.event_type == "NODE_STATE":
                may_be_ready = change.value == READY
                if row in candidates:
                    positions.add(candidates.pop(row).position)
            if may_be_ready:
                candidates[row] = _Candidate(position, change.time_ns + MONITOR_PERIOD_NS)
            elif row in candidates and change.time_ns <= candidates[row].until_ns:
                candidates[row] = candidates[row]._replace(position=position)
        for row, candidate in candidates.items():
            if seen_state(self._state, row) is NodeState.READY:
                positions.add(candidate.position)
            else:
                self._held_back.add(row)
        return positions
