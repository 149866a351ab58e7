"""A compiled discrete-event model of Raft leader election, for many trials of a small cluster.

It models only the election (Raft §5.2, thesis §9): timers, votes, heartbeats, and a network with delay and loss.
A log grows only by each leader's no-op entry, so one integer represents it; a member that has the entry does not
vote for a candidate that lacks it. Time is a float in the unit of the model's parameters.

In-flight messages are kept in an unordered array, and finding the next event is a linear scan that costs
O(members + messages). The reference implementation is `Raft` run by `RaftLab`; tests compare the distributions.
"""

from typing import Any, Final, NamedTuple

import numpy as np

from k8slab.kernels._numba.jit import kernel, no_refcount_kernel
from k8slab.kernels.raft.rng import uniform

Array = Any

# Use NumPy integers: Numba compiles a kernel again for each distinct Python integer literal passed to it.
FOLLOWER, PRE_CANDIDATE, CANDIDATE, LEADER = map(np.int64, range(4))
VOTE, VOTE_RESP, HEARTBEAT, HEARTBEAT_RESP, PRE_VOTE, PRE_VOTE_RESP, APPEND = map(np.int64, range(7))
_REJECTED, _GRANTED = map(np.int64, range(2))
# Stop conditions: a candidate has a majority, all live members know the leader, or the horizon is reached.
UNTIL_ELECTED, UNTIL_HEARD, UNTIL_HORIZON = range(3)
# Capacity for in-flight messages; more are dropped. It holds two all-to-all rounds of a small cluster with margin.
_MAX_IN_FLIGHT: Final = 1024
_NEVER: Final = np.inf
_NO_MEMBER: Final = np.int64(-1)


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
_MESSAGE: Final = np.dtype(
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


class _ElectionState(NamedTuple):
    """The mutable state of a trial.

    members   : _STATE[N]
    in_flight : _MESSAGE[_MAX_IN_FLIGHT]  the first count[0] slots hold messages, in no order
    count     : int64[5]                  messages in flight, elections started, elections won, last winner, messages
                                          dropped on overflow
    rng       : uint64[1]                 generator state
    """

    members: Array
    in_flight: Array
    count: Array
    rng: Array


@no_refcount_kernel
def _popcount(x):
    """Return the number of set bits."""
    n = 0
    while x:
        x &= x - 1
        n += 1
    return n


@no_refcount_kernel
def _send(model, sim, now, kind, source, target, term, payload):
    """Send a message, which may be lost."""
    if not model.members[target].alive or uniform(sim.rng) < model.links[source, target].loss:
        return
    slot = sim.count[0]
    if slot == sim.in_flight.shape[0]:
        sim.count[4] += 1
        return
    low, high = model.links[source, target].delay_low, model.links[source, target].delay_high
    sim.in_flight[slot].at = now + low + (high - low) * uniform(sim.rng)
    sim.in_flight[slot].kind = kind
    sim.in_flight[slot].source = source
    sim.in_flight[slot].target = target
    sim.in_flight[slot].term = term
    sim.in_flight[slot].says = payload
    sim.count[0] = slot + 1


@no_refcount_kernel
def _broadcast(model, sim, now, kind, source, term):
    for target in range(model.members.shape[0]):
        if target != source:
            _send(model, sim, now, kind, source, target, term, sim.members[source].log)


@no_refcount_kernel
def _restart_timer(model, sim, i, now):
    sim.members[i].timer = now + (sim.members[i].patience + model.jitter * uniform(sim.rng)) * model.members[i].rate


@no_refcount_kernel
def _draw_timeout(model, sim, i):
    sim.members[i].patience = model.timeout_low + (model.timeout_high - model.timeout_low) * uniform(sim.rng)


@no_refcount_kernel
def _become_follower(model, sim, i, term, leader, now):
    """Make member `i` a follower in `term`, which may be higher than its own."""
    newer = term > sim.members[i].term
    if newer:
        sim.members[i].term = term
        sim.members[i].voted = _NO_MEMBER
    if sim.members[i].role == LEADER or (newer and model.patient_on_new_term):
        _draw_timeout(model, sim, i)
        _restart_timer(model, sim, i, now)
    sim.members[i].role = FOLLOWER
    sim.members[i].leader = leader
    sim.members[i].beat = _NEVER


@no_refcount_kernel
def _record_leader_contact(model, sim, i, leader, now):
    sim.members[i].leader = leader
    sim.members[i].heard_at = now
    _restart_timer(model, sim, i, now)


@no_refcount_kernel
def _become_leader(model, sim, i, now):
    sim.members[i].role = LEADER
    sim.members[i].leader = i
    sim.members[i].heard_from = 1 << i
    sim.members[i].timer = now + model.timeout_low * model.members[i].rate if model.check_quorum else _NEVER
    sim.members[i].beat = now + model.heartbeat * model.members[i].rate
    sim.count[2] += 1
    sim.count[3] = i
    if model.election_entry:
        sim.members[i].log = sim.members[i].term
    _broadcast(model, sim, now, APPEND if model.election_entry else HEARTBEAT, i, sim.members[i].term)


@no_refcount_kernel
def _become_candidate(model, sim, i, now):
    """Start an election in a new term."""
    sim.members[i].term += 1
    sim.members[i].voted = i
    sim.members[i].role = CANDIDATE
    sim.members[i].leader = _NO_MEMBER
    sim.members[i].votes = 1 << i
    sim.count[1] += 1
    _draw_timeout(model, sim, i)
    _restart_timer(model, sim, i, now)
    if model.members.shape[0] == 1:
        _become_leader(model, sim, i, now)
    else:
        _broadcast(model, sim, now + model.candidate_disk, VOTE, i, sim.members[i].term)


@no_refcount_kernel
def _handle_timeout(model, sim, i, now):
    """Handle an expired timer: a leader checks its quorum, and any other member campaigns."""
    if sim.members[i].role == LEADER:
        has_quorum = 2 * _popcount(sim.members[i].heard_from) > model.members.shape[0]
        sim.members[i].heard_from = 1 << i
        sim.members[i].timer = now + model.timeout_low * model.members[i].rate
        if not has_quorum:
            _become_follower(model, sim, i, sim.members[i].term, _NO_MEMBER, now)
    elif model.pre_vote:
        sim.members[i].role = PRE_CANDIDATE
        sim.members[i].leader = _NO_MEMBER
        sim.members[i].votes = 1 << i
        _restart_timer(model, sim, i, now)
        _broadcast(model, sim, now, PRE_VOTE, i, sim.members[i].term + 1)
    else:
        _become_candidate(model, sim, i, now)


@no_refcount_kernel
def _handle_vote_request(model, sim, kind, i, source, term, log, now):
    """Handle a vote or pre-vote request at member `i`."""
    # A leader always counts as being in contact with itself.
    recent_contact = (
        sim.members[i].role == LEADER or now - sim.members[i].heard_at < model.timeout_low * model.members[i].rate
    )
    hears_leader = model.check_quorum and sim.members[i].leader != _NO_MEMBER and recent_contact
    if term > sim.members[i].term:
        if hears_leader:
            return
        if kind == VOTE:
            _become_follower(model, sim, i, term, _NO_MEMBER, now)
    elif term < sim.members[i].term:
        if kind == PRE_VOTE:
            _send(model, sim, now, PRE_VOTE_RESP, i, source, sim.members[i].term, _REJECTED)
        return
    undecided = sim.members[i].voted == _NO_MEMBER and sim.members[i].leader == _NO_MEMBER
    can_vote = sim.members[i].voted == source or undecided or (kind == PRE_VOTE and term > sim.members[i].term)
    granted = can_vote and log >= sim.members[i].log
    if kind == PRE_VOTE:
        _send(model, sim, now, PRE_VOTE_RESP, i, source, term if granted else sim.members[i].term, granted)
        return
    if granted:
        sim.members[i].voted = source
        _restart_timer(model, sim, i, now)
    _send(model, sim, now + model.voter_disk, VOTE_RESP, i, source, sim.members[i].term, granted)


@no_refcount_kernel
def _handle_vote_response(model, sim, kind, i, source, term, granted, now):
    """Handle a vote or pre-vote response at member `i`."""
    if term > sim.members[i].term and not (kind == PRE_VOTE_RESP and granted):
        _become_follower(model, sim, i, term, _NO_MEMBER, now)
        return
    expected = sim.members[i].term + 1 if kind == PRE_VOTE_RESP else sim.members[i].term
    role = PRE_CANDIDATE if kind == PRE_VOTE_RESP else CANDIDATE
    if sim.members[i].role != role or not granted or term != expected:
        return
    sim.members[i].votes |= 1 << source
    if 2 * _popcount(sim.members[i].votes) > model.members.shape[0]:
        if kind == PRE_VOTE_RESP:
            _become_candidate(model, sim, i, now)
        else:
            _become_leader(model, sim, i, now)


@no_refcount_kernel
def _handle_heartbeat(model, sim, kind, i, source, term, now):
    """Handle a leader's heartbeat or no-op entry at member `i`."""
    if term < sim.members[i].term:
        # With these options a stale leader may not learn the new term from candidates, so respond with it.
        if model.pre_vote or model.check_quorum:
            _send(model, sim, now, HEARTBEAT_RESP, i, source, sim.members[i].term, _REJECTED)
        return
    if term > sim.members[i].term or sim.members[i].role != FOLLOWER:
        _become_follower(model, sim, i, term, source, now)
    _record_leader_contact(model, sim, i, source, now)
    if kind == APPEND:
        sim.members[i].log = term
    _send(model, sim, now, HEARTBEAT_RESP, i, source, term, _GRANTED if sim.members[i].log == term else _REJECTED)


@no_refcount_kernel
def _receive(model, sim, slot, now):
    """Remove the message in `slot` and deliver it."""
    kind, source, i = sim.in_flight[slot].kind, sim.in_flight[slot].source, sim.in_flight[slot].target
    term, payload = sim.in_flight[slot].term, sim.in_flight[slot].says
    last = sim.count[0] - 1
    sim.in_flight[slot] = sim.in_flight[last]
    sim.count[0] = last
    if kind in (VOTE, PRE_VOTE):
        _handle_vote_request(model, sim, kind, i, source, term, payload, now)
    elif kind in (VOTE_RESP, PRE_VOTE_RESP):
        _handle_vote_response(model, sim, kind, i, source, term, payload, now)
    elif kind in (HEARTBEAT, APPEND):
        _handle_heartbeat(model, sim, kind, i, source, term, now)
    elif term > sim.members[i].term:
        _become_follower(model, sim, i, term, _NO_MEMBER, now)
    elif sim.members[i].role == LEADER and term == sim.members[i].term:
        sim.members[i].heard_from |= 1 << source
        if model.election_entry and payload == _REJECTED:
            _send(model, sim, now, APPEND, i, source, term, sim.members[i].log)


@no_refcount_kernel
def _usable_leader(model, sim):
    """Return the leader that has a majority of members in its term, or -1."""
    for i in range(model.members.shape[0]):
        if sim.members[i].role == LEADER and model.members[i].alive:
            in_term = 0
            for j in range(model.members.shape[0]):
                in_term += model.members[j].alive and sim.members[j].term == sim.members[i].term
            if 2 * in_term > model.members.shape[0]:
                return i
    return _NO_MEMBER


@no_refcount_kernel
def _is_over(model, sim, until):
    if until == UNTIL_HORIZON or sim.count[2] == 0:
        return False
    if until == UNTIL_ELECTED:
        return True
    leader = sim.count[3]
    for i in range(model.members.shape[0]):
        if model.members[i].alive and (
            sim.members[i].leader != leader or sim.members[i].term != sim.members[leader].term
        ):
            return False
    return sim.members[leader].role == LEADER


@no_refcount_kernel
def _init_trial(model, sim, crash, seed, trial):
    """Initialize a trial: timers start at time 0, or at the last heartbeat of the leader `crash` if it is >= 0."""
    sim.rng[0] = np.uint64(seed) * np.uint64(0xD1342543DE82EF95) + np.uint64(trial) * np.uint64(0x2545F4914F6CDD1D)
    sim.count[:] = 0
    last_heartbeat = -model.heartbeat * uniform(sim.rng) if crash >= 0 else 0.0
    for i in range(model.members.shape[0]):
        sim.members[i].term = 1 if crash >= 0 else 0
        sim.members[i].voted = crash
        sim.members[i].leader = crash
        sim.members[i].role = FOLLOWER
        sim.members[i].votes = 0
        sim.members[i].heard_from = 0
        sim.members[i].beat = _NEVER
        sim.members[i].log = model.members[i].rank
        _draw_timeout(model, sim, i)
        start = last_heartbeat
        if crash >= 0:
            low, high = model.links[crash, i].delay_low, model.links[crash, i].delay_high
            start += low + (high - low) * uniform(sim.rng)
        sim.members[i].heard_at = start
        _restart_timer(model, sim, i, start)
        if not model.members[i].alive:
            sim.members[i].timer = _NEVER


@no_refcount_kernel
def _next_event(model, sim):
    """Return the next event as (time, kind, index): kind 0 is a timer, 1 a heartbeat and 2 a message slot."""
    at, event, index = _NEVER, 0, 0
    for i in range(model.members.shape[0]):
        if sim.members[i].timer < at:
            at, event, index = sim.members[i].timer, 0, i
        if sim.members[i].beat < at:
            at, event, index = sim.members[i].beat, 1, i
    for slot in range(sim.count[0]):
        if sim.in_flight[slot].at < at:
            at, event, index = sim.in_flight[slot].at, 2, slot
    return at, event, index


@kernel
def run_elections(model, crash, until, horizon, seed, first_trial, ended, term, served, candidacies, leaders):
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
    n = model.members.shape[0]
    sim = _ElectionState(
        np.empty(n, _STATE), np.empty(_MAX_IN_FLIGHT, _MESSAGE), np.zeros(5, np.int64), np.zeros(1, np.uint64)
    )
    dropped = 0
    for trial in range(ended.shape[0]):
        _init_trial(model, sim, crash, seed, first_trial + trial)
        now, available_time = 0.0, 0.0
        over = False
        while not over:
            at, event, index = _next_event(model, sim)
            if _usable_leader(model, sim) >= 0:
                available_time += min(at, horizon) - now
            now = at
            if at >= horizon:
                break
            if event == 0:
                _handle_timeout(model, sim, index, now)
            elif event == 1:
                sim.members[index].beat = now + model.heartbeat * model.members[index].rate
                _broadcast(model, sim, now, HEARTBEAT, index, sim.members[index].term)
            else:
                _receive(model, sim, index, now)
            over = _is_over(model, sim, until)
        ended[trial] = now if over else _NEVER
        term[trial] = sim.members[sim.count[3]].term if sim.count[2] else 0
        served[trial] = available_time / min(now, horizon) if min(now, horizon) > 0.0 else 0.0
        candidacies[trial] = sim.count[1]
        leaders[trial] = sim.count[2]
        dropped += sim.count[4]
    return dropped
