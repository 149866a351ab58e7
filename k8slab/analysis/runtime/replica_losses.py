"""Find the moments at which a failure took a replica out of service, and the cause of each.

Drains, preemptions, rollouts and scale-downs are not failures. A stay is the time that a pod spends on one node. A node
is marked while the control plane regards it as Unknown or NotReady.
"""

from collections import defaultdict
from collections.abc import Iterator
from enum import StrEnum
from typing import Final, NamedTuple

import numpy as np

from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.cluster.state_codes import BOUND_EVENT, TERMINATING_EVENT
from k8slab.domain.models import NODE_STATES, NodeState
from k8slab.simulation.health.cloud_faults import SPOT_WARNING
from k8slab.simulation.overcommit.memory import LOW_ON_MEMORY, OOM_KILLED
from k8slab.simulation.workloads.serving import hang_intervals
from k8slab.state import EVENT_TYPES
lazy from k8slab.simulation.runtime.world import World


class Cause(StrEnum):
    """The values of the column `cause`."""

    NODE_DOWN = "node down"
    PARTITION = "partition"
    NOT_READY = "node not ready"
    HEARTBEATS = "missed heartbeats"
    TAINT = "taint"
    NODE_DELETED = "node deleted"
    SPOT = "spot interruption"
    CRASH = "crash"
    OOM_KILL = "OOM kill"
    MEMORY_PRESSURE = "memory pressure"
    HANG = "hang"
    PROBE = "failed probe"


# The reason of a crash in the tables `healing` and `faults`.
CRASHED: Final = "Error"
_EXIT_CAUSES: Final = {CRASHED: Cause.CRASH, OOM_KILLED: Cause.OOM_KILL, LOW_ON_MEMORY: Cause.MEMORY_PRESSURE}
# The effects that stop a node's reports from their first moment. The most severe comes first.
_SILENCING: Final = {
    "down": Cause.NODE_DOWN,
    "partition": Cause.PARTITION,
    "not_ready": Cause.NOT_READY,
    "silent": Cause.HEARTBEATS,
}
_UNHEALTHY: Final = [NODE_STATES.index(NodeState.UNKNOWN), NODE_STATES.index(NodeState.NOT_READY)]
_RELEASES: Final = [EVENT_TYPES.index(name) for name in ("UNBOUND", "FINISHED", "POD_REMOVED")]


class Stays(NamedTuple):
    """The stays of replicas on nodes. All columns are int64[S].

    evicted_ns : when the pod began to terminate or left the node, or NEVER
    left_ns    : when the pod left the node, or NEVER
    """

    pod: Ints
    node: Ints
    bound_ns: Ints
    evicted_ns: Ints
    left_ns: Ints


class Loss(NamedTuple):
    """A failure of one replica.

    at_ns       : when the replica stopped serving. If it was not serving yet, when the failure reached it
    began_ns    : when the failure began, which is earlier if the pod served until the control plane reacted
    detected_ns : when the control plane or the kubelet noticed. NEVER if the detection is another Loss
    """

    at_ns: int
    pod: int
    cause: Cause
    began_ns: int
    detected_ns: int


class _Fault(NamedTuple):
    """A row of the table `faults`. `effect` is the column `detail`."""

    start_ns: int
    end_ns: int
    effect: str


def may_have_losses(world: World) -> bool:
    """Return whether anything happened that can be a failure. The check is cheap."""
    has_events = any(world.sink.count(table) for table in ("faults", "health", "healing"))
    return has_events or bool(len(initially_unhealthy(world)))


def replica_stays(world: World, owners: list[int]) -> Stays:
    """Return the stays of the pods of some workloads, sorted by pod and time."""
    journal = world.state.journal.columns(copy=False)
    event = journal["verb"]
    is_release = np.isin(event, _RELEASES)
    is_eviction = is_release | ((event == TERMINATING_EVENT) & (journal["value"] != 0))
    # `rows` selects the journal entries that bind or evict these pods. The stable sort groups the entries by pod, and
    # keeps those of each pod in order of time.
    of_all_pods = np.flatnonzero(is_eviction | (event == BOUND_EVENT))
    entry_pod = journal["pod_row"][of_all_pods]
    is_of_replica = np.isin(world.state.pod_owner[entry_pod], owners)
    by_pod = np.argsort(entry_pod[is_of_replica], kind="stable")
    rows = of_all_pods[is_of_replica][by_pod]
    # `pod` and `time_ns` have a value for each selected entry. A position is an index into them, and into `rows`.
    pod = journal["pod_row"][rows]
    time_ns = journal["time_ns"][rows]
    # The position of each binding, which begins a stay.
    bindings = np.flatnonzero(event[rows] == BOUND_EVENT)

    def next_time_ns(positions: Ints) -> Ints:
        """Return, for each binding, the time of the pod's next entry among the sorted `positions`, or NEVER."""
        # For each binding, the index in `positions` of the first entry after it. That entry may be of another pod.
        following = np.searchsorted(positions, bindings)
        # The appended values are for a binding that no entry follows.
        following_pod = np.append(pod[positions], -1)[following]
        is_same_pod = following_pod == pod[bindings]
        following_ns = np.append(time_ns[positions], NEVER)[following]
        return np.where(is_same_pod, following_ns, NEVER)

    stays = Stays(
        pod=pod[bindings],
        node=journal["node_row"][rows[bindings]],
        bound_ns=time_ns[bindings],
        evicted_ns=next_time_ns(np.flatnonzero(is_eviction[rows])),
        left_ns=next_time_ns(np.flatnonzero(is_release[rows])),
    )
    if world.parts.lives is None:
        return stays
    # A pod of the input whose node had long been down moved before the run.
    is_real = (stays.left_ns > 0) | ~np.isin(stays.node, world.parts.lives.down_before)
    return Stays(*(column[is_real] for column in stays))


def initially_unhealthy(world: World) -> Ints:
    """Return the nodes that are Unknown or NotReady in the input."""
    return np.flatnonzero(np.isin(world.cluster.states, _UNHEALTHY))


class LossFinder:
    """Matches the faults of a run and the reactions to them with the stays of replicas."""

    def __init__(self, world: World, stays: Stays) -> None:
        self._world = world
        self._stays = stays
        # Node n has the stays `_by_node[_node_starts[n] : _node_starts[n + 1]]`.
        self._by_node = np.argsort(stays.node, kind="stable")
        self._node_starts = np.searchsorted(stays.node[self._by_node], np.arange(world.state.node_count + 1))
        self._faults = faults = world.sink.columns("faults")
        # Heartbeat faults can number millions, so a node's faults are converted only when they are needed.
        of_nodes = np.flatnonzero(faults["pod_row"] < 0)
        # In the same way, `_fault_starts` divides `_fault_rows` by node. Each node's faults are sorted by their start.
        fault_node = faults["node_row"][of_nodes]
        order = np.lexsort((faults["start_ns"][of_nodes], fault_node))
        self._fault_rows = of_nodes[order]
        self._fault_starts = np.searchsorted(fault_node[order], np.arange(world.state.node_count + 1))
        # By node, the time of its first spot warning.
        self._warned_ns: dict[int, int] = {}
        for row in np.flatnonzero(faults["detail"] == SPOT_WARNING).tolist():
            self._warned_ns.setdefault(faults["node_row"].item(row), faults["start_ns"].item(row))
        # By pod, the faults in which it hung.
        self._hangs: dict[int, list[_Fault]] = defaultdict(list)
        self._hang_rows = np.column_stack(hang_intervals(world)).tolist()
        for pod, _, start_ns, end_ns in self._hang_rows:
            self._hangs[pod].append(_Fault(start_ns, end_ns, ""))

    def losses(self) -> list[Loss]:
        """Return the losses before the end of the run, in order of time."""
        found = [*self._outages(), *self._hung_replicas()]
        found += [*self._unhealthy_nodes(), *self._failed_readiness(), *self._exits_and_evictions()]
        until_ns = self._world.clock.now()
        return sorted((loss for loss in found if loss.at_ns < until_ns), key=lambda loss: loss.at_ns)

    def _outages(self) -> Iterator[Loss]:
        node_faults = self._world.parts.node_faults
        if node_faults is None:
            return
        for node, start_ns, end_ns in zip(*(column.tolist() for column in node_faults.down), strict=True):
            cause = self._outage_cause(node, start_ns)
            for pod, at_ns in self._pods_on(node, start_ns, end_ns):
                yield Loss(at_ns, pod, cause, at_ns, NEVER)

    def _hung_replicas(self) -> Iterator[Loss]:
        for pod, node, start_ns, _ in self._hang_rows:
            if (pod, start_ns) in self._pods_on(node, start_ns, start_ns + 1):
                yield Loss(start_ns, pod, Cause.HANG, start_ns, NEVER)

    def _unhealthy_nodes(self) -> Iterator[Loss]:
        """Yield the losses on nodes that the control plane marked, whether or not they were down."""
        marked_ns = dict.fromkeys(initially_unhealthy(self._world).tolist(), 0)
        health = self._world.sink.columns("health")
        for row in np.flatnonzero(health["pod_row"] < 0).tolist():
            node = health["node_row"].item(row)
            at_ns = health["time_ns"].item(row)
            if health["condition"][row] != "Ready":
                marked_ns.setdefault(node, at_ns)
            elif node in marked_ns:
                yield from self._while_marked(node, marked_ns.pop(node), at_ns)
        for node, at_ns in marked_ns.items():
            yield from self._while_marked(node, at_ns, NEVER)

    def _while_marked(self, node: int, start_ns: int, end_ns: int) -> Iterator[Loss]:
        cause, began_ns = self._mark_cause(node, start_ns)
        for pod, at_ns in self._pods_on(node, start_ns, end_ns):
            yield Loss(at_ns, pod, cause, began_ns, at_ns)

    def _mark_cause(self, node: int, at_ns: int) -> tuple[Cause, int]:
        """Return why a node was marked at this time, and since when."""
        active = self._active_faults(node, at_ns)
        for effect, cause in _SILENCING.items():
            if effect in active:
                if cause is Cause.NODE_DOWN:
                    return self._outage_cause(node, at_ns), active[effect]
                return cause, active[effect]
        if at_ns == 0:
            return Cause.NOT_READY, at_ns  # The node is unhealthy in the input.
        return Cause.HEARTBEATS, at_ns  # The detector has given up on a node that is up.

    def _outage_cause(self, node: int, at_ns: int) -> Cause:
        return Cause.SPOT if self._warned_ns.get(node, NEVER) <= at_ns else Cause.NODE_DOWN

    def _failed_readiness(self) -> Iterator[Loss]:
        health = self._world.sink.columns("health")
        for row in np.flatnonzero((health["pod_row"] >= 0) & (health["condition"] != "Ready")).tolist():
            yield self._failed_probe(health["pod_row"].item(row), health["time_ns"].item(row))

    def _failed_probe(self, pod: int, at_ns: int) -> Loss:
        hangs = [hang.start_ns for hang in self._hangs.get(pod, ()) if hang.start_ns <= at_ns <= hang.end_ns]
        if hangs:
            return Loss(at_ns, pod, Cause.HANG, max(hangs), at_ns)
        return Loss(at_ns, pod, Cause.PROBE, at_ns, at_ns)

    def _exits_and_evictions(self) -> Iterator[Loss]:
        """Yield the losses in the table `healing`. Skip the actions that are no failure, such as drains."""
        healing = self._world.sink.columns("healing")
        is_chosen = np.isin(healing["pod_row"], self._stays.pod) & healing["success"].astype(np.bool_)
        columns = (healing[name][is_chosen].tolist() for name in ("time_ns", "pod_row", "node_row", "reason"))
        for at_ns, pod, node, reason in zip(*columns, strict=True):
            if reason in _EXIT_CAUSES:
                yield Loss(at_ns, pod, _EXIT_CAUSES[reason], at_ns, at_ns)
            elif reason.endswith(" probe failed"):
                yield self._failed_probe(pod, at_ns)
            elif reason != "rollout" and (warned_ns := self._warned_ns.get(node, NEVER)) <= at_ns:
                # After a spot warning, any other eviction from the node is due to the interruption.
                yield Loss(at_ns, pod, Cause.SPOT, warned_ns, warned_ns)
            elif reason.startswith("taint "):
                began_ns = self._active_faults(node, at_ns).get("taint", at_ns)
                yield Loss(at_ns, pod, Cause.TAINT, began_ns, began_ns)
            elif reason == "node deleted":
                began_ns = self._deleted_ns(node, at_ns)
                yield Loss(at_ns, pod, Cause.NODE_DELETED, began_ns, began_ns)

    def _deleted_ns(self, node: int, collected_ns: int) -> int:
        """Return when the Node object was deleted, by a fault or by a controller."""
        events = self._world.sink.columns("node_scaling")
        times_ns = events["time_ns"][(events["node_row"] == node) & (events["action"] == "scale-down")]
        return int(times_ns[-1]) if len(times_ns) else collected_ns

    def _pods_on(self, node: int, start_ns: int, end_ns: int) -> Iterator[tuple[int, int]]:
        """Return each replica that was on a node in an interval, with the first such time."""
        stays = self._stays
        rows = self._by_node[self._node_starts[node] : self._node_starts[node + 1]]
        from_ns = np.maximum(stays.bound_ns[rows], start_ns)
        # A pod that is evicted at the moment of the failure counts, because the failure may be the reason.
        is_present = (from_ns < end_ns) & (from_ns <= stays.evicted_ns[rows])
        return zip(stays.pod[rows[is_present]].tolist(), from_ns[is_present].tolist(), strict=True)

    def _active_faults(self, node: int, at_ns: int) -> dict[str, int]:
        """Return the start of each effect that a node has at a time."""
        rows = self._fault_rows[self._fault_starts[node] : self._fault_starts[node + 1]]
        rows = rows[(self._faults["start_ns"][rows] <= at_ns) & (at_ns < self._faults["end_ns"][rows])]
        # The rows are reversed so that the earliest fault of each effect is kept.
        return {fault.effect: fault.start_ns for fault in map(self._fault, reversed(rows.tolist()))}

    def _fault(self, row: int) -> _Fault:
        faults = self._faults
        return _Fault(faults["start_ns"].item(row), faults["end_ns"].item(row), faults["detail"][row])
