"""Predict how long the pods of jobs will hold their nodes. Backfilling needs this to know when capacity returns.

Work is measured in nanoseconds of run time at speed 1. A pod's remaining time is the delay until it works, plus its
remaining work divided by its speed, plus the pauses in which it writes checkpoints.
"""

import numpy as np

from k8slab.application.jobs.work_accounts import MAX_SPEED, WorkAccounts
from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.ports.state import is_in_start_delay


class RemainingTimes(WorkAccounts):
    """The predictions of `JobProgress`. They read these attributes of `WorkAccounts`, and change no job's values.

    since_ns    : by job, the time up to which its accounts are complete
    resume_ns   : by job, the time from which it does work. NEVER if it cannot, as after a fault of its node
    attained_ns : by job, the time for which it has held nodes. A job that has held any pays the cost of a restart
    _pod_done   : by pod, the work that it had done at `since_ns`
    _pod_runs   : by pod, whether the accounts know that it is bound. They learn of bindings a moment after the state
    _orphaned   : by job, a list with the saved work of each lost pod that has no replacement yet
    writes      : computes the pauses for checkpoints, or is None if they take no time
    """

    def time_left_ns(self, pod_rows: Ints, work_ns: Floats | Ints, now_ns: int, speed: float = 1.0) -> Floats:
        """Return float64[n]: how long pods of jobs will hold their nodes, if they have this much work in total.

        A bound pod keeps its current speed. A pending one pays its start or restart cost, and then runs at `speed`.
        """
        self.grow()  # New pods need rows in the columns.
        state = self._state
        jobs = self.table.jobs_of(pod_rows)
        done_ns = self._pod_done[pod_rows]  # a copy, which is changed below

        # Find the speed of each pod. `self.speed` has only the jobs that the accounts know to be running.
        is_bound = state.pod_node[pod_rows] >= 0
        is_running = is_bound & self._pod_runs[pod_rows]
        speeds = np.where(is_running, self.speed[jobs], speed)
        for job in set(jobs[is_bound & ~is_running].tolist()):  # just bound
            no_rows = jobs[:0]
            speeds[is_bound & (jobs == job)] = self.speed_with(job, pod_rows=no_rows, node_rows=no_rows, now_ns=now_ns)
        # A replacement pod will continue from the saved work of a lost one. Assume that it is the first one lost.
        for job, saved_works_ns in self._orphaned.items():
            if saved_works_ns:
                is_replacement = ~is_running & (done_ns == 0) & (jobs == job)
                done_ns[is_replacement] = saved_works_ns[0]

        # Find the time from which the remaining work counts, relative to now. For a pod that advances, this time can be
        # in the past, because `done_ns` is the work as of `since_ns`.
        has_run = (self.attained_ns[jobs] > 0) | (done_ns > 0)
        cost_ns = np.where(has_run, self._restart_cost_ns, self._start_cost_ns)
        advances = is_running & (self.resume_ns[jobs] < NEVER)
        is_delayed = ~is_running & is_in_start_delay(state, pod_rows, now_ns)
        # `pod_runs_ns` is the time at which a bound pod's containers start, for example after an image pull.
        cost_ns = cost_ns + np.where(is_delayed, state.pod_runs_ns[pod_rows] - now_ns, 0)
        begins_in_ns = np.where(advances, np.maximum(self.since_ns[jobs], self.resume_ns[jobs]) - now_ns, cost_ns)

        # Add the time for the remaining work. It is infinite at speed 0, and 0 if no work is left.
        left_ns = np.where(work_ns < NEVER, work_ns - done_ns, np.inf)
        with np.errstate(divide="ignore"):
            run_ns = np.divide(left_ns, np.minimum(speeds, MAX_SPEED), out=np.zeros(len(jobs)), where=left_ns > 0)
        if self.writes is not None:
            advanced_ns = np.where(advances, self._advanced_ns(jobs), 0)
            # Add the pauses for checkpoints, which depend on how long each pod has advanced since it resumed.
            run_ns = np.rint(run_ns)
            for pod in np.flatnonzero(run_ns < NEVER).tolist():
                run_ns[pod] = self.writes.time_for(advanced_ns.item(pod), int(run_ns[pod]))
        return np.asarray(np.maximum(begins_in_ns + np.rint(run_ns), 0))

    def pending_time_left_ns(self, pod_rows: Ints, work_ns: Ints) -> Ints:
        """Like `time_left_ns`, but in exact integers, for pending pods of no workload that will run at speed 1."""
        self.grow()  # New pods need rows in the columns.
        done_ns = self._pod_done[pod_rows]
        has_run = (self.attained_ns[self.table.jobs_of(pod_rows)] > 0) | (done_ns > 0)
        cost_ns = np.where(has_run, self._restart_cost_ns, self._start_cost_ns)
        left_ns = np.where(work_ns < NEVER, np.maximum(work_ns - done_ns, 0), NEVER)
        if self.writes is not None:
            left_ns += np.minimum(self.writes.pauses_ns(left_ns), NEVER - left_ns)
        return np.asarray(cost_ns + np.minimum(left_ns, NEVER - cost_ns))  # The minimum caps the sum at NEVER.

    def speed_with(self, job: int, pod_rows: Ints, node_rows: Ints, now_ns: int) -> float:
        """Return the speed that a job would have with its bound pods, and these further pods on these nodes."""
        bound = self.table.pods_of(job)
        bound = bound[self._state.pod_node[bound] >= 0]
        pods = np.concatenate([bound, pod_rows])
        if self.speeds is None:
            return self._default_speed(job, len(pods))
        nodes = np.concatenate([self._state.pod_node[bound], node_rows])
        return self.speeds.speed_on(job, pods, nodes, now_ns)
