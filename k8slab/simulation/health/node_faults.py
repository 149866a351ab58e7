"""Nodes break and come back at the times that were drawn: the truth, of which nobody is told."""

from __future__ import annotations

import heapq
from collections import Counter
from collections.abc import Callable, Sequence
from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.application.disruption.evictor import Evictor
from k8slab.application.runtime.calendar import Rank
from k8slab.domain.arrays import Ints
from k8slab.simulation.health.fault_base import Fault
from k8slab.simulation.health.fault_times import DOWN, EFFECTS, LATE, SLOW, FaultTimes, merged
from k8slab.simulation.workloads.kubelets import Kubelets

Watcher = Callable[[Ints, npt.NDArray[np.float64], int], object]


class NodeFaults:
    """Halts nodes that go down, and lets them resume; tells `slowed` which are slow.

    A node is up again when none of its faults keeps it down. What runs on a node that is
    down stops; what was told to go meanwhile ends when it is back.

    slowed : called with node rows, the factor by which each is slow from now on (1 where it isn't any
             longer), and the time
    """

    name = "node-faults"
    rank: int = Rank.FAULTS
    heeds_pods = False
    heeds_nodes = False

    def __init__(self, faults: FaultTimes, kubelets: Kubelets, evictor: Evictor, slowed: Watcher | None = None) -> None:
        self._kubelets = kubelets
        self._evictor = evictor
        self._slowed = slowed
        self._down = [_spells(faults, DOWN)]
        self._slow = [_spells(faults, SLOW)]
        # How many spells keep a node down now.
        self._holds: Counter[int] = Counter()
        # A heap of when, which node, and by how much more is holding it down; 0 where it gets slower or faster.
        self._changes: list[tuple[int, int, int]] = []
        self._expect(faults)

    @property
    def down(self) -> tuple[Ints, Ints, Ints]:
        """(node, start, end) of all outages known so far, apart, by node and then by start."""
        node, start, end, _ = (np.concatenate(columns) for columns in zip(*self._down, strict=True))
        return merged(node, start, end)

    def add(self, faults: FaultTimes) -> None:
        """More of them, none of which began before now."""
        if {DOWN, SLOW}.isdisjoint(faults.effect.tolist()):
            return
        self._down.append(_spells(faults, DOWN))
        self._slow.append(_spells(faults, SLOW))
        self._expect(faults)

    def _expect(self, faults: FaultTimes) -> None:
        mine = (faults.effect == DOWN) | ((faults.effect == SLOW) & (self._slowed is not None))
        columns = faults.node_row, faults.start_ns, faults.end_ns, faults.effect == DOWN
        for node, start_ns, end_ns, holds in zip(*(column[mine].tolist() for column in columns), strict=True):
            heapq.heappush(self._changes, (start_ns, node, holds))
            heapq.heappush(self._changes, (end_ns, node, -holds))

    def is_up(self, node_rows: Ints) -> npt.NDArray[np.bool_]:
        """bool[n]: which of these nodes are up now, whatever anybody believes."""
        return ~self._kubelets.down(node_rows)

    def next_ns(self, now_ns: int) -> int | None:
        return self._changes[0][0] if self._changes else None

    def run_once(self, now_ns: int) -> None:
        due = []
        while self._changes and self._changes[0][0] <= now_ns:
            due.append(heapq.heappop(self._changes)[1:])
        up, lost = self._count(due)
        self._resume(up, now_ns)
        self._halt(lost, now_ns)
        slowed = {row for row, more in due if not more}
        if slowed and self._slowed is not None:
            rows = np.array(sorted(slowed), dtype=np.int64)
            self._slowed(rows, self._factors(rows, now_ns), now_ns)

    def _count(self, due: list[tuple[int, int]]) -> tuple[Ints, Ints]:
        """The nodes that are up again, and those that are down from now on, each ascending."""
        holds = self._holds
        before = {row: holds[row] for row, _ in sorted(due)}
        for row, more in due:
            holds[row] += more
        assert all(holds[row] >= 0 for row in before), f"some of nodes {[*before]} came back more often than they went"
        up = [row for row, held in before.items() if held and not holds[row]]
        lost = [row for row, held in before.items() if holds[row] and not held]
        return np.array(up, dtype=np.int64), np.array(lost, dtype=np.int64)

    def _resume(self, rows: Ints, now_ns: int) -> None:
        if len(rows):
            for row in rows.tolist():
                self._evictor.regain(row, now_ns)
            self._kubelets.resume(rows, now_ns)

    def _halt(self, rows: Ints, now_ns: int) -> None:
        if len(rows):
            for row in rows.tolist():
                self._evictor.lose(row)
            self._kubelets.halt(rows, now_ns)

    def _factors(self, rows: Ints, now_ns: int) -> npt.NDArray[np.float64]:
        if len(self._slow) > 1:
            self._slow = [_Spells(*(np.concatenate(columns) for columns in zip(*self._slow, strict=True)))]
        slow = self._slow[0]
        on = (slow.start_ns <= now_ns) & (now_ns < slow.end_ns) & np.isin(slow.node_row, rows)
        found = np.ones(len(rows))
        np.maximum.at(found, np.searchsorted(rows, slow.node_row[on]), slow.value[on])
        return found


class _Spells(NamedTuple):
    """Faults of one effect."""

    node_row: Ints
    start_ns: Ints
    end_ns: Ints
    value: npt.NDArray[np.float64]


def _spells(faults: FaultTimes, effect: int) -> _Spells:
    found = faults.only(effect)
    return _Spells(found.node_row, found.start_ns, found.end_ns, found.value)


def truth_rows(faults: Sequence[Fault], drawn: FaultTimes, until_ns: int) -> dict[str, object]:
    """The table `faults`: one row a fault of a node, in order of its beginning, cut at the run's end."""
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
