"""The scheduling loop of one term of leadership. Only its thread touches the cache and the queue."""

from __future__ import annotations

import logging
import queue
import threading
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from k8slab.application.cluster_scheduler.binder import Binder, Binding, BindResult
from k8slab.application.cluster_scheduler.feed import Feed, Listed
from k8slab.application.cluster_scheduler.placing import CachePlacer
from k8slab.application.cluster_scheduler.ports import Cache, PodEntry
from k8slab.application.cluster_scheduler.queue import PendingQueue
from k8slab.application.scheduling.observer import AttemptResult, SchedulerObserver
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.models import NODE_STATES, NodeState
from k8slab.domain.object_store import (
    ObjectKey,
    ObjectSourcePort,
    StoreError,
    StoreUnavailable,
    VersionConflict,
    WatchEvent,
)
from k8slab.domain.ports import TimePort

Message = Listed | WatchEvent | BindResult | Exception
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
_READY: Final = NODE_STATES.index(NodeState.READY)


class SchedulingLoop:
    """Fills an empty cache and schedules its pending pods. Without a binder, it only logs its decisions.

    `attempts` counts the attempts by result.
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
        self._cache, self._placer, self._inbox, self._binder = cache, placer, inbox, binder
        self._clock, self._observer, self._attempts = clock, observer, attempts
        self._queue = PendingQueue()
        self._unlisted = set(cache.kinds)
        self._in_flight = 0
        self._retries: dict[ObjectKey, tuple[int, Binding]] = {}
        self._next_flush_ns = 0

    def run(self, source: ObjectSourcePort, keep_running: Callable[[], bool], *, once: bool) -> bool:
        """Schedule while `keep_running` is true. With `once`, return True as soon as no pod is left to try."""
        stop, is_done = threading.Event(), False
        try:
            for kind in self._cache.kinds:
                Feed(source, kind, self._inbox.put, stop).start()
            while self._unlisted and keep_running():
                self._receive(_TICK_S)
            while not is_done and keep_running():
                is_busy = self._step()
                is_done = once and not (is_busy or self._in_flight or self._retries)
                self._receive(0 if is_busy else _TICK_S)
            return is_done
        finally:
            stop.set()
            self._finish_writes(_DONE_TIMEOUT_S if is_done else _STOP_TIMEOUT_S)

    def _finish_writes(self, timeout_s: float) -> None:
        if self._binder is not None:
            self._binder.close(timeout_s)
        for _ in range(self._inbox.qsize()):
            if isinstance(message := self._inbox.get(), BindResult) and message.error is None:
                self._handle(message)

    def _step(self) -> bool:
        """Apply the received changes and try one batch. Return whether there was one."""
        now_ns = self._clock.now()
        self._sync(now_ns)
        if now_ns >= self._next_flush_ns:
            self._next_flush_ns = now_ns + int(_TICK_S * SECOND_NS)
            self._retry_bindings(now_ns)
            self._sync(now_ns)
            self._queue.flush(now_ns)
        keys = self._queue.pop(_BATCH) if self._in_flight + _BATCH <= _MAX_IN_FLIGHT else []
        if keys:
            self._schedule([pod for pod in map(self._cache.pending, keys) if pod is not None])
        if self._observer is not None:
            self._observer.queue_changed(*self._queue.sizes())
        return bool(keys)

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
            case BindResult(binding, error):
                self._finish_binding(binding, error)
            case Exception():
                raise message

    def _sync(self, now_ns: int) -> None:
        changed_pods, may_help = self._cache.sync()
        for key in changed_pods:
            self._retries.pop(key, None)
            if (pod := self._cache.pending(key)) is not None:
                self._queue.add(pod.stored, now_ns)
            else:
                self._queue.remove(key)
        if may_help:
            self._queue.cluster_changed()

    # -- Attempts ----------------------------------------------------------------------

    def _schedule(self, pods: list[PodEntry]) -> None:
        started_ns = self._clock.now()
        obstacles = self._placer.obstacles(pods)
        candidates = [pod for pod, obstacle in zip(pods, obstacles, strict=True) if not obstacle]
        self._placer.place(candidates)
        for pod in candidates:
            if pod.node:
                self._bind(Binding(pod.stored, pod.node, started_ns))
        now_ns = self._clock.now()
        for pod, obstacle in zip(pods, obstacles, strict=True):
            if obstacle:
                # Another reason than Unschedulable, so that node autoscalers add no node for this pod.
                self._report_failure(pod, "SchedulerError", obstacle, now_ns)
        self._explain([pod for pod in candidates if not pod.node], now_ns)
        for pod in pods:
            if not pod.node:
                self._queue.requeue_unschedulable(pod.stored.key, now_ns)
                self._count("unschedulable", started_ns)
        if any(pod.node for pod in candidates):
            self._queue.cluster_changed()  # A placed pod can satisfy another's affinity or spread constraint.

    def _explain(self, pods: list[PodEntry], now_ns: int) -> None:
        due = [pod for pod in pods if now_ns >= self._queue[pod.stored.key].explain_ns]
        for pod, message in zip(due, self._placer.explain(due), strict=True):
            if message:
                self._queue[pod.stored.key].explain_ns = now_ns + _EXPLAIN_INTERVAL_NS
                self._report_failure(pod, "Unschedulable", message, now_ns)

    def _report_failure(self, pod: PodEntry, reason: str, message: str, now_ns: int) -> None:
        key = pod.stored.key
        entry = self._queue[key]
        if message == entry.message and now_ns < entry.reported_ns + _REPEAT_INTERVAL_NS:
            return
        entry.message, entry.reported_ns = message, now_ns
        _LOG.info("Cannot schedule %s/%s: %s", key.namespace, key.name, message)
        if self._binder is not None:
            self._binder.report_failure(pod.stored, reason, message)

    def _count(self, result: AttemptResult, started_ns: int) -> None:
        self._attempts[result] += 1
        if self._observer is not None:
            self._observer.attempted(result, (self._clock.now() - started_ns) / SECOND_NS)

    # -- Bindings ----------------------------------------------------------------------

    def _bind(self, binding: Binding) -> None:
        key = binding.pod.key
        if self._binder is None:
            _LOG.info("Would bind %s/%s to %s", key.namespace, key.name, binding.node)
            self._count("scheduled", binding.started_ns)
        else:
            self._in_flight += 1
            self._binder.bind(binding)

    def _finish_binding(self, binding: Binding, error: StoreError | None) -> None:
        key, now_ns = binding.pod.key, self._clock.now()
        self._in_flight -= 1
        self._count("scheduled" if error is None else "error", binding.started_ns)
        if error is None:
            _LOG.info("Bound %s/%s to %s", key.namespace, key.name, binding.node)
            return
        _LOG.warning("Cannot bind %s/%s to %s: %s", key.namespace, key.name, binding.node, error)
        if (pod := self._still_assumed(binding)) is None:
            return
        retry_ns = self._queue.back_off(key, now_ns)
        if isinstance(error, StoreUnavailable | VersionConflict):
            # The pod may be on the node by now, so its resources stay charged. Sending the binding again is harmless.
            self._retries[key] = retry_ns, binding
        else:
            self._report_failure(pod, "SchedulerError", f"Binding rejected: {error}", now_ns)
            self._cache.forget(key)

    def _retry_bindings(self, now_ns: int) -> None:
        for key in [key for key, (retry_ns, _) in self._retries.items() if retry_ns <= now_ns]:
            _, binding = self._retries.pop(key)
            if (pod := self._still_assumed(binding)) is None:
                continue
            if self._still_fits(pod):
                self._bind(binding._replace(started_ns=now_ns))
            else:
                self._cache.forget(key)

    def _still_assumed(self, binding: Binding) -> PodEntry | None:
        pod = self._cache.pod(binding.pod.key)
        is_current = pod is not None and (pod.stored.version, pod.node) == (binding.pod.version, binding.node)
        return pod if is_current else None

    def _still_fits(self, pod: PodEntry) -> bool:
        """Return whether an assumed pod's node still exists, accepts pods and is not overcommitted."""
        if pod.row < 0:
            return False
        state = self._cache.state
        node = state.pod_node[pod.row]
        return bool(state.node_state[node] == _READY and (state.requested[:, node] <= state.allocatable[:, node]).all())
