"""What the cluster does between two calls of `advance`: it starts, stops, resizes and moves replicas.

A change that leaves everything as it is has no effect at all, not even on the rounding of later times.
"""

import math

from k8slab.kernels._numba.jit import no_refcount_kernel
from k8slab.kernels.arrays import Floats, Ints
from k8slab.kernels.call_graph.calls import let_go
from k8slab.kernels.call_graph.choices import QUOTA_PHASE, draw
from k8slab.kernels.call_graph.cpu import settle, share_node, update_speeds
from k8slab.kernels.call_graph.ordering import heap_without_first
from k8slab.kernels.call_graph.records import NONE, QUOTA_PERIOD_S, Graph, Records, Replica, ReplicaChange
from k8slab.kernels.runtime.keyed_random import mixed


@no_refcount_kernel
def _lose_calls(graph: Graph, replica: Replica) -> None:
    """Let a replica forget its calls. Those that await their own calls notice the new `life` when they go on."""
    while replica.first_running != NONE:
        index = replica.first_running
        replica.first_running = heap_without_first(graph, index)
        let_go(graph, index)
    for _ in range(replica.queued_count):
        index = replica.first_queued
        replica.first_queued = graph.calls[index].sibling
        let_go(graph, index)
    graph.tallies[replica.service].dropped += replica.held_count
    replica.running_count = 0
    replica.queued_count = 0
    replica.held_count = 0
    replica.life += 1


@no_refcount_kernel
def _leave_node(graph: Graph, index: int, now_s: float) -> None:
    """Take a settled replica off its node, whose other replicas get its cores."""
    replica = graph.replicas[index]
    replica.is_paused = True
    update_speeds(graph, index, now_s)
    node = graph.nodes[replica.node]
    if node.first_replica == index:
        node.first_replica = replica.next_on_node
        return
    previous = node.first_replica
    while graph.replicas[previous].next_on_node != index:
        previous = graph.replicas[previous].next_on_node
    graph.replicas[previous].next_on_node = replica.next_on_node


@no_refcount_kernel
def _set_limit(graph: Graph, index: int, limit: float, now_s: float) -> None:
    """Give a replica a full quota of a new limit. The periods of each replica begin at their own times."""
    replica = graph.replicas[index]
    phase_s = QUOTA_PERIOD_S * draw(mixed(graph.engine[0].seed, QUOTA_PHASE), index)
    replica.period_end_s = phase_s + (math.floor((now_s - phase_s) / QUOTA_PERIOD_S) + 1) * QUOTA_PERIOD_S
    replica.limit = limit
    replica.quota = limit * QUOTA_PERIOD_S
    replica.is_throttled = False


@no_refcount_kernel
def _change_replica(graph: Graph, change: ReplicaChange, now_s: float) -> None:
    """Apply one change. Only a working replica is on the list of its node."""
    index = change.replica
    replica = graph.replicas[index]
    settle(replica, now_s)
    if change.is_restarted or not change.is_working:
        _lose_calls(graph, replica)
        replica.is_throttled = False
    if replica.is_working:
        _leave_node(graph, index, now_s)
    replica.is_working = change.is_working
    replica.is_paused = change.is_paused
    if not change.is_working:
        return

    replica.node = change.node
    replica.weight = change.weight
    if change.limit != replica.limit:
        _set_limit(graph, index, change.limit, now_s)
    node = graph.nodes[replica.node]
    replica.next_on_node = node.first_replica
    node.first_replica = index
    update_speeds(graph, index, now_s)


@no_refcount_kernel
def change_replicas(graph: Graph, changes: Records[ReplicaChange], now_s: float) -> None:
    """Give some replicas their new states."""
    for position in range(len(changes)):
        change = changes[position]
        replica = graph.replicas[change.replica]
        replica.zone = change.zone
        has_same_cpu = change.node == replica.node and change.weight == replica.weight and change.limit == replica.limit
        goes_on = has_same_cpu and change.is_paused == replica.is_paused and not change.is_restarted
        if change.is_working != replica.is_working or (change.is_working and not goes_on):
            _change_replica(graph, change, now_s)


@no_refcount_kernel
def change_nodes(graph: Graph, indices: Ints, cores: Floats, now_s: float) -> None:
    """Set the cores that the replicas of some nodes can use together."""
    for position in range(len(indices)):
        node = graph.nodes[indices[position]]
        if node.cores != cores[position]:
            node.cores = cores[position]
            share_node(graph, node, NONE, now_s)


@no_refcount_kernel
def settle_replicas(graph: Graph, now_s: float) -> None:
    """Bring the counters of all replicas up to date."""
    for index in range(len(graph.replicas)):
        if graph.replicas[index].running_count > 0:
            settle(graph.replicas[index], now_s)
