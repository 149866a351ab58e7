"""A compiled discrete-event model of Raft log replication with a stable leader and closed-loop clients.

It models operation between elections (Raft §5.3, thesis §10.2): pipelined appends, probing after a rejection,
batched disk writes, commit by majority, and a client response after applying. All entries have the leader's term,
so a log is represented by its length. Time is a float in the unit of the model's parameters.

In-flight messages are kept in an unordered array, and finding the next event is a linear scan that costs
O(members + messages). The reference implementation is `Raft` run by `RaftLab`; tests compare the distributions.
"""

from __future__ import annotations

from typing import Any, Final, NamedTuple

import numpy as np

from k8slab.kernels._numba.jit import borrowing_kernel, kernel
from k8slab.kernels.raft.rng import uniform

Array = Any

# Use NumPy integers: Numba compiles a kernel again for each distinct Python integer literal passed to it.
APPEND, APPEND_RESP, HEARTBEAT, HEARTBEAT_RESP, REQUEST = map(np.int64, range(5))
PROBE, REPLICATE = map(np.int64, range(2))
_NONE: Final = np.int64(0)
# Outbox queues: messages that need no disk write, responses that await the next write, and those in the current one.
_AT_ONCE, _STORED, _WRITING = map(np.int64, range(3))
_LEADER: Final = np.int64(0)
_NOBODY: Final = np.int64(-1)
_YES, _NO = np.True_, np.False_
# Capacity for in-flight messages and for each outbox queue. An overflow invalidates the run.
_MAIL: Final = 4096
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
_LETTER: Final = np.dtype(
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


class _World(NamedTuple):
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
    mail: Array
    waiting: Array
    windows: Array
    owners: Array
    clients: Array
    count: Array
    dice: Array


# -- messages: queueing, sending and transit ----------------------------------------


@borrowing_kernel
def _put_mail(w, at, kind, source, target, index, entries, commit, rejected, hint):
    """Add an in-flight message that arrives at time `at`."""
    slot = w.count[0]
    if slot == w.mail.shape[0]:
        w.count[3] += 1
        return
    letter = w.mail[slot]
    letter.at, letter.number, letter.kind, letter.source, letter.target = at, w.count[1], kind, source, target
    letter.index, letter.entries, letter.commit = index, entries, commit
    letter.rejected, letter.hint = rejected, hint
    w.count[0] = slot + 1
    w.count[1] += 1


@borrowing_kernel
def _write(w, box, kind, source, target, index, entries, commit, rejected, hint):
    """Add a message to the `_IMMEDIATE` or `_AFTER_SYNC` outbox queue of its sender."""
    slot = w.members[source].messages if box == _AT_ONCE else w.members[source].replies
    if slot == w.waiting.shape[2]:
        w.count[3] += 1
        return
    letter = w.waiting[box, source, slot]
    letter.kind, letter.source, letter.target, letter.index = kind, source, target, index
    letter.entries, letter.commit, letter.rejected, letter.hint = entries, commit, rejected, hint
    if box == _AT_ONCE:
        w.members[source].messages += 1
    else:
        w.members[source].replies += 1


@borrowing_kernel
def _send(m, w, letter, now):
    """Send a message as soon as the sender's CPU is free. The network may drop it."""
    source = letter.source
    cost = m.message_cpu + m.entry_cpu * letter.entries
    leaves = max(now, w.members[source].busy) + cost
    if cost > 0.0:
        w.members[source].busy = leaves
    if uniform(w.dice) < m.loss:
        return
    at = leaves + m.delay_low + (m.delay_high - m.delay_low) * uniform(w.dice)
    _put_mail(
        w, at, letter.kind, source, letter.target, letter.index, letter.entries, letter.commit, letter.rejected,
        letter.hint,
    )  # fmt: skip


# -- leader -----------------------------------------------------------------------


@borrowing_kernel
def _become(w, j, state):
    w.members[j].state = state
    w.members[j].paused = False
    w.members[j].unanswered = 0
    w.members[j].next = w.members[j].match + 1
    w.members[j].sent_commit = min(w.members[j].sent_commit, w.members[j].match)


@borrowing_kernel
def _lacks(m, w, j):
    """Return the number of entries that can be sent to follower `j` now."""
    if w.members[j].state == REPLICATE and w.members[j].unanswered >= m.max_inflight:
        return _NONE
    return w.members[_LEADER].last + 1 - w.members[j].next


@borrowing_kernel
def _send_append(m, w, j):
    """Send follower `j` its missing entries, or at least the commit index, unless it is paused."""
    if w.members[j].paused:
        return
    entries = _lacks(m, w, j)
    commit = w.members[_LEADER].commit
    _write(w, _AT_ONCE, APPEND, _LEADER, j, w.members[j].next - 1, entries, commit, _NO, _NONE)
    if w.members[j].state == PROBE:
        w.members[j].paused = entries > 0
    else:
        if entries > 0:
            w.members[j].next += entries
            end = (w.members[j].first + w.members[j].unanswered) % m.max_inflight
            w.windows[j, end] = w.members[j].next - 1
            w.members[j].unanswered += 1
        w.members[j].paused = w.members[j].unanswered >= m.max_inflight
    w.members[j].sent_commit = commit


@borrowing_kernel
def _maybe_commit(m, w):
    """Commit the highest index stored on a majority, and return whether the commit index advanced."""
    best = w.members[_LEADER].commit
    for i in range(m.members):
        index = w.members[i].match
        have = 0
        for j in range(m.members):
            have += w.members[j].match >= index
        if index > best and 2 * have > m.members:
            best = index
    moved = best > w.members[_LEADER].commit
    w.members[_LEADER].commit = best
    return moved


@borrowing_kernel
def _note_match(m, w, j, index):
    """Handle an acknowledgment of `index` from member `j`, which may be the leader itself."""
    met = w.members[j].match == index and w.members[j].state == PROBE
    if index > w.members[j].match:
        w.members[j].match = index
        w.members[j].next = max(w.members[j].next, index + 1)
        w.members[j].paused = False
    elif not met:
        return
    if w.members[j].state == PROBE:
        sent_commit = w.members[j].sent_commit
        _become(w, j, REPLICATE)
        w.members[j].sent_commit = sent_commit
    else:
        while w.members[j].unanswered > 0 and w.windows[j, w.members[j].first] <= index:
            w.members[j].first = (w.members[j].first + 1) % m.max_inflight
            w.members[j].unanswered -= 1
    sent_commit, sent_to = w.members[j].sent_commit, w.members[j].next - 1
    if _maybe_commit(m, w):
        for other in range(1, m.members):
            _send_append(m, w, other)
    elif j != _LEADER and w.members[_LEADER].commit > sent_commit and sent_commit < sent_to:
        _send_append(m, w, j)
    if j != _LEADER:
        while not w.members[j].paused and _lacks(m, w, j) > 0:
            _send_append(m, w, j)


@borrowing_kernel
def _note_rejection(m, w, j, index, hint):
    """Handle a rejected append: move the next index of follower `j` back, and retry."""
    if w.members[j].state == REPLICATE:
        if index <= w.members[j].match:
            return
        _become(w, j, PROBE)
    else:
        if w.members[j].next - 1 != index:
            return
        w.members[j].next = max(min(index, hint + 1), w.members[j].match + 1)
        w.members[j].paused = False
        w.members[j].sent_commit = min(w.members[j].sent_commit, w.members[j].next - 1)
    _send_append(m, w, j)


@borrowing_kernel
def _beat(m, w):
    """Queue a heartbeat for each follower, with the commit index capped at its match index."""
    for j in range(1, m.members):
        commit = min(w.members[j].match, w.members[_LEADER].commit)
        _write(w, _AT_ONCE, HEARTBEAT, _LEADER, j, _NONE, _NONE, commit, _NO, _NONE)
        w.members[j].sent_commit = commit


@borrowing_kernel
def _propose(m, w, client):
    """Append a client's entry and replicate it."""
    w.members[_LEADER].last += 1
    w.owners[w.members[_LEADER].last % w.owners.shape[0]] = client
    for j in range(1, m.members):
        _send_append(m, w, j)


# -- follower ---------------------------------------------------------------------


@borrowing_kernel
def _accept(w, i, index, entries, commit):
    """Append entries after `index` unless that leaves a gap, and queue the response for after the sync."""
    if index < w.members[i].commit:
        _write(w, _STORED, APPEND_RESP, i, _LEADER, w.members[i].commit, _NONE, _NONE, _NO, _NONE)
    elif index <= w.members[i].last:
        end = index + entries
        w.members[i].last = max(w.members[i].last, end)
        w.members[i].commit = max(w.members[i].commit, min(commit, end))
        _write(w, _STORED, APPEND_RESP, i, _LEADER, end, _NONE, _NONE, _NO, _NONE)
    else:
        _write(w, _STORED, APPEND_RESP, i, _LEADER, index, _NONE, _NONE, _YES, w.members[i].last)


# -- Ready processing: persist, respond, apply ---------------------------------------


@borrowing_kernel
def _work(m, w, i, now, latency, answered_at):
    """Process the pending work of member `i` until none is left or a disk write is in progress."""
    while w.members[i].written_at == _NEVER and (
        w.members[i].messages > 0
        or w.members[i].replies > 0
        or w.members[i].last > w.members[i].stored
        or w.members[i].commit > w.members[i].kept_commit
    ):
        if m.parallel_write or i != _LEADER:
            _send_messages(m, w, i, now)
        w.members[i].handed_last = w.members[i].last
        w.members[i].handed_commit = w.members[i].commit
        w.members[i].kept_commit = w.members[i].commit
        for k in range(w.members[i].replies):
            w.waiting[_WRITING, i, k] = w.waiting[_STORED, i, k]
        w.members[i].in_write = w.members[i].replies
        w.members[i].replies = 0
        wait = 0.0
        if w.members[i].last > w.members[i].stored and m.disk_high > 0.0:
            wait = m.disk_low + (m.disk_high - m.disk_low) * uniform(w.dice)
        if wait > 0.0:
            w.members[i].written_at = now + wait
        else:
            _finish(m, w, i, now, latency, answered_at)


@borrowing_kernel
def _send_messages(m, w, i, now):
    for k in range(w.members[i].messages):
        _send(m, w, w.waiting[_AT_ONCE, i, k], now)
    w.members[i].messages = 0


@borrowing_kernel
def _finish(m, w, i, now, latency, answered_at):
    """Complete a disk write: send the responses, apply entries and count the leader's own copy."""
    before = w.members[i].stored
    w.members[i].stored = w.members[i].handed_last
    w.members[i].written_at = _NEVER
    if not m.parallel_write and i == _LEADER:
        _send_messages(m, w, i, now)
    for k in range(w.members[i].in_write):
        _send(m, w, w.waiting[_WRITING, i, k], now)
    w.members[i].in_write = 0
    if i == _LEADER:
        for index in range(w.members[i].applied + 1, w.members[i].handed_commit + 1):
            _answer(m, w, index, now, latency, answered_at)
    w.members[i].applied = w.members[i].handed_commit
    if i == _LEADER:
        for index in range(before + 1, w.members[i].stored + 1):
            _note_match(m, w, _LEADER, index)


@borrowing_kernel
def _answer(m, w, index, now, latency, answered_at):
    """Respond to the client of an applied entry, and schedule that client's next request."""
    client = w.owners[index % w.owners.shape[0]]
    if client < 0:
        return
    at = max(now, w.members[_LEADER].busy) + m.client_delay
    if w.count[2] < latency.shape[0]:
        latency[w.count[2]] = at - w.clients[client].asked_at
        answered_at[w.count[2]] = at
    w.count[2] += 1
    w.clients[client].asked_at = at
    _put_mail(w, at + m.client_delay, REQUEST, client, _LEADER, _NONE, _NONE, _NONE, _NO, _NONE)


# -- event loop ---------------------------------------------------------------------


@borrowing_kernel
def _receive(m, w, slot, now):
    """Remove the message in `slot`, deliver it and return its recipient."""
    letter = w.mail[slot]
    kind, source, i, index, entries = letter.kind, letter.source, letter.target, letter.index, letter.entries
    commit, rejected, hint = letter.commit, letter.rejected, letter.hint
    last = w.count[0] - 1
    w.mail[slot] = w.mail[last]
    w.count[0] = last
    if kind == APPEND:
        _accept(w, i, index, entries, commit)
    elif kind == APPEND_RESP:
        if rejected:
            _note_rejection(m, w, source, index, hint)
        else:
            _note_match(m, w, source, index)
    elif kind == HEARTBEAT:
        w.members[i].commit = max(w.members[i].commit, commit)
        _write(w, _AT_ONCE, HEARTBEAT_RESP, i, _LEADER, _NONE, _NONE, _NONE, _NO, _NONE)
    elif kind == HEARTBEAT_RESP:
        w.members[source].paused = False
        if w.members[source].match < w.members[_LEADER].last or w.members[source].state == PROBE:
            _send_append(m, w, source)
    else:
        if m.request_cpu > 0.0:
            w.members[_LEADER].busy = max(now, w.members[_LEADER].busy) + m.request_cpu
        _propose(m, w, source)
    return i


@borrowing_kernel
def _next_letter(w):
    """Return (time, slot) of the next message to deliver, or (inf, -1). Ties go to the earlier send.

    Delivery waits while the recipient's CPU is busy.
    """
    at, number, found = _NEVER, 0, -1
    for slot in range(w.count[0]):
        when = max(w.mail[slot].at, w.members[w.mail[slot].target].busy)
        if when < at or (when == at and w.mail[slot].number < number):
            at, number, found = when, w.mail[slot].number, slot
    return at, found


@borrowing_kernel
def _begin(m, w, seed):
    """Initialize a newly elected leader that replicates its no-op entry, and each client's first request."""
    w.dice[0] = np.uint64(seed) * np.uint64(0xD1342543DE82EF95)
    w.count[:] = 0
    w.owners[:] = -1
    for i in range(m.members):
        member = w.members[i]
        member.match, member.next, member.state, member.paused = 0, 1, PROBE, False
        member.sent_commit, member.first, member.unanswered = 0, 0, 0
        member.last, member.commit, member.kept_commit, member.handed_last, member.handed_commit = 0, 0, 0, 0, 0
        member.stored, member.applied, member.written_at, member.busy = 0, 0, _NEVER, 0.0
        member.messages, member.replies, member.in_write = 0, 0, 0
    w.members[_LEADER].state = REPLICATE
    _propose(m, w, _NOBODY)
    for client in range(m.clients):
        w.clients[client].asked_at = 0.0
        _put_mail(w, m.client_delay, REQUEST, client, _LEADER, _NONE, _NONE, _NONE, _NO, _NONE)


@kernel
def run_replication(m, seed, horizon, latency, answered_at):
    """Run until T writes complete or the horizon is reached.

    seed        : uint64
    horizon     : float       maximum simulated time
    latency     : float64[T]  output: time from request to response, in order of completion
    answered_at : float64[T]  output: time of each response

    Return (writes completed, messages sent, messages dropped on overflow). The results are valid only if no message
    overflowed.
    """
    w = _World(
        np.empty(m.members, _MEMBER), np.empty(_MAIL, _LETTER), np.empty((3, m.members, _MAIL), _LETTER),
        np.empty((m.members, m.max_inflight), np.int64), np.empty(m.clients + 2, np.int64),
        np.empty(m.clients, _CLIENT), np.empty(4, np.int64), np.empty(1, np.uint64),
    )  # fmt: skip
    _begin(m, w, seed)
    _work(m, w, _LEADER, 0.0, latency, answered_at)
    beat = m.heartbeat
    while w.count[2] < latency.shape[0]:
        now, slot = _next_letter(w)
        who, what = _NOBODY, 0
        if beat < now:
            now, what = beat, 1
        for i in range(m.members):
            if w.members[i].written_at < now:
                now, what, who = w.members[i].written_at, 2, i
        if now > horizon:
            break
        if what == 0:
            who = _receive(m, w, slot, now)
        elif what == 1:
            who = _LEADER
            beat = now + m.heartbeat
            _beat(m, w)
        else:
            _finish(m, w, who, now, latency, answered_at)
        _work(m, w, who, now, latency, answered_at)
    return min(w.count[2], latency.shape[0]), w.count[1], w.count[3]
