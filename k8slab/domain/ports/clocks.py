"""Ports that supply time."""

from typing import Protocol


class TimePort(Protocol):
    """A source of time that never goes backward."""

    def now(self) -> int:
        """Return the current time in nanoseconds since the Unix epoch."""


class ClockPort(TimePort, Protocol):
    """A source of time that also supports waiting.

    VirtualClock jumps ahead and WallClock sleeps. Callers must not depend on which one they have.
    """

    def sleep_until(self, at_ns: int) -> None:
        """Return once the clock has reached a time.

        Parameters
        ----------
        at_ns : int
            The time in nanoseconds since the Unix epoch. If it is in the past, return immediately.
        """
