"""The life of a call.

1. `send` chooses a replica, and puts the call on the network.
2. `receive` gives it a thread of the replica, or queues, rejects or loses it.
3. When it has computed, `proceed` makes its own calls, one group after another, and then replies.
4. `finish` runs when the caller has the reply, or gives up. It counts the call, and retries it or lets the caller
   proceed. A callee does not learn that its caller has given up, and keeps working.
"""

import math

import numpy as np

from k8slab.kernels._numba.jit import inlined_kernel, no_refcount_kernel
from k8slab.kernels.call_graph.choices import FIRST_ROUTE, RETRY, call_count, choose_replica
from k8slab.kernels.call_graph.cpu import settle, start_computing, update_speeds
from k8slab.kernels.call_graph.ordering import heap_with, set_timer, timeout_slot, timer_s
from k8slab.kernels.call_graph.records import BUCKET_COUNT, BUCKETS_PER_LOG, NONE, SHORTEST_BUCKET_S, Call, Graph
from k8slab.kernels.runtime.keyed_random import mixed


@inlined_kernel
def _free_if_unused(graph: Graph, index: int) -> None:
    call = graph.calls[index]
    if not (call.is_held or call.is_awaited):
        engine = graph.engine[0]
        call.sibling = engine.first_free
        engine.first_free = index
        engine.free_count += 1


@inlined_kernel
def let_go(graph: Graph, index: int) -> None:
    """End the callee's side of a call. If the caller still awaits it, that goes on until the timeout."""
    graph.calls[index].is_held = False
    _free_if_unused(graph, index)


@inlined_kernel
def _is_lost(graph: Graph, call: Call) -> bool:
    """Return whether the replica has lost its calls since it received this one."""
    return call.replica_life != graph.replicas[call.replica].life


@inlined_kernel
def _transmit(graph: Graph, index: int, now_s: float) -> None:
    """Put a call or its reply on the network."""
    engine = graph.engine[0]
    call = graph.calls[index]
    graph.tallies[call.service].network_s += call.one_way_s
    engine.first_message = heap_with(graph, engine.first_message, index, now_s + call.one_way_s)


@inlined_kernel
def _start_awaiting(graph: Graph, index: int) -> None:
    """Add a call to its service's list of awaited calls."""
    call = graph.calls[index]
    service = graph.services[call.service]
    call.is_awaited = True
    call.older = service.newest
    call.newer = NONE
    if service.newest == NONE:
        service.oldest = index
    else:
        graph.calls[service.newest].newer = index
    service.newest = index
    if call.replica != NONE:
        graph.replicas[call.replica].awaited_count += 1
    # A timer that is still set for a finished call is merely early. It is set again when it fires.
    slot = timeout_slot(graph, call.service)
    if timer_s(graph, slot) == math.inf:
        set_timer(graph, slot, call.sent_s + service.timeout_s)


@inlined_kernel
def _stop_awaiting(graph: Graph, call: Call) -> None:
    """Reverse `_start_awaiting`."""
    service = graph.services[call.service]
    call.is_awaited = False
    if call.older == NONE:
        service.oldest = call.newer
    else:
        graph.calls[call.older].newer = call.newer
    if call.newer == NONE:
        service.newest = call.older
    else:
        graph.calls[call.newer].older = call.older
    if call.replica != NONE:
        graph.replicas[call.replica].awaited_count -= 1


@no_refcount_kernel
def send(graph: Graph, parent: int, route_index: int, seed: np.uint64, now_s: float) -> int:
    """Make a first attempt on a route, and return its index. The parent of a user's request is NONE."""
    engine = graph.engine[0]
    index = engine.first_free
    call = graph.calls[index]
    engine.first_free = call.sibling
    engine.free_count -= 1

    route = graph.routes[route_index]
    call.route = route_index
    call.service = route.service
    call.parent = parent
    call.seed = seed
    call.attempt = 0
    call.sent_s = now_s
    call.first_sent_s = now_s
    call.next_route = route.first_route
    call.repeats_left = 0
    call.awaited_count = 0
    call.is_held = True
    graph.tallies[route.service].started += 1
    graph.route_calls[route_index] += 1

    caller_zone = NONE if parent == NONE else graph.replicas[graph.calls[parent].replica].zone
    call.replica = choose_replica(graph, route.service, caller_zone, seed)
    # Without an endpoint, the connection is refused at once.
    call.has_failed = call.replica == NONE
    call.is_reply = call.has_failed
    call.one_way_s = 0.0
    if call.has_failed:
        graph.tallies[route.service].dropped += 1
    elif caller_zone != NONE:
        call.one_way_s = graph.round_trips_s[caller_zone, graph.replicas[call.replica].zone] / 2
    _start_awaiting(graph, index)
    _transmit(graph, index, now_s)
    return index


@inlined_kernel
def _reply(graph: Graph, index: int, now_s: float) -> None:
    call = graph.calls[index]
    if call.is_awaited:
        call.is_reply = True
        _transmit(graph, index, now_s)
    else:
        let_go(graph, index)


@no_refcount_kernel
def receive(graph: Graph, index: int, now_s: float) -> None:
    """Hand a call to its replica."""
    call = graph.calls[index]
    replica = graph.replicas[call.replica]
    service = graph.services[call.service]
    if not replica.is_working:
        graph.tallies[call.service].dropped += 1
        let_go(graph, index)
        return
    if replica.held_count >= service.max_in_flight:
        graph.tallies[call.service].dropped += 1
        # If most of the held calls wait for replies, the cause of the rejection lies in a later service.
        awaiting_count = replica.held_count - replica.running_count - replica.queued_count
        if 2 * awaiting_count > replica.held_count:
            graph.tallies[call.service].backed_up += 1
        call.has_failed = True
        _reply(graph, index, now_s)
        return

    call.replica_life = replica.life
    replica.held_count += 1
    settle(replica, now_s)
    if replica.running_count < service.threads:
        start_computing(graph, replica, index)
        update_speeds(graph, call.replica, now_s)
        return

    call.sibling = NONE
    if replica.queued_count == 0:
        replica.first_queued = index
    else:
        graph.calls[replica.last_queued].sibling = index
    replica.last_queued = index
    replica.queued_count += 1


@no_refcount_kernel
def proceed(graph: Graph, index: int, now_s: float) -> None:
    """Let a call that has computed and awaits nothing make its next calls. If it has none or has failed, it replies."""
    call = graph.calls[index]
    if _is_lost(graph, call):
        let_go(graph, index)
        return
    end_route = graph.routes[call.route].end_route
    # The call goes through its routes in order, and takes each a drawn number of times.
    while not call.has_failed:
        if call.repeats_left > 0:  # Send the next call of the current route. After a sequential one, await its reply.
            route = call.next_route - 1
            call.repeats_left -= 1
            call.awaited_count += 1
            send(graph, index, route, mixed(mixed(call.seed, FIRST_ROUTE + route), call.repeats_left), now_s)
            if not graph.routes[route].is_parallel:
                return
        elif call.next_route < end_route and (call.awaited_count == 0 or graph.routes[call.next_route].is_parallel):
            # Begin the next route. A sequential one cannot begin while replies are awaited.
            call.repeats_left = call_count(call.seed, call.next_route, graph.routes[call.next_route].count)
            call.next_route += 1
        elif call.awaited_count > 0:
            return  # All calls of a parallel group have been sent, and the last reply continues from here.
        else:
            break
    graph.replicas[call.replica].held_count -= 1
    _reply(graph, index, now_s)


@no_refcount_kernel
def _count(graph: Graph, row: int, call: Call, elapsed_s: float, has_failed: bool) -> None:
    """Add a finished call or request to a tally and its histogram. A failure counts as at least the timeout."""
    tally = graph.tallies[row]
    tally.finished += 1
    if has_failed:
        tally.failed += 1
        elapsed_s = max(elapsed_s, graph.services[call.service].timeout_s)
    if has_failed or elapsed_s > graph.kinds[graph.routes[call.route].kind].goal_s:
        tally.missed += 1
    tally.total_s += elapsed_s

    bucket = min(int(math.log(max(elapsed_s / SHORTEST_BUCKET_S, 1.0)) * BUCKETS_PER_LOG), BUCKET_COUNT - 1)
    bounds_s = graph.bucket_bounds_s
    is_first = graph.bucket_counts[row, bucket] == 0
    bounds_s[row, bucket, 0] = elapsed_s if is_first else min(bounds_s[row, bucket, 0], elapsed_s)
    bounds_s[row, bucket, 1] = elapsed_s if is_first else max(bounds_s[row, bucket, 1], elapsed_s)
    graph.bucket_counts[row, bucket] += 1


@no_refcount_kernel
def finish(graph: Graph, index: int, has_failed: bool, now_s: float) -> None:
    """End the caller's side of a call, after its reply or its timeout."""
    call = graph.calls[index]
    _stop_awaiting(graph, call)
    _count(graph, call.service, call, now_s - call.sent_s, has_failed)
    has_caller = call.parent == NONE or not _is_lost(graph, graph.calls[call.parent])
    if has_failed and has_caller and call.attempt < graph.services[call.service].retries:
        retry = graph.calls[send(graph, call.parent, call.route, mixed(call.seed, RETRY), now_s)]
        retry.attempt = call.attempt + 1
        retry.first_sent_s = call.first_sent_s
    elif call.parent == NONE:
        kind = graph.routes[call.route].kind
        graph.kinds[kind].in_flight -= 1
        _count(graph, len(graph.services) + kind, call, now_s - call.first_sent_s, has_failed)
    else:
        parent = graph.calls[call.parent]
        parent.has_failed |= has_failed
        parent.awaited_count -= 1
        if parent.awaited_count == 0:
            proceed(graph, call.parent, now_s)
    _free_if_unused(graph, index)
