"""The scheduler of simulations: places pending pods in batches, and retries unschedulable ones after events."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Final, Protocol, runtime_checkable

import numpy as np

from k8slab.application.runtime.calendar import Rank
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.models import POD_PHASES, PodPhase
from k8slab.domain.pod_spec import PodSpec
from k8slab.domain.ports import OF_CONTAINERS, Change, ClusterStatePort, EventSinkPort
from k8slab.domain.scheduling.queueing import Backoff
from k8slab.domain.scheduling.queueing.backoff import WINDOW_NS
from k8slab.domain.scheduling.queueing.queue import LEFTOVER_AFTER_NS, LEFTOVER_EVERY_NS
from k8slab.kernels.runtime.fast_forward_columns import Rules

_PENDING: Final = POD_PHASES.index(PodPhase.PENDING)
_FREES: Final = ("UNBOUND", "FINISHED", "POD_REMOVED")
_NODES: Final = ("NODE_ADDED", "NODE_STATE", "NODE_UPDATED")
_COMES: Final = ("POD_ADDED", "UNBOUND")
# Event types that can make pods with required pod affinity or hard spread schedulable.
_GATHERS: Final = ("BOUND", "NODE_REMOVED")
_BLOCK: Final = 64
# The backoff table's length. An int64 backoff has reached its maximum after this many failures.
_REFUSALS: Final = 64
_NO_ROWS: Final[Ints] = np.zeros(0, dtype=np.int64)


class PlacerPort(Protocol):
    """Chooses nodes for pods. The implementation is in k8slab.policies.incremental.placer."""

    def place(self, pod_rows: Ints) -> Ints:
        """Place pods in order, and return the node row of each, int64[n]; -1 if no node fits."""

    def forget(self, pod_rows: Ints) -> None:
        """Undo the placement of these pods of the latest batch, which will not be bound."""


@runtime_checkable
class DeviceChooser(Protocol):
    """A placer that also chooses each pod's GPU devices."""

    def devices(self, pod_rows: Ints) -> Ints | None:
        """Return the GPU units, int64[n, D], chosen for pods of the last batch; None for the state's default rule."""


class Waiting:
    """The unschedulable pods, as columns, in the order in which they were requeued.

    rows          : int64[W]
    sequence      : int64[W]  the sequence number of each pod's latest requeue
    failures      : int64[W]  the number of failed attempts
    since_ns      : int64[W]  the time of the latest failure; ascending, because a pod that fails again moves to the end
    capacity_only : bool[W]   the pod waits only for free capacity, or for pods with anti-affinity to it to leave
    needs_peers   : bool[W]   the pod has required pod affinity or hard spread, so a binding may make it schedulable
    """

    def __init__(
        self,
        rows: Ints = _NO_ROWS,
        sequence: Ints = _NO_ROWS,
        refusals: Ints = _NO_ROWS,
        since_ns: Ints = _NO_ROWS,
        plain: Mask | None = None,
        social: Mask | None = None,
    ) -> None:
        self.rows, self.sequence, self.refusals, self.since_ns = rows, sequence, refusals, since_ns
        self.plain = np.zeros(len(rows), dtype=np.bool_) if plain is None else plain
        self.social = np.zeros(len(rows), dtype=np.bool_) if social is None else social

    def __len__(self) -> int:
        return len(self.rows)

    def keep(self, mask: Mask) -> None:
        """Drop the pods that are not in the mask."""
        self.rows, self.sequence = self.rows[mask], self.sequence[mask]
        self.refusals, self.since_ns = self.refusals[mask], self.since_ns[mask]
        self.plain, self.social = self.plain[mask], self.social[mask]

    def add(
        self, rows: Ints, sequence: Ints, refusals: Ints, since_ns: int | Ints, plain: Mask, social: Mask
    ) -> None:
        """Append pods that failed at `since_ns`."""
        self.rows = np.concatenate([self.rows, rows])
        self.sequence = np.concatenate([self.sequence, sequence])
        self.refusals = np.concatenate([self.refusals, refusals])
        self.since_ns = np.concatenate([self.since_ns, np.full(len(rows), since_ns)])
        self.plain = np.concatenate([self.plain, plain])
        self.social = np.concatenate([self.social, social])


class SchedulingController:
    """A columnar version of kube-scheduler's queue, which tries each time step's pods as a batch.

    It follows the rules of domain.scheduling.queueing for pods that are limited only by capacity and node state. Pods
    are ordered by priority, then by time in the queue. An unschedulable pod is retried when a pod releases resources,
    when a node is added or changed, or after five minutes. Pods with required pod affinity or hard spread are also
    retried after any binding, including those of this controller.

    A pod without inter-pod constraints can fit only on a node that has changed. If none of those has enough free
    capacity, the retry counts as failed without calling the placer. This shortcut does not apply after five minutes, or
    when a pod with anti-affinity has left, since that can open other nodes too.

    Parameters
    ----------
    state : ClusterStatePort
        The cluster.
    placer : PlacerPort
        Chooses the nodes.
    sink : EventSinkPort
        Receives a FailedScheduling event at each pod's first failure.
    backoff : Backoff, optional
        The backoff after a failure. Pods in backoff are tried after all others, but in the same time step, because the
        active queue is then empty.
    force : bool, default False
        Bind even if a node would be overcommitted, for policies that do not check capacity.
    capacity_only : bool, default True
        Whether pods without a spec depend only on capacity, node state and other pods' anti-affinity.

    Attributes
    ----------
    preempt : callable or None
        If set, it is called with the unschedulable pods, in order, and the time; see application.scheduling.preemptor.
        Pods behind a possible preemptor are placed only after this call.
    may_ever_help : callable or None
        If set, it returns the pods for which preemption could ever succeed. The others need no call of `preempt`.
    """

    name = "scheduler"
    rank: int = Rank.SCHEDULING

    def __init__(
        self,
        state: ClusterStatePort,
        placer: PlacerPort,
        sink: EventSinkPort,
        *,
        backoff: Backoff | None = None,
        force: bool = False,
        by_room: bool = True,
    ) -> None:
        self.preempt: Callable[[Ints, int], object] | None = None
        self.may_ever_help: Callable[[Ints], Mask] | None = None
        self._state = state
        self._placer = placer
        self._chooser = placer if isinstance(placer, DeviceChooser) else None
        self._sink = sink
        self._backoff = backoff if backoff is not None else Backoff()
        self._force = force
        self._by_room = by_room
        self._spans: Ints = np.array([self._backoff.duration_ns(n) for n in range(_REFUSALS)], dtype=np.int64)
        self._waiting = Waiting()
        self._fresh = state.pending_rows()
        self._sequence = len(self._fresh)
        self._tried = 0
        self._helped = False
        self._seen = 0 if len(self._fresh) else state.version

    @property
    def attempts(self) -> int:
        """The number of scheduling attempts so far."""
        return self._tried

    @property
    def waiting(self) -> int:
        """The number of unschedulable pods."""
        return len(self._waiting)

    @property
    def waiting_rows(self) -> Ints:
        """int64[W]: the unschedulable pods, in the order in which they were requeued."""
        return self._waiting.rows

    @property
    def queue(self) -> Waiting:
        """The unschedulable pods as columns, for fast-forwarding. Callers must not modify it."""
        return self._waiting

    @property
    def sequence(self) -> int:
        """The sequence number of the next requeued pod."""
        return self._sequence

    def rules(self, down: Mask) -> Rules:
        """Return the retry rules for the fast-forward kernel. For `down`, bool[d], see `Rules`."""
        return Rules(
            self._spans, WINDOW_NS, self._backoff.max_ns != 0, LEFTOVER_AFTER_NS, LEFTOVER_EVERY_NS, down
        )

    def helped_by_others_going(self, pod_rows: Ints) -> Mask:
        """Return which pods, bool[n], might preempt if they fail. False positives are possible."""
        if self.preempt is None:
            return np.zeros(len(pod_rows), dtype=np.bool_)
        return np.asarray(self._state.pod_priority[pod_rows] > self._state.lowest_priority)

    def helped_by_others_ever(self, pod_rows: Ints) -> Mask:
        """Like `may_preempt`, but valid for as long as no other pods arrive and no node changes."""
        helped = self.helped_by_others_going(pod_rows)
        if self.may_ever_help is not None and np.count_nonzero(helped):
            helped &= self.may_ever_help(pod_rows)
        return helped

    def lived(self, waiting: Waiting, sequence: int, tried: int, refused_ns: Ints, refused: Ints) -> None:
        """Adopt the result of a fast-forward interval.

        That is the new queue and sequence number, the number of attempts made, and the times and rows of the pods that
        failed for the first time.
        """
        self._waiting = waiting
        self._sequence = sequence
        self._tried += tried
        if len(refused):
            self._tell_refused(refused, refused_ns)
        self._seen = self._state.version

    def next_ns(self, now_ns: int) -> int | None:
        if self._state.version != self._seen:
            return now_ns
        return self._leftover_ns() if len(self._waiting.rows) else None

    def run_once(self, now_ns: int) -> None:
        changes, version = self._state.changes(self._seen), self._state.version
        if not len(self._fresh) and self._concern_nobody(changes, now_ns):
            self._seen = version
            return
        self._helped = False
        fresh = self._came(changes)
        self._forget_those_who_need_no_node()
        if not len(self._waiting):
            if len(fresh):
                self._try(self._in_turn(fresh), np.zeros(len(fresh), dtype=np.int64), now_ns)
        else:
            self._with_those_who_wait(fresh, changes, now_ns)
        # A pod may have failed before a later binding, preemption or cleared nomination that helps it. Leaving those
        # changes unread retries it in the next round of this time step.
        again = self._helped or (np.count_nonzero(self._waiting.social) and _gathers(self._state.changes(version)))
        self._seen = version if again else self._state.version

    # -- selecting pods --------------------------------------------------------------

    def _concern_nobody(self, changes: Iterable[Change], now_ns: int) -> bool:
        verbs = {change.verb for change in changes}
        if not len(self._waiting):
            return verbs.isdisjoint(_COMES)
        return verbs <= OF_CONTAINERS and now_ns < self._leftover_ns()

    def _came(self, changes: Sequence[Change]) -> Ints:
        """Return the pods that have become pending since the last run."""
        came = [self._fresh, *(change.pod_rows for change in changes if change.verb in _COMES)]
        self._fresh = _NO_ROWS
        rows = np.concatenate(came) if len(came) > 1 else came[0]
        return self._still_wait(rows) if len(rows) else rows

    def _still_wait(self, rows: Ints) -> Ints:
        """Return those of these pods that still need a node, without duplicates, in arrival order."""
        if len(rows) > 1:
            rows = np.array([*dict.fromkeys(rows.tolist())], dtype=np.int64)
        return np.asarray(rows[self._needs_a_node(rows)])

    def _needs_a_node(self, rows: Ints) -> Mask:
        state = self._state
        waits = state.pod_alive[rows] & (state.pod_phase[rows] == _PENDING) & (state.pod_node[rows] < 0)
        return np.asarray(waits & (state.pod_leaving[rows] == 0))

    def _forget_those_who_need_no_node(self) -> None:
        if len(self._waiting):
            needs = self._needs_a_node(self._waiting.rows)
            if np.count_nonzero(needs) < len(needs):
                self._waiting.keep(needs)

    def _in_turn(self, fresh: Ints) -> Ints:
        """Order new pods by descending priority, then by arrival."""
        self._sequence += len(fresh)
        return fresh if len(fresh) == 1 else fresh[(-self._priority(fresh)).argsort(kind="stable")]

    def _priority(self, rows: Ints) -> Ints:
        return self._state.pod_priority[rows].astype(np.int64)

    def _with_those_who_wait(self, fresh: Ints, changes: Sequence[Change], now_ns: int) -> None:
        """Try the new pods, and the unschedulable pods that an event may help or that timed out."""
        waiting = self._waiting
        changed = self._changed(changes)
        late = self._too_late(now_ns)
        released = any(change.verb == "NOMINATED" and bool((change.node_rows < 0).any()) for change in changes)
        back = late | (len(changed) > 0) | released | (_gathers(changes) & waiting.social)
        if not np.count_nonzero(back):
            if len(fresh):
                self._try(self._in_turn(fresh), np.zeros(len(fresh), dtype=np.int64), now_ns)
            return
        mine = np.arange(self._sequence, self._sequence + len(fresh))
        self._sequence += len(fresh)
        rows = np.concatenate([fresh, waiting.rows[back]])
        sequence = np.concatenate([mine, waiting.sequence[back]])
        refusals = np.concatenate([np.zeros(len(fresh), dtype=np.int64), waiting.refusals[back]])
        window = np.concatenate([np.full(len(fresh), -1), self._backs_off(back, now_ns)])
        may_fit = late[back] | released | self._may_fit(back, changed) | self._lets_others_in(changes)
        ask = np.concatenate([np.ones(len(fresh), dtype=np.bool_), may_fit])
        waiting.keep(~back)
        order = np.lexsort((sequence, -self._priority(rows), window))
        self._try(rows[order], refusals[order], now_ns, ask[order])

    def _changed(self, changes: Iterable[Change]) -> Ints:
        """Return the nodes that were added or changed, or on which a pod released resources or was updated."""
        found = [change.node_rows for change in changes if change.verb in _FREES or change.verb in _NODES]
        updated = [change.pod_rows for change in changes if change.verb == "POD_UPDATED"]
        found += [self._state.pod_node[rows].astype(np.int64) for rows in updated]
        return np.array([*{node for nodes in found for node in nodes.tolist()} - {-1}], dtype=np.int64)

    def _lets_others_in(self, changes: Iterable[Change]) -> bool:
        """Return whether a pod with anti-affinity has left, which can open nodes other than its own."""
        gone = np.concatenate([_NO_ROWS, *(change.pod_rows for change in changes if change.verb in _FREES)])
        # Most pods have no inter-pod constraints, and this check is cheap.
        gone = gone[~self._state.plain(gone)]
        if not len(gone):
            return False
        specs = self._state.pod_columns(gone).specs
        return any(specs.values[code].anti_affinity for code in np.unique(specs.codes).tolist())

    def _may_fit(self, back: Mask, changed: Ints) -> Mask:
        """Return which retried pods, bool[n], fit on a changed node or depend on more than capacity."""
        state, waiting = self._state, self._waiting
        free = state.allocatable[:, changed] - state.requested[:, changed]
        request = state.pod_request[waiting.rows[back]]
        fits = np.zeros(len(request), dtype=np.bool_)
        # Work in blocks: a thousand changed nodes times all unschedulable pods would need a large array.
        for first in range(0, len(changed), _BLOCK):
            part = free[:, first : first + _BLOCK]
            fits |= ((request[:, :, None] <= part) | (request[:, :, None] == 0)).all(axis=1).any(axis=1)
        return np.asarray(fits | ~waiting.plain[back])

    def _backs_off(self, back: Mask, now_ns: int) -> Ints:
        """Return the second, int64[n], in which each pod's backoff ends; -1 if it ended in an earlier one."""
        refusals = self._waiting.refusals[back]
        window = (self._waiting.since_ns[back] + self._spans.take(refusals, mode="clip")) // WINDOW_NS
        over = (window < now_ns // WINDOW_NS) | (self._backoff.max_ns == 0)
        return np.where(over, -1, window)

    def _too_late(self, now_ns: int) -> Mask:
        tick = now_ns - now_ns % LEFTOVER_EVERY_NS
        return np.asarray(tick - self._waiting.since_ns > LEFTOVER_AFTER_NS)

    def _leftover_ns(self) -> int:
        past = self._waiting.since_ns.item(0) + LEFTOVER_AFTER_NS
        return (past // LEFTOVER_EVERY_NS + 1) * LEFTOVER_EVERY_NS

    # -- attempts ----------------------------------------------------------------------

    def _try(self, rows: Ints, refusals: Ints, now_ns: int, ask: Mask | None = None) -> None:
        """Place pods in order. `eligible`, bool[n], marks those that may fit; by default all."""
        self._tried += len(rows)
        done, many = 0, len(rows)
        while done < len(rows):
            part = slice(done, done + many)
            settled = self._try_some(rows[part], refusals[part], now_ns, None if ask is None else ask[part])
            # Adapt the batch size, so that little work is discarded when preemption keeps cutting batches short.
            done, many = done + settled, 2 * settled

    def _try_some(self, rows: Ints, refusals: Ints, now_ns: int, ask: Mask | None) -> int:
        """Place pods until a preemption changes the state, and return the number of pods that were handled."""
        if ask is None:
            nodes = self._placer.place(rows)
        else:
            nodes = np.full(len(rows), -1, dtype=np.int64)
            if np.count_nonzero(ask):
                nodes[ask] = self._placer.place(rows[ask])
        placed = nodes >= 0
        if np.count_nonzero(placed) == len(rows):
            self._bind(rows, nodes)
            return len(rows)
        first = 0
        for stop in self._turns(rows, placed):
            here = slice(first, stop)
            if self._settle(rows[here], nodes[here], refusals[here], now_ns) and stop < len(rows):
                self._placer.forget(rows[stop:][placed[stop:]])
                return stop
            first = stop
        return len(rows)

    def _bind(self, rows: Ints, nodes: Ints) -> None:
        devices = None if self._chooser is None else self._chooser.devices(rows)
        self._state.bind(rows, nodes, devices=devices, force=self._force)

    def _turns(self, rows: Ints, placed: Mask) -> list[int]:
        """Return the batch's split points: before the first placed pod after each possible preemptor, and the end."""
        helped = self.helped_by_others_going(rows) & ~placed
        if not np.count_nonzero(helped):
            return [len(rows)]
        refused, got_one = np.flatnonzero(helped), np.append(np.flatnonzero(placed), len(rows))
        turns: list[int] = np.unique(np.append(got_one[np.searchsorted(got_one, refused)], len(rows))).tolist()
        return turns

    def _settle(self, rows: Ints, nodes: Ints, refusals: Ints, now_ns: int) -> bool:
        """Bind the placed pods and requeue the others. Return whether preemption changed the state."""
        placed = nodes >= 0
        if np.count_nonzero(placed):
            self._bind(rows[placed], nodes[placed])
        if np.count_nonzero(placed) == len(rows):
            return False
        self._wait(rows[~placed], refusals[~placed] + 1, now_ns)
        if self.preempt is None:
            return False
        version = self._state.version
        self.preempt(rows[~placed], now_ns)
        helped = self._state.version != version
        self._helped |= helped
        return helped

    def _wait(self, rows: Ints, refusals: Ints, now_ns: int) -> None:
        new = rows[refusals == 1]
        if len(new):
            self._tell_refused(new, now_ns)
        sequence = np.arange(self._sequence, self._sequence + len(rows))
        self._sequence += len(rows)
        plain = self._state.plain(rows)
        social = np.full(len(rows), not self._by_room)
        if not plain.all():
            specs = self._state.pod_columns(rows[~plain]).specs
            social[~plain] |= np.array([_is_social(spec) for spec in (*specs.values, None)])[specs.codes]
        self._waiting.add(rows, sequence, refusals, now_ns, plain & self._by_room, social)

    def _tell_refused(self, rows: Ints, at_ns: int | Ints) -> None:
        self._sink.emit(
            "events", time_ns=at_ns, controller=self.name, event="FailedScheduling", pod_row=rows, node_row=-1,
            detail="no node fits",
        )  # fmt: skip


def _gathers(changes: Iterable[Change]) -> bool:
    return any(change.verb in _GATHERS for change in changes)


def _is_social(spec: PodSpec | None) -> bool:
    return spec is not None and bool(spec.affinity or any(one.hard for one in spec.spread))
