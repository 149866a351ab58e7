"""A reentrant lock whose outermost block is a transaction."""

from __future__ import annotations

import threading
from collections.abc import Callable
from types import TracebackType


class Transactions:
    """Calls `begin` when a thread takes the lock, and `end` when it lets go. Other threads wait meanwhile.

    begin : called with whether the block asked to write
    end   : called with whether any block asked to write, and with the block's exception or None. It is also called if
            `begin` raises

    Attributes
    ----------
    read_lock, write_lock : context manager
        Two entrances to the same lock.
    """

    def __init__(self, begin: Callable[[bool], None], end: Callable[[bool, BaseException | None], None]) -> None:
        self.read_lock, self.write_lock = _Entrance(self, writes=False), _Entrance(self, writes=True)
        self.mutex = threading.RLock()
        self.enabled = False
        self._begin, self._end = begin, end
        self._owner = 0
        self._depth = 0
        self._writes = False
        self._ending = False

    def enter(self, writes: bool) -> None:
        """Enter a block."""
        if self._owner == threading.get_ident():
            self._depth += 1
            self._writes |= writes
        elif self.enabled:
            self.mutex.acquire()
            try:
                self._owner, self._depth, self._writes = threading.get_ident(), 1, writes
                self._begin(writes)
            except BaseException as error:
                self._finish(error)
                raise

    def leave(self, error: BaseException | None) -> None:
        """Leave a block."""
        if self._owner != threading.get_ident():
            return
        # Ctrl-C can strike between a block and its count, so it ends the transaction at any depth. Otherwise a wrong
        # count would keep the transaction open, and later calls would return without a commit.
        if self._depth == 1 or (error is not None and not isinstance(error, Exception)):
            self._finish(error)
        else:
            self._depth -= 1

    def _finish(self, error: BaseException | None) -> None:
        if self._ending or self._owner != threading.get_ident():  # Ctrl-C in a block inside `end` or `begin`
            return
        try:
            self._ending = True
            self._end(self._writes, error)
        finally:
            self._owner, self._ending = 0, False
            self.mutex.release()


class _Entrance:
    def __init__(self, transactions: Transactions, *, writes: bool) -> None:
        self._transactions, self._writes = transactions, writes

    def __enter__(self) -> None:
        self._transactions.enter(self._writes)

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._transactions.leave(error)
