"""Configuration of a Raft member. Each protocol extension can be enabled separately for experiments."""

from __future__ import annotations

from dataclasses import dataclass

from k8slab.domain.raft.log import PayloadSize, payload_size
from k8slab.domain.raft.progress import NO_LIMIT
from k8slab.errors import InputError


@dataclass(frozen=True)
class RaftConfig:
    """Configuration of a Raft member.

    The defaults give basic Raft: every safety rule applies, and PreVote, CheckQuorum and lease reads are disabled.

    Parameters
    ----------
    election_ticks : int, default 10
        Minimum election timeout, in ticks. Each timeout is drawn uniformly from `election_ticks` to
        `2 * election_ticks - 1` (Raft §5.2).
    heartbeat_ticks : int, default 1
        Heartbeat interval, in ticks.
    pre_vote : bool, default False
        PreVote: check that an election can be won before incrementing the term (thesis §9.6).
    check_quorum : bool, default False
        CheckQuorum: a leader steps down if it hears from no majority for an election timeout (thesis §6.2).
    leader_stickiness : bool, default True
        With `check_quorum`, ignore vote requests while in contact with a leader (thesis §4.2.3).
    answer_older_terms : bool, default False
        Respond to a request from a stale term with the current term (Raft figure 2). If False, as in etcd, a stale
        candidate gets no response, and a stale leader gets one only with `pre_vote` or `check_quorum`. That leader
        then learns newer terms from vote requests, which a candidate with an outdated membership may never send it.
    lease_reads : bool, default False
        Serve reads from the leader's lease, without a round of heartbeats (thesis §6.4.1). Unsafe without
        `check_quorum`, or if clock drift exceeds the margin of the lease.
    forward_proposals : bool, default True
        A follower forwards proposals to its leader instead of rejecting them.
    step_down_on_removal : bool, default False
        A leader steps down as soon as it is removed or demoted to learner.
    validate_changes : bool, default True
        A leader replaces a membership change that is currently invalid with an empty entry.
    election_entry : bool, default True
        A new leader appends a no-op entry, so that it can commit entries of earlier terms (Raft §8).
    fast_backtracking : bool, default True
        Where logs diverge, skip a whole term per rejected append instead of one entry (Raft §5.3).
    async_storage : bool, default False
        Allow another call of `Raft.ready` before the previous batch is acknowledged.
    max_message_bytes : int, default unlimited
        Maximum total size of the entries in one append message. One entry is always allowed.
    max_inflight_messages : int, default 256
        Maximum number of unacknowledged append messages per follower in the replicate state.
    max_inflight_bytes : int, default unlimited
        Maximum total payload of those messages.
    max_uncommitted_bytes : int, default unlimited
        Maximum payload that is proposed but not yet applied. Further proposals are rejected.
    max_applying_bytes : int, default unlimited
        Maximum size of the entries that were returned for applying and are not yet acknowledged.
    max_entry_bytes : int, default unlimited
        Maximum payload of one entry. A larger proposal raises `EntryTooLarge`.
    payload_bytes : callable, default `payload_size`
        Returns the size of an entry's data, in bytes.
    seed : int, default 0
        Seed of the election timeouts, combined with the member ID.

    Raises
    ------
    InputError
        If `election_ticks > heartbeat_ticks >= 1` does not hold, or the in-flight limits do not allow one message.
    """

    election_ticks: int = 10
    heartbeat_ticks: int = 1
    pre_vote: bool = False
    check_quorum: bool = False
    leader_stickiness: bool = True
    answer_older_terms: bool = False
    lease_reads: bool = False
    forward_proposals: bool = True
    step_down_on_removal: bool = False
    validate_changes: bool = True
    election_entry: bool = True
    fast_backtracking: bool = True
    async_storage: bool = False
    max_message_bytes: int = NO_LIMIT
    max_inflight_messages: int = 256
    max_inflight_bytes: int = NO_LIMIT
    max_uncommitted_bytes: int = NO_LIMIT
    max_applying_bytes: int = NO_LIMIT
    max_entry_bytes: int = NO_LIMIT
    payload_bytes: PayloadSize = payload_size
    seed: int = 0

    def __post_init__(self) -> None:
        if self.heartbeat_ticks < 1 or self.election_ticks <= self.heartbeat_ticks:
            raise InputError(
                f"election_ticks={self.election_ticks}, heartbeat_ticks={self.heartbeat_ticks}: expected "
                "election_ticks > heartbeat_ticks >= 1, so that a heartbeat arrives before the election timeout"
            )
        if self.max_inflight_messages < 1:
            raise InputError(f"max_inflight_messages={self.max_inflight_messages}: expected at least 1")
        if self.max_inflight_bytes < self.max_message_bytes < NO_LIMIT:
            raise InputError(
                f"max_inflight_bytes={self.max_inflight_bytes:,} is less than one message: expected at least "
                f"max_message_bytes={self.max_message_bytes:,}"
            )
