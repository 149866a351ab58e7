"""SQLAlchemy engines for SQLite and PostgreSQL, set up for durable commits and bounded waits."""

import math
import os
import sqlite3
from typing import Any, Final

import sqlalchemy as sa
lazy import psycopg

from k8slab.domain.ports.object_store import StoreError
from k8slab.errors import InputError
from k8slab.extras import require
from k8slab.infrastructure.urls import ServerUrl

EXAMPLE_URLS: Final = "sqlite:///lab.db or postgresql://user:password@host:5432/database"
# The first release with INSERT ... ON CONFLICT DO UPDATE.
OLDEST_SQLITE: Final = (3, 24)
# SQLite's own wait backs off to 100 ms, which lets a busy writer starve the others. Sessions retry instead.
_SQLITE_WAIT_S: Final = 0.002
# PostgreSQL ends a transaction whose process has been silent for this many timeouts, which frees the write lock.
IDLE_TIMEOUTS: Final = 6


def create_engine(url: str, shown: ServerUrl, timeout_s: float) -> sa.Engine:
    """Return an engine in autocommit mode without a pool. Raises InputError for an unsupported URL."""
    try:
        parsed = sa.make_url(url)
    except sa.exc.ArgumentError, ValueError:
        raise InputError(f"{shown}: not a database URL; expected {EXAMPLE_URLS}") from None
    if parsed.drivername in ("sqlite", "sqlite+pysqlite") and not parsed.host:
        return _sqlite_engine(parsed, shown)
    if parsed.drivername in ("postgresql", "postgres", "postgresql+psycopg"):
        return _postgresql_engine(parsed.set(drivername="postgresql+psycopg"), timeout_s)
    raise InputError(f"{shown}: unsupported database; expected {EXAMPLE_URLS}")


def _engine(url: sa.URL, **options: Any) -> sa.Engine:
    return sa.create_engine(url, isolation_level="AUTOCOMMIT", poolclass=sa.NullPool, hide_parameters=True, **options)


def _sqlite_engine(url: sa.URL, shown: ServerUrl) -> sa.Engine:
    if not url.database or ":memory:" in url.database or url.query.get("mode") == "memory":
        raise InputError(f"{shown}: an in-memory database is not durable. Name a file, as in sqlite:///lab.db")
    if sqlite3.sqlite_version_info < OLDEST_SQLITE:
        raise StoreError(
            f"{shown}: this Python uses SQLite {sqlite3.sqlite_version}, but SqlStorage needs "
            f"{'.'.join(map(str, OLDEST_SQLITE))} or later. Use a Python with a newer SQLite, or PostgreSQL"
        )
    if "uri" not in url.query:
        # A later connection must open the same file, even if the working directory has changed.
        url = url.set(database=os.path.abspath(os.path.expanduser(url.database)))
    engine = _engine(url, connect_args={"timeout": _SQLITE_WAIT_S, "check_same_thread": False})

    @sa.event.listens_for(engine, "connect")
    def configure(connection: Any, record: object) -> None:
        try:
            connection.execute("PRAGMA synchronous = FULL")
            if url.query.get("mode") != "ro":
                connection.execute("PRAGMA journal_mode = WAL")
        except BaseException:
            connection.close()
            raise

    return engine


def _postgresql_engine(url: sa.URL, timeout_s: float) -> sa.Engine:
    require("psycopg", "sql", "SqlStorage on PostgreSQL")

    class Connection(psycopg.Connection[Any]):
        """Gives up on a server that has stopped answering, which the server's own timeouts cannot detect."""

        begin_statement = "BEGIN"

        def wait(self, gen: Any, interval: float = 0.1, timeout: float | None = None) -> Any:
            return super().wait(gen, interval, timeout_s + 1 if timeout is None else timeout)

    engine = _engine(url, use_native_hstore=False)
    milliseconds = math.ceil(timeout_s * 1000)
    limits = {"statement_timeout": milliseconds, "idle_in_transaction_session_timeout": IDLE_TIMEOUTS * milliseconds}

    def settings(scope: str) -> str:
        return "; ".join(f"SET {scope} {name} = {value}" for name, value in limits.items())

    @sa.event.listens_for(engine, "do_connect")
    def connect(dialect: object, record: object, arguments: Any, options: dict[str, Any]) -> Connection:
        defaults = {"connect_timeout": math.ceil(timeout_s), "application_name": "k8slab", "client_encoding": "utf8"}
        connection = Connection.connect(*arguments, **{**defaults, **options, "autocommit": True})
        try:
            # A pooler such as PgBouncer makes up the process ID that it announces to its clients.
            if connection.execute("SELECT pg_backend_pid()").fetchone() == (connection.info.backend_pid,):
                connection.execute(f"{settings('SESSION')}; SET default_transaction_isolation = 'read committed'")
            else:
                # Each transaction may get another session, which other clients use next. Leave nothing in it.
                connection.prepare_threshold = None
                connection.begin_statement = f"BEGIN ISOLATION LEVEL READ COMMITTED; {settings('LOCAL')}"
        except BaseException:
            connection.close()
            raise
        return connection

    return engine
