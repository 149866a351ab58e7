"""A compiled discrete-event model of Raft log replication with a stable leader and closed-loop clients.

It models operation between elections (Raft §5.3, thesis §10.2): pipelined appends, probing after a rejection,
batched disk writes, commit by majority, and a client response after applying. All entries have the leader's term,
so a log is represented by its length. Time is a float in the unit of the model's parameters.

In-flight messages are kept in an unordered array, and finding the next event is a linear scan that costs
O(members + messages). The reference implementation is `Raft` run by `RaftLab`; tests compare the distributions.
"""

from typing import Any, Final, NamedTuple

import numpy as np

from k8slab.kernels._numba.jit import kernel, no_refcount_kernel
from k8slab.kernels.raft.rng import uniform

Array = Any

# Use NumPy integers: Numba compiles a kernel again for each distinct Python integer literal passed to it.
APPEND, APPEND_RESP, HEARTBEAT, HEARTBEAT_RESP, REQUEST = map(np.int64, range(5))
PROBE, REPLICATE = map(np.int64, range(2))
_NONE: Final = np.int64(0)
# Outbox queues: messages that need no disk write, responses that await the next write, and those in the current one.
_IMMEDIATE, _AFTER_SYNC, _SYNCING = map(np.int64, range(3))
_LEADER: Final = np.int64(0)
_NO_ID: Final = np.int64(-1)
_YES, _NO = np.True_, np.False_
# Capacity for in-flight messages and for each outbox queue. An overflow invalidates the run.
_MAX_IN_FLIGHT: Final = 4096
_NEVER: Final = np.inf

# A member. The leader's view of it:
#   match, next, state, paused, sent_commit  as in `Progress`
#   first, unanswered                        start and length of its in-flight window in `windows`
# Its own state:
#   last, commit, stored, applied            last, commit, durable and applied index
#   kept_commit                              the commit index at the start of the latest batch
#   handed_last, handed_commit               last and commit index of the batch being written
#   written_at, busy                         when the disk write completes, and when the CPU becomes free
#   messages, replies, in_write              lengths of its three outbox queues
_MEMBER: Final = np.dtype(
    [
        ("match", "i8"), ("next", "i8"), ("state", "i8"), ("paused", "?"), ("sent_commit", "i8"), ("first", "i8"),
        ("unanswered", "i8"), ("last", "i8"), ("commit", "i8"), ("kept_commit", "i8"), ("handed_last", "i8"),
        ("handed_commit", "i8"), ("stored", "i8"), ("applied", "i8"), ("written_at", "f8"), ("busy", "f8"),
        ("messages", "i8"), ("replies", "i8"), ("in_write", "i8"),
    ]
)  # fmt: skip
# A message. For a request, `source` is the client. `index`, `hint` and `rejected` are as in `Message`.
_MESSAGE: Final = np.dtype(
    [
        ("at", "f8"), ("number", "i8"), ("kind", "i8"), ("source", "i8"), ("target", "i8"), ("index", "i8"),
        ("entries", "i8"), ("commit", "i8"), ("rejected", "?"), ("hint", "i8"),
    ]
)  # fmt: skip
_CLIENT: Final = np.dtype([("asked_at", "f8")])


class ReplicationModel(NamedTuple):
    """The parameters of a cluster and its clients. All times use the same unit.

    members          : int    cluster size; all members are up, and member 0 is the leader
    clients          : int    number of clients, each with one write in progress
    delay_low, _high : float  range of the uniform one-way delay between members
    loss             : float  probability that a message between members is lost
    client_delay     : float  one-way delay between a client and the leader
    disk_low, _high  : float  range of the uniform sync latency; 0 for none
    request_cpu      : float  leader CPU time per request
    message_cpu      : float  CPU time per message sent
    entry_cpu        : float  leader CPU time per entry sent to each follower
    heartbeat        : float  heartbeat interval
    max_inflight     : int    maximum unacknowledged appends per follower
    parallel_write   : bool   the leader replicates while it writes to its own disk (thesis §10.2.1)
    """

    members: int
    clients: int
    delay_low: float
    delay_high: float
    loss: float
    client_delay: float
    disk_low: float
    disk_high: float
    request_cpu: float
    message_cpu: float
    entry_cpu: float
    heartbeat: float
    max_inflight: int
    parallel_write: bool


class _ReplicationState(NamedTuple):
    """The mutable state of a run with N members and C clients.

    members   : _MEMBER[N]
    in_flight : _MESSAGE[_MAX_IN_FLIGHT]        the first count[0] slots hold messages, in no order
    waiting   : _MESSAGE[3, N, _MAX_IN_FLIGHT]  the three outbox queues of each member
    windows   : int64[N, max_inflight]          ring buffer with the last index of each unacknowledged append
    owners    : int64[C + 2]                    ring buffer, by log index, with the client that proposed each entry
    clients   : _CLIENT[C]
    count     : int64[4]                        messages in flight, messages sent, completed writes, messages dropped
                                                on overflow
    rng       : uint64[1]                       generator state
    """

    members: Array
    in_flight: Array
    waiting: Array
    windows: Array
    owners: Array
    clients: Array
    count: Array
    rng: Array


# -- messages: queueing, sending and transit ----------------------------------------


@no_refcount_kernel
def _add_in_flight(sim, at, kind, source, target, index, entries, commit, rejected, hint):
    """Add an in-flight message that arrives at time `at`."""
    slot = sim.count[0]
    if slot == sim.in_flight.shape[0]:
        sim.count[3] += 1
        return
    message = sim.in_flight[slot]
    message.at, message.number, message.kind, message.source, message.target = at, sim.count[1], kind, source, target
    message.index, message.entries, message.commit = index, entries, commit
    message.rejected, message.hint = rejected, hint
    sim.count[0] = slot + 1
    sim.count[1] += 1


@no_refcount_kernel
def _enqueue(sim, queue, kind, source, target, index, entries, commit, rejected, hint):
    """Add a message to the `_IMMEDIATE` or `_AFTER_SYNC` outbox queue of its sender."""
    slot = sim.members[source].messages if queue == _IMMEDIATE else sim.members[source].replies
    if slot == sim.waiting.shape[2]:
        sim.count[3] += 1
        return
    message = sim.waiting[queue, source, slot]
    message.kind, message.source, message.target, message.index = kind, source, target, index
    message.entries, message.commit, message.rejected, message.hint = entries, commit, rejected, hint
    if queue == _IMMEDIATE:
        sim.members[source].messages += 1
    else:
        sim.members[source].replies += 1


@no_refcount_kernel
def _send(model, sim, message, now):
    """Send a message as soon as the sender's CPU is free. The network may drop it."""
    source = message.source
    cost = model.message_cpu + model.entry_cpu * message.entries
    departure = max(now, sim.members[source].busy) + cost
    if cost > 0.0:
        sim.members[source].busy = departure
    if uniform(sim.rng) < model.loss:
        return
    at = departure + model.delay_low + (model.delay_high - model.delay_low) * uniform(sim.rng)
    _add_in_flight(
        sim,
        at,
        message.kind,
        source,
        message.target,
        message.index,
        message.entries,
        message.commit,
        message.rejected,
        message.hint,
    )


# -- leader -----------------------------------------------------------------------


@no_refcount_kernel
def _set_progress_state(sim, j, state):
    sim.members[j].state = state
    sim.members[j].paused = False
    sim.members[j].unanswered = 0
    sim.members[j].next = sim.members[j].match + 1
    sim.members[j].sent_commit = min(sim.members[j].sent_commit, sim.members[j].match)


@no_refcount_kernel
def _sendable_entries(model, sim, j):
    """Return the number of entries that can be sent to follower `j` now."""
    if sim.members[j].state == REPLICATE and sim.members[j].unanswered >= model.max_inflight:
        return _NONE
    return sim.members[_LEADER].last + 1 - sim.members[j].next


@no_refcount_kernel
def _send_append(model, sim, j):
    """Send follower `j` its missing entries, or at least the commit index, unless it is paused."""
    if sim.members[j].paused:
        return
    entries = _sendable_entries(model, sim, j)
    commit = sim.members[_LEADER].commit
    _enqueue(sim, _IMMEDIATE, APPEND, _LEADER, j, sim.members[j].next - 1, entries, commit, _NO, _NONE)
    if sim.members[j].state == PROBE:
        sim.members[j].paused = entries > 0
    else:
        if entries > 0:
            sim.members[j].next += entries
            end = (sim.members[j].first + sim.members[j].unanswered) % model.max_inflight
            sim.windows[j, end] = sim.members[j].next - 1
            sim.members[j].unanswered += 1
        sim.members[j].paused = sim.members[j].unanswered >= model.max_inflight
    sim.members[j].sent_commit = commit


@no_refcount_kernel
def _maybe_commit(model, sim):
    """Commit the highest index stored on a majority, and return whether the commit index advanced."""
    best = sim.members[_LEADER].commit
    for i in range(model.members):
        index = sim.members[i].match
        replicas = 0
        for j in range(model.members):
            replicas += sim.members[j].match >= index
        if index > best and 2 * replicas > model.members:
            best = index
    advanced = best > sim.members[_LEADER].commit
    sim.members[_LEADER].commit = best
    return advanced


@no_refcount_kernel
def _handle_match(model, sim, j, index):
    """Handle an acknowledgment of `index` from member `j`, which may be the leader itself."""
    probe_confirmed = sim.members[j].match == index and sim.members[j].state == PROBE
    if index > sim.members[j].match:
        sim.members[j].match = index
        sim.members[j].next = max(sim.members[j].next, index + 1)
        sim.members[j].paused = False
    elif not probe_confirmed:
        return
    if sim.members[j].state == PROBE:
        sent_commit = sim.members[j].sent_commit
        _set_progress_state(sim, j, REPLICATE)
        sim.members[j].sent_commit = sent_commit
    else:
        while sim.members[j].unanswered > 0 and sim.windows[j, sim.members[j].first] <= index:
            sim.members[j].first = (sim.members[j].first + 1) % model.max_inflight
            sim.members[j].unanswered -= 1
    sent_commit, sent_to = sim.members[j].sent_commit, sim.members[j].next - 1
    if _maybe_commit(model, sim):
        for other in range(1, model.members):
            _send_append(model, sim, other)
    elif j != _LEADER and sim.members[_LEADER].commit > sent_commit and sent_commit < sent_to:
        _send_append(model, sim, j)
    if j != _LEADER:
        while not sim.members[j].paused and _sendable_entries(model, sim, j) > 0:
            _send_append(model, sim, j)


@no_refcount_kernel
def _handle_rejection(model, sim, j, index, hint):
    """Handle a rejected append: move the next index of follower `j` back, and retry."""
    if sim.members[j].state == REPLICATE:
        if index <= sim.members[j].match:
            return
        _set_progress_state(sim, j, PROBE)
    else:
        if sim.members[j].next - 1 != index:
            return
        sim.members[j].next = max(min(index, hint + 1), sim.members[j].match + 1)
        sim.members[j].paused = False
        sim.members[j].sent_commit = min(sim.members[j].sent_commit, sim.members[j].next - 1)
    _send_append(model, sim, j)


@no_refcount_kernel
def _broadcast_heartbeat(model, sim):
    """Queue a heartbeat for each follower, with the commit index capped at its match index."""
    for j in range(1, model.members):
        commit = min(sim.members[j].match, sim.members[_LEADER].commit)
        _enqueue(sim, _IMMEDIATE, HEARTBEAT, _LEADER, j, _NONE, _NONE, commit, _NO, _NONE)
        sim.members[j].sent_commit = commit


@no_refcount_kernel
def _propose(model, sim, client):
    """Append a client's entry and replicate it."""
    sim.members[_LEADER].last += 1
    sim.owners[sim.members[_LEADER].last % sim.owners.shape[0]] = client
    for j in range(1, model.members):
        _send_append(model, sim, j)


# -- follower ---------------------------------------------------------------------


@no_refcount_kernel
def _handle_append(sim, i, index, entries, commit):
    """Append entries after `index` unless that leaves a gap, and queue the response for after the sync."""
    if index < sim.members[i].commit:
        _enqueue(sim, _AFTER_SYNC, APPEND_RESP, i, _LEADER, sim.members[i].commit, _NONE, _NONE, _NO, _NONE)
    elif index <= sim.members[i].last:
        end = index + entries
        sim.members[i].last = max(sim.members[i].last, end)
        sim.members[i].commit = max(sim.members[i].commit, min(commit, end))
        _enqueue(sim, _AFTER_SYNC, APPEND_RESP, i, _LEADER, end, _NONE, _NONE, _NO, _NONE)
    else:
        _enqueue(sim, _AFTER_SYNC, APPEND_RESP, i, _LEADER, index, _NONE, _NONE, _YES, sim.members[i].last)


# -- Ready processing: persist, respond, apply ---------------------------------------


@no_refcount_kernel
def _process_ready(model, sim, i, now, latency, answered_at):
    """Process the pending work of member `i` until none is left or a disk write is in progress."""
    while sim.members[i].written_at == _NEVER and (
        sim.members[i].messages > 0
        or sim.members[i].replies > 0
        or sim.members[i].last > sim.members[i].stored
        or sim.members[i].commit > sim.members[i].kept_commit
    ):
        if model.parallel_write or i != _LEADER:
            _send_messages(model, sim, i, now)
        sim.members[i].handed_last = sim.members[i].last
        sim.members[i].handed_commit = sim.members[i].commit
        sim.members[i].kept_commit = sim.members[i].commit
        for k in range(sim.members[i].replies):
            sim.waiting[_SYNCING, i, k] = sim.waiting[_AFTER_SYNC, i, k]
        sim.members[i].in_write = sim.members[i].replies
        sim.members[i].replies = 0
        wait = 0.0
        if sim.members[i].last > sim.members[i].stored and model.disk_high > 0.0:
            wait = model.disk_low + (model.disk_high - model.disk_low) * uniform(sim.rng)
        if wait > 0.0:
            sim.members[i].written_at = now + wait
        else:
            _complete_write(model, sim, i, now, latency, answered_at)


@no_refcount_kernel
def _send_messages(model, sim, i, now):
    for k in range(sim.members[i].messages):
        _send(model, sim, sim.waiting[_IMMEDIATE, i, k], now)
    sim.members[i].messages = 0


@no_refcount_kernel
def _complete_write(model, sim, i, now, latency, answered_at):
    """Complete a disk write: send the responses, apply entries and count the leader's own copy."""
    before = sim.members[i].stored
    sim.members[i].stored = sim.members[i].handed_last
    sim.members[i].written_at = _NEVER
    if not model.parallel_write and i == _LEADER:
        _send_messages(model, sim, i, now)
    for k in range(sim.members[i].in_write):
        _send(model, sim, sim.waiting[_SYNCING, i, k], now)
    sim.members[i].in_write = 0
    if i == _LEADER:
        for index in range(sim.members[i].applied + 1, sim.members[i].handed_commit + 1):
            _respond(model, sim, index, now, latency, answered_at)
    sim.members[i].applied = sim.members[i].handed_commit
    if i == _LEADER:
        for index in range(before + 1, sim.members[i].stored + 1):
            _handle_match(model, sim, _LEADER, index)


@no_refcount_kernel
def _respond(model, sim, index, now, latency, answered_at):
    """Respond to the client of an applied entry, and schedule that client's next request."""
    client = sim.owners[index % sim.owners.shape[0]]
    if client < 0:
        return
    at = max(now, sim.members[_LEADER].busy) + model.client_delay
    if sim.count[2] < latency.shape[0]:
        latency[sim.count[2]] = at - sim.clients[client].asked_at
        answered_at[sim.count[2]] = at
    sim.count[2] += 1
    sim.clients[client].asked_at = at
    _add_in_flight(sim, at + model.client_delay, REQUEST, client, _LEADER, _NONE, _NONE, _NONE, _NO, _NONE)


# -- event loop ---------------------------------------------------------------------


@no_refcount_kernel
def _receive(model, sim, slot, now):
    """Remove the message in `slot`, deliver it and return its recipient."""
    message = sim.in_flight[slot]
    kind, source, i, index, entries = message.kind, message.source, message.target, message.index, message.entries
    commit, rejected, hint = message.commit, message.rejected, message.hint
    last = sim.count[0] - 1
    sim.in_flight[slot] = sim.in_flight[last]
    sim.count[0] = last
    if kind == APPEND:
        _handle_append(sim, i, index, entries, commit)
    elif kind == APPEND_RESP:
        if rejected:
            _handle_rejection(model, sim, source, index, hint)
        else:
            _handle_match(model, sim, source, index)
    elif kind == HEARTBEAT:
        sim.members[i].commit = max(sim.members[i].commit, commit)
        _enqueue(sim, _IMMEDIATE, HEARTBEAT_RESP, i, _LEADER, _NONE, _NONE, _NONE, _NO, _NONE)
    elif kind == HEARTBEAT_RESP:
        sim.members[source].paused = False
        if sim.members[source].match < sim.members[_LEADER].last or sim.members[source].state == PROBE:
            _send_append(model, sim, source)
    else:
        if model.request_cpu > 0.0:
            sim.members[_LEADER].busy = max(now, sim.members[_LEADER].busy) + model.request_cpu
        _propose(model, sim, source)
    return i


@no_refcount_kernel
def _next_message(sim):
    """Return (time, slot) of the next message to deliver, or (inf, -1). Ties go to the earlier send.

    Delivery waits while the recipient's CPU is busy.
    """
    at, number, found = _NEVER, 0, -1
    for slot in range(sim.count[0]):
        when = max(sim.in_flight[slot].at, sim.members[sim.in_flight[slot].target].busy)
        if when < at or (when == at and sim.in_flight[slot].number < number):
            at, number, found = when, sim.in_flight[slot].number, slot
    return at, found


@no_refcount_kernel
def _init_run(model, sim, seed):
    """Initialize a newly elected leader that replicates its no-op entry, and each client's first request."""
    sim.rng[0] = np.uint64(seed) * np.uint64(0xD1342543DE82EF95)
    sim.count[:] = 0
    sim.owners[:] = -1
    for i in range(model.members):
        member = sim.members[i]
        member.match, member.next, member.state, member.paused = 0, 1, PROBE, False
        member.sent_commit, member.first, member.unanswered = 0, 0, 0
        member.last, member.commit, member.kept_commit, member.handed_last, member.handed_commit = 0, 0, 0, 0, 0
        member.stored, member.applied, member.written_at, member.busy = 0, 0, _NEVER, 0.0
        member.messages, member.replies, member.in_write = 0, 0, 0
    sim.members[_LEADER].state = REPLICATE
    _propose(model, sim, _NO_ID)
    for client in range(model.clients):
        sim.clients[client].asked_at = 0.0
        _add_in_flight(sim, model.client_delay, REQUEST, client, _LEADER, _NONE, _NONE, _NONE, _NO, _NONE)


@kernel
def run_replication(model, seed, horizon, latency, answered_at):
    """Run until T writes complete or the horizon is reached.

    seed        : uint64
    horizon     : float       maximum simulated time
    latency     : float64[T]  output: time from request to response, in order of completion
    answered_at : float64[T]  output: time of each response

    Return (writes completed, messages sent, messages dropped on overflow). The results are valid only if no message
    overflowed.
    """
    sim = _ReplicationState(
        np.empty(model.members, _MEMBER),
        np.empty(_MAX_IN_FLIGHT, _MESSAGE),
        np.empty((3, model.members, _MAX_IN_FLIGHT), _MESSAGE),
        np.empty((model.members, model.max_inflight), np.int64),
        np.empty(model.clients + 2, np.int64),
        np.empty(model.clients, _CLIENT),
        np.empty(4, np.int64),
        np.empty(1, np.uint64),
    )
    _init_run(model, sim, seed)
    _process_ready(model, sim, _LEADER, 0.0, latency, answered_at)
    next_heartbeat = model.heartbeat
    while sim.count[2] < latency.shape[0]:
        now, slot = _next_message(sim)
        member, event = _NO_ID, 0
        if next_heartbeat < now:
            now, event = next_heartbeat, 1
        for i in range(model.members):
            if sim.members[i].written_at < now:
                now, event, member = sim.members[i].written_at, 2, i
        if now > horizon:
            break
        if event == 0:
            member = _receive(model, sim, slot, now)
        elif event == 1:
            member = _LEADER
            next_heartbeat = now + model.heartbeat
            _broadcast_heartbeat(model, sim)
        else:
            _complete_write(model, sim, member, now, latency, answered_at)
        _process_ready(model, sim, member, now, latency, answered_at)
    return min(sim.count[2], latency.shape[0]), sim.count[1], sim.count[3]
