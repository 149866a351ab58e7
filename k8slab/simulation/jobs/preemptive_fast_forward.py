"""Fast-forward a preemptive queue through intervals in which no other controller acts.

Invariant. The journal, the events and the progress of the jobs equal those of a step-by-step run.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from functools import cached_property
from typing import Any, Final

import numpy as np

from k8slab.application.jobs.progress import JobProgress
from k8slab.application.jobs.scheduler import JobScheduler
from k8slab.domain.arrays import Ints
from k8slab.domain.columns import NEVER
from k8slab.domain.devices import MILLI_PER_GPU, milli_units
from k8slab.domain.ports import ControllerPort
from k8slab.domain.ports.state import is_terminating
from k8slab.domain.runtime.fast_paths import PREEMPTIVE_LOOP
from k8slab.errors import PluginError
from k8slab.kernels.jobs import backlog, loop_state, preemptive_loop
from k8slab.kernels.jobs.expressions import Program
from k8slab.kernels.jobs.preemptive_loop import TIMER_NS, Queue, Work
from k8slab.kernels.runtime.fast_forward_columns import ADDED
from k8slab.kernels.scheduling.score_index import rescore
from k8slab.policies.incremental.service import PlacementService
from k8slab.simulation.jobs.loop_inputs import LoopInputs
from k8slab.simulation.jobs.recording import record
from k8slab.simulation.runtime.world import World
from k8slab.state import EVENT_TYPES

_EVENT_CODES: Final = np.array([*map(EVENT_TYPES.index, ("POD_ADDED", "BOUND", "FINISHED", "UNBOUND"))], dtype=np.int8)
# The limits of one call, so that progress callbacks run regularly.
MAX_EVENTS: Final = 131_072
MAX_STEPS: Final = 32_768
_Loaded = tuple[loop_state.Loop, loop_state.Placing, Queue, Work]


class PreemptiveFastForwarder:
    """Fast-forwards the arrivals, a `JobScheduler` and its `JobProgress`. Implements `FastForwardPort`."""

    def __init__(
        self, world: World, scheduler: JobScheduler, service: PlacementService, order: Program, timer: Program
    ) -> None:
        assert scheduler.progress is not None
        self._world, self._scheduler, self._service = world, scheduler, service
        self._progress: JobProgress = scheduler.progress
        self._programs = order, timer
        self._loaded: _Loaded | None = None
        self._version = -1
        self.covers: tuple[ControllerPort, ...] = (
            world.arrivals,
            world.kubelets,
            world.workloads,
            scheduler,
            self._progress,
        )

    def fast_forward(
        self,
        before_ns: int,
        lookahead: Collection[Any] = (),
        *,
        allow_pending: bool = True,
        may_join: Callable[[Any], bool] = lambda _: True,
        watched_nodes: Collection[int] = (),
        scans: Any = None,
    ) -> bool:
        """Simulate the time steps before `before_ns`. Return False, with nothing changed, if none is simulated."""
        world, now_ns = self._world, self._world.clock.now()
        if lookahead or watched_nodes or scans is not None or not allow_pending or world.kubelets.nodes_down.any():
            return False
        if any(part.next_ns(now_ns) == now_ns for part in self.covers[1:]):
            return False
        if self._version != world.state.version:
            self._version, self._loaded = world.state.version, self._load()
        if self._loaded is None:
            return False
        counts = self._loaded[0].state.counts
        counts[loop_state.NOW], counts[TIMER_NS] = -1, self._scheduler.planned_ns
        self._progress.export_work(*self._active(self._loaded))
        preemptive_loop.advance(*self._loaded, before_ns, MAX_STEPS)
        if counts[loop_state.STOPPED]:
            raise PluginError(
                f"queue {self._scheduler.parts.queue.name}: at {counts[loop_state.NOW] / 1e9:g} s, the order or the "
                "timer returned NaN, or the timer returned 0 or less"
            )
        if counts[loop_state.NOW] >= 0:
            self._apply(self._loaded)
        return bool(counts[loop_state.NOW] >= 0)

    @cached_property
    def _inputs(self) -> LoopInputs | None:
        """The constant inputs, or None unless the loop handles every job and its pods end together."""
        table, inputs = self._scheduler.parts.table, LoopInputs(self._world, self._scheduler)
        shortest_ns = table.per_job(np.minimum, self._world.kubelets.lifetime(np.arange(self._world.state.pod_count)))
        return inputs if inputs.handled.all() and (shortest_ns == table.duration_ns[: table.count]).all() else None

    def _load(self) -> _Loaded | None:
        state, table, progress, inputs = self._world.state, self._scheduler.parts.table, self._progress, self._inputs
        if inputs is None or not self._scheduler.can_fast_forward() or is_terminating(state).any():
            return None
        waiting, pending = inputs.waiting_jobs(), state.pending_rows()
        if waiting is None or not inputs.handled.all() or (table.jobs_of(pending) < 0).any():
            return None
        if any(len(pods) < table.size[job] for job, pods in progress.running.items()) or not state.node_alive.any():
            return None
        if (view := self._service.index_for(inputs.rows)) is None:
            return None
        loop, count = inputs.new_loop((), MAX_EVENTS), table.count
        jobs = np.array([*progress.running, *waiting], dtype=np.int64)
        loop.state.queue[: len(jobs)] = jobs[np.argsort(progress.position[jobs])]
        loop.state.counts[loop_state.QUEUED] = len(jobs)
        loop.state.arrived[:] = np.bincount(table.job_of[pending], minlength=count)
        checkpoints, preemption = progress.checkpoints, self._scheduler.parts.queue.preemption or "restart"
        work = Work._make(
            [
                *(getattr(progress, name) for name in Work._fields[: Work._fields.index("saved_ns")]),
                np.zeros(count, dtype=np.int64),
                np.full(count, NEVER),
                table.submit_ns,
                table.duration_ns,
                table.total @ milli_units(table.resources) / MILLI_PER_GPU,
                -1 if checkpoints.interval_ns is None else checkpoints.interval_ns,
                *checkpoints.costs_ns,
                checkpoints.saves_on(preemption),
            ]
        )
        shapes = len(loop.jobs.shape_bit)
        empty = backlog.Backlog._make(
            [
                *_zeros(backlog.COUNTERS, count, count, count + 1, count, shapes, shapes),
                np.zeros((count, len(self._programs[0].results))),
                np.zeros(count),
                np.zeros(1),
            ]
        )
        queue = Queue(*self._programs, empty, *_zeros(count, count, state.pod_count, *[len(state.schema)] * 2))
        return loop, inputs.new_placing(view, loop.running), queue, work

    @staticmethod
    def _active(loaded: _Loaded) -> tuple[Ints, Ints, Ints]:
        """Return the jobs that wait or run, and the columns with the saved work and the end of each job."""
        state, work = loaded[0].state, loaded[3]
        return state.queue[: state.counts[loop_state.QUEUED]], work.saved_ns, work.end_ns

    def _apply(self, loaded: _Loaded) -> None:
        """Replay the events into the state, and update the covered controllers."""
        world, (loop, placing, *_) = self._world, loaded
        counts, active = loop.state.counts, self._active(loaded)
        events, used = loop.events, slice(counts[loop_state.EVENTS])
        pods, nodes, event_type = events.pod[used], events.node[used], events.event_type[used]
        if len(pods):
            world.state.apply_events(events.at_ns[used], _EVENT_CODES.take(event_type), pods, nodes)
            if placing.scans:
                rescore(placing.position[np.unique(nodes[nodes >= 0])], placing.scores)
        world.clock.sleep_until(counts.item(loop_state.NOW))
        world.kubelets.skip_journal()
        world.workloads.skip_journal()
        world.arrivals.advance(int(np.count_nonzero(event_type == ADDED)))
        self._progress.import_work(*active)
        attempts, delayed = counts.item(loop_state.ATTEMPTS), loop.state.delayed[:, : counts[loop_state.DELAYED]]
        self._scheduler.record_fast_forward(attempts, *delayed)
        self._scheduler.reload(active[0], counts.item(TIMER_NS))
        self._service.record_fast_forward(attempts)
        self._service.mark_synced()
        self._version = world.state.version


def _zeros(*sizes: int) -> list[Ints]:
    return [np.zeros(size, dtype=np.int64) for size in sizes]


def preemptive_fast_forwarder(
    world: World, scheduler: JobScheduler, service: PlacementService
) -> PreemptiveFastForwarder | None:
    """Return the fast-forwarder of a world with a preemptive queue, or None if the run must go step by step."""
    parts, progress = scheduler.parts, scheduler.progress
    if PREEMPTIVE_LOOP.unsupported([parts.queue, *world.settings]) or parts.queue.preemption is None:
        return None
    if progress is None or progress.speeds is not None or parts.table.nominal.any() or not parts.table.count:
        return None
    if parts.force or world.arrivals.gate is not None or world.workloads.names or world.kubelets.watched:
        return None
    order, timer = record(parts.queue.order, parts.table), record(parts.queue.timer, parts.table)
    return None if order is None or timer is None else PreemptiveFastForwarder(world, scheduler, service, order, timer)
