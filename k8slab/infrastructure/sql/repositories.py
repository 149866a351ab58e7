"""The repositories of a cache. Each call is a transaction, unless the caller already holds the state's lock."""

from contextlib import AbstractContextManager
from typing import Any

from k8slab.domain.models import Node, Pod, PodPhase
from k8slab.domain.ports.storage import StoragePort
from k8slab.infrastructure.in_memory_node_repository import InMemoryNodeRepository
from k8slab.infrastructure.in_memory_pod_repository import InMemoryPodRepository
from k8slab.infrastructure.sql.entities import StoredEntities


class SqlPodRepository(InMemoryPodRepository):
    """A `PodRepositoryPort` whose writes return after their commit.

    storage    : the storage that it belongs to
    write_lock : the lock that services hold from a decision until they have applied it
    """

    def __init__(self, storage: StoragePort, entities: StoredEntities, write_lock: AbstractContextManager[Any]) -> None:
        self.storage, self.write_lock = storage, write_lock
        self.state, self._window = entities.state, entities
        self._changed = entities.changed_pods

    def save_pod(self, pod: Pod) -> None:
        """Add or update a pod. Its node's capacity is not checked."""
        with self.write_lock:
            super().save_pod(pod)
            self._changed.add(pod.pod_id)  # the journal omits changes to fields that have no column

    def delete_pod(self, pod_id: str) -> bool:
        """Delete a pod. Return False if it does not exist."""
        with self.write_lock:
            return super().delete_pod(pod_id)

    def update_pod_phase(self, pod_id: str, phase: PodPhase) -> None:
        """Set only the phase of a pod."""
        with self.write_lock:
            super().update_pod_phase(pod_id, phase)


class SqlNodeRepository(InMemoryNodeRepository):
    """A `NodeRepositoryPort` with the attributes and guarantees of `SqlPodRepository`."""

    def __init__(self, storage: StoragePort, entities: StoredEntities, write_lock: AbstractContextManager[Any]) -> None:
        self.storage, self.write_lock = storage, write_lock
        self.state, self._window = entities.state, entities
        self._changed = entities.changed_nodes

    def save_node(self, node: Node) -> None:
        """Add or update a node."""
        with self.write_lock:
            super().save_node(node)
            self._changed.add(node.node_id)

    def update_node_resources(self, node_id: str, cpu_used: float, memory_used: float) -> None:
        """Set only the usage of a node."""
        with self.write_lock:
            super().update_node_resources(node_id, cpu_used, memory_used)
