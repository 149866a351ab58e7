"""The log of one member, with its stable, committed and applied indices (Raft §5.3, §7).

Indices start at 1. Entries up to `base_index` are compacted and covered by a snapshot.

    base_index < ... applied <= applying <= committed <= last_index
                 ... stable <= storing <= last_index

Entries up to `storing` and `applying` were returned in a `Ready`. Those up to `stable` and `applied` are also
acknowledged.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import Any

from k8slab.domain.raft.errors import LogConflict
from k8slab.domain.raft.membership import MembershipChange
from k8slab.domain.raft.messages import Entry, Snapshot
from k8slab.domain.raft.progress import NO_LIMIT
from k8slab.errors import InputError

PayloadSize = Callable[[Any], int]


def payload_size(data: Any) -> int:
    """Return the size of an entry's data, in bytes.

    Strings and bytes count their encoded length, and a membership change about 6 bytes per member. Other types
    count as 0, so byte limits on them need a custom `RaftConfig.payload_bytes`.
    """
    if isinstance(data, bytes):
        return len(data)
    if isinstance(data, str):
        return len(data.encode())
    if isinstance(data, MembershipChange):
        # The transition takes 2 bytes, except in the empty change that leaves a joint configuration.
        return 6 * len(data.changes) + 2 * bool(data.changes or data.transition != "auto")
    return 0


def entry_size(entry: Entry, payload_bytes: PayloadSize = payload_size) -> int:
    """Return the encoded size of an entry in bytes: the payload, plus index, term and lengths as varints."""
    payload = payload_bytes(entry.data)
    size = 2 + _varint_size(entry.index) + _varint_size(entry.term)
    if isinstance(entry.data, MembershipChange):
        size += 2  # The entry type, which normal entries omit.
    return size + (1 + _varint_size(payload) + payload if payload else 0)


def total_payload_size(entries: Iterable[Entry], payload_bytes: PayloadSize = payload_size) -> int:
    total = 0
    for entry in entries:
        total += payload_bytes(entry.data)
    return total


def limit_size(entries: Sequence[Entry], max_bytes: int, size: Callable[[Entry], int]) -> Sequence[Entry]:
    """Return the longest prefix of `entries` that fits in `max_bytes`, but at least one entry."""
    if max_bytes >= NO_LIMIT:
        return entries
    total = 0
    for count, entry in enumerate(entries):
        total += size(entry)
        if total > max_bytes and count:
            return entries[:count]
    return entries


def _varint_size(number: int) -> int:
    return max(1, (number.bit_length() + 6) // 7)


class Log:
    """An in-memory Raft log that supports appending, truncation and compaction.

    max_applying_bytes : soft limit on entries that were returned for applying and are not yet acknowledged
    received           : a snapshot from the leader that is not yet durable
    snapshot           : the latest local snapshot, for followers that need compacted entries

    >>> log = Log()
    >>> log.append([Entry(1, 1, "x"), Entry(2, 1, "y")])
    2
    >>> log.maybe_append(1, 1, [Entry(2, 2, "z")], commit=2), log.committed
    (2, 2)
    """

    def __init__(self, *, max_applying_bytes: int = NO_LIMIT, payload_bytes: PayloadSize = payload_size) -> None:
        self.base_index = 0
        self.base_term = 0
        self.entries: list[Entry] = []
        self.stable = 0
        self.storing = 0
        self.committed = 0
        self.applying = 0
        self.applied = 0
        self.received: Snapshot | None = None
        self.snapshot: Snapshot | None = None
        self._received_in_progress = False
        self._payload_bytes = payload_bytes
        self._max_applying_bytes = max_applying_bytes
        self._applying_bytes = 0
        self._applying_paused = False

    @classmethod
    def starting_at(cls, snapshot: Snapshot, **limits: Any) -> Log:
        """Create a log that is compacted, committed and applied up to a snapshot."""
        log = cls(**limits)
        log.base_index, log.base_term = snapshot.index, snapshot.term
        log.stable = log.storing = log.committed = log.applying = log.applied = snapshot.index
        log.snapshot = snapshot
        return log

    # -- reading ---------------------------------------------------------------

    @property
    def last_index(self) -> int:
        return self.base_index + len(self.entries)

    @property
    def last_term(self) -> int:
        return self.entries[-1].term if self.entries else self.base_term

    def term(self, index: int) -> int | None:
        """Return the term of an entry, or None if it is compacted or beyond the end of the log."""
        offset = index - self.base_index
        if offset <= 0:
            return self.base_term if offset == 0 else None
        return self.entries[offset - 1].term if offset <= len(self.entries) else None

    def matches(self, index: int, term: int) -> bool:
        return self.term(index) == term

    def is_up_to_date(self, index: int, term: int) -> bool:
        """Return whether a log that ends at (index, term) is at least as up to date (Raft §5.4.1)."""
        return (term, index) >= (self.last_term, self.last_index)

    def slice(self, first: int, last: int, max_bytes: int = NO_LIMIT) -> tuple[Entry, ...]:
        """Return the entries `first` to `last` inclusive, limited to `max_bytes` but to at least one entry."""
        entries = self.entries[first - 1 - self.base_index : last - self.base_index]
        if max_bytes >= NO_LIMIT:
            return tuple(entries)
        return tuple(limit_size(entries, max_bytes, self._wire_size))

    def find_conflict(self, entries: Iterable[Entry]) -> int:
        """Return the index of the first entry that is new or conflicts with the log, or 0."""
        for entry in entries:
            if not self.matches(entry.index, entry.term):
                return entry.index
        return 0

    def find_conflict_by_term(self, index: int, term: int) -> tuple[int, int]:
        """Return the index and term of the last entry up to `index` with a term of at most `term`.

        This is the last position at which two logs can match. It lets the leader skip a whole term per rejection (the
        optimization at the end of Raft §5.3). An index with an unknown term is returned unchanged, with term 0.
        """
        while index > 0:
            local_term = self.term(index)
            if local_term is None:
                return index, 0
            if local_term <= term:
                return index, local_term
            index -= 1
        return 0, 0

    # -- appending and committing ----------------------------------------------

    def append(self, entries: Sequence[Entry]) -> int:
        """Truncate the log at the index of the first entry, append the entries and return the last index."""
        if not entries:
            return self.last_index
        after = entries[0].index - 1
        if after < self.committed:
            raise LogConflict(f"cannot replace entry {after + 1}: entries up to {self.committed} are committed")
        if after > self.last_index:
            raise LogConflict(f"entry {after + 1} would leave a gap after the last index, {self.last_index}")
        if after < self.last_index:
            del self.entries[after - self.base_index :]
            self.stable = min(self.stable, after)
            self.storing = min(self.storing, after)
        self.entries.extend(entries)
        return self.last_index

    def maybe_append(self, index: int, term: int, entries: Sequence[Entry], commit: int) -> int | None:
        """Append a leader's entries after (index, term). Return their last index, or None on a mismatch.

        Matching entries and their successors are kept, so a delayed message never truncates the log.
        """
        if not self.matches(index, term):
            return None
        last_new = index + len(entries)
        conflict = self.find_conflict(entries)
        if conflict:
            self.append(entries[conflict - index - 1 :])
        self.commit_to(min(commit, last_new))
        return last_new

    def commit_to(self, index: int) -> None:
        """Advance the commit index to `index`. It never decreases."""
        if index <= self.committed:
            return
        if index > self.last_index:
            raise LogConflict(f"commit index {index} is beyond the last index, {self.last_index}: entries were lost")
        self.committed = index

    def maybe_commit(self, index: int, term: int) -> bool:
        """Commit up to `index` if its entry has `term`. Return whether the index advanced (Raft §5.4.2)."""
        if index <= self.committed or not self.matches(index, term):
            return False
        self.commit_to(index)
        return True

    def restore(self, snapshot: Snapshot) -> None:
        """Replace the whole log with a snapshot from the leader."""
        self.base_index, self.base_term = snapshot.index, snapshot.term
        self.entries = []
        self.stable = self.storing = self.committed = snapshot.index
        self.received = snapshot
        self._received_in_progress = False

    # -- storing ---------------------------------------------------------------

    @property
    def unstored(self) -> tuple[Entry, ...]:
        """The entries that no `Ready` has returned yet."""
        first = self.storing - self.base_index
        return tuple(self.entries[first:]) if first < len(self.entries) else ()

    @property
    def snapshot_to_store(self) -> Snapshot | None:
        return None if self._received_in_progress else self.received

    def start_storing(self) -> None:
        """Mark the unstable entries and snapshot as being persisted."""
        self.storing = self.last_index
        self._received_in_progress = self.received is not None

    def stored_to(self, index: int, term: int) -> None:
        """Mark the log as durable up to (index, term), unless that entry has since been replaced."""
        if index > self.stable and self.matches(index, term):
            self.stable = index
            self.storing = max(self.storing, index)

    def stored_snapshot(self, index: int) -> None:
        """Mark the snapshot at `index` as durable and applied."""
        if self.received is not None and self.received.index == index:
            self.snapshot = self.received
            self.received = None
            self._received_in_progress = False
            self.applied_to(index, 0)

    # -- applying --------------------------------------------------------------

    def may_apply(self, *, unstable: bool) -> bool:
        """Return whether committed entries await applying. Unless `unstable`, only durable entries count."""
        last = self.committed if unstable else min(self.committed, self.stable)
        return self.applying < last and not self._applying_paused and self.received is None

    def to_apply(self, *, unstable: bool) -> tuple[Entry, ...]:
        """Return the next committed entries to apply. Unless `unstable`, return only durable entries."""
        if not self.may_apply(unstable=unstable):
            return ()
        last = self.committed if unstable else min(self.committed, self.stable)
        budget_bytes = self._max_applying_bytes - self._applying_bytes
        return self.slice(self.applying + 1, last, NO_LIMIT if self._max_applying_bytes >= NO_LIMIT else budget_bytes)

    def start_applying(self, entries: Sequence[Entry], *, unstable: bool) -> None:
        """Mark the entries as being applied."""
        self.applying = entries[-1].index
        if self._max_applying_bytes < NO_LIMIT:
            last = self.committed if unstable else min(self.committed, self.stable)
            self._applying_bytes += self._wire_sizes(entries)
            self._applying_paused = self._applying_bytes >= self._max_applying_bytes or self.applying < last

    def applied_to(self, index: int, size_bytes: int) -> None:
        """Advance the applied index, and release `size_bytes` of the `max_applying_bytes` budget."""
        if index > self.committed or index < self.applied:
            raise LogConflict(f"applied index {index} is out of range: expected {self.applied} to {self.committed}")
        self.applied = index
        self.applying = max(self.applying, index)
        self._applying_bytes = max(0, self._applying_bytes - size_bytes)
        self._applying_paused = self._applying_bytes >= self._max_applying_bytes

    def applied_entries(self, entries: Sequence[Entry]) -> None:
        """Mark entries from `to_apply` as applied."""
        bounded = self._max_applying_bytes < NO_LIMIT
        self.applied_to(max(entries[-1].index, self.applied), self._wire_sizes(entries) if bounded else 0)

    @property
    def has_unapplied_change(self) -> bool:
        """Whether a committed membership change is not yet applied."""
        unapplied = self.entries[max(0, self.applied - self.base_index) : self.committed - self.base_index]
        return any(isinstance(entry.data, MembershipChange) for entry in unapplied)

    # -- compaction (Raft §7) ------------------------------------------------------

    def offer(self, snapshot: Snapshot) -> None:
        """Register a newer snapshot for lagging followers, without discarding entries."""
        if snapshot.index > self.applied:
            raise InputError(f"snapshot index {snapshot.index} is ahead of the applied index, {self.applied}")
        if self.snapshot is None or snapshot.index >= self.snapshot.index:
            self.snapshot = snapshot

    def compact(self, index: int) -> None:
        """Discard the entries up to `index`, which a snapshot must cover."""
        if index <= self.base_index:
            raise InputError(f"cannot compact to {index}: entries up to {self.base_index} are already compacted")
        covered = self.snapshot.index if self.snapshot is not None else 0
        if index > covered:
            raise InputError(f"cannot compact to {index}: the latest snapshot ends at index {covered}")
        term = self.term(index)
        assert term is not None, f"entry {index} is covered by snapshot {covered} but not in the log"
        del self.entries[: index - self.base_index]
        self.base_index, self.base_term = index, term

    def _wire_size(self, entry: Entry) -> int:
        return entry_size(entry, self._payload_bytes)

    def _wire_sizes(self, entries: Iterable[Entry]) -> int:
        return sum(self._wire_size(entry) for entry in entries)
