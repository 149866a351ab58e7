"""Karpenter's view of bound pods: which pods block disruption, and what each eviction costs."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.application.node_autoscaling.pods_by_node import PodsByNode
from k8slab.application.node_autoscaling.running_pods import (
    BARE,
    MOVES,
    STAYS,
    UNSAFE,
    Kinds,
    PodKinds,
    _controlled,
    _labelled,
    of_nodes,
)
from k8slab.domain.arrays import Ints
from k8slab.domain.columns import PodColumns, with_room
from k8slab.domain.node_autoscaling.disruption_labels import DELETION_COST, DO_NOT_DISRUPT
from k8slab.domain.node_autoscaling.karpenter.disruption_cost import eviction_cost
from k8slab.domain.ports import ClusterStatePort
from k8slab.policies.engine.compiled import grouped

# Why a pod blocks its node, worded like Karpenter's events.
BLOCKED_BY: Final = {
    UNSAFE: f"pod has {DO_NOT_DISRUPT}",
    BARE: "pod has no controller, and evict_bare_pods is off",
}


class Burden(NamedTuple):
    """Per-node totals over the node's pods.

    pod_counts : int64[>= N]    number of pods to reschedule
    cost       : float64[>= N]  eviction cost of those pods
    is_blocked : bool[>= N]     whether a pod blocks disruption
    """

    movers: Ints
    cost: npt.NDArray[np.float64]
    is_held: npt.NDArray[np.bool_]


class DisruptedPods(PodKinds):
    """Drain statuses by Karpenter's rules: pods with local storage and system pods do not block.

    stateful : maps pod rows to a mask of StatefulSet pods
    """

    _cost: npt.NDArray[np.float64] = np.zeros(0)
    # Pods that are recreated only after they terminate, and node-bound pods that have do-not-disrupt.
    _returns = _guards = np.zeros(0, dtype=np.bool_)

    def __init__(
        self,
        state: ClusterStatePort,
        daemons: Callable[[Ints], npt.NDArray[np.bool_]],
        numbered: Callable[[Ints], npt.NDArray[np.bool_]],
        *,
        bare_block: bool = True,
    ) -> None:
        super().__init__(state, daemons, bare_block=bare_block)
        self._numbered = numbered
        self._by_node, self._moved = PodsByNode(state), state.version
        self._burden = Burden(np.zeros(0, dtype=np.int64), np.zeros(0), np.zeros(0, dtype=np.bool_))
        # The state version for which the node costs were computed.
        self._summed: int | None = None

    def on(self, nodes: Ints) -> tuple[Ints, Ints]:
        """Apply new journal events, and return the result of `PodsByNode.pods_on`."""
        if self._moved != self._state.version or self._summed is None:
            self._by_node.move(self._state.record(self._moved))
            self._moved = self._state.version
        return self._by_node.on(nodes)

    def movers(self, nodes: Ints) -> tuple[Ints, Ints]:
        """Return the result of `pods_on` for only the pods that need another node if theirs is removed."""
        rows, home = self.on(nodes)
        move = self._move(rows)
        return rows[move], home[move]

    def _move(self, rows: Ints) -> npt.NDArray[np.bool_]:
        # Most terminating pods already have a pending or running replacement.
        kinds = self.owned_kinds(rows)
        return np.asarray((kinds == MOVES) & ((self._state.pod_leaving[rows] == 0) | self._returns[rows]))

    def burden(self) -> Burden:
        """Return the current per-node totals. Only nodes with new events are recomputed."""
        state, count = self._state, self._state.node_count
        if self._summed == state.version:
            return self._burden
        nodes = np.arange(count) if self._summed is None else state.record(self._summed).places(state.pod_node)
        nodes = np.array([*{*nodes.tolist()} - {-1}], dtype=np.int64)
        rows, home = self.on(nodes)
        move, old = self._move(rows), self._burden
        burden = Burden(with_room(old.movers, count), with_room(old.cost, count), with_room(old.is_held, count))
        burden.movers[nodes] = np.bincount(home[move], minlength=len(nodes))
        burden.cost[nodes] = np.bincount(home[move], self._cost[rows[move]], len(nodes))
        burden.is_held[nodes] = np.bincount(home[self.holds(rows) > STAYS], minlength=len(nodes))
        self._burden, self._summed = burden, state.version
        return burden

    def holds(self, rows: Ints) -> Kinds:
        """Return `statuses`, but with UNSAFE for node-bound pods that have do-not-disrupt."""
        kinds = self.kinds(rows)
        kinds[self._guards[rows] & (self._state.pod_leaving[rows] == 0)] = UNSAFE
        return kinds

    def _judge(self, rows: Ints) -> Kinds:
        pods = self._state.pod_columns(rows)
        self._cost = with_room(self._cost, self._state.pod_count)
        self._cost[rows] = np.maximum(self._costs(pods), 0.0)
        returns = (self._state.pod_owner[rows] < 0) | self._numbered(rows)
        self._returns = np.concatenate([self._returns, returns])
        kind: Kinds = np.zeros(len(rows), dtype=np.int8)
        if self._bare_block:
            kind[(self._state.pod_owner[rows] < 0) & ~_controlled(pods.specs)] = BARE
        unsafe, stays = _labelled(pods, DO_NOT_DISRUPT, "true"), self._daemons(rows) | of_nodes(pods.specs)
        self._guards = np.concatenate([self._guards, unsafe & stays])
        kind[unsafe] = UNSAFE
        kind[stays] = STAYS
        return kind

    def _costs(self, pods: PodColumns) -> npt.NDArray[np.float64]:
        column = pods.labels.get(DELETION_COST)
        codes = np.full(len(pods), -1) if column is None else column.codes
        costs = [0, *(_whole(value) for value in (column.values if column is not None else ()))]
        asked = np.column_stack([codes + 1, pods.priority])
        where, first = grouped(asked.astype(np.int64))
        each = [eviction_cost(costs[code], priority) for code, priority in asked[first].tolist()]
        return np.array(each, dtype=np.float64)[where]


def _whole(text: str | None) -> int:
    """Parse a deletion cost. As upstream, a value that is not an integer counts as 0."""
    try:
        return int(text or 0)
    except ValueError:
        return 0
