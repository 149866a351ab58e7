"""How much work each job has done, has saved at checkpoints and has lost.

The work is not advanced continuously. Each job's totals are stored as of one time, `since_ns`, together with its speed.
`settle` brings the totals up to date, and must be called before the speed or the pods of a job change. `JobProgress`
decides when, by following the cluster's journal.

*Work* is measured in nanoseconds of run time at speed 1, so at speed 2 a job does 2 s of work in a *time* of 1 s.
Jobs are identified by their numbers in the `JobTable`, and pods and nodes by their rows in the cluster state.
"""

import heapq
import math
from collections.abc import Callable
from typing import Final, NamedTuple, Protocol

import numpy as np

from k8slab.application.jobs.checkpoint_writes import CheckpointWrites
from k8slab.application.jobs.checkpoints import Checkpoints
from k8slab.application.jobs.table import JobTable
from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.domain.cluster.columns import NEVER, with_room
from k8slab.domain.cluster.devices import MILLI_PER_GPU
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.ports import ClusterStatePort

_JOB_COLUMNS: Final = (
    "done_ns", "attained_ns", "attained_gpu_s", "since_ns", "resume_ns", "cost_ns", "speed", "gpus", "overhead_ns",
    "lost_ns", "requeues", "preemptions", "resizes", "last_key", "stalled_ns", "unsaved_ns", "wasted_ns",
)  # fmt: skip
# A speed can be infinite. It is capped where it multiplies a time, because 0 * infinity is NaN.
MAX_SPEED: Final = float(NEVER)
# The most work in one span of time. Added to the work that is done, it still fits an int64.
_MAX_WORK_NS: Final = NEVER // 2


class KubeletsPort(Protocol):
    """The true state of pods and nodes. Implemented by `Kubelets`."""

    def lifetime(self, pod_rows: Ints) -> Ints:
        """Return int64[n]: the work of each pod, as its run time at speed 1."""

    def down(self, node_rows: Ints) -> Mask:
        """Return bool[n]: the nodes that are down."""


class SpeedPort(Protocol):
    """The speed of running jobs. Implemented by `JobSpeeds`."""

    # The jobs whose speed depends on the time or on their progress.
    timed: set[int]

    @property
    def reads_neighbors(self) -> bool:
        """Whether `affected` can return any job."""

    def speed(self, job: int, now_ns: int) -> float:
        """Return the seconds of work that a job does per second."""

    def speed_on(self, job: int, pod_rows: Ints, node_rows: Ints, now_ns: int) -> float:
        """Return the speed that a job would have if it ran these pods on these nodes."""

    def affected(self, node_rows: set[int]) -> list[int]:
        """Return the jobs whose speed can change if the pods on these nodes do."""


class Loss(NamedTuple):
    """The work that a job lost when it returned to its last checkpoint.

    amounts : for a gang, the sum of each pod's lost work times its request, for each resource.
              It is None for other jobs, whose pods all lose `lost_ns`
    """

    job: int
    at_ns: int
    lost_ns: int
    amounts: Floats | None = None


class WorkAccounts:
    """The work and the times of all jobs, and the operations that keep them consistent.

    Each pod has its own work, but the pods of an elastic job share theirs. A job is elastic if `table.nominal`, its
    number of pods in the trace, is not 0. A job that is interrupted goes back to its saved work, and loses the rest.

    These columns have one entry for each job, and hold the values at `since_ns`, which is NEVER unless the job runs.

    Amounts of work:

    done_ns : the work that is done, and has not been lost
    lost_ns : the work that interruptions have undone

    Spans of time:

    attained_ns    : the time for which the job has held nodes. `attained_gpu_s` is that time multiplied by its GPUs
    cost_ns        : the delay of the job's latest start or restart, during which it holds nodes and does no work
    overhead_ns    : the time spent on all such delays, and on writing checkpoints
    stalled_ns     : the time for which the job has held nodes after a fault, before it could restart
    unsaved_ns     : the time that it has worked since its last checkpoint
    wasted_ns      : the time that it spent on `lost_ns`

    Others:

    resume_ns      : the moment at which `cost_ns` is over and the job does work; NEVER while it cannot
    speed, gpus    : the speed and the GPUs of a running job; 0 for any other job
    requeues, preemptions, resizes : how often each has happened to the job
    position, last_key : the job's place and its sort key in the last pass of a preemptive queue

    `running` maps each running job to its bound pods. `top_speed` is the highest speed so far, and at least 1.
    """

    speeds: SpeedPort | None = None
    # Returns the share of its CPU demand that the slowest of some pods gets, which is a factor of their job's speed.
    cpu_share: Callable[[Ints], float] | None = None
    top_speed = 1.0
    # None if writing a checkpoint takes no time.
    writes: CheckpointWrites | None = None
    # Pickles of earlier releases lack these three columns.
    stalled_ns: Ints = np.zeros(0, dtype=np.int64)
    unsaved_ns: Ints = np.zeros(0, dtype=np.int64)
    wasted_ns: Ints = np.zeros(0, dtype=np.int64)
    # Whether `cpu_share` has ever slowed a job down.
    _was_throttled = False

    def __init__(
        self, state: ClusterStatePort, table: JobTable, kubelets: KubeletsPort, checkpoints: Checkpoints
    ) -> None:
        self._state = state
        self.table = table
        self._kubelets = kubelets
        self.checkpoints = checkpoints
        self._interval_ns = checkpoints.interval_ns
        self._start_cost_ns, self._restart_cost_ns = checkpoints.costs_ns
        if self._interval_ns and checkpoints.cost_ns:
            self.writes = CheckpointWrites(self._interval_ns, checkpoints.cost_ns)
        # All columns start empty. `grow` replaces each by an array of its own.
        ints: Ints = np.zeros(0, dtype=np.int64)
        floats: Floats = np.zeros(0)
        self.done_ns = self.attained_ns = self.since_ns = self.resume_ns = self.cost_ns = ints
        self.overhead_ns = self.lost_ns = self.requeues = self.preemptions = self.resizes = ints
        self.attained_gpu_s = self.speed = self.gpus = self.last_key = floats
        # By pod row: `_pod_done` is the work done as of its job's `since_ns`, `_pod_saved` the work at the last
        # checkpoint, and `_pod_end` the time at which the pod will finish, or NEVER.
        self.position = self._pod_done = self._pod_saved = self._pod_end = ints
        self.running: dict[int, Ints] = {}
        # By pod row: whether the pod is in `running`.
        self._pod_runs = np.zeros(0, dtype=np.bool_)
        # The single losses that add up to `lost_ns`. Losses to preemptions in a compiled loop are not listed.
        self.losses: list[Loss] = []
        # A heap of (end, job). An entry is stale if the job's first pod to end no longer ends then.
        self._timers: list[tuple[int, int]] = []
        # The jobs that are losing their nodes. The pods of a gang count as one requeue, even at different times.
        self._requeuing: set[int] = set()
        # The saved work of each job's lost pods, from which their replacements continue.
        self._orphaned: dict[int, list[int]] = {}
        # The jobs whose bound pods the next `sync` must read, as an ordered set.
        self._changed = dict.fromkeys(table.jobs_of(np.flatnonzero(state.pod_node >= 0)).tolist())
        # -1 stands for the pods that belong to no job.
        self._changed.pop(-1, None)
        # The state version up to which the journal has been read.
        self._seen = state.version
        self.grow()

    # -- Queries ---------------------------------------------------------------------------

    def running_pods(self) -> Ints:
        """Return the pods of `running`, in ascending order."""
        return self._pod_runs.nonzero()[0]

    def done_at(self, jobs: int | Ints, now_ns: int) -> Floats:
        """Return the work that jobs have done, in nanoseconds."""
        if isinstance(jobs, int) and self.writes is None:  # NumPy is slow for one job
            run_ns = max(now_ns - max(self.since_ns.item(jobs), self.resume_ns.item(jobs)), 0)
            done = self.done_ns.item(jobs) + float(round(run_ns * min(self.speed.item(jobs), MAX_SPEED)))
            return np.float64(min(done, self.table.duration_ns.item(jobs)))  # type: ignore[return-value]
        done_ns = self.done_ns[jobs] + self._unsettled_ns(jobs, now_ns)
        return np.minimum(done_ns, self.table.duration_ns[jobs])

    def pods_done_at(self, pod_rows: Ints, now_ns: int) -> Ints:
        """Return int64[n]: the work that pods of jobs have done and not lost. Call `JobProgress.sync` first."""
        jobs = self.table.jobs_of(pod_rows)
        # All pods of an elastic job share its work, even pods that wait.
        is_working = self._pod_runs[pod_rows] | (self.table.nominal[jobs] > 0)
        done_ns = self._pod_done[pod_rows] + np.where(is_working, self._unsettled_ns(jobs, now_ns), 0)
        return np.asarray(np.minimum(done_ns, self._kubelets.lifetime(pod_rows)), dtype=np.int64)

    def _unsettled_ns(self, jobs: int | Ints, now_ns: int) -> Floats:
        """Return the work that jobs have done since `since_ns`."""
        ran_ns = np.maximum(now_ns - np.maximum(self.since_ns[jobs], self.resume_ns[jobs]), 0)
        if self.writes is not None:
            ran_ns = ran_ns - self.writes.writing_ns(self._advanced_ns(jobs), ran_ns)
        return np.asarray(np.rint(ran_ns * np.minimum(self.speed[jobs], MAX_SPEED)))

    def _advanced_ns(self, jobs: int | Ints) -> Ints:
        """Return the time from `resume_ns` to `since_ns`, which tells where jobs are in their checkpoint periods."""
        return np.asarray(np.maximum(self.since_ns[jobs] - self.resume_ns[jobs], 0))

    def held_ns(self, jobs: int | Ints, now_ns: int) -> Ints:
        """Return the time for which jobs have held nodes since `since_ns`."""
        since_ns = self.since_ns[jobs]
        return np.where(since_ns < NEVER, now_ns - since_ns, 0)

    def overhead_until(self, job: int, now_ns: int) -> int:
        """Return the start, restart and checkpoint costs that a running job has paid since `since_ns`."""
        resume_ns = self.resume_ns.item(job)
        paid_from_ns = max(self.since_ns.item(job), resume_ns - self.cost_ns.item(job))
        paid_ns = max(min(now_ns, resume_ns) - paid_from_ns, 0)
        if self.writes is None:
            return paid_ns
        begin_ns = max(self.since_ns.item(job), resume_ns)
        return paid_ns + int(self.writes.writing_ns(begin_ns - resume_ns, max(now_ns - begin_ns, 0)))

    def useful_ns(self, now_ns: int) -> Floats:
        """Return float64[J]: the time for which each job held nodes, less overhead, stalls and time on lost work."""
        jobs = np.arange(self.table.count)
        idle_ns = self.overhead_ns + with_room(self.stalled_ns, len(self.overhead_ns))
        for job in self.running:
            idle_ns[job] += self._stalled_until(job, now_ns) + self.overhead_until(job, now_ns)
        working_ns = self.attained_ns[jobs] + self.held_ns(jobs, now_ns) - idle_ns[jobs]

        # At speed 1, lost work took just as much time. At any other speed, that time has its own column.
        lost_ns = self.lost_ns[jobs]
        is_elastic = self.table.nominal[jobs] > 0
        has_other_speed = is_elastic | (self.speeds is not None) | self._was_throttled
        kept_ns = self.done_at(jobs, now_ns)
        if len(self.wasted_ns) < len(jobs):  # A pickle of an earlier release has only the amounts of work.
            wasted_ns = working_ns * (lost_ns / np.maximum(kept_ns + lost_ns, 1))
        else:
            wasted_ns = self.wasted_ns[jobs].astype(np.float64)
        # A job that has kept no work has wasted all its working time.
        wasted_ns = np.where(kept_ns > 0, wasted_ns, working_ns)
        return np.asarray(np.maximum(working_ns - np.where(has_other_speed, wasted_ns, lost_ns), 0))

    def _stalled_until(self, job: int, now_ns: int) -> int:
        """Return the time since `since_ns` in which a running job waited for a machine, or in a restart's backoff."""
        restarts_ns = self.resume_ns.item(job) - self.cost_ns.item(job)
        return int(max(min(now_ns, restarts_ns) - self.since_ns.item(job), 0))

    def end_ns(self, pod_rows: Ints) -> Ints:
        """Return int64[n]: when the pods finish at their current speed; NEVER for those that do not advance."""
        self.grow()
        return self._pod_end[pod_rows]

    def _default_speed(self, job: int, size: int) -> float:
        """Return the speed without a speed model: 1, or for an elastic job, in proportion to its size."""
        nominal: int = self.table.nominal.item(job)
        return size / nominal if nominal else 1.0

    def saved_ns(self, pod_rows: Ints) -> float:
        """Return the total work that these pods would keep after a fault."""
        self.grow()
        return float(self._pod_saved[pod_rows].sum(dtype=np.float64))

    # -- Changes ---------------------------------------------------------------------------

    def update_speed(self, job: int, now_ns: int) -> None:
        """Evaluate the speed of a running job, and set the times at which its pods finish."""
        self.settle(job, now_ns)
        pods = self.running[job]
        speed = self._default_speed(job, len(pods)) if self.speeds is None else self.speeds.speed(job, now_ns)
        if self.cpu_share is not None:
            speed *= self.cpu_share(pods)
        self.speed[job] = speed
        self.top_speed = max(self.top_speed, speed)
        begin_ns = max(now_ns, self.resume_ns.item(job))
        work = zip(self._kubelets.lifetime(pods).tolist(), self._pod_done[pods].tolist(), strict=True)
        times_ns = [_time_for(total, done, speed) for total, done in work]
        if self.writes is not None:
            advanced_ns = max(self.since_ns.item(job) - self.resume_ns.item(job), 0)
            times_ns = [self.writes.time_for(advanced_ns, time_ns) for time_ns in times_ns]
        ends = [min(begin_ns + time_ns, NEVER) for time_ns in times_ns]
        first_end_ns = min(ends)
        # If the first end has not moved, the heap already has its timer.
        if first_end_ns < NEVER and first_end_ns != min(self._pod_end[pods].tolist()):
            heapq.heappush(self._timers, (first_end_ns, job))
        self._pod_end[pods] = ends

    def settle(self, job: int, now_ns: int) -> None:
        """Advance `since_ns` of a running job to now, and add the time and the work in between to its totals."""
        since_ns = self.since_ns.item(job)
        resume_ns = self.resume_ns.item(job)
        if now_ns <= since_ns:
            return
        self.overhead_ns[job] += self.overhead_until(job, now_ns)
        if resume_ns > since_ns:
            self.stalled_ns[job] += self._stalled_until(job, now_ns)
        self.since_ns[job] = now_ns
        self.attained_ns[job] += now_ns - since_ns
        self.attained_gpu_s[job] += (now_ns - since_ns) / SECOND_NS * self.gpus.item(job)

        # The work advances only from `resume_ns` on, when the start or restart cost is paid.
        begin_ns = max(since_ns, resume_ns)
        if now_ns <= begin_ns:
            return
        pods = self._working(job)
        speed = self.speed.item(job)
        done = self._pod_done[pods]
        left = self._kubelets.lifetime(pods) - done
        span_ns = self._worked_ns(begin_ns - resume_ns, now_ns - begin_ns)
        self.unsaved_ns[job] += span_ns
        if self._interval_ns is not None:
            # Checkpoints are periodic from the time at which the job resumed. Only the last one matters.
            period_ns = max(self._interval_ns, 1) if self.writes is None else self.writes.period_ns
            checkpoint_ns = now_ns - (now_ns - resume_ns) % period_ns
            if checkpoint_ns > begin_ns:
                worked_ns = self._worked_ns(begin_ns - resume_ns, checkpoint_ns - begin_ns)
                self._pod_saved[pods] = done + np.minimum(_work_in(worked_ns, speed), left)
                self.unsaved_ns[job] = span_ns - worked_ns
        done += np.minimum(_work_in(span_ns, speed), left)
        self._pod_done[pods] = done
        self.done_ns[job] = max(done.tolist())

    def _worked_ns(self, start_ns: int, span_ns: int) -> int:
        """Return the part of a span in which a job writes no checkpoint. It begins `start_ns` after the job resumed."""
        return span_ns if self.writes is None else span_ns - int(self.writes.writing_ns(start_ns, span_ns))

    def grow(self) -> None:
        """Add rows for new jobs and pods."""
        if len(self.position) < self.table.count:
            self.position = with_room(self.position, self.table.count, NEVER)
            for name in _JOB_COLUMNS:
                fill = NEVER if name in ("since_ns", "resume_ns") else 0
                setattr(self, name, with_room(getattr(self, name), self.table.count, fill))
        pods = self._state.pod_count
        if len(self._pod_end) < pods:
            self._pod_done = with_room(self._pod_done, pods)
            self._pod_saved = with_room(self._pod_saved, pods)
            self._pod_runs = with_room(self._pod_runs, pods)
            self._pod_end = with_room(self._pod_end, pods, NEVER)

    def _working(self, job: int) -> Ints:
        """Return the pods whose work advances. All pods of an elastic job share the work, even pods that wait."""
        return self.table.pods_of(job) if self.table.nominal.item(job) else self.running[job]

    def _interrupt(self, job: int, now_ns: int, *, saves: bool) -> None:
        """Stop a job's progress, and either save it or return to the last checkpoint."""
        self.settle(job, now_ns)
        pods = self._working(job)
        if saves:
            self._pod_saved[pods] = self._pod_done[pods]
        lost_by_pod = self._pod_done[pods] - self._pod_saved[pods]
        lost_ns = int(lost_by_pod.max())
        if lost_ns:
            self.lost_ns[job] += lost_ns
            self.wasted_ns[job] += self.unsaved_ns[job]
            is_gang = self.table.size.item(job) > 1 and not self.table.nominal.item(job)
            amounts = lost_by_pod.astype(np.float64) @ self._state.pod_request[pods] if is_gang else None
            self.losses.append(Loss(job, now_ns, lost_ns, amounts))
        self.unsaved_ns[job] = 0
        self._pod_done[pods] = self._pod_saved[pods]
        self.done_ns[job] = self._pod_done[pods].max()
        self.resume_ns[job] = NEVER
        self._pod_end[pods] = NEVER
        self._changed[job] = None

    def _forget(self, job: int) -> None:
        """Mark a job as not running."""
        pods = self.running.pop(job)
        self._requeuing.discard(job)
        self._pod_runs[pods] = False
        self._pod_end[pods] = NEVER
        self.since_ns[job] = self.resume_ns[job] = NEVER
        self.speed[job] = self.gpus[job] = 0.0

    def _set_pods(self, job: int, pods: Ints, now_ns: int) -> None:
        """Make these the running pods of a job."""
        state = self._state
        before = self.running.get(job)
        if before is not None:
            self.settle(job, now_ns)
            # An elastic job that gains pods while it advances is resized: it keeps its work and pays a restart.
            has_grown = self.table.nominal[job] and len(pods) > len(before)
            if has_grown and self.resume_ns[job] < NEVER:
                self._interrupt(job, now_ns, saves=True)
                self.resizes[job] += 1
            self._pod_end[before] = NEVER
            self._pod_runs[before] = False
            if not len(pods):
                self._forget(job)
        if not len(pods):
            return
        orphaned = self._orphaned.get(job)
        if orphaned:
            self._inherit_work(job, pods, before, orphaned)
        self.running[job] = pods
        self._pod_runs[pods] = True
        self.since_ns[job] = now_ns
        self.done_ns[job] = max(self._pod_done[pods].tolist())
        milli_gpus_by_pod = state.pod_request.take(pods, axis=0).dot(self.table.milli_gpus)
        self.gpus[job] = sum(milli_gpus_by_pod.tolist()) / MILLI_PER_GPU

    def _inherit_work(self, job: int, pods: Ints, before: Ints | None, orphaned: list[int]) -> None:
        """Let a job's new pods continue from the saved work of its lost pods, one lost pod each.

        before   : the pods that the job ran until now, or None
        orphaned : the saved work of each lost pod. The entries that are used are removed
        """
        without_work = pods[self._pod_done[pods] == 0]
        for pod in without_work.tolist():
            if orphaned and (before is None or pod not in before):
                saved_ns = min(orphaned.pop(0), self.table.duration_ns[job])
                self._pod_done[pod] = self._pod_saved[pod] = saved_ns

    def _resume(self, job: int, all_running_ns: int) -> None:
        """Let a stopped job advance again, once all its containers run and it has paid its cost."""
        if self.resume_ns.item(job) == NEVER:
            has_run = self.attained_ns[job] or self.done_ns[job]
            cost_ns = self._restart_cost_ns if has_run else self._start_cost_ns
            self.cost_ns[job] = cost_ns
            self.resume_ns[job] = min(all_running_ns + cost_ns, NEVER)


def _work_in(span_ns: int, speed: float) -> int:
    """Return the work that a pod does in this time at this speed."""
    return span_ns if speed == 1 else round(min(span_ns * speed, _MAX_WORK_NS))


def _time_for(total_ns: int, done_ns: int, speed: float) -> int:
    """Return the time that a pod needs for the rest of its work at this speed, or NEVER."""
    if total_ns == NEVER or (speed == 0 and done_ns < total_ns):
        return NEVER
    if speed == 1:  # exact, unlike a division
        return total_ns - done_ns
    if speed == 0 or math.isinf(speed):
        return 0
    return round(min((total_ns - done_ns) / speed, NEVER))
