"""The stored settings and memory of the Kubernetes health controllers."""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping
from dataclasses import asdict
from typing import Any, Final

from k8slab.application.health.live import LiveHealth
from k8slab.application.runtime.live_cluster import LiveCluster
from k8slab.application.storage.parts import Part, pod_part
from k8slab.application.storage.values import FailingProbes, Healing, KubeletReadiness, RestartBackoff
from k8slab.domain.health.detectors import FailureDetector, FixedTimeout, LeaseMonitor, PhiAccrual
from k8slab.domain.health.node_lifecycle.taint_eviction import EvictionTimer
from k8slab.domain.health.probe_times import Probes
from k8slab.domain.health.restart_backoff import BackoffEntry
from k8slab.domain.ports import StateReadPort
from k8slab.errors import StateConflict

_LOG: Final = logging.getLogger("k8slab")
_DETECTORS: Final[dict[str, type]] = {kind.__name__: kind for kind in (FixedTimeout, LeaseMonitor, PhiAccrual)}
_NAME: Final = "settings"
HealingArguments = tuple[FailureDetector, Mapping[str, Probes], int | None]


class StoredHealing:
    """Starts, rebuilds and stops the health controllers to match the stored settings.

    start : replaces the running health controllers with new ones, or with the basic checks for None
    """

    def __init__(
        self, state: StateReadPort, live: LiveCluster, start: Callable[[HealingArguments | None], None]
    ) -> None:
        self._state, self._live, self._start = state, live, start
        self._settings: Healing | None = None
        # The settings and detector that this process passed. A custom detector's code cannot be stored.
        self._own: tuple[Healing, FailureDetector] | None = None
        self._memory = [
            self._part("RestartBackoff", RestartBackoff, _backoffs, _restore_backoffs),
            self._part("FailingProbes", FailingProbes, _failing_probes, _restore_failing_probes),
            self._part("KubeletReadiness", KubeletReadiness, _readiness, _restore_readiness),
            self._part(
                "TaintEviction", EvictionTimer, lambda health: health.lifecycle.timers(),
                lambda health, timers: health.lifecycle.restore_timers(timers),
            ),
        ]  # fmt: skip
        self.parts = [Part("Healing", Healing, self._dump, self._load), *self._memory]

    def configure(self, detector: FailureDetector, probes: Mapping[str, Probes], move_after: int | None) -> None:
        """Replace the settings of an earlier process. Raises StateConflict if this process has already done so."""
        if self._own is not None and self._own[0] == self._settings:
            raise StateConflict("heal_as_kubernetes() has already been called")
        kind = type(detector)
        if kind in _DETECTORS.values():
            name, fields = kind.__name__, asdict(detector)  # type: ignore[call-overload]
        else:
            name, fields = f"{kind.__module__}.{kind.__qualname__}", {}
        self._settings = Healing(name, fields, dict(probes), move_after)
        self._own = self._settings, detector
        self.rebuild()

    def rebuild(self) -> None:
        """Start new controllers with the stored memory, dropping heartbeats and whatever else is derived."""
        settings = self._settings
        memory = [part.dump() for part in self._memory]
        self._start(None if settings is None else (self._detector(settings), settings.probes, settings.move_after))
        for part, values in zip(self._memory, memory, strict=True):
            part.load(values)

    def _detector(self, settings: Healing) -> FailureDetector:
        if self._own is not None and self._own[0] == settings:
            return self._own[1]
        if settings.detector not in _DETECTORS:
            _LOG.warning(
                "the custom failure detector %s cannot be restored from storage; LeaseMonitor is used until you pass "
                "it to heal_as_kubernetes() again",
                settings.detector,
            )
        detector: FailureDetector = _DETECTORS.get(settings.detector, LeaseMonitor)(**settings.detector_settings)
        return detector

    def _dump(self) -> dict[str, Healing]:
        return {} if self._settings is None else {_NAME: self._settings}

    def _load(self, values: Mapping[str, Healing]) -> None:
        if values.get(_NAME) != self._settings:
            self._settings = values.get(_NAME)
            self.rebuild()

    def _part(
        self,
        kind: str,
        value_type: type,
        export: Callable[[LiveHealth], Mapping[int, Any]],
        restore: Callable[[LiveHealth, dict[int, Any]], object],
    ) -> Part:
        live = self._live
        return pod_part(
            kind, value_type, self._state, lambda: {} if live.health is None else export(live.health),
            lambda values: None if live.health is None else restore(live.health, values),
        )  # fmt: skip


def _backoffs(health: LiveHealth) -> dict[int, RestartBackoff]:
    entries = health.restarts.backoffs.items()
    return {row: RestartBackoff(entry.wait_ns, entry.last_update_ns, bound_ns) for row, (entry, bound_ns) in entries}


def _restore_backoffs(health: LiveHealth, values: dict[int, RestartBackoff]) -> None:
    health.restarts.restore_backoffs(
        {row: (BackoffEntry(one.wait_ns, one.last_update_ns), one.bound_ns) for row, one in values.items()}
    )


def _failing_probes(health: LiveHealth) -> dict[int, FailingProbes]:
    return {row: FailingProbes(*plan) for row, plan in health.prober.plans().items()}


def _restore_failing_probes(health: LiveHealth, values: dict[int, FailingProbes]) -> None:
    health.prober.restore_plans({row: (one.from_ns, one.until_ns, one.transitions) for row, one in values.items()})


def _readiness(health: LiveHealth) -> dict[int, KubeletReadiness]:
    return {row: KubeletReadiness(*times) for row, times in health.monitor.saved_readiness().items()}


def _restore_readiness(health: LiveHealth, values: dict[int, KubeletReadiness]) -> None:
    health.monitor.restore_readiness({row: (one.runs_ns, one.ready_ns) for row, one in values.items()})
