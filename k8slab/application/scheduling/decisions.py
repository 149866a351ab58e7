"""The decisions of schedulers that take time: those that are open, their bindings, and the record of all."""

from array import array
from collections import Counter, deque
from collections.abc import Callable, Iterator, Sequence
from heapq import heapify, heappop, heappush
from itertools import compress
from operator import attrgetter
from typing import Final, NamedTuple, Protocol

import numpy as np

from k8slab.application.scheduling.controller import SchedulingController, is_waiting
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.metrics.run_tables import emit_event
from k8slab.domain.ports import Change, ClusterStatePort, EventSinkPort
from k8slab.kernels.runtime import decision_columns as columns
from k8slab.kernels.runtime.decision_columns import BOUND, CONFLICT, NO_NODE, OPEN
from k8slab.units import format_duration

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

    @property
    def seed(self) -> int:
        """The seed of random ties."""

    @property
    def conflicts(self) -> Counter[int]:
        """By pod, the proposals that could not be bound."""

    def version_at(self, journal_row: int) -> int:
        """Return the latest version whose changes include all rows of the journal from this one on.

        The loop's bindings of one time are one change, even if a decision began between them.
        """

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
    def binder(self) -> LateBinderPort:
        """What asks the policy and binds the pods."""
        return self._binder

    def length_ns(self, pods: int) -> int:
        """Return the length of a new decision about some number of pods."""
        return self._length_ns(pods)

    def in_order(self) -> list[Decision]:
        """Return the open decisions in the order of their start."""
        return sorted(self._open, key=attrgetter("first"))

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
        scheduler = self._next_scheduler()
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

    def _next_scheduler(self) -> int:
        if self._used == self.count:
            return self._idle.popleft()
        self._used += 1
        return self._used - 1

    def adopt(self, entries: Ints, pod_rows: Ints) -> Iterator[tuple[int, int]]:
        """Take over `TimedDecisions.log`, whose bindings the state has. Yield the pod and the end of each failure.

        The schedulers get other numbers than in single steps. Only a policy that samples nodes tells them apart.
        """
        known, log = self.in_order(), self.log
        rows = pod_rows[entries[:, columns.POD]]
        new = entries[len(known) :]
        first_position = len(log.pod) - len(known)
        for decision, outcome in zip(known, entries[: len(known), columns.OUTCOME].tolist(), strict=True):
            log.outcome[decision.first] = outcome
        log.decision.extend(range(len(log.start_ns), len(log.start_ns) + len(new)))
        log.pod.frombytes(rows[len(known) :].tobytes())
        log.outcome.frombytes(new[:, columns.OUTCOME].astype(np.int8).tobytes())
        log.start_ns.frombytes(new[:, columns.START_NS].tobytes())
        log.end_ns.frombytes(new[:, columns.END_NS].tobytes())
        log.journal_row.frombytes(new[:, columns.JOURNAL_ROW].tobytes())

        is_open = entries[:, columns.OUTCOME] == OPEN
        self._open = list(compress(known, is_open))
        self._idle.extend(decision.scheduler for decision in compress(known, ~is_open))
        for at in (len(known) + np.flatnonzero(is_open[len(known) :])).tolist():
            start_ns, end_ns, journal_row, _, node, *_ = entries[at].tolist()
            proposal = Proposal(rows[at : at + 1].copy(), np.array([node]), {}, (start_ns, journal_row))
            version = self._binder.version_at(journal_row)
            self._open.append(
                Decision(end_ns, first_position + at, start_ns, version, self._next_scheduler(), proposal)
            )
        heapify(self._open)
        self.open_pods = set(rows[is_open].tolist())

        (ended,) = (~is_open).nonzero()
        ended = ended[entries[ended, columns.END_NS].argsort(kind="stable")]
        fields = entries[ended][:, [columns.START_NS, columns.END_NS, columns.NODE, columns.OUTCOME]].T.tolist()
        for row, start_ns, end_ns, node, outcome in zip(rows[ended].tolist(), *fields, strict=True):
            if outcome == NO_NODE:
                self.note_failures([row], start_ns)
                yield row, end_ns
                continue
            self._clear_failure(row)
            if outcome == CONFLICT:
                self._binder.conflicts[row] += 1
                self._emit_conflict(row, node, start_ns, end_ns)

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
                self._emit_conflict(row, node, decision.start_ns, decision.end_ns)
            else:
                outcome = NO_NODE
                failed.append(row)
            self.log.outcome[decision.first + index] = outcome
            if outcome != NO_NODE:
                self._clear_failure(row)
        return decision, conflicts, failed

    def _emit_conflict(self, row: int, node: int, start_ns: int, end_ns: int) -> None:
        detail = f"the node no longer fit after {format_duration(end_ns - start_ns)}"
        emit_event(self._sink, end_ns, SchedulingController.name, CONFLICT_EVENT, detail, pod=row, node=node)
