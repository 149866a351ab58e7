"""One pass of a preemptive queue: each waiting job may stop running jobs that come later in the order."""

from __future__ import annotations

from typing import Protocol

import numpy as np

from k8slab import kernels
from k8slab.application.jobs.progress import JobProgress, StopReason
from k8slab.application.jobs.queued_job import OrderInputs, order_keys
from k8slab.application.jobs.scheduling_pass import QueueParts, SchedulingPass
from k8slab.domain.arrays import Ints
from k8slab.domain.columns import NEVER
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.ports.state import is_terminating
from k8slab.errors import PluginError


class JobStopperPort(Protocol):
    """Stops jobs on behalf of their queue. Implemented by `JobScheduler`."""

    def unbind_job(self, job: int) -> None:
        """Return all pods of a running job to the queue."""

    def read_journal(self) -> None:
        """Update the tracker after a change of the state."""


class PreemptivePass(SchedulingPass):
    """One pass at one time. `kernels.jobs.preemptive_loop` is its compiled equivalent.

    On one pool, the running jobs afterwards are those that would start if the cluster were emptied and filled in order.
    On several nodes, a job keeps its nodes unless an earlier job needs them.
    """

    def __init__(self, parts: QueueParts, inputs: OrderInputs, progress: JobProgress, stopper: JobStopperPort) -> None:
        super().__init__(parts, inputs)
        self._progress = progress
        self._stopper = stopper

    def preempt_and_start(self) -> int:
        """Make the pass, and return the time at which the queue's timer asks for the next one, or NEVER."""
        parts, progress = self._parts, self._progress
        jobs = np.fromiter({*self._waiting, *progress.running}, dtype=np.int64)
        if not len(jobs):
            return NEVER
        jobs = jobs[np.lexsort((jobs, parts.table.submit_ns[jobs]))]
        keys = order_keys(parts.queue.order, self._inputs, jobs)
        progress.last_key[jobs] = keys[0]
        jobs = jobs[np.lexsort(keys[::-1])]
        progress.position[jobs] = np.arange(len(jobs))
        if self._waiting:
            self._start_in_order(jobs.tolist())
            progress.sync(self._inputs.now_ns)
        return self._timer_ns(jobs)

    def _start_in_order(self, jobs: list[int]) -> None:
        victims = self._victims(jobs)
        for job in jobs:
            victims.pop(job, None)
            if job not in self._waiting or self._waiting[job].is_extra:
                continue
            is_started = self._try_start(job) or self._start_in_place_of(job, victims)
            if not is_started and self._parts.queue.when_blocked == "wait" and self._blocks(job):
                return
        for job in jobs:
            if job in self._waiting and self._waiting[job].is_extra:
                self._try_start(job)

    def _victims(self, jobs: list[int]) -> dict[int, Ints]:
        """Return the running jobs with their total requests, in the order in which they are preempted.

        The last in the queue comes first, and jobs for which the total capacity does not suffice precede all others.
        """
        state, running, least = self._parts.state, self._progress.running, self._parts.tracker.least
        staying = (job for job, pods in running.items() if not is_terminating(state, pods).any())
        held = {job: state.pod_request[running[job]].sum(axis=0) for job in staying}
        left, fits = (self._free.total + sum(held.values())).tolist(), {}
        for job in jobs:
            if job in held or job not in running:
                after = [free - need for free, need in zip(left, held.get(job, least[job]).tolist(), strict=True)]
                fits[job] = min(after) >= 0
                left = after if fits[job] else left
        return {job: held[job] for job in sorted((job for job in jobs[::-1] if job in held), key=fits.__getitem__)}

    def _start_in_place_of(self, job: int, victims: dict[int, Ints]) -> bool:
        """Stop as few of the victims as the job needs, and start it. If that fails, stop none and return False."""
        parts, progress, now_ns = self._parts, self._progress, self._inputs.now_ns
        if not victims or (parts.tracker.least[job] > self._free.total + sum(victims.values())).any():
            return False
        if not (chosen := self._choose(job, victims)):
            return False
        progress.sync(now_ns)
        places = [(progress.running[victim], *parts.model.held(progress.running[victim])) for victim in chosen]
        for victim in chosen:
            self._stopper.unbind_job(victim)
        self._forget_capacity()
        if self._try_start(job):
            for victim in chosen:
                reason: StopReason = parts.queue.preemption or "restart"
                progress.stop(victim, reason, now_ns)
                del victims[victim]
            return True
        # A filter that the capacity test does not know has rejected the job.
        for pods, nodes, units in places:
            parts.state.bind(pods, nodes, devices=units if units.shape[1] else None, force=True)
        self._stopper.read_journal()
        progress.skip_journal()
        self._forget_capacity()
        return False

    def _choose(self, job: int, victims: dict[int, Ints]) -> list[int]:
        """Release victims on a copy of the capacity until the job fits, then put back those that fit beside it."""
        model, waiting, free, chosen = self._parts.model, self._waiting[job], self._parts.model.free(), []

        def fits_after(victim: int, sign: int) -> bool:
            pods = self._progress.running[victim]
            kernels.capacity.add_pods(free, model.needs, pods, *model.held(pods), sign)
            return model.fits(free, job, waiting)

        if model.fits(free, job, waiting):
            return []
        for victim in victims:
            chosen.append(victim)
            if fits_after(victim, 1):
                break
        else:
            return []
        for victim in chosen[-2::-1]:
            if fits_after(victim, -1):
                chosen.remove(victim)
            else:
                fits_after(victim, 1)
        return chosen

    def _timer_ns(self, jobs: Ints) -> int:
        if (timer := self._parts.queue.timer) is None:
            return NEVER
        delay_s = float(order_keys(timer, self._inputs, jobs).min())
        if delay_s <= 0:
            raise PluginError(f"queue {self._parts.queue.name}: timer returned {delay_s:g}; expected more than 0")
        return min(self._inputs.now_ns + max(round(min(delay_s * SECOND_NS, NEVER)), 1), NEVER)
