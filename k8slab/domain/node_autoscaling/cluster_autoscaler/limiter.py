"""Limits on the number of nodes that one estimate may add.

Follows estimator/threshold_based_limiter.go and its thresholds. A limit of 0 means unlimited, and -1 allows no nodes.
"""

from collections.abc import Iterable
from dataclasses import dataclass

from k8slab.errors import InputError

NONE_ALLOWED = -1
UNLIMITED = 0


def min_limit(base: int, target: int) -> int:
    """Return the tighter of two limits. A negative limit allows no nodes.

    >>> min_limit(5, 10), min_limit(0, 10), min_limit(5, 0), min_limit(-3, 10)
    (5, 10, 5, -1)
    """
    if base < 0 or target < 0:
        return NONE_ALLOWED
    return min(base, target) if base and target else base or target


def cluster_capacity_limit(max_nodes_total: int, current_nodes: int) -> int:
    """Return how many nodes may still be added to the cluster, or UNLIMITED."""
    if max_nodes_total == 0:
        return UNLIMITED
    headroom = max_nodes_total - current_nodes
    return headroom if max_nodes_total > 0 and headroom > 0 else NONE_ALLOWED


@dataclass(frozen=True)
class GroupSize:
    """A node group's target size and its maximum."""

    current: int
    max: int


@dataclass(frozen=True)
class Threshold:
    """A node and time limit for an estimate. The defaults are upstream's: 1,000 nodes and 10 s per group."""

    max_nodes: int = 1000
    max_duration_ns: int = 10 * 10**9


class EstimationLimiter:
    """Counts the nodes of one estimate against the tightest threshold. The caller passes the time."""

    def __init__(self, thresholds: Iterable[Threshold]) -> None:
        self._max_nodes = self._max_duration_ns = UNLIMITED
        for threshold in thresholds:
            self._max_nodes = min_limit(self._max_nodes, threshold.max_nodes)
            self._max_duration_ns = min_limit(self._max_duration_ns, threshold.max_duration_ns)
        self.start(0)

    def start(self, now_ns: int) -> None:
        """Start a new estimate."""
        self._started_ns = now_ns
        self.nodes = 0

    def permits(self, now_ns: int) -> bool:
        """Return whether one more node may be added, and count it if so."""
        if now_ns < self._started_ns:
            raise InputError(f"now_ns={now_ns:,} is before the start of the estimate at {self._started_ns:,} ns")
        too_many = self._max_nodes < 0 or (self._max_nodes > 0 and self.nodes >= self._max_nodes)
        elapsed_ns = now_ns - self._started_ns
        timed_out = self._max_duration_ns < 0 or (self._max_duration_ns > 0 and elapsed_ns > self._max_duration_ns)
        if too_many or timed_out:
            return False
        self.nodes += 1
        return True
