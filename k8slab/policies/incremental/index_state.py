"""A filled score index, and how it follows the changes of nodes without a rebuild.

The score index has a result for each node and each class of equal pods, so that a pod's best node can be looked up.
The state knows a node by its row, and the index by its position. Classes with equal results share a column.

Static results are those of the filters and scores that read only attributes such as labels and taints. They are equal
for all classes with the same tolerations and node constraints, which form a constraint class. The kernels derive the
other results from each node's amounts. Shapes use N node rows, n nodes in the index and R resources.
"""

from dataclasses import dataclass, field
from functools import cached_property
from typing import Any

import numpy as np
import numpy.typing as npt

from k8slab import kernels
from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.domain.cluster.columns import NodeColumns, PodColumns
from k8slab.domain.cluster.devices import request_limits
from k8slab.domain.node_autoscaling.node_template import NodeTemplate, template_columns
from k8slab.domain.ports import ClusterStatePort
from k8slab.policies.engine.path_limits import is_node_local
from k8slab.policies.gpu_allocation import free_devices
from k8slab.policies.incremental.node_classes import (
    node_key,
    static_results,
)
from k8slab.policies.pod_class_index import NO_CLASS
from k8slab.policies.policy import Policy
from k8slab.policies.snapshot import PodSet, SchedulingSnapshot
lazy from k8slab.kernels.scheduling.gpu_fit import Gpus
lazy from k8slab.kernels.scheduling.score_index import ScoreIndex

type _ScoreIndex = ScoreIndex


@dataclass(eq=False)
class IndexState:
    """A filled score index with spare capacity, and its inputs. Removed nodes stay in it until a rebuild.

    K pod classes share the columns of the index. C counts the columns of its static results; see `ScoreIndex`.

    store    : the index at full capacity
    index    : a view of `store` with the nodes that are in use
    rows     : int64[n]     the state's row of each index node, ascending
    position : int64[>= N]  the index node of each state row, or -1
    max_removed : float64[R]  the largest allocatable amounts among the removed nodes that are not in the index
    pods     : one pod of each class, as of the build
    constraint_class : int64[C]  the constraint class of each column
    samples  : int64[S]     one of `pods` for each constraint class
    units    : int64[R, 1]  the index stores each resource as a multiple of this unit, so that float64 is exact
    ignore_labels : whether state and taints are the only static node attributes that matter
    ignore_hostname : whether the names of nodes do not matter
    column   : int64[K]     the column of each class
    fallback_columns : bool[C]  the columns of fallback classes, which allow no node
    needs_fallback   : bool[K]  the classes that cannot be evaluated node by node, and are left to a `Placer`
    score_offset : added to every score, so that negative static scores stay at or above 0
    omitted_score : the constant by which the index's sum of scores is lower than that of the stepwise path
    extras   : int64[K, 2, R]  what a pod of each class adds to Requested and NonZeroRequested beyond its request
    by_node_key : cached static results, (bool[C], int64[C]), by node attributes, which new nodes usually repeat
    templates   : the same, by the template of a node that will join
    """

    store: _ScoreIndex
    index: _ScoreIndex
    rows: Ints
    position: Ints
    max_removed: Floats
    pods: PodColumns
    constraint_class: npt.NDArray[Any]
    samples: Ints
    units: Ints
    ignore_labels: bool
    column: Ints
    fallback_columns: Mask
    needs_fallback: Mask
    score_offset: int
    extras: Ints
    by_node_key: dict[Any, tuple[Mask, Ints]] = field(default_factory=dict)
    templates: dict[NodeTemplate, tuple[Mask, Ints]] = field(default_factory=dict)
    ignore_hostname: bool = False
    omitted_score: float = 0.0

    @cached_property
    def index_only(self) -> Mask | None:
        """bool[K]: the classes that the index alone can place, or None if it can place all of them."""
        return ~self.needs_fallback if self.needs_fallback.any() else None

    def fits_any(self, classes: Ints) -> bool:
        """Return whether one of these classes fits some node, by the top level of the index."""
        # The index is a max-tree, so its top level has the best score of each column. A score of 0 means infeasible.
        levels = self.index.levels  # the row at which each level of the tree starts, followed by the end of the last
        top = self.index.encoded[:, levels.item(-2) : levels.item(-1)]
        return bool(np.count_nonzero(top.max(axis=1, initial=0).take(self.column[classes])))

    def put(self, positions: Ints, amounts: Ints, column: Floats) -> int:
        """Write int64[n, R] amounts to `column`, one of the index's arrays by node and resource.

        Return a positive number if an amount has changed, and a negative one if the index's units cannot express it.
        """
        changed: int = kernels.score_index.put_amounts(positions, np.ascontiguousarray(amounts), self.units, column)
        return changed

    def add(self, rows: Ints, allocatable: Ints) -> bool:
        """Append nodes (ascending rows) with only their allocatable, int64[n, R]. Return False to ask for a rebuild."""
        first = len(self.rows)
        stop = len(self.rows) + len(rows)
        node_allocatable = self.store.allocatable
        positions = np.arange(first, stop)
        if stop > len(node_allocatable) or self.put(positions, allocatable, node_allocatable) < 0:
            return False
        # Some scores are normalized by the largest node, so a larger node needs a rebuild.
        if np.count_nonzero(node_allocatable[first:stop] > self.index.largest):
            return False
        self.rows = np.concatenate([self.rows, rows])
        missing = rows.item(-1) + 1 - len(self.position)
        if missing > 0:
            # Grow geometrically, because nodes are added one at a time.
            self.position = np.concatenate([self.position, np.full(max(missing, len(self.position)), -1)])
        self.position[rows] = positions
        self.index = index_view(self.store, stop)
        return True

    def truncate(self, count: int) -> None:
        """Keep the first `count` nodes. The others never joined, so no class is allowed on them."""
        self.position[self.rows[count:]] = -1
        self.store.allocatable[count : len(self.rows)] = 0.0
        self.rows = self.rows[:count]
        self.index = index_view(self.store, count)

    def template_results(self, policy: Policy, template: NodeTemplate) -> tuple[Mask, Ints] | None:
        """Return the static results, (bool[C], int64[C]), for an empty node of a template; None if unsupported."""
        if template not in self.templates:
            results = self._evaluate_nodes(policy, template_columns([template], self.pods.schema))
            if results is None:
                return None
            allowed, class_bonus = results
            self.templates[template] = allowed[0], class_bonus[0]
        return self.templates[template]

    def _evaluate_nodes(self, policy: Policy, nodes: NodeColumns) -> tuple[Mask, Ints] | None:
        """Return the static results, (bool[n, C], int64[n, C]), for new nodes; None if a rebuild is needed."""
        snapshot = SchedulingSnapshot(nodes, self.pods)
        if not is_node_local(policy, snapshot):
            return None
        allowed, class_bonus, cross_node = static_results(policy, snapshot, self.samples)
        if len(self.index.class_bonus):
            holds_scores = bool(class_bonus.min(initial=0) + self.score_offset >= 0)
        else:
            holds_scores = not class_bonus.any()  # The index was built without room for static scores.
        # A class whose scores now depend on other nodes must already be left to the fallback.
        if not (holds_scores and self.fallback_columns[cross_node[self.constraint_class]].all()):
            return None
        return allowed[:, self.constraint_class] & ~self.fallback_columns, class_bonus[:, self.constraint_class]

    def read_static(self, policy: Policy, columns: NodeColumns, rows: Ints) -> bool:
        """Update these nodes' static results. Return False if they need a score that the index lacks."""
        # No class may use a removed node, so all of these share one key.
        keys = {
            row: node_key(columns, row, self.ignore_labels, self.ignore_hostname) if columns.alive[row] else None
            for row in rows.tolist()
        }
        # Run the plugins only for the keys that are not cached, and then copy each node's results into the index.
        new = {row: key for row, key in keys.items() if key not in self.by_node_key}
        if new:
            results = self._evaluate_nodes(policy, columns.take(np.array([*new])))
            if results is None:
                return False
            self.by_node_key.update(zip(new.values(), zip(*results, strict=True), strict=True))
        for row, key in keys.items():
            allowed, class_bonus = self.by_node_key[key]
            self.index.allowed[self.position[row]] = allowed
            if len(self.index.class_bonus):
                self.index.class_bonus[self.position[row]] = class_bonus
        return True

    def read_allocatable(self, nodes: Ints, allocatable: Ints) -> bool:
        """Update these nodes' allocatable amounts, int64[n, R]. Return False if a rebuild is needed."""
        index = self.index
        changes = self.put(self.position[nodes], allocatable, index.allocatable)
        if changes < 0:
            return False
        if changes and (index.allocatable.max(axis=0, initial=0.0) != index.largest).any():
            # Some scores are normalized by the largest node, so its size must not change.
            largest = np.maximum(index.allocatable.max(axis=0, initial=0.0), self.max_removed)
            return not (largest != index.largest).any()
        return True

    def read_usage(self, state: ClusterStatePort, nodes: Ints, class_of: Ints) -> bool:
        """Read these nodes' usage from the state, and rescore them. Return False if a rebuild is needed.

        class_of : the class of each pod row, as in `PodClassIndex`
        """
        index = self.index
        positions = self.position[nodes]
        usage = self._usage(state, nodes, class_of)
        for amounts, column in zip(usage, (index.requested, index.nonzero), strict=True):
            if len(column) and self.put(positions, amounts.T, column) < 0:
                return False
        if index.gpus is not None and not read_devices(index.gpus, positions, state.node_columns(), nodes):
            return False
        kernels.score_index.rescore(positions, index)
        return True

    def _usage(self, state: ClusterStatePort, nodes: Ints, class_of: Ints) -> tuple[Ints, Ints]:
        """Return the nodes' requested and NonZeroRequested, int64[R, n] each, as a `SchedulingSnapshot` computes them.

        NonZeroRequested is kube-scheduler's sum for scores, in which a pod without a request counts with a default.
        Both are the same array if no pod makes them differ.
        """
        requested = state.requested.take(nodes, axis=1)
        if not len(self.index.nonzero):
            return requested, requested
        usage = np.array([requested, requested])
        for column, node in enumerate(nodes.tolist()):
            if len(rows := state.pods_on(node)):
                usage[:, :, column] += self._sum_extras(state, rows, class_of)
        requested, nonzero_requested = usage
        return requested, nonzero_requested

    def _sum_extras(self, state: ClusterStatePort, rows: Ints, class_of: Ints) -> Ints:
        """Return the sum of `extras` over these pods (ascending rows), int64[2, R]."""
        if rows.item(-1) < len(class_of):
            classes = class_of[rows]
            if NO_CLASS not in classes.tolist():
                return np.asarray(self.extras.take(classes, axis=0).sum(axis=0))
        # A pod has no class if it was never seen pending, or was updated since.
        pods = state.pod_columns(rows)
        return np.array([extra.sum(axis=0) for extra in PodSet(pods, pods.schema).extras()])


def index_view(store: ScoreIndex, nodes: int) -> ScoreIndex:
    """Return a view of the index with only its first `nodes` nodes."""
    return store._replace(
        allocatable=store.allocatable[:nodes],
        requested=store.requested[:nodes],
        nonzero=store.nonzero[:nodes],
        allowed=store.allowed[:nodes],
        bonus=store.bonus[:nodes],
        class_bonus=store.class_bonus[:nodes],
    )


def read_devices(gpus: Gpus, positions: Ints, nodes: NodeColumns, rows: Ints) -> bool:
    """Copy the devices of node `rows` to the index; return False if a node has more devices than it can hold."""
    free, size = free_devices(nodes, rows)
    if free.shape[1] != gpus.free.shape[1]:
        return False
    gpus.free[positions] = free
    gpus.size[positions] = size
    gpus.limit[positions] = request_limits(free, size)
    return True
