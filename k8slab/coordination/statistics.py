"""The summary of an orchestrator's cluster, from the state's columns where the repositories allow it."""

from __future__ import annotations

from math import fsum
from typing import Any

import numpy as np

from k8slab.coordination.services import Services
from k8slab.domain.models import NodeState, PodPhase
from k8slab.domain.state_codes import FAILED, READY, RUNNING


def cluster_counts(services: Services) -> dict[str, Any]:
    """Return the entries of `get_cluster_stats` that describe the pods and nodes."""
    if services.columns is None:
        nodes = services.nodes.list_nodes()
        phases = [pod.phase for pod in services.pods.list_pods()]
        ready = sum(node.state is NodeState.READY for node in nodes)
        pods = len(phases), phases.count(PodPhase.RUNNING), phases.count(PodPhase.FAILED)
        used = [[node.cpu_used for node in nodes], [node.memory_used for node in nodes]]
        capacity = [[node.cpu_capacity for node in nodes], [node.memory_capacity for node in nodes]]
    else:
        state = services.columns.state
        with state.lock:
            codes = state.pod_phase[state.pod_alive]
            ready = int(np.count_nonzero(state.node_alive & (state.node_state == READY)))
            pods = len(codes), int(np.count_nonzero(codes == RUNNING)), int(np.count_nonzero(codes == FAILED))
            used, capacity = (amounts.T.tolist() for amounts in services.columns.node_amounts())
    return {
        "total_nodes": len(used[0]),
        "ready_nodes": ready,
        **dict(zip(("total_pods", "running_pods", "failed_pods"), pods, strict=True)),
        "cpu_utilization": _percent(used[0], capacity[0]),
        "memory_utilization": _percent(used[1], capacity[1]),
    }


def cluster_stats(services: Services) -> dict[str, Any]:
    """Return the result of `get_cluster_stats`."""
    counts = cluster_counts(services)
    role, term = services.consensus.standing
    return {**counts, "raft_role": role.value, "raft_term": term, "healing_events": len(services.healer.events)}


def _percent(used: list[float], capacity: list[float]) -> float:
    total = fsum(capacity)
    return 100 * fsum(used) / total if total > 0 else 0.0
