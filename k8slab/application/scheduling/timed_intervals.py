"""Hand the queues and the open decisions of a `TimedScheduler` to the fast-forward loop, and take them back.

The two versions of the scheduler are compared by `test_timed_schedulers_make_the_same_decisions`.
"""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from typing import Final

import numpy as np

from k8slab.application.scheduling.controller import UnschedulablePods, is_waiting
from k8slab.application.scheduling.timed import TimedScheduler
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import NEVER
from k8slab.kernels.python_calls import NO_CALL
from k8slab.kernels.runtime import decision_columns as columns
from k8slab.kernels.runtime.decision_columns import TimedDecisions
from k8slab.kernels.runtime.fast_forward_columns import FastForwardInput, FastForwardResult, IntervalPods
from k8slab.policies.engine.callback import Callback

# An interval has this many decisions, plus some for each of its pods.
_MIN_DECISIONS: Final = 2**14
_DECISIONS_PER_POD: Final = 4


class _Lengths(Callback):
    """Gives the loop the length of each decision."""

    def __init__(self, length_ns: Callable[[int], int], counts: Ints, report: Callable[[int], bool]) -> None:
        super().__init__(report)
        self._length_ns = length_ns
        self._counts = counts

    def _answer(self, request: int, subject: int, pod: int, now_ns: int) -> None:
        self._counts[columns.LENGTH_NS] = min(self._length_ns(1), NEVER)


class LoopedScheduler(TimedScheduler):
    """A timed scheduler whose steps `kernels/runtime/decisions.py` can run. Its policy has only built-in filters.

    constant_ns : the length of every decision, or None if `Decisions.length_ns` must be asked
    """

    constant_ns: int | None = None
    holds_pods_back = True

    @property
    def calls_python(self) -> bool:
        return self.constant_ns is None

    @property
    def queue(self) -> UnschedulablePods:
        """The unschedulable pods, then those that wait for a scheduler, and then those of the open decisions."""
        entries = self._waiting_entries()
        opened = [decision.proposal.rows.item(0) for decision in self.decisions.in_order()]
        rows = [entry[-1] for entry in entries] + opened
        queue = UnschedulablePods(**vars(self._unschedulable))
        sequence = np.array([entry[-2] for entry in entries] + [0] * len(opened), dtype=np.int64)
        failures = np.array([self._failures[row] for row in rows], dtype=np.int64)
        # The loop leaves each attempt to Python for which more than capacity matters.
        is_plain = np.ones(len(rows), dtype=np.bool_)
        queue.add(np.array(rows, dtype=np.int64), sequence, failures, 0, is_plain, ~is_plain)
        return queue

    def _waiting_entries(self) -> list[tuple[int, ...]]:
        """Return the entries of both heaps in the form of `_in_backoff`."""
        entries = [*((-1, *entry) for entry in self._active), *self._in_backoff]
        needs_node = self._needs_node(np.array([entry[-1] for entry in entries], dtype=np.int64))
        return [entry for entry, is_kept in zip(entries, needs_node.tolist(), strict=True) if is_kept]

    @contextmanager
    def in_loop(self, interval: FastForwardInput, report: Callable[[int], bool]) -> Iterator[FastForwardInput | None]:
        has_deleted_pod = not all(is_waiting(self._state, row) for row in self.decisions.open_pods)
        if has_deleted_pod or 2 * self._sequence > columns.SEQUENCE_LIMIT:
            yield None
            return
        decisions = self._for_loop(interval)
        lengths = _Lengths(self.decisions.length_ns, decisions.counts, report)
        with ExitStack() as stack:
            call = stack.enter_context(lengths.listening()) if self.calls_python else NO_CALL
            unschedulable = interval.queue[: len(self._unschedulable)]
            yield interval._replace(queue=unschedulable, decisions=decisions._replace(length=call))
        if lengths.error is not None:
            raise lengths.error

    def _for_loop(self, interval: FastForwardInput) -> TimedDecisions:
        """Return the loop's input. `interval.queue` has the pods of `queue`."""
        opened, binder = self.decisions.in_order(), self.decisions.binder
        pod_count = len(interval.pods.row)
        waiting, deciding = np.split(interval.queue[len(self._unschedulable) :], [-len(opened) or pod_count])
        windows = np.array([entry[0] for entry in self._waiting_entries()], dtype=np.int64)
        log = np.empty((_MIN_DECISIONS + _DECISIONS_PER_POD * pod_count, columns.LOG_COLUMNS), dtype=np.int64)
        for entry, decision, pod_index in zip(log, opened, deciding.tolist(), strict=False):
            entry[columns.END_NS] = decision.end_ns
            entry[columns.START_NS] = decision.start_ns
            entry[columns.POD] = pod_index
            entry[columns.NODE] = node = decision.proposal.nodes.item()
            entry[columns.OUTCOME] = columns.OPEN
            has_missed = node < 0 and self._has_room_after(self._state.changes(decision.version))
            entry[columns.FREEINGS_SEEN] = -1 if has_missed else 0
        counts = np.zeros(columns.COUNTERS, dtype=np.int64)
        counts[columns.LOGGED] = len(opened)
        counts[columns.LENGTH_NS] = self.constant_ns or 0
        conflicts = np.zeros(pod_count, dtype=np.int64)
        conflicts[interval.queue] = [binder.conflicts[row] for row in interval.pods.row[interval.queue].tolist()]
        return TimedDecisions(
            schedulers=self.decisions.count,
            seed=np.uint64(binder.seed),
            journal_rows=self._state.journal_moment[1],
            length=NO_CALL,
            counts=counts,
            waiting=np.column_stack([windows, waiting]),
            active=np.empty((2, pod_count), dtype=np.int64),
            in_backoff=np.empty((3, pod_count), dtype=np.int64),
            running=np.empty((2, pod_count), dtype=np.int64),
            log=log,
            conflicts=conflicts,
            position=conflicts[:0],
        )

    def apply_fast_forward(self, interval: FastForwardInput, result: FastForwardResult, version: int) -> None:
        loop, pods = interval.decisions, interval.pods
        assert loop is not None
        # The first failures are reported below, in one sequence with the conflicts.
        super().apply_fast_forward(interval, result._replace(failed=result.failed[:0]), version)
        first_failures = set(pods.row[result.failed].tolist())
        log = loop.log[: loop.counts[columns.LOGGED]]
        for row, end_ns in self.decisions.adopt(log, pods.row):
            if row in first_failures:
                first_failures.remove(row)
                self._emit_failed(np.array([row]), end_ns)

        active = loop.active[1, : loop.counts[columns.ACTIVE]]
        windows, _, in_backoff = loop.in_backoff[:, : loop.counts[columns.IN_BACKOFF]]
        self._active = _entries(pods, active)
        self._in_backoff = _entries(pods, in_backoff, windows)
        held = np.concatenate([active, in_backoff, log[log[:, columns.OUTCOME] == columns.OPEN, columns.POD]])
        self._failures = dict(zip(pods.row[held].tolist(), pods.failures[held].tolist(), strict=True))
        self._hand_out(result.last_ns)  # The loop can end before it has begun all decisions of its last step.


def _entries(pods: IntervalPods, indices: Ints, *leading: Ints) -> list[tuple[int, ...]]:
    """Return the heap entries of some pods. They sort as the loop's do, so its heaps remain heaps."""
    fields = *leading, -pods.priority[indices], pods.sequence[indices], pods.row[indices]
    return list(zip(*(field.tolist() for field in fields), strict=True))
