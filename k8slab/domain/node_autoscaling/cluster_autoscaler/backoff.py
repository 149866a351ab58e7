"""Exponential backoff of node groups after a failed scale-up.

Follows cluster-autoscaler's utils/backoff: the backoff starts at 5 minutes, doubles up to 30 minutes and resets
3 hours after the last failure. A failure during a backoff restarts it without doubling its duration. A successful
scale-up neither ends nor resets it.
"""

from dataclasses import dataclass
from typing import Final

from k8slab.domain.instants import SECOND_NS

INITIAL_NS: Final = 300 * SECOND_NS
MAX_NS: Final = 1800 * SECOND_NS
RESET_NS: Final = 3 * 3600 * SECOND_NS


@dataclass
class _BackoffEntry:
    duration_ns: int
    until_ns: int
    failed_ns: int


class GroupBackoff:
    """The backoff state of each node group.

    >>> backoff = GroupBackoff()
    >>> [backoff.record_failure("web", at * SECOND_NS) // SECOND_NS for at in (0, 100, 401)]
    [300, 400, 1001]
    """

    def __init__(self) -> None:
        self._groups: dict[str, _BackoffEntry] = {}

    def record_failure(self, group: str, now_ns: int) -> int:
        """Record a failed scale-up and return the time at which the group's backoff ends."""
        self.remove_stale(now_ns)
        entry = self._groups.get(group)
        duration_ns = INITIAL_NS
        if entry is not None:
            expired = entry.until_ns < now_ns
            duration_ns = min(2 * entry.duration_ns, MAX_NS) if expired else entry.duration_ns
        self._groups[group] = _BackoffEntry(duration_ns, now_ns + duration_ns, now_ns)
        return now_ns + duration_ns

    def is_backed_off(self, group: str, now_ns: int) -> bool:
        """Return whether the group is in backoff."""
        entry = self._groups.get(group)
        return entry is not None and now_ns <= entry.until_ns

    def remove_stale(self, now_ns: int) -> None:
        """Drop entries whose last failure is older than the reset timeout."""
        for group in [name for name, entry in self._groups.items() if entry.failed_ns + RESET_NS < now_ns]:
            del self._groups[group]
