"""`ClusterScheduler`: runs a policy as an additional scheduler of a Kubernetes cluster."""

import logging
import os
import queue
import re
import socket
import threading
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

from k8slab.application.cluster_scheduler.binder import Binder
from k8slab.application.cluster_scheduler.election import LeaseElection
from k8slab.application.cluster_scheduler.loop import Inbox, SchedulingLoop
from k8slab.application.cluster_scheduler.placing import CachePlacer
from k8slab.application.cluster_scheduler.ports import ApiServer, Cache
from k8slab.application.cluster_scheduler.warm_up import warm_up
from k8slab.application.scheduling.observer import AttemptResult, SchedulerObserver
from k8slab.domain.cluster.api_objects import ApiObjects
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.ports import TimePort
from k8slab.domain.ports.object_store import ObjectKey, StoredObject, StoreError
from k8slab.policies.policy import Policy
from k8slab.policies.preemption import DefaultPreemption
from k8slab.policies.versions import KubernetesVersion, following_cluster, version_notices, version_reason

_LOG: Final = logging.getLogger("k8slab")
_POLL_S: Final = 0.05
_RELEASE_TIMEOUT_S: Final = 5.0
_ABANDON_NS: Final = 2 * SECOND_NS
NOTICE_INTERVAL_NS: Final = 10 * SECOND_NS


@dataclass(frozen=True)
class SchedulerSettings:
    """The options of `k8slab scheduler`. The Lease has the scheduler's name."""

    name: str
    policy: Policy
    bind: bool = False
    seed: int = 0
    lease_namespace: str = "kube-system"
    lease_duration_s: float = 15.0
    preempt: bool = False

    def policy_for(self, server_version: str) -> Policy:
        """Return the policy with preemption as chosen, and with the server's wording.

        Its plugins change only if it `follows_cluster`.
        """
        match = re.match(r"v1\.(\d+)\.(\d+)", server_version)

        def change(profile: Policy) -> Policy:
            post_filter = (profile.post_filter or DefaultPreemption()) if self.preempt else None
            version = KubernetesVersion(*map(int, match.groups())) if match else profile.kubernetes_version
            return replace(profile, post_filter=post_filter, kubernetes_version=version)

        objects = ApiObjects(kubernetes_version=server_version, version_source="the version of the server")
        if reason := version_reason(self.policy, objects):
            _LOG.info("The policy follows %s.", reason)
        for notice in version_notices(self.policy, objects):
            _LOG.warning("%s", notice)
        return following_cluster(self.policy, objects, warn=False).map_profiles(change)


class ClusterScheduler:
    """Schedules the pods whose spec.schedulerName is `settings.name`.

    Each term of leadership starts with a new cache and a consistent list, so that it sees every binding of the previous
    leader. A dry run takes no Lease and writes nothing.

    Parameters
    ----------
    api : ApiServer
        The cluster. The caller closes it after `run`, which ends the watches.
    new_cache : callable
        Returns an empty cache.
    settings : SchedulerSettings
        The name, the policy and the options.
    clock : TimePort
        Real time.
    observer : SchedulerObserver, optional
        Receives measurements.

    Attributes
    ----------
    attempts : Counter
        The number of scheduling attempts by result.
    """

    def __init__(
        self,
        api: ApiServer,
        new_cache: Callable[[], Cache],
        settings: SchedulerSettings,
        clock: TimePort,
        observer: SchedulerObserver | None = None,
    ) -> None:
        self.attempts: Counter[AttemptResult] = Counter()
        self._api, self._new_cache, self._settings = api, new_cache, settings
        self._clock, self._observer, self._policy = clock, observer, settings.policy
        self._identity = f"{socket.gethostname()}_{os.getpid()}_{clock.now():x}"

    def run(self, stop: threading.Event, *, once: bool = False) -> None:
        """Schedule until `stop` is set or, with `once`, until every pending pod has been tried.

        Raises StoreError if a permission is missing at the start, and PluginError if a user's plugin fails.
        """
        self._policy = self._settings.policy_for(self._api.server_version())
        if not self._settings.bind:
            self._run_loop(stop, None, once)
            return
        self._compile(stop)
        if stop.is_set():
            return
        key = ObjectKey("Lease", self._settings.lease_namespace, self._settings.name)
        election = LeaseElection(self._api, key, self._identity, self._settings.lease_duration_s, self._clock)
        resign = threading.Event()
        thread = threading.Thread(target=election.run, args=[resign], name="k8slab-lease", daemon=True)
        thread.start()
        try:
            while not stop.wait(_POLL_S):
                if election.error is not None:
                    raise election.error
                leads = partial(election.leads, election.term)
                if leads() and self._lead(stop, leads, once):
                    return
        finally:
            resign.set()
            thread.join(_RELEASE_TIMEOUT_S)

    def _compile(self, stop: threading.Event) -> None:
        _LOG.info("Compiling the kernels before taking the Lease. That can take a minute unless they are cached.")
        started_ns = self._clock.now()
        self._supervise(self._warm_up, stop, lambda: started_ns, "Still compiling, after %.0f s.")
        if not stop.is_set():
            _LOG.info("The kernels are ready after %.1f s.", (self._clock.now() - started_ns) / SECOND_NS)

    def _supervise[T](
        self, work: Callable[[], T], stop: threading.Event, busy_since_ns: Callable[[], int], notice: str
    ) -> T | None:
        """Run work in a thread, because neither a compilation nor a plugin can be interrupted.

        `busy_since_ns` returns when the work last checked `stop`, or 0 while it is responsive. Long gaps are logged,
        and once `stop` is set they abandon the thread, with the result None.
        """
        pool, notice_ns = ThreadPoolExecutor(1, "k8slab-worker"), 0
        done = pool.submit(work)
        pool.shutdown(wait=False)
        while wait([done], _POLL_S).not_done:
            now_ns = self._clock.now()
            busy_ns = now_ns - (busy_since_ns() or now_ns)
            if stop.is_set() and busy_ns > _ABANDON_NS:
                return None
            if busy_ns > NOTICE_INTERVAL_NS and now_ns > notice_ns:
                _LOG.info(notice, busy_ns / SECOND_NS)
                notice_ns = now_ns + NOTICE_INTERVAL_NS
        return done.result()

    def _warm_up(self) -> None:
        nodes: Sequence[StoredObject] = ()
        with suppress(StoreError):  # The watch of nodes reports it.
            nodes = self._api.list("Node").objects
        warm_up(self._policy, self._new_cache(), self._settings.name, nodes)

    def _lead(self, stop: threading.Event, leads: Callable[[], bool], once: bool) -> bool:
        _LOG.info("Acquired the Lease as %s.", self._identity)
        self._report_leadership(True)
        try:
            is_done = self._run_loop(stop, leads, once)
        finally:
            self._report_leadership(False)
        if not (is_done or stop.is_set()):
            _LOG.warning("Lost the Lease. Scheduling is paused until it is acquired again.")
        return is_done

    def _run_loop(self, stop: threading.Event, leads: Callable[[], bool] | None, once: bool) -> bool:
        inbox: Inbox = queue.SimpleQueue()
        settings, cache = self._settings, self._new_cache()
        placer = CachePlacer(self._policy, cache, settings.seed, waits_for_kernels=False)
        binder = Binder(self._api, settings.name, self._identity, self._clock, leads, inbox.put) if leads else None
        loop = SchedulingLoop(cache, placer, inbox, binder, self._clock, self._observer, self.attempts)
        work = partial(loop.run, self._api, lambda: not stop.is_set() and (leads is None or leads()), once=once)
        notice = "One batch of pods has taken %.0f s so far. A plugin is slow, or is being compiled for new resources."
        return bool(self._supervise(work, stop, lambda: loop.busy_since_ns, notice))

    def _report_leadership(self, leading: bool) -> None:
        if self._observer is not None:
            self._observer.leadership_changed(leading)
