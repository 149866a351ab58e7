"""Connects the controllers of an orchestrator to a cache of durable storage."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from functools import partial
from typing import Any, Final

from k8slab.application.health.self_healer import SelfHealer
from k8slab.application.pod_autoscaling.auto_scaler import AutoScaler
from k8slab.application.runtime.live_cluster import LiveCluster
from k8slab.application.storage import parts
from k8slab.application.storage.healing import HealingArguments, StoredHealing
from k8slab.application.workloads.restorable import RestorableWorkloads
from k8slab.domain.models import SelfHealingEvent
from k8slab.domain.pod_autoscaling.horizontal.values import HorizontalPodAutoscaler
from k8slab.domain.ports import EVENT_TYPES, ClusterStatePort, ConsensusPort
from k8slab.domain.ports.storage import ClusterCachePort, ElectionPort, StoredPartPort
from k8slab.domain.raft.errors import NotLeader
from k8slab.domain.run_tables import TABLES

_ADDED, _REMOVED, _UPDATED = (EVENT_TYPES.index(name) for name in ("POD_ADDED", "POD_REMOVED", "POD_UPDATED"))
_NOT_LEADING: Final = -1


class DurableCluster:
    """Stores the state of the controllers, and brings them up to date when the cache loads changes.

    start_healing : replaces the health controllers; see `StoredHealing`
    take_over     : called in a transaction when this process starts to write, or has undone changes
    """

    def __init__(
        self,
        cache: ClusterCachePort,
        state: ClusterStatePort,
        live: LiveCluster,
        healer: SelfHealer,
        autoscaler: AutoScaler,
        start_healing: Callable[[HealingArguments | None], None],
        take_over: Callable[[bool], None],
    ) -> None:
        assert isinstance(live.workloads, RestorableWorkloads)
        self._cache, self._state, self.live, self._workloads = cache, state, live, live.workloads
        self._take_over = take_over
        self._configured_budgets = live.budgets.budgets
        self._term = _NOT_LEADING
        self._undone = False
        self.healing = StoredHealing(state, live, start_healing)
        self._parts: list[StoredPartPort] = [
            parts.Deployments(self._workloads),
            parts.Part("HorizontalPodAutoscaler", HorizontalPodAutoscaler, live.hpas, live.restore_hpas),
            parts.threshold_autoscalers(autoscaler),
            parts.disruption_budgets(live.budgets),
            parts.drains(state, live.evictor),
            parts.terminations(state, live.evictor),
            *self.healing.parts,
            parts.History("HealingEvent", SelfHealingEvent, lambda: healer.events, healer.restore_events),
            *(parts.table_history(table, partial(live.rows.table, table), live.rows.restore) for table in TABLES),
        ]

    def open(self, consensus: ConsensusPort, election: ElectionPort | None, member_id: str) -> None:
        """Load the stored cluster, start the consensus member, and take over unless another process leads."""
        self._cache.attach(self._parts, self._on_loaded)
        if election is not None:
            self._cache.follow(election, member_id)
        try:
            consensus.start_consensus_protocol()
            with suppress(NotLeader), self.acting():
                pass
        except BaseException:
            if election is not None:
                election.stop()
            self.close()
            raise

    def close(self) -> None:
        """Close the connections. The next call opens them again."""
        self._cache.close()

    @contextmanager
    def acting(self) -> Iterator[None]:
        """Run a block as one transaction that may write. Raises NotLeader if another process leads."""
        term = self._cache.leader_term()
        if term != self._term:
            with self._cache.write_lock:
                self._begin_term()
            self._term = term
        with self._cache.write_lock:
            if self._undone:
                self._undone = False
                self._take_over(False)
            yield

    def optimistic_lock(self) -> AbstractContextManager[Any] | None:
        """Return the cache's optimistic lock, if it can stand in for `acting`."""
        is_ready = self._cache.leader_term() == self._term and not self._undone
        return self._cache.optimistic_lock if is_ready else None

    def step(self, run: Callable[[], None]) -> None:
        """Run a control step as one transaction, if this process leads."""
        failure: Exception | None = None
        with suppress(NotLeader), self.acting():
            try:
                run()
            except Exception as error:
                failure = error  # one controller's failure must not undo the work of the others
        if failure is not None:
            raise failure

    def _begin_term(self) -> None:
        budgets = self.live.budgets
        budgets.restore({budget.name: budget for budget in (*budgets.budgets, *self._configured_budgets)}.values())
        self.healing.rebuild()
        self._take_over(True)

    def _on_loaded(self, since: int, undone: bool) -> None:
        record = self._state.record(since)
        added, removed, updated = (record.pod[record.verb == event] for event in (_ADDED, _REMOVED, _UPDATED))
        if undone:
            self._workloads.track_all()
        elif len(added) or len(removed):
            self._workloads.track(added, removed)
        self.live.reloaded(added, updated, undone)
        if undone:
            self.healing.rebuild()
            self._undone = True
