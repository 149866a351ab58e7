"""Leader election on a Lease, compatible with client-go.

A candidate takes the Lease after it has seen no change to its spec for the Lease's duration, measured on its own
clock, so clocks need not agree. The leader stops acting two thirds of a duration after it began its last successful
renewal.
"""

import logging
import math
import threading
from contextlib import suppress
from typing import Any, Final

from k8slab.application.cluster_scheduler.ports import ApiServer
from k8slab.application.cluster_scheduler.timestamps import micro_time
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.ports import TimePort
from k8slab.domain.ports.object_store import (
    Body,
    Create,
    ObjectKey,
    StoredObject,
    StoreError,
    StoreUnavailable,
    Update,
    VersionConflict,
)

_LOG: Final = logging.getLogger("k8slab")
# The ratios of kube-scheduler's defaults: a duration of 15 s, a renew deadline of 10 s and a retry period of 2 s.
_RENEW_DEADLINE: Final = 10 / 15
_RETRY_PERIOD: Final = 2 / 15


class LeaseElection:
    """One candidate for a Lease.

    Attributes
    ----------
    term : int
        Increases whenever this candidate starts to lead, including after a gap in its own leadership.
    error : Exception or None
        The failure that ended `run`, such as a missing permission.
    """

    def __init__(self, api: ApiServer, key: ObjectKey, identity: str, duration_s: float, clock: TimePort) -> None:
        self.term = 0
        self.error: Exception | None = None
        self._api, self._key, self._identity, self._duration_s, self._clock = api, key, identity, duration_s, clock
        self._leads_until_ns = 0
        self._observed_spec: Body | None = None
        self._observed_ns = 0  # when that spec was first seen
        self._holder = ""

    def leads(self, term: int) -> bool:
        """Return whether this candidate has led without interruption since `term` began."""
        return self._clock.now() < self._leads_until_ns and term == self.term

    def run(self, stop: threading.Event) -> None:
        """Acquire and renew the Lease until `stop` is set, and then release it."""
        try:
            while not stop.is_set():
                stop.wait(max(self._try_step(), self._duration_s * _RETRY_PERIOD))
            self.release()
        except Exception as error:
            self.error = error

    def _try_step(self) -> float:
        """Make one attempt, and return how long the server asks to wait."""
        try:
            self.step()
        except VersionConflict:
            pass  # Another candidate was faster.
        except StoreError as error:
            if not isinstance(error, StoreUnavailable) and not (self.term or self._holder):
                raise StoreError(
                    f"cannot use the {self._key}: {error}. Check --lease-namespace and the roles "
                    "in docs/guides/kubernetes.md."
                ) from None
            _LOG.warning("Cannot acquire or renew the %s; retrying: %s", self._key, error)
            return getattr(error, "retry_after_s", 0.0)
        return 0.0

    def step(self) -> None:
        """Acquire or renew the Lease, unless another candidate holds it."""
        started_ns = self._clock.now()
        lease = self._read()
        if lease is None:
            metadata = {"name": self._key.name, "namespace": self._key.namespace}
            body = {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": metadata}
            self._api.write([Create(self._key, {**body, "spec": self._claim({}, started_ns)})])
        elif self._is_held_by_another(lease):
            self._leads_until_ns = 0
            return
        else:
            spec = self._claim(lease.body.get("spec") or {}, started_ns)
            self._api.write([Update(self._key, lease.version, {**lease.body, "spec": spec})])
        if not self.leads(self.term) or self._holder != self._identity:
            self.term += 1
        self._holder = self._identity
        self._leads_until_ns = started_ns + int(self._duration_s * _RENEW_DEADLINE * SECOND_NS)

    def release(self) -> None:
        """Give up the Lease, so that another candidate need not wait for it to expire."""
        was_leading, self._leads_until_ns = self.leads(self.term), 0
        with suppress(StoreError):
            if was_leading and (lease := self._read()) and lease.body["spec"].get("holderIdentity") == self._identity:
                spec = {**lease.body["spec"], "holderIdentity": "", "leaseDurationSeconds": 1}
                self._api.write([Update(self._key, lease.version, {**lease.body, "spec": spec})])

    def _read(self) -> StoredObject | None:
        return self._api.get(self._key, self._duration_s * _RENEW_DEADLINE / 2)

    def _is_held_by_another(self, lease: StoredObject) -> bool:
        spec, now_ns = lease.body.get("spec") or {}, self._clock.now()
        # Only the spec shows that the holder is alive. Any tool can change the metadata.
        if spec != self._observed_spec:
            self._observed_spec = spec
            self._observed_ns = now_ns
        holder = spec.get("holderIdentity") or ""
        if holder not in ("", self._identity, self._holder):
            _LOG.info("%s holds the %s. Standing by.", holder, self._key)
        self._holder = holder
        expires_ns = self._observed_ns + (spec.get("leaseDurationSeconds") or 0) * SECOND_NS
        return holder not in ("", self._identity) and now_ns < expires_ns

    def _claim(self, spec: dict[str, Any], now_ns: int) -> dict[str, Any]:
        claim = {**spec, "leaseDurationSeconds": math.ceil(self._duration_s), "renewTime": micro_time(now_ns)}
        if spec.get("holderIdentity") != self._identity:
            transitions = spec.get("leaseTransitions", 0) + 1 if spec else 0
            claim |= {"holderIdentity": self._identity, "acquireTime": micro_time(now_ns)}
            claim["leaseTransitions"] = transitions
        return claim
