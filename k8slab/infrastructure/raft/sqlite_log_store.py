"""A Raft log in an SQLite file.

`PRAGMA user_version` records the format. Formats 1 to 5 have three tables:

    member    one row: the owner, the term, vote and commit index, and the last compacted entry
    entries   one row per log entry
    snapshot  at most one row

Entries and snapshots are JSON (see `codec`) with a CRC-32, because SQLite does not detect damage inside a value.
Format 3 adds the owners of cordons to snapshots, and new fields to pod specs. Format 4 adds the commands
cluster.fill, nodes.heartbeats and rows.store, which an earlier release would skip. Format 5 adds loads, the settings
of autoscalers, and new commands of the healer. An earlier file gets the current format when it is opened, and its old
entries and snapshot are read as they are.
"""

import json
import os
import sqlite3
import threading
import weakref
import zlib
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final, Self

from k8slab.domain.raft import Entry, HardState, MemoryLogStore, Ready, Snapshot
from k8slab.domain.raft.errors import LogConflict, StoreCorrupted
from k8slab.domain.raft.log import Log
from k8slab.errors import InputError, K8slabError, OutputError, StateConflict
from k8slab.infrastructure.raft import codec
from k8slab.validation import check_number

FORMAT_VERSION: Final = 5
APPLICATION_ID: Final = int.from_bytes(b"k8rl")
_CREATE: Final = (
    """CREATE TABLE member (
        id TEXT, voters TEXT, term INTEGER NOT NULL, vote TEXT NOT NULL, commit_index INTEGER NOT NULL,
        base_index INTEGER NOT NULL, base_term INTEGER NOT NULL
    )""",
    "CREATE TABLE entries (position INTEGER PRIMARY KEY, term INTEGER NOT NULL, data TEXT NOT NULL, crc INTEGER)",
    "CREATE TABLE snapshot (position INTEGER NOT NULL, data TEXT NOT NULL, crc INTEGER)",
    "INSERT INTO member VALUES (NULL, NULL, 0, '', 0, 0, 0)",
    f"PRAGMA application_id = {APPLICATION_ID}",
    f"PRAGMA user_version = {FORMAT_VERSION}",
)
# Selects the term, vote and commit index, and the index and term of the last entry. If no entry is stored, the last
# compacted entry (base_index, base_term) takes its place.
_TAIL: Final = """
    SELECT member.term, vote, commit_index, coalesce(position, base_index), coalesce(entries.term, base_term)
    FROM member LEFT JOIN entries ON position = (SELECT max(position) FROM entries)
"""


class SqliteLogStore:
    """A `LogStorePort` that keeps one member's Raft log, vote and snapshot in an SQLite file.

    Each batch is one transaction, and entries and votes are flushed to disk before the member acknowledges them. The
    file is locked until `close` is called or the process ends. It belongs to the first member that uses it.

    Parameters
    ----------
    path : str or Path
        The file, on a local disk. It is created if it does not exist.
    timeout_s : float, default 5.0
        How long to wait for another process to release the file, in seconds.

    Attributes
    ----------
    path : Path
        The file.

    Raises
    ------
    InputError
        If the file is not a Raft log, or was written in a newer format.
    StateConflict
        If the file is in use or damaged.
    OutputError
        If the file cannot be written.

    Notes
    -----
    A file of an earlier format is upgraded, so upgrade all members together. A member whose disk fails stops.
    """

    round_trip = staticmethod(codec.round_trip)

    def __init__(self, path: str | os.PathLike[str], *, timeout_s: float = 5.0) -> None:
        check_number(timeout_s, "timeout_s", 0)
        self.path = Path(path).expanduser().absolute()
        self._lock = threading.Lock()
        # The current setting of `PRAGMA synchronous`: True for FULL. `_transaction` changes it only when needed.
        self._flushes = True
        # The snapshot that `stage_snapshot` last returned, with its JSON and CRC. `_write_snapshot` reuses these two,
        # and `keep_snapshot` resets the attribute.
        self._staged: tuple[Snapshot, tuple[str, int]] | None = None
        with self._clear_errors():
            self._db = sqlite3.connect(self.path, timeout=timeout_s, isolation_level=None, check_same_thread=False)
        self._close = weakref.finalize(self, self._db.close)
        try:
            self._open()
        except BaseException:
            self._close()
            raise

    def __repr__(self) -> str:
        return f"SqliteLogStore({str(self.path)!r})"

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def close(self) -> None:
        """Release the file. Close the orchestrator first."""
        with self._lock:
            self._close()

    def _open(self) -> None:
        with self._clear_errors():
            self._db.execute("PRAGMA locking_mode = EXCLUSIVE")
            is_new = self._check_format()
            self._db.execute("PRAGMA journal_mode = WAL")
            self._db.execute("PRAGMA synchronous = FULL")
            self._db.execute("PRAGMA fullfsync = ON")  # On macOS, a plain fsync does not reach the disk.
        with self._transaction() as db:
            # Write in any case, to take the lock and to find out now whether the file is read-only. For an existing
            # file, the last statement of _CREATE also raises its format to the current one.
            for statement in _CREATE if is_new else ("UPDATE member SET term = term", _CREATE[-1]):
                db.execute(statement)

    def _check_format(self) -> bool:
        """Return whether the database is empty. Raise InputError if it is not a log that this release can read."""
        (application,) = self._db.execute("PRAGMA application_id").fetchone()
        (version,) = self._db.execute("PRAGMA user_version").fetchone()
        if application == 0 and self._db.execute("SELECT 1 FROM sqlite_master").fetchone() is None:
            return True
        if application != APPLICATION_ID:
            raise InputError(f"{self.path}: this database is not a k8slab Raft log. Give each member its own file.")
        if version > FORMAT_VERSION:
            raise InputError(
                f"{self.path}: the Raft log has format {version}, but this k8slab reads formats up to "
                f"{FORMAT_VERSION}. Upgrade k8slab."
            )
        return False

    def claim(self, member: str, voters: Iterable[str]) -> None:
        """Record the owner of a new log, or check that of an existing one.

        Parameters
        ----------
        member : str
            The ID of the member that starts from this log.
        voters : iterable of str
            The IDs of all members of its cluster.

        Raises
        ------
        InputError
            If the log belongs to another member or cluster.
        """
        names = sorted(voters)
        with self._transaction() as db:
            db.execute("UPDATE member SET id = ?, voters = ? WHERE id IS NULL", (member, json.dumps(names)))
            owner, stored = db.execute("SELECT id, voters FROM member").fetchone()
        if (owner, json.loads(stored)) != (member, names):
            raise InputError(
                f"{self.path}: this is the log of member {owner!r} of {json.loads(stored)}, not of {member!r} of "
                f"{names}. Start the member with its original ID and peers, or use a new file."
            )

    def save(self, ready: Ready) -> None:
        """Store a batch in one transaction.

        Parameters
        ----------
        ready : Ready
            The batch whose `hard_state`, `snapshot` and `entries` are stored.
        """
        with self._transaction(flush=ready.must_sync) as db:
            if ready.hard_state is not None:
                db.execute("UPDATE member SET term = ?, vote = ?, commit_index = ?", ready.hard_state)
            if ready.snapshot is not None:
                self._write_snapshot(ready.snapshot)
                db.execute("DELETE FROM entries")
                # The first two fields of a snapshot are the index and the term of the last entry that it covers.
                db.execute("UPDATE member SET base_index = ?, base_term = ?", ready.snapshot[:2])
            if ready.entries:
                self._append(ready.entries)

    def _append(self, entries: Sequence[Entry]) -> None:
        base_index, last_index = self._stored_range()
        if entries[0].index > last_index + 1:
            raise LogConflict(f"entry {entries[0].index} would leave a gap after the last stored index, {last_index}")
        rows = [(entry.index, entry.term, *_with_crc(entry.data)) for entry in entries if entry.index > base_index]
        if rows:
            # The new entries replace all stored ones from the index of the first new entry on.
            self._db.execute("DELETE FROM entries WHERE position >= ?", rows[0][:1])
            self._db.executemany("INSERT INTO entries VALUES (?, ?, ?, ?)", rows)

    def _stored_range(self) -> tuple[int, int]:
        """Return the indices of the last compacted entry and the last stored entry."""
        query = "SELECT base_index, coalesce((SELECT max(position) FROM entries), base_index) FROM member"
        base_index, last_index = self._db.execute(query).fetchone()
        return base_index, last_index

    def _write_snapshot(self, snapshot: Snapshot) -> None:
        staged = self._staged
        row = staged[1] if staged is not None and staged[0] is snapshot else _with_crc(snapshot)
        self._db.execute("DELETE FROM snapshot")
        self._db.execute("INSERT INTO snapshot VALUES (?, ?, ?)", (snapshot.index, *row))

    def stage_snapshot(self, snapshot: Snapshot) -> Snapshot:
        """Encode a snapshot ahead of `keep_snapshot`, without locking the file.

        Parameters
        ----------
        snapshot : Snapshot
            The snapshot to encode.

        Returns
        -------
        Snapshot
            The copy that would be read back. Pass it to `keep_snapshot`.
        """
        row = _with_crc(snapshot)
        copy: Snapshot = codec.decode(row[0])
        self._staged = copy, row
        return copy

    def keep_snapshot(self, snapshot: Snapshot) -> None:
        """Store a snapshot of the local state, unless a later one is stored. No entry is discarded.

        Parameters
        ----------
        snapshot : Snapshot
            The snapshot to store.
        """
        with self._transaction() as db:
            if db.execute("SELECT 1 FROM snapshot WHERE position > ?", (snapshot.index,)).fetchone() is None:
                self._write_snapshot(snapshot)
        self._staged = None

    def compact(self, index: int) -> None:
        """Discard a prefix of the log.

        Parameters
        ----------
        index : int
            The last entry to discard. A stored snapshot covers it.
        """
        with self._transaction() as db:
            base_index, last_index = self._stored_range()
            if not base_index < index <= last_index:
                raise InputError(f"cannot compact to {index}: entries {base_index + 1} to {last_index} are stored")
            (term,) = db.execute("SELECT term FROM entries WHERE position = ?", (index,)).fetchone()
            db.execute("UPDATE member SET base_index = ?, base_term = ?", (index, term))
            db.execute("DELETE FROM entries WHERE position <= ?", (index,))

    def load(self, **limits: Any) -> tuple[HardState, Log]:
        """Read the state from which the member restarts.

        Parameters
        ----------
        **limits
            Keyword arguments for `Log`.

        Returns
        -------
        hard_state : HardState
            The stored term, vote and commit index.
        log : Log
            The stored log.
        """
        contents = MemoryLogStore()
        with self._transaction() as db:
            row = db.execute("SELECT term, vote, commit_index, base_index, base_term FROM member").fetchone()
            contents.hard_state = HardState(*row[:3])
            contents.base_index, contents.base_term = row[3:]
            for data, crc in db.execute("SELECT CAST(data AS BLOB), crc FROM snapshot").fetchall():
                contents.snapshot = self._decode(data, crc, "the snapshot")
            query = "SELECT position, term, CAST(data AS BLOB), crc FROM entries ORDER BY position"
            for index, term, data, crc in db.execute(query).fetchall():
                contents.entries.append(Entry(index, term, self._decode(data, crc, f"entry {index}")))
        return contents.load(**limits)

    def tail(self) -> tuple[HardState, int, int]:
        """Read the latest state back from the database.

        Returns
        -------
        hard_state : HardState
            The stored term, vote and commit index.
        index, term : int
            The index and term of the last stored entry.
        """
        with self._lock, self._clear_errors():
            term, vote, commit, last_index, last_term = self._db.execute(_TAIL).fetchone()
        return HardState(term, vote, commit), last_index, last_term

    def _decode(self, data: bytes, crc: int, what: str) -> Any:
        if zlib.crc32(data) != crc:
            raise StoreCorrupted(f"{self.path}: {what} is damaged: its checksum does not match")
        try:
            return codec.decode(data)
        except InputError as error:
            raise StoreCorrupted(f"{self.path}: cannot read {what}: {error}") from None

    @contextmanager
    def _transaction(self, *, flush: bool = True) -> Iterator[sqlite3.Connection]:
        """Run a transaction. Without `flush`, a power failure may undo it, but a crash of the process cannot."""
        with self._lock, self._clear_errors():
            if flush != self._flushes:
                self._db.execute("PRAGMA synchronous = FULL" if flush else "PRAGMA synchronous = NORMAL")
                self._flushes = flush
            self._db.execute("BEGIN IMMEDIATE")
            with self._db:
                yield self._db

    @contextmanager
    def _clear_errors(self) -> Iterator[None]:
        """Turn SQLite's errors in the block into k8slab's errors, with messages that give the remedy."""
        try:
            yield
        except sqlite3.Error as error:
            raise _explain(error, self.path) from error


def _with_crc(value: Any) -> tuple[str, int]:
    text = codec.encode(value)
    return text, zlib.crc32(text.encode("ascii"))


def _explain(error: sqlite3.Error, path: Path) -> K8slabError:
    # The low byte of an extended result code is SQLite's primary code.
    primary_code = getattr(error, "sqlite_errorcode", 0) & 0xFF
    if primary_code == sqlite3.SQLITE_BUSY:
        return StateConflict(f"{path}: the Raft log is in use. Stop the other member, or close its SqliteLogStore.")
    if primary_code == sqlite3.SQLITE_NOTADB:
        return InputError(f"{path}: this file is not a k8slab Raft log. Give each member its own file.")
    if primary_code in (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_ERROR):
        return StoreCorrupted(f"{path}: the Raft log is damaged: {error}")
    if isinstance(error, sqlite3.ProgrammingError):
        return StateConflict(f"{path}: cannot use the Raft log: {error}")
    remedy = "Check the permissions and the free space." if path.parent.is_dir() else "Create its folder first."
    return OutputError(f"{path}: cannot write the Raft log: {error}. {remedy}")
