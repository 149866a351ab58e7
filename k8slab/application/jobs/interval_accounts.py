"""Keep the accounts of jobs right when a compiled loop simulates an interval of time in place of the controllers.

There are two such loops. That of plain queues knows nothing of the accounts, so `replay` derives them afterward from
its events. That of preemptive queues updates the columns by job itself. It lacks only those by pod, which `export_work`
and `import_work` translate. Work is measured in nanoseconds of run time at speed 1.
"""

import heapq
from typing import Final, NamedTuple

import numpy as np

from k8slab.application.jobs.work_accounts import WorkAccounts
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.cluster.devices import MILLI_PER_GPU
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.ports import EVENT_TYPES

_BOUND: Final = EVENT_TYPES.index("BOUND")
_FINISHED: Final = EVENT_TYPES.index("FINISHED")
# Up to this many events of an interval, NumPy takes longer than a loop over the jobs.
_FEW_EVENTS: Final = 8
# Larger integers are not exact in float64, so NumPy would round their division differently from Python.
_MAX_EXACT_NS: Final = 2**53


class _PodEvents(NamedTuple):
    """Bindings and completions of pods, in order of time. Each array has one entry for each event."""

    at_ns: Ints
    is_binding: Mask
    job: Ints
    pod: Ints

    def where(self, is_chosen: Mask) -> _PodEvents:
        return _PodEvents._make(column[is_chosen] for column in self)


class IntervalAccounts(WorkAccounts):
    """The methods of `JobProgress` that compiled loops need. They update these columns of `WorkAccounts`.

    done_ns, _pod_done : the work that each job and each pod has done
    _pod_saved  : the part of a pod's work that a checkpoint has saved
    _pod_end    : the time at which a pod will finish, or NEVER
    attained_ns : the time for which a job has held nodes. `attained_gpu_s` is that time multiplied by its GPUs
    cost_ns     : the delay of a job's latest start, which is `_start_cost_ns` for its first
    overhead_ns : the time that a job has spent on such delays and on writing checkpoints
    since_ns    : the time up to which a running job's accounts are complete; NEVER for any other job
    """

    def replay(self) -> None:
        """Update the accounts from the journal of an interval in which jobs started whole, and ran at speed 1."""
        record = self._state.record(self._seen)
        self._seen = self._state.version
        is_binding = record.event_type == _BOUND
        is_relevant = is_binding | (record.event_type == _FINISHED)
        pods = record.pod[is_relevant]
        events = _PodEvents(record.at_ns[is_relevant], is_binding[is_relevant], self.table.job_of[pods], pods)
        if len(pods) > _FEW_EVENTS:
            is_settled = self._settle_completed_jobs(events)
            events = events.where(~is_settled)
        self._replay_in_turn(events)

    def _replay_in_turn(self, events: _PodEvents) -> None:
        """Apply events one after another. The events of one job and one kind at the same time count as one change."""
        pods_by_change: dict[tuple[int, bool, int], set[int]] = {}
        for at_ns, is_binding, job, pod in zip(*(column.tolist() for column in events), strict=True):
            pods_by_change.setdefault((at_ns, is_binding, job), set()).add(pod)
        last_change_ns: dict[int, int] = {}
        for (at_ns, is_binding, job), changed_pods in pods_by_change.items():
            # A binding starts all pods of the job. A completion ends some pods, and the rest keep running.
            if is_binding:
                pods = self.table.pods_of(job)
            else:
                pods = np.array([pod for pod in self.running[job].tolist() if pod not in changed_pods], dtype=np.int64)
            self._set_pods(job, pods, at_ns)
            if len(pods):
                self._resume(job, at_ns)
                self.speed[job] = 1.0
                last_change_ns[job] = at_ns
        # Only the jobs that still run need the times at which they will end.
        for job in last_change_ns.keys() & self.running.keys():
            self.update_speed(job, last_change_ns[job])

    def _settle_completed_jobs(self, events: _PodEvents) -> Mask:
        """Fill in the accounts of the jobs that both started for the first time and completed among these events.

        Most jobs of a long interval do, and NumPy handles them all at once. Return which events belong to these jobs.
        """
        # `index_of_event` is the position of each event's job in `jobs`.
        jobs, index_of_event = np.unique(events.job, return_inverse=True)
        is_end = ~events.is_binding
        start_ns = np.full(len(jobs), NEVER)
        end_ns = np.zeros(len(jobs), dtype=np.int64)
        np.minimum.at(start_ns, index_of_event[events.is_binding], events.at_ns[events.is_binding])
        np.maximum.at(end_ns, index_of_event[is_end], events.at_ns[is_end])
        held_ns = end_ns - start_ns  # negative for a job that lacks a start or an end

        is_last_end = is_end & (events.at_ns == end_ns[index_of_event])
        ends_together = np.bincount(index_of_event[is_last_end], minlength=len(jobs)) == self.table.size[jobs]
        has_worked = held_ns > self._start_cost_ns
        has_lost_pods = np.isin(jobs, [*self._orphaned])  # Their replacements would start with the work that was saved.
        is_first_run = (self.attained_ns[jobs] == 0) & (self.done_ns[jobs] == 0) & ~has_lost_pods
        is_completed = ends_together & has_worked & is_first_run & (held_ns < _MAX_EXACT_NS)
        is_settled = is_completed[index_of_event]

        # Each pod has done all its work, and has saved it up to its last checkpoint.
        settled = events.where(is_settled)
        work_ns = self._kubelets.lifetime(settled.pod)
        self._pod_done[settled.pod] = work_ns
        self.done_ns[settled.job] = work_ns
        if self._interval_ns is not None:  # This is the time between periodic checkpoints.
            work_per_checkpoint_ns = max(self._interval_ns, 1)  # 0 means that all work is saved at once
            write_ns = self.checkpoints.cost_ns
            running_ns = held_ns[index_of_event[is_settled]] - self._start_cost_ns
            checkpoints = running_ns // (work_per_checkpoint_ns + write_ns)
            self._pod_saved[settled.pod] = np.minimum(checkpoints * work_per_checkpoint_ns, work_ns)

        # At speed 1, all time beyond a job's work was overhead.
        completed = jobs[is_completed]
        attained_ns = held_ns[is_completed]
        self.cost_ns[completed] = self._start_cost_ns
        self.attained_ns[completed] = attained_ns
        self.overhead_ns[completed] += attained_ns - self.done_ns[completed]
        self.attained_gpu_s[completed] += attained_ns / SECOND_NS * (self.table.total_gpus[completed] / MILLI_PER_GPU)
        return np.asarray(is_settled)

    def export_work(self, jobs: Ints, saved_ns: Ints, end_ns: Ints) -> None:
        """Write the saved work and the end of jobs whose pods are all alike to two columns with a row for each job."""
        first_pods = self.table.leaders(jobs)
        saved_ns[jobs] = self._pod_saved[first_pods]
        end_ns[jobs] = self._pod_end[first_pods]

    def import_work(self, jobs: Ints, saved_ns: Ints, end_ns: Ints) -> None:
        """Continue after a compiled loop that has updated the columns.

        jobs             : the jobs that the loop has changed, except for jobs that both arrived and ended during it
        saved_ns, end_ns : the columns of `export_work`, as the loop has left them
        """
        self._seen = self._state.version
        self.grow()
        has_started = (self.attained_ns[jobs] > 0) | (self.since_ns[jobs] < NEVER) | np.isin(jobs, list(self.running))
        for job in jobs[has_started].tolist():
            pods = self.table.pods_of(job)
            self.follow_loop(job)
            self._pod_done[pods] = self.done_ns[job]
            self._pod_saved[pods] = saved_ns[job]
            self._pod_end[pods] = end_ns[job]
            if end_ns[job] < NEVER:
                heapq.heappush(self._timers, (end_ns.item(job), job))

    def follow_loop(self, job: int) -> None:
        """Update `running` and `gpus` for a job that a compiled loop has started or stopped with all its pods."""
        pods = self.table.pods_of(job)
        is_running = self.since_ns.item(job) < NEVER
        self._pod_runs[pods] = is_running
        self.running.pop(job, None)
        self.gpus[job] = 0.0
        if is_running:
            self.running[job] = pods
            self.gpus[job] = self.table.total_gpus.item(job) / MILLI_PER_GPU
