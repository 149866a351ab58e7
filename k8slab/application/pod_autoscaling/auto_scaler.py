"""The threshold autoscaler of the orchestration API, a baseline that is not an HPA.

The rule is in domain/pod_autoscaling/threshold.py.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import replace
from itertools import count
from typing import TYPE_CHECKING

import numpy as np

from k8slab._aliases import added_property, keyword_alias
from k8slab.application.runtime.ledger import Ledger, update
from k8slab.domain.instants import UtcTime, from_ns
from k8slab.domain.models import AutoScalingConfig, Pod, PodPhase, ScalingDirection
from k8slab.domain.pod_autoscaling.threshold import (
    Reading,
    bounded,
    next_to_remove,
    replicas_of,
    scaling_row,
    utilization_percent,
)
from k8slab.domain.ports import IntentPort, NodeRepositoryPort, PodRepositoryPort, TimePort
from k8slab.domain.ports.column_reads import ColumnReadsPort
from k8slab.domain.ports.observers import OrchestratorObserver
from k8slab.domain.ports.state import is_terminating
from k8slab.domain.replicas import keep_in_snapshots
from k8slab.domain.state_codes import RUNNING
from k8slab.errors import AdmissionRefused, InputError

if TYPE_CHECKING:
    from k8slab.application.runtime.live_cluster import LiveCluster


class AutoScaler:
    """Scales deployments by one pod at a time, based on their average utilization.

    A new pod stays pending until a scheduler places it. A removed pod releases its resources.

    In an orchestrator, a configuration that names a Deployment sets the replica count of that Deployment instead, and
    keeps it within the bounds. For bare pods, the bounds only limit the steps.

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
    # The orchestrator sets these: the columns of its built-in repositories, its Deployments, and a receiver of rows.
    _live: LiveCluster | None = None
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

    @added_property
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
        """Apply the threshold rule to each deployment, scaling it by one pod, or into its bounds."""
        with self._ledger.lock:
            for config in list(self._configs.values()):
                owner = self._owner(config)
                if owner is not None and self._live is not None and self._live.is_autoscaled(config.deployment_name):
                    continue  # Two autoscalers would undo each other's steps.
                before = self._read(config)
                if owner is not None and bounded(config, before.replicas) != before.replicas:
                    self._set_replicas(config, owner, before, bounded(config, before.replicas))
                else:
                    self.scale_deployment(config, before.direction(config, self._clock.now()))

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
            desired = before.replicas + (1 if direction is ScalingDirection.UP else -1)
            if (owner := self._owner(config)) is not None:
                self._set_replicas(config, owner, before, desired)
                return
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
            self._record(config, before, desired)

    def _owner(self, config: AutoScalingConfig) -> int | None:
        """Return the index of the Deployment that a configuration names, or None if it applies to bare pods."""
        if self._live is None or (owner := self._live.workloads.find(config.deployment_name)) is None:
            return None
        return owner if self._live.workloads.spec(owner).namespace == config.namespace else None

    def _set_replicas(self, config: AutoScalingConfig, owner: int, before: Reading, desired: int) -> None:
        assert self._live is not None
        if desired >= 0:
            self._live.workloads.scale(owner, desired)
            self._record(config, before, desired)
            self._live.workloads.run_once(self._clock.now())  # The caller expects the pod, as for bare pods.

    def _record(self, config: AutoScalingConfig, before: Reading, desired: int) -> None:
        if self.observer is not None:
            self.observer.scaled("threshold", desired - before.replicas)
        config.last_scale_time = from_ns(self._clock.now())
        if self._store_row is not None:
            self._store_row("scaling", time_ns=self._clock.now(), **scaling_row(config, before, desired))

    def _read(self, config: AutoScalingConfig) -> Reading:
        if self._live is not None and (owner := self._owner(config)) is not None:
            state = self._live.workloads.state
            rows = np.flatnonzero(state.pod_alive & (state.pod_owner == owner) & ~is_terminating(state))
            replicas = self._live.workloads.replicas(owner)
            if self._columns is None:
                pods = (self._ledger.pods.get_pod(state.pod_name(row)) for row in rows.tolist())
                return Reading.of([pod for pod in pods if pod is not None])._replace(replicas=replicas)
        elif self._columns is None:
            return Reading.of(self._replicas(config))
        else:
            rows = self._columns.replica_rows(config.namespace, config.deployment_name)
            replicas = len(rows)
        requests, limits = self._columns.pod_amounts(rows[self._columns.state.pod_phase[rows] == RUNNING])
        cpu, memory = map(utilization_percent, requests.T.tolist(), limits.T.tolist())
        return Reading(replicas, cpu, memory)

    def _replicas(self, config: AutoScalingConfig) -> list[Pod]:
        """Return the bare pods that a configuration matches."""
        if self._columns is not None:
            return self._columns.pods(self._columns.replica_rows(config.namespace, config.deployment_name))
        pods = replicas_of(config, self._ledger.pods.list_pods(config.namespace))
        if self._live is None:
            return pods
        state = self._live.workloads.state
        return [pod for pod in pods if state.pod_owner[state.pod_row(pod.pod_id)] < 0]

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
