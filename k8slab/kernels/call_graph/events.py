"""The event loop. The next event is a message that arrives over the network, or one of three kinds of timer."""

import math
from typing import Final

from k8slab.kernels._numba.jit import inlined_kernel, no_refcount_kernel
from k8slab.kernels.call_graph.calls import finish, let_go, proceed, receive, send
from k8slab.kernels.call_graph.choices import REQUEST, next_arrival_s
from k8slab.kernels.call_graph.cpu import settle, start_computing, update_speeds
from k8slab.kernels.call_graph.ordering import heap_without_first, replica_slot, set_timer, timeout_slot
from k8slab.kernels.call_graph.records import (
    CALL_IS_COMPUTED,
    NEEDS_RECORDS,
    NONE,
    PAUSED,
    QUOTA_RUNS_OUT,
    REACHED_END,
    Graph,
)
from k8slab.kernels.runtime.keyed_random import mixed

# This many events take about a tenth of a second, after which Python can notice Ctrl-C.
_EVENTS_PER_CALL: Final = 1_000_000


@no_refcount_kernel
def start_arrivals(graph: Graph) -> None:
    """Set the timer for the first request of each kind."""
    for kind in range(len(graph.kinds)):
        set_timer(graph, kind, next_arrival_s(graph, graph.kinds[kind], 0.0))


@inlined_kernel
def _deliver_message(graph: Graph, now_s: float) -> None:
    engine = graph.engine[0]
    index = engine.first_message
    engine.first_message = heap_without_first(graph, index)
    call = graph.calls[index]
    if not call.is_reply:
        receive(graph, index, now_s)
    elif call.is_awaited:
        call.is_held = False
        finish(graph, index, call.has_failed, now_s)
    else:
        let_go(graph, index)


@inlined_kernel
def _start_request(graph: Graph, kind_index: int, now_s: float) -> None:
    kind = graph.kinds[kind_index]
    graph.tallies[len(graph.services) + kind_index].started += 1
    send(graph, NONE, kind.route, mixed(mixed(kind.seed, REQUEST), kind.arrived_count), now_s)
    kind.arrived_count += 1
    kind.in_flight += 1
    set_timer(graph, kind_index, next_arrival_s(graph, kind, now_s))


@inlined_kernel
def _check_timeout(graph: Graph, service_index: int, now_s: float) -> None:
    """Give up the oldest awaited call of a service if it is due. Otherwise, set the timer for it."""
    service = graph.services[service_index]
    due_s = math.inf if service.oldest == NONE else graph.calls[service.oldest].sent_s + service.timeout_s
    has_timed_out = due_s <= now_s
    if has_timed_out:
        finish(graph, service.oldest, has_timed_out, now_s)
    else:
        set_timer(graph, timeout_slot(graph, service_index), due_s)


@inlined_kernel
def _update_replica(graph: Graph, index: int, now_s: float) -> None:
    """Handle the `next_event` of a replica."""
    replica = graph.replicas[index]
    settle(replica, now_s)
    if replica.next_event != CALL_IS_COMPUTED:
        replica.is_throttled = replica.next_event == QUOTA_RUNS_OUT
        if replica.is_throttled:
            replica.quota = 0.0
            replica.throttled_periods += 1
        update_speeds(graph, index, now_s)
        return

    computed = replica.first_running
    replica.first_running = heap_without_first(graph, computed)
    replica.running_count -= 1
    if replica.queued_count > 0:
        queued = replica.first_queued
        replica.first_queued = graph.calls[queued].sibling
        replica.queued_count -= 1
        start_computing(graph, replica, queued)
    update_speeds(graph, index, now_s)
    proceed(graph, computed, now_s)


@no_refcount_kernel
def advance(graph: Graph, until_s: float) -> int:
    """Handle the events before a time. Unless the result is REACHED_END, the caller must call this again.

    After NEEDS_RECORDS, the caller must first add free records to `graph.calls`.
    """
    engine = graph.engine[0]
    for _ in range(_EVENTS_PER_CALL):
        if engine.free_count < engine.spare_count:
            return NEEDS_RECORDS
        message_s = math.inf if engine.first_message == NONE else graph.calls[engine.first_message].key
        now_s = min(message_s, graph.timer_times_s[1])
        slot = graph.timer_slots[1]
        if now_s >= until_s:
            return REACHED_END
        if now_s == message_s:
            _deliver_message(graph, now_s)
        elif slot >= replica_slot(graph, 0):
            _update_replica(graph, slot - replica_slot(graph, 0), now_s)
        elif slot >= timeout_slot(graph, 0):
            _check_timeout(graph, slot - timeout_slot(graph, 0), now_s)
        else:
            _start_request(graph, slot, now_s)
    return PAUSED
