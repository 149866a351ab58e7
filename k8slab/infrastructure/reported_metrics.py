"""Metrics that callers report: pod usage, and custom metrics by name."""

import math
import threading
from collections.abc import Callable, Sequence
from typing import Final

import numpy as np

from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.cluster.resources import CPU, MEMORY
from k8slab.domain.cluster.running_requests import running_requests
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.ports import StateReadPort, TimePort
from k8slab.errors import InputError
from k8slab.infrastructure.recent_reports import RecentReports
from k8slab.units import cores_to_milli, mib_to_bytes
lazy from k8slab.domain.pod_autoscaling.horizontal.values import MetricUnavailable

# A report expires after this time, and the pod or metric then has no sample.
REPORT_TTL_NS: Final = 60 * SECOND_NS


class ReportedMetrics:
    """A MetricsPort that serves reported values for one minute. Thread-safe.

    Each pod has one container, which matches any container name.

    Parameters
    ----------
    state : StateReadPort
        The state that contains the pods.
    clock : TimePort
        The time source for report timestamps.
    load_shares : callable, optional
        Takes pod rows and the time. Returns the mCPU that replace each pod's reported usage, or -1.
    """

    window_ns = 15 * SECOND_NS

    def __init__(
        self, state: StateReadPort, clock: TimePort, load_shares: Callable[[Ints, int], Ints] | None = None
    ) -> None:
        self._load_shares = load_shares
        self._state = state
        self._clock = clock
        self._lock = threading.Lock()
        self._used: RecentReports[dict[str, int]] = RecentReports(REPORT_TTL_NS)
        self._values: RecentReports[int] = RecentReports(REPORT_TTL_NS)

    def report_usage(self, pod_id: str, cpu: float, memory: float) -> None:
        """Report the current usage of a pod.

        Parameters
        ----------
        pod_id : str
            The ID of the pod.
        cpu : float
            CPU usage in cores.
        memory : float
            Memory usage in MiB.
        """
        used = {CPU: cores_to_milli(cpu), MEMORY: mib_to_bytes(memory)}
        with self._lock:
            self._used.put(pod_id, used, self._clock.now())

    def report_metric(self, name: str, value: float) -> None:
        """Report the current value of a custom or external metric.

        Parameters
        ----------
        name : str
            The name of the metric.
        value : float
            The value. For a Pods metric, this is the average per pod.

        Raises
        ------
        InputError
            If the value is not finite.
        """
        if not math.isfinite(value):
            raise InputError(f"metric {name!r}: {value!r}; expected a finite number")
        with self._lock:
            self._values.put(name, round(value * 1000), self._clock.now())

    def resources(self, pod_rows: Ints, resources: Sequence[int], now_ns: int) -> tuple[Ints, Ints]:
        names = [self._state.schema.names[r] for r in resources]
        used = np.zeros((len(resources), len(pod_rows)), dtype=np.int64)
        taken_ns = np.full(len(pod_rows), NEVER)
        with self._lock:
            for index, row in enumerate(pod_rows.tolist()):
                report = self._used.get(self._state.pod_name(row), now_ns)
                if report is not None:
                    used[:, index] = [report[0].get(name, 0) for name in names]
                    taken_ns[index] = report[1]
        if self._load_shares is not None and CPU in names:
            shares = self._load_shares(pod_rows, now_ns)
            used[names.index(CPU), shares >= 0] = shares[shares >= 0]
            taken_ns[shares >= 0] = now_ns
        return used, taken_ns

    def containers(self, container: str, pod_rows: Ints, resource: int, now_ns: int) -> tuple[Ints, Ints, Ints]:
        used, taken_ns = self.resources(pod_rows, [resource], now_ns)
        return used[0], running_requests(self._state, pod_rows)[:, resource], taken_ns

    def pods(self, name: str, pod_rows: Ints, now_ns: int) -> tuple[Ints, Ints]:
        (value,) = self.values(name, now_ns)
        return np.full(len(pod_rows), value), np.full(len(pod_rows), now_ns)

    def values(self, name: str, now_ns: int) -> tuple[int, ...]:
        with self._lock:
            report = self._values.get(name, now_ns)
        if report is None:
            raise MetricUnavailable("no_value", f"metric {name!r} was not reported in the last minute")
        return (report[0],)

    def steady_until_ns(self, now_ns: int) -> int:
        # A report can arrive at any time, even for a new metric.
        return now_ns
