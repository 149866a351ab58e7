"""The object source and writer ports on a SQL database.

Every write takes the next revision of the whole store as its object's version. One query on the version therefore
returns all later changes, of every kind, and one comparison shows that nothing has changed.
"""

import threading
import time
from collections.abc import Iterable, Iterator, Sequence
from operator import itemgetter
from typing import Any, Final, NamedTuple

import msgspec
import sqlalchemy as sa
from sqlalchemy.dialects import postgresql, sqlite

from k8slab.domain.ports.object_store import (
    Bind,
    Create,
    Delete,
    Listing,
    ObjectKey,
    StoredObject,
    Update,
    VersionConflict,
    VersionExpired,
    WatchEvent,
    Write,
)
from k8slab.domain.raft.errors import NotLeader
from k8slab.errors import InputError
from k8slab.infrastructure.sql.schema import CLUSTER, HAS_CURRENT_FORMAT, OBJECTS, stored_format
from k8slab.infrastructure.sql.session import Session

# The rows of deleted objects are kept for at least this many revisions. A reader that is further behind lists again.
DELETIONS_KEPT: Final = 100_000
POLL_S: Final = 0.05
# This many objects go into one statement, so that each finishes well within the timeout.
_BATCH: Final = 2_000
# SQLite before 3.32 allows 999 parameters in a statement. The kind and the namespace take two.
_NAMES_PER_READ: Final = 997


class Head(NamedTuple):
    """The row of the cluster table."""

    revision: int
    pruned: int
    term: int


# A row of the objects table, and the positions of its columns.
Row = tuple[Any, ...]
KIND, NAMESPACE, NAME, VERSION, CREATED, BODY = range(6)

_COLUMNS: Final = ("kind", "namespace", "name", "version", "body")
_PARAMETERS: Final = tuple(f"new_{name}" for name in _COLUMNS)
_HEAD: Final = sa.select(CLUSTER.c.revision, CLUSTER.c.pruned, CLUSTER.c.term)
_LOCKED_HEAD: Final = _HEAD.add_columns(HAS_CURRENT_FORMAT).with_for_update()
_ALL: Final = sa.select(OBJECTS)
_SINCE: Final = _ALL.where(OBJECTS.c.version > sa.bindparam("since"))
_OF_KIND: Final = _SINCE.where(OBJECTS.c.kind == sa.bindparam("kind"))
_BY_NAME: Final = _ALL.where(
    OBJECTS.c.kind == sa.bindparam("kind"),
    OBJECTS.c.namespace == sa.bindparam("namespace"),
    OBJECTS.c.name.in_(sa.bindparam("names", expanding=True)),
)
_ADVANCE: Final = (
    sa.update(CLUSTER)
    .where(
        CLUSTER.c.revision == sa.bindparam("seen"), CLUSTER.c.term <= sa.bindparam("highest_term"), HAS_CURRENT_FORMAT
    )
    .values(revision=sa.bindparam("last"))
)
_FENCE: Final = sa.update(CLUSTER).where(CLUSTER.c.term < sa.bindparam("new")).values(term=sa.bindparam("new"))


def _replacing(insert: postgresql.Insert | sqlite.Insert) -> Any:
    new = insert.excluded
    created = sa.case((OBJECTS.c.body.is_(None), new.created), else_=OBJECTS.c.created)
    return insert.on_conflict_do_update(
        index_elements=OBJECTS.primary_key.columns, set_={"version": new.version, "created": created, "body": new.body}
    )


def _postgresql_write(*, many: bool) -> Any:
    """Return one statement that advances the revision and writes objects, or does neither."""
    types = [postgresql.ARRAY(OBJECTS.c[name].type) if many else OBJECTS.c[name].type for name in _COLUMNS]
    values = [sa.bindparam(name, type_=kind) for name, kind in zip(_PARAMETERS, types, strict=True)]
    new: sa.FromClause
    if many:
        new = sa.func.unnest(*values).table_valued(*_COLUMNS).render_derived()
    else:  # the driver converts scalars much faster than arrays
        new = sa.select(*(value.label(name) for name, value in zip(_COLUMNS, values, strict=True))).subquery()
    advanced = _ADVANCE.returning(CLUSTER.c.revision).cte("advanced")
    rows = sa.select(*new.c, new.c.version.label("created")).where(sa.select(advanced).exists())
    written = _replacing(postgresql.insert(OBJECTS).from_select([*_COLUMNS, "created"], rows)).cte("written")
    return sa.select(advanced).add_cte(written)


_POSTGRESQL_WRITE_ONE: Final = _postgresql_write(many=False)
_POSTGRESQL_WRITE_MANY: Final = _postgresql_write(many=True)
_SQLITE_WRITE: Final = _replacing(sqlite.insert(OBJECTS))


class SqlObjectStore:
    """Implements `ObjectSourcePort`, `ObjectWriterPort` and `FencePort` on one connection. Thread-safe."""

    atomic: Final = True

    def __init__(self, session: Session) -> None:
        self.url, self.timeout_s = session.url, session.timeout_s
        self._session = session
        self._mutex = threading.RLock()

    def close(self) -> None:
        """Close the connection. The next request opens another."""
        with self._mutex:
            self._session.close()

    # -- reading ---------------------------------------------------------------------

    def list(self, kind: str) -> Listing:
        """Return all objects of a kind, in order of creation. See `ObjectSourcePort`."""
        revision = self.head().revision
        rows = sorted(self._read(_OF_KIND, {"kind": kind, "since": 0}), key=itemgetter(CREATED))
        revision = max([revision, *(row[VERSION] for row in rows)])
        return Listing([_stored(row) for row in rows if row[BODY] is not None], str(revision))

    def watch(self, kind: str, since: str, timeout_s: float) -> Iterator[WatchEvent]:
        """Poll until objects of a kind have changed, and yield their latest versions. See `ObjectSourcePort`."""
        deadline = time.monotonic() + timeout_s
        while True:
            revision = self.head().revision
            rows = self._read(_OF_KIND, {"kind": kind, "since": int(since)})
            if not self.head().pruned <= int(since) <= revision:
                raise VersionExpired(f"{self.url}: the changes since version {since} are not available")
            for row in sorted(rows, key=itemgetter(VERSION)):
                yield WatchEvent("deleted" if row[BODY] is None else "saved", _stored(row), str(row[VERSION]))
            if rows:
                return
            if time.monotonic() >= deadline:
                yield WatchEvent("bookmark", None, str(revision))
                return
            time.sleep(POLL_S)

    def names(self, kind: str) -> Sequence[str]:
        """Return the names of the objects of a kind, in order of creation."""
        rows = sorted(self._read(_OF_KIND, {"kind": kind, "since": 0}), key=itemgetter(CREATED))
        return [row[NAME] for row in rows if row[BODY] is not None]

    def head(self) -> Head:
        """Return the current revision and term."""
        return Head(*self._read(_HEAD)[0])

    def changes(self, since: int) -> Sequence[Row]:
        """Return the rows of all kinds that were written after a revision, at one moment and in no order."""
        return self._read(_SINCE, {"since": since}) if since else self._read(_ALL)

    def rows(self, kind: str, namespace: str, names: Iterable[str]) -> Iterator[Row]:
        """Yield the rows of those named objects that have one."""
        listed = sorted(names)
        for first in range(0, len(listed), _NAMES_PER_READ):
            batch = listed[first : first + _NAMES_PER_READ]
            yield from self._read(_BY_NAME, {"kind": kind, "namespace": namespace, "names": batch})

    def _read(self, statement: sa.Executable, parameters: Any = None) -> Sequence[Any]:
        with self._mutex:
            return self._session.repeatable(lambda: self._session.execute(statement, parameters))

    # -- writing ---------------------------------------------------------------------

    def lock(self) -> Head:
        """Make other writers wait until `write` or `unlock` is called, and return the head."""

        def begin() -> Head:
            self._session.begin()
            *head, has_current_format = self._session.execute(_LOCKED_HEAD)[0]
            if not has_current_format:
                stored_format(self._session)  # raises before the objects of a later release are loaded
            return Head(*head)

        with self._mutex:
            return self._session.repeatable(begin)

    def unlock(self) -> None:
        """Release the write lock, if it is held."""
        with self._mutex:
            self._session.roll_back()

    def write(self, writes: Sequence[Write], seen: Head | None = None) -> Sequence[str | None]:
        """Apply all writes or none, and release the write lock. See `ObjectWriterPort`.

        seen : if given, one check replaces those of the objects' versions: that the store still has this revision
               (or else VersionConflict) and no higher term (or else NotLeader)
        """
        with self._mutex:
            try:
                if seen is None:
                    seen = self.lock()
                    writes = [self._checked(write) for write in writes]
                rows = [_row(write, seen.revision + number) for number, write in enumerate(writes, 1)]
                self._commit(rows, seen)
            finally:
                self.unlock()
        return [None if body is None else str(version) for *_, version, body in rows]

    def _checked(self, write: Write) -> Write:
        """Return the write, with a binding as an update. Raises VersionConflict if its precondition does not hold."""
        key = write.key
        found = [_stored(row) for row in self.rows(key.kind, key.namespace, [key.name]) if row[BODY] is not None]
        if isinstance(write, Create):
            if found:
                raise VersionConflict(f"{key} already exists")
            return write
        if not found or found[0].version != write.version:
            raise VersionConflict(f"{key} was changed or deleted after version {write.version}")
        if not isinstance(write, Bind):
            return write
        spec = found[0].body.get("spec", {})
        if spec.get("nodeName"):
            raise VersionConflict(f"{key} is already bound to node {spec['nodeName']!r}")
        return Update(key, write.version, {**found[0].body, "spec": {**spec, "nodeName": write.node}})

    def _commit(self, rows: Sequence[tuple[Any, ...]], seen: Head) -> None:
        session = self._session
        horizon = (seen.revision + len(rows)) // DELETIONS_KEPT * DELETIONS_KEPT - DELETIONS_KEPT
        prunes = horizon > seen.pruned
        # A single statement holds no lock between requests, so pausing its process blocks no other writer.
        single_statement = session.is_postgresql and len(rows) <= _BATCH and not prunes
        if not (session.in_transaction or single_statement):
            session.begin()
        for first in range(0, len(rows), _BATCH):
            if not self._write_batch(rows[first : first + _BATCH], seen.revision + first, seen.term):
                self.unlock()
                raise self._rejection(seen)
        if prunes:
            session.execute(sa.delete(OBJECTS).where(OBJECTS.c.body.is_(None), OBJECTS.c.version <= horizon))
            session.execute(sa.update(CLUSTER).values(pruned=horizon))
        if session.in_transaction:
            session.commit()

    def _write_batch(self, rows: Sequence[tuple[Any, ...]], revision: int, term: int) -> bool:
        condition = {"seen": revision, "highest_term": term, "last": revision + len(rows)}
        if self._session.is_postgresql:
            statement = _POSTGRESQL_WRITE_ONE if len(rows) == 1 else _POSTGRESQL_WRITE_MANY
            values = rows[0] if len(rows) == 1 else [list(column) for column in zip(*rows, strict=True)]
            return bool(self._session.execute(statement, condition | dict(zip(_PARAMETERS, values, strict=True))))
        if not self._session.update(_ADVANCE, condition):
            return False
        named = [dict(zip(_COLUMNS, row, strict=True)) for row in rows]
        self._session.execute(_SQLITE_WRITE, [{**row, "created": row["version"]} for row in named])
        return True

    def _rejection(self, seen: Head) -> Exception:
        stored_format(self._session)  # raises if a later release has upgraded the database
        term = self.head().term
        if term > seen.term:
            return NotLeader(f"{self.url} rejected a write of term {seen.term}: it has a leader of term {term}")
        return VersionConflict(f"{self.url}: another process wrote during this call, which had no effect. Try again")

    # -- fencing ---------------------------------------------------------------------

    def term(self) -> int:
        """Return the highest leader term. See `FencePort`."""
        return self.head().term

    def advance(self, term: int) -> bool:
        """Raise the term, and return False if it is already as high. See `FencePort`."""
        with self._mutex:
            return self._session.update(_FENCE, {"new": term})


def _row(write: Write, version: int) -> tuple[str, str, str, int, str | None]:
    assert not isinstance(write, Bind), "a binding needs the check of its object"
    if "\0" in "".join(write.key):
        raise InputError(f"cannot store {write.key.kind} {write.key.name!r}: its name contains a NUL character")
    return (*write.key, version, None if isinstance(write, Delete) else msgspec.json.encode(write.body).decode())


def _stored(row: Row) -> StoredObject:
    kind, namespace, name, version, _, body = row
    return StoredObject(ObjectKey(kind, namespace, name), str(version), msgspec.json.decode(body or "{}"))
