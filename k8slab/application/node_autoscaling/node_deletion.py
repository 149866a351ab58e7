"""Node deletion by cluster-autoscaler: taint the node, drain it through the eviction API, then terminate it."""

from dataclasses import dataclass
from typing import Final

import numpy as np

from k8slab.application.disruption.evictor import Evictor
from k8slab.application.node_autoscaling.cluster_snapshot import ClusterSnapshot
from k8slab.application.node_autoscaling.node_provider import NodeProviderPort
from k8slab.application.node_autoscaling.running_pods import DrainClassifier
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import NEVER, Codes, Taint
from k8slab.domain.cluster.pod_spec import HOSTNAME
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.node_autoscaling.node_template import NodeTemplate
from k8slab.domain.ports import ClusterStatePort

TAINT: Final = Taint("ToBeDeletedByClusterAutoscaler")
_CORDON_OWNER: Final = "cluster-autoscaler"
_NO_PODS: Final[Ints] = np.zeros(0, dtype=np.int64)


def ghost_nodes(state: ClusterStatePort, drained: Ints, pods: Ints) -> dict[int, NodeTemplate]:
    """Return an empty, tainted copy of each drained node that may be the last in a domain of these pods' hard spreads.

    cluster-autoscaler 1.36 tries each removal with such a copy in the node's place (replaceWithTaintedGhostNode). It
    has no effect while another node has the same labels and hard taints, so of such nodes only the last one needs it.
    """
    keys = {item.topology_key for spec in state.pod_columns(pods).specs.values for item in spec.spread if item.hard}
    if not keys:
        return {}
    nodes = state.node_columns()
    # A copy gets a hostname of its own, so that nodes that are otherwise alike can share one template.
    columns = {key: column for key, column in nodes.labels.items() if key != HOSTNAME}
    hard = Codes.of([tuple(taint for taint in taints if taint.hard) for taints in (*nodes.taints.values, ())])
    codes = np.column_stack([hard.codes[nodes.taints.codes], *(column.codes for column in columns.values())])
    kinds = np.unique(codes, axis=0, return_inverse=True)[1].ravel()
    needing = drained[~np.isin(kinds[drained], kinds[np.setdiff1d(np.flatnonzero(nodes.alive), drained)])]
    last_of_kind = {kinds[node]: node for node in (drained if HOSTNAME in keys else needing).tolist()}
    ghosts = {}
    for node in last_of_kind.values():
        labels = {key: value for key, column in columns.items() if (value := column[node]) is not None}
        size = nodes.allocatable[:, node]
        ghosts[node] = NodeTemplate("ghost", size, size, labels, (*(nodes.taints[node] or ()), TAINT))
    return {node: ghosts[last_of_kind[kinds[node]]] for node in drained.tolist()} if HOSTNAME in keys else ghosts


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
    terminating_ns: int = 60 * SECOND_NS
    eviction_timeout_ns: int = 120 * SECOND_NS
    timeout_ns: int = 720 * SECOND_NS


@dataclass
class _Deletion:
    node: int
    reason: str
    drained: bool
    since_ns: int
    next_ns: int
    started: bool = False


@dataclass(frozen=True)
class DeletionResult:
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
        classifier: DrainClassifier,
        times: DeletionTimes | None = None,
    ) -> None:
        self._state = state
        self._provider = provider
        self._evictor = evictor
        self._snapshot = snapshot
        self._classifier = classifier
        self._times = times if times is not None else DeletionTimes()
        self._nodes: dict[int, _Deletion] = {}
        self._next_ns: int | None = None

    def begin(self, node: int, reason: str, now_ns: int, *, drained: bool) -> None:
        """Taint the node, and evict its pods after the delay. `drained` is whether it has pods to evict."""
        taints = self._state.node_taints(node)
        if TAINT not in taints:
            self._state.update_node(node, taints=(*taints, TAINT))
        self._nodes[node] = _Deletion(node, reason, drained, now_ns, now_ns + self._times.delay_ns)
        self._update_next_ns()

    def deleting_nodes(self) -> list[int]:
        """Return the nodes that are being deleted."""
        return [*self._nodes]

    def displaced(self) -> Ints:
        """Return the pods on draining nodes that still need another node."""
        nodes = [deletion.node for deletion in self._nodes.values() if deletion.drained]
        if not nodes:
            return _NO_PODS
        rows, _ = self._snapshot.pods_on(np.array(nodes, dtype=np.int64))
        return rows[self._classifier.needs_node(rows)]

    def in_progress(self) -> tuple[int, int]:
        """Return the numbers of empty-node deletions and of drains in progress."""
        drained = sum(deletion.drained for deletion in self._nodes.values())
        return len(self._nodes) - drained, drained

    def by_group(self) -> Ints:
        """Return the number of deletions in progress per group, int64[G]."""
        groups = self._provider.group_of()[list(self._nodes)] if self._nodes else np.zeros(0, dtype=np.int32)
        return np.bincount(groups[groups >= 0], minlength=len(self._provider.groups))

    def next_ns(self) -> int | None:
        """Return when the next step is due, or None."""
        return self._next_ns

    def next_action_ns(self) -> int:
        """Return the time before which `proceed` has no effect, unless a pod leaves one of the nodes."""
        times, earliest_ns = self._times, NEVER
        if not self._nodes:
            return earliest_ns
        counts = self._snapshot.count_pods_to_evict(np.array(self.deleting_nodes())).tolist()
        for deletion, to_evict, terminating in zip(self._nodes.values(), *counts, strict=True):
            waits = deletion.started and deletion.drained and (to_evict or terminating)
            deadline_ns = (
                deletion.since_ns + min(times.delay_ns + times.eviction_timeout_ns, times.timeout_ns) if waits else 0
            )
            earliest_ns = min(earliest_ns, max(deletion.next_ns, deadline_ns))
        return earliest_ns

    def skip_polls(self, before_ns: int) -> None:
        """Skip the polls before `before_ns`, which would have had no effect."""
        if self._next_ns is not None and self._next_ns < before_ns:
            for deletion in self._nodes.values():
                deletion.next_ns = max(
                    deletion.next_ns, before_ns + (deletion.next_ns - before_ns) % self._times.poll_ns
                )
            self._update_next_ns()

    def _update_next_ns(self) -> None:
        # Cached because `next_ns` is called several times per time step.
        self._next_ns = min((deletion.next_ns for deletion in self._nodes.values()), default=None)

    def proceed(self, now_ns: int) -> list[DeletionResult]:
        """Advance the deletions that are due, and return those that ended."""
        due = [deletion for deletion in self._nodes.values() if deletion.next_ns <= now_ns]
        if not due:
            return []
        counts = zip(
            due,
            *self._snapshot.count_pods_to_evict(np.array([deletion.node for deletion in due])).tolist(),
            strict=True,
        )
        ended = [
            result
            for deletion, to_evict, terminating in counts
            if (result := self._advance(deletion, terminating, not to_evict, now_ns))
        ]
        for result in ended:
            del self._nodes[result.node]
        self._update_next_ns()
        return ended

    def _advance(self, deletion: _Deletion, terminating: int, all_evicted: bool, now_ns: int) -> DeletionResult | None:
        """Advance one deletion. Terminating pods delay it, and DaemonSet pods are deleted with the node."""
        if not self._state.node_alive[deletion.node]:
            return DeletionResult(deletion.node, True, deletion.drained, deletion.reason)
        elapsed_ns = now_ns - deletion.since_ns
        if all_evicted and not (terminating and (deletion.drained or elapsed_ns < self._times.terminating_ns)):
            self._evictor.forget(deletion.node)
            self._provider.terminate(deletion.node, now_ns)
            return DeletionResult(deletion.node, True, deletion.drained, deletion.reason)
        blocked = not deletion.drained and not deletion.started and not all_evicted
        eviction_timed_out = (
            deletion.started
            and not all_evicted
            and elapsed_ns >= self._times.delay_ns + self._times.eviction_timeout_ns
        )
        if blocked or eviction_timed_out or elapsed_ns >= self._times.timeout_ns:
            return self._abort(deletion, now_ns)
        if not deletion.started:
            deletion.started = True
            spared = self._expendable_pods(deletion.node)
            self._evictor.drain(deletion.node, deletion.reason, now_ns, spared, _CORDON_OWNER)
        deletion.next_ns = now_ns + self._times.poll_ns
        return None

    def _expendable_pods(self, node: int) -> Ints | None:
        """Return the expendable pods, which upstream does not evict. They are deleted with the node."""
        if not self._classifier.has_expendable:
            return None
        rows = self._state.pods_on(node)
        return rows[self._classifier.expendable(rows)]

    def _abort(self, deletion: _Deletion, now_ns: int) -> DeletionResult:
        """Abort a deletion, because pods were bound to an empty node before its taint, or the drain failed."""
        taints = tuple(taint for taint in self._state.node_taints(deletion.node) if taint != TAINT)
        self._state.update_node(deletion.node, taints=taints)
        if deletion.started:
            self._evictor.uncordon(deletion.node, now_ns, _CORDON_OWNER)
        return DeletionResult(deletion.node, False, deletion.drained, deletion.reason)
