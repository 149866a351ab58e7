"""One pass of a preemptive queue: each waiting job may stop running jobs that come later in the order.

`JobScheduler` makes a pass after the events of a time step, and when the queue's timer expires.

1. The queue's order sorts the waiting and the running jobs together.
2. Each waiting job, in that order, starts on free capacity if it can.
3. Otherwise, the running jobs after it are its candidates for preemption (`_candidates`). On a copy of the capacity,
   they are released one by one until the job fits, and those that it did not need are put back (`_select_victims`).
   If the job does not fit even without all candidates, none of them stops.
4. The victims lose all their pods at once, without a grace period, and the placement policy places the job. If that
   fails after all, the victims return to their nodes as if nothing had happened (`_start_in_place_of`).
5. `JobProgress.stop` records how much work each victim keeps. A victim is then a waiting job. Its turn comes later in
   the same pass, so it may start again at once on other nodes.

Other queues do not stop jobs. With them, single pods preempt by priority as in kube-scheduler (`JobScheduler`), and
Kueue evicts jobs to reclaim quota (`domain.kueue.preemption`).
"""

from __future__ import annotations

from typing import NamedTuple, Protocol

import numpy as np

from k8slab.application.jobs.progress import JobProgress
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


class _Binding(NamedTuple):
    """Where the pods of a job run: their rows and nodes, int64[n], and their device units, int64[n, D]."""

    pods: Ints
    nodes: Ints
    units: Ints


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
        jobs = self._active_jobs()
        if not len(jobs):
            return NEVER
        jobs = self._sorted(jobs)
        if self._waiting:
            self._start_in_order(jobs.tolist())
            self._progress.sync(self._inputs.now_ns)
        return self._timer_ns(jobs)

    def _active_jobs(self) -> Ints:
        return np.fromiter({*self._waiting, *self._progress.running}, dtype=np.int64)

    def _sorted(self, jobs: Ints) -> Ints:
        """Sort jobs by the queue's order, and record the keys and positions, which the order can read next time."""
        jobs = self._parts.table.by_submission(jobs)
        keys = order_keys(self._parts.queue.order, self._inputs, jobs)
        self._progress.last_key[jobs] = keys[0]
        jobs = jobs[np.lexsort(keys[::-1])]
        self._progress.position[jobs] = np.arange(len(jobs))
        return jobs

    def _start_in_order(self, jobs: list[int]) -> None:
        candidates = self._candidates(jobs)
        for job in jobs:
            # Once its turn has come, a running job is safe: a job stops only those after it.
            candidates.pop(job, None)
            if job not in self._waiting or self._waiting[job].is_extra:
                continue
            is_started = self._try_start(job) or self._start_in_place_of(job, candidates)
            # With "wait", no later job may overtake one that cannot start.
            if not is_started and self._parts.queue.when_blocked == "wait" and self._blocks(job):
                return
        # The optional pods of jobs that already run get what is left, and stop no job.
        for job in jobs:
            if job in self._waiting and self._waiting[job].is_extra:
                self._try_start(job)

    def _candidates(self, jobs: list[int]) -> dict[int, Ints]:
        """Return the running jobs with their total requests, int64[R], in the order in which they are preempted.

        First come the jobs that would get no capacity if the cluster were emptied and filled in the queue's order,
        because they must make way in any case. Within each of the two groups, the last in the queue comes first.
        """
        state = self._parts.state
        requests = {
            job: state.pod_request[pods].sum(axis=0)
            for job, pods in self._progress.running.items()
            if not is_terminating(state, pods).any()  # an eviction is already stopping the job
        }
        within_capacity = self._within_total_capacity(jobs, requests)
        last_first = [job for job in reversed(jobs) if job in requests]
        displaced = [job for job in last_first if job not in within_capacity]
        others = [job for job in last_first if job in within_capacity]
        return {job: requests[job] for job in displaced + others}

    def _within_total_capacity(self, jobs: list[int], requests: dict[int, Ints]) -> set[int]:
        """Return the jobs that fit if the cluster, taken as one pool, is filled in order without the candidates."""
        running = self._progress.running
        minimum_requests = self._parts.tracker.least
        # Lists are faster than arrays for a few resources.
        left = (self._free.total + sum(requests.values())).tolist()
        fitting = set()
        for job in jobs:
            if job in requests:
                request = requests[job]
            elif job in running:
                continue  # it is terminating, and keeps its capacity until then
            else:
                request = minimum_requests[job]
            after = [free - needed for free, needed in zip(left, request.tolist(), strict=True)]
            if min(after) >= 0:
                fitting.add(job)
                left = after
        return fitting

    def _start_in_place_of(self, job: int, candidates: dict[int, Ints]) -> bool:
        """Stop the candidates that the job needs, and start it. If that fails, stop none and return False."""
        victims = self._select_victims(job, candidates)
        if not victims:
            return False
        progress = self._progress
        now_ns = self._inputs.now_ns
        # Earlier changes must be applied now, because `_restore` skips all that are not.
        progress.sync(now_ns)
        bindings = [self._binding(victim) for victim in victims]
        for victim in victims:
            self._stopper.unbind_job(victim)
        self._forget_capacity()
        if not self._try_start(job):
            # A filter that the capacity test does not know, such as pod affinity, has rejected the job.
            self._restore(bindings)
            return False
        for victim in victims:
            progress.stop(victim, self._parts.queue.preemption or "restart", now_ns)
            del candidates[victim]
        return True

    def _binding(self, job: int) -> _Binding:
        pods = self._progress.running[job]
        nodes, units = self._parts.model.held(pods)
        return _Binding(pods, nodes, units)

    def _restore(self, bindings: list[_Binding]) -> None:
        """Bind the victims where they were. They lose no work, because their progress skips both changes."""
        for binding in bindings:
            devices = binding.units if binding.units.shape[1] else None
            self._parts.state.bind(binding.pods, binding.nodes, devices=devices, force=True)
        self._stopper.read_journal()
        self._progress.skip_journal()
        self._forget_capacity()

    def _select_victims(self, job: int, candidates: dict[int, Ints]) -> list[int]:
        """Return the candidates that must stop for a job to fit; none if stopping them would not help."""
        if not candidates:
            return []
        total_without_candidates = self._free.total + sum(candidates.values())
        minimum_request = self._parts.tracker.least[job]
        if (minimum_request > total_without_candidates).any():
            return []
        model = self._parts.model
        waiting = self._waiting[job]
        running = self._progress.running
        trial = model.free()
        if model.fits(trial, job, waiting):
            return []  # the job waits for something other than capacity
        victims = []
        for candidate in candidates:
            victims.append(candidate)
            model.release(trial, running[candidate])
            if model.fits(trial, job, waiting):
                break
        else:
            return []
        # The last victim is needed, but earlier ones may have freed nodes that the job does not use. Those that are
        # most entitled to run are put back first.
        for victim in reversed(victims[:-1]):
            model.charge(trial, running[victim])
            if model.fits(trial, job, waiting):
                victims.remove(victim)
            else:
                model.release(trial, running[victim])
        return victims

    def _timer_ns(self, jobs: Ints) -> int:
        queue = self._parts.queue
        if queue.timer is None:
            return NEVER
        delay_s = float(order_keys(queue.timer, self._inputs, jobs).min())
        if delay_s <= 0:
            raise PluginError(f"queue {queue.name}: timer returned {delay_s:g}; expected more than 0")
        return _time_after(self._inputs.now_ns, delay_s)


def _time_after(now_ns: int, delay_s: float) -> int:
    """Return the time after a positive delay: at least 1 ns later, so that the run advances, and at most NEVER."""
    delay_ns = round(min(delay_s * SECOND_NS, NEVER))
    return min(now_ns + max(delay_ns, 1), NEVER)
