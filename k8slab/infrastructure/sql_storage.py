"""SqlStorage: a cluster that is kept in SQLite or PostgreSQL."""

import threading
import weakref
from collections.abc import Sequence
from contextlib import AbstractContextManager
from types import TracebackType
from typing import Any

from k8slab.domain.ports import NodeRepositoryPort, PodRepositoryPort, TimePort
from k8slab.extras import require
from k8slab.infrastructure.clocks import WallClock
from k8slab.infrastructure.urls import ServerUrl
from k8slab.validation import check_positive
lazy from k8slab.infrastructure.sql import engines, schema
lazy from k8slab.infrastructure.sql.cache import SqlCache
lazy from k8slab.infrastructure.sql.object_store import SqlObjectStore
lazy from k8slab.infrastructure.sql.session import Session


class SqlStorage:
    """Durable storage for one cluster, in a SQL database that several processes may share. Needs the extra ``sql``.

    Pass it as ``KubernetesOrchestrator(storage=...)``, or use its repositories with the services directly. Each call
    is one transaction: it sees everything that was committed before it, and returns only after its own commit. If it
    raises, it has changed nothing, except that a commit during which the connection was lost may have succeeded.

    The tables are created, or upgraded from an earlier release, when the storage is opened. Their names start with
    ``k8slab_``.

    Parameters
    ----------
    url : str or sqlalchemy.URL
        ``sqlite:///lab.db`` for a local file, or ``postgresql://user:password@host:5432/database``. The query string
        may hold libpq options, such as ``sslmode=verify-full``.
    timeout_s : float, default 10
        The time in seconds to wait for a connection, for another writer, or for the result of a statement.

    Raises
    ------
    InputError
        If the URL is not supported, or the extra is not installed.
    StoreError
        If the database cannot be used, for example because a later release wrote it. The subclass `StoreUnavailable`
        means that it cannot be reached, and `AccessDenied` that it rejects the password or is read-only. Any later
        call can raise these too.

    Notes
    -----
    Besides the cluster, the database keeps the revisions and rollouts of Deployments, the history of autoscalers,
    drains in progress, the settings, backoffs and eviction deadlines of `heal_as_kubernetes`, and the last 1,000
    healing events and rows of each controller table. Metric reports and failure reports are not stored, so each node
    gets a full heartbeat timeout after a restart. The log of `append_log_entry` is not stored either, unless the
    orchestrator has a `store` or a `consensus`. A `VirtualClock` must resume where it stopped.

    Every orchestrator on the database runs the controllers, unless it has a `consensus` or ``background=False``.

    After Ctrl-C, a call is committed whole or not at all. If later calls raise `StateConflict`, create the orchestrator
    again. While a process is paused in a transaction, other writers wait. PostgreSQL discards a transaction after six
    times `timeout_s` without a request, which also limits the duration of a step. SQLite waits until the process
    continues or exits.

    The table ``k8slab_objects`` has one row for each object, with a JSON ``body`` that is NULL after a deletion. You
    may query the table, but write to it only through k8slab. Keep a SQLite file on a local disk.

    PgBouncer works in transaction mode. Behind a pooler, k8slab prepares no statements and sets its timeouts for each
    transaction, so other clients of the pool are not affected. Errors name the server, but never its password.

    Examples
    --------
    >>> import tempfile
    >>> from k8slab import KubernetesOrchestrator, Pod, PodPhase
    >>> with tempfile.TemporaryDirectory() as folder, SqlStorage(f"sqlite:///{folder}/lab.db") as storage:
    ...     with KubernetesOrchestrator(storage=storage) as orchestrator:
    ...         orchestrator.schedule_pod(Pod("web-1", "web-1", "default", "", PodPhase.PENDING, "nginx:1.27"))
    ...     storage.pods.get_pod("web-1").node_id
    True
    'node-1'
    """

    def __init__(self, url: Any, *, timeout_s: float = 10.0) -> None:
        check_positive(timeout_s, "timeout_s")
        for module in ("sqlalchemy", "alembic", "msgspec"):
            require(module, "sql", "SqlStorage")
        if hasattr(url, "render_as_string"):
            url = url.render_as_string(hide_password=False)
        self._url = ServerUrl(url, engines.EXAMPLE_URLS)
        self._timeout_s = timeout_s
        self._engine = engines.create_engine(url, self._url, timeout_s)
        self._lock = threading.Lock()
        self._stores: weakref.WeakSet[SqlObjectStore] = weakref.WeakSet()
        self._cache: SqlCache | None = None
        session = Session(self._engine, self._url, timeout_s)
        try:
            schema.upgrade(session)
        finally:
            session.close()

    def __repr__(self) -> str:
        return f"SqlStorage({str(self._url)!r})"

    @property
    def pods(self) -> PodRepositoryPort:
        """The pod repository. With `nodes`, it makes each decision of a `PodScheduler` one transaction."""
        return self._own_cache().pods

    @property
    def nodes(self) -> NodeRepositoryPort:
        """The node repository. A node's usage includes the requests of the pods that are bound to it."""
        return self._own_cache().nodes

    def transaction(self) -> AbstractContextManager[Any]:
        """Return a context manager that makes all calls of `pods` and `nodes` in its block one transaction.

        Other writers wait until the block ends, including orchestrators in this process. If the block raises, none of
        its changes is kept.
        """
        return self._own_cache().write_lock

    def open_cache(self, clock: TimePort, resources: Sequence[str] = ()) -> SqlCache:
        """Return a new cache of the stored cluster. Each orchestrator calls this once.

        Parameters
        ----------
        clock : TimePort
            The clock of the cached state.
        resources : sequence of str, optional
            Extended resources of the state, besides those that are stored.
        """
        return SqlCache(self, self.open_objects, clock, resources)

    def open_objects(self) -> SqlObjectStore:
        """Return the stored objects as an `ObjectSourcePort` and `ObjectWriterPort`, with a connection of their own."""
        store = SqlObjectStore(Session(self._engine, self._url, self._timeout_s))
        self._stores.add(store)
        return store

    def _own_cache(self) -> SqlCache:
        with self._lock:
            if self._cache is None:
                self._cache = self.open_cache(WallClock())
                self._cache.start()
            return self._cache

    def close(self) -> None:
        """Close all connections. The storage remains usable, and opens them again when needed."""
        for store in list(self._stores):
            store.close()

    def __enter__(self) -> SqlStorage:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()
