"""Applies a failure detector's suspicions to the state of nodes and their pods."""

from collections.abc import Callable, Mapping
from typing import Any, Final

import numpy as np
import numpy.typing as npt

from k8slab.application.health.node_changes import is_deleted
from k8slab.application.runtime.calendar import Rank
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.cluster.row_map import RowMap
from k8slab.domain.cluster.state_codes import CORDONED, NOT_READY, READY, UNKNOWN
from k8slab.domain.health.node_lifecycle.heartbeats import STATUS_UNKNOWN
from k8slab.domain.ports import ClusterStatePort, EventSinkPort, HeartbeatPort

# An entry of `_saved_readiness` without pods.
_NO_PODS: Final = (np.zeros(0, dtype=np.int64),) * 3
# Takes a node's row, whether the node is suspected, and the time.
Watcher = Callable[[int, bool, int], object]


class NodeHealthMonitor:
    """Marks suspected nodes Unknown and their pods not ready, and reverts both when heartbeats resume.

    heartbeats : source of the detector's suspicions
    detector   : the detector's name in the `health` table
    cordoned   : node row -> whether it is cordoned, so that a recovered node returns to that state
    watchers   : called on each change with the node row, whether it is suspected, and the time
    truth      : int64[n] node rows -> bool[n], whether each is actually up; None if unknown
    """

    name = "node-health"
    rank: int = Rank.HEALTH
    watches_pods = False
    watches_nodes = False
    # The nodes whose kubelets report NotReady.
    _not_ready: frozenset[int] = frozenset()
    # Called with a node's row before it becomes Unknown, only by the member that receives heartbeats.
    before_failure: Callable[[int], object] | None = None
    # Suspicions are local to the member that receives heartbeats; only the resulting changes are replicated.
    # Raft logs store the name of the method, so it cannot change.
    COMMANDS: Final = ("judge",)

    def __init__(
        self,
        state: ClusterStatePort,
        heartbeats: HeartbeatPort,
        sink: EventSinkPort,
        *,
        detector: str = "lease",
        cordoned: Callable[[int], bool] | None = None,
        watchers: tuple[Watcher, ...] = (),
        truth: Callable[[Ints], npt.NDArray[np.bool_]] | None = None,
    ) -> None:
        self._state = state
        self._heartbeats = heartbeats
        self._sink = sink
        self._detector = detector
        self._cordoned = cordoned
        self._watchers = watchers
        self._truth = truth
        # Node row -> when its condition last changed. `_emit` sets it.
        self._since: dict[int, int] = {}
        # Suspected node -> (pod rows, container start times, ready times), as last known to its kubelet.
        self._saved_readiness: dict[int, tuple[Ints, Ints, Ints]] = {}

    def next_ns(self, now_ns: int) -> int | None:
        return self._heartbeats.next_ns(now_ns)

    def run_once(self, now_ns: int) -> None:
        rows, suspected = self._heartbeats.take(now_ns)
        # If a node changed several times since the last run, only the last change counts.
        latest: dict[int, bool] = dict(zip(rows.tolist(), suspected.tolist(), strict=True))
        for row, suspects in latest.items():
            if self._exists(row) and suspects != (self._state.node_state[row] == UNKNOWN):
                if suspects and self.before_failure is not None:
                    self.before_failure(row)
                self.judge(row, suspects, now_ns)

    def judge(self, row: int, suspects: bool, now_ns: int) -> None:
        """Mark a node as suspected or recovered, and notify the watchers."""
        if suspects:
            self._mark_unhealthy(row, UNKNOWN, now_ns)
        else:
            self._mark_recovered(row, now_ns)
        for watcher in self._watchers:
            watcher(row, suspects, now_ns)

    def report_condition(self, row: int, now_ns: int, *, is_ready: bool) -> None:
        """Record the Ready condition that a kubelet reports. An Unknown node takes it on when it recovers."""
        self._not_ready = self._not_ready - {row} if is_ready else self._not_ready | {row}
        node_state = self._state.node_state[row]
        # Nothing changes now if the node is gone, is Unknown, or already has the reported condition.
        if not self._exists(row) or node_state == UNKNOWN or is_ready == (node_state != NOT_READY):
            return
        if is_ready:
            self._mark_recovered(row, now_ns)
        else:
            self._mark_unhealthy(row, NOT_READY, now_ns)
        for watcher in self._watchers:
            watcher(row, False, now_ns)

    def report(self, pod_rows: Ints, ready_ns: int) -> None:
        """Set when these pods are ready (NEVER: not ready). On unhealthy nodes, defer until recovery."""
        deferred = self._on_unhealthy_node(pod_rows)
        if not deferred.all():
            self._state.set_ready(pod_rows[~deferred], ready_ns)
        self.defer_readiness(pod_rows[deferred], ready_ns)

    def defer_readiness(self, pod_rows: Ints, ready_ns: int) -> None:
        """Set when these pods are ready once their nodes have recovered."""
        nodes = self._state.pod_node[pod_rows]
        for row in np.unique(nodes).tolist():
            on_node = pod_rows[nodes == row]
            self._save_readiness(row, on_node, np.full(len(on_node), ready_ns))

    def restarted(self, pod_rows: Ints) -> None:
        """Handle container restarts. Pods on unhealthy nodes stay not ready until the node recovers."""
        state = self._state
        deferred = pod_rows[self._on_unhealthy_node(pod_rows)]
        if len(deferred):
            ready_ns = state.pod_ready_ns[deferred]
            state.set_ready(deferred, NEVER)
            # Save the ready times that the restarts have set, so that they apply after the recovery.
            for at_ns in np.unique(ready_ns).tolist():
                self.report(deferred[ready_ns == at_ns], at_ns)

    def prepare_compaction(self, rows: RowMap) -> None:
        """Renumber the pods of unreachable nodes."""
        for node, (pods, runs, ready) in self._saved_readiness.items():
            kept = self._state.pod_alive[pods]
            self._saved_readiness[node] = rows.renumber(pods), runs[kept], ready[kept]

    def saved_readiness(self) -> dict[int, tuple[int, int]]:
        """Return the container start and ready time of each pod on an Unknown node, as known to its kubelet."""
        return {
            row: (runs_ns, ready_ns)
            for node, (pods, runs, ready) in self._saved_readiness.items()
            for row, runs_ns, ready_ns in zip(pods.tolist(), runs.tolist(), ready.tolist(), strict=True)
            if self._state.pod_node[row] == node
        }

    def restore_readiness(self, times: Mapping[int, tuple[int, int]]) -> None:
        """Replace the result of `saved_readiness`."""
        by_node: dict[int, list[tuple[int, int, int]]] = {}
        for row, (runs_ns, ready_ns) in times.items():
            by_node.setdefault(int(self._state.pod_node[row]), []).append((row, runs_ns, ready_ns))
        self._saved_readiness = {}
        for node, entries in by_node.items():
            pods, runs, ready = np.array(entries, dtype=np.int64).T
            self._saved_readiness[node] = pods, runs, ready

    @property
    def transitions(self) -> Mapping[int, int]:
        """By node row, when the node last became Unknown or recovered."""
        return self._since

    def restore_transitions(self, times: Mapping[int, int]) -> None:
        """Replace `transitions`."""
        self._since = dict(times)

    def _exists(self, row: int) -> bool:
        return bool(self._state.node_alive[row]) and not is_deleted(self._state, row)

    def _on_unhealthy_node(self, pod_rows: Ints) -> npt.NDArray[np.bool_]:
        nodes = self._state.pod_node[pod_rows]
        unhealthy: npt.NDArray[np.bool_] = self._state.node_state[nodes] == UNKNOWN
        return unhealthy | np.isin(nodes, list(self._not_ready)) if self._not_ready else unhealthy

    def _save_readiness(self, row: int, pod_rows: Ints, ready_ns: Ints) -> None:
        """Save the ready times of some pods of the node `row`, in place of any that were saved for them earlier."""
        pods, runs, ready = self._saved_readiness.get(row, _NO_PODS)
        others = ~np.isin(pods, pod_rows)
        self._saved_readiness[row] = (
            np.append(pods[others], pod_rows),
            np.append(runs[others], self._state.pod_runs_ns[pod_rows]),
            np.append(ready[others], ready_ns),
        )

    def _mark_unhealthy(self, row: int, node_state: int, now_ns: int) -> None:
        state = self._state
        pods = state.pods_on(row)
        pods = pods[state.pod_ready_ns[pods] != NEVER]
        self._save_readiness(row, pods, state.pod_ready_ns[pods])
        state.set_node_state(row, node_state)
        if len(pods):
            state.set_ready(pods, NEVER)
        self._emit(row, "Unknown" if node_state == UNKNOWN else "NotReady", now_ns)

    def _mark_recovered(self, row: int, now_ns: int) -> None:
        # Heartbeats have resumed, but the kubelet still reports NotReady.
        if row in self._not_ready:
            self._mark_unhealthy(row, NOT_READY, now_ns)
            return
        state = self._state
        cordoned = self._cordoned is not None and self._cordoned(row)
        state.set_node_state(row, CORDONED if cordoned else READY)
        pods, runs, ready = self._saved_readiness.pop(row, _NO_PODS)
        # Skip pods that have left or restarted since; the code that did so has set their readiness.
        same = state.pod_alive[pods] & (state.pod_node[pods] == row) & (state.pod_runs_ns[pods] == runs)
        pods = pods[same]
        ready = np.maximum(ready[same], now_ns)
        for at_ns in np.unique(ready).tolist():
            state.set_ready(pods[ready == at_ns], at_ns)
        self._emit(row, "Ready", now_ns)

    def _emit(self, row: int, condition: str, now_ns: int) -> None:
        truth: Any = "" if self._truth is None else ("up" if self._truth(np.array([row]))[0] else "down")
        self._sink.emit(
            "health",
            time_ns=now_ns,
            detector=self._detector,
            node_row=row,
            pod_row=-1,
            condition=condition,
            truth=truth,
            since_ns=self._since.get(row, 0),
            reason=STATUS_UNKNOWN if condition == "Unknown" else "",
        )
        self._since[row] = now_ns
