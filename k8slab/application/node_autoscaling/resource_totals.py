"""The limits of cluster-autoscaler on the total CPU and memory of a cluster.

Amounts are arrays over the K limited resources. "Room" is the amount of each that may still be added.
"""

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np

from k8slab import kernels
from k8slab.application.node_autoscaling.cluster_snapshot import ClusterSnapshot
from k8slab.application.node_autoscaling.node_provider import NodeProviderPort
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.overcommit import physical_size_in
from k8slab.domain.cluster.resources import CPU
from k8slab.domain.ports import ClusterStatePort


@dataclass(frozen=True)
class ResourceRange:
    """The least and the most capacity of one resource over all nodes, in base units."""

    resource: str
    minimum: int
    maximum: int


class ResourceTotals:
    """Compares the capacity of all nodes, including the nodes in no group, with the range of each limited resource."""

    def __init__(
        self,
        state: ClusterStatePort,
        provider: NodeProviderPort,
        snapshot: ClusterSnapshot,
        ranges: Sequence[ResourceRange],
    ) -> None:
        self._state = state
        self._provider = provider
        self._snapshot = snapshot
        self._names = [limit.resource for limit in ranges]
        self._rows = [state.schema.index(name) for name in self._names]
        self._minimum = np.array([limit.minimum for limit in ranges], dtype=np.int64)
        self._maximum = np.array([limit.maximum for limit in ranges], dtype=np.int64)
        # Upstream counts whole cores.
        self._unit = np.array([1000 if name == CPU else 1 for name in self._names], dtype=np.int64)
        templates = [group.template for group in provider.groups]
        # int64[G, K]: the capacity of one node of each group.
        self._of_group = self._rounded(np.array([template.physical_capacity(state.schema) for template in templates]))
        # By group: capacity minus allocatable. The last row is for the nodes in no group (-1), where it is unknown.
        reserved = [template.capacity - template.allocatable for template in templates]
        self._reserved = np.array([*reserved, np.zeros(len(state.schema), dtype=np.int64)])

    def room(self) -> Ints:
        """Return how much may still be added, int64[K]. Upcoming nodes count as present."""
        if not self._rows:
            return self._maximum
        return np.asarray(self._maximum - self._total() - self._provider.upcoming() @ self._of_group)

    def exceeded_by(self, group: int, count: int, room: Ints) -> list[str]:
        """Return the resources for which `count` nodes of a group would exceed `room`."""
        return [name for k, name in enumerate(self._names) if count * self._of_group.item(group, k) > room.item(k)]

    def take(self, group: int, count: int, room: Ints) -> tuple[int, Ints]:
        """Return how many of `count` nodes of a group fit in `room`, and the room that they leave."""
        if not self._rows:
            return count, room
        allowed = max(int((room // self._of_group[group]).min(initial=count)), 0)
        return allowed, room - allowed * self._of_group[group]

    def above_minimum(self, nodes: list[int], deleting: list[int]) -> list[int]:
        """Return the nodes that can be removed, in order and after `deleting`, without going below a minimum."""
        if not self._minimum.any():
            return nodes
        surplus = self._total() - self._minimum - self._capacity(np.array(deleting, dtype=np.int64)).sum(axis=0)
        removable = []
        for node, capacity in zip(nodes, self._capacity(np.array(nodes, dtype=np.int64)), strict=True):
            if (capacity <= surplus).all():
                surplus -= capacity
                removable.append(node)
        return removable

    def _total(self) -> Ints:
        live = np.flatnonzero(self._snapshot.nodes().condition != kernels.cluster_snapshot.ABSENT)
        return np.asarray(self._capacity(live).sum(axis=0))

    def _capacity(self, rows: Ints) -> Ints:
        nodes = self._snapshot.nodes()
        return self._rounded(physical_size_in(self._state, rows).T + self._reserved[nodes.group[rows]])

    def _rounded(self, amounts: Ints) -> Ints:
        """Select the limited resources of int64[n, R], and round them up to whole units."""
        limited = amounts[:, self._rows]
        whole_units = -(-limited // self._unit)  # division that rounds up
        return np.asarray(whole_units * self._unit)
