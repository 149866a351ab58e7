"""Randomized election timeouts, derived deterministically from a seed and the member ID, and a variant's lease."""

from typing import Final
from zlib import crc32

_MASK: Final = 2**64 - 1
_GOLDEN: Final = 0x9E3779B97F4A7C15


class ElectionTimeouts:
    """One member's timeouts, uniform from `election_ticks` to `2 * election_ticks - 1` (Raft §5.2).

    The generator is SplitMix64 (Steele, Lea and Flood 2014), whose only state is a counter.
    """

    def __init__(self, seed: int, member_id: str) -> None:
        # Without mixing, consecutive seeds would give the same sequence shifted by one draw.
        self._state = _mix(seed * _GOLDEN + (crc32(member_id.encode()) << 32) & _MASK)

    def draw(self, election_ticks: int) -> int:
        self._state = (self._state + _GOLDEN) & _MASK
        return election_ticks + _mix(self._state) % election_ticks


class Lease:
    """The minimum election timeout of a variant, which takes the place of `election_ticks` (thesis §4.2.3).

    A timeout that is a random draw counts with the lower end of its range, so the lease follows a range that moves. Of
    all other timeouts, the range is unknown, and the shortest so far counts.

    shortest : that value for each member. The members of a lab share it
    """

    def __init__(self, member_id: str, shortest: dict[str, int]) -> None:
        self._member_id = member_id
        self._shortest = shortest
        # The latest random draw with the lower end of its range, and the latest timeout.
        self._draw: tuple[int, int] | None = None
        self._timeout: int | None = None

    def note_draw(self, ticks: int, low: int) -> None:
        """Record a random draw, which may become the next timeout."""
        self._draw = ticks, low

    def note_timeout(self, ticks: int) -> None:
        """Record the member's current timeout."""
        if self._draw is not None and self._draw[0] == ticks:
            self._shortest[self._member_id] = self._draw[1]
        elif ticks != self._timeout:
            self._shortest[self._member_id] = min(ticks, self._shortest.get(self._member_id, ticks))
        self._draw = None
        self._timeout = ticks

    @property
    def ticks(self) -> int:
        """The shortest timeout of any member."""
        return min(self._shortest.values())


def _mix(word: int) -> int:
    word = ((word ^ (word >> 30)) * 0xBF58476D1CE4E5B9) & _MASK
    word = ((word ^ (word >> 27)) * 0x94D049BB133111EB) & _MASK
    return word ^ (word >> 31)
