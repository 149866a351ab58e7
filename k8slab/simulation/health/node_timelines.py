"""Faults and heartbeats of a run's nodes, drawn at the start for initial nodes and on arrival for added ones."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING

import numpy as np

from k8slab.domain.arrays import Ints
from k8slab.domain.columns import NEVER
from k8slab.domain.health.detectors import FailureDetector
from k8slab.simulation.health.added_nodes import Beginning, Newcomer, drawing_for
from k8slab.simulation.health.fault_base import Fault
from k8slab.simulation.health.fault_times import NO_FAULTS, FaultTargets, FaultTimes
from k8slab.simulation.health.faults import CorrelatedFailures
from k8slab.simulation.health.heartbeats import Heartbeats
from k8slab.simulation.health.node_faults import NodeFaults, truth_rows
from k8slab.simulation.health.simulated_heartbeats import SimulatedHeartbeats
from k8slab.state import VERBS

if TYPE_CHECKING:
    from k8slab.simulation.runtime.world import World


class NodeLives:
    """The faults and heartbeats of all nodes so far.

    faults     : the enabled fault specifications
    drawn      : their faults on the initial nodes
    heartbeats : the heartbeats of the initial nodes
    detector   : the detector whose suspicions drive the run
    """

    def __init__(
        self,
        world: World,
        faults: Sequence[Fault],
        drawn: FaultTimes,
        heartbeats: Heartbeats,
        detector: FailureDetector,
    ) -> None:
        self._world = world
        self._on = tuple(faults)
        self._first = heartbeats
        self._detector = detector
        self._drawn = [drawn]
        self._of_row: dict[int, list[FaultTimes]] = {}
        self._joined: list[int] = []
        self._everywhere = not heartbeats.quiet(detector)
        self.opinions = SimulatedHeartbeats(
            heartbeats.suspicions(detector, everywhere=self._everywhere), world.until_ns
        )
        # Node row -> ((name, join time), faults) for nodes whose faults were drawn in advance.
        self._foreseen: dict[int, tuple[tuple[str, int], FaultTimes]] = {}
        by_neighbours = any(isinstance(fault, CorrelatedFailures) for fault in faults)
        self._is_foreseeable = not by_neighbours and heartbeats.go_unnoticed(NO_FAULTS, detector)
        targets = targets_of(world)
        self._draws = [
            drawing_for(fault, Beginning(targets, drawn.take(drawn.source == k), world.until_ns, world.streams))
            for k, fault in enumerate(self._on)
        ]

    # -- Faults and heartbeats so far -------------------------------------------------------

    @property
    def any_faults(self) -> bool:
        """Whether any fault has been drawn so far, including those that have yet to start."""
        return bool(self._on) and (len(self._drawn) > 1 or len(self._drawn[0].start_ns) > 0)

    @property
    def faults(self) -> FaultTimes:
        """The faults of all nodes so far, sorted by start."""
        return _by_start(self._drawn)

    @property
    def heartbeats(self) -> Heartbeats:
        """The heartbeats of all nodes so far."""
        return self._beats(np.array(self._joined, dtype=np.int64), self.faults)

    def _beats(self, joined: Ints, faults: FaultTimes) -> Heartbeats:
        first = self._first
        if not len(joined):
            return first
        none = np.zeros(len(joined), dtype=np.int64)
        joined = np.concatenate([np.full(len(first.phase_ns), -1), joined])
        return Heartbeats(np.append(first.phase_ns, none), faults, first.until_ns, first.interval_ns, joined)

    # -- Added nodes ----------------------------------------------------------------------------

    def foresee(self, row: int, name: str, labels: Mapping[str, str], at_ns: int) -> int:
        """Return the start of the first fault of a node that would be added at `at_ns`, or NEVER.

        Returns `at_ns` if the faults depend on other nodes, or if the detector may suspect a healthy node.
        """
        if not self._is_foreseeable:
            return at_ns
        drawn = self._draw(row, name, at_ns, labels)
        self._foreseen[row] = (name, at_ns), drawn
        return drawn.start_ns.item(0) if len(drawn.start_ns) else NEVER

    def join(self, node_rows: Ints, now_ns: int, node_faults: NodeFaults) -> None:
        """Draw the faults of added nodes, and pass them to the fault controller, event sink and detector."""
        self._joined += [now_ns] * len(node_rows)
        known, there = len(self._first.phase_ns) + len(self._joined), node_rows.item(-1) + 1
        assert known == there, f"the state has {there:,} nodes, but {known:,} were registered"
        parts = [self._draw(row, self._world.state.node_name(row), now_ns) for row in node_rows.tolist()]
        drawn = parts[0] if len(parts) == 1 else _by_start(parts)
        new, struck = set(node_rows.tolist()), set(drawn.node_row.tolist())
        if len(drawn.start_ns):
            self._drawn.append(drawn)
            node_faults.add(drawn)
            self._world.sink.emit("faults", **truth_rows(self._on, drawn, self._world.until_ns))
            for row in struck:
                self._of_row.setdefault(row, []).append(drawn.take(drawn.node_row == row) if len(struck) > 1 else drawn)
        if struck - new or not self._first.go_unnoticed(drawn, self._detector):
            self._renew(np.array(sorted(new | struck), dtype=np.int64), now_ns)

    def _draw(self, row: int, name: str, at_ns: int, labels: Mapping[str, str] | None = None) -> FaultTimes:
        """Return an added node's faults, by start. Pass `labels` if the node is not yet in the state."""
        whose, drawn = self._foreseen.pop(row, (None, NO_FAULTS))
        if whose == (name, at_ns) or not self._on:
            return drawn
        labels = self._world.state.node_labels(row) if labels is None else labels
        node, found = Newcomer(row, name, labels, at_ns, partial(self._neighbours, row)), []
        for k, draw in enumerate(self._draws):
            times = draw(node)
            if len(times.start_ns):
                found.append(times._replace(source=np.full(len(times.start_ns), k, dtype=np.int16)))
        return _by_start(found)

    def _neighbours(self, row: int, label: str) -> list[tuple[int, str]]:
        columns = self._world.state.node_columns()
        codes = columns.labels[label].codes
        there = np.flatnonzero(columns.alive & (codes == codes[row]))
        return [(other, columns.names[other]) for other in there.tolist() if other != row]

    def _renew(self, rows: Ints, now_ns: int) -> None:
        """Recompute the detector's suspicions for these nodes only."""
        first = self._first
        known = len(first.phase_ns)
        old = rows < known
        parts = [part for row in rows.tolist() for part in self._of_row.get(row, ())]
        if old.any():
            parts.append(self._drawn[0].take(np.isin(self._drawn[0].node_row, rows[old])))
        faults = _by_start(parts)
        place = np.searchsorted(rows, faults.node_row)
        joined = np.array([-1 if row < known else self._joined[row - known] for row in rows.tolist()], dtype=np.int64)
        phase = np.where(old, first.phase_ns[np.where(old, rows, 0)], 0) if known else np.zeros_like(rows)
        beats = Heartbeats(phase, faults._replace(node_row=place), first.until_ns, first.interval_ns, joined)
        found = beats.suspicions(self._detector, everywhere=self._everywhere)
        self.opinions.renew(rows, found._replace(node_rows=rows[found.node_rows]), now_ns)


def targets_of(world: World) -> FaultTargets:
    """Return the current nodes of a run as fault targets."""
    columns = world.state.node_columns()
    return FaultTargets(columns.names, columns.labels, world.launch_labels)


def removed_ns(world: World) -> Ints:
    """Return int64[N]: when each node was removed, or NEVER."""
    journal = world.state.journal.columns()
    gone = journal["verb"] == VERBS.index("NODE_REMOVED")
    found = np.full(world.state.node_count, NEVER)
    found[journal["node_row"][gone]] = journal["time_ns"][gone]
    return found


def _by_start(parts: Sequence[FaultTimes]) -> FaultTimes:
    """Concatenate faults and sort them by start, keeping their `source`."""
    if not parts:
        return NO_FAULTS
    joined = parts[0] if len(parts) == 1 else FaultTimes(*map(np.concatenate, zip(*parts, strict=True)))
    return joined.take(np.lexsort((joined.source, joined.effect, joined.node_row, joined.start_ns)))
