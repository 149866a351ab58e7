"""Notification that kernels are about to be compiled, which takes seconds. This module has no heavy imports."""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import Final

MESSAGE: Final = "compiling kernels for the first time (5 to 30 s, once)"
_listeners: list[Callable[[], None]] = []
_notified = False


def add_listener(listener: Callable[[], None]) -> None:
    """Register a callback that runs once, at the next kernel that is not in the disk cache."""
    _listeners.append(listener)


def remove_listener(listener: Callable[[], None]) -> None:
    """Unregister a callback, if it is registered."""
    if listener in _listeners:
        _listeners.remove(listener)


def notify() -> None:
    """Report a compilation to the listeners. Without listeners, print a notice once in an interactive session."""
    global _notified
    if not (_listeners or _notified) and (sys.stderr.isatty() or "ipykernel" in sys.modules):
        print(MESSAGE, file=sys.stderr, flush=True)
    _notified = True
    while _listeners:
        _listeners.pop()()
