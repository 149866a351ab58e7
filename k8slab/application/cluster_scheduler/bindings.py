"""Follow each assumed pod until it is bound, or pending again.

An ordinary pod is bound at once. The pods of a gang, and a pod with unbound claims, first form a *reservation*: they
keep their capacity while their volumes are bound and the API server checks the gang's bindings in a dry run. Then all
of them are bound. If anything fails before that, none is. A binding cannot be undone, so a pod of a gang whose binding
still fails keeps its capacity, and is sent again.

The pods of a reservation are *held*: they are bound at any version, so that an annotation cannot split a gang. So is a
pod whose binding has had a conflict, which could otherwise keep changing faster than it is placed.
"""

import logging
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from k8slab.application.cluster_scheduler.binder import Binder
from k8slab.application.cluster_scheduler.ports import Cache, PodEntry
from k8slab.application.cluster_scheduler.queue import PendingQueue
from k8slab.application.cluster_scheduler.volumes import VolumeChoice, binding_status, volume_patch
from k8slab.application.scheduling.observer import AttemptResult
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.ports import TimePort
from k8slab.domain.ports.object_store import ObjectKey, StoreError, StoreUnavailable, VersionConflict

_LOG: Final = logging.getLogger("k8slab")
# The default bindTimeoutSeconds of kube-scheduler.
VOLUME_TIMEOUT_NS: Final = 600 * SECOND_NS
# The default permitWaitingTimeSeconds of the coscheduling plugin.
GANG_TIMEOUT_NS: Final = 60 * SECOND_NS
_VOLUME_ERROR: Final = 'running PreBind plugin "VolumeBinding": '


@dataclass(eq=False)
class _Reservation:
    """Assumed pods that are bound together. `requests` counts those without an answer.

    `gang` names a gang of several pods, or is "". `sent_ns` is when the bindings were first sent.
    """

    pods: Sequence[PodEntry]
    volumes: list[tuple[PodEntry, VolumeChoice]]
    started_ns: int
    gang: str
    sent_ns: int = 0
    requests: int = 0
    patched: list[ObjectKey] = field(default_factory=list)
    error: str = ""


class Bindings:
    """The bindings of one term of leadership. Without a binder, they are only logged.

    count : records the result of an attempt that began at a time
    report_error : tells the user why a pod was not bound
    """

    def __init__(
        self,
        cache: Cache,
        queue: PendingQueue,
        binder: Binder | None,
        clock: TimePort,
        count: Callable[[AttemptResult, int], None],
        report_error: Callable[[PodEntry, str], None],
    ) -> None:
        self._cache, self._queue, self._binder, self._clock = cache, queue, binder, clock
        self._count, self._report_error = count, report_error
        self._reserved: dict[ObjectKey, _Reservation] = {}
        self._retries: dict[ObjectKey, tuple[int, PodEntry, _Reservation | None]] = {}

    @property
    def is_waiting(self) -> bool:
        """Whether a binding is yet to be sent."""
        return bool(self._reserved or self._retries)

    def is_reserved(self, key: ObjectKey) -> bool:
        """Return whether a pod is assumed, and waits for its volumes or its gang."""
        return key in self._reserved

    def start(
        self, pods: Sequence[PodEntry], volumes: Mapping[ObjectKey, list[VolumeChoice]], started_ns: int, gang: str = ""
    ) -> None:
        """Bind assumed pods, all or none, after their unbound claims."""
        choices = [(pod, choice) for pod in pods for choice in volumes.get(pod.stored.key, ())]
        if not (gang or choices):
            pods[0].is_held = self._queue[pods[0].stored.key].had_conflict
            self._bind(pods[0], started_ns)
            return
        reservation = _Reservation(pods, choices, started_ns, gang)
        for pod, choice in choices:
            self._bind_claim(reservation, pod, choice)
        for pod in pods:
            if self._binder is None:
                self._bind(pod, started_ns)
                continue
            pod.is_held, self._reserved[pod.stored.key] = True, reservation
            if len(pods) > 1:
                cause = f"the binding of {pod.stored.key.name} would be rejected: "
                self._binder.check_binding(pod.stored.key, pod.node, self._expect(reservation, cause))

    def release(self, key: ObjectKey, cause: str) -> None:
        """Make a reserved pod pending again, with the other pods of its reservation."""
        reservation = self._reserved[key]
        for patched in reservation.patched:
            self._cache.revert(patched)
        for pod in reservation.pods:
            del self._reserved[pod.stored.key]
            self._count("error", reservation.started_ns)
            if self._is_assumed(pod):
                self._queue.back_off(pod.stored.key, self._clock.now())
                self._report_error(pod, cause)
                self._cache.forget(pod.stored.key)

    def advance(self, now_ns: int) -> None:
        """Send the bindings that are due, and release the reservations that have failed. The cache must be synced."""
        for key in [key for key, (retry_ns, *_) in self._retries.items() if retry_ns <= now_ns]:
            _, pod, earlier = self._retries.pop(key)
            if self._is_assumed(pod):
                if self._cache.still_fits(key):
                    self._bind(pod, now_ns, earlier)
                else:
                    self._cache.forget(key)
        for reservation in dict.fromkeys(self._reserved.values()):
            status = False if reservation.requests else self._status(reservation, now_ns)
            if isinstance(status, str):
                self.release(reservation.pods[0].stored.key, status)
            elif status:
                reservation.sent_ns = now_ns
                for pod in reservation.pods:
                    del self._reserved[pod.stored.key]
                    self._bind(pod, reservation.started_ns, reservation)

    # -- Reservations ------------------------------------------------------------------

    def _bind_claim(self, reservation: _Reservation, pod: PodEntry, choice: VolumeChoice) -> None:
        action = f"to volume {choice.volume}" if choice.volume else f"to a new volume for {pod.node}"
        _LOG.info("%s claim %s %s", "Binding" if self._binder else "Would bind", choice.claim, action)
        if (change := volume_patch(self._cache, choice, pod.node)) is None:
            return
        key, patch = change
        self._cache.patch(key, patch)
        reservation.patched.append(key)
        if self._binder is not None:
            self._binder.patch(self._cache.get(key), patch, self._expect(reservation, _VOLUME_ERROR))

    def _expect(self, reservation: _Reservation, cause: str) -> Callable[[StoreError | None], None]:
        """Return the function that takes the answer to one more request."""

        def answered(error: StoreError | None) -> None:
            reservation.requests -= 1
            if error is not None:
                reservation.error = f"{cause}{error}"

        reservation.requests += 1
        return answered

    def _status(self, reservation: _Reservation, now_ns: int) -> bool | str:
        """Return whether the pods can be bound now, or why they never can."""
        if reservation.error:
            return reservation.error
        for pod in reservation.pods:
            if not (self._is_assumed(pod) and self._cache.still_fits(pod.stored.key)):
                return f"pod {pod.stored.key.name} or its node {pod.node} changed before the binding"
        if reservation.volumes:
            self._cache.sync_other_objects()
        statuses = [binding_status(self._cache, choice, pod) for pod, choice in reservation.volumes]
        if not all(statuses) and now_ns > reservation.started_ns + VOLUME_TIMEOUT_NS:
            statuses.append("context deadline exceeded")
        failures = (f"{_VOLUME_ERROR}binding volumes: {status}" for status in statuses if isinstance(status, str))
        return next(failures, all(statuses))

    # -- Bindings ----------------------------------------------------------------------

    def _bind(self, pod: PodEntry, started_ns: int, reservation: _Reservation | None = None) -> None:
        if self._binder is None:
            _LOG.info("Would bind %s/%s to %s", pod.stored.key.namespace, pod.stored.key.name, pod.node)
            self._count("scheduled", started_ns)
        else:
            done = partial(self._finish, pod, started_ns, reservation)
            self._binder.bind(pod.stored, pod.node, done, any_version=pod.is_held)

    def _finish(
        self, pod: PodEntry, started_ns: int, reservation: _Reservation | None, error: StoreError | None
    ) -> None:
        key = pod.stored.key
        self._count("scheduled" if error is None else "error", started_ns)
        if error is None:
            _LOG.info("Bound %s/%s to %s", key.namespace, key.name, pod.node)
            return
        _LOG.warning("Cannot bind %s/%s to %s: %s", key.namespace, key.name, pod.node, error)
        if isinstance(error, VersionConflict):
            self._queue.note_conflict(key)
        if not self._is_assumed(pod):
            return
        now_ns, gang = self._clock.now(), reservation.gang if reservation else ""
        retry_ns = self._queue.back_off(key, now_ns)
        held = f"Gang {gang} may be partly bound, so this pod keeps its capacity on {pod.node} and is tried again."
        if isinstance(error, StoreUnavailable | VersionConflict):
            # The pod may be on the node by now, so its resources stay charged. Sending the binding again is harmless.
            # The rest of a gang is running already, so its pods do not wait for a long backoff.
            self._retries[key] = min(retry_ns, now_ns + SECOND_NS) if pod.is_held else retry_ns, pod, reservation
            if gang and isinstance(error, StoreUnavailable):
                self._report_error(pod, f"{held} Binding failed: {error}")
        elif reservation and gang and now_ns < reservation.sent_ns + GANG_TIMEOUT_NS:
            self._retries[key] = retry_ns, pod, reservation
            self._report_error(pod, f"{held} Binding rejected: {error}")
        else:
            self._report_error(pod, f"Binding rejected: {error}")
            self._cache.forget(key)

    def _is_assumed(self, pod: PodEntry) -> bool:
        return self._cache.pod(pod.stored.key) is pod and not pod.stored.body["spec"].get("nodeName")
