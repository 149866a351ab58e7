"""The stored settings and memory of the Kubernetes health controllers."""

import logging
from collections.abc import Callable, Mapping
from copy import deepcopy
from dataclasses import asdict
from typing import Any, Final, NamedTuple

from k8slab.application.health.live import LiveHealth
from k8slab.application.runtime.live_cluster import LiveCluster
from k8slab.application.storage.parts import Part, pod_part
from k8slab.application.storage.values import FailingProbes, Healing, KubeletReadiness, NodeTransition, RestartBackoff
from k8slab.domain.health.detectors import FailureDetector, FixedTimeout, LeaseMonitor, PhiAccrual
from k8slab.domain.health.node_lifecycle.taint_eviction import EvictionTimer
from k8slab.domain.health.probe_times import Probes
from k8slab.domain.health.restart_backoff import BackoffEntry
from k8slab.domain.ports import CommandPort, StateReadPort
from k8slab.domain.replicas import keep_in_snapshots
from k8slab.errors import StateConflict

_LOG: Final = logging.getLogger("k8slab")
_DETECTORS: Final[dict[str, type]] = {kind.__name__: kind for kind in (FixedTimeout, LeaseMonitor, PhiAccrual)}
_NAME: Final = "settings"
HealingArguments = tuple[FailureDetector, Mapping[str, Probes], int | None]


class _OwnHealing(NamedTuple):
    """The settings and detector that this process passed. A custom detector's code cannot be stored."""

    settings: Healing
    detector: FailureDetector


class StoredHealing:
    """Starts, rebuilds and stops the health controllers to match the stored settings.

    start : replaces the running health controllers with new ones, or with the basic checks for None
    """

    def __init__(
        self, state: StateReadPort, live: LiveCluster, start: Callable[[HealingArguments | None], None]
    ) -> None:
        self._state, self._live, self._start = state, live, start
        self._settings: Healing | None = None
        self._own: _OwnHealing | None = None
        self._memory = [
            self._part("RestartBackoff", RestartBackoff, _backoffs, _restore_backoffs),
            self._part("FailingProbes", FailingProbes, _failing_probes, _restore_failing_probes),
            self._part("KubeletReadiness", KubeletReadiness, _readiness, _restore_readiness),
            self._part(
                "TaintEviction",
                EvictionTimer,
                lambda health: health.lifecycle.timers(),
                lambda health, timers: health.lifecycle.restore_timers(timers),
            ),
            Part("NodeTransition", NodeTransition, self._transitions, self._restore_transitions),
        ]
        self.parts = [Part("Healing", Healing, self._export, self._restore), *self._memory]

    def join(self, commands: CommandPort) -> None:
        """Include the health controllers in Raft snapshots, with what a process on a database derives again."""
        live = self._live
        commands.keep("CustomDetector", self._custom_detector, self._restore_custom_detector)
        keep_in_snapshots(commands, *self.parts)
        commands.keep(
            "NodeLifecycle",
            lambda: live.health and live.health.lifecycle.export(),
            lambda memory: live.health.lifecycle.restore(memory) if live.health else None,
        )

    def _custom_detector(self) -> tuple[Healing, FailureDetector] | None:
        if self._own is None or self._own.settings.detector in _DETECTORS:
            return None
        return deepcopy((self._own.settings, self._own.detector))  # Snapshots hold a plain tuple.

    def _restore_custom_detector(self, own: tuple[Healing, FailureDetector] | None) -> None:
        if own is not None:
            self._own = _OwnHealing(*own)

    def configure(self, detector: FailureDetector, probes: Mapping[str, Probes], move_after: int | None) -> None:
        """Replace the settings of an earlier process. Raises StateConflict if this process has already done so."""
        if self._own is not None and self._own.settings == self._settings:
            raise StateConflict("heal_as_kubernetes() has already been called")
        self.record(detector, probes, move_after)
        self.rebuild()

    def record(self, detector: FailureDetector, probes: Mapping[str, Probes], move_after: int | None) -> None:
        """Store the settings with which the health controllers run."""
        self._settings = stored_settings(detector, probes, move_after)
        self._own = _OwnHealing(self._settings, detector)

    def rebuild(self) -> None:
        """Start new controllers with the stored memory, dropping heartbeats and whatever else is derived."""
        settings = self._settings
        memory = [part.export() for part in self._memory]
        self._start(None if settings is None else (self._detector(settings), settings.probes, settings.move_after))
        for part, values in zip(self._memory, memory, strict=True):
            part.restore(values)

    def _detector(self, settings: Healing) -> FailureDetector:
        if self._own is not None and self._own.settings == settings:
            return self._own.detector
        if settings.detector not in _DETECTORS:
            _LOG.warning(
                "the custom failure detector %s cannot be restored from storage; LeaseMonitor is used until you pass "
                "it to heal_as_kubernetes() again",
                settings.detector,
            )
        detector: FailureDetector = _DETECTORS.get(settings.detector, LeaseMonitor)(**settings.detector_settings)
        return detector

    def _export(self) -> dict[str, Healing]:
        return {} if self._settings is None else {_NAME: self._settings}

    def _restore(self, values: Mapping[str, Healing]) -> None:
        if values.get(_NAME) != self._settings:
            self._settings = values.get(_NAME)
            self.rebuild()

    def _transitions(self) -> dict[str, NodeTransition]:
        state, health = self._state, self._live.health
        times = {} if health is None else health.monitor.transitions
        return {state.node_name(row): NodeTransition(at_ns) for row, at_ns in times.items() if state.node_alive[row]}

    def _restore_transitions(self, values: Mapping[str, NodeTransition]) -> None:
        if self._live.health is not None:
            self._live.health.monitor.restore_transitions(
                {row: one.at_ns for name, one in values.items() if (row := self._state.node_row(name)) >= 0}
            )

    def _part(
        self,
        kind: str,
        value_type: type,
        export: Callable[[LiveHealth], Mapping[int, Any]],
        restore: Callable[[LiveHealth, dict[int, Any]], object],
    ) -> Part:
        live = self._live
        return pod_part(
            kind,
            value_type,
            self._state,
            lambda: {} if live.health is None else export(live.health),
            lambda values: None if live.health is None else restore(live.health, values),
        )


def stored_settings(detector: FailureDetector, probes: Mapping[str, Probes], move_after: int | None) -> Healing:
    """Return the stored form of the arguments of `heal_as_kubernetes`."""
    kind = type(detector)
    if kind in _DETECTORS.values():
        return Healing(kind.__name__, asdict(detector), dict(probes), move_after)  # type: ignore[call-overload]
    return Healing(f"{kind.__module__}.{kind.__qualname__}", {}, dict(probes), move_after)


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
