"""Run the compiled queue loop with Kueue as its gate.

The loop moves the pods, and calls the controller in each time step. Kueue's decisions cannot be undone, so if the loop
discards a time step, the controller keeps them until Python repeats that step.
"""

from __future__ import annotations

from collections.abc import Collection
from ctypes import CFUNCTYPE
from functools import cached_property, partial
from typing import Any

import numpy as np

from k8slab.application.kueue.controller import net_effect
from k8slab.kernels.jobs.loop_state import (
    DELAYED,
    ENTERING,
    EVENTS,
    GATE_NS,
    NOW,
    STEPS,
    STOPPED,
    UNBOUND,
    WITHDRAWN,
    Loop,
)
from k8slab.kernels.runtime.fast_forward_columns import ADDED, ENDED
from k8slab.simulation.jobs.fast_forward import Loaded, QueueFastForwarder
from k8slab.simulation.runtime.world import World


class KueueFastForwarder(QueueFastForwarder):
    """Also fast-forwards the `KueueController`, unless its flavors change pods or containers can fail."""

    def __init__(self, world: World, *parts: Any) -> None:
        super().__init__(world, *parts)
        assert world.parts.kueue is not None
        self._controller = world.parts.kueue
        self.covers += (self._controller,)
        # For the start of a call and each of its time steps: the number of log entries and of events so far, the values
        # of WITHDRAWN, GATE_NS and STOPPED, and `gated`. A call that the interpreter gives up reads them again.
        self._answers: list[tuple[int, int, int, int, bool, list[int]]] = []
        self._error: BaseException | None = None

    def fast_forward(self, before_ns: int, *args: Any, **options: Any) -> bool:
        controller, now_ns = self._controller, self._world.clock.now()
        if controller.edits_pods or self._world.kubelets.watched or controller.applied < len(controller.kueue.log):
            return False
        return controller.next_ns(now_ns) != now_ns and super().fast_forward(before_ns, *args, **options)

    def _current_conditions(self, watched_nodes: Collection[int]) -> tuple[int, ...]:
        return self._controller.applied, *super()._current_conditions(watched_nodes)

    @cached_property
    def _job_columns(self) -> tuple[list[int], ...]:
        table = self._scheduler.parts.table
        return table.job_of.tolist(), table.members.tolist(), table.first.tolist(), table.size.tolist()

    def _load(self, watched_nodes: Collection[int]) -> Loaded | None:
        if (self._world.state.pod_nominated >= 0).any() or (loaded := super()._load(watched_nodes)) is None:
            return None
        loop = loaded.loop
        loop.conditions.stop_pods[self._inputs.staggered] = True
        # A withdrawn pod can be delayed again.
        gated, delayed = (np.zeros(shape, np.int64) for shape in (2 * len(loop.jobs.job_of), (2, len(loop.events.pod))))
        loop = loop._replace(state=loop.state._replace(gated=gated, delayed=delayed))
        views = (array.data for array in (loop.state.counts, gated, loop.events.event_type, loop.events.pod))
        return loaded._replace(loop=loop, gate=CFUNCTYPE(None)(partial(self._gate, *views)))

    def _gate(self, counts: memoryview, gated: memoryview, event_types: memoryview, pods: memoryview) -> None:
        try:
            if counts[STEPS] + 1 == len(self._answers):
                self._decide(counts[NOW], counts[EVENTS], event_types, pods)
        except BaseException as error:  # ctypes would print it, even KeyboardInterrupt, and go on
            self._error, counts[STOPPED] = error, True
            return
        _, _, counts[WITHDRAWN], counts[GATE_NS], counts[STOPPED], rows = self._answers[counts[STEPS] + 1]
        counts[ENTERING] = len(rows)
        for position, row in enumerate(rows):
            gated[position] = row

    def _decide(self, now_ns: int, count: int, event_types: memoryview, pods: memoryview) -> None:
        controller, (job_of, members, first, size) = self._controller, self._job_columns
        logged, seen, _, _, _, _ = self._answers[-1]
        changes, bypassing, kueue = [], [], controller.kueue
        for event in range(seen, count):
            if (event_type := event_types[event]) == ADDED or event_type == ENDED:
                pod = pods[event]
                changes.append((event_type == ADDED, pod, job_of[pod]))
                if event_type == ADDED and job_of[pod] not in controller.jobs.queues:
                    bypassing.append(pod)
        controller.decide(changes, now_ns)
        evicted, admitted = net_effect(kueue.log[logged:])
        rows, stops = evicted + bypassing, False
        for job in admitted:
            rows += members[first[job] : first[job] + size[job]]
        for job in (*evicted, *admitted):
            stops = stops or (size[job] > 1 and not controller.is_whole(job))
        self._answers.append((len(kueue.log), count, len(evicted), kueue.next_ns or 0, stops, rows))

    def _advance(self, loaded: Loaded, before_ns: int, allow_pending: bool) -> bool:
        controller, counts = self._controller, loaded.loop.state.counts
        self._answers, counts[GATE_NS] = [(controller.applied, 0, 0, 0, False, [])], controller.kueue.next_ns or 0
        advanced = super()._advance(loaded, before_ns, allow_pending)
        if self._error is not None:
            raise self._error
        logged, controller.applied = controller.applied, self._answers[counts[STEPS]][0]
        if advanced:
            self._record(loaded.loop, logged)
        return advanced

    def _record(self, loop: Loop, logged: int) -> None:
        """Update the holds of jobs after the log entries from `logged` on."""
        controller, counts, jobs = self._controller, loop.state.counts, loop.jobs
        controller.skip_journal()
        pods = loop.events.pod[: counts[EVENTS]][loop.events.event_type[: counts[EVENTS]] == UNBOUND]
        controller.stopped += jobs.job_of[pods[jobs.members[jobs.first[jobs.job_of[pods]]] == pods]].tolist()
        events = controller.kueue.log[logged : controller.applied]
        last = {event.workload.number: event.kind for event in events if event.kind in ("admit", "evict", "finish")}
        held = {job for job, kind in last.items() if kind != "admit"}
        delayed = jobs.job_of[loop.state.delayed[1, : counts[DELAYED]]].tolist()
        # The last time that a job entered the queue decides its place among the waiting jobs.
        released = [job for job in dict.fromkeys(reversed([*last, *delayed])) if job not in held]
        self._scheduler.record_held(held, released[::-1])
