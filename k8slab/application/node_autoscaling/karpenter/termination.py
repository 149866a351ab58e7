"""Node termination by Karpenter: taint the node, drain it through the eviction API, then terminate it.

A drain has no timeout unless the pool has a termination grace period.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from typing import Final

import numpy as np
import numpy.typing as npt

from k8slab.application.disruption.evictor import Evictor
from k8slab.application.node_autoscaling.karpenter.pods import DisruptionClassifier
from k8slab.application.node_autoscaling.node_provider import NodeProviderPort
from k8slab.application.node_autoscaling.running_pods import MOVES, STAYS
from k8slab.domain.arrays import Ints
from k8slab.domain.columns import NEVER, Taint
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.ports import ClusterStatePort
from k8slab.domain.ports.state import is_terminating
from k8slab.domain.resources import PODS

TAINT: Final = Taint("karpenter.sh/disrupted")
_CORDON_OWNER: Final = "karpenter"
POLL_NS: Final = 5 * SECOND_NS
# If pods remain this long after their grace period, the kubelet is presumed dead and the node is removed.
STUCK_NS: Final = 60 * SECOND_NS


@dataclass
class _TerminatingNode:
    node: int
    reason: str
    since_ns: int
    force_ns: int
    next_ns: int
    # Since when the node has had only terminating and node-bound pods.
    evicted_ns: int = NEVER
    # While polls are skipped: the next of them, and the node's condition at the last poll.
    skipped_ns: int = NEVER
    condition: tuple[int, ...] = ()


class NodeTerminator:
    """Marks nodes for deletion, drains them and terminates them."""

    def __init__(
        self, state: ClusterStatePort, provider: NodeProviderPort, evictor: Evictor, pods: DisruptionClassifier
    ) -> None:
        self._state = state
        self._provider = provider
        self._evictor = evictor
        self._pods = pods
        self._is_marked: npt.NDArray[np.bool_] = np.zeros(0, dtype=np.bool_)
        self._terminating: dict[int, _TerminatingNode] = {}
        self._next_ns = NEVER
        self._version = state.version
        self._pod_resource = state.schema.index(PODS)

    def marked(self) -> npt.NDArray[np.bool_]:
        """Return which nodes, bool[N], are being deleted or are waiting for their replacement."""
        missing = self._state.node_count - len(self._is_marked)
        if missing:
            self._is_marked = np.concatenate([self._is_marked, np.zeros(missing, dtype=np.bool_)])
        return self._is_marked

    def mark(self, node: int) -> None:
        """Mark a node for deletion, and taint it so that no more pods are scheduled on it."""
        self.marked()[node] = True
        taints = self._state.node_taints(node)
        if TAINT not in taints:
            self._state.update_node(node, taints=(*taints, TAINT))

    def unmark(self, node: int) -> None:
        """Cancel the deletion of a node, and remove its taint, unless it has begun to terminate for another reason."""
        if self.is_terminating(node):
            return
        self._is_marked[node] = False
        if self._state.node_alive[node]:
            taints = tuple(taint for taint in self._state.node_taints(node) if taint != TAINT)
            self._state.update_node(node, taints=taints)

    @property
    def nodes(self) -> Collection[int]:
        """The nodes that are being drained and terminated."""
        return self._terminating.keys()

    def is_terminating(self, node: int) -> bool:
        """Return whether a node is being drained and terminated."""
        return node in self._terminating

    def begin(self, node: int, reason: str, now_ns: int, grace_ns: int = NEVER) -> None:
        """Start to drain and terminate a node. After `grace_ns`, its remaining pods are force-deleted."""
        self.mark(node)
        force_ns = NEVER if grace_ns == NEVER else now_ns + grace_ns
        self._terminating.setdefault(node, _TerminatingNode(node, reason, now_ns, force_ns, now_ns))
        self._next_ns = now_ns

    @property
    def watched_nodes(self) -> list[int]:
        """The nodes whose polls are skipped. `next_ns` must be called when one of their pods ends."""
        return [entry.node for entry in self._terminating.values() if entry.skipped_ns != NEVER]

    def next_ns(self, now_ns: int) -> int:
        """Return the time of the next poll, or NEVER. A node that only waits for its pods is polled after a change."""
        if self._terminating and (version := self._state.version) != self._version:
            self._version = version
            for entry in self._terminating.values():
                if entry.skipped_ns != NEVER and entry.condition != self._condition(entry.node):
                    entry.next_ns = min(
                        entry.next_ns, max(entry.skipped_ns, now_ns + (entry.skipped_ns - now_ns) % POLL_NS)
                    )
                    entry.skipped_ns = NEVER
                    self._next_ns = min(entry.next_ns, self._next_ns)
        return self._next_ns

    def _condition(self, node: int) -> tuple[int, ...]:
        state = self._state
        return state.node_alive.item(node), state.node_state.item(node), state.requested.item(self._pod_resource, node)

    def proceed(self, now_ns: int) -> list[tuple[int, str]]:
        """Advance the terminations that are due. Return the removed nodes with their disruption reasons."""
        if self._next_ns > now_ns:
            return []
        due = [entry for entry in self._terminating.values() if entry.next_ns <= now_ns]
        removed = [entry for entry in due if self._advance(entry, now_ns)]
        for entry in removed:
            del self._terminating[entry.node]
            self._is_marked[entry.node] = False
        self._next_ns = min([entry.next_ns for entry in self._terminating.values()], default=NEVER)
        return [(entry.node, entry.reason) for entry in removed]

    def _advance(self, entry: _TerminatingNode, now_ns: int) -> bool:
        state = self._state
        if not state.node_alive[entry.node]:
            return True
        remaining, to_evict = self._remaining_pods(entry.node)
        entry.evicted_ns = NEVER if to_evict else min(entry.evicted_ns, now_ns)
        overdue_ns = now_ns - entry.evicted_ns - STUCK_NS
        if not len(remaining) or (overdue_ns > 0 and overdue_ns > self._evictor.grace_periods_ns(remaining).max()):
            self._evictor.forget(entry.node)
            self._provider.terminate(entry.node, now_ns)
            return True
        if now_ns >= entry.force_ns:
            self._evictor.delete(remaining, entry.reason, now_ns, grace_ns=0)
        elif _CORDON_OWNER not in self._evictor.cordon_of(entry.node).draining and to_evict <= {MOVES}:
            # The drain starts only when no blocking pod remains, and again if an operator has uncordoned the node.
            self._evictor.drain(entry.node, entry.reason, now_ns, owner=_CORDON_OWNER)
        self._plan_next_poll(entry, now_ns)
        return False

    def _remaining_pods(self, node: int) -> tuple[Ints, set[int]]:
        """Return the pods that delay a node's removal, and the statuses of those that are not yet terminating."""
        remaining, to_evict = [], set()
        statuses = self._pods.all_statuses()
        for row in self._state.pods_on(node).tolist():
            if is_terminating(self._state, row):
                remaining.append(row)
            elif (status := statuses.item(row)) != STAYS:  # DaemonSet pods are deleted with the node.
                remaining.append(row)
                to_evict.add(status)
        return np.array(remaining, dtype=np.int64), to_evict

    def _plan_next_poll(self, entry: _TerminatingNode, now_ns: int) -> None:
        entry.next_ns = now_ns + POLL_NS
        entry.skipped_ns = NEVER
        if entry.evicted_ns == now_ns:
            # Each poll would end a fast-forward interval, and until STUCK_NS none can act unless the node changes.
            entry.skipped_ns = entry.next_ns
            entry.condition = self._condition(entry.node)
            entry.next_ns = now_ns + STUCK_NS
        if entry.force_ns > now_ns:
            entry.next_ns = min(entry.next_ns, entry.force_ns)
