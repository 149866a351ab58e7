"""Per-node counts of the pods that match label selectors, updated from the journal of a cluster state."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
import numpy.typing as npt

from k8slab.domain.arrays import Ints
from k8slab.domain.columns import Codes, PodColumns
from k8slab.domain.pod_spec import Selector
from k8slab.domain.ports import VERBS, ClusterStatePort
from k8slab.domain.selectors import selector_mask
from k8slab.policies.engine.compiled import grouped

_POD_UPDATED = VERBS.index("POD_UPDATED")
# A namespace and a label selector.
Group = tuple[str, Selector]


class Crowding:
    """Counts the pods on each node that match each selector. Like topology spreading, it skips terminating pods.

    counts : int64[G, >= N]  the number of matching pods, by selector and node row
    """

    def __init__(self, state: ClusterStatePort) -> None:
        self._state = state
        self._groups: dict[Group, int] = {}
        self._begin()

    def _begin(self) -> None:
        """Discard everything except the selectors."""
        self._labels = sorted({rule.key for _, selector in self._groups for rule in selector})
        self._kinds: dict[tuple[int, ...], int] = {}
        self._pods = 0
        # Each pod's label class and the node on which it is counted (or -1), int64[>= P]; and the selectors that match
        # each label class, bool[K, G].
        self._kind_of: Ints = np.zeros(0, dtype=np.int64)
        self._belongs: npt.NDArray[np.bool_] = np.zeros((0, len(self._groups)), dtype=np.bool_)
        self._at: Ints = np.zeros(0, dtype=np.int64)
        self.here: Ints = np.zeros((len(self._groups), 0), dtype=np.int64)
        self._read = -1

    def number(self, groups: Sequence[Group]) -> Ints:
        """Register selectors, and return their rows in `counts`, int64[n]."""
        known = len(self._groups)
        numbers = [self._groups.setdefault(group, len(self._groups)) for group in groups]
        if len(self._groups) > known:
            self._begin()
        return np.array(numbers, dtype=np.int64)

    def belong(self, pod_rows: Ints) -> Ints:
        """Return int64[n, G]: 1 where a pod matches a selector."""
        self._grow()
        return self._belongs[self._kind_of[pod_rows]].astype(np.int64)

    def catch_up(self) -> None:
        """Apply the changes to the state since the last call."""
        state, version = self._state, self._state.version
        if self._read == version:
            return
        self._grow()
        if self._read < 0:
            pods = np.flatnonzero(state.pod_node >= 0)
        else:
            record = state.record(self._read)
            said = np.unique(record.pod[record.verb == _POD_UPDATED])
            if len(said):
                self._move(said, np.full(len(said), -1))
                self._number(said)
            pods = record.pod[record.pod >= 0]
        self._read = version
        counts = np.asarray(self._belongs.any(axis=1))
        pods = np.unique(pods[counts[self._kind_of[pods]]])
        self._move(pods, np.where(state.pod_leaving[pods] == 0, state.pod_node[pods], -1))

    def _move(self, pods: Ints, nodes: Ints) -> None:
        """Count these pods on these nodes instead of their previous ones; -1 for no node."""
        for at, by in ((self._at[pods], -1), (nodes, 1)):
            there = np.flatnonzero(at >= 0)
            if len(there):
                np.add.at(self.here.T, at[there], by * self._belongs[self._kind_of[pods[there]]])
        self._at[pods] = nodes

    def _grow(self) -> None:
        pods, nodes = self._state.pod_count, self._state.node_count
        if nodes > self.here.shape[1]:
            more = max(nodes, 2 * self.here.shape[1]) - self.here.shape[1]
            self.here = np.concatenate([self.here, np.zeros((len(self.here), more), dtype=np.int64)], axis=1)
        if pods > len(self._at):
            # Grow geometrically, because workloads create pods one at a time.
            more = max(pods, 2 * len(self._at)) - len(self._at)
            self._kind_of = np.concatenate([self._kind_of, np.zeros(more, dtype=np.int64)])
            self._at = np.concatenate([self._at, np.full(more, -1)])
        if pods > self._pods:
            self._number(np.arange(self._pods, pods))
            self._pods = pods

    def _number(self, rows: Ints) -> None:
        pods = self._state.pod_columns(rows)
        labels = [pods.labels.get(key) or Codes.none(len(rows)) for key in self._labels]
        codes = np.column_stack([pods.namespaces.codes, *(column.codes for column in labels)]).astype(np.int64)
        where, first = grouped(codes)
        keys = [tuple(key) for key in codes[first].tolist()]
        new = [place for place, key in enumerate(keys) if key not in self._kinds]
        if new:
            self._kinds.update({keys[place]: len(self._kinds) + k for k, place in enumerate(new)})
            samples = self._state.pod_columns(rows[first[new]])
            self._belongs = np.concatenate([self._belongs, self._of_kinds(samples)])
        self._kind_of[rows] = np.array([self._kinds[key] for key in keys], dtype=np.int64)[where]

    def _of_kinds(self, pods: PodColumns) -> npt.NDArray[np.bool_]:
        found = np.zeros((len(pods), len(self._groups)), dtype=np.bool_)
        for (namespace, selector), group in self._groups.items():
            found[:, group] = selector_mask(selector, pods.labels, len(pods)) & pods.namespaces.equals(namespace)
        return found
