"""Applies the drawn node faults to the simulated kubelets. The control plane is not notified."""

import heapq
from collections import Counter
from collections.abc import Callable, Sequence
from functools import cached_property
from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.application.disruption.evictor import Evictor
from k8slab.application.runtime.calendar import Rank
from k8slab.domain.arrays import Ints
from k8slab.simulation.health.fault_base import Fault
from k8slab.simulation.health.fault_times import DOWN, EFFECTS, LATE, SLOW, FaultTimes, merge_intervals
from k8slab.simulation.workloads.kubelets import Kubelets

Watcher = Callable[[Ints, npt.NDArray[np.float64], int], object]


class NodeFaults:
    """Halts nodes during outages, resumes them afterward, and reports slowdowns.

    A node is up when none of its outages is active. Pods on a node that is down stop running, and those that
    began to terminate in the meantime finish when it recovers.

    slowed : called with node rows, their new slowdown factors (1 for normal speed) and the time
    """

    name = "node-faults"
    rank: int = Rank.FAULTS
    watches_pods = False
    watches_nodes = False
    # Receives the faults of added nodes, for the effects that another controller applies.
    on_add: Callable[[FaultTimes], None] | None = None

    def __init__(self, faults: FaultTimes, kubelets: Kubelets, evictor: Evictor, slowed: Watcher | None = None) -> None:
        self._kubelets = kubelets
        self._evictor = evictor
        self._slowed = slowed
        self._down = [_intervals(faults, DOWN)]
        self._slow = [_intervals(faults, SLOW)]
        # Number of active outages per node.
        self._outages: Counter[int] = Counter()
        # Heap of (time, node, change in active outages). A change of 0 marks the start or end of a slowdown.
        self._changes: list[tuple[int, int, int]] = []
        self._schedule(faults)

    @cached_property
    def down(self) -> tuple[Ints, Ints, Ints]:
        """(node, start, end) of all outages known so far, merged, and sorted by node and start."""
        node, start, end, _ = (np.concatenate(columns) for columns in zip(*self._down, strict=True))
        return merge_intervals(node, start, end)

    def add(self, faults: FaultTimes) -> None:
        """Add faults, none of which may start in the past."""
        if self.on_add is not None:
            self.on_add(faults)
        if {DOWN, SLOW}.isdisjoint(faults.effect.tolist()):
            return
        self._down.append(_intervals(faults, DOWN))
        vars(self).pop("down", None)
        self._slow.append(_intervals(faults, SLOW))
        self._schedule(faults)

    def _schedule(self, faults: FaultTimes) -> None:
        relevant = (faults.effect == DOWN) | ((faults.effect == SLOW) & (self._slowed is not None))
        columns = faults.node_row, faults.start_ns, faults.end_ns, faults.effect == DOWN
        for node, start_ns, end_ns, delta in zip(*(column[relevant].tolist() for column in columns), strict=True):
            heapq.heappush(self._changes, (start_ns, node, delta))
            heapq.heappush(self._changes, (end_ns, node, -delta))

    def is_up(self, node_rows: Ints) -> npt.NDArray[np.bool_]:
        """Return bool[n]: whether each node is actually up, regardless of its reported state."""
        return ~self._kubelets.down(node_rows)

    def next_ns(self, now_ns: int) -> int | None:
        return self._changes[0][0] if self._changes else None

    def run_once(self, now_ns: int) -> None:
        due = []
        while self._changes and self._changes[0][0] <= now_ns:
            due.append(heapq.heappop(self._changes)[1:])
        up, down = self._update_outages(due)
        self._resume(up, now_ns)
        self._halt(down, now_ns)
        slowed = {row for row, delta in due if not delta}
        if slowed and self._slowed is not None:
            rows = np.array(sorted(slowed), dtype=np.int64)
            self._slowed(rows, self._factors(rows, now_ns), now_ns)

    def _update_outages(self, due: list[tuple[int, int]]) -> tuple[Ints, Ints]:
        """Update the outage counts. Return the nodes that recovered and those that failed, each sorted."""
        outages = self._outages
        before = {row: outages[row] for row, _ in sorted(due)}
        for row, delta in due:
            outages[row] += delta
        assert all(outages[row] >= 0 for row in before), f"negative outage count among nodes {[*before]}"
        up = [row for row, count in before.items() if count and not outages[row]]
        down = [row for row, count in before.items() if outages[row] and not count]
        return np.array(up, dtype=np.int64), np.array(down, dtype=np.int64)

    def _resume(self, rows: Ints, now_ns: int) -> None:
        if len(rows):
            for row in rows[~self._kubelets.partitioned(rows)].tolist():
                self._evictor.regain(row, now_ns)
            self._kubelets.resume(rows, now_ns)

    def _halt(self, rows: Ints, now_ns: int) -> None:
        if len(rows):
            for row in rows.tolist():
                self._evictor.lose(row)
            self._kubelets.halt(rows, now_ns)

    def _factors(self, rows: Ints, now_ns: int) -> npt.NDArray[np.float64]:
        if len(self._slow) > 1:
            self._slow = [_FaultIntervals(*(np.concatenate(columns) for columns in zip(*self._slow, strict=True)))]
        slow = self._slow[0]
        active = (slow.start_ns <= now_ns) & (now_ns < slow.end_ns) & np.isin(slow.node_row, rows)
        factors = np.ones(len(rows))
        np.maximum.at(factors, np.searchsorted(rows, slow.node_row[active]), slow.value[active])
        return factors


class _FaultIntervals(NamedTuple):
    """Fault intervals with the same effect."""

    node_row: Ints
    start_ns: Ints
    end_ns: Ints
    value: npt.NDArray[np.float64]


def _intervals(faults: FaultTimes, effect: int) -> _FaultIntervals:
    selected = faults.only(effect)
    return _FaultIntervals(selected.node_row, selected.start_ns, selected.end_ns, selected.value)


def truth_rows(faults: Sequence[Fault], drawn: FaultTimes, until_ns: int) -> dict[str, object]:
    """Return the columns of the `faults` table: one row per node fault, by start, clipped to the run."""
    names = np.array([fault.name for fault in faults], dtype=object)
    pairs = zip(drawn.effect.tolist(), drawn.value.tolist(), strict=True)
    details = [_detail(effect, value) for effect, value in pairs]
    return {
        "start_ns": drawn.start_ns,
        "end_ns": np.minimum(drawn.end_ns, until_ns),
        "fault": names[drawn.source],
        "node_row": drawn.node_row,
        "pod_row": np.full(len(drawn.start_ns), -1, dtype=np.int64),
        "detail": np.array(details, dtype=object),
    }


def _detail(effect: int, value: float) -> str:
    if effect == LATE:
        return f"late by {value / 1e9:g} s"
    return f"slow by {value:.3g}" if effect == SLOW else EFFECTS[effect]
