"""Send bindings, patches, deletions and Events from background threads, so that placement never waits for a request."""

import logging
import queue
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Final, NamedTuple

from k8slab.application.cluster_scheduler.ports import ApiServer, PodEntry
from k8slab.application.cluster_scheduler.timestamps import micro_time, second_time
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.ports import TimePort
from k8slab.domain.ports.object_store import (
    Bind,
    Body,
    Create,
    ObjectKey,
    StoredObject,
    StoreError,
    StoreUnavailable,
    VersionConflict,
)

Done = Callable[[StoreError | None], None]

_LOG: Final = logging.getLogger("k8slab")
NO_NOMINATION: Final[Body] = {"status": {"nominatedNodeName": None}}
_BIND_THREADS: Final = 16
_REPORT_THREADS: Final = 2
_MAX_QUEUED_REPORTS: Final = 50_000
_REPORT_ATTEMPTS: Final = 5
_WARNING_INTERVAL_NS: Final = 10 * SECOND_NS
# How long `is_reporting` waits for an update of a pod's status.
_STATUS_TIMEOUT_NS: Final = 10 * SECOND_NS
# Limits of the Events API.
_MAX_NOTE_BYTES: Final = 1024
_MAX_NAME_PREFIX: Final = 230


class Answer(NamedTuple):
    """The outcome of a request, and the function that takes it on the scheduling thread. None is a success."""

    done: Done
    error: StoreError | None


@dataclass
class _StatusUpdate:
    """Fields for the status of one version of a pod. The sending thread sets `has_conflict`, and then `has_ended`."""

    pod: StoredObject
    status: Body
    since_ns: int
    has_conflict: bool = False
    has_ended: bool = False


class Binder:
    """The writes of one term of leadership. Nothing is sent once `may_write` returns False.

    Events and conditions are best effort: they are retried a few times, and dropped if too many are waiting. The
    other writes are sent once, and `in_flight` counts those whose answer has not been received.
    """

    def __init__(
        self,
        api: ApiServer,
        scheduler_name: str,
        identity: str,
        clock: TimePort,
        may_write: Callable[[], bool],
        deliver: Callable[[Answer | Exception], None],
    ) -> None:
        self._api, self._clock, self._may_write, self._deliver = api, clock, may_write, deliver
        self._reporter = {"reportingController": scheduler_name, "reportingInstance": identity[-128:]}
        self._bindings: queue.SimpleQueue[Callable[[], None] | None] = queue.SimpleQueue()
        self._reports: queue.SimpleQueue[Callable[[], None] | None] = queue.SimpleQueue()
        self._closed = threading.Event()
        self.in_flight = 0
        # The latest update of each pod, until `retry_conflicts` has seen its outcome.
        self._updates: dict[ObjectKey, _StatusUpdate] = {}
        self._throttled_until_ns = self._next_warning_ns = 0
        self._bind_threads = self._start(self._bindings, _BIND_THREADS)
        self._report_threads = self._start(self._reports, _REPORT_THREADS)

    def bind(self, pod: StoredObject, node: str, done: Done, *, any_version: bool) -> None:
        """Bind one version of a pod, or any, and record an Event if that succeeds."""

        def request() -> None:
            if any_version:
                self._api.bind(pod.key, pod.body["metadata"]["uid"], node)
            else:
                self._api.write([Bind(pod.key, pod.version, node)])
            note = f"Successfully assigned {pod.key.namespace}/{pod.key.name} to {node}"
            self._record(pod, "Normal", "Scheduled", "Binding", note)

        self._submit(done, request)

    def check_binding(self, key: ObjectKey, node: str, done: Done) -> None:
        """Ask whether a binding would be accepted."""
        self._submit(done, partial(self._api.check_binding, key, node))

    def patch(self, stored: StoredObject, patch: Body, done: Done) -> None:
        """Patch one version of an object."""
        self._submit(done, partial(self._patch, stored, patch))

    def preempt(self, pod: StoredObject, node: str, message: str, victims: Sequence[StoredObject], done: Done) -> None:
        """Nominate a node for one version of a pod, and then delete the victims. It stops at the first failure."""
        self._record(pod, "Warning", "FailedScheduling", "Scheduling", message)
        self._updates.pop(pod.key, None)
        status = {"nominatedNodeName": node, "conditions": [self._unscheduled(pod, "Unschedulable", message)]}
        evictions = (partial(self._evict, victim, pod, node) for victim in victims)
        self._submit(done, partial(self._patch, pod, {"status": status}), *evictions)

    def clear_nomination(self, pod: StoredObject) -> None:
        """Remove the nominated node from a pod."""
        self._update_status(pod, NO_NOMINATION["status"])

    def report_failure(self, pod: StoredObject, reason: str, message: str, ends_nomination: bool) -> None:
        """Record a FailedScheduling Event, and set the pod's PodScheduled condition, on which node autoscalers act."""
        self._record(pod, "Warning", "FailedScheduling", "Scheduling", message)
        status, condition = NO_NOMINATION["status"] if ends_nomination else {}, self._unscheduled(pod, reason, message)
        self._update_status(pod, {**status, "conditions": [condition]})

    def retry_conflicts(self, pending: Callable[[ObjectKey], PodEntry | None]) -> None:
        """Repeat each status update that had a conflict, once the cache has a later version that is still pending.

        The version comes from the watch, because the scheduler's role does not let it get a pod.
        """
        for key, update in list(self._updates.items()):
            if not update.has_ended:
                continue
            current = pending(key) if update.has_conflict else None
            if current is None or _reference(current.stored) != _reference(update.pod):
                del self._updates[key]
            elif current.stored.version != update.pod.version:
                self._update_status(current.stored, {})

    @property
    def is_reporting(self) -> bool:
        """Whether a recent status update may still need `retry_conflicts`."""
        oldest_ns = self._clock.now() - _STATUS_TIMEOUT_NS
        return any(update.since_ns > oldest_ns for update in self._updates.values())

    def receive(self, answer: Answer) -> None:
        """Handle a delivered answer. Call this from the thread that submits requests."""
        self.in_flight -= 1
        answer.done(answer.error)

    def close(self, timeout_s: float) -> None:
        """Wait for the queued writes, and drop those that remain after the timeout."""
        deadline_ns = self._clock.now() + int(timeout_s * SECOND_NS)
        for tasks, threads in ((self._bindings, self._bind_threads), (self._reports, self._report_threads)):
            for _ in threads:
                tasks.put(None)
            for thread in threads:
                thread.join(max(deadline_ns - self._clock.now(), 0) / SECOND_NS)
        self._closed.set()

    def _start(self, tasks: queue.SimpleQueue[Callable[[], None] | None], count: int) -> list[threading.Thread]:
        work = partial(self._work, tasks)
        threads = [threading.Thread(target=work, name="k8slab-write", daemon=True) for _ in range(count)]
        for thread in threads:
            thread.start()
        return threads

    def _work(self, tasks: queue.SimpleQueue[Callable[[], None] | None]) -> None:
        try:
            for task in iter(tasks.get, None):
                task()
        except Exception as error:
            self._deliver(error)

    def _send(self, request: Callable[[], object]) -> StoreError | None:
        """Send a request after any pause that the server has asked for, and return its error."""
        pause_s = max(self._throttled_until_ns - self._clock.now(), 0) / SECOND_NS
        if self._closed.wait(pause_s) or not self._may_write():
            return StoreUnavailable("this scheduler is not the leader")
        try:
            request()
        except StoreError as error:
            if isinstance(error, StoreUnavailable) and error.retry_after_s:
                self._throttled_until_ns = self._clock.now() + int(error.retry_after_s * SECOND_NS)
            return error
        return None

    def _submit(self, done: Done, *requests: Callable[[], object]) -> None:
        self.in_flight += 1
        self._bindings.put(lambda: self._deliver(Answer(done, next(filter(None, map(self._send, requests)), None))))

    def _patch(self, stored: StoredObject, patch: Body) -> None:
        metadata = {**patch.get("metadata", {}), "resourceVersion": stored.version}
        self._api.patch(stored.key, {**patch, "metadata": metadata})

    def _update_status(self, pod: StoredObject, status: Body) -> None:
        """Patch a pod's status, together with the fields of an earlier update that may not have arrived."""
        update = _StatusUpdate(pod, status, self._clock.now())
        earlier = self._updates.get(pod.key)
        if earlier is not None and _reference(earlier.pod) == _reference(pod):
            update = _StatusUpdate(pod, {**earlier.status, **status}, earlier.since_ns)
        self._updates[pod.key] = update

        def done(error: StoreError | None) -> None:
            update.has_conflict = isinstance(error, VersionConflict)
            update.has_ended = True

        self._report(partial(self._patch, pod, {"status": update.status}), done)

    def _unscheduled(self, pod: StoredObject, reason: str, message: str) -> Body:
        condition = {"type": "PodScheduled", "status": "False", "reason": reason, "message": message}
        conditions = (pod.body.get("status") or {}).get("conditions") or ()
        if not any(old.get("type") == "PodScheduled" and old.get("status") == "False" for old in conditions):
            condition["lastTransitionTime"] = second_time(self._clock.now())
        return condition

    def _evict(self, victim: StoredObject, preemptor: StoredObject, node: str) -> None:
        """Delete a victim as kube-scheduler does: not through the Eviction API, and with a condition that says why."""
        uid = victim.body["metadata"]["uid"]
        condition = {
            "type": "DisruptionTarget",
            "status": "True",
            "reason": "PreemptionByScheduler",
            "message": f"{self._reporter['reportingController']}: preempting to accommodate a higher priority pod",
            "lastTransitionTime": second_time(self._clock.now()),
        }
        with suppress(VersionConflict):  # The victim is gone already.
            self._api.patch(victim.key, {"metadata": {"uid": uid}, "status": {"conditions": [condition]}})
            self._api.delete(victim.key, uid)
            note = f"Preempted by pod {preemptor.body['metadata']['uid']} on node {node}"
            self._record(victim, "Normal", "Preempted", "Preempting", note, related=_reference(preemptor))

    def _record(self, pod: StoredObject, event_type: str, reason: str, action: str, note: str, **more: Body) -> None:
        now_ns, (_, namespace, pod_name) = self._clock.now(), pod.key
        name = f"{pod_name[:_MAX_NAME_PREFIX].rstrip('.-')}.{now_ns:x}"
        event = {
            "apiVersion": "events.k8s.io/v1",
            "kind": "Event",
            "metadata": {"name": name, "namespace": namespace},
            "regarding": _reference(pod),
            "eventTime": micro_time(now_ns),
            "type": event_type,
            "reason": reason,
            "action": action,
            "note": note.encode()[:_MAX_NOTE_BYTES].decode(errors="ignore"),
            **self._reporter,
            **more,
        }
        self._report(partial(self._api.write, [Create(ObjectKey("Event", namespace, name), event)]))

    def _report(self, request: Callable[[], object], done: Done = lambda error: None) -> None:
        if self._reports.qsize() < _MAX_QUEUED_REPORTS:
            self._reports.put(lambda: done(self._send_report(request)))
        else:
            self._warn("too many are waiting")
            done(StoreUnavailable("the report was dropped"))

    def _send_report(self, request: Callable[[], object]) -> StoreError | None:
        for attempt in range(_REPORT_ATTEMPTS):
            error = self._send(request)
            if error is None or isinstance(error, VersionConflict) or not self._may_write():
                return error
            if not isinstance(error, StoreUnavailable) or self._closed.wait(0.25 * 2**attempt):
                break
        self._warn(str(error))
        return error

    def _warn(self, cause: str) -> None:
        if self._clock.now() >= self._next_warning_ns:
            self._next_warning_ns = self._clock.now() + _WARNING_INTERVAL_NS
            _LOG.warning("Dropped an Event or a pod condition: %s", cause)


def _reference(pod: StoredObject) -> Body:
    names = {"namespace": pod.key.namespace, "name": pod.key.name, "uid": pod.body["metadata"].get("uid")}
    return {"apiVersion": "v1", "kind": "Pod", **names}
