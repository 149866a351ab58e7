"""One database connection that reopens itself, and that reports failures as errors without credentials."""

import sqlite3
import time
import weakref
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any, Final

import sqlalchemy as sa

from k8slab.domain.ports.object_store import AccessDenied, StoreError, StoreUnavailable
from k8slab.infrastructure.urls import ServerUrl

# Prefixes of the SQLSTATEs of outages: connection exceptions, a server that is stopping or starting, too many clients,
# and a transaction that was idle for too long. PgBouncer reports all of its own errors as 08P01.
_OUTAGE_STATES: Final = ("08", "57P", "53300", "25P03")


class Session:
    """Runs statements, each in its own transaction unless `begin` was called. It is not thread-safe.

    Any failure closes the connection, which ends its transaction.
    """

    def __init__(self, engine: sa.Engine, url: ServerUrl, timeout_s: float) -> None:
        self.url = url
        self.is_postgresql = engine.dialect.name == "postgresql"
        self.in_transaction = False
        self._engine = engine
        self.timeout_s = timeout_s
        self._open: list[sa.Connection] = []  # at most one; a list that the finalizer shares
        weakref.finalize(self, _close, self._open)

    def execute(self, statement: sa.Executable, parameters: Any = None) -> Sequence[Any]:
        """Run a statement, and return its rows as tuples."""

        def run(connection: sa.Connection) -> Sequence[Any]:
            with connection.execute(statement, parameters) as result:
                # The driver's tuples need no conversion, and wrapping them would slow a restart.
                return result.cursor.fetchall() if result.returns_rows else ()

        return self.call(run)

    def update(self, statement: sa.Update, parameters: Any) -> bool:
        """Run an update, and return whether it changed a row. SQLite has no RETURNING before 3.35."""
        return self.call(lambda connection: connection.execute(statement, parameters).rowcount > 0)

    def repeatable[Result](self, request: Callable[[], Result]) -> Result:
        """Run a request that is safe to repeat. If the server has dropped the connection, repeat it on a new one."""
        if self.in_transaction or not self._open:
            return request()
        started = time.monotonic()
        try:
            return request()
        except StoreUnavailable:
            if time.monotonic() - started > self.timeout_s / 2:
                raise
        return request()

    def begin(self) -> None:
        """Start a transaction. On SQLite, this waits for the database's write lock."""

        def run(connection: sa.Connection) -> None:
            driver: Any = connection.connection.driver_connection
            connection.exec_driver_sql(driver.begin_statement if self.is_postgresql else "BEGIN IMMEDIATE")

        self.call(run)
        self.in_transaction = True

    def commit(self) -> None:
        """Make the open transaction durable."""
        assert self.in_transaction
        self.call(lambda connection: connection.exec_driver_sql("COMMIT"))
        self.in_transaction = False

    def roll_back(self) -> None:
        """Discard the open transaction, if there is one."""
        if self.in_transaction:
            self.in_transaction = False
            with suppress(StoreError):
                self.call(lambda connection: connection.exec_driver_sql("ROLLBACK"))

    @contextmanager
    def transaction(self) -> Iterator[None]:
        """Commit at the end of the block, or roll back if it raises."""
        self.repeatable(self.begin)
        try:
            yield
            self.commit()
        finally:
            self.roll_back()

    def call[Result](self, request: Callable[[sa.Connection], Result]) -> Result:
        """Call a function with the connection, waiting up to the timeout while SQLite is locked."""
        deadline = time.monotonic() + self.timeout_s
        while True:
            try:
                if not self._open:
                    self._open.append(self._engine.connect())
                return request(self._open[0])
            except sa.exc.DBAPIError as error:
                if _sqlite_code(error.orig) == sqlite3.SQLITE_BUSY and time.monotonic() < deadline:
                    time.sleep(0.0005)
                    continue
                failure = self._translate(error)
            except BaseException:
                self.close()
                raise
            self.close()
            # Raised outside the handler, so that it does not carry the driver's error, which holds the password.
            raise failure

    def close(self) -> None:
        """Close the connection. The next statement opens another."""
        self.in_transaction = False
        _close(self._open)

    def _translate(self, error: sa.exc.DBAPIError) -> StoreError:
        cause = self.url.redact(error.orig)
        code = getattr(error.orig, "sqlstate", None) or _sqlite_code(error.orig)
        if code in ("25006", sqlite3.SQLITE_READONLY):
            return AccessDenied(f"{self.url}: the database is read-only ({cause}). Use one that accepts writes")
        if code == "42501":
            return AccessDenied(f"{self.url}: {cause}. Grant the user access to the k8slab tables and their schema")
        if "authentication failed" in cause or "no password supplied" in cause:
            return AccessDenied(f"{self.url}: {cause}. Check the user name and password")
        if code in ("57014", "55P03", sqlite3.SQLITE_BUSY):
            return StoreUnavailable(
                f"{self.url}: no result within {self.timeout_s:g} s ({cause}). Another process may hold the write "
                "lock. Try again, or raise timeout_s"
            )
        if code == sqlite3.SQLITE_CANTOPEN:
            return StoreUnavailable(f"{self.url}: {cause}. Check that its folder exists and is writable")
        if "statement pooling mode" in cause:
            return StoreError(f"{self.url}: {cause}. Set PgBouncer's pool_mode to transaction or session")
        lost = error.connection_invalidated or (code is None and isinstance(error, sa.exc.OperationalError))
        if self.is_postgresql and (lost or str(code).startswith(_OUTAGE_STATES)):
            return StoreUnavailable(f"{self.url}: {cause}. Check the URL, and that the server is running")
        return StoreError(f"{self.url}: {cause}")


def _sqlite_code(error: BaseException | None) -> int | None:
    code: int | None = getattr(error, "sqlite_errorcode", None)
    return None if code is None else code & 0xFF  # the primary result code


def _close(connections: list[sa.Connection]) -> None:
    while connections:
        connection = connections.pop()
        connection.invalidate()  # closes the socket without waiting for a rollback
        connection.close()
