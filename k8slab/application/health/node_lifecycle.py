"""Node lifecycle controller: taints unhealthy nodes at a per-zone rate, and evicts pods by taint.

It works in three stages:

1. A pass, which is one round of the node monitor, puts each unhealthy node into the queue of its zone. It also sets
   the rate of each queue from the share of unhealthy nodes in the zone.
2. When its queue releases a node, the node gets a NoExecute taint. The queues name a node by its row, as text.
3. Each pod on a node with such a taint gets a timer from its tolerations, and is deleted when the timer fires.

The journal is the state's list of changes, and a `Record` holds a part of that list as arrays. A node whose object was
deleted stays alive in the state until its pods have gone. In an orchestrator that is replicated with Raft, each member
runs this controller, and `export` and `restore` bring a new member up to date.
"""

import heapq
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from typing import Final, NamedTuple

import numpy as np

from k8slab.application.disruption.evictor import Evictor
from k8slab.application.health.node_changes import is_deleted
from k8slab.application.runtime.calendar import Rank
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import NEVER, Codes, Taints
from k8slab.domain.cluster.row_map import RowMap
from k8slab.domain.cluster.state_codes import NOT_READY, UNKNOWN
from k8slab.domain.health.node_lifecycle.eviction_queue import EvictionQueue, QueueMemory
from k8slab.domain.health.node_lifecycle.node_taints import (
    UNSCHEDULABLE,
    excluded_from_disruption,
    no_execute_taints,
    no_schedule_taints,
)
from k8slab.domain.health.node_lifecycle.taint_eviction import EvictionTimer, admitted_tolerations, eviction_timer
from k8slab.domain.health.node_lifecycle.zones import (
    UNHEALTHY_ZONE_THRESHOLD,
    DisruptionStep,
    EvictionRates,
    ZoneDisruption,
    ZoneState,
    evaluate_zones,
    zone_key,
)
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.metrics.run_tables import emit_event
from k8slab.domain.ports import EVENT_TYPES, ClusterStatePort, EventSinkPort, Record
from k8slab.domain.ports.state import is_terminating

MONITOR_PERIOD_NS: Final = 5 * SECOND_NS
# The upstream controller processes its queues every 100 ms.
TAINT_PERIOD_NS: Final = SECOND_NS // 10
# A pod that tolerates a taint for 0 s can be bound, evicted and replaced forever. In Kubernetes each cycle takes a
# few API requests. Here it takes this long, so that the clock advances.
REPEAT_EVICTION_NS: Final = SECOND_NS
# The status of the Ready condition, by node state. For all other states it is "True".
_READY: Final = {UNKNOWN: "Unknown", NOT_READY: "False"}
_ADDED, _REMOVED, _UPDATED, _BOUND = (
    EVENT_TYPES.index(event_type) for event_type in ("NODE_ADDED", "NODE_REMOVED", "NODE_UPDATED", "BOUND")
)
# By event type code, whether the event can change a node's taints.
_SETS_TAINTS: Final = np.isin(EVENT_TYPES, ("NODE_ADDED", "NODE_UPDATED"))


@dataclass(frozen=True)
class LifecycleMemory:
    """The stored form of the controller, apart from its eviction timers. Nodes are rows.

    changed      : the nodes that were passed to `changed` since the last run
    initial      : the nodes that had NoExecute taints from the start, until the first run
    unhealthy    : the nodes that were unhealthy at the last pass
    evicting     : the NoExecute taints of each node that has any
    zones        : the zone of each node
    counted      : whether each node counts toward the health of its zone
    zone_states  : the state of each zone at the last pass
    queues       : by zone, the queue of nodes that wait for a NoExecute taint
    seen_version : the state version up to which the journal has been read
    pass_ns      : the time of the next pass, or None if no pass is scheduled
    evicted_ns   : the time of the latest eviction, or None
    """

    changed: frozenset[int]
    initial: tuple[int, ...]
    unhealthy: tuple[int, ...]
    evicting: dict[int, Taints]
    zones: tuple[str, ...]
    counted: tuple[bool, ...]
    zone_states: dict[str, ZoneState]
    queues: dict[str, QueueMemory]
    seen_version: int
    pass_ns: int | None
    evicted_ns: int | None


class _DueEviction(NamedTuple):
    """Pods of one node that share a timer.

    at_ns    : the time at which the timer fires
    sequence : a unique number, so that sorting never compares the later fields
    node     : the row of the node
    timer    : the shared timer
    pods     : int64[n]  the rows of the pods
    """

    at_ns: int
    sequence: int
    node: int
    timer: EvictionTimer
    pods: Ints


class NodeLifecycleController:
    """Taints nodes according to their state, and evicts pods from nodes with NoExecute taints.

    NoSchedule taints are applied immediately, and NoExecute taints through the zone's rate-limited queue.

    evictor : deletes the pods; as in Kubernetes, taint-based eviction ignores disruption budgets
    rates   : how fast a zone's nodes may be tainted
    daemons : int64[n] pod rows -> bool[n]; DaemonSet pods tolerate unhealthy nodes forever

    Zones are evaluated on a 5 s schedule, but a pass runs only if something may have changed. Code that changes a
    node's state must call `changed`; added and removed nodes are read from the journal. Any NoExecute taint evicts,
    regardless of which controller set it and of whether the taint or the pod came first.
    """

    name = "node-lifecycle"
    rank: int = Rank.NODE_LIFECYCLE
    # For the calendar: pods that come and go, and nodes that join, do not interrupt fast-forwarding for its sake.
    watches_pods = False
    watches_nodes = False
    # The methods that a replicated orchestrator calls on all its members.
    COMMANDS: Final = ("changed", "run_once")

    def __init__(
        self,
        state: ClusterStatePort,
        sink: EventSinkPort,
        evictor: Evictor,
        *,
        rates: EvictionRates | None = None,
        unhealthy_zone_threshold: float = UNHEALTHY_ZONE_THRESHOLD,
        daemons: Callable[[Ints], np.ndarray] | None = None,
    ) -> None:
        self._state = state
        self._sink = sink
        self._evictor = evictor
        self._rates = rates if rates is not None else EvictionRates()
        self._threshold = unhealthy_zone_threshold
        self._daemons = daemons
        # The names of the zones. By node row: the index of its zone, and whether it counts toward the zone's health.
        # `_index_new_nodes` extends all three.
        self._zones: list[str] = []
        self._zone_of = np.zeros(0, dtype=np.int64)
        self._counts_in_zone = np.zeros(0, dtype=np.bool_)
        # By zone, the nodes that wait for a NoExecute taint.
        self._queues: dict[str, EvictionQueue] = {}
        # The nodes that were passed to `changed` since the last `run_once`.
        self._changed: set[int] = set()
        # The time of the next pass, or None if no pass is needed.
        self._pass_ns: int | None = None
        # Node row -> its NoExecute taints, if it has any, as of the last state version read.
        self._evicting: dict[int, Taints] = {}
        # The state version up to which `run_once` has read the journal.
        self._seen = state.version
        # Nodes that had NoExecute taints from the start; the journal may no longer record them.
        self._initial = [row for row in self._live_nodes_in(state.node_alive) if _no_execute(self._taints(row))]
        # The journal has no relevant changes up to this version.
        self._checked_version = 0
        # Eviction timers by node and pod, and a heap of due times. A heap entry is stale if the pod's timer has
        # changed.
        self._timers: dict[int, dict[int, EvictionTimer]] = {}
        self._due: list[_DueEviction] = []
        self._sequence = 0
        # The time of the latest eviction, which `_evict_due_pods` sets and `_paced` reads.
        self._evicted_ns: int | None = None
        # Start from the result that earlier passes would have had, because passes without changes are skipped.
        self._index_new_nodes()
        unhealthy = self._unhealthy_mask()
        disruption = evaluate_zones(self._count_by_zone(unhealthy), {}, self._rates, self._threshold)
        # The state of each zone, and the unhealthy nodes, as of the last pass.
        self._zone_states = dict(disruption.states)
        # While no node is unhealthy, adding or removing nodes cannot change a zone's state.
        self._unhealthy_rows = self._live_nodes_in(unhealthy)
        for zone, rate in disruption.rates.items():
            self._queues[zone] = EvictionQueue(rate)

    @property
    def watches_pods_on(self) -> Collection[int]:
        """The nodes with NoExecute taints, on which new pods need eviction timers."""
        return self._evicting.keys()

    def watches_node(self, labels: Mapping[str, str], taints: Taints) -> bool:
        """Return whether adding this ready node is relevant. A normal zone stays normal."""
        if self._unhealthy_rows and self._zone_states.get(zone_key(labels)) is not ZoneState.NORMAL:
            return True
        return bool(_no_execute(taints))

    # -- Notifications -----------------------------------------------------------------

    def changed(self, node_row: int, now_ns: int) -> None:
        """Record that a node's state or taints have changed."""
        self._changed.add(node_row)
        self._schedule_pass(now_ns)

    def prepare_compaction(self, rows: RowMap, now_ns: int) -> None:
        """Read the rest of the journal and renumber the eviction timers."""
        self._read_journal(now_ns)
        self._seen = self._state.version
        self._timers = {node: rows.rekey(timers) for node, timers in self._timers.items()}
        due = [entry._replace(pods=rows.renumber(entry.pods)) for entry in self._due]
        self._due = sorted(entry for entry in due if len(entry.pods))

    def export(self) -> LifecycleMemory:
        """Return what a Raft member needs to taint the same nodes at the same times as the other members."""
        return LifecycleMemory(
            changed=frozenset(self._changed),
            initial=tuple(self._initial),
            unhealthy=tuple(self._unhealthy_rows),
            evicting=dict(self._evicting),
            zones=tuple(map(self._zone, range(len(self._zone_of)))),
            counted=tuple(self._counts_in_zone.tolist()),
            zone_states=dict(self._zone_states),
            queues={zone: queue.export() for zone, queue in self._queues.items()},
            seen_version=self._seen,
            pass_ns=self._pass_ns,
            evicted_ns=self._evicted_ns,
        )

    def restore(self, memory: LifecycleMemory) -> None:
        """Replace the controller's state with a result of `export`."""
        self._changed = set(memory.changed)
        self._initial = list(memory.initial)
        self._unhealthy_rows = list(memory.unhealthy)
        self._evicting = dict(memory.evicting)
        zones = Codes.of(memory.zones)
        self._zones = list(zones.values)
        self._zone_of = zones.codes.astype(np.int64)
        self._counts_in_zone = np.array(memory.counted, dtype=np.bool_)
        self._seen = memory.seen_version
        self._pass_ns = memory.pass_ns
        self._evicted_ns = memory.evicted_ns
        self._zone_states = dict(memory.zone_states)
        self._queues = {}
        for zone, queue in memory.queues.items():
            self._queue(zone).restore(queue)

    def timers(self) -> dict[int, EvictionTimer]:
        """Return the running timers of the pods that are still on their tainted node, by row, in order."""
        return {
            pod: due.timer
            for due in sorted(self._due)
            for pod in due.pods.tolist()
            if self._state.pod_node[pod] == due.node and self._timers.get(due.node, {}).get(pod) == due.timer
        }

    def restore_timers(self, timers: Mapping[int, EvictionTimer]) -> None:
        """Replace the eviction timers with a result of `timers`."""
        groups: dict[tuple[int, EvictionTimer], list[int]] = {}
        for pod, timer in timers.items():
            if (node := int(self._state.pod_node[pod])) >= 0:
                groups.setdefault((node, timer), []).append(pod)
        self._timers = {}
        self._due = []
        for (node, timer), pods in groups.items():
            self._timers.setdefault(node, {}).update(dict.fromkeys(pods, timer))
            self._sequence += 1
            entry = _DueEviction(timer.fires_ns, self._sequence, node, timer, np.array(pods, dtype=np.int64))
            heapq.heappush(self._due, entry)

    # -- Control loop ----------------------------------------------------------------------

    def next_ns(self, now_ns: int) -> int | None:
        """Return when there is work: for a change, a monitoring pass, an eviction or a queued node. Else None."""
        if (
            self._changed
            or self._initial
            or (self._state.version != self._checked_version and self._has_relevant_changes())
        ):
            return now_ns
        next_ns = NEVER if self._pass_ns is None else self._pass_ns
        if self._due:
            next_ns = min(next_ns, self._due[0].at_ns)
        for queue in self._queues.values():
            # A queue is rate-limited: it needs a token for each node that it taints.
            if (token_ns := queue.next_ns(now_ns)) is not None:
                # Round up to the next time at which the queues are processed.
                next_ns = min(next_ns, -(-token_ns // TAINT_PERIOD_NS) * TAINT_PERIOD_NS)
        return None if next_ns == NEVER else next_ns

    def run_once(self, now_ns: int) -> None:
        for row in sorted(self._changed):
            if self._state.node_alive[row] and is_deleted(self._state, row):
                # The node's object is gone, so its zone no longer counts it. Only its pods remain.
                self._index_new_nodes()
                self._counts_in_zone[row] = False
            elif self._state.node_alive[row]:
                self._taint_no_schedule(row)
                self._update_timers(row, now_ns)
        self._changed.clear()
        # Drop removed nodes, of which a simulated week can have thousands.
        self._evicting = {row: taints for row, taints in self._evicting.items() if self._state.node_alive[row]}
        self._read_journal(now_ns)
        if self._pass_ns is not None and self._pass_ns <= now_ns:
            self._pass_ns = None
            self._run_pass(now_ns)
        for zone in sorted(self._queues):
            self._queues[zone].process_due(lambda name: self._taint_no_execute(int(name), now_ns), now_ns)
        self._evict_due_pods(now_ns)
        self._seen = self._state.version

    def _read_journal(self, now_ns: int) -> None:
        record = self._state.record(self._seen)
        initial = self._initial
        self._initial = []
        for row in sorted({*initial, *self._affected_nodes(record)}):
            self._update_timers(row, now_ns)
        if self._unhealthy_rows and self._may_change_zones(record) and not self._matches_last_pass():
            self._schedule_pass(now_ns)

    # -- Taints -------------------------------------------------------------------------------

    def _taint_no_schedule(self, row: int) -> None:
        taints = self._taints(row)
        cordoned = any(taint.key == UNSCHEDULABLE for taint in taints)
        desired = tuple(no_schedule_taints({"Ready": self._ready_status(row)}, taints, unschedulable=cordoned))
        if desired != taints:
            self._state.update_node(row, taints=desired)

    def _taint_no_execute(self, row: int, now_ns: int) -> bool:
        """Set the NoExecute taint for the node's readiness. Return True, so that the queue does not retry the node."""
        if not self._state.node_alive[row] or is_deleted(self._state, row):
            return True
        taints = self._taints(row)
        desired = tuple(no_execute_taints(self._ready_status(row), taints))
        # Ignore the order, because other controllers may have appended taints.
        if set(desired) != set(taints):
            self._state.update_node(row, taints=desired)
            added = [taint.key for taint in desired if taint not in taints]
            event = "TaintAdded" if added else "TaintRemoved"
            emit_event(self._sink, now_ns, self.name, event, ", ".join(added), node=row)
            self._update_timers(row, now_ns)
        return True

    def _ready_status(self, row: int) -> str:
        return _READY.get(int(self._state.node_state[row]), "True")

    def _taints(self, row: int) -> Taints:
        return self._state.node_taints(row)

    # -- Zones ----------------------------------------------------------------------------------

    def _unhealthy_mask(self) -> np.ndarray:
        state = self._state.node_state
        return np.asarray((state == UNKNOWN) | (state == NOT_READY))

    def _live_nodes_in(self, mask: np.ndarray) -> list[int]:
        rows: list[int] = (mask & self._state.node_alive).nonzero()[0].tolist()
        return rows

    def _may_change_zones(self, record: Record) -> bool:
        """Return whether added or removed nodes may have changed a zone's state."""
        # An event type is one byte, so `in` on the bytes tests whether the record has an event of a type.
        event_types = record.event_type.tobytes()
        added = record.node[record.event_type == _ADDED].tolist() if _ADDED in event_types else ()
        return _REMOVED in event_types or any(
            self._ready_status(row) != "True" or self.watches_node(self._state.node_labels(row), ()) for row in added
        )

    def _matches_last_pass(self) -> bool:
        """Return whether the unhealthy nodes and zone states match the last pass."""
        self._index_new_nodes()
        unhealthy = self._unhealthy_mask()
        disruption = evaluate_zones(self._count_by_zone(unhealthy), self._zone_states, self._rates, self._threshold)
        return disruption.states == self._zone_states and self._live_nodes_in(unhealthy) == self._unhealthy_rows

    def _schedule_pass(self, now_ns: int) -> None:
        # Round up to the next pass, which may be now. Queue tokens are also taken during a pass.
        at_ns = -(-now_ns // MONITOR_PERIOD_NS) * MONITOR_PERIOD_NS
        self._pass_ns = at_ns if self._pass_ns is None else min(self._pass_ns, at_ns)

    def _run_pass(self, now_ns: int) -> None:
        """Run one monitoring pass: check the health of the nodes, and derive the state of each zone from it."""
        self._index_new_nodes()
        unhealthy = self._unhealthy_mask()
        self._unhealthy_rows = self._live_nodes_in(unhealthy)
        for row in self._nodes_to_check(unhealthy):
            self._update_node(row, bool(unhealthy[row]), now_ns)
        disruption = evaluate_zones(self._count_by_zone(unhealthy), self._zone_states, self._rates, self._threshold)
        self._emit_zone_changes(disruption, now_ns)
        if disruption.step is DisruptionStep.ENTERED:
            # No zone has a ready node any more, so the controller itself is probably partitioned.
            # Cancel all evictions and empty the queues.
            for row in self._nodes_to_check(unhealthy):
                self._mark_healthy(row, now_ns)
            # The next pass queues the nodes that are still unhealthy again, at rate 0.
            self._pass_ns = (now_ns // MONITOR_PERIOD_NS + 1) * MONITOR_PERIOD_NS
        for zone, rate in disruption.rates.items():
            self._queue(zone).swap_rate(rate, now_ns)
        # A zone without nodes is dropped, and starts afresh when it gets a node.
        self._zone_states = dict(disruption.states)

    def _nodes_to_check(self, unhealthy: np.ndarray) -> list[int]:
        """Return the nodes that are unhealthy, queued, or have a readiness NoExecute taint."""
        needs_check = unhealthy.copy()
        for row, taints in self._evicting.items():
            has_readiness_taint = _without_readiness_taints(taints) != taints
            needs_check[row] |= has_readiness_taint
        queued = [int(name) for queue in self._queues.values() for name in queue]
        needs_check[queued] = True
        return self._live_nodes_in(needs_check)

    def _update_node(self, row: int, unhealthy: bool, now_ns: int) -> None:
        """Clear a healthy node, swap the readiness taint of an unhealthy node that has one, or queue the node."""
        if not unhealthy:
            self._mark_healthy(row, now_ns)
            return
        taints = self._taints(row)
        has_readiness_taint = len(_without_readiness_taints(taints)) != len(taints)
        if has_readiness_taint:
            self._taint_no_execute(row, now_ns)  # swapping taints is not rate-limited
        else:
            self._queue(self._zone(row)).add(str(row), now_ns)

    def _mark_healthy(self, row: int, now_ns: int) -> None:
        self._queue(self._zone(row)).remove(str(row))
        if is_deleted(self._state, row):
            return  # Its eviction timers keep running.
        taints = self._taints(row)
        cleared = _without_readiness_taints(taints)
        if cleared != taints:
            self._state.update_node(row, taints=cleared)
            emit_event(self._sink, now_ns, self.name, "TaintRemoved", "", node=row)
            self._update_timers(row, now_ns)

    def _queue(self, zone: str) -> EvictionQueue:
        if zone not in self._queues:
            self._queues[zone] = EvictionQueue(self._rates.normal)
        return self._queues[zone]

    def _zone(self, row: int) -> str:
        return self._zones[int(self._zone_of[row])]

    def _count_by_zone(self, unhealthy: np.ndarray) -> dict[str, tuple[int, int]]:
        """Return, by zone, the number of ready nodes and the number of unhealthy ones."""
        counted = self._state.node_alive & self._counts_in_zone
        not_ready = np.bincount(self._zone_of[counted & unhealthy], minlength=len(self._zones)).tolist()
        totals = [int(np.count_nonzero(counted & (self._zone_of == code))) for code in range(len(self._zones))]
        return {zone: (nodes - down, down) for zone, nodes, down in zip(self._zones, totals, not_ready, strict=True)}

    def _index_new_nodes(self) -> None:
        known = len(self._zone_of)
        count = self._state.node_count
        if known == count:
            return
        index = {zone: code for code, zone in enumerate(self._zones)}
        zone_of = []
        counted = []
        for row in range(known, count):
            labels = self._state.node_labels(row)
            zone_of.append(index.setdefault(zone_key(labels), len(index)))
            counted.append(not excluded_from_disruption(labels))
        self._zones = list(index)
        self._zone_of = np.append(self._zone_of, zone_of)
        self._counts_in_zone = np.append(self._counts_in_zone, counted)

    # -- Taint-based eviction ---------------------------------------------------------------------

    def _has_relevant_changes(self) -> bool:
        """Return whether unread journal entries need this controller to run.

        They do if NoExecute taints changed, if pods were bound to nodes with such taints, or if nodes were added or
        removed while others are unhealthy.
        """
        version = self._state.version
        if version > self._seen:
            record = self._state.record(max(self._seen, self._checked_version))
            if (self._unhealthy_rows and self._may_change_zones(record)) or self._affected_nodes(record):
                return True
        self._checked_version = version
        return False

    def _affected_nodes(self, record: Record) -> list[int]:
        """Return the nodes whose NoExecute taints changed, and the nodes with NoExecute taints that got pods."""
        # An event type is one byte, so `in` on the bytes tests whether the record has an event of a type.
        event_types = record.event_type.tobytes()
        found: set[int] = set()
        if _ADDED in event_types or _UPDATED in event_types:
            may_set_taints = _SETS_TAINTS[record.event_type]
            for row in set(record.node[may_set_taints].tolist()):
                if _no_execute(self._taints(row)) != self._evicting.get(row, ()) and self._state.node_alive[row]:
                    found.add(row)
        if self._evicting and not self._evicting.keys().isdisjoint(record.node.tolist()):
            got_pods = record.node[record.event_type == _BOUND].tolist()
            found.update(self._evicting.keys() & got_pods)
        return sorted(found)

    def _update_timers(self, row: int, now_ns: int) -> None:
        """Create, keep or cancel the eviction timers of a node's pods."""
        taints = _no_execute(self._taints(row))
        old_timers = self._timers.pop(row, {})
        self._evicting.pop(row, None)
        if not taints:
            return
        self._evicting[row] = taints

        state = self._state
        pods = state.pods_on(row)
        pods = pods[~is_terminating(state, pods)]
        # A pod that was unbound and bound again gets a new timer.
        bound_ns = dict(zip(pods.tolist(), state.pod_started[pods].tolist(), strict=True))
        old_timers = {pod: timer for pod, timer in old_timers.items() if bound_ns.get(pod, now_ns) <= timer.created_ns}

        timers = self._new_timers(pods, taints, old_timers, bound_ns, now_ns)
        self._timers[row] = timers
        # A timer that has not changed is already in the heap. The other pods get one entry for each distinct timer.
        groups: dict[EvictionTimer, list[int]] = {}
        for pod, timer in timers.items():
            if timer != old_timers.get(pod):
                groups.setdefault(timer, []).append(pod)
        for timer, group in groups.items():
            self._sequence += 1
            entry = _DueEviction(timer.fires_ns, self._sequence, row, timer, np.array(group, dtype=np.int64))
            heapq.heappush(self._due, entry)

    def _new_timers(
        self,
        pods: Ints,
        taints: Taints,
        old_timers: Mapping[int, EvictionTimer],
        bound_ns: Mapping[int, int],
        now_ns: int,
    ) -> dict[int, EvictionTimer]:
        """Return the timer of each pod that these NoExecute taints evict."""
        tolerations = self._state.pod_columns(pods).tolerations
        daemon = [False] * len(pods) if self._daemons is None else self._daemons(pods).tolist()
        timers: dict[int, EvictionTimer] = {}
        # Pods get the same timer if they agree in their tolerations, in being DaemonSet pods and in their old timer.
        cache: dict[tuple[int, bool, EvictionTimer | None], EvictionTimer | None] = {}
        for pod, code, is_daemon in zip(pods.tolist(), tolerations.codes.tolist(), daemon, strict=True):
            old_timer = old_timers.get(pod)
            case = code, is_daemon, old_timer
            if case not in cache:
                declared = tolerations.values[code] if code >= 0 else ()
                admitted = admitted_tolerations(declared, daemon_set=is_daemon)
                cache[case] = eviction_timer(taints, admitted, old_timer, now_ns)
            timer = cache[case]
            if timer is not None:
                timers[pod] = self._paced(timer, bound_ns[pod])
        return timers

    def _paced(self, timer: EvictionTimer, bound_ns: int) -> EvictionTimer:
        """Delay the eviction of a pod that was bound since the last eviction; see REPEAT_EVICTION_NS."""
        if self._evicted_ns is None or bound_ns < self._evicted_ns:
            return timer
        return EvictionTimer(timer.created_ns, max(timer.fires_ns, self._evicted_ns + REPEAT_EVICTION_NS))

    def _evict_due_pods(self, now_ns: int) -> None:
        while self._due and self._due[0].at_ns <= now_ns:
            due = heapq.heappop(self._due)
            row = due.node
            timers = self._timers.get(row, {})
            # Skip the pods whose timer has been replaced or canceled since this entry was pushed.
            due_pods = np.array([pod for pod in due.pods.tolist() if timers.get(pod) == due.timer], dtype=np.int64)
            still_bound = due_pods[self._state.pod_node[due_pods] == row]
            keys = ", ".join(taint.key for taint in _no_execute(self._taints(row)))
            self._evictor.delete(still_bound, f"taint {keys}", now_ns)
            if len(still_bound):
                self._evicted_ns = now_ns

    # -- Events -------------------------------------------------------------------------------------

    def _emit_zone_changes(self, disruption: ZoneDisruption, now_ns: int) -> None:
        for zone, state in disruption.states.items():
            if self._zone_states.get(zone) is not state:
                rate = f", {disruption.rates[zone]:g} nodes/s" if zone in disruption.rates else ""
                emit_event(self._sink, now_ns, self.name, "ZoneState", f"{zone or 'no zone'}: {state.value}{rate}")


def _no_execute(taints: Taints) -> Taints:
    return tuple([taint for taint in taints if taint.effect == "NoExecute"])


def _without_readiness_taints(taints: Taints) -> Taints:
    """Remove the NoExecute taints not-ready and unreachable, as for a node whose Ready condition is "True"."""
    return tuple(no_execute_taints("True", taints))
