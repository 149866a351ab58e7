"""Runs the simulation's health controllers against a live cluster."""

from collections.abc import Callable, Mapping, Sequence

import numpy as np

from k8slab.application.disruption.evictor import Evictor
from k8slab.application.health.lazy_pods import LazyPods
from k8slab.application.health.node_health import NodeHealthMonitor
from k8slab.application.health.node_lifecycle import NodeLifecycleController
from k8slab.application.health.pod_prober import PodProber, ready_after
from k8slab.application.health.pod_restarts import PodRestarts
from k8slab.application.runtime.calendar import Rank, Ticks
from k8slab.application.workloads.controller import WorkloadController
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.row_map import RowMap
from k8slab.domain.cluster.silent_nodes import returns_as, set_returns_as
from k8slab.domain.cluster.state_codes import CORDONED, UNKNOWN
from k8slab.domain.health.node_lifecycle.node_taints import UNREACHABLE, UNSCHEDULABLE
from k8slab.domain.health.probe_times import Probes
from k8slab.domain.models import NodeState, Pod
from k8slab.domain.ports import (
    ClusterStatePort,
    CommandPort,
    ControllerPort,
    EventSinkPort,
    HealthSourcePort,
    HeartbeatPort,
    PodRepositoryPort,
)
from k8slab.domain.ports.column_reads import ColumnReadsPort
from k8slab.domain.replicas import replicate
from k8slab.errors import UnknownName


class PodFailurePoller:
    """Polls a health source for failed containers and passes them to `exited` for a restart.

    pods    : supplies the `Pod` entities that are passed to the health source
    columns : supplies them instead, each only if the source reads it
    """

    name = "pod-news"
    rank: int = Rank.KUBELET

    def __init__(
        self,
        state: ClusterStatePort,
        pods: PodRepositoryPort,
        health: HealthSourcePort,
        exited: Callable[[Ints, str, int], object],
        period_ns: int,
        start_ns: int,
        columns: ColumnReadsPort | None = None,
    ) -> None:
        self._columns = columns
        self._state = state
        self._pods = pods
        self._health = health
        self._exited = exited
        self._ticks = Ticks(period_ns, start_ns)

    def next_ns(self, now_ns: int) -> int | None:
        return self._ticks.next_ns

    def run_once(self, now_ns: int) -> None:
        self._ticks.take(now_ns)
        state = self._state
        failed = self._health.failed_pods(self._running(now_ns), now_ns)
        if failed:
            rows = np.array(sorted(state.pod_row(pod_id) for pod_id in failed), dtype=np.int64)
            self._exited(rows, "Error", now_ns)

    def _running(self, now_ns: int) -> Sequence[Pod]:
        state = self._state

        def find_rows() -> Ints:
            return np.flatnonzero(state.pod_alive & (state.pod_node >= 0) & (state.pod_runs_ns <= now_ns))

        def list_pods() -> list[Pod]:
            names = {state.pod_name(row) for row in find_rows().tolist()}
            return [pod for pod in self._pods.list_pods() if pod.pod_id in names]

        return LazyPods(list_pods) if self._columns is None else self._columns.lazy_pods(find_rows)


class LiveHealth:
    """Wires up node health, node lifecycle, taint-based eviction, probes and restarts with backoff.

    probes     : workload name -> the probes of its containers
    move_after : restarts on one node after which a pod is rescheduled; None means never, as in Kubernetes

    Workload pods on an unreachable node stay there until it recovers, because no kubelet can terminate them.
    """

    def __init__(
        self,
        state: ClusterStatePort,
        sink: EventSinkPort,
        workloads: WorkloadController,
        evictor: Evictor,
        heartbeats: HeartbeatPort,
        *,
        detector: str,
        probes: Mapping[str, Probes],
        move_after: int | None = None,
    ) -> None:
        self._state = state
        self._evictor = evictor
        self._probes: dict[int, Probes] = {}
        for name, workload_probes in probes.items():
            if name not in workloads.names:
                raise UnknownName("workload", name, workloads.names, "In probes.")
            owner = workloads.owner(name)
            workloads.set_ready_after(owner, ready_after(workload_probes, 0, f"probes of {name!r}"))
            self._probes[owner] = workload_probes
        self.restarts = PodRestarts(
            state,
            sink,
            move_after=move_after,
            move=evictor.delete,
            restarted=lambda rows: self._monitor.restarted(rows),
        )
        self.prober = PodProber(
            state,
            sink,
            self.restarts,
            self._probes_of,
            lambda row: 0,
            lambda rows, ready_ns: self._monitor.report(rows, ready_ns),
        )
        self._lifecycle = NodeLifecycleController(state, sink, evictor)
        self._monitor = NodeHealthMonitor(
            state, heartbeats, sink, detector=detector, cordoned=self._cordoned, watchers=(self._on_node_health_change,)
        )
        self._monitor.before_failure = self._remember_cordon
        self.controllers: tuple[ControllerPort, ...] = (self.prober, self._monitor, self._lifecycle)

    @property
    def monitor(self) -> NodeHealthMonitor:
        """The controller that marks nodes Unknown."""
        return self._monitor

    @property
    def lifecycle(self) -> NodeLifecycleController:
        """The controller that taints nodes and evicts their pods."""
        return self._lifecycle

    def resume(self, now_ns: int) -> None:
        """Continue with the nodes that earlier controllers marked Unknown, or have left tainted as unreachable."""
        state = self._state
        for row in np.flatnonzero(state.node_alive).tolist():
            if state.node_state[row] == UNKNOWN or any(taint.key == UNREACHABLE for taint in state.node_taints(row)):
                self._lifecycle.changed(row, now_ns)

    def join(self, commands: CommandPort) -> None:
        """Replicate the controllers. Heartbeats and failure reports stay local to the member that polls."""
        replicate(self, "containers", commands, "exited")
        replicate(self.prober, "prober", commands, *PodProber.COMMANDS)
        replicate(self._monitor, "node-health", commands, *NodeHealthMonitor.COMMANDS)
        replicate(self._lifecycle, "node-lifecycle", commands, *NodeLifecycleController.COMMANDS)

    def exited(self, rows: Ints, reason: str, now_ns: int) -> None:
        """Handle the exit of these pods' containers."""
        self.restarts.exited(rows, reason, now_ns)

    def prepare_compaction(self, rows: RowMap, now_ns: int) -> None:
        """Pass the renumbering to the health controllers."""
        self._lifecycle.prepare_compaction(rows, now_ns)
        for controller in (self.restarts, self.prober, self._monitor):
            controller.prepare_compaction(rows)

    def _on_node_health_change(self, row: int, suspected: bool, now_ns: int) -> None:
        if suspected:
            self._evictor.lose(row)
        else:
            self._evictor.regain(row, now_ns)
            set_returns_as(self._state, row, None)
        self._lifecycle.changed(row, now_ns)

    def _remember_cordon(self, row: int) -> None:
        """Keep a cordon that has no taint, such as that of `evacuate_node`, while the node is Unknown."""
        if self._state.node_state[row] == CORDONED and not self._cordoned(row):
            set_returns_as(self._state, row, NodeState.CORDONED)

    def _cordoned(self, row: int) -> bool:
        if returns_as(self._state, row) is NodeState.CORDONED:
            return True
        return any(taint.key == UNSCHEDULABLE for taint in self._state.node_taints(row))

    def _probes_of(self, row: int) -> Probes | None:
        return self._probes.get(int(self._state.pod_owner[row]))
