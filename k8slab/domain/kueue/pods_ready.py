"""waitForPodsReady: evict a workload whose pods are not ready in time, and requeue it after a backoff.

Source: reconcileNotReadyTimeout in pkg/controller/core/workload_controller.go.
"""

from collections import Counter
from collections.abc import Iterable
from enum import Enum, auto
from heapq import heappop, heappush
from typing import Final, NamedTuple

from k8slab.domain.kueue.config import WaitForPodsReady
from k8slab.domain.kueue.flavors import may_ever_fit
from k8slab.domain.kueue.quota import Workload
from k8slab.domain.kueue.scheduler import NODE_FAILURES, Event, EventKind, KueueScheduler
from k8slab.domain.serial_numbers import serial_numbers

# The reasons of the evictions. A workload is deactivated at the timeout after its last permitted requeue.
TIMEOUT, DEACTIVATED = TIMEOUT_REASONS = ("PodsReadyTimeout", "Deactivated")
# `may_admit_untried` gives up after this many rounds of the longest backoff and a timeout without a first admission.
_FUTILE_ROUNDS: Final = 10
_ADMIT: Final = EventKind.ADMIT
_CANCELLING: Final = (EventKind.PREEMPT, EventKind.FINISH)


class _Action(Enum):
    EVICT = auto()
    REQUEUE = auto()


class _Timer(NamedTuple):
    """`sequence` is unique, so the later fields are never compared."""

    due_ns: int
    job: int
    sequence: int
    action: _Action
    workload: Workload
    started_ns: int


class PodsReadyTimers:
    """At most one timer for each workload: its timeout while it is admitted but not ready, or else its backoff.

    Kueue adds up to 0.01 % of random jitter to a backoff, which is left out.
    """

    def __init__(self, scheduler: KueueScheduler, settings: WaitForPodsReady) -> None:
        self._scheduler = scheduler
        self._settings = settings
        self._timers: dict[Workload, _Timer] = {}
        # Also holds the timers that have been cancelled or replaced.
        self._heap: list[_Timer] = []
        self._sequence = serial_numbers()
        # Kueue does not reset this count when the pods become ready.
        self._requeues: Counter[Workload] = Counter()

    @property
    def next_ns(self) -> int | None:
        """When the next timer is due."""
        heap = self._heap
        while heap and self._timers.get(heap[0].workload) is not heap[0]:
            heappop(heap)
        return heap[0].due_ns if heap else None

    def observe(self, events: Iterable[Event]) -> None:
        """Start and cancel timeouts for new entries of the scheduler's log."""
        for event in events:
            if event.kind is _ADMIT:
                self._start(_Action.EVICT, event.workload, event.time_ns, self._settings.timeout_ns)
            elif event.kind in _CANCELLING or event.reason == NODE_FAILURES:
                self._timers.pop(event.workload, None)

    def set_ready(self, workload: Workload, is_ready: bool, now_ns: int) -> None:
        """Record whether the pods of a workload are ready. This matters only while it is admitted."""
        if workload.usage is None or workload.is_evicting:
            return
        if is_ready:
            self._timers.pop(workload, None)
        elif workload not in self._timers and self._settings.recovery_timeout_ns is not None:
            self._start(_Action.EVICT, workload, now_ns, self._settings.recovery_timeout_ns)

    def run(self, now_ns: int) -> None:
        """Evict and requeue the workloads that are due. The caller then runs the scheduler."""
        while (due_ns := self.next_ns) is not None and due_ns <= now_ns:
            timer = heappop(self._heap)
            workload = timer.workload
            del self._timers[workload]
            if timer.action is _Action.EVICT:
                self._evict(workload, now_ns)
            else:
                queued_ns = timer.started_ns if self._settings.orders_by_eviction else workload.created_ns
                self._scheduler.requeue(workload, now_ns, queued_ns)

    def may_admit_untried(self, unfinished: Iterable[Workload], since_ns: int, now_ns: int) -> bool:
        """Return whether further timeouts may give quota to a workload that has had none since a time.

        A workload that fits its quota but no node is evicted and admitted forever. On an idle cluster, that is worth
        simulating only until every other workload has had its turn.
        """
        if self.next_ns is None:
            return False
        first_admitted_ns = {}
        for event in reversed(self._scheduler.log):
            if event.time_ns < since_ns:
                break
            if event.kind is EventKind.ADMIT:
                first_admitted_ns[event.workload] = event.time_ns
            elif event.kind is EventKind.EVICT and event.time_ns > since_ns:
                first_admitted_ns[event.workload] = since_ns  # unless an earlier admission replaces this
        settings = self._settings
        round_ns = max(settings.timeout_ns, settings.recovery_timeout_ns or 0) + settings.backoff_max_ns
        if now_ns - max(first_admitted_ns.values(), default=since_ns) > _FUTILE_ROUNDS * round_ns:
            return False
        for workload in unfinished:
            if workload.usage is not None or workload in first_admitted_ns:
                continue
            is_queued = workload in self._timers or workload in self._scheduler.pending[workload.queue]
            if is_queued and may_ever_fit(workload.queue, workload.pod_sets):
                return True
        return False

    def _evict(self, workload: Workload, now_ns: int) -> None:
        settings = self._settings
        requeues = self._requeues[workload]
        if settings.backoff_limit is not None and requeues >= settings.backoff_limit:
            self._scheduler.evict(workload, now_ns, DEACTIVATED)
            return
        self._requeues[workload] += 1
        self._scheduler.evict(workload, now_ns, TIMEOUT)
        backoff_ns = min(settings.backoff_base_ns * 2 ** min(requeues, 64), settings.backoff_max_ns)
        self._start(_Action.REQUEUE, workload, now_ns, backoff_ns)

    def _start(self, action: _Action, workload: Workload, now_ns: int, delay_ns: int) -> None:
        timer = _Timer(now_ns + delay_ns, workload.number, next(self._sequence), action, workload, now_ns)
        self._timers[workload] = timer
        heappush(self._heap, timer)
