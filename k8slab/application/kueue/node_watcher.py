"""Keep Kueue's view of the nodes up to date during a run, and find the topology assignments that have lost a node."""

from collections.abc import Iterable
from typing import Final

import numpy as np

from k8slab.application.jobs.table import JobTable
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.state_codes import READY
from k8slab.domain.kueue.config import KueueConfig
from k8slab.domain.kueue.nodes import Nodes, NodeUsage
from k8slab.domain.kueue.quota import Workload
from k8slab.domain.ports import ClusterStatePort

NODE_EVENTS: Final = ("NODE_ADDED", "NODE_STATE", "NODE_UPDATED", "NODE_REMOVED")


class NodeWatcher:
    """Keeps `usage`, Kueue's view of the nodes, up to date with the cluster state.

    A placement is the topology assignment of an admitted workload. Kueue counts such a workload on its assigned nodes,
    whether or not its pods are bound. All other pods count on the nodes to which they are bound.
    """

    def __init__(self, state: ClusterStatePort, table: JobTable, config: KueueConfig) -> None:
        self._state = state
        self._table = table
        self._seen = state.version
        # Set for good by the first change to any node. Until then, no placement can have lost a node.
        self._has_unusable_nodes = False
        self.usage = NodeUsage(config.flavors, self._nodes(), self._unclaimed([]))

    def update(self, placed: Iterable[Workload]) -> bool:
        """Read the changes, given the workloads with a placement. Return whether a pending one may fit now."""
        changes = self._state.changes(self._seen)
        self._seen = self._state.version
        unclaimed = self._unclaimed(placed)
        if not any(change.event_type in NODE_EVENTS for change in changes):
            return self.usage.set_unclaimed(unclaimed)
        self.usage.set_nodes(self._nodes(), unclaimed)
        self._has_unusable_nodes = True
        return True

    def stranded(self, placed: Iterable[Workload]) -> list[Workload]:
        """Return the workloads that have a pending pod, and a node in their placement that they can no longer use."""
        if not self._has_unusable_nodes:
            return []
        # By job. The extra last entry takes the pods without a job, whose job is -1.
        is_pending = np.zeros(self._table.count + 1, dtype=np.bool_)
        is_pending[self._table.jobs_of(self._state.pending_rows())] = True
        waiting = (workload for workload in placed if is_pending[workload.number])
        return [workload for workload in waiting if self.usage.has_lost_node(workload.placement or {})]

    def _nodes(self) -> Nodes:
        columns = self._state.node_columns()
        is_ready = columns.alive & (columns.state == READY)
        return Nodes(columns.names, columns.schema.names, columns.labels, columns.taints, is_ready)

    def _unclaimed(self, placed: Iterable[Workload]) -> Ints:
        """Return the free resources of the nodes, int64[N, R], as if the pods of these workloads were not bound."""
        state = self._state
        unclaimed: Ints = (state.allocatable - state.requested).T.copy()
        if jobs := [self._table.pods_of(workload.number) for workload in placed]:
            pods = np.concatenate(jobs)
            pods = pods[state.pod_node[pods] >= 0]
            np.add.at(unclaimed, state.pod_node[pods], state.pod_request[pods])
        return unclaimed
