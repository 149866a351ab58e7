"""The number of each pod's scheduling attempt, on which the random numbers of plugins depend."""

from bisect import bisect_right
from collections import OrderedDict
from collections.abc import Iterable
from typing import Final

# A time in nanoseconds, and the length of the state's journal.
Moment = tuple[int, int]
# A scheduler that runs indefinitely forgets the pods that it has not tried for longest.
_MAX_PODS: Final = 100_000


class Attempts:
    """Numbers the attempts of each pod from 0, by its name. With `keeps_history`, also for earlier moments."""

    def __init__(self, seed: int, *, keeps_history: bool = False) -> None:
        self.seed = seed
        self._keeps_history = keeps_history
        # By pod: the number of its current attempt, and the moment at which that began.
        self._current: OrderedDict[str, tuple[int, Moment | None]] = OrderedDict()
        # By pod: the moments at which its attempts after the first began.
        self._retries: dict[str, list[Moment]] = {}

    def begin(self, pods: Iterable[str], moment: Moment) -> None:
        """Begin an attempt. Placements at one moment, such as those of a gang in several domains, are one attempt."""
        for pod in pods:
            number, began = self._current.pop(pod, (0, None))
            if began not in (None, moment):
                number += 1
                if self._keeps_history:
                    self._retries.setdefault(pod, []).append(moment)
            self._store(pod, number, moment)

    def end(self, pods: Iterable[str]) -> None:
        """End an attempt, so that an evaluation predicts the next attempt instead of repeating the last."""
        for pod in pods:
            number, _ = self._current.pop(pod, (0, None))
            self._store(pod, number + 1, None)

    def _store(self, pod: str, number: int, began: Moment | None) -> None:
        self._current[pod] = number, began
        if len(self._current) > _MAX_PODS and not self._keeps_history:
            self._current.popitem(last=False)

    def key(self, pod: str, at: Moment | None = None) -> tuple[int, int]:
        """Return the seed, and the number of a pod's attempt now or at an earlier moment."""
        if at is not None and self._keeps_history:
            return self.seed, bisect_right(self._retries.get(pod, []), at)
        number, _ = self._current.get(pod, (0, None))
        return self.seed, number
