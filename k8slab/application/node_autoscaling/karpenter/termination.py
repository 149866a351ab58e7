"""Node termination by Karpenter: taint the node, drain it through the eviction API, then terminate it.

The rules follow pkg/controllers/node/termination/terminator, and apply whatever the reason for the termination:

- A pod that tolerates the taint is neither evicted nor waited for. It ends with its node.
- A pod with do-not-disrupt is not evicted, but the node waits for it.
- System-critical pods are evicted after the other pods are gone.
- A drain has no timeout unless the pool has a termination grace period. Each pod is then deleted so that its own grace
  period ends by the deadline, regardless of disruption budgets and do-not-disrupt.

Upstream also evicts the DaemonSet pods that do not tolerate the taint. Here they end with their node.
"""

from collections.abc import Collection
from dataclasses import dataclass, field
from typing import Final

import numpy as np
import numpy.typing as npt

from k8slab.application.disruption.evictor import Evictor
from k8slab.application.node_autoscaling.karpenter.pods import TAINT, DisruptionClassifier
from k8slab.application.node_autoscaling.node_provider import NodeProviderPort
from k8slab.application.node_autoscaling.running_pods import MOVES, STAYS
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.cluster.resources import PODS
from k8slab.domain.disruption.descheduler_policy import SYSTEM_CRITICAL
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.ports import ClusterStatePort
from k8slab.domain.ports.state import is_terminating

_CORDON_OWNER: Final = "karpenter"
POLL_NS: Final = 5 * SECOND_NS
# If a pod remains this long after its grace period, the kubelet is presumed dead and the drain stops waiting for it.
STUCK_NS: Final = 60 * SECOND_NS


@dataclass
class _TerminatingNode:
    node: int
    reason: str
    # The end of the pool's termination grace period, or NEVER.
    deadline_ns: int
    # The time of the next poll that is carried out.
    next_ns: int
    # By pod row: the first poll that found the pod terminating, and the last rejection of its eviction.
    terminating_since_ns: dict[int, int] = field(default_factory=dict)
    rejections: dict[int, str] = field(default_factory=dict)
    # Polls are skipped while the node only waits for terminating pods. `skipped_ns` is then the time of the first
    # skipped poll, and otherwise NEVER. `condition` is the result of `_condition` when the skipping began.
    skipped_ns: int = NEVER
    condition: tuple[int, ...] = ()


@dataclass
class _AwaitedPods:
    """The rows of the pods that delay a node's removal.

    evictable   : running pods that Karpenter may evict
    protected   : running pods that only the deadline removes, such as those with do-not-disrupt
    terminating : pods in their grace period, or less than STUCK_NS past it
    """

    evictable: list[int] = field(default_factory=list)
    protected: list[int] = field(default_factory=list)
    terminating: list[int] = field(default_factory=list)

    @property
    def running(self) -> list[int]:
        """The pods that are not terminating yet."""
        return self.evictable + self.protected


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
        # The earliest `next_ns` of the terminating nodes.
        self._next_ns = NEVER
        # The state version at which `next_ns` last checked the nodes whose polls are skipped.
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
        """Start to drain and terminate a node. Its pods must be gone after `grace_ns`."""
        self.mark(node)
        deadline_ns = NEVER if grace_ns == NEVER else now_ns + grace_ns
        self._terminating.setdefault(node, _TerminatingNode(node, reason, deadline_ns, next_ns=now_ns))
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
                    # The skipped polls are at skipped_ns, skipped_ns + POLL_NS, and so on. Polling resumes with the
                    # first of them that is not in the past, as if none had been skipped.
                    until_poll_ns = (entry.skipped_ns - now_ns) % POLL_NS
                    resume_ns = max(entry.skipped_ns, now_ns + until_poll_ns)
                    entry.next_ns = min(entry.next_ns, resume_ns)
                    entry.skipped_ns = NEVER
                    self._next_ns = min(entry.next_ns, self._next_ns)
        return self._next_ns

    def _condition(self, node: int) -> tuple[int, ...]:
        """Return what must change to end the skipping of polls: whether a node exists, its state or its pod count."""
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
        """Poll a node once, and return whether it is gone."""
        if not self._state.node_alive[entry.node]:
            return True
        next_deletion_ns = self._enforce_deadline(entry, now_ns)
        pods = self._awaited_pods(entry, now_ns)
        if not pods.running and not pods.terminating:
            self._remove(entry.node, now_ns)
            return True
        self._evict(entry, pods, now_ns)
        self._plan_next_poll(entry, pods, now_ns)
        entry.next_ns = min(entry.next_ns, next_deletion_ns)
        return False

    def _awaited_pods(self, entry: _TerminatingNode, now_ns: int) -> _AwaitedPods:
        pods = _AwaitedPods()
        rows = self._state.pods_on(entry.node)
        rows = rows[~self._pods.is_exempt_from_drains(rows)]
        # DaemonSet pods have the status STAYS and are not awaited, unless they have do-not-disrupt.
        for row, status in zip(rows.tolist(), self._pods.blocking_statuses(rows).tolist(), strict=True):
            if status == MOVES:
                pods.evictable.append(row)
            elif status != STAYS:
                pods.protected.append(row)
            elif is_terminating(self._state, row):
                since_ns = entry.terminating_since_ns.setdefault(row, now_ns)
                if not self._is_stuck(row, since_ns, entry.deadline_ns, now_ns):
                    pods.terminating.append(row)
        return pods

    def _is_stuck(self, row: int, since_ns: int, deadline_ns: int, now_ns: int) -> bool:
        """Return whether a pod that has been terminating since `since_ns` should have ended over STUCK_NS ago."""
        if now_ns <= since_ns + STUCK_NS:
            return False
        grace_ns = int(self._evictor.grace_periods_ns(_as_rows([row]))[0])
        return now_ns > min(since_ns + grace_ns, deadline_ns) + STUCK_NS

    def _enforce_deadline(self, entry: _TerminatingNode, now_ns: int) -> int:
        """Delete the pods whose grace period would end after the deadline. Return when to do so next, or NEVER."""
        if entry.deadline_ns == NEVER:
            return NEVER
        left_ns = max(entry.deadline_ns - now_ns, 0)
        rows = _as_rows(self._awaited_pods(entry, now_ns).running)
        grace_ns = self._evictor.grace_periods_ns(rows)
        is_due = grace_ns >= left_ns
        self._evictor.delete(rows[is_due], entry.reason, now_ns, grace_ns=left_ns)
        if left_ns:
            return entry.deadline_ns - int(grace_ns[~is_due].max(initial=0))
        # The deadline also cuts short the pods that another controller had begun to terminate.
        self._evictor.end_early(_as_rows(self._awaited_pods(entry, now_ns).terminating))
        return NEVER

    def _evict(self, entry: _TerminatingNode, pods: _AwaitedPods, now_ns: int) -> None:
        """Evict the pods whose turn has come: through a drain if these are all running pods, and else one by one."""
        # An operator who uncordons the node cancels the evictor's drain, which then starts again.
        if _CORDON_OWNER in self._evictor.cordon_of(entry.node).draining:
            return
        priority = self._state.pod_priority
        due = pods.evictable
        if any(priority.item(row) < SYSTEM_CRITICAL for row in pods.running + pods.terminating):
            # The other pods may need the system-critical ones, such as DNS, until they have shut down.
            due = [row for row in due if priority.item(row) < SYSTEM_CRITICAL]
        if len(due) == len(pods.running):
            rows = self._state.pods_on(entry.node)
            exempt = rows[self._pods.is_exempt_from_drains(rows)]
            self._evictor.drain(entry.node, entry.reason, now_ns, spared=exempt, owner=_CORDON_OWNER)
        elif due:
            # The evictor's drain would report the node as drained while the pods that must wait still run on it.
            self._evictor.evict(_as_rows(due), entry.reason, now_ns, entry.rejections)

    def _remove(self, node: int, now_ns: int) -> None:
        """Terminate a drained node. The pods that tolerate the taint end with it, without an eviction."""
        rows = self._state.pods_on(node)
        self._evictor.terminate(rows[self._pods.statuses(rows) != STAYS], now_ns)
        self._evictor.forget(node)
        self._provider.terminate(node, now_ns)

    def _plan_next_poll(self, entry: _TerminatingNode, pods: _AwaitedPods, now_ns: int) -> None:
        """Set the time of the next poll, and begin to skip polls if the node only waits for terminating pods."""
        entry.next_ns = now_ns + POLL_NS
        entry.skipped_ns = NEVER
        if pods.running:
            return
        # Each poll would end a fast-forward interval. Until a pod can count as stuck, a poll does nothing unless the
        # node has changed, and `next_ns` watches for such a change.
        earliest_stuck_ns = min(entry.terminating_since_ns[row] for row in pods.terminating) + STUCK_NS
        if earliest_stuck_ns > entry.next_ns:
            entry.skipped_ns = entry.next_ns
            entry.condition = self._condition(entry.node)
            entry.next_ns = earliest_stuck_ns


def _as_rows(rows: list[int]) -> Ints:
    return np.array(rows, dtype=np.int64)
