"""What the exporter reads from an orchestrator at each scrape."""

from collections import Counter
from typing import Any, NamedTuple, Protocol

import numpy as np

from k8slab.domain.cluster.resources import CPU, MEMORY
from k8slab.domain.models import NODE_STATES, POD_PHASES, NodeState, PodPhase
from k8slab.domain.ports import NodeRepositoryPort, PodRepositoryPort
from k8slab.domain.ports.observers import OrchestratorObserver
from k8slab.state import ClusterState
from k8slab.units import mib_to_bytes


class ObservedOrchestrator(Protocol):
    """The members of `KubernetesOrchestrator` that the exporter uses."""

    pods: PodRepositoryPort
    nodes: NodeRepositoryPort

    @property
    def scheduler(self) -> Any: ...

    @property
    def consensus(self) -> Any: ...

    def set_observer(self, observer: OrchestratorObserver | None) -> None: ...


class ClusterStatus(NamedTuple):
    """Counts of pods and nodes, and the "allocatable" and "requested" amounts of all nodes."""

    pods: dict[PodPhase, int]
    nodes: dict[NodeState, int]
    cpu_cores: dict[str, float]
    memory_bytes: dict[str, float]


def cluster_status(orchestrator: ObservedOrchestrator) -> ClusterStatus:
    """Summarize the cluster, from columns if there are any, because building every Pod would delay scheduling."""
    state = getattr(orchestrator.nodes, "state", None)
    if state is getattr(orchestrator.pods, "state", None) and isinstance(state, ClusterState):
        return _from_columns(state)
    return _from_entities(orchestrator.pods, orchestrator.nodes)


def _from_columns(state: ClusterState) -> ClusterStatus:
    with state.lock:
        phases = np.bincount(state.pod_phase[state.pod_alive], minlength=len(POD_PHASES))
        states = np.bincount(state.node_state[state.node_alive], minlength=len(NODE_STATES))
        columns = {"allocatable": state.allocatable, "requested": state.requested}
        totals = {name: column[:, state.node_alive].sum(axis=1, dtype=np.float64) for name, column in columns.items()}
    return ClusterStatus(
        dict(zip(POD_PHASES, phases.tolist(), strict=True)),
        dict(zip(NODE_STATES, states.tolist(), strict=True)),
        {name: total[state.schema.index(CPU)] / 1000 for name, total in totals.items()},
        {name: total[state.schema.index(MEMORY)] for name, total in totals.items()},
    )


def _from_entities(pod_repository: PodRepositoryPort, node_repository: NodeRepositoryPort) -> ClusterStatus:
    nodes = node_repository.list_nodes()
    phases = Counter(pod.phase for pod in pod_repository.list_pods())
    states = Counter(node.state for node in nodes)
    return ClusterStatus(
        {phase: phases[phase] for phase in POD_PHASES},
        {state: states[state] for state in NODE_STATES},
        {
            "allocatable": sum(node.cpu_allocatable for node in nodes),
            "requested": sum(node.cpu_used for node in nodes),
        },
        {
            "allocatable": sum(mib_to_bytes(node.memory_allocatable) for node in nodes),
            "requested": sum(mib_to_bytes(node.memory_used) for node in nodes),
        },
    )
