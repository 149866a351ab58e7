"""One pass of a preemptive queue: each waiting job may stop running jobs that come later in the order.

`JobScheduler` makes a pass after the events of a time step, and when the queue's timer expires.

1. The queue's order sorts the waiting and the running jobs together.
2. Each waiting job, in that order, starts on free capacity if it can.
3. Otherwise, the running jobs after it are its candidates for preemption (`Candidates`). On a copy of the capacity,
   they are released one by one until the job fits, and those that it did not need are put back.
   If the job does not fit even without all candidates, none of them stops.
4. The victims lose all their pods at once, without a grace period, and the placement policy places the job. If that
   fails after all, the victims return to their nodes as if nothing had happened (`_start_in_place_of`).
5. `JobProgress.stop` records how much work each victim keeps. A victim is then a waiting job. Its turn comes later in
   the same pass, so it may start again at once on other nodes.

A job's place is its index in the sorted jobs of step 1. Waiting jobs with the same needs have the same shape. A job is
out of reach if it would not fit even if all running jobs at later places stopped.

Other queues do not stop jobs. With them, single pods preempt by priority as in kube-scheduler (`JobScheduler`), and
Kueue evicts jobs to reclaim quota (`domain.kueue.preemption`).

The compiled version is `kernels/jobs/preemptive_loop.py`. They are compared by
`test_compiled_loop_equals_step_by_step_run`.
"""

from functools import cached_property
from typing import NamedTuple, Protocol

import numpy as np

from k8slab import kernels
from k8slab.application.jobs.candidates import Candidates
from k8slab.application.jobs.progress import JobProgress
from k8slab.application.jobs.queued_job import OrderInputs
from k8slab.application.jobs.scheduling_pass import QueueParts, SchedulingPass
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import NEVER, with_room
from k8slab.domain.instants import SECOND_NS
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


class _Start(NamedTuple):
    """The start of a pass: the jobs in order, the least that each waiting one needs, and the total free capacity."""

    jobs: Ints
    least: Ints
    free_total: Ints


class PreemptivePass(SchedulingPass):
    """One pass at one time. `kernels.jobs.preemptive_loop` is its compiled equivalent.

    On one pool, the running jobs afterwards are those that would start if the cluster were emptied and filled in order.
    On several nodes, a job keeps its nodes unless an earlier job needs them.
    """

    # Set by `_start_in_order`, before any job starts or stops.
    _start: _Start

    def __init__(self, parts: QueueParts, inputs: OrderInputs, progress: JobProgress, stopper: JobStopperPort) -> None:
        super().__init__(parts, inputs)
        self._progress = progress
        self._stopper = stopper
        # By shape, whether its jobs are out of reach. Later places have fewer jobs to stop, so this holds for the pass.
        self._out_of_reach = np.zeros(0, dtype=np.bool_)

    def preempt_and_start(self) -> int:
        """Make the pass, and return the time at which the queue's timer asks for the next one, or NEVER."""
        jobs = self._active_jobs()
        if not len(jobs):
            return NEVER
        jobs = self._sorted(jobs)
        if self._waiting:
            self._start_in_order(jobs)
            self._progress.sync(self._inputs.now_ns)
        return self._timer_ns(jobs)

    def _active_jobs(self) -> Ints:
        return np.fromiter({**self._progress.running, **self._waiting}, dtype=np.int64)

    def _sorted(self, jobs: Ints) -> Ints:
        """Sort jobs by the queue's order, and record the keys and positions, which the order can read next time."""
        jobs = self._parts.table.by_submission(jobs)
        keys = self._parts.order_keys(self._parts.queue.order, self._inputs, jobs)
        self._progress.last_key[jobs] = keys[0]
        jobs = jobs[np.lexsort(keys[::-1])]
        self._progress.position[jobs] = np.arange(len(jobs))
        return jobs

    def _start_in_order(self, jobs: Ints) -> None:
        self._start = _Start(jobs, self._parts.tracker.least.take(jobs, axis=0), self._free.total)
        # The places of the waiting jobs that have not had their turn yet.
        turns = self._turns(0)
        while len(turns):
            place = turns.item(0)
            job = jobs.item(place)
            if self._try_start(job):
                turns = turns[1:]
            elif skipped := self._count_out_of_reach(turns):
                turns = turns[skipped:]
            elif self._preempt_for(place):
                # The victims are waiting jobs now, and get their turns too.
                turns = self._turns(place + 1)
            elif self._parts.queue.when_blocked == "wait" and self._blocks(job):
                return  # no later job may overtake one that cannot start
            else:
                turns = turns[1:]
        # The optional pods of jobs that already run get what is left, and stop no job.
        is_extra = self._parts.tracker.is_extra
        for job in jobs[is_extra[jobs]].tolist():
            if job in self._waiting and is_extra[job]:
                self._try_start(job)

    def _turns(self, first: int) -> Ints:
        """Return the places of the waiting jobs, in order, from `first` on."""
        waiting = np.fromiter(self._waiting, dtype=np.int64)
        places = self._progress.position[waiting[~self._parts.tracker.is_extra[waiting]]]
        places.sort()
        return places[places.searchsorted(first) :] if first else places

    def _count_out_of_reach(self, turns: Ints) -> int:
        """Return how many of the leading waiting jobs would not fit even if all later running jobs stopped."""
        parts = self._parts
        model = parts.model
        # With "wait", a job that cannot start may block the queue, so it must not be skipped.
        if parts.queue.when_blocked == "wait" or parts.force:
            return 0
        queue = self._start.jobs
        waiting = model.waiting_jobs(queue[turns])
        pods = self._progress.running_pods()
        places = self._progress.position[parts.table.job_of[pods]]
        by_place = places.argsort()
        pods = pods[by_place]
        running = kernels.turns.QueuedPods(places[by_place], pods, *model.held(pods))
        self._out_of_reach = with_room(self._out_of_reach, model.shape_count)
        count: int = kernels.turns.first_within_reach(
            self._free.copy(), model.needs, waiting, queue, turns, running, self._out_of_reach
        )
        return count

    @cached_property
    def _candidates(self) -> Candidates | None:
        """The jobs that may be stopped, or None if no job runs.

        The first read precedes the first preemption, so `_progress` still lists the jobs that ran at the start.
        """
        pods = self._progress.running_pods()
        start = self._start
        return Candidates(self._parts, start.jobs, pods, start.least, start.free_total) if len(pods) else None

    def _preempt_for(self, place: int) -> bool:
        """Stop the candidates that a job needs, and start it. If that fails, stop none and return False."""
        model = self._parts.model
        job = self._start.jobs.item(place)
        if self._candidates is None or self._parts.free_now.fits(job):
            return False  # a job that fits waits for something other than capacity
        places = self._candidates.victims(place)
        if not places:
            if model.is_exact(self._waiting[job]):
                shape = model.shape(job)
                self._out_of_reach = with_room(self._out_of_reach, shape + 1)
                self._out_of_reach[shape] = True
            return False
        if not self._start_in_place_of(job, self._start.jobs[places].tolist()):
            return False
        self._candidates.remove(places)
        return True

    def _start_in_place_of(self, job: int, victims: list[int]) -> bool:
        """Unbind the victims and start the job. If it does not start, bind the victims again and return False."""
        progress = self._progress
        now_ns = self._inputs.now_ns
        # `_restore` makes the progress skip all unread changes, so the earlier changes must be read now.
        progress.sync(now_ns)
        bindings = [self._binding(victim) for victim in victims]
        if self._parts.start_delays is not None:
            self._parts.start_delays.carry(np.concatenate([binding.pods for binding in bindings]))
        for victim in victims:
            self._stopper.unbind_job(victim)
        if not self._try_start(job):
            # A filter that the capacity test does not know, such as pod affinity, has rejected the job.
            self._restore(bindings)
            return False
        for victim in victims:
            progress.stop(victim, self._parts.queue.preemption or "restart", now_ns)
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

    def _timer_ns(self, jobs: Ints) -> int:
        queue = self._parts.queue
        if queue.timer is None:
            return NEVER
        delay_s = float(self._parts.order_keys(queue.timer, self._inputs, jobs).min())
        if delay_s <= 0:
            raise PluginError(f"queue {queue.name}: timer returned {delay_s:g}; expected more than 0")
        return _time_after(self._inputs.now_ns, delay_s)


def _time_after(now_ns: int, delay_s: float) -> int:
    """Return the time after a positive delay: at least 1 ns later, so that the run advances, and at most NEVER."""
    delay_ns = round(min(delay_s * SECOND_NS, NEVER))
    return min(now_ns + max(delay_ns, 1), NEVER)
