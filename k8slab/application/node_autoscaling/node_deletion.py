"""Node deletion by cluster-autoscaler: taint the node, drain it through the eviction API, then terminate it."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

import numpy as np

from k8slab.application.disruption.evictor import Evictor
from k8slab.application.node_autoscaling.cluster_snapshot import ClusterSnapshot
from k8slab.application.node_autoscaling.node_provider import NodeProviderPort
from k8slab.application.node_autoscaling.running_pods import PodKinds
from k8slab.domain.arrays import Ints
from k8slab.domain.columns import NEVER, Taint
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.ports import ClusterStatePort

TAINT: Final = Taint("ToBeDeletedByClusterAutoscaler")
_NOBODY: Final[Ints] = np.zeros(0, dtype=np.int64)


@dataclass(frozen=True)
class DeletionTimes:
    """The timing of a node deletion.

    delay_ns            : delay between the taint and the next step
    poll_ns             : interval between checks of a draining node
    terminating_ns      : timeout for the terminating pods of an otherwise empty node, after which its kubelet is
                          presumed dead and the node is deleted; upstream uses the pod's grace period plus 30 s
    eviction_timeout_ns : the node is kept if an eviction is still rejected after this time
    timeout_ns          : the node is kept if it is not empty after this time
    """

    delay_ns: int = 5 * SECOND_NS
    poll_ns: int = 5 * SECOND_NS
    leaving_ns: int = 60 * SECOND_NS
    refused_ns: int = 120 * SECOND_NS
    most_ns: int = 720 * SECOND_NS


@dataclass
class _Deletion:
    node: int
    reason: str
    drained: bool
    since_ns: int
    next_ns: int
    started: bool = False


@dataclass(frozen=True)
class Ended:
    """The result of a deletion. `removed` is False if the deletion was aborted."""

    node: int
    removed: bool
    drained: bool
    reason: str


class NodeDeletion:
    """Tracks node deletions in progress. `proceed` advances those that are due."""

    def __init__(
        self,
        state: ClusterStatePort,
        provider: NodeProviderPort,
        evictor: Evictor,
        snapshot: ClusterSnapshot,
        running: PodKinds,
        times: DeletionTimes | None = None,
    ) -> None:
        self._state = state
        self._provider = provider
        self._evictor = evictor
        self._snapshot = snapshot
        self._running = running
        self._times = times if times is not None else DeletionTimes()
        self._nodes: dict[int, _Deletion] = {}
        self._next_ns: int | None = None

    def begin(self, node: int, reason: str, now_ns: int, *, drained: bool) -> None:
        """Taint the node, and evict its pods after the delay. `drained` is whether it has pods to evict."""
        taints = self._state.node_taints(node)
        if TAINT not in taints:
            self._state.update_node(node, taints=(*taints, TAINT))
        self._nodes[node] = _Deletion(node, reason, drained, now_ns, now_ns + self._times.delay_ns)
        self._look_for_next()

    def gone(self) -> list[int]:
        """Return the nodes that are being deleted."""
        return [*self._nodes]

    def displaced(self) -> Ints:
        """Return the pods on draining nodes that still need another node."""
        nodes = [one.node for one in self._nodes.values() if one.drained]
        if not nodes:
            return _NOBODY
        rows, _ = self._snapshot.pods_on(np.array(nodes, dtype=np.int64))
        return rows[self._running.want_room(rows)]

    def in_progress(self) -> tuple[int, int]:
        """Return the numbers of empty-node deletions and of drains in progress."""
        drained = sum(one.drained for one in self._nodes.values())
        return len(self._nodes) - drained, drained

    def by_group(self) -> Ints:
        """Return the number of deletions in progress per group, int64[G]."""
        of = self._provider.group_of()[list(self._nodes)] if self._nodes else np.zeros(0, dtype=np.int32)
        return np.bincount(of[of >= 0], minlength=len(self._provider.groups))

    def next_ns(self) -> int | None:
        """Return when the next step is due, or None."""
        return self._next_ns

    def acts_ns(self) -> int:
        """Return the time before which `proceed` has no effect, unless a pod leaves one of the nodes."""
        times, found = self._times, NEVER
        if not self._nodes:
            return found
        held = self._snapshot.held(np.array(self.gone())).tolist()
        for one, staying, leaving in zip(self._nodes.values(), *held, strict=True):
            waits = one.started and one.drained and (staying or leaving)
            patient_ns = one.since_ns + min(times.delay_ns + times.refused_ns, times.most_ns) if waits else 0
            found = min(found, max(one.next_ns, patient_ns))
        return found

    def pass_over(self, before_ns: int) -> None:
        """Skip the polls before `before_ns`, which would have had no effect."""
        if self._next_ns is not None and self._next_ns < before_ns:
            for one in self._nodes.values():
                one.next_ns = max(one.next_ns, before_ns + (one.next_ns - before_ns) % self._times.poll_ns)
            self._look_for_next()

    def _look_for_next(self) -> None:
        # Cached because `next_ns` is called several times per time step.
        self._next_ns = min((one.next_ns for one in self._nodes.values()), default=None)

    def proceed(self, now_ns: int) -> list[Ended]:
        """Advance the deletions that are due, and return those that ended."""
        due = [one for one in self._nodes.values() if one.next_ns <= now_ns]
        if not due:
            return []
        held = zip(due, *self._snapshot.held(np.array([one.node for one in due])).tolist(), strict=True)
        ended = [over for one, staying, leaving in held if (over := self._go_on(one, leaving, not staying, now_ns))]
        for over in ended:
            del self._nodes[over.node]
        self._look_for_next()
        return ended

    def _go_on(self, one: _Deletion, leaving: int, all_leave: bool, now_ns: int) -> Ended | None:
        """Advance one deletion. Terminating pods delay it, and DaemonSet pods are deleted with the node."""
        if not self._state.node_alive[one.node]:
            return Ended(one.node, True, one.drained, one.reason)
        waited_ns = now_ns - one.since_ns
        if all_leave and not (leaving and (one.drained or waited_ns < self._times.leaving_ns)):
            self._evictor.forget(one.node)
            self._provider.terminate(one.node, now_ns)
            return Ended(one.node, True, one.drained, one.reason)
        blocked = not one.drained and not one.started and not all_leave
        refused = one.started and not all_leave and waited_ns >= self._times.delay_ns + self._times.refused_ns
        if blocked or refused or waited_ns >= self._times.most_ns:
            return self._keep(one, now_ns)
        if not one.started:
            one.started = True
            self._evictor.drain(one.node, one.reason, now_ns, self._spared(one.node))
        one.next_ns = now_ns + self._times.poll_ns
        return None

    def _spared(self, node: int) -> Ints | None:
        """Return the expendable pods, which upstream does not evict. They are deleted with the node."""
        if not self._running.some_are_expendable:
            return None
        rows = self._state.pods_on(node)
        return rows[self._running.expendable(rows)]

    def _keep(self, one: _Deletion, now_ns: int) -> Ended:
        """Abort a deletion, because pods were bound to an empty node before its taint, or the drain failed."""
        taints = tuple(taint for taint in self._state.node_taints(one.node) if taint != TAINT)
        self._state.update_node(one.node, taints=taints)
        if one.started:
            self._evictor.uncordon(one.node, now_ns)
        return Ended(one.node, False, one.drained, one.reason)
