"""The cache of a stored cluster. Implements `ClusterCachePort`.

Controllers work on an ordinary `ClusterState`. A transaction first loads what other processes have written, and
finally writes the objects that have changed. The write succeeds only if the store is still at the revision that was
loaded, so every decision is based on the complete, current cluster: no pod is bound twice and no node overfilled.

Undoing changes is the same as loading them: the next transaction reads the affected objects again.

Taking one of the cache's locks calls `_begin`, and releasing it calls `_end`. A READ transaction loads changes first. A
WRITE transaction also locks the database, unless an elected leader is the only writer. An OPTIMISTIC transaction skips
the loading, and fails at its commit if the cache was out of date.

The store's head has its current revision, and the revision up to which its history of changes was pruned. A part is the
state of one controller, stored as objects of a kind of its own beside the pods and nodes.
"""

import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from operator import itemgetter
from typing import Any, Final

from k8slab._collector import gc_paused
from k8slab.domain.cluster.resources import ResourceSchema
from k8slab.domain.cluster.row_map import RowMap
from k8slab.domain.models import ConsensusRole
from k8slab.domain.ports import TimePort
from k8slab.domain.ports.object_store import (
    Create,
    Delete,
    NewerSchema,
    ObjectKey,
    StoreError,
    StoreUnavailable,
    Update,
    VersionConflict,
    Write,
)
from k8slab.domain.ports.storage import RESOURCE_KIND, ElectionPort, StoragePort, StoredPartPort
from k8slab.domain.raft.errors import NotLeader
from k8slab.errors import AdmissionRefused, StateConflict, UnknownName
from k8slab.infrastructure.sql.cached_state import CachedState
from k8slab.infrastructure.sql.documents import Loaded, PodSummary, StoredNode, decode_all, encode
from k8slab.infrastructure.sql.entities import StoredEntities
from k8slab.infrastructure.sql.object_store import BODY, CREATED, KIND, NAME, VERSION, Head, Row, SqlObjectStore
from k8slab.infrastructure.sql.repositories import SqlNodeRepository, SqlPodRepository
from k8slab.infrastructure.sql.transactions import Mode, Transactions

POD: Final = "Pod"
NODE: Final = "Node"
# IDs are unique in the whole cluster, so all objects have the same namespace in their keys.
_NAMESPACE: Final = ""
# Optimistic transactions begin after this many consecutive transactions have found no changes of other processes.
_QUIET_TRANSACTIONS: Final = 16


class SqlCache:
    """A state with its repositories, kept equal to the objects in a database.

    connect : returns an object store with a connection of its own
    """

    def __init__(
        self, storage: StoragePort, connect: Callable[[], SqlObjectStore], clock: TimePort, resources: Sequence[str]
    ) -> None:
        self._store = connect()
        self._fence = connect()
        schema = ResourceSchema.of([*self._store.names(RESOURCE_KIND), *resources])
        self._transactions = Transactions(self._begin, self._end)
        self.write_lock = self._transactions.lock(Mode.WRITE)
        self._optimistic_lock = self._transactions.lock(Mode.OPTIMISTIC)
        self._state = CachedState(schema, clock, self._transactions.lock(Mode.READ))
        self._entities = StoredEntities(self._state)
        self.pods = SqlPodRepository(storage, self._entities, self.write_lock)
        self.nodes = SqlNodeRepository(storage, self._entities, self.write_lock)
        self._parts: list[StoredPartPort] = []
        self._on_loaded: Callable[[int, bool], None] = lambda since, rebuild: None
        self._election: ElectionPort | None = None
        # What the store held when it was last read or written: its head, the version of each object by kind and name,
        # and the objects of each part.
        self._head = Head(0, 0, 0)
        self._versions: dict[str, dict[str, int]] = defaultdict(dict)
        self._stored: dict[str, Mapping[str, Any]] = defaultdict(dict)
        # These four flags say what the next transaction must do first. A method sets them before a step that could fail
        # halfway, and clears them after it. `_catch_up` and `_recover` do the work and clear them.
        # To undo is to reload the objects whose changes were not committed. To rebuild is to have the services compute
        # again what they derive from the state.
        self._must_undo = self._must_rebuild = False
        self._was_interrupted = False  # verify the whole state, because Ctrl-C may have stopped a mutation
        self._must_list = True  # read all objects, instead of only the recent changes
        # The number of consecutive transactions that found nothing to load.
        self._quiet_transactions = 0

    def start(self) -> None:
        """Make the state's lock a transaction. Until then, building services on the state reads nothing."""
        self._transactions.enabled = True

    @property
    def optimistic_lock(self) -> AbstractContextManager[Any] | None:
        """A lock that needs only one request, unless other processes write. See `ClusterCachePort`."""
        return self._optimistic_lock if self._quiet_transactions >= _QUIET_TRANSACTIONS else None

    def attach(self, parts: list[StoredPartPort], on_loaded: Callable[[int, bool], None]) -> None:
        """Store controller state too, and load what is stored. See `ClusterCachePort`."""
        self._parts = parts
        self._on_loaded = on_loaded
        self.start()
        # Taking the lock starts a transaction, which loads the stored objects.
        with self._state.lock:
            pass

    def follow(self, election: ElectionPort, member_id: str) -> None:
        """Commit only while this member is the leader. See `ClusterCachePort`."""
        election.guard(self._fence, member_id)
        self._election = election

    def leader_term(self) -> int:
        """Return the term in which this process may write, or 0 without an election. Raises NotLeader."""
        if self._election is None:
            return 0
        role, term = self._election.standing
        if role is not ConsensusRole.LEADER:
            leader = self._election.leader
            hint = f"the leader is {leader!r}" if leader else "no leader is known"
            raise NotLeader(f"member {self._election.member_id!r} cannot accept writes: it is not the leader; {hint}")
        return term

    def prepare_compaction(self, rows: RowMap) -> None:
        """Read the rest of the journal, and renumber the pods."""
        self._entities.collect_changes()
        self._entities.renumber(rows)

    def close(self) -> None:
        """Close the connections. The next transaction opens them again."""
        with self._transactions.mutex:
            self._store.close()
            self._fence.close()

    # -- transactions ----------------------------------------------------------------

    def _begin(self, mode: Mode) -> None:
        """Start a transaction, and bring the cache up to date unless the transaction is optimistic."""
        is_clean = not (self._must_undo or self._must_list)
        if mode is Mode.OPTIMISTIC and is_clean:
            return
        # An elected leader is the only writer. It takes no lock, because a paused leader would block its successor.
        head = self._store.lock() if mode is Mode.WRITE and self._election is None else self._store.head()
        self._quiet_transactions += 1
        if head.revision != self._head.revision or not is_clean:
            self._quiet_transactions = 0
            with gc_paused():
                head = self._recover(head) if self._was_interrupted else self._catch_up(head)
        self._head = head

    def _end(self, mode: Mode, error: BaseException | None) -> bool:
        """End a transaction, and return whether it has committed. `error` is what its block has raised, if anything.

        The cases, in order:

        1. The block was interrupted, or `_begin` has failed. Nothing is written, and the next transaction reloads.
        2. The block has succeeded. Its changes are committed.
        3. The block has raised an error after changing something. The next transaction undoes the changes.
        4. The block has raised an error without changing anything. Nothing needs to be done.
        """
        # KeyboardInterrupt and SystemExit are not Exceptions, and may have stopped a mutation halfway.
        is_interrupt = error is not None and not isinstance(error, Exception)
        may_have_mutated = mode is not Mode.READ or self._must_list  # A READ mutates the state only while it loads.
        if is_interrupt and may_have_mutated:
            self._must_list = self._must_rebuild = self._was_interrupted = True
        if self._must_undo or self._must_list:  # interrupted, or `_begin` has failed
            self._store.unlock()
            return False
        # Assume the worst until the outcome is known, because Ctrl-C can end this method anywhere.
        self._must_undo = self._must_rebuild = True
        try:
            self._entities.collect_changes()
            touched = bool(self._entities.changed_pods or self._entities.changed_nodes)
            parts = self._changed_parts() if touched or mode is not Mode.READ else {}
            # A rejection by admission changes nothing but the event that records it.
            commits = error is None or (isinstance(error, AdmissionRefused) and not touched)
            if commits:
                if mode is Mode.OPTIMISTIC:
                    self._commit_optimistically(parts)
                else:
                    self._commit(parts)
            elif touched or parts:
                return False  # The flags stay set, so the next transaction undoes the changes.
            self._must_undo = self._must_rebuild = False
            return commits
        finally:
            self._store.unlock()

    def _commit_optimistically(self, parts: dict[str, Mapping[str, Any]]) -> None:
        """Commit, and raise VersionConflict if the cache was out of date or the connection had been dropped."""
        revision = self._head.revision
        started = time.monotonic()
        try:
            self._commit(parts)
            # A commit without any write has not compared revisions with the store, so compare them here.
            if self._head.revision == revision and self._store.head().revision != revision:
                raise VersionConflict("the cache was out of date")
        except (VersionConflict, StoreUnavailable) as error:
            self._quiet_transactions = 0
            self._must_rebuild = False
            # A quick failure is taken for a dropped connection, and a slow one for a timeout.
            if isinstance(error, StoreUnavailable) and time.monotonic() - started < self._store.timeout_s / 2:
                raise VersionConflict(str(error)) from None
            raise

    def _changed_parts(self) -> dict[str, Mapping[str, Any]]:
        """Return by kind all current objects of each part that differs from what is stored."""
        changed = {}
        for part in self._parts:
            values = part.export()
            stored = self._stored[part.kind]
            if values is stored or values == stored:
                self._stored[part.kind] = values
            else:
                changed[part.kind] = values
        return changed

    # -- writing ---------------------------------------------------------------------

    def _commit(self, parts: dict[str, Mapping[str, Any]]) -> None:
        writes = [*self._writes(NODE, self._entities.dump_nodes()), *self._writes(POD, self._entities.dump_pods())]
        for kind, values in parts.items():
            stored = self._stored[kind]
            saved = {name: value for name, value in values.items() if _differs(stored.get(name), value)}
            deleted = dict.fromkeys(sorted(self._versions[kind].keys() - values.keys()))
            writes += self._writes(kind, deleted | saved)
        if writes:
            # Delete the objects that a part skipped at loading, so that they never apply to a new owner of their name.
            for kind, kept in self._stored.items():
                if len(kept) < len(self._versions[kind]) and kind not in parts:
                    writes += self._writes(kind, dict.fromkeys(sorted(self._versions[kind].keys() - kept.keys())))
            self._write(writes)
        self._stored.update(parts)
        self._entities.mark_clean()
        self._must_list = False

    def _writes(self, kind: str, values: Mapping[str, object]) -> Iterator[Write]:
        """Yield the writes that store these values. None deletes an object."""
        for name, value in values.items():
            key = ObjectKey(kind, _NAMESPACE, name)
            version = self._versions[kind].get(name)
            if value is not None:
                body = encode(value, f"{kind} {name!r}")
                yield Create(key, body) if version is None else Update(key, str(version), body)
            elif version is not None:
                yield Delete(key, str(version))

    def _write(self, writes: Sequence[Write]) -> None:
        seen = self._head if self._election is None else self._head._replace(term=self.leader_term())
        try:
            versions = self._store.write(writes, seen)
        except NotLeader:
            if self._election is not None:
                self._election.resign()
            raise
        self._must_list = True  # until the records of the store's content are complete again
        for write, version in zip(writes, versions, strict=True):
            if version is None:
                del self._versions[write.key.kind][write.key.name]
            else:
                self._versions[write.key.kind][write.key.name] = int(version)
        self._head = self._head._replace(revision=seen.revision + len(writes))

    # -- loading ---------------------------------------------------------------------

    def _recover(self, head: Head) -> Head:
        """Load everything and verify the state, because Ctrl-C may have stopped a mutation halfway."""
        try:
            self._entities.mark_all_changed()
            head = self._catch_up(head)
            self._must_list = True
            self._state.check()
        except StoreError:
            raise
        except Exception as error:
            raise StateConflict(
                f"an interrupt has damaged this process's cache of {self._store.url}. The database is intact: create "
                "the orchestrator or storage again"
            ) from error
        self._must_list = self._was_interrupted = False
        return head

    def _catch_up(self, head: Head) -> Head:
        """Load the changes since the cached revision, and undo failed changes. Return the head that was reached."""
        since = self._head.revision
        entities = self._entities
        entities.collect_changes()
        changed_rows = self._changed_rows(head)
        lists_all = changed_rows is None
        rows: Sequence[Row] = self._store.changes(0) if changed_rows is None else changed_rows
        by_kind: dict[str, list[Row]] = defaultdict(list)
        for row in sorted(rows, key=itemgetter(CREATED)):
            by_kind[row[KIND]].append(row)
        if self._parts:  # A cache without parts serves only pods and nodes.
            self._refuse_unknown_kinds(by_kind)
        # An object that was expected in the result but has no row does not exist.
        expected = {POD: set(entities.changed_pods), NODE: set(entities.changed_nodes)}
        if lists_all:
            expected = {kind: names.union(self._versions[kind]) for kind, names in expected.items()}
        self._must_rebuild |= lists_all and since > 0
        self._must_list = True  # stays set if loading fails halfway
        self._load(by_kind, expected, lists_all)
        entities.mark_clean()
        self._must_list = self._must_undo = self._must_rebuild = False
        return head._replace(revision=max(head.revision, max(map(itemgetter(VERSION), rows), default=0)))

    def _refuse_unknown_kinds(self, rows: Mapping[str, list[Row]]) -> None:
        """Raise NewerSchema for an object that no part loads."""
        for kind in sorted(rows.keys() - {POD, NODE, *(part.kind for part in self._parts)}):
            for row in rows[kind]:
                if row[BODY] is not None:
                    raise NewerSchema(
                        f"{self._store.url}: the stored object {row[NAME]!r} has the kind {kind!r}, which this release "
                        "does not know. Upgrade k8slab, or delete its row if k8slab did not write it"
                    )

    def _changed_rows(self, head: Head) -> list[Row] | None:
        """Return the rows that bring the cache up to date, or None if all objects must be read instead."""
        since = self._head.revision
        has_all_changes = head.pruned <= since <= head.revision
        if self._must_list or not has_all_changes:
            return None
        rows = self._rows_to_load(since)
        # Another process may have pruned the history while these rows were read.
        was_pruned = self._store.head().pruned > since
        return None if was_pruned else rows

    def _rows_to_load(self, since: int) -> list[Row]:
        """Return the rows of the objects whose change this process did not commit, or that other processes changed."""
        rows = [
            *self._store.rows(NODE, _NAMESPACE, self._versions[NODE].keys() & self._entities.changed_nodes),
            *self._store.rows(POD, _NAMESPACE, self._versions[POD].keys() & self._entities.changed_pods),
            *self._store.changes(since),
        ]
        return list({(row[KIND], row[NAME]): row for row in rows}.values())

    def _load(self, rows: Mapping[str, list[Row]], expected: Mapping[str, set[str]], lists: bool) -> None:
        """Apply stored objects to the state and to the parts.

        rows     : by kind, the rows that were read, in the order of their creation
        expected : for pods and nodes, the names of the objects to remove unless `rows` has them
        lists    : whether `rows` has all objects of the store, and not only the changed ones
        """
        version = self._state.version
        known_pods = self._versions[POD]
        # A pod that was deleted and created again is a new pod, and the last in order.
        known_rows = [row for row in rows[POD] if row[NAME] in known_pods] if known_pods else []
        recreated = {row[NAME] for row in known_rows if row[CREATED] > known_pods[row[NAME]]}
        nodes = self._decode(NODE, StoredNode, rows[NODE], expected[NODE])
        pods = self._decode(POD, PodSummary, rows[POD], expected[POD])
        pods.gone.update(recreated)
        self._entities.load(nodes, pods)
        loaded: list[StoredPartPort] = []
        for part in self._parts:
            # A part may depend on the earlier parts, so it is loaded whenever one of them was.
            if loaded or self._must_undo or lists or rows[part.kind]:
                self._load_part(part, rows[part.kind], lists)
                loaded.append(part)
        self._on_loaded(version, self._must_rebuild)
        self._stored.update({part.kind: part.export() for part in loaded})

    def _load_part(self, part: StoredPartPort, rows: Sequence[Row], lists: bool) -> None:
        """Restore a part from `rows` alone if `lists`, and otherwise from its stored objects updated with `rows`."""
        expected = set(self._versions[part.kind]) if lists else set()
        found = self._decode(part.kind, part.value_type, rows, expected)
        stored = self._stored[part.kind]
        kept = {} if lists else {name: value for name, value in stored.items() if name not in found.gone}
        try:
            part.restore(kept | dict(zip(found.names, found.values, strict=True)))
        except UnknownName as error:
            raise StoreError(f"{self._store.url}: a row of the kind {part.kind} needs a missing row: {error}") from None

    def _decode(self, kind: str, value_type: type, rows: Sequence[Row], expected: set[str]) -> Loaded[Any]:
        """Parse the rows of one kind, and record their versions."""
        # A row without a body records a deletion.
        existing = [row for row in rows if row[BODY] is not None]
        names = list(map(itemgetter(NAME), existing))
        bodies = list(map(itemgetter(BODY), existing))
        values: list[Any] = decode_all(bodies, names, value_type, f"{self._store.url}: {kind}")
        gone = expected.difference(names) if expected else set()
        if len(existing) < len(rows):
            gone.update(row[NAME] for row in rows if row[BODY] is None)
        versions = self._versions[kind]
        versions.update(zip(names, map(itemgetter(VERSION), existing), strict=True))
        for name in gone:
            versions.pop(name, None)
        return Loaded(names, values, bodies, gone)


def _differs(stored: object, value: object) -> bool:
    return stored is not value and stored != value
