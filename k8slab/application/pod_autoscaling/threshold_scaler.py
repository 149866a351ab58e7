"""A controller that applies the threshold rule to many workloads. It is a baseline, not an HPA."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Final

import numpy as np
import numpy.typing as npt

from k8slab.application.runtime.calendar import Rank, Ticks
from k8slab.domain.arrays import Ints
from k8slab.domain.columns import NEVER
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.models import AutoScalingConfig
from k8slab.domain.pod_autoscaling.horizontal.values import MetricUnavailable
from k8slab.domain.pod_autoscaling.threshold import Reading, desired_replicas, proposed_change, scaling_row
from k8slab.domain.ports import ClusterStatePort, EventSinkPort, MetricsPort, ScalePort
from k8slab.domain.ports.state import is_terminating
from k8slab.domain.resources import CPU, MEMORY
from k8slab.domain.state_codes import RUNNING

PERIOD_NS: Final = 15 * SECOND_NS


@dataclass(frozen=True)
class ThresholdSync:
    """The inputs of one sync.

    spec, ready : int64[H]    desired and ready replicas
    cpu, memory : float64[H]  utilization in percent, NaN if unknown
    changes     : int64[2, H] the change of the replicas that CPU and memory each propose
    """

    time_ns: int
    spec: Ints
    ready: Ints
    cpu: npt.NDArray[np.float64]
    memory: npt.NDArray[np.float64]
    changes: Ints


class ThresholdScaler:
    """Applies the threshold rule to the running pods' usage relative to their requests.

    The `deployment_name` of each config names a workload in `scale`. Its `last_scale_time` is not modified.

    The rule is in domain.pod_autoscaling.threshold. `AutoScaler` applies the same rule to requests relative to limits.
    """

    rank: int = Rank.AUTOSCALING
    watches_pods = False
    watches_nodes = False

    def __init__(
        self,
        state: ClusterStatePort,
        scale: ScalePort,
        metrics: MetricsPort,
        sink: EventSinkPort,
        configs: Sequence[AutoScalingConfig],
        *,
        period_ns: int = PERIOD_NS,
        start_ns: int = 0,
        on_sync: Callable[[ThresholdSync], None] | None = None,
        name: str = "threshold-autoscaler",
    ) -> None:
        self.name = name
        self.configs = tuple(configs)
        self._state = state
        self._scale = scale
        self._metrics = metrics
        self._sink = sink
        self._on_sync = on_sync
        self._ticks = Ticks(period_ns, start_ns)
        self._owners = [scale.owner(config.deployment_name) for config in configs]
        # By config: the time of its last scaling, or None.
        self._last_ns: list[int | None] = [None] * len(self._owners)
        # float64[2, H]: the CPU and memory targets of the H configs.
        self._targets = np.array([(c.target_cpu_utilization, c.target_memory_utilization) for c in configs]).T

    def shift_calls(self, phase_of: Callable[[int], int]) -> None:
        """Before a run, move the first sync to `phase_of(period)` ns."""
        self._ticks.next_ns = phase_of(self._ticks.period_ns)

    def next_ns(self, now_ns: int) -> int | None:
        return self._ticks.next_ns

    def run_once(self, now_ns: int) -> None:
        self._ticks.take(now_ns)
        spec = np.array([self._scale.replicas(owner) for owner in self._owners], dtype=np.int64)
        ready, utilization = self._utilization(now_ns)
        changes = proposed_change(utilization, self._targets)
        if self._on_sync is not None:
            self._on_sync(ThresholdSync(now_ns, spec, ready, utilization[0], utilization[1], changes))
        # Evaluate the rule only where it might scale.
        change = changes.max(axis=0, where=~np.isnan(utilization), initial=-1)
        lowest, highest = self._bounds
        for h in np.flatnonzero(np.clip(spec + change, lowest, highest) != spec).tolist():
            before = Reading(int(spec[h]), *utilization[:, h].tolist())
            desired = desired_replicas(self.configs[h], before, self._last_ns[h], now_ns)
            if desired != before.replicas:
                self._scale.scale(self._owners[h], desired)
                self._last_ns[h] = now_ns
                self._sink.emit("scaling", time_ns=now_ns, **scaling_row(self.configs[h], before, desired))

    @cached_property
    def _bounds(self) -> Ints:
        return np.array([(config.min_replicas, config.max_replicas) for config in self.configs]).T

    def _utilization(self, now_ns: int) -> tuple[Ints, npt.NDArray[np.float64]]:
        """Return the ready pods, int64[H], and running pods' CPU and memory utilization in percent, float64[2, H]."""
        state = self._state
        count = len(self._owners)
        rows, owners = self._scale.members()
        # By workload: the index of its config, or -1 if it is not autoscaled.
        scaler = np.full(max([*self._owners, int(owners.max(initial=-1))]) + 1, -1, dtype=np.int64)
        scaler[self._owners] = np.arange(count)
        # Keep only the pods of autoscaled workloads. From here on, `scaler` has the config of each of these pods.
        targeted = scaler[owners] >= 0
        rows = rows[targeted]
        scaler = scaler[owners][targeted]
        running = state.pod_alive[rows] & ~is_terminating(state, rows) & (state.pod_phase[rows] == RUNNING)
        ready = np.bincount(scaler[running & (state.pod_ready_ns[rows] <= now_ns)], minlength=count)
        utilization = np.full((2, count), np.nan)
        resources = [state.schema.index(CPU), state.schema.index(MEMORY)]
        try:
            used, taken_ns = self._metrics.resources(rows, resources, now_ns)
        except MetricUnavailable:
            return ready, utilization
        # Sum the usage and the requests of the pods that have a sample, by config.
        counted = running & (taken_ns != NEVER)
        for position, resource in enumerate(resources):
            amount = np.bincount(scaler[counted], weights=used[position, counted], minlength=count)
            requested = np.bincount(
                scaler[counted], weights=state.pod_request[rows[counted], resource], minlength=count
            )
            np.divide(100 * amount, requested, out=utilization[position], where=requested > 0)
        return ready, np.round(utilization, 9)
