"""The decisions of schedulers that take time: those that are open, their bindings, and the record of all."""

from array import array
from collections import deque
from collections.abc import Callable, Sequence
from heapq import heappop, heappush
from typing import Final, NamedTuple, Protocol

import numpy as np

from k8slab.application.scheduling.controller import SchedulingController, is_waiting
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.metrics.run_tables import emit_event
from k8slab.domain.ports import Change, ClusterStatePort, EventSinkPort
from k8slab.units import format_duration

# What became of a pod in a decision. It stays OPEN if the run ends first, or if the pod is deleted.
OPEN, BOUND, CONFLICT, NO_NODE = range(4)
CONFLICT_EVENT: Final = "BindConflict"


class Proposal(NamedTuple):
    """The answer of a policy, which reserves nothing.

    rows, nodes : int64[n]  the pods in the order of binding, and the node of each or -1
    devices     : by pod, the units of each GPU, if the policy chooses them
    moment      : the time and the length of the journal when the policy was asked
    """

    rows: Ints
    nodes: Ints
    devices: dict[int, Ints]
    moment: tuple[int, int]


class LateBinderPort(Protocol):
    """Separates the choice of nodes from the binding. The implementation is in simulation.runtime.late_binding."""

    def propose(self, pod_rows: Ints, scheduler: int) -> Proposal:
        """Ask the policy for the nodes of pending pods."""

    def bind(self, proposal: Proposal, version: int) -> Mask:
        """Bind, and return, the pods that still pass the filters. `version` is that of the state at the proposal."""


class Decision(NamedTuple):
    """An open decision. `first` is the position of its first pod in the `DecisionLog`."""

    end_ns: int
    first: int
    start_ns: int
    version: int
    scheduler: int
    proposal: Proposal


class DecisionLog:
    """The columns of all decisions, in the order of their start.

    start_ns, end_ns, journal_row : one entry for each decision
    pod, decision, outcome        : one entry for each pod of each decision
    """

    def __init__(self) -> None:
        self.start_ns, self.end_ns, self.journal_row = array("q"), array("q"), array("q")
        self.pod, self.decision, self.outcome = array("q"), array("q"), array("b")


class Decisions:
    """The work of `count` schedulers. A `SchedulingController` owns the queue, and hands them its pods.

    length_ns : returns the length of a decision about some number of pods
    """

    def __init__(
        self,
        state: ClusterStatePort,
        sink: EventSinkPort,
        binder: LateBinderPort,
        count: int,
        length_ns: Callable[[int], int],
    ) -> None:
        self.count = count
        self.log = DecisionLog()
        self._state = state
        self._sink = sink
        self._binder = binder
        self._length_ns = length_ns
        # A heap, and the pods in it.
        self._open: list[Decision] = []
        self.open_pods: set[int] = set()
        # The schedulers that have finished a decision, longest idle first, and the number that have begun any.
        self._idle: deque[int] = deque()
        self._used = 0
        # By pod whose last attempt found no node, the start of that attempt. A pod stays here during its retry.
        self.failed_ns: dict[int, int] = {}
        self._unschedulable: Ints | None = None

    @property
    def idle(self) -> int:
        """The number of schedulers without a decision."""
        return self.count - len(self._open)

    @property
    def next_ns(self) -> int:
        """The time at which the next decision ends, or NEVER."""
        return self._open[0].end_ns if self._open else NEVER

    @property
    def unschedulable(self) -> Ints:
        """int64[W]: the pods of `failed_ns`. It is the same object until they or their nominations change."""
        if self._unschedulable is None:
            self._unschedulable = np.fromiter(self.failed_ns, np.int64, len(self.failed_ns))
        return self._unschedulable

    def follow(self, changes: Sequence[Change]) -> None:
        """Forget the failures of the pods that no longer need a node."""
        for change in changes:
            if change.event_type == "NOMINATED":
                self._unschedulable = None
            for row in self.failed_ns.keys() & change.pod_rows.tolist():
                if not is_waiting(self._state, row):
                    self._clear_failure(row)

    def note_failures(self, rows: list[int], start_ns: int) -> list[int]:
        """Record that an attempt found no node for these pods. Return those whose previous attempt did not fail."""
        new = [row for row in rows if row not in self.failed_ns]
        self.failed_ns.update(dict.fromkeys(rows, start_ns))
        if new:
            self._unschedulable = None
        return new

    def _clear_failure(self, row: int) -> None:
        if self.failed_ns.pop(row, None) is not None:
            self._unschedulable = None

    def begin(self, rows: Ints, now_ns: int) -> None:
        """Let the scheduler that has been idle for longest decide about some pods."""
        if self._used < self.count:
            scheduler, self._used = self._used, self._used + 1
        else:
            scheduler = self._idle.popleft()
        proposal = self._binder.propose(rows, scheduler)
        end_ns = min(now_ns + self._length_ns(len(rows)), NEVER - 1)
        log, pods = self.log, proposal.rows.tolist()
        heappush(self._open, Decision(end_ns, len(log.pod), now_ns, self._state.version, scheduler, proposal))
        self.open_pods.update(pods)
        log.pod.extend(pods)
        log.decision.extend([len(log.start_ns)] * len(pods))
        log.outcome.extend([OPEN] * len(pods))
        log.start_ns.append(now_ns)
        log.end_ns.append(end_ns)
        log.journal_row.append(proposal.moment[1])

    def repeats_failure(self) -> int:
        """Return the pod of the next decision to end, if that only fails again on an unchanged state, or else -1."""
        decision = self._open[0]
        rows, nodes = decision.proposal.rows, decision.proposal.nodes
        is_failure = len(rows) == 1 and nodes.item() < 0 and decision.version == self._state.version
        return rows.item() if is_failure and rows.item() in self.failed_ns else -1

    def finish_next(self) -> tuple[Decision, list[int], list[int]]:
        """Bind the next decision to end. Return it, its pods that had a conflict, and those without a node."""
        decision = heappop(self._open)
        self._idle.append(decision.scheduler)
        proposal = decision.proposal
        is_bound = self._binder.bind(proposal, decision.version).tolist()
        conflicts, failed = [], []
        for index, (row, node) in enumerate(zip(proposal.rows.tolist(), proposal.nodes.tolist(), strict=True)):
            self.open_pods.discard(row)
            if is_bound[index]:
                outcome = BOUND
            elif not is_waiting(self._state, row):
                outcome = OPEN
            elif node >= 0:
                outcome = CONFLICT
                conflicts.append(row)
                self._emit_conflict(row, node, decision)
            else:
                outcome = NO_NODE
                failed.append(row)
            self.log.outcome[decision.first + index] = outcome
            if outcome != NO_NODE:
                self._clear_failure(row)
        return decision, conflicts, failed

    def _emit_conflict(self, row: int, node: int, decision: Decision) -> None:
        detail = f"the node no longer fit after {format_duration(decision.end_ns - decision.start_ns)}"
        emit_event(self._sink, decision.end_ns, SchedulingController.name, CONFLICT_EVENT, detail, pod=row, node=node)
