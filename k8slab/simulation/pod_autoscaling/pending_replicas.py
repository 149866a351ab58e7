"""The limit on the pending replicas that autoscalers add. A target in the wrong unit doubles them at each sync."""

from collections.abc import Collection, Mapping

import numpy as np

from k8slab.application.workloads.controller import WorkloadController
from k8slab.limits import PENDING_REPLICAS
from k8slab.state import ClusterState


class PendingReplicaLimit:
    """Raises InputError before pods are created, if too many of the added replicas would find no room.

    declared : by autoscaled workload, the replicas that the user has asked for. These do not count
    settings : by autoscaled workload, the setting to name in the error
    """

    def __init__(
        self,
        state: ClusterState,
        workloads: WorkloadController,
        declared: Mapping[int, int],
        settings: Mapping[int, str],
    ) -> None:
        self._state = state
        self._workloads = workloads
        self._declared = declared
        self._settings = settings
        # By workload, the replicas above the declared ones, and their sum.
        self._added = dict.fromkeys(declared, 0)
        self._total = 0

    def check(self, changed: Collection[int]) -> None:
        """Check the limit, given the workloads whose replicas may have changed since the last call."""
        grown = []
        for owner in filter(self._added.__contains__, changed):
            growth = max(self._workloads.replicas(owner) - self._declared[owner], 0) - self._added[owner]
            self._added[owner] += growth
            self._total += growth
            if growth > 0:
                grown.append(owner)
        if not grown or self._total <= PENDING_REPLICAS.maximum:
            return

        state = self._state
        owners = state.pod_owner[state.pod_alive & (state.pod_node >= 0)]
        bound = np.bincount(owners[owners >= 0], minlength=len(self._workloads.names)).tolist()
        unbound = {owner: self._workloads.replicas(owner) - bound[owner] for owner in self._added}
        for owner in grown:
            unbound[owner] -= self._room(owner)
        pending = {owner: min(max(unbound[owner], 0), added) for owner, added in self._added.items()}
        largest = max(pending, key=pending.__getitem__)
        PENDING_REPLICAS.check(sum(pending.values()), self._settings[largest])

    def _room(self, owner: int) -> int:
        """Return how many more pods of a workload the free resources of the nodes can hold."""
        nodes = self._state.node_columns()
        request = self._workloads.spec(owner).request
        free = (nodes.allocatable - nodes.requested)[:, nodes.alive].T
        is_requested = request > 0
        return int(np.maximum(free[:, is_requested] // request[is_requested], 0).min(axis=1).sum())
