"""The recommendations of a vertical autoscaler over time."""

from typing import Final, NamedTuple

import numpy as np

from k8slab.domain.arrays import Ints, Mask

# The estimates of a container, along the second to last axis of its amounts. The last axis is mCPU and bytes.
ESTIMATES: Final = ("target", "lower", "upper", "uncapped")
TARGET, LOWER, UPPER, UNCAPPED = range(len(ESTIMATES))
# The bounds narrow a little every minute. Keeping each step would take 10,000 rows for a container in a week.
_TOLERANCE: Final = np.array([0.0, 0.01, 0.01, 0.0])[:, None]


class LoggedRecommendations(NamedTuple):
    """K recommendations, sorted by time, workload and container.

    at_ns, workload, position : int64[K]        `position` is that of the container in its pod
    amounts                   : int64[K, 4, 2]  see `ESTIMATES`
    """

    at_ns: Ints
    workload: Ints
    position: Ints
    amounts: Ints


class RecommendationLog:
    """Keeps a container's recommendation if it is the last, if its target changed, or if a bound moved by over 1 %."""

    def __init__(self, workloads: int) -> None:
        # By workload and container: the amounts that were kept last, or -1 before the first.
        self._kept = np.zeros((workloads, 0, len(ESTIMATES), 2), dtype=np.int64)
        self._parts: list[LoggedRecommendations] = []
        # The arguments of the last call, for the recommendations that it did not keep.
        self._last = 0, np.zeros((workloads, 0), dtype=np.bool_), self._kept

    def add(self, at_ns: int, exists: Mask, amounts: Ints) -> None:
        """Add the amounts, int64[W, C, 4, 2], of the containers that have a recommendation, bool[W, C]. C may grow."""
        if added := amounts.shape[1] - self._kept.shape[1]:
            self._kept = np.pad(self._kept, ((0, 0), (0, added), (0, 0), (0, 0)), constant_values=-1)
        # A target has the tolerance 0, so any change of it counts. So does the first amount, which is compared with -1.
        exceeds_tolerance = np.abs(amounts - self._kept) > _TOLERANCE * self._kept
        changed = exists & exceeds_tolerance.any(axis=(2, 3))
        if changed.any():
            self._kept[changed] = amounts[changed]
            self._parts.append(_selected(at_ns, changed, amounts))
        self._last = at_ns, exists & ~changed, amounts

    def rows(self) -> LoggedRecommendations:
        """Return all recommendations that were kept."""
        parts = [*self._parts, _selected(*self._last)]
        at_ns, workload, position, amounts = (np.concatenate(column) for column in zip(*parts, strict=True))
        order = np.lexsort((position, workload, at_ns))
        return LoggedRecommendations(at_ns[order], workload[order], position[order], amounts[order])


def _selected(at_ns: int, chosen: Mask, amounts: Ints) -> LoggedRecommendations:
    workload, position = chosen.nonzero()
    return LoggedRecommendations(np.full(len(workload), at_ns), workload, position, amounts[chosen])
