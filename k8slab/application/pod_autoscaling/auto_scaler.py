"""The threshold autoscaler of the orchestration API, a baseline that is not an HPA.

The rule is in domain/pod_autoscaling/threshold.py.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import replace
from itertools import count
from typing import Any

from k8slab._aliases import keyword_alias
from k8slab.application.runtime.ledger import Ledger, update
from k8slab.domain.instants import UtcTime, from_ns
from k8slab.domain.models import AutoScalingConfig, Pod, PodPhase, ScalingDirection
from k8slab.domain.pod_autoscaling.threshold import Reading, next_to_remove, replicas_of, utilization_percent
from k8slab.domain.ports import IntentPort, NodeRepositoryPort, PodRepositoryPort, TimePort
from k8slab.domain.ports.column_reads import ColumnReadsPort
from k8slab.domain.ports.observers import OrchestratorObserver
from k8slab.domain.replicas import keep_in_snapshots
from k8slab.domain.resources import CPU, MEMORY
from k8slab.domain.state_codes import RUNNING
from k8slab.errors import AdmissionRefused, InputError


class AutoScaler:
    """Scales deployments by one pod at a time, based on their average utilization.

    A new pod stays pending until a scheduler places it. A removed pod releases its resources.

    Parameters
    ----------
    pod_repo : PodRepositoryPort
        The pods. A deployment's pods are matched by namespace and name prefix.
    node_repo : NodeRepositoryPort
        The nodes that the pods run on.
    clock : TimePort, optional
        The time source for cooldowns. The default is the system time.
    """

    observer: OrchestratorObserver | None = None
    # The orchestrator sets these: the columns of its built-in repositories, and a receiver of "scaling" rows.
    _columns: ColumnReadsPort | None = None
    _store_row: Callable[..., object] | None = None

    def __init__(
        self, pod_repo: PodRepositoryPort, node_repo: NodeRepositoryPort, *, clock: TimePort | None = None
    ) -> None:
        self._ledger = Ledger(pod_repo, node_repo)
        self._clock = clock if clock is not None else UtcTime()
        self._configs: dict[str, AutoScalingConfig] = {}

    def configure_autoscaling(self, config: AutoScalingConfig) -> None:
        """Start autoscaling a deployment.

        Parameters
        ----------
        config : AutoScalingConfig
            Replaces any configuration with the same `config_id`. The autoscaler updates its `last_scale_time`.

        Raises
        ------
        InputError
            If `min_replicas` is above `max_replicas`.
        """
        if config.min_replicas > config.max_replicas:
            raise InputError(
                f"autoscaling {config.config_id!r}: min_replicas={config.min_replicas} is above "
                f"max_replicas={config.max_replicas}"
            )
        with self._ledger.lock:
            self._configs[config.config_id] = config

    @keyword_alias("commands", "intents")
    def join(self, intents: IntentPort) -> None:
        """Replicate the configurations across a Raft cluster, so that any leader can apply them.

        Parameters
        ----------
        commands : IntentPort
            The channel for replicated commands.
        """
        from k8slab.application.storage import parts

        intents.register("configure_autoscaling", self.configure_autoscaling)
        keep_in_snapshots(intents, parts.threshold_autoscalers(self))

    @property
    def configs(self) -> Collection[AutoScalingConfig]:
        """The current configurations."""
        return self._configs.values()

    def restore(self, configs: Iterable[AutoScalingConfig]) -> None:
        """Replace all configurations with those from durable storage.

        Parameters
        ----------
        configs : iterable of AutoScalingConfig
            The stored values. An object that was passed to `configure_autoscaling` with the same ID is updated in
            place, so that its `last_scale_time` stays current.
        """
        known, self._configs = self._configs, {}
        for config in configs:
            kept = self._configs[config.config_id] = known.get(config.config_id, replace(config))
            update(kept, config)

    def hold(self) -> None:
        """Restart every cooldown. A new leader calls this because the previous leader may have just scaled."""
        with self._ledger.lock:
            for config in self._configs.values():
                config.last_scale_time = from_ns(self._clock.now())

    def check_autoscaling(self) -> None:
        """Apply the threshold rule to each deployment, scaling it by at most one pod."""
        with self._ledger.lock:
            for config in list(self._configs.values()):
                self.scale_deployment(config, self._read(config).direction(config, self._clock.now()))

    def scale_deployment(self, config: AutoScalingConfig, direction: ScalingDirection) -> None:
        """Scale a deployment by one pod and restart both of its cooldowns.

        Unlike `check_autoscaling`, this does not enforce replica bounds or cooldowns.

        Parameters
        ----------
        config : AutoScalingConfig
            The deployment to scale.
        direction : ScalingDirection
            UP stores a pending copy of the deployment's last pod, DOWN deletes one pod, and NONE does nothing.
        """
        if direction is ScalingDirection.NONE:
            return
        with self._ledger.lock:
            before = self._read(config)
            replicas = self._replicas(config)
            victim = next_to_remove(replicas)
            if direction is ScalingDirection.UP:
                try:
                    self._ledger.pods.save_pod(self._new_replica(config, replicas))
                except AdmissionRefused:
                    # Admission has already reported the rejection. No cooldown starts, so the next check retries.
                    return
            elif direction is ScalingDirection.DOWN and victim is not None:
                self._ledger.remove(victim)
            else:
                return
            change = 1 if direction is ScalingDirection.UP else -1
            if self.observer is not None:
                self.observer.scaled("threshold", change)
            config.last_scale_time = from_ns(self._clock.now())
            if self._store_row is not None:
                self._store_row("scaling", time_ns=self._clock.now(), **_scaling_row(config, before, change))

    def _read(self, config: AutoScalingConfig) -> Reading:
        if self._columns is None:
            return Reading.of(self._replicas(config))
        rows = self._columns.replica_rows(config.namespace, config.deployment_name)
        requests, limits = self._columns.pod_amounts(rows[self._columns.state.pod_phase[rows] == RUNNING])
        cpu, memory = map(utilization_percent, requests.T.tolist(), limits.T.tolist())
        return Reading(len(rows), cpu, memory)

    def _replicas(self, config: AutoScalingConfig) -> list[Pod]:
        if self._columns is not None:
            return self._columns.pods(self._columns.replica_rows(config.namespace, config.deployment_name))
        return replicas_of(config, self._ledger.pods.list_pods(config.namespace))

    def _new_replica(self, config: AutoScalingConfig, replicas: Sequence[Pod]) -> Pod:
        name = self._free_name(config)
        fresh = Pod(name, name, config.namespace, "", PodPhase.PENDING, "", created_at=from_ns(self._clock.now()))
        if not replicas:
            return fresh
        return replace(
            replicas[-1],
            pod_id=fresh.pod_id,
            name=fresh.name,
            node_id="",
            phase=PodPhase.PENDING,
            restart_count=0,
            created_at=fresh.created_at,
            last_restart=None,
        )

    def _free_name(self, config: AutoScalingConfig) -> str:
        """Return the first of "web-1", "web-2", ... that is not the ID of a pod in any namespace."""
        names = (f"{config.deployment_name}-{number}" for number in count(1))
        return next(name for name in names if self._ledger.pods.get_pod(name) is None)


def _scaling_row(config: AutoScalingConfig, before: Reading, change: int) -> dict[str, Any]:
    """Return a scaling step with the columns and values that a simulation's `ThresholdScaler` gives it."""
    by_memory = not before.cpu > config.target_cpu_utilization and before.memory > config.target_memory_utilization
    return {
        "autoscaler": config.config_id,
        "workload": config.deployment_name,
        "replicas": before.replicas,
        "desired": before.replicas + change,
        "proposed": before.replicas + change,
        "metric": MEMORY if by_memory else CPU,
        "utilization_percent": before.memory if by_memory else before.cpu,
        "able": "SucceededRescale",
        "active": "ValidMetricFound",
        "limited": "DesiredWithinRange",
    }
