"""OOM kills above a memory limit, and node-pressure evictions.

The rules are those of the kubelet's eviction manager (pkg/kubelet/eviction) with a hard threshold. A node's allocatable
memory already excludes that threshold, so the node is "short" of memory once its pods use more than is allocatable. To
"relieve" a node is to evict pods until it is no longer short. The "peak" of a pod is the highest usage that it can have
at any time. Pods and nodes are identified by their rows in the cluster state.
"""

from collections import Counter
from typing import Final, NamedTuple

import numpy as np

from k8slab.application.health.pod_restarts import PodRestarts
from k8slab.application.pod_autoscaling.vertical_containers import MemoryKill
from k8slab.application.runtime.calendar import Rank
from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.domain.cluster.columns import NEVER, Taint
from k8slab.domain.cluster.resources import MEMORY
from k8slab.domain.cluster.state_codes import FAILED
from k8slab.domain.disruption.descheduler_policy import SYSTEM_CRITICAL
from k8slab.domain.health.node_lifecycle.node_taints import MEMORY_PRESSURE
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.metrics.run_tables import emit_event, emit_healing
from k8slab.domain.ports.state import is_terminating
from k8slab.simulation.disruption.evictor import ensure_evictor, pods_of_kind
from k8slab.simulation.overcommit.delivered import DeliveredUsage, capacity_for_pods
from k8slab.simulation.overcommit.headroom import Headroom
from k8slab.state.tables import Column
from k8slab.units import format_amount
lazy from k8slab.simulation.runtime.world import World

# The reasons in the table `healing`.
OOM_KILLED: Final = "OOMKilled"
LOW_ON_MEMORY: Final = "memory pressure"
# The kubelet's evictionMonitoringPeriod, and its default evictionPressureTransitionPeriod.
MONITORING_NS: Final = 10 * SECOND_NS
TRANSITION_NS: Final = 300 * SECOND_NS
# A container is not killed or evicted for its usage before this age, so no pod can fail endlessly at one instant.
ALLOCATION_NS: Final = SECOND_NS
# A Job's default backoffLimit. It also applies to the pods of traces and streams, which would otherwise never end.
RETRIES: Final = 6
_TAINT: Final = Taint(MEMORY_PRESSURE, "", "NoSchedule")
_OOM_EXIT_CODE: Final = 137
# The journal events after which a node must be checked.
_RAISES_USAGE: Final = ("BOUND", "RESTARTED", "POD_UPDATED")


def eviction_order(used: Floats, requests: Ints, priority: Ints) -> Ints:
    """Rank pods as the kubelet does: those above their requests first, then by priority, then by the excess.

    >>> eviction_order(np.array([1.0, 9.0, 3.0, 5.0]), np.array([2, 2, 2, 2]), np.array([0, 7, 1, 1])).tolist()
    [3, 2, 1, 0]
    """
    return np.lexsort((requests - used, priority, used <= requests))


class Pressure(NamedTuple):
    """An interval in which a node had the taint. One that outlasts the run ends at NEVER."""

    node: int
    start_ns: int
    end_ns: int


class MemoryEnforcer:
    """Kills and evicts pods for their memory usage, and taints the nodes that are short of memory.

    While some node is tight, a node is checked when a container starts on it. Only if the peaks of its pods could
    exceed a limit or its memory is it also checked at each of their samples.

    kills, evictions : their number by pod row
    stops            : each kill and eviction, by its pod row, time and reason in the table `healing`
    given_up         : the pods without a workload that failed after their last retry
    unrelieved       : the nodes that remained short, because the kubelet does not evict critical pods
    highest_overuse  : the highest ratio of usage to requests on a node that was short and had requests
    last_retry_ns    : when a pod with a run time was last killed or evicted
    """

    name = "kubelet-memory"
    rank: int = Rank.KUBELET
    # `Headroom` ends a fast-forward interval before a node becomes tight.
    watches_pods = False
    watches_nodes = False

    def __init__(self, world: World, delivered: DeliveredUsage, headroom: Headroom, restarts: PodRestarts) -> None:
        self._world = world
        self._state = world.state
        self._limits = delivered.memory_limits
        self._containers = delivered.containers
        self._headroom = headroom
        headroom.add_enforcer(MEMORY)
        self._restarts = restarts
        self._evictor, _ = ensure_evictor(world)
        self._memory = world.state.schema.index(MEMORY)
        # The version of the state up to which the journal has been read.
        self._seen = world.state.version
        # By node, the time of its next check, or NEVER.
        self._due_ns = Column(np.int64)
        # The earliest time in `_due_ns` and `_relief_ns`. `_check_by` lowers it, and `run_once` computes it anew.
        self._next_ns = 0
        # By tainted node, its index in `pressures` and the time at which the taint ends.
        self._open: dict[int, int] = {}
        self._relief_ns: dict[int, int] = {}
        self.pressures: list[Pressure] = []
        self.kills: Counter[int] = Counter()
        self.evictions: Counter[int] = Counter()
        self.stops: dict[tuple[int, int, str], MemoryKill] = {}
        self.given_up: list[int] = []
        self.unrelieved: set[int] = set()
        self.highest_overuse = 0.0
        self.last_retry_ns: int | None = None

    def pressed_nodes(self, at_ns: int) -> Ints:
        """Return the nodes that had the taint at a time."""
        return np.array([item.node for item in self.pressures if item.start_ns <= at_ns < item.end_ns], dtype=np.int64)

    def next_ns(self, now_ns: int) -> int | None:
        if self._seen != self._state.version:
            if self._headroom.is_tight(MEMORY):
                return now_ns
            self._seen = self._state.version
        return None if self._next_ns == NEVER else self._next_ns

    def run_once(self, now_ns: int) -> None:
        self._read_journal(now_ns)
        if self._next_ns > now_ns:
            return

        # Take the nodes that are due. `_check` gives a node a new time if it needs another check.
        (nodes,) = (self._due_ns.view <= now_ns).nonzero()
        self._due_ns.view[nodes] = NEVER
        for node in sorted(node for node, at_ns in self._relief_ns.items() if at_ns <= now_ns):
            self._end_pressure(node, now_ns)
        kubelets = self._world.kubelets
        # A partitioned node is checked again later, because the control plane would not learn what its kubelet does. A
        # node that is down is skipped: its pods restart when it returns, which causes a check.
        self._due_ns.view[nodes[kubelets.partitioned(nodes)]] = now_ns + MONITORING_NS
        nodes = nodes[self._state.node_alive[nodes] & ~kubelets.unreachable(nodes)]
        if len(nodes):
            self._check(nodes, now_ns)
        self._next_ns = min([int(self._due_ns.view.min(initial=NEVER)), *self._relief_ns.values()])

    def _read_journal(self, now_ns: int) -> None:
        """Plan a check for each new node, and for each node on which a pod has started or changed."""
        state = self._state
        if added := state.node_count - len(self._due_ns.view):
            self._due_ns.extend(added, now_ns)
        for change in state.changes(self._seen):
            if change.event_type in _RAISES_USAGE:
                rows = change.pod_rows[state.pod_node[change.pod_rows] >= 0]
                self._check_by(rows, np.maximum(self._allocated_ns(rows), now_ns))
        self._seen = state.version

    def _allocated_ns(self, rows: Ints) -> Ints:
        """Return when each pod's usage starts to count: ALLOCATION_NS after its start, or NEVER if it does not run."""
        return np.asarray(np.minimum(self._state.pod_runs_ns[rows], NEVER - ALLOCATION_NS) + ALLOCATION_NS)

    def _check_by(self, rows: Ints, at_ns: Ints) -> None:
        """Check the node of each of these bound pods at its time, or earlier."""
        np.minimum.at(self._due_ns.view, self._state.pod_node[rows], at_ns)
        self._next_ns = min(self._next_ns, int(at_ns.min(initial=NEVER)))

    def _check(self, nodes: Ints, now_ns: int) -> None:
        """Kill the pods on these nodes that exceed a limit, relieve the nodes that are short, and plan later checks."""
        state = self._state
        usage = self._world.usage
        capacity = capacity_for_pods(state, self._memory)

        # `rows` has the pods on the nodes. `limits`, `peaks`, `node_of` and `used` have one entry per pod in `rows`.
        # When `rows` is filtered, so are those that are still needed. `capacity` has one entry per node of the cluster.
        rows = state.pods_on(nodes)
        limits = self._limits.of(rows)
        peaks = usage.peak(rows, self._memory)
        node_of = state.pod_node[rows]

        # Step 1: keep only the pods on nodes at risk. A node is at risk if the peaks of its pods add up to more than
        # its capacity, or if one of its pods can exceed a limit.
        peaks_by_node = np.bincount(node_of, peaks, len(capacity))
        is_at_risk = peaks_by_node > capacity
        may_exceed_limit = (peaks > limits) | self._containers.may_exceed(rows, MEMORY)
        is_at_risk[node_of[may_exceed_limit]] = True
        is_on_node_at_risk = is_at_risk[node_of]
        if not is_on_node_at_risk.any():
            return
        rows = rows[is_on_node_at_risk]
        limits = limits[is_on_node_at_risk]
        node_of = node_of[is_on_node_at_risk]

        # Step 2: plan the next checks. A pod is young until its containers have run for ALLOCATION_NS. It counts as
        # using nothing, and is checked when that time is up. Any other pod is checked again when its usage changes.
        allocated_ns = self._allocated_ns(rows)
        is_young = allocated_ns > now_ns
        self._check_by(rows[is_young], allocated_ns[is_young])
        self._check_by(rows[~is_young], usage.next_change_ns(rows[~is_young], self._memory, now_ns))

        # Step 3: kill the pods that exceed a limit.
        used = np.where(is_young, 0.0, usage.by_resource(rows, [self._memory], now_ns)[0])
        is_killed = used > limits
        # A single container can exceed its own limit while the pod stays below the pod's limit.
        if (is_container_at_risk := self._containers.may_exceed(rows, MEMORY) & ~is_young).any():
            moments = self._containers.now(rows[is_container_at_risk], MEMORY, now_ns)
            excess_by_container = self._containers.excess(moments, MEMORY, used[is_container_at_risk])
            is_killed[is_container_at_risk] |= excess_by_container.any(axis=1)
        if is_killed.any():
            self._kill(rows[is_killed], used[is_killed], now_ns)
            rows = rows[~is_killed]
            used = used[~is_killed]
            node_of = node_of[~is_killed]

        # Step 4: relieve the nodes that are still short, and check them again in the next monitoring period.
        used_by_node = np.bincount(node_of, used, len(capacity))
        for short_node in np.flatnonzero(used_by_node > capacity).tolist():
            # An OOM kill is immediate, but the kubelet evicts only at the multiples of its monitoring period.
            if now_ns % MONITORING_NS == 0:
                self._relieve(
                    short_node,
                    rows[node_of == short_node],
                    used[node_of == short_node],
                    capacity.item(short_node),
                    now_ns,
                )
            next_ns = now_ns - now_ns % MONITORING_NS + MONITORING_NS
            self._due_ns.view[short_node] = min(self._due_ns.view[short_node], next_ns)

    # -- Kills and evictions ---------------------------------------------------------------

    def _kill(self, rows: Ints, used: Floats, now_ns: int) -> None:
        """Kill containers of these pods. A pod restarts, unless it has no retry left and fails."""
        self.kills.update(rows.tolist())
        # The pods are grouped by the text that names their killed containers, because one event has one such text.
        by_detail: dict[str, list[int]] = {}
        for row, amount in zip(rows.tolist(), used.tolist(), strict=True):
            killed = self._containers.killed(row, amount, now_ns)
            self.stops[row, now_ns, OOM_KILLED] = MemoryKill(row, now_ns, None, killed)
            by_detail.setdefault(", ".join(f"container {name}" for name in killed), []).append(row)
        for detail, listed in by_detail.items():
            killed_rows = np.array(listed)
            gives_up = self._count_retry(killed_rows, now_ns)
            ended = ", ".join(filter(None, (detail, f"exit code {_OOM_EXIT_CODE}")))
            self._fail(killed_rows[gives_up], "end", OOM_KILLED, ended, now_ns)
            if not gives_up.all():
                self._restarts.exited(killed_rows[~gives_up], OOM_KILLED, now_ns, _OOM_EXIT_CODE, detail)

    def _relieve(self, node: int, rows: Ints, used: Floats, capacity: float, now_ns: int) -> None:
        """Taint a node, and evict its pods in order until the others fit."""
        state = self._state
        self._begin_pressure(node, used.sum(), capacity, now_ns)
        requests = state.pod_request[rows, self._memory]
        if requests.any():
            self.highest_overuse = max(self.highest_overuse, float(used.sum() / requests.sum()))

        victim_indices = self._choose_victims(node, rows, used, requests, capacity)
        victims = rows[victim_indices]
        for row, amount in zip(victims.tolist(), used[victim_indices].tolist(), strict=True):
            by_container = self._containers.memory_by_name(row, amount, now_ns)
            self.stops[row, now_ns, LOW_ON_MEMORY] = MemoryKill(row, now_ns, int(amount), by_container)
        self.evictions.update(victims.tolist())
        # An evicted pod has failed, which counts against the backoff limit of its Job.
        fails = self._count_retry(victims, now_ns) | pods_of_kind(self._world, "Job", victims)
        self._fail(victims[fails], "evict", LOW_ON_MEMORY, "", now_ns)
        self._evictor.delete(victims[~fails], LOW_ON_MEMORY, now_ns, grace_ns=0)

    def _choose_victims(self, node: int, rows: Ints, used: Floats, requests: Ints, capacity: float) -> Ints:
        """Return the pods to evict, in order, as indices into `rows`. Note the node if they cannot free enough."""
        state = self._state
        ranked = eviction_order(used, requests, state.pod_priority[rows].astype(np.int64))
        is_critical = self._is_critical(rows)
        evictable = ranked[~is_critical[ranked]]
        shortfall = used.sum() - capacity
        if used[evictable].sum() < shortfall:
            self.unrelieved.add(node)
        # A pod must go if the pods before it in the order do not free enough.
        freed_before = np.cumsum(used[evictable]) - used[evictable]
        needed = evictable[freed_before < shortfall]
        # A terminating pod frees its memory without being evicted again.
        return np.asarray(needed[~is_terminating(state, rows[needed])])

    def _is_critical(self, rows: Ints) -> Mask:
        """Return bool[n]: static pods, which their node owns, and pods with a system priority."""
        pods = self._state.pod_columns(rows)
        specs = pods.specs.compact()
        is_static = [spec.owner is not None and spec.owner.kind == "Node" for spec in specs.values]
        return np.asarray(np.array([*is_static, False])[specs.codes] | (pods.priority >= SYSTEM_CRITICAL))

    def _count_retry(self, rows: Ints, now_ns: int) -> Mask:
        """Note that these pods are stopped, and return bool[n]: those that have no retry left."""
        has_run_time = self._world.kubelets.lifetime(rows) < NEVER
        if has_run_time.any():
            self.last_retry_ns = now_ns
        stops = np.array([self.kills[row] + self.evictions[row] for row in rows.tolist()], dtype=np.int64)
        gives_up: Mask = has_run_time & (self._state.pod_owner[rows] < 0) & (stops > RETRIES)
        self.given_up += rows[gives_up].tolist()
        return gives_up

    def _fail(self, rows: Ints, action: str, reason: str, detail: str, now_ns: int) -> None:
        if not len(rows):
            return
        nodes = self._state.pod_node[rows].astype(np.int64)
        self._state.finish(np.sort(rows), FAILED)
        emit_healing(self._world.sink, now_ns, action, reason, detail, pod=rows, node=nodes)

    # -- The taint ---------------------------------------------------------------------------

    def _begin_pressure(self, node: int, used: float, capacity: float, now_ns: int) -> None:
        taints = self._state.node_taints(node)
        if _TAINT not in taints:
            self._state.update_node(node, taints=(*taints, _TAINT))
        self._relief_ns[node] = now_ns + TRANSITION_NS
        if node not in self._open:
            self._open[node] = len(self.pressures)
            self.pressures.append(Pressure(node, now_ns, NEVER))
            detail = f"pods used {format_amount(MEMORY, int(used))} of {format_amount(MEMORY, int(capacity))}"
            emit_event(self._world.sink, now_ns, self.name, "NodeHasInsufficientMemory", detail, node=node)

    def _end_pressure(self, node: int, now_ns: int) -> None:
        del self._relief_ns[node]
        index = self._open.pop(node)
        self.pressures[index] = self.pressures[index]._replace(end_ns=now_ns)
        if self._state.node_alive[node]:
            kept = tuple(taint for taint in self._state.node_taints(node) if taint != _TAINT)
            self._state.update_node(node, taints=kept)
            emit_event(self._world.sink, now_ns, self.name, "NodeHasSufficientMemory", "", node=node)
