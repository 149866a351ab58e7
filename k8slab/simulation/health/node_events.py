"""Applies the listed faults that change a Node object or its kubelet's connection."""

import heapq
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

import numpy as np

from k8slab.application.disruption.evictor import Evictor
from k8slab.application.health.node_changes import is_deleted, remove_taint, set_taint
from k8slab.application.health.node_health import NodeHealthMonitor
from k8slab.application.runtime.calendar import Rank
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import Taint
from k8slab.domain.ports import ClusterStatePort
from k8slab.errors import InputError
from k8slab.simulation.health.fault_base import Fault
from k8slab.simulation.health.fault_times import DELETE, NOT_READY, PARTITION, TAINT, FaultTimes
from k8slab.simulation.health.node_failures import ListedFailures
from k8slab.simulation.workloads.kubelets import Kubelets

HANDLED_EFFECTS: Final = frozenset({PARTITION, NOT_READY, TAINT, DELETE})
_NO_TAINT: Final = Taint("")


class _Condition(NamedTuple):
    """What one or several overlapping faults do to a node."""

    node_row: int
    effect: int
    taint: Taint


class _Change(NamedTuple):
    """The start (`step` is 1) or the end (-1) of a fault."""

    at_ns: int
    sequence: int
    step: int
    condition: _Condition


def refuse_partitions(faults: Sequence[Fault]) -> None:
    """Raise InputError for a partition. A `JobProgress` cannot defer the report of a completion until it ends."""
    if PARTITION in listed_effects(faults):
        raise InputError(
            'the effect "partition" is not modeled with checkpoints, speeds, elastic jobs or a preemptive queue. '
            'Use "silent" or "down".'
        )


def listed_effects(faults: Sequence[Fault]) -> set[int]:
    """Return the effects of the events in the enabled `ListedFailures` among these faults."""
    listed = [fault for fault in faults if isinstance(fault, ListedFailures) and fault.enabled]
    return {fault.event(number).effect for fault in listed for number in range(len(fault.events))}


class NodeEvents:
    """Partitions nodes, makes them NotReady, taints them and deletes them.

    faults      : the run's enabled faults, which `FaultTimes.source` refers to
    writable_ns : `World.writable_ns`. Every effect but a partition is a write to the Node object
    """

    name = "node-events"
    # After outages, so that a node that fails at the same time is known to be down.
    rank: int = Rank.FAULTS + 1
    watches_pods = False
    watches_nodes = False
    # Called with a node row and the time. A run that deletes nodes sets it.
    delete_node: Callable[[int, int], None]

    def __init__(
        self,
        state: ClusterStatePort,
        faults: Sequence[Fault],
        kubelets: Kubelets,
        evictor: Evictor,
        monitor: NodeHealthMonitor,
        writable_ns: Callable[[Ints], Ints],
    ) -> None:
        self._state = state
        self._faults = faults
        self._kubelets = kubelets
        self._evictor = evictor
        self._monitor = monitor
        self._writable_ns = writable_ns
        self._changes: list[_Change] = []
        self._sequence = 0
        self._active: Counter[_Condition] = Counter()

    def add(self, times: FaultTimes) -> None:
        """Schedule faults, none of which may start in the past."""
        for index in np.flatnonzero(np.isin(times.effect, list(HANDLED_EFFECTS))).tolist():
            effect = int(times.effect[index])
            taint = _NO_TAINT
            if effect == TAINT and isinstance(fault := self._faults[times.source[index]], ListedFailures):
                taint = fault.taint(int(times.value[index]))
            condition = _Condition(int(times.node_row[index]), effect, taint)
            start_ns = int(times.start_ns[index])
            for at_ns, step in ((start_ns, 1), (start_ns + int(times.duration_ns[index]), -1)):
                self._sequence += 1
                heapq.heappush(self._changes, _Change(at_ns, self._sequence, step, condition))

    def next_ns(self, now_ns: int) -> int | None:
        return self._changes[0].at_ns if self._changes else None

    def run_once(self, now_ns: int) -> None:
        was_active: dict[_Condition, bool] = {}
        writable_ns = self._writable_ns(np.array([now_ns])).item()
        while self._changes and self._changes[0].at_ns <= now_ns:
            change = heapq.heappop(self._changes)
            if writable_ns > now_ns and change.condition.effect != PARTITION:
                heapq.heappush(self._changes, change._replace(at_ns=writable_ns))
                continue
            was_active.setdefault(change.condition, self._active[change.condition] > 0)
            self._active[change.condition] += change.step
        # Ends come first, so that one taint can follow another with the same key.
        for condition in sorted(was_active, key=lambda item: not was_active[item]):
            is_active = self._active[condition] > 0
            if is_active and not was_active[condition]:
                self._begin(condition, now_ns)
            elif was_active[condition] and not is_active:
                self._end(condition, now_ns)

    def _begin(self, condition: _Condition, now_ns: int) -> None:
        row = condition.node_row
        if not self._state.node_alive[row]:
            return
        if condition.effect == PARTITION:
            self._evictor.lose(row)
            self._kubelets.disconnect(row, now_ns)
        elif condition.effect == NOT_READY:
            self._monitor.report_condition(row, now_ns, is_ready=False)
        elif is_deleted(self._state, row):
            return
        elif condition.effect == TAINT:
            set_taint(self._state, row, condition.taint)
        else:
            self.delete_node(row, now_ns)

    def _end(self, condition: _Condition, now_ns: int) -> None:
        row = condition.node_row
        if condition.effect == PARTITION:
            if not self._kubelets.down(np.array([row]))[0]:
                self._evictor.reconnect(row)
            self._kubelets.reconnect(row, now_ns)
        elif condition.effect == NOT_READY:
            self._monitor.report_condition(row, now_ns, is_ready=True)
        elif self._state.node_alive[row] and condition.taint in self._state.node_taints(row):
            remove_taint(self._state, row, condition.taint)
