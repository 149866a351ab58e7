"""How fast the calls of a replica compute.

The running calls of a replica share its speed equally, and each can use one core at most. A CPU limit is a quota for
each period: the replica runs at full speed until the quota is spent, and then stands still until the period ends. If
the replicas of a node want more cores than it has, they share them in proportion to their requests.

To change a replica, call `settle`, make the change, and call `update_speeds`.
"""

import math
from typing import Final

from k8slab.kernels._numba.jit import inlined_kernel, no_refcount_kernel
from k8slab.kernels.call_graph.choices import cpu_time_s
from k8slab.kernels.call_graph.ordering import heap_with, replica_slot, set_timer
from k8slab.kernels.call_graph.records import (
    CALL_IS_COMPUTED,
    NONE,
    QUOTA_IS_REFILLED,
    QUOTA_PERIOD_S,
    QUOTA_RUNS_OUT,
    Graph,
    Node,
    Replica,
)

# Smaller differences of times and of cores are rounding errors.
_ROUNDING_S: Final = 1e-9
_ROUNDING_CORES: Final = 1e-6


@inlined_kernel
def settle(replica: Replica, now_s: float) -> None:
    """Bring the clock, the quota and the counters of a replica up to date."""
    elapsed_s = now_s - replica.settled_s
    used_s = replica.speed * elapsed_s
    replica.settled_s = now_s
    if replica.running_count > 0:
        replica.used_s += used_s
        replica.occupied_s += (replica.running_count + replica.queued_count) * elapsed_s
        replica.clock += used_s / replica.running_count
    if replica.limit == math.inf:
        return
    if now_s < replica.period_end_s:
        replica.quota -= used_s
        return

    whole_periods = math.floor((now_s - replica.period_end_s) / QUOTA_PERIOD_S)
    period_start_s = replica.period_end_s + whole_periods * QUOTA_PERIOD_S
    replica.period_end_s = period_start_s + QUOTA_PERIOD_S
    replica.quota = replica.limit * QUOTA_PERIOD_S - replica.speed * (now_s - period_start_s)
    replica.is_period_counted = replica.running_count > 0
    if replica.is_period_counted:
        replica.busy_periods += whole_periods + 1


@inlined_kernel
def start_computing(graph: Graph, replica: Replica, index: int) -> None:
    """Give a call a thread of a settled replica."""
    call = graph.calls[index]
    needed_s = cpu_time_s(call.seed, graph.routes[call.route].cpu_s, graph.services[call.service].sigma)
    if replica.running_count == 0:
        replica.clock = 0.0  # A small reading keeps its precision.
    if not replica.is_period_counted:
        replica.is_period_counted = True
        replica.busy_periods += 1
    replica.running_count += 1
    replica.first_running = heap_with(graph, replica.first_running, index, replica.clock + needed_s)


@inlined_kernel
def _quota_end_s(replica: Replica, now_s: float) -> float:
    """Return when a settled replica runs out of quota at its present speed, or infinity."""
    end_s = now_s + max(replica.quota, 0.0) / replica.speed
    if end_s < replica.period_end_s - _ROUNDING_S:
        return end_s
    # The quota lasts for this period. Above the limit, the speed spends the next period's full quota early.
    if replica.speed > replica.limit + _ROUNDING_CORES:
        return replica.period_end_s + replica.limit * QUOTA_PERIOD_S / replica.speed
    return math.inf


@no_refcount_kernel
def _set_speed(graph: Graph, index: int, speed: float, now_s: float) -> None:
    """Give a settled replica a speed, and set its timer for what happens to it next."""
    replica = graph.replicas[index]
    replica.speed = speed
    at_s = math.inf
    if replica.is_throttled:
        replica.next_event = QUOTA_IS_REFILLED
        at_s = now_s if replica.quota > 0 else max(replica.period_end_s, now_s)
    elif speed > 0:
        replica.next_event = CALL_IS_COMPUTED
        left_s = max(graph.calls[replica.first_running].key - replica.clock, 0.0)
        at_s = now_s + left_s * replica.running_count / speed
        if replica.limit < math.inf:
            quota_end_s = _quota_end_s(replica, now_s)
            if quota_end_s < at_s - _ROUNDING_S:
                replica.next_event = QUOTA_RUNS_OUT
                at_s = quota_end_s
    set_timer(graph, replica_slot(graph, index), at_s)


@inlined_kernel
def _cores_per_weight(graph: Graph, node: Node) -> float:
    """Return what a full node gives to each unit of weight. Replicas that want less leave the rest to the others."""
    level = 0.0
    while True:
        cores = node.cores
        unsatisfied_weight = 0.0
        index = node.first_replica
        while index != NONE:
            replica = graph.replicas[index]
            if replica.wanted <= level * replica.weight:
                cores -= replica.wanted
            else:
                unsatisfied_weight += replica.weight
            index = replica.next_on_node
        if unsatisfied_weight == 0 or cores / unsatisfied_weight <= level:
            return level
        level = cores / unsatisfied_weight


@no_refcount_kernel
def share_node(graph: Graph, node: Node, changed: int, now_s: float) -> None:
    """Give each replica of a node its speed. The replica `changed` gets a new timer even if its speed stays."""
    node.is_full = node.wanted > node.cores + _ROUNDING_CORES
    level = _cores_per_weight(graph, node) if node.is_full else math.inf
    index = node.first_replica
    while index != NONE:
        replica = graph.replicas[index]
        speed = min(replica.wanted, level * replica.weight)
        if speed != replica.speed or index == changed:
            settle(replica, now_s)
            _set_speed(graph, index, speed, now_s)
        index = replica.next_on_node


@inlined_kernel
def update_speeds(graph: Graph, index: int, now_s: float) -> None:
    """Set the speeds after a settled replica has changed. Its neighbors are visited only if the node is or was full."""
    replica = graph.replicas[index]
    node = graph.nodes[replica.node]
    wanted = 0.0 if replica.is_throttled or replica.is_paused else float(replica.running_count)
    # A full node gives a replica its share by weight. If that was less than it wanted, and still is, nothing changes.
    has_same_share = wanted == replica.wanted or replica.speed < min(wanted, replica.wanted)
    node.wanted += wanted - replica.wanted
    replica.wanted = wanted
    if has_same_share:
        _set_speed(graph, index, replica.speed, now_s)
    elif node.is_full or node.wanted > node.cores + _ROUNDING_CORES:
        share_node(graph, node, index, now_s)
    else:
        _set_speed(graph, index, wanted, now_s)
