"""The pods that hold nodes, and what becomes of them if their node goes."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final

import numpy as np
import numpy.typing as npt

from k8slab.domain.arrays import Ints
from k8slab.domain.columns import Codes, PodColumns, with_room
from k8slab.domain.node_autoscaling.cluster_autoscaler.utilization import Skipped
from k8slab.domain.node_autoscaling.disruption_labels import LOCAL_STORAGE, SAFE_TO_EVICT
from k8slab.domain.pod_spec import PodSpec
from k8slab.domain.ports import VERBS, ClusterStatePort, Record

Kinds = npt.NDArray[np.int8]

SYSTEM: Final = "kube-system"

# What a pod is to somebody who wants its node empty: it moves, it stays with its node, or it blocks, and why.
MOVES, STAYS, BARE, LOCAL, UNSAFE, SYSTEM_POD = range(6)
BLOCKERS: Final[Mapping[int, str]] = {
    BARE: "NotReplicated",
    LOCAL: "LocalStorageRequested",
    UNSAFE: "NotSafeToEvictAnnotation",
    SYSTEM_POD: "UnmovableKubeSystemPod",
}


class PodKinds:
    """What each pod is to somebody who wants its node empty.

    daemons    : int64[n] pod rows -> bool[n], daemon sets' pods
    bare_block : a pod of no workload blocks its node, as nobody would make it anew; else it moves
    protected  : int64[n] -> bool[n], pods that a disruption budget has; those of kube-system block without one
    expendable_below : pods of a lower priority are in nobody's way, and go with their node
    """

    def __init__(
        self,
        state: ClusterStatePort,
        daemons: Callable[[Ints], npt.NDArray[np.bool_]],
        *,
        bare_block: bool = True,
        protected: Callable[[Ints], npt.NDArray[np.bool_]] | None = None,
        expendable_below: int = -(2**31),
    ) -> None:
        self._state = state
        self._daemons = daemons
        self._bare_block = bare_block
        self._protected = protected
        self._expendable_below = expendable_below
        self._kind: Kinds = np.zeros(0, dtype=np.int8)
        self._room = self._kind

    def judged(self) -> Kinds:
        """int8[P]: what each pod is while it isn't leaving; not to be written."""
        count = self._state.pod_count
        if count > len(self._kind):
            new, self._room = np.arange(len(self._kind), count), with_room(self._room, count)
            self._room[new] = self._judge(new)
            self._kind = self._room[:count]
        return self._kind

    def kinds(self, rows: Ints) -> Kinds:
        """int8[n]: MOVES, STAYS or why it blocks; one that is leaving is in nobody's way."""
        kinds = self.owned_kinds(rows)
        kinds[self._state.pod_leaving[rows].nonzero()] = STAYS
        return kinds

    def owned_kinds(self, rows: Ints) -> Kinds:
        """int8[n]: as `kinds`, of pods that may have gone or be leaving: what they were before."""
        return self.judged()[rows]

    def want_room(self, rows: Ints) -> npt.NDArray[np.bool_]:
        """bool[n]: which of these pods, whose node is being emptied, have yet to find another.

        A workload has made another pod for one that leaves, which is counted where it waits or runs; one without a
        workload comes back itself. A stateful set makes it later, and upstream keeps no room for that one.
        """
        replaced = (self._state.pod_leaving[rows] != 0) & (self._state.pod_owner[rows] >= 0)
        return np.asarray((self.owned_kinds(rows) != STAYS) & ~replaced)

    @property
    def some_are_expendable(self) -> bool:
        """Whether there ever was an expendable pod."""
        return self._state.lowest_priority < self._expendable_below

    def expendable(self, rows: Ints) -> npt.NDArray[np.bool_]:
        """bool[n]: which of these pods count for nothing."""
        return np.asarray(self._state.pod_priority[rows] < self._expendable_below)

    def left_out(self, rows: Ints, skipped: Skipped) -> npt.NDArray[np.bool_]:
        """bool[n]: which of these pods don't count, as they are of a kind that is skipped."""
        pods = self._state.pod_columns(rows)
        found = np.zeros(len(rows), dtype=np.bool_)
        if skipped.daemon_sets:
            found |= self._daemons(rows) | _controlled(pods.specs, "DaemonSet")
        if skipped.mirrors:
            found |= _controlled(pods.specs, "Node")
        # These don't count at all.
        return found & ~self.expendable(rows)

    def _judge(self, rows: Ints) -> Kinds:
        pods = self._state.pod_columns(rows)
        kind: Kinds = np.zeros(len(rows), dtype=np.int8)
        safe, unsafe = _labelled(pods, SAFE_TO_EVICT, "true"), _labelled(pods, SAFE_TO_EVICT, "false")
        system = pods.namespaces.equals(SYSTEM)
        if system.any() and self._protected is not None:
            system &= ~self._protected(rows)
        if self._bare_block:
            kind[(self._state.pod_owner[rows] < 0) & ~_controlled(pods.specs)] = BARE
        kind[system] = SYSTEM_POD
        kind[_labelled(pods, LOCAL_STORAGE, "true")] = LOCAL
        kind[safe] = MOVES
        kind[unsafe] = UNSAFE
        kind[self._daemons(rows) | of_nodes(pods.specs) | self.expendable(rows)] = STAYS
        return kind


class RunningPods(PodKinds):
    """With the rows of the pods that are bound, in the order they were, without a look at all the others."""

    def __init__(self, state: ClusterStatePort, daemons: Callable[[Ints], npt.NDArray[np.bool_]], **rules: Any) -> None:
        super().__init__(state, daemons, **rules)
        self._rows: Ints = np.flatnonzero(state.pod_node >= 0)
        self._bound: list[Ints] = []
        self._left = False

    def heed(self, done: Record) -> None:
        """Take note of what was done to the state."""
        self._bound.append(done.pod[done.verb == VERBS.index("BOUND")])
        self._left = self._left or VERBS.index("UNBOUND") in done.verb

    def rows(self) -> Ints:
        """int64[]"""
        rows: Ints = np.concatenate([self._rows, *self._bound])
        rows = rows[self._state.pod_node[rows] >= 0]
        if self._left and self._bound and len(rows):
            # One that left and was bound again stands twice: where it was bound last counts.
            _, last = np.unique(rows[::-1], return_index=True)
            rows = rows[np.sort(len(rows) - 1 - last)]
        self._rows, self._left = rows, False
        self._bound.clear()
        return self._rows


def of_nodes(specs: Codes[PodSpec]) -> npt.NDArray[np.bool_]:
    """bool[n]: pods whose specs say that they go with their node: those of daemon sets, and static ones."""
    # Static pods are owned by their node.
    return _controlled(specs, "DaemonSet", "Node")


def _labelled(pods: PodColumns, key: str, value: str) -> npt.NDArray[np.bool_]:
    column = pods.labels.get(key)
    return column.equals(value) if column is not None else np.zeros(len(pods), dtype=np.bool_)


def _controlled(specs: Codes[PodSpec], *kinds: str) -> npt.NDArray[np.bool_]:
    """bool[n]: pods whose spec names a controller, of one of these kinds if any are given."""
    owners = [spec.owner for spec in specs.values]
    found = [owner is not None and (not kinds or owner.kind in kinds) for owner in owners]
    return np.array([*found, False], dtype=np.bool_)[specs.codes]
