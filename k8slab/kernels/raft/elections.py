"""A compiled discrete-event model of Raft leader election, for many trials of a small cluster.

It models only the election (Raft §5.2, thesis §9): timers, votes, heartbeats, and a network with delay and loss.
A log grows only by each leader's no-op entry, so one integer represents it; a member that has the entry does not
vote for a candidate that lacks it. Time is a float in the unit of the model's parameters.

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
FOLLOWER, PRE_CANDIDATE, CANDIDATE, LEADER = map(np.int64, range(4))
VOTE, VOTE_RESP, HEARTBEAT, HEARTBEAT_RESP, PRE_VOTE, PRE_VOTE_RESP, APPEND = map(np.int64, range(7))
_REFUSED, _GRANTED = map(np.int64, range(2))
# Stop conditions: a candidate has a majority, all live members know the leader, or the horizon is reached.
UNTIL_ELECTED, UNTIL_HEARD, UNTIL_HORIZON = range(3)
# Capacity for in-flight messages; more are dropped. It holds two all-to-all rounds of a small cluster with margin.
_MAIL: Final = 1024
_NEVER: Final = np.inf
_NOBODY: Final = np.int64(-1)


# A link from the row member to the column member: the range of the uniform one-way delay, and the loss probability.
LINK: Final = np.dtype([("delay_low", "f8"), ("delay_high", "f8"), ("loss", "f8")])
# A member's constant properties.
#   rate   factor by which its timers are stretched
#   rank   how up to date its initial log is relative to the others, at most 0
#   alive  False for a member that is down throughout
MEMBER: Final = np.dtype([("rate", "f8"), ("rank", "i8"), ("alive", "?")])
# A member's mutable state.
#   votes, heard_from  bit sets of the members that granted a vote, and that responded since the last quorum check
#   patience           the current randomized election timeout
#   timer, beat        when the election or quorum timer expires, and when the next heartbeat is due
#   heard_at           the time of the last message from the known leader
#   log                the term of its latest no-op entry, or its rank if it has none
_STATE: Final = np.dtype(
    [
        ("term", "i8"), ("voted", "i8"), ("role", "i8"), ("leader", "i8"), ("votes", "i8"), ("heard_from", "i8"),
        ("patience", "f8"), ("timer", "f8"), ("beat", "f8"), ("heard_at", "f8"), ("log", "i8"),
    ]
)  # fmt: skip
# A message. In a request, `says` is the sender's `log`. In a response, it is whether the vote is granted, or whether
# the follower has the leader's no-op entry.
_LETTER: Final = np.dtype(
    [("at", "f8"), ("kind", "i8"), ("source", "i8"), ("target", "i8"), ("term", "i8"), ("says", "i8")]
)


class ElectionModel(NamedTuple):
    """The parameters of a cluster of N members.

    Per-member and per-link values are record arrays, because each array argument adds seconds of compilation.

    links               : LINK[N, N]
    members             : MEMBER[N]
    timeout_low, _high  : float  range of the uniform election timeout
    jitter              : float  maximum of a uniform delay added whenever an election timer starts
    heartbeat           : float  heartbeat interval
    candidate_disk      : float  a candidate's disk write before it requests votes
    voter_disk          : float  a voter's disk write before it responds
    pre_vote            : bool   PreVote (thesis §9.6)
    check_quorum        : bool   CheckQuorum and leader stickiness (thesis §6.2, §4.2.3)
    patient_on_new_term : bool   a higher term resets the election timer, as in etcd-raft; otherwise only granting a
                                 vote or receiving a heartbeat does (Raft §5.2)
    election_entry      : bool   a new leader appends a no-op entry (Raft §8)
    """

    links: Array
    members: Array
    timeout_low: float
    timeout_high: float
    jitter: float
    heartbeat: float
    candidate_disk: float
    voter_disk: float
    pre_vote: bool
    check_quorum: bool
    patient_on_new_term: bool
    election_entry: bool


class _World(NamedTuple):
    """The mutable state of a trial.

    members   : _STATE[N]
    in_flight : _MESSAGE[_MAX_IN_FLIGHT]  the first count[0] slots hold messages, in no order
    count     : int64[5]                  messages in flight, elections started, elections won, last winner, messages
                                          dropped on overflow
    rng       : uint64[1]                 generator state
    """

    members: Array
    mail: Array
    count: Array
    dice: Array


@borrowing_kernel
def _bits(x):
    """Return the number of set bits."""
    n = 0
    while x:
        x &= x - 1
        n += 1
    return n


@borrowing_kernel
def _post(m, w, now, kind, source, target, term, says):
    """Send a message, which may be lost."""
    if not m.members[target].alive or uniform(w.dice) < m.links[source, target].loss:
        return
    slot = w.count[0]
    if slot == w.mail.shape[0]:
        w.count[4] += 1
        return
    low, high = m.links[source, target].delay_low, m.links[source, target].delay_high
    w.mail[slot].at = now + low + (high - low) * uniform(w.dice)
    w.mail[slot].kind = kind
    w.mail[slot].source = source
    w.mail[slot].target = target
    w.mail[slot].term = term
    w.mail[slot].says = says
    w.count[0] = slot + 1


@borrowing_kernel
def _post_all(m, w, now, kind, source, term):
    for target in range(m.members.shape[0]):
        if target != source:
            _post(m, w, now, kind, source, target, term, w.members[source].log)


@borrowing_kernel
def _restart_timer(m, w, i, now):
    w.members[i].timer = now + (w.members[i].patience + m.jitter * uniform(w.dice)) * m.members[i].rate


@borrowing_kernel
def _new_patience(m, w, i):
    w.members[i].patience = m.timeout_low + (m.timeout_high - m.timeout_low) * uniform(w.dice)


@borrowing_kernel
def _follow(m, w, i, term, leader, now):
    """Make member `i` a follower in `term`, which may be higher than its own."""
    newer = term > w.members[i].term
    if newer:
        w.members[i].term = term
        w.members[i].voted = _NOBODY
    if w.members[i].role == LEADER or (newer and m.patient_on_new_term):
        _new_patience(m, w, i)
        _restart_timer(m, w, i, now)
    w.members[i].role = FOLLOWER
    w.members[i].leader = leader
    w.members[i].beat = _NEVER


@borrowing_kernel
def _hear_leader(m, w, i, leader, now):
    w.members[i].leader = leader
    w.members[i].heard_at = now
    _restart_timer(m, w, i, now)


@borrowing_kernel
def _lead(m, w, i, now):
    w.members[i].role = LEADER
    w.members[i].leader = i
    w.members[i].heard_from = 1 << i
    w.members[i].timer = now + m.timeout_low * m.members[i].rate if m.check_quorum else _NEVER
    w.members[i].beat = now + m.heartbeat * m.members[i].rate
    w.count[2] += 1
    w.count[3] = i
    if m.election_entry:
        w.members[i].log = w.members[i].term
    _post_all(m, w, now, APPEND if m.election_entry else HEARTBEAT, i, w.members[i].term)


@borrowing_kernel
def _stand(m, w, i, now):
    """Start an election in a new term."""
    w.members[i].term += 1
    w.members[i].voted = i
    w.members[i].role = CANDIDATE
    w.members[i].leader = _NOBODY
    w.members[i].votes = 1 << i
    w.count[1] += 1
    _new_patience(m, w, i)
    _restart_timer(m, w, i, now)
    if m.members.shape[0] == 1:
        _lead(m, w, i, now)
    else:
        _post_all(m, w, now + m.candidate_disk, VOTE, i, w.members[i].term)


@borrowing_kernel
def _time_out(m, w, i, now):
    """Handle an expired timer: a leader checks its quorum, and any other member campaigns."""
    if w.members[i].role == LEADER:
        enough = 2 * _bits(w.members[i].heard_from) > m.members.shape[0]
        w.members[i].heard_from = 1 << i
        w.members[i].timer = now + m.timeout_low * m.members[i].rate
        if not enough:
            _follow(m, w, i, w.members[i].term, _NOBODY, now)
    elif m.pre_vote:
        w.members[i].role = PRE_CANDIDATE
        w.members[i].leader = _NOBODY
        w.members[i].votes = 1 << i
        _restart_timer(m, w, i, now)
        _post_all(m, w, now, PRE_VOTE, i, w.members[i].term + 1)
    else:
        _stand(m, w, i, now)


@borrowing_kernel
def _asked(m, w, kind, i, source, term, log, now):
    """Handle a vote or pre-vote request at member `i`."""
    # A leader always counts as being in contact with itself.
    lately = w.members[i].role == LEADER or now - w.members[i].heard_at < m.timeout_low * m.members[i].rate
    hears_leader = m.check_quorum and w.members[i].leader != _NOBODY and lately
    if term > w.members[i].term:
        if hears_leader:
            return
        if kind == VOTE:
            _follow(m, w, i, term, _NOBODY, now)
    elif term < w.members[i].term:
        if kind == PRE_VOTE:
            _post(m, w, now, PRE_VOTE_RESP, i, source, w.members[i].term, _REFUSED)
        return
    free = w.members[i].voted == _NOBODY and w.members[i].leader == _NOBODY
    may = w.members[i].voted == source or free or (kind == PRE_VOTE and term > w.members[i].term)
    granted = may and log >= w.members[i].log
    if kind == PRE_VOTE:
        _post(m, w, now, PRE_VOTE_RESP, i, source, term if granted else w.members[i].term, granted)
        return
    if granted:
        w.members[i].voted = source
        _restart_timer(m, w, i, now)
    _post(m, w, now + m.voter_disk, VOTE_RESP, i, source, w.members[i].term, granted)


@borrowing_kernel
def _answered(m, w, kind, i, source, term, granted, now):
    """Handle a vote or pre-vote response at member `i`."""
    if term > w.members[i].term and not (kind == PRE_VOTE_RESP and granted):
        _follow(m, w, i, term, _NOBODY, now)
        return
    expected = w.members[i].term + 1 if kind == PRE_VOTE_RESP else w.members[i].term
    role = PRE_CANDIDATE if kind == PRE_VOTE_RESP else CANDIDATE
    if w.members[i].role != role or not granted or term != expected:
        return
    w.members[i].votes |= 1 << source
    if 2 * _bits(w.members[i].votes) > m.members.shape[0]:
        if kind == PRE_VOTE_RESP:
            _stand(m, w, i, now)
        else:
            _lead(m, w, i, now)


@borrowing_kernel
def _beaten(m, w, kind, i, source, term, now):
    """Handle a leader's heartbeat or no-op entry at member `i`."""
    if term < w.members[i].term:
        # With these options a stale leader may not learn the new term from candidates, so respond with it.
        if m.pre_vote or m.check_quorum:
            _post(m, w, now, HEARTBEAT_RESP, i, source, w.members[i].term, _REFUSED)
        return
    if term > w.members[i].term or w.members[i].role != FOLLOWER:
        _follow(m, w, i, term, source, now)
    _hear_leader(m, w, i, source, now)
    if kind == APPEND:
        w.members[i].log = term
    _post(m, w, now, HEARTBEAT_RESP, i, source, term, _GRANTED if w.members[i].log == term else _REFUSED)


@borrowing_kernel
def _receive(m, w, slot, now):
    """Remove the message in `slot` and deliver it."""
    kind, source, i = w.mail[slot].kind, w.mail[slot].source, w.mail[slot].target
    term, says = w.mail[slot].term, w.mail[slot].says
    last = w.count[0] - 1
    w.mail[slot] = w.mail[last]
    w.count[0] = last
    if kind in (VOTE, PRE_VOTE):
        _asked(m, w, kind, i, source, term, says, now)
    elif kind in (VOTE_RESP, PRE_VOTE_RESP):
        _answered(m, w, kind, i, source, term, says, now)
    elif kind in (HEARTBEAT, APPEND):
        _beaten(m, w, kind, i, source, term, now)
    elif term > w.members[i].term:
        _follow(m, w, i, term, _NOBODY, now)
    elif w.members[i].role == LEADER and term == w.members[i].term:
        w.members[i].heard_from |= 1 << source
        if m.election_entry and says == _REFUSED:
            _post(m, w, now, APPEND, i, source, term, w.members[i].log)


@borrowing_kernel
def _served(m, w):
    """Return the leader that has a majority of members in its term, or -1."""
    for i in range(m.members.shape[0]):
        if w.members[i].role == LEADER and m.members[i].alive:
            in_term = 0
            for j in range(m.members.shape[0]):
                in_term += m.members[j].alive and w.members[j].term == w.members[i].term
            if 2 * in_term > m.members.shape[0]:
                return i
    return _NOBODY


@borrowing_kernel
def _is_over(m, w, until):
    if until == UNTIL_HORIZON or w.count[2] == 0:
        return False
    if until == UNTIL_ELECTED:
        return True
    leader = w.count[3]
    for i in range(m.members.shape[0]):
        if m.members[i].alive and (w.members[i].leader != leader or w.members[i].term != w.members[leader].term):
            return False
    return w.members[leader].role == LEADER


@borrowing_kernel
def _begin(m, w, crash, seed, trial):
    """Initialize a trial: timers start at time 0, or at the last heartbeat of the leader `crash` if it is >= 0."""
    w.dice[0] = np.uint64(seed) * np.uint64(0xD1342543DE82EF95) + np.uint64(trial) * np.uint64(0x2545F4914F6CDD1D)
    w.count[:] = 0
    last_beat = -m.heartbeat * uniform(w.dice) if crash >= 0 else 0.0
    for i in range(m.members.shape[0]):
        w.members[i].term = 1 if crash >= 0 else 0
        w.members[i].voted = crash
        w.members[i].leader = crash
        w.members[i].role = FOLLOWER
        w.members[i].votes = 0
        w.members[i].heard_from = 0
        w.members[i].beat = _NEVER
        w.members[i].log = m.members[i].rank
        _new_patience(m, w, i)
        start = last_beat
        if crash >= 0:
            low, high = m.links[crash, i].delay_low, m.links[crash, i].delay_high
            start += low + (high - low) * uniform(w.dice)
        w.members[i].heard_at = start
        _restart_timer(m, w, i, start)
        if not m.members[i].alive:
            w.members[i].timer = _NEVER


@borrowing_kernel
def _next(m, w):
    """Return the next event as (time, kind, index): kind 0 is a timer, 1 a heartbeat and 2 a message slot."""
    at, what, who = _NEVER, 0, 0
    for i in range(m.members.shape[0]):
        if w.members[i].timer < at:
            at, what, who = w.members[i].timer, 0, i
        if w.members[i].beat < at:
            at, what, who = w.members[i].beat, 1, i
    for slot in range(w.count[0]):
        if w.mail[slot].at < at:
            at, what, who = w.mail[slot].at, 2, slot
    return at, what, who


@kernel
def run_elections(m, crash, until, horizon, seed, first_trial, ended, term, served, candidacies, leaders):
    """Run T trials, and write one value per trial to each output array.

    crash       : int         the leader that crashes at time 0 within its heartbeat interval, or -1 for fresh timers
    until       : int         UNTIL_ELECTED, UNTIL_HEARD or UNTIL_HORIZON
    horizon     : float       maximum duration of a trial
    seed        : uint64      trial t depends only on (seed, first_trial + t), so any subset can be reproduced
    ended       : float64[T]  output: the time at which the stop condition was met, or inf
    term        : int64[T]    output: the term of the last leader, or 0
    served      : float64[T]  output: the fraction of time in which a leader had a majority in its term
    candidacies : int64[T]    output: elections started
    leaders     : int64[T]    output: elections won

    Return the number of messages dropped on buffer overflow. The results are valid only if it is 0.
    """
    n = m.members.shape[0]
    w = _World(np.empty(n, _STATE), np.empty(_MAIL, _LETTER), np.zeros(5, np.int64), np.zeros(1, np.uint64))
    dropped = 0
    for trial in range(ended.shape[0]):
        _begin(m, w, crash, seed, first_trial + trial)
        now, led = 0.0, 0.0
        over = False
        while not over:
            at, what, who = _next(m, w)
            if _served(m, w) >= 0:
                led += min(at, horizon) - now
            now = at
            if at >= horizon:
                break
            if what == 0:
                _time_out(m, w, who, now)
            elif what == 1:
                w.members[who].beat = now + m.heartbeat * m.members[who].rate
                _post_all(m, w, now, HEARTBEAT, who, w.members[who].term)
            else:
                _receive(m, w, who, now)
            over = _is_over(m, w, until)
        ended[trial] = now if over else _NEVER
        term[trial] = w.members[w.count[3]].term if w.count[2] else 0
        served[trial] = led / min(now, horizon) if min(now, horizon) > 0.0 else 0.0
        candidacies[trial] = w.count[1]
        leaders[trial] = w.count[2]
        dropped += w.count[4]
    return dropped
