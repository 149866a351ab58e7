"""Call a method repeatedly in a daemon thread until stopped."""

from __future__ import annotations

import logging
import threading
import weakref
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

_LOG: Final = logging.getLogger("k8slab")


@dataclass
class _Bell:
    """Signals a waiting thread to wake early or to exit."""

    rung: threading.Event = field(default_factory=threading.Event)
    over: bool = False

    def ring(self) -> None:
        self.rung.set()

    def end(self) -> None:
        self.over = True
        self.rung.set()


class BackgroundLoop:
    """Calls a method periodically by the wall clock. Simulated time needs no thread.

    `step` may return the seconds until its next call. If it returns None, `interval_s` applies.

    The loop holds only a weak reference to the method's object, and the thread exits once that object is collected. An
    exception in a step is logged and does not stop the loop.
    """

    def __init__(self, step: Callable[[], float | None], interval_s: float, name: str) -> None:
        self._step = weakref.WeakMethod(step)
        self._interval_s = interval_s
        self._name = name
        self._lock = threading.Lock()
        self._bell = _Bell()
        self._thread: threading.Thread | None = None
        self._last_wish = weakref.finalize(self, self._bell.end)

    @property
    def running(self) -> bool:
        """Whether the thread is alive."""
        thread = self._thread
        return thread is not None and thread.is_alive()

    def start(self) -> None:
        """Start the thread unless it is running. The first step runs after one interval."""
        with self._lock:
            if self.running:
                return
            # Use a new signal, because a previous thread may still be exiting.
            self._bell = _Bell()
            self._last_wish.detach()
            self._last_wish = weakref.finalize(self, self._bell.end)
            arguments = (self._step, self._interval_s, self._bell)
            self._thread = threading.Thread(target=_run, args=arguments, name=self._name, daemon=True)
            self._thread.start()

    def wake(self) -> None:
        """Run the next step now, ahead of its scheduled time."""
        self._bell.ring()

    def end(self) -> None:
        """Request a stop without joining the thread, which may need a lock that the caller holds."""
        self._bell.end()

    def stop(self) -> None:
        """Stop the thread and wait for it to exit. When called from a step, return immediately."""
        self._bell.end()
        thread = self._thread
        if thread is not None and thread is not threading.current_thread():
            thread.join()


def _run(step: weakref.WeakMethod[Callable[[], float | None]], interval_s: float, bell: _Bell) -> None:
    wait_s: float | None = interval_s
    while True:
        bell.rung.wait(min(interval_s if wait_s is None else max(wait_s, 0.0), threading.TIMEOUT_MAX))
        if bell.over:
            return
        bell.rung.clear()
        if bell.over:  # stop was requested between the first check and clear()
            return
        method = step()
        if method is None:
            return
        wait_s = None
        try:
            wait_s = method()
        except Exception:
            _LOG.exception("a background step failed; the next runs in %s s", interval_s)
        # A strong reference would keep the object alive during the wait.
        del method
