"""The autoscalers and loads of a simulation, in the forms that a live cluster stores and runs."""

from bisect import bisect_right
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

import numpy as np

from k8slab.application.pod_autoscaling.threshold_scaler import ThresholdScaler
from k8slab.application.runtime.controller_rows import ControllerRows
from k8slab.domain.arrays import Ints
from k8slab.domain.instants import from_ns
from k8slab.domain.models import AutoScalingConfig
from k8slab.domain.pod_autoscaling.horizontal.values import HorizontalPodAutoscaler, HpaConfig
from k8slab.domain.ports import ClusterStatePort, ScalePort
from k8slab.domain.ports.state import is_serving


@dataclass(frozen=True)
class AutoscalerSettings:
    """A `HorizontalAutoscaler`, which has `hpa` and `flags`, or a `ThresholdAutoscaler`, which has `threshold`."""

    name: str
    period_ns: int
    hpa: HorizontalPodAutoscaler | None = None
    flags: HpaConfig | None = None
    threshold: AutoScalingConfig | None = None


@dataclass(frozen=True)
class ThresholdStep:
    """When a threshold rule last scaled a Deployment."""

    at_ns: int


class ThresholdSteps:
    """The last step of any threshold rule for each Deployment, which starts its cooldowns. It is a `StoredPartPort`.

    rules : returns the rules of `configure_autoscaling` for a Deployment. Their `last_scale_time` follows its steps
    """

    kind = "ThresholdStep"
    value_type = ThresholdStep

    def __init__(self, rows: ControllerRows, rules: Callable[[str], list[AutoScalingConfig]]) -> None:
        self._rows = rows
        self._rules = rules
        self._steps: Mapping[str, ThresholdStep] = {}

    def export(self) -> Mapping[str, ThresholdStep]:
        return self._steps

    def restore(self, values: Mapping[str, ThresholdStep]) -> None:
        self._steps = values

    def last_ns(self, name: str) -> int | None:
        """Return the time of a Deployment's last step, or None."""
        return self._steps[name].at_ns if name in self._steps else None

    def emit(self, table: str, **columns: Any) -> None:
        """Report a step to the observer, and record it."""
        if self._rows.observer is not None:
            self._rows.observer.scaled("threshold", columns["desired"] - columns["replicas"])
        self.record(columns)

    def record(self, row: Mapping[str, Any]) -> None:
        """Store a row of the table "scaling", and start the cooldowns of its Deployment."""
        self._rows.store("scaling", **row)
        self._steps = {**self._steps, row["workload"]: ThresholdStep(row["time_ns"])}
        for rule in self._rules(row["workload"]):
            rule.last_scale_time = from_ns(row["time_ns"])

    def forget(self, name: str) -> None:
        """End the cooldowns under the name of a Deployment that is new, or is being deleted."""
        self._steps = {key: step for key, step in self._steps.items() if key != name}
        for rule in self._rules(name):
            rule.last_scale_time = None


class LiveThresholdScaler(ThresholdScaler):
    """A `ThresholdScaler` whose sink is a `ThresholdSteps`, so that its cooldowns continue after a restart."""

    _sink: ThresholdSteps

    def run_once(self, now_ns: int) -> None:
        self._last_ns = [self._sink.last_ns(config.deployment_name) for config in self.configs]
        super().run_once(now_ns)


@dataclass(frozen=True)
class LoadSteps:
    """A CPU demand whose values each hold until the next.

    times_ns  : the time of each value after `start_ns`. The first is 0
    period_ns : the time after which the values repeat, or 0 if the last one holds
    """

    start_ns: int
    times_ns: tuple[int, ...]
    cpu_milli: tuple[int, ...]
    period_ns: int = 0

    def at(self, now_ns: int) -> int:
        """Return the demand in mCPU."""
        elapsed_ns = max(now_ns - self.start_ns, 0)
        if self.period_ns:
            elapsed_ns %= self.period_ns
        return self.cpu_milli[bisect_right(self.times_ns, elapsed_ns) - 1]


class SharedLoads:
    """The load of each Deployment that has one, by name. It is a `StoredPartPort`."""

    kind = "Load"
    value_type = LoadSteps

    def __init__(self, state: ClusterStatePort, scale: ScalePort) -> None:
        self._state = state
        self._scale = scale
        self._loads: Mapping[str, LoadSteps] = {}

    def export(self) -> Mapping[str, LoadSteps]:
        return self._loads

    def restore(self, values: Mapping[str, LoadSteps]) -> None:
        self._loads = values

    def shares(self, pod_rows: Ints, now_ns: int) -> Ints:
        """Return int64[n]: each pod's share of a load in mCPU, or -1 if it is not ready or there is no load."""
        state = self._state
        shares = np.full(len(pod_rows), -1)
        owners = set(state.pod_owner[pod_rows].tolist())
        for name, load in self._loads.items():
            if (owner := self._scale.owner(name)) in owners:
                serves = is_serving(state, now_ns) & (state.pod_owner == owner)
                shares[serves[pod_rows]] = round(load.at(now_ns) / max(int(serves.sum()), 1))
        return shares
