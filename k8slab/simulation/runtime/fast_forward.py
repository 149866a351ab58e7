"""Fast-forward through intervals in which pods only arrive, are scheduled and finish.

Data structure. An interval is described by a `Course`: arrays of the next arrivals, completions and node joins, sorted
by time, plus the pending pods and the autoscaler's scan schedule. The placer simulates it in one compiled call and
returns a `Lived`, whose event buffer is replayed into the state as one batch.

Invariant. Afterwards, the journal and all state columns equal those of a step-by-step run, row for row. An interval
therefore ends before any event with other effects:

- an uncovered controller is due, or watches the event;
- a workload starts, or a pod of a workload is bound or finishes;
- a pod uses devices, has zero lifetime, is bound to a node that is down, or suffers a fault.

Completions beyond the end of the interval go back to the kubelets' timers, and lookahead controllers are rolled back to
it.

Cost. Each interval takes a constant number of NumPy calls over its events and the pending pods, plus the compiled
placement work. A step-by-step run instead polls every controller in Python at every event. An interval holds at most
MAX_ARRIVALS arrivals.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from typing import Final, Protocol, runtime_checkable

import numpy as np
import numpy.typing as npt

from k8slab.application.runtime.calendar import FarSighted
from k8slab.application.scheduling.controller import SchedulingController, Waiting
from k8slab.application.workloads.controller import WorkloadController
from k8slab.domain.arrays import Ints
from k8slab.domain.columns import with_room
from k8slab.domain.devices import asked_units, counts_devices
from k8slab.domain.node_autoscaling.node_template import NodeTemplate
from k8slab.domain.ports import ControllerPort
from k8slab.infrastructure.clocks import VirtualClock
from k8slab.kernels.runtime.fast_forward_columns import (
    ADDED,
    BOUND,
    JOINED,
    NO_JOINS,
    NO_ROUNDS,
    Course,
    Ends,
    Joins,
    Lived,
    Pods,
    Rounds,
)
from k8slab.simulation.node_autoscaling.cloud import Cloud, Joining
from k8slab.simulation.workloads.arrival_controller import Arrivals
from k8slab.simulation.workloads.kubelets import Kubelets
from k8slab.state import VERBS, ClusterState

# The journal event type for each event code of the kernel.
_TOLD: Final = ("POD_ADDED", "BOUND", "FINISHED", "NODE_ADDED")
_VERBS: Final = np.array([VERBS.index(verb) for verb in _TOLD], dtype=np.int8)
# Maximum arrivals per interval, so that progress callbacks run regularly.
MOST: Final = 4096


@runtime_checkable
class PlayerPort(Protocol):
    """A placer that can fast-forward. Implemented by `Player`."""

    def live(self, course: Course, templates: Sequence[NodeTemplate] = ()) -> Lived | None:
        """Simulate an interval, or return None if it cannot be fast-forwarded.

        `templates` describes the nodes that join. Within a time step, nodes join first, then pods finish in row order,
        then pods arrive. The scheduler then tries the new pods, and all pending pods if a pod finished or a node
        joined.

        The simulation stops before the first step that rejects a pod that may not stay pending, binds a pod whose
        binding has other effects, or binds a pod to a node that the input marks as down. The placer fills in the
        input's pod classes and node indices.

        The caller must replay all resulting events into the state and then call `settle`.
        """

    def settle(self) -> None:
        """Acknowledge that all simulated events have been replayed into the state."""


class Stretch:
    """Fast-forwards the arrival, kubelet, workload and scheduling controllers. Implements `LeaperPort`."""

    def __init__(
        self,
        state: ClusterState,
        clock: VirtualClock,
        arrivals: Arrivals,
        kubelets: Kubelets,
        workloads: WorkloadController,
        scheduler: SchedulingController,
        placer: PlayerPort,
        *,
        force: bool = False,
    ) -> None:
        self._state = state
        self._clock = clock
        self._arrivals = arrivals
        self._kubelets = kubelets
        self._scheduler = scheduler
        self._workloads = workloads
        self._placer = placer
        self._force = force
        self._cloud: Cloud | None = None
        self._has_devices = counts_devices(state.schema.names)
        self.covers: tuple[ControllerPort, ...] = (arrivals, kubelets, workloads, scheduler)

    def let_join(self, cloud: Cloud) -> None:
        """Allow the nodes of a cloud to join during fast-forward intervals. Only the first cloud is accepted."""
        if self._cloud is None:
            self._cloud = cloud
            self.covers = (*self.covers, cloud)

    def leap(
        self,
        before_ns: int,
        beside: Collection[FarSighted] = (),
        *,
        some_may_wait: bool = True,
        may_join: Callable[[NodeTemplate], bool] = lambda _: True,
        heeded: Collection[int] = (),
        rounds: Rounds | None = None,
    ) -> bool:
        """Simulate the time steps before `before_ns`. Return False, with nothing changed, if none can be simulated."""
        now_ns = self._clock.now()
        if not self._quiet(now_ns) or (self._scheduler.waiting and not some_may_wait):
            return False
        starts_ns = self._workloads.next_ns(now_ns)
        before_ns = before_ns if starts_ns is None else min(before_ns, starts_ns)
        joining, before_ns = ([], before_ns) if self._cloud is None else self._cloud.ahead(before_ns, may_join)
        at, rows, before_ns = self._comes(before_ns)
        due = [one.next_ns(now_ns) for one in beside]
        for one in beside:
            before_ns = one.look_ahead(now_ns, before_ns)
        ends, before_ns = self._ends(before_ns, heeded)
        if len(at) and at.item(-1) >= before_ns:
            at, rows = self._arrivals.ahead(before_ns)
        stop_ns, version = before_ns, self._state.version
        joining = [one for one in joining if one.at_ns < before_ns]
        some_ask = rounds is not None and rounds.every_ns > 0 and (self._scheduler.waiting or rounds.arrears.others)
        if len(rows) or len(ends.row) or joining or some_ask:
            pods, scheduler = self._pods(rows, some_may_wait), self._scheduler
            course = Course(
                before_ns, at, pods, ends, np.arange(len(rows), len(pods.row)), scheduler.sequence,
                scheduler.rules(self._down_or(heeded)), self._as_columns(joining), rounds or NO_ROUNDS,
            )  # fmt: skip
            stop_ns = self._live(course, [one.template for one in joining])
        for one in beside:
            one.go_back(stop_ns)
        # There is no progress if the first time step must run individually.
        return self._state.version != version or due != [one.next_ns(now_ns) for one in beside]

    def _quiet(self, now_ns: int) -> bool:
        """Return whether the covered controllers have no work due now and their future work is predictable."""
        for loop in (self._kubelets, self._workloads, self._scheduler):
            at_ns = loop.next_ns(now_ns)
            if at_ns is not None and at_ns <= now_ns:
                return False
        plain = self._scheduler.queue.plain
        return bool(np.count_nonzero(plain) == len(plain)) and self._kubelets.foreseeable

    def _minds_devices(self, rows: Ints) -> npt.NDArray[np.bool_]:
        """Return bool[n]: the pods that use node devices, which are chosen at binding."""
        if not self._state.node_devices.capacity.any():
            return np.zeros(len(rows), dtype=np.bool_)
        return asked_units(self._state.schema.names, self._state.pod_request[rows]) > 0

    def _down_or(self, heeded: Collection[int]) -> npt.NDArray[np.bool_]:
        """Return a mask of the nodes that are down or watched."""
        nodes = self._kubelets.nodes_down
        if heeded:
            nodes = with_room(nodes, self._state.node_count).copy()
            nodes[[*heeded]] = True
        return nodes

    def _as_columns(self, joining: Sequence[Joining]) -> Joins:
        if not joining:
            return NO_JOINS
        new = np.arange(self._state.node_count, self._state.node_count + len(joining))
        at_ns, groups, _ = zip(*joining, strict=True)
        return Joins(np.array(at_ns), new, np.array(groups), new, NO_JOINS.allowed)

    def _ordinary(self, rows: Ints, lasting: Ints) -> npt.NDArray[np.bool_]:
        """Return bool[n]: the pods that can be fast-forwarded, which have a positive lifetime and use no devices."""
        return (lasting > 0) & ~self._minds_devices(rows) if self._has_devices else lasting > 0

    def _comes(self, before_ns: int) -> tuple[Ints, Ints, int]:
        """Return the times and rows of the next arrivals, and the latest end of the interval that they allow."""
        at, rows = self._arrivals.ahead(before_ns)
        if len(at) > MOST:
            return self._comes(int(at[MOST]))
        ordinary = self._ordinary(rows, self._kubelets.lifetime(rows))
        if np.count_nonzero(ordinary) < len(rows):
            return self._comes(int(at[ordinary.argmin()]))
        if self._kubelets.watched:
            # Assume that every pod starts as early as possible. A pod that stays pending can only fail later.
            waiting_ns = self._kubelets.foreseen(self._scheduler.waiting_rows, self._clock.now())
            before_ns = min(before_ns, waiting_ns, self._kubelets.foreseen(rows, at))
        return at, rows, before_ns

    def _ends(self, before_ns: int, heeded: Collection[int]) -> tuple[Ends, int]:
        """Take the next completions from the kubelets. Also return the latest end of the interval that they allow."""
        (at_ns, rows), before_ns = self._kubelets.take_before(before_ns)
        if self._has_devices:
            before_ns = int(at_ns[self._minds_devices(rows)].min(initial=before_ns))
        nodes = self._state.pod_node[rows].astype(np.int64)
        if heeded and not set(heeded).isdisjoint(nodes.tolist()):
            before_ns = int(at_ns[np.isin(nodes, [*heeded])].min(initial=before_ns))
        return Ends(at_ns, rows, np.zeros(len(rows), dtype=np.int64), nodes), before_ns

    def _pods(self, coming: Ints, some_may_wait: bool) -> Pods:
        """Return the columns of the arriving pods, followed by those of the pending pods."""
        state, queue, come = self._state, self._scheduler.queue, len(coming)
        rows = np.concatenate([coming, queue.rows])
        lasting, numbers = self._kubelets.lifetime(rows), np.zeros((4, len(rows)), dtype=np.int64)
        kind, refusals, since_ns, sequence = numbers[0], numbers[1], numbers[2], numbers[3]
        may_go = self._ordinary(rows, lasting)
        if len(rows) > come:
            refusals[come:], since_ns[come:], sequence[come:] = queue.refusals, queue.since_ns, queue.sequence
            may_go &= state.pod_owner[rows] < 0
        if some_may_wait:
            may_wait = state.plain(rows) & ~self._scheduler.helped_by_others_ever(rows)
        else:
            may_wait = np.zeros(len(rows), dtype=np.bool_)
        priority = state.pod_priority[rows].astype(np.int64)
        return Pods(rows, kind, lasting, priority, may_wait, may_go, refusals, since_ns, sequence)

    def _live(self, course: Course, templates: Sequence[NodeTemplate]) -> int:
        """Simulate as much of the interval as possible. Return the first time that was not simulated."""
        lived, ends = self._placer.live(course, templates), course.ends
        stop_ns = self._clock.now() if lived is None else lived.before_ns
        if len(ends.row) and ends.at_ns.item(-1) >= stop_ns:
            later = ends.at_ns.searchsorted(stop_ns)
            self._kubelets.put_back(ends.at_ns[later:], ends.row[later:])
        if lived is not None and len(lived.told.at_ns):
            self._take(course, lived)
        return stop_ns

    def _take(self, course: Course, lived: Lived) -> None:
        """Apply the result to the state and to the covered controllers."""
        told, pods = lived.told, course.pods
        verbs = told.verb.tobytes()
        if self._cloud is not None:
            self._cloud.join_ahead(verbs.count(JOINED))
        self._state.play(told.at_ns, _VERBS.take(told.verb), told.pod, told.node, force=self._force)
        self._clock.sleep_until(told.at_ns.item(-1))
        self._placer.settle()
        if BOUND in verbs:
            (bound,) = (told.verb == BOUND).nonzero()
            self._kubelets.started(told.pod[bound], told.at_ns[bound])
        self._arrivals.advance(verbs.count(ADDED))
        line, waiting = lived.line, self._scheduler.queue
        if len(line) or len(waiting):
            social = np.zeros(len(line), dtype=np.bool_)
            waiting = Waiting(
                pods.row[line], pods.sequence[line], pods.refusals[line], pods.since_ns[line], ~social, social
            )
        self._scheduler.lived(waiting, lived.sequence, lived.tried, lived.refused_ns, pods.row[lived.refused])
        self._kubelets.passed_over()
        self._workloads.passed_over()
