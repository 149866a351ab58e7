"""A reentrant lock whose outermost block is a transaction."""

import threading
from collections.abc import Callable
from contextlib import AbstractContextManager
from enum import IntEnum
from types import TracebackType


class Mode(IntEnum):
    """The kinds of block; see the locks of `ClusterCachePort`."""

    READ = 0
    WRITE = 1
    OPTIMISTIC = 2


class Transactions:
    """Calls `begin` when a thread takes the lock, and `end` when it lets go. Other threads wait meanwhile.

    begin : called with the mode of the outermost block
    end   : called with that mode, or WRITE if a READ block held another kind, and with the exception or None. It is
            also called if `begin` raises. Returns whether it has committed
    """

    def __init__(self, begin: Callable[[Mode], None], end: Callable[[Mode, BaseException | None], bool]) -> None:
        self.mutex = threading.RLock()
        self.enabled = False
        self._begin, self._end = begin, end
        self._owner = 0
        self._depth = 0
        self._mode = Mode.READ
        self._ending = False
        self._actions: list[Callable[[], object]] = []

    def after_commit(self, action: Callable[[], object]) -> None:
        """Call a function if this thread's transaction commits, or now if the thread has none."""
        if self._owner == threading.get_ident():
            self._actions.append(action)
        else:
            action()

    def lock(self, mode: Mode) -> AbstractContextManager[None]:
        """Return a reusable context manager for blocks of one mode."""
        return _Entrance(self, mode)

    def enter(self, mode: Mode) -> None:
        """Enter a block."""
        if self._owner == threading.get_ident():
            self._depth += 1
            if mode is not Mode.READ and self._mode is Mode.READ:
                self._mode = Mode.WRITE
        elif self.enabled:
            self.mutex.acquire()
            try:
                self._owner, self._depth, self._mode = threading.get_ident(), 1, mode
                self._begin(mode)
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
            if self._end(self._mode, error):
                for action in self._actions:
                    action()
        finally:
            self._actions.clear()
            self._owner, self._ending = 0, False
            self.mutex.release()


class _Entrance:
    def __init__(self, transactions: Transactions, mode: Mode) -> None:
        self._transactions, self._mode = transactions, mode
        self.after_commit = transactions.after_commit

    def __enter__(self) -> None:
        self._transactions.enter(self._mode)

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._transactions.leave(error)
