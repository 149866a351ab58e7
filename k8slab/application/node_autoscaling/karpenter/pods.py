"""The pods that hold nodes, as Karpenter sees them: who blocks a node, and what each one's eviction costs."""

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

# Why a pod blocks its node, in the words of Karpenter's events.
BLOCKED_BY: Final = {
    UNSAFE: f"pod has {DO_NOT_DISRUPT}",
    BARE: "pod has no controller, and evict_bare_pods is off",
}


class Burden(NamedTuple):
    """What the pods of each node come to.

    movers : int64[>= N]  how many would need another     cost : float64[>= N]  of evicting these
    is_held : bool[>= N]  one of them has it left alone
    """

    movers: Ints
    cost: npt.NDArray[np.float64]
    is_held: npt.NDArray[np.bool_]


class DisruptedPods(PodKinds):
    """PodKinds by Karpenter's rules: pods on local disks and system pods move like all others.

    numbered : int64[n] pod rows -> bool[n], stateful sets' pods
    """

    _cost: npt.NDArray[np.float64] = np.zeros(0)
    # Pods that come back when they are gone, not before; and those that go with their node but mustn't be disturbed.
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
        # The version of the state that it was summed up for.
        self._summed: int | None = None

    def on(self, nodes: Ints) -> tuple[Ints, Ints]:
        """As PodsByNode.on, of now."""
        if self._moved != self._state.version or self._summed is None:
            self._by_node.move(self._state.record(self._moved))
            self._moved = self._state.version
        return self._by_node.on(nodes)

    def movers(self, nodes: Ints) -> tuple[Ints, Ints]:
        """The same of those pods that need another node if theirs goes."""
        rows, home = self.on(nodes)
        move = self._move(rows)
        return rows[move], home[move]

    def _move(self, rows: Ints) -> npt.NDArray[np.bool_]:
        # In the place of most that leave others wait already, or run.
        kinds = self.owned_kinds(rows)
        return np.asarray((kinds == MOVES) & ((self._state.pod_leaving[rows] == 0) | self._returns[rows]))

    def burden(self) -> Burden:
        """Of now; only nodes on which something happened are summed up anew."""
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
        """int8[n]: as `kinds`, but UNSAFE also for those that would go with their node, yet have it left alone."""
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
    """A deletion cost; what is no whole number counts as none, as upstream's does."""
    try:
        return int(text or 0)
    except ValueError:
        return 0
