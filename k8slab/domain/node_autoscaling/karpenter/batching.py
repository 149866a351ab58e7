"""The window in which Karpenter batches pending pods. Times are in ns."""

from typing import Final

from k8slab.domain.instants import SECOND_NS
from k8slab.errors import InputError

BATCH_IDLE_NS: Final = SECOND_NS
BATCH_MAX_NS: Final = 10 * SECOND_NS


class BatchWindow:
    """A window that opens with the first pod, and closes after `idle_ns` without a pod or after `max_ns` in total.

    opened_ns : when the window opened, or None if it is closed
    last_ns   : when it was last triggered

    >>> window = BatchWindow(1, 10)
    >>> window.trigger(5)
    >>> window.closes_ns
    6
    """

    def __init__(self, idle_ns: int = BATCH_IDLE_NS, max_ns: int = BATCH_MAX_NS) -> None:
        if not 0 <= idle_ns <= max_ns:
            raise InputError(
                f"batch idle duration is {idle_ns:,} ns and maximum duration is {max_ns:,} ns; "
                "expected 0 <= idle duration <= maximum duration"
            )
        self._idle_ns = idle_ns
        self._max_ns = max_ns
        self.opened_ns: int | None = None
        self.last_ns = 0

    @property
    def closes_ns(self) -> int | None:
        """When the window closes unless it is triggered again, or None if it is closed."""
        if self.opened_ns is None:
            return None
        return min(self.last_ns + self._idle_ns, self.opened_ns + self._max_ns)

    def trigger(self, now_ns: int) -> None:
        """Open or extend the window for a new or retried pending pod."""
        if self.opened_ns is None:
            self.opened_ns = now_ns
        self.last_ns = now_ns

    def close(self) -> None:
        """Close the window. The next trigger opens a new one."""
        self.opened_ns = None
