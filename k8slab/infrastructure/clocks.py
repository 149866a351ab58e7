"""The wall clock and the virtual clock. Other modules get the time from these."""

import threading
import time

from k8slab.domain.instants import SECOND_NS


class WallClock:
    """Real time, measured as the system time at construction plus the monotonic time since.

    As in Kubernetes, changing the system clock affects neither timers nor heartbeat timeouts.
    """

    def __init__(self) -> None:
        self._began_ns = time.time_ns() - time.monotonic_ns()

    def now(self) -> int:
        """Return the time in nanoseconds since the Unix epoch."""
        return self._began_ns + time.monotonic_ns()

    def sleep_until(self, at_ns: int) -> None:
        """Block until a given time.

        Parameters
        ----------
        at_ns : int
            Nanoseconds since the Unix epoch. A time in the past returns immediately.
        """
        while (left_ns := at_ns - self.now()) > 0:
            time.sleep(left_ns / SECOND_NS)


class VirtualClock:
    """A clock that moves only when it is advanced.

    Parameters
    ----------
    start_ns : int, default 0
        The initial time, in nanoseconds since the Unix epoch.

    Examples
    --------
    >>> clock = VirtualClock()
    >>> clock.advance(1.5); clock.now()
    1500000000
    """

    def __init__(self, start_ns: int = 0) -> None:
        self._lock = threading.Lock()
        self._now_ns = start_ns

    def now(self) -> int:
        """Return the time in nanoseconds since the Unix epoch."""
        return self._now_ns

    def sleep_until(self, at_ns: int) -> None:
        """Jump to a given time without blocking.

        Parameters
        ----------
        at_ns : int
            Nanoseconds since the Unix epoch. A time in the past has no effect.
        """
        with self._lock:
            self._now_ns = max(self._now_ns, at_ns)

    def advance(self, seconds: float) -> None:
        """Move the clock forward.

        Parameters
        ----------
        seconds : float
            The time to add. Must not be negative.
        """
        assert seconds >= 0, f"cannot move the clock back by {-seconds} s"
        with self._lock:
            self._now_ns += round(seconds * SECOND_NS)
