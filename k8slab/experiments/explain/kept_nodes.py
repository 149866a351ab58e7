"""Why a node autoscaler had not removed a node at some time."""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np

from k8slab.analysis.explain.diagnosis import Diagnosis
from k8slab.analysis.explain.fit import Demand, Fit, listed
from k8slab.application.node_autoscaling import node_deletion
from k8slab.application.node_autoscaling.running_pods import BLOCK_REASONS, MOVES
from k8slab.domain.models import NODE_STATES, NodeState
from k8slab.domain.node_autoscaling.disruption_labels import SCALE_DOWN_DISABLED
from k8slab.domain.resources import CPU, MEMORY, is_gpu
from k8slab.simulation.node_autoscaling.cloud import Cloud, Lease
from k8slab.simulation.node_autoscaling.cluster_autoscaler import ClusterAutoscaler
from k8slab.simulation.node_autoscaling.karpenter import Karpenter
from k8slab.units import counted, format_duration


def why_kept(diagnosis: Diagnosis, node: int, lease: Lease | None, at_ns: int) -> str:
    """Say why a node that exists at a time had not been removed; "" without cluster-autoscaler or Karpenter."""
    run = diagnosis.run
    cloud = run.world.parts.cloud
    scalers = [item for item in run.simulation.autoscalers if isinstance(item, ClusterAutoscaler | Karpenter)]
    if cloud is None or not scalers:
        return ""
    (scaler,) = scalers
    if lease is None:
        return f"It is in no node group of {scaler.name}."
    if isinstance(scaler, Karpenter):
        return _karpenter_decision(diagnosis, node, at_ns)
    diagnosis.state.seek(at_ns)
    if node_deletion.TAINT in diagnosis.state.node_taints(node):
        return f"{scaler.name} had begun to remove it."
    reasons = list(_ScaleDownChecks(diagnosis, scaler, cloud, lease).obstacles(at_ns))
    if not reasons:
        return f"Why {scaler.name} kept it is unknown; its utilization, pods and group size would allow a removal."
    return f"{scaler.name} kept it because {'; '.join(reasons)}."


def _karpenter_decision(diagnosis: Diagnosis, node: int, at_ns: int) -> str:
    rows = diagnosis.run.frames.disruptions
    rows = rows[(rows["node"] == diagnosis.state.node_name(node)) & (rows["time_ns"] <= at_ns)]
    if not len(rows):
        return "Karpenter had recorded no decision about it."
    last = rows.iloc[-1]
    detail = last["detail"] or last["method"]
    return f'Karpenter\'s latest decision, at {format_duration(last["time_ns"])}, was "{last["decision"]}" ({detail}).'


class _ScaleDownChecks:
    """cluster-autoscaler's conditions for the removal of one node, on the past state."""

    def __init__(self, diagnosis: Diagnosis, scaler: ClusterAutoscaler, cloud: Cloud, lease: Lease) -> None:
        self._state = diagnosis.state
        self._filters = diagnosis.filters
        self._cloud = cloud
        self._lease = lease
        self._node = lease.node_row
        self._group = group = cloud.groups[lease.group]
        self._config = scaler.config()
        self._classifier = scaler.drain_classifier(diagnosis.run.world)
        rules = self._config.rules
        default = rules.gpu_utilization_threshold if group.gpu else rules.utilization_threshold
        self._threshold = default if group.utilization_threshold is None else group.utilization_threshold
        self._unneeded_ns = rules.unneeded_ns if group.unneeded_ns is None else group.unneeded_ns

    def obstacles(self, at_ns: int) -> Iterator[str]:
        """Yield a clause for each condition that fails at a time."""
        state, node = self._state, self._node
        state.seek(at_ns)
        if not self._config.scale_down or state.node_labels(node).get(SCALE_DOWN_DISABLED) == "true":
            yield "scale-down was disabled"
        leases = (item for item in self._cloud.leases if item.group == self._lease.group)
        if sum(item.launched_ns <= at_ns < item.ended_ns for item in leases) <= self._group.min_size:
            yield f"group {self._group.name} was at its minimum of {counted(self._group.min_size, 'node')}"
        is_up = NODE_STATES[state.node_state[node]] in (NodeState.READY, NodeState.CORDONED)
        if is_up and (used := self._utilization()) > self._threshold:
            yield f"its utilization, {100 * used:.0f} %, was above the threshold of {100 * self._threshold:.0f} %"
            return
        yield from self._pod_obstacles(at_ns)
        yield from self._timers(at_ns, is_up=is_up)

    def _utilization(self) -> float:
        state, names = self._state, self._state.schema.names
        pods = np.flatnonzero(state.pod_node == self._node)
        ignored = state.pod_request[pods[self._classifier.is_ignored(pods, self._config.rules.ignored)]].sum(axis=0)
        expendable = state.pod_request[pods[self._classifier.expendable(pods)]].sum(axis=0)
        capacity = state.allocatable[:, self._node] - ignored
        shares = (state.requested[:, self._node] - ignored - expendable) / np.maximum(capacity, 1)
        return float(shares[[is_gpu(name) if self._group.gpu else name in (CPU, MEMORY) for name in names]].max())

    def _pod_obstacles(self, at_ns: int) -> Iterator[str]:
        state = self._state
        pods = np.flatnonzero((state.pod_node == self._node) & (state.pod_leaving == 0))
        statuses = self._classifier.base_statuses(pods)
        self._classifier.release_old_system_pods(pods, statuses, at_ns)
        for status, reason in BLOCK_REASONS.items():
            if names := [*map(state.pod_name, pods[statuses == status].tolist())]:
                yield f"{listed(names)} cannot be evicted ({reason})"
        fits = {pod: Fit(self._filters, Demand(np.array([pod]))) for pod in pods[statuses == MOVES].tolist()}
        stuck = [pod for pod, fit in fits.items() if not np.delete(fit.has_room, self._node).any()]
        if stuck:
            yield f"no other node had room for {listed(map(state.pod_name, stuck))}"

    def _timers(self, at_ns: int, *, is_up: bool) -> Iterator[str]:
        launches_ns = [item.launched_ns for item in self._cloud.leases if 0 < item.launched_ns <= at_ns]
        if launches_ns and at_ns < (end_ns := max(launches_ns) + self._config.delay_after_add_ns):
            yield f"a recent scale-up blocked scale-down until {format_duration(end_ns)}"
        if not is_up:
            return
        since_ns, span = at_ns - self._unneeded_ns, format_duration(self._unneeded_ns)
        if since_ns < self._lease.joined_ns:
            yield f"a node must be unneeded for {span}, and it had not existed for so long"
            return
        self._state.seek(since_ns)
        if self._utilization() > self._threshold:
            yield f"a node must be unneeded for {span}, and {span} earlier its utilization was above the threshold"
