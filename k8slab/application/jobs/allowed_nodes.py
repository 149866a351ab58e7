"""The nodes that the static filters allow for each class of pods, while autoscalers add, taint and remove nodes.

Static filters, such as those for taints and node affinity, do not depend on other pods. A class is a set of pods with
the same node constraints. The result is a table, bool[S, N], with a row for each class and a column for each node.
Nodes with the same `node_key` have the same column, so a changed node can often reuse a known column.
"""

from collections.abc import Hashable, Sequence

import numpy as np

from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import NodeColumns
from k8slab.domain.ports import ClusterStatePort
from k8slab.policies import Policy
from k8slab.policies.engine.compiled import allowed_nodes
from k8slab.policies.incremental.node_classes import ignores_hostnames, node_key
from k8slab.policies.incremental.victims import without_pods
from k8slab.policies.snapshot import SchedulingSnapshot

# With more changed nodes than this, running the filters again is faster than computing the key of each node.
_MAX_KEYS = 16


class AllowedNodes:
    """Runs the filters only for new classes, and for nodes that are unlike any that has changed before."""

    def __init__(self, state: ClusterStatePort, policy: Policy) -> None:
        self._state = state
        self._policy = policy
        self._table: Mask = np.zeros((0, state.node_count), dtype=np.bool_)
        self._changed_nodes: set[int] = set()
        # The column of the table for each `node_key`.
        self._by_key: dict[Hashable, Mask] = {}

    def nodes_changed(self, rows: Ints) -> None:
        """Record that nodes were added, updated or removed."""
        self._changed_nodes.update(rows.tolist())

    def classes_added(self) -> None:
        """Record that there are new classes."""
        self._by_key.clear()

    def table(self, nodes: NodeColumns, samples: Sequence[int]) -> Mask:
        """Return bool[S, N], given one pod of each class. A later call does not change it."""
        if self._changed_nodes or self._table.shape[1] != len(nodes):
            self._table = self._after_node_changes(nodes, samples)
            self._changed_nodes.clear()
        elif len(self._table) < len(samples):
            self._table = np.concatenate([self._table, self._evaluate(nodes, samples[len(self._table) :])])
        return self._table

    def _after_node_changes(self, nodes: NodeColumns, samples: Sequence[int]) -> Mask:
        known = self._table.shape[1]
        rows = self._changed_nodes.union(range(known, len(nodes)))
        if len(rows) > _MAX_KEYS:
            return self._evaluate(nodes, samples)
        # No class may use a removed node, so all of these share one key.
        keys = {
            row: node_key(nodes, row, ignore_labels=False, ignore_hostname=True) if nodes.alive[row] else None
            for row in rows
        }
        # An unknown key needs the filters. The keys omit the hostname, so columns are saved only if no filter reads it.
        if not all(key in self._by_key for key in keys.values()):
            table = self._evaluate(nodes, samples)
            specs = self._state.pod_columns(np.array(samples, dtype=np.int64)).specs
            if ignores_hostnames(self._policy, specs.compact().values):
                self._by_key.update({key: table[:, row].copy() for row, key in keys.items()})
            return table

        # All keys are known: copy the table, and fill in the columns of the changed nodes.
        table = np.empty((len(samples), len(nodes)), dtype=np.bool_)
        table[:, :known] = self._table
        for row, key in keys.items():
            table[:, row] = self._by_key[key]
        return table

    def _evaluate(self, nodes: NodeColumns, samples: Sequence[int]) -> Mask:
        # Static filters read no other pods, and counting these would take longer than the filters.
        snapshot = SchedulingSnapshot(without_pods(nodes), self._state.pod_columns(np.array(samples, dtype=np.int64)))
        rows = [allowed_nodes(self._policy, snapshot, pod) & nodes.alive for pod in range(len(samples))]
        return np.array(rows, dtype=np.bool_).reshape(len(samples), len(nodes))
