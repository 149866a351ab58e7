"""An orchestrator whose state is a cache of a database, which other processes may share."""

import logging
import time
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, suppress
from functools import partial
from typing import Any, Final

from k8slab.application.disruption.budgets import Budget
from k8slab.application.runtime.ledger import after_commit
from k8slab.application.storage import parts
from k8slab.application.storage.deployments import Deployments, autoscalers
from k8slab.application.storage.healing import StoredHealing
from k8slab.application.storage.values import Marker
from k8slab.domain.health.detectors import FailureDetector
from k8slab.domain.health.probe_times import Probes
from k8slab.domain.ports import EVENT_TYPES
from k8slab.domain.ports.object_store import NewerSchema, StoreError, VersionConflict
from k8slab.domain.ports.storage import RESOURCE_KIND, ClusterCachePort, ElectionPort, StoredPartPort
from k8slab.domain.raft.errors import NotLeader
from k8slab.orchestrator.base import Coordinator
from k8slab.orchestrator.nodes import take_over_nodes
from k8slab.orchestrator.services import Services
lazy from k8slab.orchestrator.build import Options

_LOG: Final = logging.getLogger("k8slab")
_ADDED, _REMOVED = (EVENT_TYPES.index(name) for name in ("POD_ADDED", "POD_REMOVED"))
_NOT_LEADING: Final = -1


class DurableCoordinator(Coordinator):
    """Runs each call as one transaction, and brings the controllers up to date when the cache loads changes."""

    def __init__(self, options: Options, cache: ClusterCachePort, election: ElectionPort | None) -> None:
        services = Services(options, cache.pods, cache.nodes, options.single_member() if election is None else election)
        super().__init__(services)
        assert services.state is not None
        assert services.compactor is not None
        assert services.healer.draining is not None
        services.compactor.register(cache)
        self._cache, self._state, self._live = cache, services.state, services.live
        self._configured_budgets = self._live.budgets.budgets
        # The budgets that this process has added, and the stored names of extended resources.
        self._own_budgets: set[str] = set()
        self._resources: Mapping[str, Marker] = {}
        self._term = _NOT_LEADING
        self._undone = False
        self._outage_since: float | None = None
        self._healing = StoredHealing(self._state, self._live, services.replace_healing)
        services.autoscaler.use_copies()
        self.parts: list[StoredPartPort] = [
            Deployments(self._live.workloads),
            *autoscalers(self._live),
            *services.added_nodes.parts,
            parts.Part(RESOURCE_KIND, Marker, lambda: self._resources, self._restore_resources),
            parts.ordered_threshold_autoscalers(services.autoscaler),
            *services.healer.draining.stored_parts(),
            *self._healing.parts,
            parts.healing_events(services.healer),
        ]
        self._open(election)

    def _open(self, election: ElectionPort | None) -> None:
        """Load the stored cluster, start the consensus member, and take over unless another process leads."""
        self._cache.attach(self.parts, self._on_loaded)
        if election is not None:
            self._cache.follow(election, self.services.options.node_id)
        try:
            self.services.consensus.start_consensus_protocol()
            with suppress(NotLeader), self.acting():
                pass
        except BaseException:
            if election is not None:
                election.stop()
            self._cache.close()
            raise

    @contextmanager
    def acting(self) -> Iterator[None]:
        term = self._cache.leader_term()
        try:
            if term != self._term:
                with self._cache.write_lock:
                    self._begin_term()
                self._term = term
            with self._cache.write_lock:
                if self._undone:
                    self._undone = False
                    self._resume()
                self.services.autoscaler.publish_after_commit()
                yield
        except StoreError as error:
            self._undone = True
            if isinstance(error, NewerSchema):
                self.loop.request_stop()
                self.services.consensus.stop()  # Its lease would keep the upgraded processes from leading.
            raise

    def optimistic_lock(self) -> AbstractContextManager[Any] | None:
        is_ready = self._cache.leader_term() == self._term and not self._undone
        return self._cache.optimistic_lock if is_ready else None

    def heal(self, detector: FailureDetector, probes: Mapping[str, Probes], move_after: int | None) -> None:
        self._healing.configure(detector, probes, move_after)
        self.services.hand_over_failures()

    def protect(self, budget: Budget) -> None:
        """Add a disruption budget, or replace the one that an earlier process stored under its name."""
        if budget.name in {*self._own_budgets, *(other.name for other in self._configured_budgets)}:
            self._live.protect(budget)
        else:
            self._live.apply_budget(budget)
        after_commit(self._cache.write_lock, partial(self._own_budgets.add, budget.name))

    def _restore_resources(self, resources: Mapping[str, Marker]) -> None:
        self._resources = resources

    def run_due(self) -> float | None:
        try:
            wait_s = super().run_due()
        except NewerSchema:
            raise
        except VersionConflict:
            return None  # A writer without a lease came first. The next step starts from its changes.
        except StoreError as error:
            if self._outage_since is None:
                _LOG.error("the controllers are paused until the database is usable again: %s", error)
                self._outage_since = time.monotonic()
            return None
        if self._outage_since is not None:
            _LOG.warning("the database is usable again after %.0f s", time.monotonic() - self._outage_since)
            self._outage_since = None
        return wait_s

    def _follow(self) -> float:
        with self._state.lock:  # loads the leader's changes
            self.services.compact_if_due()
            return super()._follow()

    def close(self) -> None:
        super().close()
        self._cache.close()

    def _begin_term(self) -> None:
        self._resources = {**self._resources, **dict.fromkeys(self._state.schema.names[3:], Marker())}
        self._live.replace_budgets([*self._live.budgets.budgets, *self._configured_budgets])
        self._healing.rebuild()
        self._live.end_revived_pods()
        self._resume()

    def _resume(self) -> None:
        """Continue from the stored cluster, after a start, an election or a failed transaction."""
        take_over_nodes(self.services)
        if self.services.custom is not None:
            self.services.custom.take_over()

    def _on_loaded(self, since: int, undone: bool) -> None:
        record = self._state.record(since)
        added, removed = (record.pod[record.event_type == event] for event in (_ADDED, _REMOVED))
        if undone:
            self._live.workloads.track_all()
        elif len(added) or len(removed):
            self._live.workloads.track(added, removed)
        self._live.reloaded(added, record.pod[record.pod >= 0], undone)
        if undone:
            self._healing.rebuild()
            self._undone = True
