"""Passes in which a function, such as a trained agent, selects each job to start.

The queue's own pass runs as usual, and each start that it proposes is put to the function. While the function agrees,
the result is therefore exactly that of the queue. Once it selects something else, the pass begins again.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, NamedTuple

import numpy as np

from k8slab.application.jobs.preemptive_pass import PreemptivePass
from k8slab.application.jobs.queue_policy import QueuePolicy
from k8slab.application.jobs.queued_job import OrderInputs
from k8slab.application.jobs.scheduler import JobScheduler
from k8slab.application.jobs.scheduling_pass import QueueParts
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import NEVER

NO_JOB: Final = -1


class Candidates(NamedTuple):
    """The input of one selection.

    jobs     : int64[n]  the first waiting jobs in the queue's order. The proposed job replaces the last if it is later
    fits     : bool[n]   the jobs for which the free capacity suffices
    proposed : the job that the queue would start, or NO_JOB
    """

    parts: QueueParts
    inputs: OrderInputs
    jobs: Ints
    fits: Mask
    proposed: int


@dataclass(frozen=True)
class SelectingQueue(QueuePolicy):
    """A queue whose starts `select` confirms or replaces. It sees `slots` jobs, and returns one that fits or NO_JOB."""

    select: Callable[[Candidates], int] = lambda candidates: candidates.proposed
    slots: int = 1
    code_sha256: str = ""

    def describe(self) -> dict[str, str]:
        return {**super().describe(), "select": self.code_sha256, "slots": str(self.slots)}


class _Overruled(Exception):
    """Ends a pass. Its argument is the selected job."""


class _SelectingPass(PreemptivePass):
    """`rejected` holds the jobs that a filter has rejected in this time step, although the capacity sufficed."""

    def __init__(self, scheduler: JobScheduler, queue: SelectingQueue, now_ns: int, rejected: set[int]) -> None:
        super().__init__(scheduler.parts, scheduler.order_inputs(now_ns), scheduler.progress, scheduler)  # type: ignore[arg-type]
        self._queue = queue
        self._rejected = rejected
        self._asks = True

    def select(self, proposed: int) -> int:
        """Ask for a job, unless none fits."""
        jobs = self._in_order(np.fromiter(self._waiting, dtype=np.int64))[: self._queue.slots]
        if proposed != NO_JOB and proposed not in jobs:
            jobs[-1] = proposed
        fits = [job == proposed or (job not in self._rejected and self._may_fit(job)) for job in jobs.tolist()]
        if not any(fits):
            return NO_JOB
        candidates = Candidates(self._parts, self._inputs, jobs=jobs, fits=np.array(fits), proposed=proposed)
        return self._queue.select(candidates)

    def start(self, job: int) -> None:
        """Start a selected job."""
        self._asks = False
        if not self._try_start(job):
            self._rejected.add(job)

    def timer_ns(self) -> int:
        """Return the time of the next pass of a preemptive queue."""
        return self._timer_ns(self._active_jobs())

    def _start_batch(self, jobs: Ints) -> int:
        return 0  # each start is selected on its own

    def _bind(self, pods: Ints, nodes: Ints) -> None:
        proposed = self._parts.table.job_of.item(pods.item(0))
        if self._asks and (job := self.select(proposed)) != proposed:
            self._parts.placer.forget(pods)
            raise _Overruled(job)
        super()._bind(pods, nodes)

    def _start_in_place_of(self, job: int, victims: list[int]) -> bool:
        # Only starts on free capacity are selected.
        self._asks = False
        is_started = super()._start_in_place_of(job, victims)
        self._asks = True
        return is_started


def selecting_pass(scheduler: JobScheduler, queue: SelectingQueue, now_ns: int) -> int:
    """Start the selected jobs. Return the time of the next pass, as `JobScheduler.plan` does."""
    if queue.preemption is None and not scheduler.parts.tracker.waiting:
        return NEVER
    rejected: set[int] = set()
    while True:
        current = _SelectingPass(scheduler, queue, now_ns, rejected)
        # Both stay None if the pass is overruled.
        failed = next_ns = None
        try:
            if queue.preemption is None:
                failed = current.run()
            else:
                next_ns = current.preempt_and_start()
            job = current.select(NO_JOB)
        except _Overruled as overruled:
            (job,) = overruled.args
        if job != NO_JOB:
            current.start(job)
        if scheduler.progress is not None:
            scheduler.progress.sync(now_ns)
        if job == NO_JOB:
            break
    if failed is not None:
        scheduler.preempt_by_priority(failed, now_ns)
    if queue.preemption is None:
        # A start can satisfy the pod affinity of a waiting job.
        return now_ns if scheduler.needs_pass else NEVER
    return current.timer_ns() if next_ns is None else next_ns
