"""A filled score index, and how it follows the changes of nodes without a rebuild.

The score index has a result for each node and each kind of pod, so that a pod's best node can be looked up. The state
knows a node by its row, and the index by its position. Shapes use N node rows, n nodes and R resources.

Static results are those of the filters and scores that read only attributes such as labels and taints. The index keeps
those of the filters in `allowed`, and the scores in `class_bonus` (by node and pod) and `bonus` (by node alone). The
kernels derive the other results from each node's resource amounts.

Pods are grouped in four ways:

K  pod classes         pods that the policy cannot tell apart
S  constraint classes  pod classes with equal tolerations and node constraints, and therefore equal static results
C  columns             pod classes with equal results on every node. The index has one column of scores for each
T  static columns      the columns of `allowed` and `class_bonus`. Each has the results of one constraint class. In an
                       index with a max-tree, T = C. A flat index, which has no tree, merges equal ones

A fallback class is a pod class whose result on a node depends on other pods or nodes. The index allows it on no node,
and a slower, general placer places its pods.

If the index does not need one of its arrays, that array has no rows. This applies to `class_bonus` if all its scores
are 0, and to `nonzero` if it would equal `requested`.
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

# Unlike a field's annotation, an alias does not trigger the lazy import of the kernels.
type _ScoreIndex = ScoreIndex


@dataclass(eq=False)
class IndexState:
    """A filled score index with spare capacity, and its inputs. Removed nodes stay in it until a rebuild.

    store            : the index at full capacity
    index            : a view of `store` with the nodes that are in use
    rows             : int64[n]     the state's row of each node in the index, ascending
    position         : int64[>= N]  the position in the index of each node row, or -1
    max_removed      : float64[R]   the largest allocatable amounts among the removed nodes that are not in the index
    pods             : one sample pod of each pod class, as of the build
    constraint_class : int[T]       the constraint class of each static column
    samples          : int64[S]     for each constraint class, the number of one of its `pods`
    units            : int64[R, 1]  the index stores each resource as a multiple of this unit, so that float64 is exact
    ignore_labels    : whether state and taints are the only static node attributes that matter
    column           : int64[K]     the column of each pod class
    fallback_columns : bool[T]      the static columns of fallback classes
    needs_fallback   : bool[K]      the fallback classes
    score_offset     : added to every score, so that negative static scores stay at or above 0
    extras           : int64[K, 2, R]  what a pod adds to its node's Requested and NonZeroRequested beyond its request
    by_node_key      : cached static results, (bool[T], int64[T]), by node attributes, which new nodes usually repeat
    templates        : the same, by the template of a node that will join
    ignore_hostname  : whether the names of nodes do not matter
    omitted_score    : what to add to a stored score to get the true one. It is the same for all nodes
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
        """bool[K]: the pod classes that need no fallback, or None if no class needs it."""
        return ~self.needs_fallback if self.needs_fallback.any() else None

    def fits_any(self, classes: Ints) -> bool:
        """Return whether one of these classes fits some node, by the top level of the index."""
        # The index is a max-tree, so its top level has the best score of each column. A score of 0 means infeasible.
        levels = self.index.levels  # the row at which each level of the tree starts, followed by the end of the last
        top = self.index.encoded[:, levels.item(-2) : levels.item(-1)]
        return bool(np.count_nonzero(top.max(axis=1, initial=0).take(self.column[classes])))

    def put(self, positions: Ints, amounts: Ints, target: Floats) -> int:
        """Write int64[n, R] amounts to `target`, one of the index's arrays by node and resource.

        Return the number of values that have changed, or -1 if an amount is not a multiple of its entry in `units`.
        """
        changed: int = kernels.score_index.put_amounts(positions, np.ascontiguousarray(amounts), self.units, target)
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
        """Return the static results, (bool[T], int64[T]), for an empty node of a template; None if unsupported."""
        if template not in self.templates:
            results = self._evaluate_nodes(policy, template_columns([template], self.pods.schema))
            if results is None:
                return None
            allowed, static_scores = results
            self.templates[template] = allowed[0], static_scores[0]
        return self.templates[template]

    def _evaluate_nodes(self, policy: Policy, nodes: NodeColumns) -> tuple[Mask, Ints] | None:
        """Run the static plugins on n new or changed nodes. Return None if the index must be rebuilt for them.

        The results are whether the filters pass, bool[n, T], and the scores, int64[n, T].
        """
        snapshot = SchedulingSnapshot(nodes, self.pods)
        if not is_node_local(policy, snapshot):
            return None  # With these nodes, the policy cannot evaluate each node on its own.
        # Whether the filters pass, [n, S]; the scores, [n, S]; and whether these depend on other nodes, bool[S].
        allowed, static_scores, depends_on_other_nodes = static_results(policy, snapshot, self.samples)
        if len(self.index.class_bonus):
            can_store_scores = bool(static_scores.min(initial=0) + self.score_offset >= 0)
        else:
            can_store_scores = not static_scores.any()  # The index was built without room for static scores.
        if not can_store_scores:
            return None
        # These nodes can turn a class into a fallback class, for example by having several soft taints.
        must_fall_back = depends_on_other_nodes[self.constraint_class]  # bool[T]
        already_falls_back = self.fallback_columns[must_fall_back]
        if not already_falls_back.all():
            return None
        return allowed[:, self.constraint_class] & ~self.fallback_columns, static_scores[:, self.constraint_class]

    def read_static(self, policy: Policy, nodes: NodeColumns, rows: Ints) -> bool:
        """Update the static results of some `rows` of the state's `nodes`. Return False if a rebuild is needed."""
        # No class may use a removed node, so all of these share one key.
        keys = {
            row: node_key(nodes, row, self.ignore_labels, self.ignore_hostname) if nodes.alive[row] else None
            for row in rows.tolist()
        }
        # Run the plugins only for the keys that are not cached, and then copy each node's results into the index.
        uncached_keys = {row: key for row, key in keys.items() if key not in self.by_node_key}
        if uncached_keys:
            results = self._evaluate_nodes(policy, nodes.take(np.array([*uncached_keys])))
            if results is None:
                return False
            allowed_by_node, scores_by_node = results
            results_by_node = zip(allowed_by_node, scores_by_node, strict=True)
            self.by_node_key.update(zip(uncached_keys.values(), results_by_node, strict=True))
        for row, key in keys.items():
            allowed, static_scores = self.by_node_key[key]
            self.index.allowed[self.position[row]] = allowed
            if len(self.index.class_bonus):
                self.index.class_bonus[self.position[row]] = static_scores
        return True

    def read_allocatable(self, node_rows: Ints, allocatable: Ints) -> bool:
        """Update these nodes' allocatable amounts, int64[n, R]. Return False if a rebuild is needed."""
        index = self.index
        changed_count = self.put(self.position[node_rows], allocatable, index.allocatable)
        if changed_count < 0:
            return False  # The index's units cannot express an amount.
        if changed_count and (index.allocatable.max(axis=0, initial=0.0) != index.largest).any():
            # Some scores are normalized by the largest node, so its size must not change.
            largest = np.maximum(index.allocatable.max(axis=0, initial=0.0), self.max_removed)
            return not (largest != index.largest).any()
        return True

    def read_usage(self, state: ClusterStatePort, node_rows: Ints, class_of: Ints) -> bool:
        """Read these nodes' usage from the state, and rescore them. Return False if a rebuild is needed.

        class_of : the class of each pod row, as in `PodClassIndex`
        """
        index = self.index
        positions = self.position[node_rows]
        usage = self._usage(state, node_rows, class_of)
        for amounts, target in zip(usage, (index.requested, index.nonzero), strict=True):
            if len(target) and self.put(positions, amounts.T, target) < 0:
                return False
        if index.gpus is not None and not read_devices(index.gpus, positions, state.node_columns(), node_rows):
            return False
        kernels.score_index.rescore(positions, index)
        return True

    def _usage(self, state: ClusterStatePort, node_rows: Ints, class_of: Ints) -> tuple[Ints, Ints]:
        """Return the nodes' requested and NonZeroRequested, int64[R, n] each, as a `SchedulingSnapshot` computes them.

        NonZeroRequested is kube-scheduler's sum for scores, in which a pod without a request counts with a default.
        Both are the same array if no pod makes them differ.
        """
        requested = state.requested.take(node_rows, axis=1)
        if not len(self.index.nonzero):
            return requested, requested
        usage = np.array([requested, requested])
        for i, node in enumerate(node_rows.tolist()):
            pod_rows = state.pods_on(node)
            if len(pod_rows):
                usage[:, :, i] += self._sum_extras(state, pod_rows, class_of)
        requested, nonzero_requested = usage
        return requested, nonzero_requested

    def _sum_extras(self, state: ClusterStatePort, pod_rows: Ints, class_of: Ints) -> Ints:
        """Return the sum of `extras` over these pods (ascending rows), int64[2, R]."""
        if pod_rows.item(-1) < len(class_of):
            classes = class_of[pod_rows]
            if NO_CLASS not in classes.tolist():
                return np.asarray(self.extras.take(classes, axis=0).sum(axis=0))
        # A pod has no class if it was never seen pending, or was updated since.
        pods = state.pod_columns(pod_rows)
        return np.array([extra.sum(axis=0) for extra in PodSet(pods, pods.schema).extras()])


def index_view(store: ScoreIndex, node_count: int) -> ScoreIndex:
    """Return a view of the index with only its first `node_count` nodes."""
    return store._replace(
        allocatable=store.allocatable[:node_count],
        requested=store.requested[:node_count],
        nonzero=store.nonzero[:node_count],
        allowed=store.allowed[:node_count],
        bonus=store.bonus[:node_count],
        class_bonus=store.class_bonus[:node_count],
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
