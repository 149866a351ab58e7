"""Keeps the claims of a cluster state current, by following its journal.

No mutation pays for claims. The journal is read only when a policy asks for the ledger, which it does only for pods
that have claims.

The claims are a pod's volume claims and resource claims. The "ledger" records what the bound pods have claimed.
"""

from typing import Final

import numpy as np

from k8slab.domain.arrays import Ints
from k8slab.domain.claims.index import ClaimIndex, DeviceMatcher
from k8slab.domain.claims.ledger import ClaimLedger
from k8slab.domain.claims.objects import ClaimObjects
from k8slab.domain.claims.subjects import ClaimingPod, NodeFacts, claiming_pods, has_claims
from k8slab.domain.cluster.state_codes import BOUND_EVENT
from k8slab.domain.ports import EVENT_TYPES
lazy from k8slab.state.queries import StateQueries

# By event code, whether the event puts a pod on a node or can take it off.
_MOVES_POD: Final = np.array([name in ("BOUND", "UNBOUND", "FINISHED", "POD_REMOVED") for name in EVENT_TYPES])


class ClaimTracker:
    """The ledger for one set of objects, starting from the pods that are bound when it is created."""

    def __init__(self, objects: ClaimObjects, state: StateQueries) -> None:
        self.objects = objects
        self._ledger: ClaimLedger | None = None
        self._version = state.version
        # The changes that the ledger does not reflect yet: a pod with its new node, or -1 if it left.
        self._backlog: list[tuple[ClaimingPod, int]] = []
        bound = np.flatnonzero(state.pod_node >= 0)
        self._add_changes(state, bound, state.pod_node[bound].astype(np.int64))
        # The first entries of the backlog are the pods that were already bound, which the ledger takes as observed.
        self._observed = len(self._backlog)

    def read_journal(self, state: StateQueries) -> None:
        """Note the changes since the last call. Call this before the state drops its journal."""
        if self._version == state.version:
            return
        record = state.record(self._version)
        self._version = state.version
        moves = _MOVES_POD[record.event_type] & (record.node >= 0)
        new_node = np.where(record.event_type == BOUND_EVENT, record.node, -1)
        self._add_changes(state, record.pod[moves], new_node[moves])

    def ledger(self, state: StateQueries, matcher: DeviceMatcher) -> ClaimLedger:
        """Return a copy of the current ledger."""
        self.read_journal(state)
        if self._ledger is None:
            self._ledger = ClaimLedger(ClaimIndex(self.objects, matcher))
        nodes = state.node_columns()
        for number, (pod, node_row) in enumerate(self._backlog):
            if node_row >= 0:
                self._ledger.bind(pod, NodeFacts.of(nodes, node_row), observed=number < self._observed)
            else:
                self._ledger.release(pod)
        self._backlog = []
        self._observed = 0
        return self._ledger.copy()

    def _add_changes(self, state: StateQueries, pod_rows: Ints, node_rows: Ints) -> None:
        claiming = has_claims(state.pod_specs(pod_rows))
        if not claiming.any():
            return
        pods = claiming_pods(state.pod_columns(pod_rows[claiming])).values()
        self._backlog += zip(pods, node_rows[claiming].tolist(), strict=True)
