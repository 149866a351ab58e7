"""When a workload controller tries again after admission has rejected its pods.

These controllers do not watch quotas. A failed sync returns to a rate-limited work queue, whose delay doubles with each
failure, so pods can stay missing for over a quarter of an hour after quota was freed.
"""

from collections.abc import Iterable
from typing import Final

from k8slab.application.workloads.spec import Kind
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.instants import SECOND_NS

# The first and the longest delay: client-go's DefaultControllerRateLimiter, and the Job controller's own limiter.
_DEFAULT_DELAYS_NS: Final = (SECOND_NS // 200, 1000 * SECOND_NS)
_JOB_DELAYS_NS: Final = (SECOND_NS, 60 * SECOND_NS)
# A change of a workload or of one of its pods causes a sync, and the status that this sync writes causes another.
_SYNCS_PER_CHANGE: Final = 2


class CreateBackoff:
    """The failed syncs of one workload. Retries that are bound to fail are counted afterward, not simulated.

    >>> backoff = CreateBackoff("Deployment", 0)
    >>> backoff.record_failure(0, [])
    >>> round(backoff.next_sync_ns(100 * SECOND_NS, []) / SECOND_NS)
    164
    """

    def __init__(self, kind: Kind, now_ns: int) -> None:
        self._delay_ns, self._max_delay_ns = _JOB_DELAYS_NS if kind == "Job" else _DEFAULT_DELAYS_NS
        self._retry_ns = NEVER
        # The syncs up to this time have been counted.
        self._counted_ns = now_ns

    def record_failure(self, now_ns: int, ready_ns: Iterable[int]) -> None:
        """Count a sync that fails now. `ready_ns` holds the times at which the workload's pods become ready."""
        self._catch_up(now_ns, ready_ns)
        self._fail(now_ns, 1 if now_ns == self._retry_ns else _SYNCS_PER_CHANGE)
        self._counted_ns = now_ns

    def next_sync_ns(self, now_ns: int, ready_ns: list[int]) -> int:
        """Return the time of the first sync from now on, given that all earlier ones have failed."""
        self._catch_up(now_ns, ready_ns)
        return min([self._retry_ns, *(at_ns for at_ns in ready_ns if at_ns >= now_ns)])

    def _catch_up(self, now_ns: int, ready_ns: Iterable[int]) -> None:
        for at_ns in sorted(at_ns for at_ns in ready_ns if self._counted_ns < at_ns < now_ns):
            self._retry_before(at_ns)
            self._fail(at_ns, _SYNCS_PER_CHANGE)
        self._retry_before(now_ns)
        self._counted_ns = max(self._counted_ns, now_ns - 1)

    def _retry_before(self, before_ns: int) -> None:
        while self._retry_ns < before_ns:
            self._fail(self._retry_ns, 1)

    def _fail(self, at_ns: int, syncs: int) -> None:
        if self._retry_ns <= at_ns:
            self._retry_ns = NEVER
        # The queue keeps only the earliest retry of a workload, but every failure doubles the delay.
        self._retry_ns = min(self._retry_ns, at_ns + self._delay_ns)
        self._delay_ns = min(self._delay_ns * 2**syncs, self._max_delay_ns)
