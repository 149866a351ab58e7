"""Fast-forward a preemptive queue through intervals in which no other controller acts.

Invariant. The journal, the events and the progress of the jobs equal those of a step-by-step run.

`_load` copies the scheduler's state into the arrays of `kernels.jobs.preemptive_loop`. The loop records its events, and
`_apply` replays them into the cluster state. The queue's order, and its timer (the function that says when the next
scheduling pass is due), run as recorded programs; see `recording`.
"""

from ctypes import CFUNCTYPE, c_int64
from functools import cached_property, partial
from typing import Final, NamedTuple

import numpy as np

from k8slab.application.jobs.progress import JobProgress
from k8slab.application.jobs.scheduler import JobScheduler
from k8slab.application.jobs.speed import JobSpeeds
from k8slab.application.runtime.calendar import IntervalLimits
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.cluster.devices import MILLI_PER_GPU, milli_units
from k8slab.domain.ports import ControllerPort
from k8slab.domain.ports.state import is_terminating
from k8slab.domain.runtime.fast_paths import PREEMPTIVE_LOOP
from k8slab.errors import PluginError
from k8slab.kernels.jobs import backlog, loop_state, preemptive_loop
from k8slab.kernels.jobs.expressions import Program
from k8slab.kernels.jobs.preemptive_loop import ANSWER_COUNTERS, TIMER_NS, Allocate, Answer, Queue, SetSpeed, Work
from k8slab.kernels.scheduling.score_index import rescore
from k8slab.policies.incremental.service import PlacementService
from k8slab.simulation.jobs.loop_inputs import EVENT_CODES, LoopInputs, skip_arrivals, zeros
from k8slab.simulation.jobs.recorded_keys import accounts_of
from k8slab.simulation.jobs.recording import record
from k8slab.simulation.runtime.world import World

# The limits of one call, so that progress callbacks run regularly.
MAX_EVENTS: Final = 131_072
MAX_STEPS: Final = 32_768
Callback: Final = CFUNCTYPE(None, c_int64)
_NO_ALLOCATION: Final = Callback(lambda now_ns: None)


class Loaded(NamedTuple):
    """The arguments of `preemptive_loop.advance` that persist between intervals.

    queue     : the recorded order and timer, and the loop's scratch arrays
    work      : the progress of each job
    set_speed : the callback with which the loop asks Python for the speed of a job that starts
    allocate  : the callback for the queue's allocation function, if it has one
    """

    loop: loop_state.Loop
    placing: loop_state.Placing
    queue: Queue
    work: Work
    set_speed: SetSpeed
    allocate: Allocate = _NO_ALLOCATION

    @property
    def active_jobs(self) -> Ints:
        """The jobs that wait or run."""
        state = self.loop.state
        return state.queue[: state.counts[loop_state.QUEUED]]


class PreemptiveFastForwarder:
    """Fast-forwards the arrivals, a `JobScheduler` and its `JobProgress`. Implements `FastForwardPort`."""

    # The loop does not stop before a step that makes a node tight. See `Headroom`.
    keeps_headroom = False

    def __init__(
        self, world: World, scheduler: JobScheduler, service: PlacementService, order: Program, timer: Program
    ) -> None:
        assert scheduler.progress is not None
        self._world = world
        self._scheduler = scheduler
        self._service = service
        self._progress: JobProgress = scheduler.progress
        self._order = order
        self._timer = timer
        # The result of `_load`, which is valid while the state has `_version`. None if the loop cannot continue.
        self._loaded: Loaded | None = None
        self._version = -1
        # An exception from `_set_speed`, which `fast_forward` raises once the loop has returned.
        self._error: BaseException | None = None
        self.covers: tuple[ControllerPort, ...] = (
            world.arrivals,
            world.kubelets,
            world.workloads,
            scheduler,
            self._progress,
        )
        if world.parts.dependencies is not None:
            self.covers += (world.parts.dependencies,)

    def fast_forward(self, before_ns: int, limits: IntervalLimits) -> bool:
        """Simulate the time steps before `before_ns`. Return False, with nothing changed, if none is simulated."""
        world = self._world
        now_ns = world.clock.now()
        # The loop takes only a time limit. It cannot run with controllers that look ahead, cannot stop at a watched
        # node, a scan or an unschedulable pod, and does not model nodes that are down.
        is_limited = limits.lookahead or limits.watched_nodes or limits.scans is not None or not limits.allow_pending
        if is_limited or world.kubelets.nodes_down.any():
            return False
        # The loop can begin with arrivals, but Python must finish any other work of the current time step.
        if any(part.next_ns(now_ns) == now_ns for part in self.covers if part is not world.arrivals):
            return False
        # `_apply` records the version after each interval, so only a change made outside the loop needs a new load.
        if self._version != world.state.version:
            self._version = world.state.version
            self._loaded = self._load()
        loaded = self._loaded
        if loaded is None:
            return False
        counts = loaded.loop.state.counts
        counts[loop_state.NOW] = -1  # It stays negative if the loop simulates no time step.
        counts[TIMER_NS] = self._scheduler.planned_ns
        self._progress.export_work(loaded.active_jobs, loaded.work.saved_ns, loaded.work.end_ns)
        return self._advance(loaded, before_ns)

    def _advance(self, loaded: Loaded, before_ns: int) -> bool:
        """Run the loop, and apply its events. Return whether it has simulated a time step."""
        counts = loaded.loop.state.counts
        active_before = loaded.active_jobs.copy()
        preemptive_loop.advance(*loaded, before_ns, MAX_STEPS)
        if self._error is not None:
            raise self._error
        if counts[loop_state.STOPPED]:
            raise PluginError(
                f"queue {self._scheduler.parts.queue.name}: at {counts[loop_state.NOW] / 1e9:g} s, the order or the "
                "timer returned NaN, or the timer returned 0 or less"
            )
        if counts[loop_state.NOW] < 0:
            return False
        self._apply(loaded, active_before)
        return True

    @cached_property
    def _inputs(self) -> LoopInputs | None:
        """The constant inputs, or None unless the loop handles every job and its pods end together."""
        table = self._scheduler.parts.table
        inputs = LoopInputs(self._world, self._scheduler)
        lifetime_ns = self._world.kubelets.lifetime(np.arange(self._world.state.pod_count))
        end_together = table.per_job(np.minimum, lifetime_ns) == table.duration_ns[: table.count]
        return inputs if inputs.handled.all() and end_together.all() else None

    def _load(self) -> Loaded | None:
        """Read the current state, or return None if the loop cannot continue from it."""
        state = self._world.state
        table = self._scheduler.parts.table
        progress = self._progress
        inputs = self._inputs
        # In the loop, only arrivals, completions and the timer cause passes, and no pod is terminating.
        if inputs is None or not self._scheduler.can_fast_forward() or is_terminating(state).any():
            return None
        waiting = inputs.waiting_jobs()
        pending = state.pending_rows()
        # Each pending pod must belong to a job that waits with all its pods. `handled` is checked again, because
        # `waiting_jobs` clears it for the jobs that have changed.
        if waiting is None or not inputs.handled.all() or (table.jobs_of(pending) < 0).any():
            return None
        # The loop starts and stops whole jobs, so no job may run with only some of its pods. It also needs a node.
        if any(len(pods) < table.size[job] for job, pods in progress.running.items()) or not state.node_alive.any():
            return None
        view = self._service.index_for(inputs.rows)
        # The loop chooses nodes from the score index, which not every policy and pod can have.
        if view is None:
            return None
        loop = inputs.new_loop(watched_nodes=(), max_events=MAX_EVENTS)
        # The queue of a preemptive loop has the running jobs as well as the waiting ones, in their last order.
        jobs = np.array([*progress.running, *waiting], dtype=np.int64)
        loop.state.queue[: len(jobs)] = jobs[np.argsort(progress.position[jobs])]
        loop.state.counts[loop_state.QUEUED] = len(jobs)
        loop.state.arrived[:] = np.bincount(table.job_of[pending], minlength=table.count)
        work = self._new_work()
        return Loaded(
            loop=loop,
            placing=inputs.new_placing(view, loop.running),
            queue=self._new_queue(work, shapes=len(loop.jobs.shape_bit)),
            work=work,
            set_speed=Callback(partial(self._set_speed, loop.running.node)),
        )

    def _set_speed(self, node_of: Ints, job: int) -> None:
        try:
            speeds = self._progress.speeds
            assert isinstance(speeds, JobSpeeds)
            pods = self._scheduler.parts.table.pods_of(job)
            self._progress.speed[job] = speeds.speed_at_start(job, pods, node_of[pods])
        except BaseException as error:  # ctypes would print it, even KeyboardInterrupt, and go on
            self._error = self._error or error

    def _new_work(self) -> Work:
        """Return the accounts of the jobs. The loop updates the columns of `JobProgress` in place."""
        parts = self._scheduler.parts
        table = parts.table
        progress = self._progress
        checkpoints = progress.checkpoints
        start_cost_ns, restart_cost_ns = checkpoints.costs_ns
        return Work(
            done_ns=progress.done_ns,
            attained_ns=progress.attained_ns,
            attained_gpu_s=progress.attained_gpu_s,
            since_ns=progress.since_ns,
            resume_ns=progress.resume_ns,
            cost_ns=progress.cost_ns,
            overhead_ns=progress.overhead_ns,
            lost_ns=progress.lost_ns,
            unsaved_ns=progress.unsaved_ns,
            wasted_ns=progress.wasted_ns,
            requeues=progress.requeues,
            preemptions=progress.preemptions,
            speed=progress.speed,
            position=progress.position,
            last_key=progress.last_key,
            saved_ns=zeros(table.count),
            end_ns=np.full(table.count, NEVER),
            submit_ns=table.submit_ns,
            duration_ns=table.duration_ns,
            gpus=table.total @ milli_units(table.resources) / MILLI_PER_GPU,
            # -1 means that jobs take no periodic checkpoints.
            interval_ns=-1 if checkpoints.interval_ns is None else checkpoints.interval_ns,
            write_ns=checkpoints.cost_ns,
            start_cost_ns=start_cost_ns,
            restart_cost_ns=restart_cost_ns,
            saves=checkpoints.saves_on(parts.queue.preemption or "suspend"),
            has_speeds=progress.speeds is not None,
        )

    def _new_queue(self, work: Work, shapes: int) -> Queue:
        state = self._world.state
        jobs = self._scheduler.parts.table.count
        allocates = self._scheduler.parts.queue.allocate is not None
        empty_backlog = backlog.Backlog(
            counts=zeros(backlog.COUNTERS),
            jobs=zeros(jobs),
            shapes=zeros(jobs),
            before=zeros(jobs + 1),
            last_before=zeros(jobs),
            per_shape=zeros(shapes),
            failed_in=zeros(shapes),
            keys=np.zeros((jobs, len(self._order.results))),
            steady=np.zeros(jobs),
            delay_s=np.zeros(1),
        )
        return Queue(
            order=self._order,
            timer=self._timer,
            # The loop does not update the GPUs in the progress.
            accounts=accounts_of(self._scheduler.parts.table, self._progress)._replace(gpus=work.gpus),
            backlog=empty_backlog,
            within_capacity=zeros(jobs),
            victims=zeros(jobs),
            pods=zeros(state.pod_count),
            left=zeros(len(state.schema)),
            reachable=zeros(len(state.schema)),
            answer=Answer(jobs=zeros(jobs if allocates else 0), counts=zeros(ANSWER_COUNTERS)),
        )

    def _apply(self, loaded: Loaded, active_before: Ints) -> None:
        """Replay the events into the state, and update the covered controllers.

        active_before : the jobs that waited or ran when the interval began
        """
        world = self._world
        loop = loaded.loop
        counts = loop.state.counts
        count = counts.item(loop_state.EVENTS)
        nodes = loop.events.node[:count]
        event_type = loop.events.event_type[:count]
        if count:
            codes = EVENT_CODES.take(event_type)
            world.state.apply_events(loop.events.at_ns[:count], codes, loop.events.pod[:count], nodes)
            if loaded.placing.scans:  # scans leave the index stale
                rescore(loaded.placing.position[np.unique(nodes[nodes >= 0])], loaded.placing.scores)
        world.clock.sleep_until(counts.item(loop_state.NOW))
        world.kubelets.skip_journal()
        world.workloads.skip_journal()
        skip_arrivals(world)

        # Copy back the progress of the jobs that had an event, except those that both arrived and ended in the
        # interval.
        active = np.union1d(active_before, loaded.active_jobs)
        changed = active[np.isin(active, loop.jobs.job_of[loop.events.pod[:count]])]
        self._progress.import_work(changed, loaded.work.saved_ns, loaded.work.end_ns)
        attempts = counts.item(loop_state.ATTEMPTS)
        delayed_ns, delayed_pods = loop.state.delayed[:, : counts[loop_state.DELAYED]]
        self._scheduler.record_fast_forward(attempts, delayed_ns, delayed_pods)
        self._scheduler.reload(changed, counts.item(TIMER_NS))
        self._service.record_fast_forward(attempts)
        self._service.mark_synced()
        self._version = world.state.version


def preemptive_fast_forwarder(
    world: World,
    scheduler: JobScheduler,
    service: PlacementService,
    kind: type[PreemptiveFastForwarder] = PreemptiveFastForwarder,
) -> PreemptiveFastForwarder | None:
    """Return the fast-forwarder of a world with a preemptive queue, or None if the run must go step by step."""
    parts = scheduler.parts
    progress = scheduler.progress
    if PREEMPTIVE_LOOP.unsupported([parts.queue, *world.settings]):
        return None
    # The loop needs jobs and their progress accounts. It does not resize elastic jobs, which have a `nominal` size.
    if progress is None or parts.table.nominal.any() or not parts.table.count:
        return None
    speeds = progress.speeds
    # The loop sets a job's speed only at its start, so the speed may depend on nothing but the job and its nodes.
    if speeds is not None and not (isinstance(speeds, JobSpeeds) and speeds.is_fixed_by_nodes):
        return None
    # The loop does not model a policy that ignores capacity (`force`), admission by quotas and limit ranges (`gate`),
    # workload controllers, or watchers of container starts.
    if parts.force or world.arrivals.gate is not None or world.workloads.names or world.kubelets.watched:
        return None
    # The loop evaluates the order and the timer as recorded programs. A function that needs Python has none.
    order = record(parts.queue.order, parts.table)
    timer = record(parts.queue.timer, parts.table)
    if order is None or timer is None:
        return None
    return kind(world, scheduler, service, order, timer)
