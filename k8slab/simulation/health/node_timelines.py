"""Faults and heartbeats of a run's nodes, drawn at the start for initial nodes and on arrival for added ones.

A node's faults are known in advance for the whole run. So are its heartbeats, and therefore the intervals in which the
failure detector suspects the node (its "suspicions"). Whenever a node gets further faults, its suspicions are computed
again. The `source` of a fault is the index of its specification among the enabled ones.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial

import numpy as np

from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.health.detectors import FailureDetector, Suspicions
from k8slab.domain.models import NODE_STATES, NodeState
from k8slab.simulation.health.added_nodes import AddedNode, InitialFaults, make_fault_sampler
from k8slab.simulation.health.earlier_outages import nodes_down_before
from k8slab.simulation.health.fault_base import Fault
from k8slab.simulation.health.fault_times import (
    DOWN,
    NO_FAULTS,
    PARTITION,
    SILENT,
    FaultTargets,
    FaultTimes,
    merge_intervals,
)
from k8slab.simulation.health.heartbeats import Heartbeats
from k8slab.simulation.health.node_failures import CorrelatedFailures, ListedFailures
from k8slab.simulation.health.node_faults import NodeFaults, truth_rows
from k8slab.simulation.health.simulated_heartbeats import SimulatedHeartbeats
from k8slab.state import EVENT_TYPES
lazy from k8slab.simulation.runtime.world import World


class NodeTimelines:
    """The faults and heartbeats of all nodes so far.

    faults     : the enabled fault specifications
    drawn      : their faults on the initial nodes
    heartbeats : the heartbeats of the initial nodes
    detector   : the detector whose suspicions drive the run
    """

    _ongoing = NO_FAULTS

    def __init__(
        self,
        world: World,
        faults: Sequence[Fault],
        drawn: FaultTimes,
        heartbeats: Heartbeats,
        detector: FailureDetector,
    ) -> None:
        self._world = world
        self._enabled = tuple(faults)
        self._initial = heartbeats
        self._detector = detector
        # The batches of faults: first those of the initial nodes, and then one per call of `_record`.
        self._drawn = [drawn]
        # By node row, the faults from all batches but the first.
        self._by_node: dict[int, list[FaultTimes]] = {}
        # When each added node joined, in row order. The added nodes follow the initial nodes.
        self._joined: list[int] = []
        # A detector that may suspect a healthy node must be given every heartbeat, and not only those near faults.
        self._exhaustive = not heartbeats.trusts_healthy_nodes(detector)
        suspicions = heartbeats.suspicions(detector, exhaustive=self._exhaustive)
        self._ongoing = _ongoing_faults(world, drawn)
        self.suspicion_feed = SimulatedHeartbeats(_suspected_during(self._ongoing, suspicions), world.until_ns)
        # By node row, the node's name and join time, and the faults that were drawn for it in advance. `first_fault_ns`
        # adds an entry, and `_draw` takes it when the node joins.
        self._predrawn: dict[int, tuple[tuple[str, int], FaultTimes]] = {}
        correlated = any(isinstance(fault, CorrelatedFailures) for fault in faults)
        self._can_predraw = not correlated and heartbeats.cause_no_suspicion(NO_FAULTS, detector)
        targets = targets_of(world)
        self._samplers = [
            make_fault_sampler(
                fault, InitialFaults(targets, drawn.take(drawn.source == source), world.until_ns, world.streams)
            )
            for source, fault in enumerate(self._enabled)
        ]

    # -- Faults and heartbeats so far -------------------------------------------------------

    @property
    def any_faults(self) -> bool:
        """Whether any fault has been drawn so far, including faults that have yet to start."""
        return bool(self._enabled) and (len(self._drawn) > 1 or len(self._drawn[0].start_ns) > 0)

    @property
    def faults(self) -> FaultTimes:
        """The faults of all nodes so far, sorted by start."""
        return _by_start(self._drawn)

    @property
    def down_before(self) -> Ints:
        """The nodes whose first outage began before the run."""
        return nodes_down_before(self._enabled, self._drawn[0])

    @property
    def heartbeats(self) -> Heartbeats:
        """The heartbeats of all nodes so far."""
        return self._build_heartbeats(np.array(self._joined, dtype=np.int64), self.faults)

    def _build_heartbeats(self, joined: Ints, faults: FaultTimes) -> Heartbeats:
        """Return the heartbeats of the initial nodes, and of added nodes that joined at the times `joined`."""
        initial = self._initial
        if not len(joined):
            return replace(initial, faults=faults)
        # An added node ignores its phase, and the join time -1 marks an initial node.
        new_phases_ns = np.zeros(len(joined), dtype=np.int64)
        joined = np.concatenate([np.full(len(initial.phase_ns), -1), joined])
        return replace(initial, phase_ns=np.append(initial.phase_ns, new_phases_ns), faults=faults, joined_ns=joined)

    def inject(self, fault: ListedFailures, node_faults: NodeFaults) -> None:
        """Add listed faults during the run. None of them may start in the past."""
        world = self._world
        self._enabled += (fault,)
        # Listed faults use no random numbers, so any generator will do.
        self.add(fault, fault.draw(targets_of(world), world.until_ns, np.random.default_rng(0)), node_faults)

    def add(self, fault: Fault, drawn: FaultTimes, node_faults: NodeFaults) -> None:
        """Add occurrences of one of the run's faults. None of them may start in the past."""
        if len(drawn.start_ns):
            source = next(number for number, other in enumerate(self._enabled) if other is fault)
            self._record(drawn._replace(source=np.full(len(drawn.start_ns), source, dtype=np.int16)), node_faults)
            self._recompute_suspicions(np.unique(drawn.node_row), self._world.clock.now())

    def _record(self, drawn: FaultTimes, node_faults: NodeFaults) -> None:
        """Pass faults that were drawn during the run to the fault controller and the event sink."""
        self._drawn.append(drawn)
        node_faults.add(drawn)
        self._world.sink.emit("faults", **truth_rows(self._enabled, drawn, self._world.until_ns))
        affected = set(drawn.node_row.tolist())
        for row in affected:
            self._by_node.setdefault(row, []).append(drawn.take(drawn.node_row == row) if len(affected) > 1 else drawn)

    # -- Added nodes ----------------------------------------------------------------------------

    def first_fault_ns(self, row: int, name: str, labels: Mapping[str, str], at_ns: int) -> int:
        """Return the start of the first fault of a node that would be added at `at_ns`, or NEVER.

        Returns `at_ns` if the faults depend on other nodes, or if the detector may suspect a healthy node.
        """
        if not self._can_predraw:
            return at_ns
        drawn = self._draw(row, name, at_ns, labels)
        self._predrawn[row] = (name, at_ns), drawn
        return drawn.start_ns.item(0) if len(drawn.start_ns) else NEVER

    def join(self, node_rows: Ints, now_ns: int, node_faults: NodeFaults) -> None:
        """Draw the faults of added nodes, and pass them to the fault controller, event sink and detector."""
        self._joined += [now_ns] * len(node_rows)
        registered = len(self._initial.phase_ns) + len(self._joined)
        node_count = node_rows.item(-1) + 1
        assert registered == node_count, f"the state has {node_count:,} nodes, but {registered:,} were registered"
        parts = [self._draw(row, self._world.state.node_name(row), now_ns) for row in node_rows.tolist()]
        drawn = parts[0] if len(parts) == 1 else _by_start(parts)
        new = set(node_rows.tolist())
        affected = set(drawn.node_row.tolist())
        if len(drawn.start_ns):
            self._record(drawn, node_faults)
        # A correlated failure can also affect existing nodes. Otherwise, a quick check usually rules out any suspicion.
        if affected - new or not self._initial.cause_no_suspicion(drawn, self._detector):
            self._recompute_suspicions(np.array(sorted(new | affected), dtype=np.int64), now_ns)

    def _draw(self, row: int, name: str, at_ns: int, labels: Mapping[str, str] | None = None) -> FaultTimes:
        """Return an added node's faults, by start. Pass `labels` if the node is not yet in the state."""
        # Faults that were drawn in advance apply if the node has joined with the predicted name and time.
        predicted, drawn = self._predrawn.pop(row, (None, NO_FAULTS))
        if predicted == (name, at_ns) or not self._enabled:
            return drawn
        labels = self._world.state.node_labels(row) if labels is None else labels
        node = AddedNode(row, name, labels, at_ns, partial(self._neighbors, row))
        parts = []
        for source, draw in enumerate(self._samplers):
            times = draw(node)
            if len(times.start_ns):
                parts.append(times._replace(source=np.full(len(times.start_ns), source, dtype=np.int16)))
        return _by_start(parts)

    def _neighbors(self, row: int, label: str) -> list[tuple[int, str]]:
        columns = self._world.state.node_columns()
        codes = columns.labels[label].codes
        members = np.flatnonzero(columns.alive & (codes == codes[row]))
        return [(other, columns.names[other]) for other in members.tolist() if other != row]

    def _recompute_suspicions(self, rows: Ints, now_ns: int) -> None:
        """Recompute the detector's suspicions for these nodes only. `rows` must be ascending."""
        heartbeats = self._heartbeats_of(rows)
        suspicions = heartbeats.suspicions(self._detector, exhaustive=self._exhaustive)
        # The suspicions identify each node by its position in `rows`.
        suspicions = suspicions._replace(node_rows=rows[suspicions.node_rows])
        ongoing = self._ongoing.take(np.isin(self._ongoing.node_row, rows))
        self.suspicion_feed.renew(rows, _suspected_during(ongoing, suspicions), now_ns)

    def _heartbeats_of(self, rows: Ints) -> Heartbeats:
        """Return the heartbeats of some nodes as a cluster of their own, numbered by their positions in `rows`."""
        initial = self._initial
        initial_count = len(initial.phase_ns)
        is_initial = rows < initial_count

        parts = [part for row in rows.tolist() for part in self._by_node.get(row, ())]
        if is_initial.any():
            initial_faults = self._drawn[0]
            parts.append(initial_faults.take(np.isin(initial_faults.node_row, rows[is_initial])))
        faults = _by_start(parts)
        renumbered = faults._replace(node_row=np.searchsorted(rows, faults.node_row))

        # An initial node has its phase and the join time -1. An added node has the phase 0 and its join time.
        phase_ns = np.zeros(len(rows), dtype=np.int64)
        phase_ns[is_initial] = initial.phase_ns[rows[is_initial]]
        joined_ns = np.full(len(rows), -1, dtype=np.int64)
        joined_ns[~is_initial] = [self._joined[row - initial_count] for row in rows[~is_initial].tolist()]
        return replace(initial, phase_ns=phase_ns, faults=renumbered, joined_ns=joined_ns)


def _ongoing_faults(world: World, faults: FaultTimes) -> FaultTimes:
    """Return the faults from time 0 that silence a node which starts as Unknown."""
    is_unknown = world.state.node_state[faults.node_row] == NODE_STATES.index(NodeState.UNKNOWN)
    return faults.take(is_unknown & (faults.start_ns == 0) & np.isin(faults.effect, (DOWN, PARTITION, SILENT)))


def _suspected_during(ongoing: FaultTimes, found: Suspicions) -> Suspicions:
    """Let a node recover when its ongoing fault ends, even if that fault is too short to be detected."""
    if not len(ongoing.start_ns):
        return found
    node_rows = np.append(found.node_rows, ongoing.node_row)
    start_ns = np.append(found.start_ns, ongoing.start_ns)
    return Suspicions(*merge_intervals(node_rows, start_ns, np.append(found.end_ns, ongoing.end_ns)))


def targets_of(world: World) -> FaultTargets:
    """Return the current nodes of a run as fault targets."""
    columns = world.state.node_columns()
    return FaultTargets(columns.names, columns.labels, world.launch_labels)


def removed_ns(world: World) -> Ints:
    """Return int64[N]: when each node was removed, or NEVER."""
    journal = world.state.journal.columns()
    removed = journal["verb"] == EVENT_TYPES.index("NODE_REMOVED")
    times = np.full(world.state.node_count, NEVER)
    times[journal["node_row"][removed]] = journal["time_ns"][removed]
    return times


def _by_start(parts: Sequence[FaultTimes]) -> FaultTimes:
    """Concatenate faults and sort them by start, keeping their `source`."""
    if not parts:
        return NO_FAULTS
    joined = parts[0] if len(parts) == 1 else FaultTimes(*map(np.concatenate, zip(*parts, strict=True)))
    return joined.take(np.lexsort((joined.source, joined.effect, joined.node_row, joined.start_ns)))
