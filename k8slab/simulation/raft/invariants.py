"""Runtime checks of the Raft safety properties (Raft §5, figure 3; thesis §3).

The rule names are reported in `Violation.rule`:

election safety      : at most one leader per term, and at most one vote per member and term
leader append-only   : a leader's log only grows
log matching         : entries with the same index and term are identical, and so are all preceding entries
leader completeness  : a leader has every entry that was committed in an earlier term
state machine safety : all members apply the same entry at an index
committed stays      : a committed entry is never lost or replaced, even after a crash
monotonic            : terms never decrease; commit and applied indices decrease only across a restart
kept before promised : a vote or an entry is durable before its acknowledgment is sent
"""

from dataclasses import dataclass
from typing import Any

from k8slab.domain.raft import Entry, Message, Raft
from k8slab.domain.raft.store import MemoryLogStore
from k8slab.errors import K8slabError


class InvariantViolated(K8slabError):
    """A safety property was violated. `rule` is its name."""

    def __init__(self, rule: str, text: str) -> None:
        super().__init__(f"{rule}: {text}")
        self.rule = rule


@dataclass
class _MemberState:
    """A member's state after its most recent event."""

    role: str = "follower"
    term: int = 0
    committed: int = 0
    applied: int = 0
    last_index: int = 0
    last_term: int = 0


class InvariantChecker:
    """Checks a cluster after each event, and raises `InvariantViolated` at the first violation.

    It examines only the state that the event can have changed, so checking costs less than simulating.
    """

    def __init__(self) -> None:
        self._leaders: dict[int, str] = {}
        self._acknowledged_term: dict[str, int] = {}
        self._votes: dict[tuple[str, int], str] = {}
        # (index, term) -> term of the entry before it, and its data.
        self._entries: dict[tuple[int, int], tuple[int, Any]] = {}
        self._committed: dict[int, int] = {}
        self._last_committed = 0
        self._applied: dict[int, Entry] = {}
        self._seen: dict[str, _MemberState] = {}

    def on_start(self, raft: Raft) -> None:
        """Check a member at startup. Its term must not be below any term that it has acknowledged."""
        acked_term = self._acknowledged_term.get(raft.member_id, 0)
        text = f"{raft.member_id} sent an acknowledgment in term {acked_term} but restarted in term {raft.term}"
        self._check("monotonic", raft.term >= acked_term, text)
        log = raft.log
        self._seen[raft.member_id] = _MemberState(
            raft.role, raft.term, log.committed, log.applied, log.last_index, log.last_term
        )

    def after_event(self, raft: Raft) -> None:
        """Check a member that has just processed an event."""
        previous, log = self._seen[raft.member_id], raft.log
        if raft.term != previous.term or raft.role != previous.role:
            self._check_term(raft, previous)
        elif raft.role == "leader" and (log.last_index, log.last_term) != (previous.last_index, previous.last_term):
            append_only = log.last_index >= previous.last_index and log.term(previous.last_index) in (
                previous.last_term,
                None,
            )
            self._check("leader append-only", append_only, f"{raft.member_id} lost entries up to {previous.last_index}")
        if log.committed != previous.committed:
            self._check_commit(raft, previous)
        self._check("monotonic", log.applied >= previous.applied, f"{raft.member_id} applied {log.applied} again")
        previous.role, previous.term, previous.committed, previous.applied = (
            raft.role,
            raft.term,
            log.committed,
            log.applied,
        )
        previous.last_index, previous.last_term = log.last_index, log.last_term

    def on_store(self, raft: Raft, entries: tuple[Entry, ...]) -> None:
        """Check that entries about to be stored match those of other members at the same index and term."""
        for entry in entries:
            prev_term = raft.log.term(entry.index - 1)
            if prev_term is None:
                continue
            known = self._entries.setdefault((entry.index, entry.term), (prev_term, entry.data))
            self._check("log matching", known == (prev_term, entry.data), f"{raft.member_id} has a conflicting {entry}")

    def on_send(self, message: Message, store: MemoryLogStore) -> None:
        """Check that the vote or entries that an outgoing message acknowledges are durable."""
        if message.reject or message.kind not in ("vote_resp", "append_resp"):
            return
        self._acknowledged_term[message.source] = max(message.term, self._acknowledged_term.get(message.source, 0))
        if message.kind == "vote_resp":
            self._check_vote(message, store)
        else:
            on_disk = max(store.last_index, store.hard_state.commit)
            text = f"{message.source} acknowledged index {message.index}, but its stored log ends at {on_disk}"
            self._check("kept before promised", message.index <= on_disk, text)

    def on_apply(self, member: str, entry: Entry, expected_index: int) -> None:
        """Check that entries are applied in order, exactly once, and identically on all members."""
        text = f"{member} applied index {entry.index}, expected {expected_index}"
        self._check("state machine safety", entry.index == expected_index, text)
        known = self._applied.setdefault(entry.index, entry)
        self._check("state machine safety", known == entry, f"{member} applied {entry}, but others applied {known}")

    def _check_vote(self, message: Message, store: MemoryLogStore) -> None:
        voter, term = message.source, message.term
        known = self._votes.setdefault((voter, term), message.target)
        text = f"{voter} voted for {known} and for {message.target} in term {term}"
        self._check("election safety", known == message.target, text)
        state = store.hard_state
        durable = state.term > term or (state.term == term and state.vote == message.target)
        self._check("kept before promised", durable, f"{voter} voted in term {term}, but {state} is stored")

    def _check_term(self, raft: Raft, previous: _MemberState) -> None:
        self._check(
            "monotonic", raft.term >= previous.term, f"{raft.member_id} went from term {previous.term} to {raft.term}"
        )
        if raft.role != "leader":
            return
        known = self._leaders.setdefault(raft.term, raft.member_id)
        text = f"{known} and {raft.member_id} are both leaders in term {raft.term}"
        self._check("election safety", known == raft.member_id, text)
        log = raft.log
        for index in range(log.base_index + 1, self._last_committed + 1):
            term = self._committed.get(index)
            if term is not None and term < raft.term:
                text = f"{raft.member_id} leads in term {raft.term} without entry {index} of term {term}"
                self._check("leader completeness", log.term(index) == term, text)

    def _check_commit(self, raft: Raft, previous: _MemberState) -> None:
        log = raft.log
        text = f"{raft.member_id} decreased its commit index from {previous.committed} to {log.committed}"
        self._check("committed stays", log.committed >= previous.committed, text)
        for index in range(max(previous.committed, log.base_index) + 1, log.committed + 1):
            term = log.term(index)
            assert term is not None, f"entry {index} is committed but not in the log"
            known = self._committed.setdefault(index, term)
            text = f"{raft.member_id} committed entry {index} of term {term}, others of term {known}"
            self._check("committed stays", known == term, text)
        self._last_committed = max(self._last_committed, log.committed)

    def _check(self, rule: str, holds: bool, text: str) -> None:
        if not holds:
            raise InvariantViolated(rule, text)
