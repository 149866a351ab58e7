"""Count a node's silence only while this process listens for heartbeats.

An interruption is a start, an election as leader, a failed step, or a pause of over 10 s. An exception in a user's
controller or plugin is none, and neither is a jump of a `VirtualClock`.
"""

from bisect import bisect_right
from typing import Final, NamedTuple

from k8slab.domain.instants import SECOND_NS
from k8slab.domain.ports import TimePort

# One resumption is kept for each second of listening, so these cover more than any timeout.
_MAX_RESUMPTIONS: Final = 10_000


class _Resumption(NamedTuple):
    """The end of an interruption: the time of the clock, and that time minus all the time lost so far."""

    at_ns: int
    listened_ns: int


class ListeningTime:
    """The first interruption in a node's silence restarts its timeout. Later ones only do not count as silence.

    A poll in a step that succeeds counts as one period of listening, so time passes however often steps fail.

    For example, a node is last heard at 10 s. An interruption from 20 to 50 s restarts its timeout at 50 s. A second
    one from 60 to 80 s moves that start to 70 s, so that the silence from 50 to 60 s still counts.
    """

    def __init__(self, clock: TimePort, period_s: float) -> None:
        self._clock = clock
        self._period_ns = round(period_s * SECOND_NS)
        self._polled_until_ns = self._counted_until_ns = self._lost_ns = 0
        self._resumptions: list[_Resumption] = []

    def record_poll(self) -> None:
        """Record that the heartbeats are read now."""
        self._polled_until_ns = self._clock.now() + self._period_ns

    def confirm(self) -> None:
        """Count the last poll, because its step has succeeded."""
        self._counted_until_ns = self._polled_until_ns

    def resume(self) -> None:
        """End an interruption, which began one period after the last confirmed poll."""
        now_ns = self._clock.now()
        self._lost_ns += max(now_ns - self._counted_until_ns, 0)
        self._polled_until_ns = self._counted_until_ns = max(now_ns, self._counted_until_ns)
        listened_ns = now_ns - self._lost_ns
        if self._resumptions and self._resumptions[-1].listened_ns // SECOND_NS == listened_ns // SECOND_NS:
            self._resumptions.pop()
        self._resumptions.append(_Resumption(now_ns, listened_ns))
        del self._resumptions[:-_MAX_RESUMPTIONS]

    def forget(self) -> None:
        """Let the next resumption restart every timeout."""
        self._resumptions.clear()

    def timeout_start(self, heard_ns: int) -> int | None:
        """Return when the timeout starts for a node that was last heard then, or None if no interruption followed."""
        if not self._resumptions or self._resumptions[-1].at_ns < heard_ns:
            return None
        # A heartbeat gets the time at which its step began, which can be just before a resumption in that step.
        first = bisect_right(self._resumptions, heard_ns + SECOND_NS, key=lambda resumption: resumption.at_ns)
        return self._resumptions[min(first, len(self._resumptions) - 1)].listened_ns + self._lost_ns
