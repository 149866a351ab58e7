"""The pods that hold nodes, as Karpenter sees them: who blocks a node, and what each one's eviction costs."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import numpy as np
import numpy.typing as npt

from k8slab.application.running_pods import (
    BARE,
    MOVES,
    STAYS,
    UNSAFE,
    Kinds,
    RunningPods,
    _controlled,
    _labelled,
    of_nodes,
)
from k8slab.domain.columns import Ints, PodColumns
from k8slab.domain.karpenter.disruption_cost import eviction_cost
from k8slab.domain.moving import DELETION_COST, DO_NOT_DISRUPT
from k8slab.domain.ports import ClusterStatePort

# Why a pod blocks its node, in the words of Karpenter's events.
BLOCKED_BY: Final = {
    UNSAFE: f"pod has {DO_NOT_DISRUPT}",
    BARE: "pod has no controller, and evict_bare_pods is off",
}


class DisruptedPods(RunningPods):
    """RunningPods by Karpenter's rules: pods on local disks and system pods move like all others.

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

    def movers(self, rows: Ints) -> Ints:
        """int64[]: those of these pods that need another node if theirs goes. In the place of most that leave others
        wait already, or run."""
        kinds = self.owned_kinds(rows)
        return np.asarray(rows[(kinds == MOVES) & ((self._state.pod_leaving[rows] == 0) | self._returns[rows])])

    def eviction_costs(self, rows: Ints) -> npt.NDArray[np.float64]:
        """float64[n], those below 0 as 0."""
        self.kinds(rows)
        return np.asarray(np.maximum(self._cost[rows], 0.0))

    def guard(self, rows: Ints) -> npt.NDArray[np.bool_]:
        """bool[n]: which of these would go with their node, but have it left alone."""
        self.kinds(rows[:0])
        return np.asarray(self._guards[rows] & (self._state.pod_leaving[rows] == 0))

    def _judge(self, rows: Ints) -> Kinds:
        pods = self._state.pod_columns(rows)
        self._cost = np.concatenate([self._cost, self._costs(pods)])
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
        known, where = np.unique(asked, axis=0, return_inverse=True)
        each = [eviction_cost(costs[code], priority) for code, priority in known.tolist()]
        return np.array(each, dtype=np.float64)[where.reshape(-1)]


def _whole(text: str | None) -> int:
    """A deletion cost; what is no whole number counts as none, as upstream's does."""
    try:
        return int(text or 0)
    except ValueError:
        return 0
