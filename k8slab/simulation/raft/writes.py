"""The writes of a lab run, with the times at which they were due.

A client sends one request at a time, so the later ones wait in its queue during an outage. A latency that began only
when a write was sent would leave out nearly all of the outage (coordinated omission).
"""

from collections import defaultdict, deque
from collections.abc import Iterable, Sequence
from typing import NamedTuple

import numpy as np

from k8slab.simulation.raft.faults import Request, Schedule
from k8slab.simulation.raft.linearizability import Operation


class Write(NamedTuple):
    """The time at which a write was due, and its entry in the history. That is None if it was never sent."""

    due_ns: int
    operation: Operation | None


class WriteTimes(NamedTuple):
    """The latencies of the finished writes, and the waits so far of the unfinished ones."""

    finished_ns: list[int]
    unfinished_ns: list[int]


def find_writes(schedule: Schedule, history: Iterable[Operation]) -> list[Write]:
    """Return the writes in the order of the history, and then those that were never sent."""
    queues: defaultdict[int, deque[Request]] = defaultdict(deque)
    for action in sorted(schedule.actions, key=lambda action: action.at_ns):
        if isinstance(action, Request):
            queues[action.client].append(action)
    writes = []
    for operation in history:
        queue = queues[operation.client]
        # The writes with which the lab checks the recovery are not in the schedule.
        due_ns = queue.popleft().at_ns if queue else operation.invoked
        if operation.kind != "get":
            writes.append(Write(due_ns, operation))
    unsent = [request for queue in queues.values() for request in queue if request.kind != "get"]
    return writes + [Write(request.at_ns, None) for request in unsent]


def write_times(writes: Sequence[Write], end_ns: int) -> WriteTimes:
    """Measure the writes that were due before `end_ns`.

    A write that was sent is merely in progress, and is left out, until it has waited for longer than the median time
    from sending to the response.
    """
    finished_ns = []
    service_ns = []
    unsent_ns = []
    unanswered_ns = []
    for due_ns, operation in writes:
        if due_ns >= end_ns:
            continue
        if operation is None or operation.invoked >= end_ns:
            unsent_ns.append(end_ns - due_ns)
        elif operation.returned is None or operation.returned >= end_ns:
            unanswered_ns.append(end_ns - due_ns)
        else:
            finished_ns.append(operation.returned - due_ns)
            service_ns.append(operation.returned - operation.invoked)
    usual_ns = np.median(service_ns) if service_ns else 0
    return WriteTimes(finished_ns, unsent_ns + [wait_ns for wait_ns in unanswered_ns if wait_ns > usual_ns])
