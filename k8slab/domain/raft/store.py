"""The stable storage port of a member, and an in-memory implementation."""

from collections.abc import Iterable, Sequence
from typing import Any, Protocol, runtime_checkable

from k8slab.domain.raft.errors import LogConflict
from k8slab.domain.raft.log import Log
from k8slab.domain.raft.messages import Entry, HardState, Ready, Snapshot
from k8slab.errors import InputError


class LogStorePort(Protocol):
    """Stable storage of one member.

    `save` either stores the whole batch or raises. A member must stop if its store raises, because the stored state
    is then unknown. A batch with `must_sync` must survive a crash once `save` has returned.
    """

    def save(self, ready: Ready) -> None:
        """Persist a batch. Write the term and vote first and the commit index last.

        Parameters
        ----------
        ready : Ready
            The batch whose `hard_state`, `snapshot` and `entries` are stored.
        """

    def keep_snapshot(self, snapshot: Snapshot) -> None:
        """Persist a snapshot of the local state machine, without discarding entries.

        Parameters
        ----------
        snapshot : Snapshot
            The snapshot to store.
        """

    def compact(self, index: int) -> None:
        """Discard a prefix of the log.

        Parameters
        ----------
        index : int
            The last entry to discard. A stored snapshot covers it.
        """

    def load(self, **limits: Any) -> tuple[HardState, Log]:
        """Load the state from which a member restarts.

        Parameters
        ----------
        **limits
            Keyword arguments for `Log`.

        Returns
        -------
        hard_state : HardState
            The stored term, vote and commit index.
        log : Log
            The stored log. The snapshot counts as applied, and later entries do not.
        """

    def tail(self) -> tuple[HardState, int, int]:
        """Read the latest state back from the storage medium, so that a write can be verified.

        Returns
        -------
        hard_state : HardState
            The stored term, vote and commit index.
        index, term : int
            The index and term of the last stored entry.
        """


@runtime_checkable
class ClaimableStorePort(Protocol):
    """An optional addition to `LogStorePort`, for a store that outlives its process."""

    def claim(self, member: str, voters: Iterable[str]) -> None:
        """Record the owner of a new store. Raise InputError if it belongs to another member or cluster.

        Parameters
        ----------
        member : str
            The ID of the member that starts from the store.
        voters : iterable of str
            The IDs of all members of its cluster.
        """


@runtime_checkable
class StagingStorePort(Protocol):
    """An optional addition to `LogStorePort`, for a store that takes long to encode a snapshot."""

    def stage_snapshot(self, snapshot: Snapshot) -> Snapshot:
        """Encode a snapshot for `keep_snapshot`, and return it as it would be read back.

        It is called from another thread, while the member uses the store. Raise InputError for unsupported data.

        Parameters
        ----------
        snapshot : Snapshot
            The snapshot. `keep_snapshot` receives the returned copy.
        """


@runtime_checkable
class SerializingPort(Protocol):
    """An optional addition to `LogStorePort` and `NetworkPort`, for adapters that support only some types of data."""

    def round_trip(self, value: Any) -> Any:
        """Return a copy of a value as it would be read back. Raise InputError if the value is not supported.

        Parameters
        ----------
        value : object
            The data of an entry, before it is proposed.
        """


class MemoryLogStore:
    """An in-memory `LogStorePort`. Its contents last as long as the process.

    >>> store = MemoryLogStore()
    >>> store.append([Entry(1, 1, "x"), Entry(2, 1, "y")])
    >>> store.append([Entry(2, 2, "z")])
    >>> store.last_index, store.entries[-1].data
    (2, 'z')
    """

    def __init__(self, snapshot: Snapshot | None = None) -> None:
        self.hard_state = HardState()
        self.snapshot = snapshot
        self.base_index, self.base_term = (snapshot.index, snapshot.term) if snapshot is not None else (0, 0)
        self.entries: list[Entry] = []

    @property
    def last_index(self) -> int:
        return self.base_index + len(self.entries)

    def save(self, ready: Ready) -> None:
        if ready.hard_state is not None:
            self.hard_state = ready.hard_state
        if ready.snapshot is not None:
            self.install(ready.snapshot)
        self.append(ready.entries)

    def install(self, snapshot: Snapshot) -> None:
        """Replace the whole log with a snapshot from the leader."""
        self.snapshot = snapshot
        self.base_index, self.base_term = snapshot.index, snapshot.term
        self.entries = []

    def append(self, entries: Sequence[Entry]) -> None:
        """Truncate the log at the index of the first entry, then append. Skip compacted entries."""
        if not entries or entries[-1].index <= self.base_index:
            return
        first = entries[0].index
        if first > self.last_index + 1:
            raise LogConflict(f"entry {first} would leave a gap after the last stored index, {self.last_index}")
        if first <= self.base_index:
            entries = entries[self.base_index + 1 - first :]
        del self.entries[entries[0].index - 1 - self.base_index :]
        self.entries.extend(entries)

    def keep_snapshot(self, snapshot: Snapshot) -> None:
        if self.snapshot is None or snapshot.index >= self.snapshot.index:
            self.snapshot = snapshot

    def compact(self, index: int) -> None:
        if not self.base_index < index <= self.last_index:
            raise InputError(
                f"cannot compact to {index}: entries {self.base_index + 1} to {self.last_index} are stored"
            )
        discarded = index - self.base_index
        self.base_term = self.entries[discarded - 1].term
        del self.entries[:discarded]
        self.base_index = index

    def tail(self) -> tuple[HardState, int, int]:
        return self.hard_state, self.last_index, self.entries[-1].term if self.entries else self.base_term

    def load(self, **limits: Any) -> tuple[HardState, Log]:
        log = Log(**limits)
        log.base_index, log.base_term = self.base_index, self.base_term
        log.entries = list(self.entries)
        log.stable = log.storing = self.last_index
        log.snapshot = self.snapshot
        applied = max(self.base_index, self.snapshot.index if self.snapshot is not None else 0)
        log.committed = log.applying = log.applied = applied
        return self.hard_state, log
