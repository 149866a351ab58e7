"""The copies of a file from which another node can fetch it."""

from bisect import bisect_left
from collections.abc import Iterable, Iterator
from heapq import heappop, heappush
from typing import Protocol


class Fetched(Protocol):
    """A copy, which is complete from `ready_ns` on."""

    ready_ns: int
    is_removed: bool


class Sources[Copy: Fetched]:
    """The copies of one file. Finding the complete ones takes no time for those that are still being fetched."""

    def __init__(self, copies: Iterable[Copy]) -> None:
        self._copies: list[Copy] = []
        self._numbers: dict[Copy, int] = {}
        # Positions in `_copies`: a heap of those that may be incomplete, by `ready_ns`, and the others, ascending.
        self._fetching: list[tuple[int, int]] = []
        self._complete: list[int] = []
        for copy in copies:
            self.add(copy)

    def add(self, copy: Copy) -> None:
        """Add a new copy, or note that a known one is complete earlier."""
        if copy not in self._numbers:
            self._numbers[copy] = len(self._copies)
            self._copies.append(copy)
        heappush(self._fetching, (copy.ready_ns, self._numbers[copy]))

    def complete(self, now_ns: int) -> Iterator[Copy]:
        """Yield the complete copies in the order in which they were added. The time must not go back."""
        complete = self._complete
        while self._fetching and self._fetching[0][0] <= now_ns:
            _, number = heappop(self._fetching)
            at = bisect_left(complete, number)
            if complete[at : at + 1] != [number]:
                complete.insert(at, number)
        at = 0
        while at < len(complete):
            if (copy := self._copies[complete[at]]).is_removed:
                del complete[at]
            else:
                yield copy
                at += 1
