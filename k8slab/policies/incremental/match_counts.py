"""Per-node counts of the pods that match label selectors, updated from the journal of a cluster state."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
import numpy.typing as npt

from k8slab.domain.arrays import Ints
from k8slab.domain.columns import Codes, PodColumns
from k8slab.domain.pod_spec import Selector
from k8slab.domain.ports import EVENT_TYPES, ClusterStatePort
from k8slab.domain.ports.state import is_terminating
from k8slab.domain.selectors import selector_mask
from k8slab.policies.engine.compiled import group_equal_rows

_POD_UPDATED = EVENT_TYPES.index("POD_UPDATED")
# A namespace and a label selector.
NamespacedSelector = tuple[str, Selector]


class MatchCounts:
    """Counts the pods on each node that match each selector. Like topology spreading, it skips terminating pods.

    counts : int64[G, >= N]  the number of matching pods, by selector and node row
    """

    def __init__(self, state: ClusterStatePort) -> None:
        self._state = state
        self._selectors: dict[NamespacedSelector, int] = {}
        self._reset()

    def _reset(self) -> None:
        """Discard everything except the selectors."""
        self._labels = sorted({rule.key for _, selector in self._selectors for rule in selector})
        self._label_classes: dict[tuple[int, ...], int] = {}
        self._pod_count = 0
        # Each pod's label class and the node on which it is counted (or -1), int64[>= P]; and the selectors that match
        # each label class, bool[K, G].
        self._label_class_of: Ints = np.zeros(0, dtype=np.int64)
        self._matches: npt.NDArray[np.bool_] = np.zeros((0, len(self._selectors)), dtype=np.bool_)
        self._counted_on: Ints = np.zeros(0, dtype=np.int64)
        self.counts: Ints = np.zeros((len(self._selectors), 0), dtype=np.int64)
        self._synced_version = -1

    def register(self, selectors: Sequence[NamespacedSelector]) -> Ints:
        """Register selectors, and return their rows in `counts`, int64[n]."""
        known = len(self._selectors)
        numbers = [self._selectors.setdefault(row, len(self._selectors)) for row in selectors]
        if len(self._selectors) > known:
            self._reset()
        return np.array(numbers, dtype=np.int64)

    def match(self, pod_rows: Ints) -> Ints:
        """Return int64[n, G]: 1 where a pod matches a selector."""
        self._grow()
        return self._matches[self._label_class_of[pod_rows]].astype(np.int64)

    def catch_up(self) -> None:
        """Apply the changes to the state since the last call."""
        state, version = self._state, self._state.version
        if self._synced_version == version:
            return
        self._grow()
        if self._synced_version < 0:
            pods = np.flatnonzero(state.pod_node >= 0)
        else:
            record = state.record(self._synced_version)
            updated = np.unique(record.pod[record.event_type == _POD_UPDATED])
            if len(updated):
                self._move(updated, np.full(len(updated), -1))
                self._classify(updated)
            pods = record.pod[record.pod >= 0]
        self._synced_version = version
        matches_any = np.asarray(self._matches.any(axis=1))
        pods = np.unique(pods[matches_any[self._label_class_of[pods]]])
        self._move(pods, np.where(~is_terminating(state, pods), state.pod_node[pods], -1))

    def _move(self, pods: Ints, nodes: Ints) -> None:
        """Count these pods on these nodes instead of their previous ones; -1 for no node."""
        for node_rows, sign in ((self._counted_on[pods], -1), (nodes, 1)):
            on_node = np.flatnonzero(node_rows >= 0)
            if len(on_node):
                matching, selectors = self._matches[self._label_class_of[pods[on_node]]].nonzero()
                np.add.at(self.counts, (selectors, node_rows[on_node[matching]]), sign)
        self._counted_on[pods] = nodes

    def _grow(self) -> None:
        pods, nodes = self._state.pod_count, self._state.node_count
        if nodes > self.counts.shape[1]:
            extra = max(nodes, 2 * self.counts.shape[1]) - self.counts.shape[1]
            self.counts = np.concatenate([self.counts, np.zeros((len(self.counts), extra), dtype=np.int64)], axis=1)
        if pods > len(self._counted_on):
            # Grow geometrically, because workloads create pods one at a time.
            extra = max(pods, 2 * len(self._counted_on)) - len(self._counted_on)
            self._label_class_of = np.concatenate([self._label_class_of, np.zeros(extra, dtype=np.int64)])
            self._counted_on = np.concatenate([self._counted_on, np.full(extra, -1)])
        if pods > self._pod_count:
            self._classify(np.arange(self._pod_count, pods))
            self._pod_count = pods

    def _classify(self, rows: Ints) -> None:
        pods = self._state.pod_columns(rows)
        labels = [pods.labels.get(key) or Codes.none(len(rows)) for key in self._labels]
        codes = np.column_stack([pods.namespaces.codes, *(column.codes for column in labels)]).astype(np.int64)
        inverse, first = group_equal_rows(codes)
        keys = [tuple(key) for key in codes[first].tolist()]
        new = [position for position, key in enumerate(keys) if key not in self._label_classes]
        if new:
            self._label_classes.update({keys[position]: len(self._label_classes) + k for k, position in enumerate(new)})
            samples = self._state.pod_columns(rows[first[new]])
            self._matches = np.concatenate([self._matches, self._match_selectors(samples)])
        self._label_class_of[rows] = np.array([self._label_classes[key] for key in keys], dtype=np.int64)[inverse]

    def _match_selectors(self, pods: PodColumns) -> npt.NDArray[np.bool_]:
        matches = np.zeros((len(pods), len(self._selectors)), dtype=np.bool_)
        for (namespace, selector), row in self._selectors.items():
            matches[:, row] = selector_mask(selector, pods.labels, len(pods)) & pods.namespaces.equals(namespace)
        return matches
