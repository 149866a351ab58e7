"""The scheduling loop of one term of leadership on a real cluster. Only its thread touches the cache and the queue.

Other threads put the watched objects and the API server's answers into an inbox. Each step applies those messages to
the cache, pops a batch of pending pods, and starts to bind the pods that fit. A pod that does not fit is diagnosed
afterwards: the loop explains the failure and, if the policy preempts, looks for victims.

A gang is a group of pods that must start together. Its peers are those of its pods that already have a node.
"""

import logging
import queue
import threading
from collections import Counter
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Final

from k8slab.application.cluster_scheduler.binder import NO_NOMINATION, Answer, Binder
from k8slab.application.cluster_scheduler.bindings import Bindings
from k8slab.application.cluster_scheduler.feed import Feed, Listed
from k8slab.application.cluster_scheduler.placing import CachePlacer, Diagnosis
from k8slab.application.cluster_scheduler.ports import Cache, Gang, PodEntry
from k8slab.application.cluster_scheduler.preemptions import Preemptions
from k8slab.application.cluster_scheduler.queue import PendingQueue
from k8slab.application.cluster_scheduler.volumes import choose_volumes
from k8slab.application.scheduling.observer import AttemptResult, SchedulerObserver
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.ports import TimePort
from k8slab.domain.ports.object_store import ObjectKey, ObjectSourcePort, WatchEvent
from k8slab.units import counted

Message = Listed | WatchEvent | Answer | Exception
Inbox = queue.SimpleQueue[Message]

_LOG: Final = logging.getLogger("k8slab")
_TICK_S: Final = 0.1
# How long to wait for queued writes when the loop is stopped, and when it has finished its work.
_STOP_TIMEOUT_S: Final = 5.0
_DONE_TIMEOUT_S: Final = 120.0
_BATCH: Final = 256
# Few enough that a new pod of high priority does not wait long behind decisions that were already made.
_MAX_IN_FLIGHT: Final = 2 * _BATCH
# A pod that stays unschedulable gets a new explanation at most this often, and a repeated Event at most this often.
_EXPLAIN_INTERVAL_NS: Final = 30 * SECOND_NS
_REPEAT_INTERVAL_NS: Final = 300 * SECOND_NS
# The time after which a step leaves further gangs, and further failed pods, to the next step.
_STEP_NS: Final = SECOND_NS
_DIAGNOSIS_NS: Final = SECOND_NS // 4
_LISTING_NOTICE_NS: Final = 10 * SECOND_NS
# How long a gang without a minimum count waits for further pods after its newest pod has entered the queue.
GANG_PAUSE_NS: Final = 3 * SECOND_NS


class SchedulingLoop:
    """Fills an empty cache and schedules its pending pods. Without a binder, it only logs its decisions.

    `attempts` counts the attempts by result. `busy_since_ns` is when the current step began, or 0 between steps.
    """

    def __init__(
        self,
        cache: Cache,
        placer: CachePlacer,
        inbox: Inbox,
        binder: Binder | None,
        clock: TimePort,
        observer: SchedulerObserver | None,
        attempts: Counter[AttemptResult],
    ) -> None:
        self._cache = cache
        self._placer = placer
        self._inbox = inbox
        self._binder = binder
        self._clock = clock
        self._observer = observer
        self._attempts = attempts
        self._queue = PendingQueue()
        self._bindings = Bindings(cache, self._queue, binder, clock, self._count, self._report_error)
        self._preemptions = Preemptions(cache, binder, self._bindings, observer, self._report_error)
        # The kinds of objects whose first list has not arrived yet. Scheduling starts when the set is empty.
        self._unlisted = {*cache.kinds, *(["PodDisruptionBudget"] if placer.preempts else [])}
        # The pods whose last attempt failed, and that wait for `_diagnose`.
        self._undiagnosed: set[ObjectKey] = set()
        self._listed_ns = 0  # when the pods of the first list entered the queue; 0 until the first `_sync`
        self.busy_since_ns = 0
        self._next_flush_ns = 0  # when `_step` next advances the bindings and flushes the queue
        self._started_ns = 0  # when `_schedule` began the current batch
        self._postponed_until_ns = 0  # when the last postponed gang is due; `_step` resets it after that time

    def run(self, source: ObjectSourcePort, keep_running: Callable[[], bool], *, once: bool) -> bool:
        """Schedule while `keep_running` is true. With `once`, return True as soon as no pod is left to try."""
        stop = threading.Event()
        is_done = False
        try:
            for kind in sorted(self._unlisted):
                Feed(source, kind, self._inbox.put, stop, kind in self._cache.optional_kinds).start()
            self._wait_for_lists(keep_running)
            while not is_done and keep_running():
                self.busy_since_ns = self._clock.now()
                is_busy = self._step()
                self.busy_since_ns = 0
                is_done = once and not (is_busy or self._is_waiting())
                self._receive(0 if is_busy else _TICK_S)
            return is_done
        finally:
            stop.set()
            self._finish_writes(_DONE_TIMEOUT_S if is_done else _STOP_TIMEOUT_S)

    def _wait_for_lists(self, keep_running: Callable[[], bool]) -> None:
        notice_ns = self._clock.now() + _LISTING_NOTICE_NS
        while self._unlisted and keep_running():
            if self._clock.now() >= notice_ns:
                _LOG.info("Still reading the cluster: %s", ", ".join(sorted(self._unlisted)))
                notice_ns += _LISTING_NOTICE_NS
            self._receive(_TICK_S)

    @property
    def _in_flight(self) -> int:
        return 0 if self._binder is None else self._binder.in_flight

    def _is_waiting(self) -> bool:
        """Return whether a request, a binding or the first attempt of a gang is outstanding."""
        is_reporting = self._binder is not None and self._binder.is_reporting
        return bool(self._in_flight or is_reporting or self._bindings.is_waiting or self._postponed_until_ns)

    def _finish_writes(self, timeout_s: float) -> None:
        if self._binder is not None:
            self._binder.close(timeout_s)
        for _ in range(self._inbox.qsize()):
            message = self._inbox.get()
            if isinstance(message, Answer) and message.error is None:
                self._handle(message)

    def _step(self) -> bool:
        """Apply the received changes and try one batch. Return whether there may be more to do."""
        now_ns = self._clock.now()
        self._sync(now_ns)
        if now_ns >= self._next_flush_ns:
            self._next_flush_ns = now_ns + int(_TICK_S * SECOND_NS)
            self._bindings.advance(now_ns)
            self._sync(now_ns)
            self._queue.flush(now_ns)
            if self._binder is not None:
                self._binder.retry_conflicts(self._cache.pending)
            if self._postponed_until_ns <= now_ns:
                self._postponed_until_ns = 0
        has_room = self._in_flight + _BATCH <= _MAX_IN_FLIGHT
        # Pods of lower priority must see the nominations that result from a batch.
        keys = self._queue.pop(_BATCH, one_priority=self._placer.preempts) if has_room else []
        if keys:
            self._schedule(keys)
        if self._undiagnosed:
            self._sync(self._clock.now())
            self._diagnose()
        if self._observer is not None:
            self._observer.queue_changed(*self._queue.sizes())
        return bool(keys or self._undiagnosed)

    # -- Changes of the cluster --------------------------------------------------------

    def _receive(self, timeout_s: float) -> None:
        with suppress(queue.Empty):
            self._handle(self._inbox.get(timeout=timeout_s))
        for _ in range(self._inbox.qsize()):
            self._handle(self._inbox.get())

    def _handle(self, message: Message) -> None:
        match message:
            case WatchEvent("saved", stored) if stored is not None:
                self._cache.save(stored)
            case WatchEvent("deleted", stored) if stored is not None:
                self._cache.delete(stored.key)
            case Listed(kind, objects):
                self._cache.replace(kind, objects)
                if self._unlisted == {kind}:
                    _LOG.info("Read the cluster. Watching for pending pods.")
                self._unlisted.discard(kind)
            case Answer() if self._binder is not None:
                self._binder.receive(message)
            case Exception():
                raise message

    def _sync(self, now_ns: int) -> None:
        """Apply the received changes to the cache, and update the queue entries of the changed pods."""
        changed_pods, may_help = self._cache.sync()
        self._undiagnosed.difference_update(changed_pods)
        if not self._listed_ns:
            self._placer.warn_of_absent_resources()
        self._listed_ns = self._listed_ns or now_ns
        # The pods of a partly bound gang go to the front of the queue. The cache is asked once for each group.
        is_partly_bound: dict[tuple[str, ...], bool] = {}
        for key in changed_pods:
            pod = self._cache.pending(key)
            if pod is None:
                self._queue.remove(key)
                continue
            if pod.group not in is_partly_bound:
                is_partly_bound[pod.group] = self._cache.is_partly_bound(key)
            self._queue.add(pod.stored, now_ns, can_wait=not is_partly_bound[pod.group])
        if may_help:
            self._queue.cluster_changed()

    # -- Attempts ----------------------------------------------------------------------

    def _schedule(self, keys: list[ObjectKey]) -> None:
        """Try pods in order: each gang at the turn of its first pod, and the pods between gangs as one batch."""
        self._started_ns = self._clock.now()
        batch = list[ObjectKey]()
        self._undiagnosed.difference_update(keys)
        # The groups that have had their turn. None means that the pods are not a gang, as for the empty group.
        gangs: dict[tuple[str, ...], Gang | None] = {(): None}
        keys_and_groups = [(pod.stored.key, pod.group) for pod in self._pending(keys)]
        for key, group in keys_and_groups:
            if group not in gangs:
                if self._is_out_of_time():
                    self._queue.postpone(key, 0)  # The group waits for a later step.
                    continue
                gang = self._cache.gang(key)
                gangs[group] = gang
                if gang is not None:
                    # The pods before the gang go first. The pods that the gang hands back begin the next batch.
                    self._schedule_pods(batch)
                    batch = self._schedule_gang(gang)
            if gangs[group] is None:
                batch.append(key)
        self._schedule_pods(batch)

    def _is_out_of_time(self) -> bool:
        return self._clock.now() > self._started_ns + _STEP_NS

    def _pending(self, keys: Iterable[ObjectKey]) -> list[PodEntry]:
        return [pod for pod in map(self._cache.pending, keys) if pod is not None]

    def _without_obstacles(self, pods: list[PodEntry]) -> list[PodEntry]:
        """Fail the pods that this scheduler cannot bind on any node, and return the other pods."""
        obstacles = self._placer.obstacles(pods) if pods else []
        for pod, obstacle in zip(pods, obstacles, strict=True):
            if obstacle:
                # Another reason than Unschedulable, so that node autoscalers add no node for this pod.
                self._fail(pod, "SchedulerError", obstacle)
        return [pod for pod, obstacle in zip(pods, obstacles, strict=True) if not obstacle]

    def _schedule_pods(self, keys: list[ObjectKey]) -> None:
        pods = self._without_obstacles(self._pending(keys))
        if not pods:
            return
        self._placer.place(pods)
        placed = [pod for pod in pods if pod.node]
        failed = [pod for pod in pods if not pod.node]
        volumes = choose_volumes(self._cache, placed)
        for pod in placed:
            self._bindings.start([pod], volumes, self._started_ns)
        for pod, may_preempt in zip(failed, self._placer.may_preempt(failed), strict=True):
            self._fail(pod)
            if may_preempt or self._is_due([pod]):
                self._undiagnosed.add(pod.stored.key)
        if placed:
            self._queue.cluster_changed()  # A placed pod can satisfy another's affinity or spread constraint.

    def _schedule_gang(self, gang: Gang) -> list[ObjectKey]:
        """Give a gang its turn. Return the pods that the caller must schedule one by one.

        The cases are, in order:

        1. The gang may still get more pods, or the binding of a member is under way: postpone it.
        2. It lacks pods on nodes, must stay in one topology domain, or is invalid: pass it to `_place_gang`.
        3. Enough of its pods have nodes: return the pending pods, which no longer depend on each other.
        """
        pods = sorted(self._pending(gang.members), key=lambda pod: self._queue[pod.stored.key].rank)
        peers = [pod for pod in map(self._cache.pod, gang.members) if pod is not None and pod.node]
        keys = [pod.stored.key for pod in pods]
        needed = gang.needed - len(peers)
        if not keys:
            return []
        for key in keys:
            self._queue.take(key)
            self._undiagnosed.discard(key)
        until_ns = self._earliest_attempt_ns(gang, keys, has_peers=bool(peers))
        if until_ns > self._started_ns and not gang.problem:
            self._postponed_until_ns = max(self._postponed_until_ns, until_ns)
            for key in keys:
                self._queue.postpone(key, until_ns)
            return []
        if needed > 0 or gang.topology_key or gang.problem:
            self._place_gang(gang, self._without_obstacles(pods), max(needed, 1), peers)
            return []
        return keys

    def _earliest_attempt_ns(self, gang: Gang, pending: list[ObjectKey], *, has_peers: bool) -> int:
        """Return the time before which a gang must not be tried, or 0."""
        if any(map(self._bindings.is_reserved, gang.members)):
            return self._clock.now() + SECOND_NS  # The binding of a member is under way.
        if gang.min_count:
            return 0
        # Without a minimum count, only a pause shows that all pods have been created. If the previous leader has
        # bound some of the pods, it has already paused, and a second pause would give their capacity to other pods.
        added_ns = max(self._queue[key].added_ns for key in pending)
        is_resumed = has_peers and added_ns == self._listed_ns
        return 0 if is_resumed else added_ns + GANG_PAUSE_NS

    def _place_gang(self, gang: Gang, pods: list[PodEntry], needed: int, peers: list[PodEntry]) -> None:
        """Bind at least `needed` of a gang's pods, or fail all of them."""
        if gang.problem:
            self._fail_gang(pods, peers, "SchedulerError", gang.problem)
        elif len(pods) < needed:
            message = f"gang {gang.name} needs {needed + len(peers)} pods, but fewer are ready to be scheduled."
            self._fail_gang(pods, peers, "SchedulerError", message)
        elif self._placer.place_gang(pods, needed, gang.topology_key, peers):
            self._bind_gang(gang, pods, peers)
        elif self._is_due(pods):
            cause = self._placer.explain_gang(pods, gang.topology_key)
            message = f"gang {gang.name} needs {counted(needed, 'pod')} at once, but {cause}"
            self._fail_gang(pods, peers, "Unschedulable", message)
        else:
            # The gang does not fit, and its last explanation is recent, so nothing is reported.
            for pod in pods:
                self._fail(pod)

    def _bind_gang(self, gang: Gang, pods: list[PodEntry], peers: list[PodEntry]) -> None:
        """Start to bind the pods of a gang that have got a node."""
        placed = [pod for pod in pods if pod.node]
        if gang.warning:
            _LOG.warning("Gang %s: %s", gang.name, gang.warning)
        name = gang.name if len(placed) + len(peers) > 1 else ""
        self._bindings.start(placed, choose_volumes(self._cache, placed), self._started_ns, name)
        self._queue.cluster_changed()
        # The optional pods that did not fit return to the queue at once.
        for pod in pods:
            if not pod.node:
                self._queue.postpone(pod.stored.key, 0)

    def _fail_gang(self, pods: list[PodEntry], peers: list[PodEntry], reason: str, message: str) -> None:
        if peers:
            message = f"The gang is partly bound, with {counted(len(peers), 'pod')} on nodes: {message}"
        for pod in pods:
            self._fail(pod, reason, message)

    # -- Failed attempts ---------------------------------------------------------------

    def _is_due(self, pods: Iterable[PodEntry]) -> bool:
        """Return whether any of these pods needs a new explanation."""
        return any(self._clock.now() >= self._queue[pod.stored.key].explain_ns for pod in pods)

    def _diagnose(self) -> None:
        """Explain unplaced pods and preempt for them, until the time is up. At least one gets its turn.

        A search for victims is slow on a large cluster, so pods that have failed less often go first.
        """
        keys = sorted(self._undiagnosed, key=lambda key: (self._queue[key].failures, self._queue[key].rank))[:_BATCH]
        deadline_ns = self._clock.now() + _DIAGNOSIS_NS
        while pods := self._pending(key for key in keys if key in self._undiagnosed):
            for pod, diagnosis in zip(pods, self._placer.diagnose(pods), strict=True):
                self._undiagnosed.remove(pod.stored.key)
                self._act(pod, diagnosis)
                if self._clock.now() > deadline_ns:
                    return
                if diagnosis.node_row >= 0 or diagnosis.ends_nomination:
                    # A nomination changed, so the remaining pods need a new snapshot.
                    break
            self._sync(self._clock.now())

    def _act(self, pod: PodEntry, diagnosis: Diagnosis) -> None:
        """Start the preemption that a diagnosis has found, or else report the failure."""
        if self._observer is not None and self._placer.preempts and diagnosis.message:
            self._observer.attempted_preemption()
        if diagnosis.node_row >= 0:
            self._preemptions.start(pod, diagnosis)
        elif diagnosis.ends_nomination:
            self._report_failure(pod, "Unschedulable", diagnosis.message, ends_nomination=True)
            self._cache.patch(pod.stored.key, NO_NOMINATION)
        elif diagnosis.message and self._is_due([pod]):
            self._report_failure(pod, "Unschedulable", diagnosis.message)

    def _fail(self, pod: PodEntry, reason: str = "", message: str = "") -> None:
        """End an attempt that found no node. An empty message is not reported."""
        if message:
            self._report_failure(pod, reason, message)
        self._queue.requeue_unschedulable(pod.stored.key, self._clock.now())
        self._count("unschedulable", self._started_ns)

    def _report_error(self, pod: PodEntry, message: str) -> None:
        self._report_failure(pod, "SchedulerError", message)

    def _report_failure(self, pod: PodEntry, reason: str, message: str, ends_nomination: bool = False) -> None:
        key = pod.stored.key
        now_ns = self._clock.now()
        entry = self._queue[key]
        entry.explain_ns = now_ns + _EXPLAIN_INTERVAL_NS if reason == "Unschedulable" else 0
        if message == entry.message and now_ns < entry.reported_ns + _REPEAT_INTERVAL_NS and not ends_nomination:
            return
        entry.message = message
        entry.reported_ns = now_ns
        _LOG.info("Cannot schedule %s/%s: %s", key.namespace, key.name, message)
        if self._binder is not None:
            self._binder.report_failure(pod.stored, reason, message, ends_nomination)

    def _count(self, result: AttemptResult, started_ns: int) -> None:
        self._attempts[result] += 1
        if self._observer is not None:
            self._observer.attempted(result, (self._clock.now() - started_ns) / SECOND_NS)
