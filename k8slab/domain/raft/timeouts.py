"""Randomized election timeouts, derived deterministically from a seed and the member ID."""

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


def _mix(word: int) -> int:
    word = ((word ^ (word >> 30)) * 0xBF58476D1CE4E5B9) & _MASK
    word = ((word ^ (word >> 27)) * 0x94D049BB133111EB) & _MASK
    return word ^ (word >> 31)
