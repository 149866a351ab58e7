"""Health monitor, which detects failed pods and unresponsive nodes and invokes callbacks."""

from collections.abc import Callable, Collection, Sequence
from typing import Final

import numpy as np

from k8slab.application.health.lazy_pods import LazyPods
from k8slab.application.health.listening import ListeningTime
from k8slab.application.health.pauses import PauseDetector
from k8slab.application.runtime.background import BackgroundLoop
from k8slab.application.runtime.ledger import lock_of, state_of
from k8slab.domain.cluster.entity_columns import taints_of
from k8slab.domain.cluster.resources import PODS
from k8slab.domain.cluster.silent_nodes import RETURNS_AS, is_silent, keep_failure_label
from k8slab.domain.cluster.state_codes import CORDONED, FAILED, READY, RUNNING
from k8slab.domain.health.detectors import FailureDetector, FixedTimeout
from k8slab.domain.health.node_lifecycle.node_taints import UNSCHEDULABLE
from k8slab.domain.instants import SECOND_NS, UtcTime, from_ns, to_ns
from k8slab.domain.models import Node, NodeState, Pod, PodPhase
from k8slab.domain.ports import HealthSourcePort, NodeRepositoryPort, PodRepositoryPort, TimePort
from k8slab.domain.ports.column_reads import ColumnReadsPort

HEARTBEAT_TIMEOUT_NS: Final = 30 * SECOND_NS
INTERVAL_S: Final = 10.0


class _NullHealthSource:
    """Default health source. It reports nothing, so only the stored state counts."""

    def failed_pods(self, running: Sequence[Pod], now_ns: int) -> Collection[str]:
        return ()

    def heard_from(self, nodes: Sequence[Node], now_ns: int) -> Collection[str]:
        return ()


class HealthMonitor:
    """Detects failed pods and ready nodes that have stopped sending heartbeats.

    Each callback is invoked once per failure, outside all locks, with a fresh copy of the pod or node.

    Parameters
    ----------
    pod_repo : PodRepositoryPort
        The pods to monitor.
    node_repo : NodeRepositoryPort
        The nodes to monitor.
    on_pod_failure : callable, optional
        Called with each newly failed `Pod`.
    on_node_failure : callable, optional
        Called with each `Node` that the monitor marks NOT_READY.
    health : HealthSourcePort, optional
        Source of pod failures and node heartbeats. By default, a pod has failed if it is stored as FAILED, and a
        node's last heartbeat is its stored ``last_heartbeat``.
    clock : TimePort, optional
        Source of the current time. Defaults to the system clock.
    detector : FailureDetector, optional
        Decides from a node's heartbeat times when it has failed. Defaults to a fixed timeout of 30 s.
    columns : ColumnReadsPort, optional
        Faster reads of the built-in repositories, which an orchestrator passes. They need the default detector.
    labels_failures : bool, default False
        Whether cordoned nodes can fail too, and failed nodes get a label with which they reopen, as in an orchestrator.
    listening : ListeningTime, optional
        An orchestrator's record of its interruptions. By default, the monitor records its own.
    """

    def __init__(
        self,
        pod_repo: PodRepositoryPort,
        node_repo: NodeRepositoryPort,
        on_pod_failure: Callable[[Pod], object] | None = None,
        on_node_failure: Callable[[Node], object] | None = None,
        *,
        health: HealthSourcePort | None = None,
        clock: TimePort | None = None,
        detector: FailureDetector | None = None,
        columns: ColumnReadsPort | None = None,
        labels_failures: bool = False,
        listening: ListeningTime | None = None,
    ) -> None:
        self._pods = pod_repo
        self._nodes = node_repo
        self._columns = columns
        self._labels_failures = labels_failures
        # Whether the last check of the nodes raised an error, and the labels of the nodes that it left as failed.
        self._was_interrupted = False
        self._failed_labels: dict[str, dict[str, str]] = {}
        self._lock = lock_of(node_repo)
        self._on_pod_failure = on_pod_failure
        self._on_node_failure = on_node_failure
        self._health: HealthSourcePort = health if health is not None else _NullHealthSource()
        self._clock = clock if clock is not None else UtcTime()
        self._detector = detector if detector is not None else FixedTimeout(HEARTBEAT_TIMEOUT_NS)
        self._arrivals: dict[str, list[int]] = {}
        self._listening = listening or ListeningTime(self._clock, INTERVAL_S)
        self._owns_listening = listening is None
        self._notified: set[tuple[str, int]] = set()
        self._reported: set[tuple[str, int]] = set()
        self._loop = BackgroundLoop(self.check, INTERVAL_S, "k8slab-health")
        self._pauses = PauseDetector(UtcTime(), INTERVAL_S)  # The thread waits in real time.

    def check(self) -> None:
        """Check all pods and then all nodes, once."""
        self.check_pod_health()
        self.check_node_health()

    def check_pod_health(self) -> None:
        """Mark reported pods FAILED, and call `on_pod_failure` for each new failure.

        If the callback raises, the exception propagates, and the next check reports the pods that are still failed.
        """
        new = self._newly_failed()
        try:
            for pod in new:
                if self._on_pod_failure is not None:
                    self._on_pod_failure(pod)
                self._forget_if_healed(pod)
        except BaseException:
            # The callback failed, so report the pods that are still failed again at the next check.
            with self._lock:
                self._notified -= {(pod.pod_id, pod.restart_count) for pod in new}
            raise

    def check_node_health(self) -> None:
        """Store new heartbeats, and mark ready nodes NOT_READY if their deadline has passed.

        `on_node_failure` is called for each such node. The default deadline is 30 s after the last heartbeat.
        """
        for node in self._mark_unresponsive():
            if self._on_node_failure is not None:
                self._on_node_failure(node)

    def resume(self) -> None:
        """Continue after an interruption. A node gets a full timeout, unless it has had one in its current silence."""
        self._listening.resume()
        self._failed_labels = {}

    def start_monitoring(self) -> None:
        """Run `check` every 10 s in a daemon thread.

        The thread ends when `stop_monitoring` is called or the monitor is garbage-collected. After a pause of the
        process, it calls `resume`.
        """
        self._pauses.restart(expects_checks=True)
        self._loop.start()

    def stop_monitoring(self) -> None:
        """Stop the monitoring thread, if there is one, and wait for it to end."""
        self._loop.stop()
        self._pauses.expects_checks = False

    def _newly_failed(self) -> list[Pod]:
        with self._lock:
            reported = set(self._health.failed_pods(self._running_pods(), self._clock.now()))
            if not reported and not self._reported and self._none_failed():
                self._notified = set()
                return []
            pods = self._suspect_pods(reported | {pod_id for pod_id, _ in self._reported})
            running = [pod for pod in pods if pod.phase is PodPhase.RUNNING]
            # Keep the reports until they are saved, because the source returns each one only once.
            self._reported |= {(pod.pod_id, pod.restart_count) for pod in running if pod.pod_id in reported}
            for pod in running:
                if (pod.pod_id, pod.restart_count) in self._reported:
                    self._pods.update_pod_phase(pod.pod_id, PodPhase.FAILED)
                    pod.phase = PodPhase.FAILED
            self._reported = set()
            failed = {(pod.pod_id, pod.restart_count): pod for pod in pods if pod.phase is PodPhase.FAILED}
            new = [pod for key, pod in failed.items() if key not in self._notified]
            self._notified = set(failed)
            return new

    def _running_pods(self) -> Sequence[Pod]:
        if self._columns is not None:
            state = self._columns.state
            return self._columns.lazy_pods(lambda: np.flatnonzero(state.pod_alive & (state.pod_phase == RUNNING)))
        return LazyPods(lambda: [pod for pod in self._pods.list_pods() if pod.phase is PodPhase.RUNNING])

    def _suspect_pods(self, reported: Collection[str]) -> list[Pod]:
        """Return a list that includes the failed pods and the reported ones, in the repository's order."""
        if self._columns is None:
            return self._pods.list_pods()
        state = self._columns.state
        is_suspect = state.pod_alive & (state.pod_phase == FAILED)
        is_suspect[[row for row in map(state.pod_row, reported) if row >= 0]] = True
        return self._columns.pods(np.flatnonzero(is_suspect))

    def _none_failed(self) -> bool:
        """Return whether the state columns show no FAILED pod; False if there are no columns."""
        state = state_of(self._pods)
        return state is not None and not (state.pod_alive & (state.pod_phase == FAILED)).any()

    def _forget_if_healed(self, pod: Pod) -> None:
        # A pod that was healed immediately can fail again before the next check, which is a new failure.
        with self._lock:
            stored = self._pods.get_pod(pod.pod_id)
            if stored is None or stored.phase is not PodPhase.FAILED:
                self._notified = {key for key in self._notified if key[0] != pod.pod_id}

    def _mark_unresponsive(self) -> list[Node]:
        with self._lock:
            now = self._clock.now()
            if self._pauses.record_check() or self._was_interrupted:
                self.resume()
            self._listening.record_poll()
            self._was_interrupted = True
            failed = self._mark_on_entities(now) if self._columns is None else self._mark_on_columns(self._columns, now)
            self._was_interrupted = False
            if self._owns_listening:
                self._listening.confirm()
            return failed

    def _mark_on_entities(self, now_ns: int) -> list[Node]:
        nodes = self._nodes.list_nodes()
        alive = set(self._health.heard_from(nodes, now_ns))
        unresponsive = []
        for listed in nodes:
            node = keep_failure_label(listed, self._failed_labels.get(listed.node_id, {}))
            if node.node_id in alive:
                node.last_heartbeat = from_ns(now_ns)
            if node.node_id in alive or node is not listed:
                self._nodes.save_node(node)
            self._record_heartbeat(node)
            if self._update_state(node, node.node_id in alive or now_ns <= self._deadline(node), now_ns):
                unresponsive.append(node)
            self._failed_labels.pop(node.node_id, None)
            if RETURNS_AS in node.labels:
                self._failed_labels[node.node_id] = dict(node.labels)
        known = {node.node_id for node in nodes}
        self._arrivals = {node_id: at for node_id, at in self._arrivals.items() if node_id in known}
        return unresponsive

    def _mark_on_columns(self, columns: ColumnReadsPort, now_ns: int) -> list[Node]:
        """Do the work of `_mark_on_entities`, and build only the nodes that have failed or returned."""
        nodes = columns.nodes()
        alive = set(self._health.heard_from(nodes, now_ns))
        is_heard = np.fromiter(map(alive.__contains__, columns.node_ids()), np.bool_, len(nodes))
        rows = np.flatnonzero(columns.state.node_alive)
        columns.store_heartbeats(rows[is_heard], now_ns)
        is_alive = now_ns <= columns.heartbeats_ns() + HEARTBEAT_TIMEOUT_NS
        states = columns.state.node_state[rows]
        has_label = is_silent(columns.state.node_columns())[rows]
        is_evacuated = (states == CORDONED) & (columns.state.requested[columns.state.schema.index(PODS), rows] == 0)
        may_change = np.where(has_label, is_alive | ~is_evacuated, ~is_alive & np.isin(states, (READY, CORDONED)))
        unresponsive = []
        for index in np.flatnonzero(may_change).tolist():
            node = nodes[index]
            if self._update_state(node, is_alive[index], now_ns):
                unresponsive.append(node)
        return unresponsive

    def _update_state(self, node: Node, is_alive: bool, now_ns: int) -> bool:
        """Store a node's failure or its return. Return whether it is a failure that has not been handled."""
        has_label = self._labels_failures and RETURNS_AS in node.labels
        if is_alive and has_label:
            self._reopen(node)
        if has_label:
            can_fail = node.state is not NodeState.CORDONED or bool(node.pods)  # The healer has yet to evacuate it.
        else:
            can_fail = node.state is NodeState.READY or (self._labels_failures and node.state is NodeState.CORDONED)
        if is_alive or not can_fail:
            return False
        start_ns = self._listening.timeout_start(to_ns(node.last_heartbeat))
        if start_ns is not None and now_ns <= self._detector.deadlines(np.array([start_ns], dtype=np.int64))[-1]:
            return False
        if self._labels_failures and node.state in (NodeState.READY, NodeState.CORDONED):
            node.labels = {**node.labels, RETURNS_AS: node.state.value}
        node.state = NodeState.NOT_READY
        self._nodes.save_node(node)
        return True

    def _reopen(self, node: Node) -> None:
        earlier = NodeState(node.labels.pop(RETURNS_AS))
        if node.state is not NodeState.READY:  # A caller may have saved it as ready already.
            is_drained = any(taint.key == UNSCHEDULABLE for taint in taints_of(node))
            node.state = NodeState.CORDONED if is_drained else earlier
        self._nodes.save_node(node)

    def _record_heartbeat(self, node: Node) -> None:
        """Record the node's last heartbeat, keeping as many earlier ones as the detector uses."""
        arrivals = self._arrivals.setdefault(node.node_id, [])
        at_ns = to_ns(node.last_heartbeat)
        if not arrivals or at_ns != arrivals[-1]:
            # If the node was saved with an older heartbeat, discard the later ones.
            arrivals[:] = [*(at for at in arrivals if at < at_ns), at_ns][-self._detector.memory :]

    def _deadline(self, node: Node) -> int:
        deadlines = self._detector.deadlines(np.array(self._arrivals[node.node_id], dtype=np.int64))
        return int(deadlines[-1])
