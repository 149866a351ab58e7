"""The counts of an orchestrator's pods and capacity, from the state's columns where the repositories allow it."""

from math import fsum
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.domain.arrays import Floats, Mask
from k8slab.domain.cluster.columns import NodeColumns
from k8slab.domain.cluster.entity_columns import node_columns_of
from k8slab.domain.cluster.resources import requested_percent
from k8slab.domain.cluster.silent_nodes import has_failed
from k8slab.domain.cluster.state_codes import FAILED, PENDING, RUNNING, SUCCEEDED
from k8slab.domain.models import POD_PHASES, PodPhase
from k8slab.domain.ports.state import is_serving
from k8slab.orchestrator.services import Services


class ClusterCounts(NamedTuple):
    """The pods and nodes. `requested` has the requests on the ready nodes in percent of allocatable, by resource."""

    pods: int
    pods_running: int
    pods_ready: int
    pods_pending: int
    pods_failed: int
    nodes: int
    nodes_ready: int
    nodes_failed: int
    requested: dict[str, float]


class ReplicaCounts(NamedTuple):
    """The pods of a deployment. Terminating and unreachable pods count as `replicas` and as `running`."""

    replicas: int
    running: int
    ready: int
    desired: int


def cluster_counts(services: Services) -> ClusterCounts:
    """Count the pods and nodes. The caller holds the lock."""
    nodes, phases = _nodes_and_phases(services)
    is_ready = phases == RUNNING if services.state is None else is_serving(services.state, services.options.clock.now())
    return ClusterCounts(
        pods=len(phases),
        pods_running=_count(phases == RUNNING),
        pods_ready=_count(is_ready),
        pods_pending=_count(phases == PENDING),
        pods_failed=_count(phases == FAILED),
        nodes=_count(nodes.alive),
        nodes_ready=_count(nodes.schedulable),
        nodes_failed=_count(has_failed(nodes)),
        requested=requested_percent(nodes.schema, nodes.requested, nodes.allocatable, nodes.schedulable),
    )


def replica_counts(services: Services) -> dict[str, ReplicaCounts]:
    """Count the pods of each Deployment, and the bare pods of each `AutoScalingConfig`. The caller holds the lock."""
    state, names, configs = services.state, services.deployment_names(), services.autoscaler.configs
    counts = {}
    now_ns = services.options.clock.now()
    if state is not None and names:
        is_owned = state.pod_alive & (state.pod_owner >= 0)
        is_active = (state.pod_phase != SUCCEEDED) & (state.pod_phase != FAILED)
        pods, running, ready = (
            np.bincount(state.pod_owner[is_owned & mask], minlength=len(names)).tolist()
            for mask in (is_active, state.pod_phase == RUNNING, is_serving(state, now_ns))
        )
        for owner, name in enumerate(names):
            counts[name] = ReplicaCounts(
                pods[owner], running[owner], ready[owner], services.live.workloads.replicas(owner)
            )
    for config in configs:
        if config.deployment_name in names and services.live.workloads.find(config.deployment_name) is not None:
            continue
        if state is None or services.columns is None:
            is_running = np.array([pod.phase is PodPhase.RUNNING for pod in services.autoscaler._replicas(config)])
            is_ready = is_running
        else:
            rows = services.columns.replica_rows(config.namespace, config.deployment_name)
            is_running = state.pod_phase[rows] == RUNNING
            is_ready = is_serving(state, now_ns)[rows]
        total = len(is_running)
        counts[config.deployment_name] = ReplicaCounts(total, _count(is_running), _count(is_ready), total)
    return counts


def cluster_stats(services: Services) -> dict[str, Any]:
    """Return the result of `get_cluster_stats`, whose utilization is in percent of the capacity of all nodes."""
    nodes, phases = _nodes_and_phases(services)
    if services.columns is None:
        saved = services.nodes.list_nodes()
        used = np.array([[node.cpu_used for node in saved], [node.memory_used for node in saved]], float)
        capacity = np.array([[node.cpu_capacity for node in saved], [node.memory_capacity for node in saved]], float)
    else:
        used, capacity = (amounts.T for amounts in services.columns.node_amounts())
    role, term = services.consensus.standing
    return {
        "total_nodes": _count(nodes.alive),
        "ready_nodes": _count(nodes.schedulable),
        "total_pods": len(phases),
        "running_pods": _count(phases == RUNNING),
        "failed_pods": _count(phases == FAILED),
        "cpu_utilization": _percent(used[0], capacity[0]),
        "memory_utilization": _percent(used[1], capacity[1]),
        "raft_role": role.value,
        "raft_term": term,
        "healing_events": len(services.healer.events),
    }


def _nodes_and_phases(services: Services) -> tuple[NodeColumns, npt.NDArray[np.integer]]:
    """Return the columns of the nodes, and the phase of each pod."""
    if services.columns is None:
        phases = np.array([POD_PHASES.index(pod.phase) for pod in services.pods.list_pods()])
        return node_columns_of(services.nodes.list_nodes()), phases
    state = services.columns.state
    return state.node_columns(), state.pod_phase[state.pod_alive]


def _percent(used: Floats, capacity: Floats) -> float:
    # fsum reads a memory view faster than an array or its list.
    total = fsum(capacity.data)
    return 100 * fsum(used.data) / total if total > 0 else 0.0


def _count(mask: Mask) -> int:
    return int(np.count_nonzero(mask))
