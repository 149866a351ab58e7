"""Call a method repeatedly in a daemon thread until stopped."""

import logging
import threading
import weakref
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

_LOG: Final = logging.getLogger("k8slab")


@dataclass
class _WakeSignal:
    """Signals a waiting thread to wake early or to exit."""

    event: threading.Event = field(default_factory=threading.Event)
    stopped: bool = False

    def wake(self) -> None:
        self.event.set()

    def stop(self) -> None:
        self.stopped = True
        self.event.set()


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
        self._signal = _WakeSignal()
        self._thread: threading.Thread | None = None
        self._finalizer = weakref.finalize(self, self._signal.stop)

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
            self._signal = _WakeSignal()
            self._finalizer.detach()
            self._finalizer = weakref.finalize(self, self._signal.stop)
            arguments = (self._step, self._interval_s, self._signal)
            self._thread = threading.Thread(target=_run, args=arguments, name=self._name, daemon=True)
            self._thread.start()

    def wake(self) -> None:
        """Run the next step now, ahead of its scheduled time."""
        self._signal.wake()

    def request_stop(self) -> None:
        """Request a stop without joining the thread, which may need a lock that the caller holds."""
        self._signal.stop()

    def stop(self) -> None:
        """Stop the thread and wait for it to exit. When called from a step, return immediately."""
        self._signal.stop()
        thread = self._thread
        if thread is not None and thread is not threading.current_thread():
            thread.join()


def _run(step: weakref.WeakMethod[Callable[[], float | None]], interval_s: float, signal: _WakeSignal) -> None:
    wait_s: float | None = interval_s
    while True:
        signal.event.wait(min(interval_s if wait_s is None else max(wait_s, 0.0), threading.TIMEOUT_MAX))
        if signal.stopped:
            return
        signal.event.clear()
        if signal.stopped:  # stop was requested between the first check and clear()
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
