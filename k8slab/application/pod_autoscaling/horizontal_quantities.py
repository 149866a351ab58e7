"""Read the resource, container and custom metrics of horizontal autoscalers into columns."""

from collections.abc import Container, Sequence
from typing import Final, NamedTuple

import numpy as np

from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import NEVER, Codes32
from k8slab.domain.cluster.resources import CPU
from k8slab.domain.pod_autoscaling.horizontal.values import HorizontalPodAutoscaler, MetricSpec, MetricUnavailable
from k8slab.domain.ports import MetricsPort
from k8slab.kernels.pod_autoscaling.horizontal_columns import HpaMetrics

_MILLI: Final = 1000


class Readings(NamedTuple):
    """The last five columns of `HpaPods`: resource usage and custom metrics, with their times."""

    used: Ints
    taken_ns: Ints
    custom: Ints
    custom_request: Ints
    custom_taken_ns: Ints


class MetricReader:
    """Maps each metric of a set of autoscalers to array rows, and reads its values.

    Custom metrics of different autoscalers share rows, because no pod has two autoscalers.

    resources      : schema indices of the resources to read
    resources_only : whether all metrics are valid Resource metrics
    locations      : per metric, the `column`, `resource` and `factor` of `HpaMetrics`
    """

    def __init__(self, hpas: Sequence[HorizontalPodAutoscaler], names: Sequence[str]) -> None:
        self._names = list(names)
        self._specs = [(h, metric) for h, hpa in enumerate(hpas) for metric in hpa.metrics]
        resource_names = {metric.resource for _, metric in self._specs if self._is_resource_metric(metric)}
        self.resources = [r for r, name in enumerate(self._names) if name in resource_names]
        self.locations = [self._locate(metric, slot) for hpa in hpas for slot, metric in enumerate(hpa.metrics)]
        self._slots = max((location[1] + 1 for location in self.locations if location[0] < 0), default=0)
        self._untargeted = np.array([not metric.has_target for _, metric in self._specs], dtype=np.bool_)
        self.resources_only = bool(self._specs) and all(
            self._is_resource_metric(spec) and spec.has_target for _, spec in self._specs
        )
        self._custom_metrics = [
            (m, h, spec) for m, (h, spec) in enumerate(self._specs) if not self._is_resource_metric(spec)
        ]

    def _is_resource_metric(self, metric: MetricSpec) -> bool:
        return metric.type == "Resource" and metric.resource in self._names

    def _locate(self, metric: MetricSpec, slot: int) -> tuple[int, int, int]:
        if self._is_resource_metric(metric):
            r = self._names.index(metric.resource)
            return self.resources.index(r), r, _factor(metric)
        return -1, 0 if metric.type in ("Object", "External") else slot, 1

    def read(
        self,
        metric_columns: HpaMetrics,
        metrics: MetricsPort,
        rows: Ints,
        owners: Codes32,
        targets: Sequence[int],
        now_ns: int,
    ) -> Readings:
        """Return the usage columns of the pods, and write values and failures to `metric_columns`."""
        metric_columns.failed[:] = self._untargeted
        used, taken_ns = np.zeros((0, len(rows)), dtype=np.int64), np.zeros(0, dtype=np.int64)
        if self.resources:
            try:
                used, taken_ns = metrics.resources(rows, self.resources, now_ns)
            except MetricUnavailable:
                metric_columns.failed[metric_columns.column >= 0] = True
        shape = (self._slots, len(rows))
        custom = np.zeros(shape, np.int64)
        requested = np.zeros(shape, np.int64)
        custom_taken_ns = np.full(shape, NEVER)
        for m, h, metric in self._custom_metrics:
            try:
                if metric.type in ("Object", "External"):
                    metric_columns.value[m] = min(sum(metrics.values(metric.name, now_ns)), NEVER)
                    continue
                members, slot = np.flatnonzero(owners == targets[h]), self.locations[m][1]
                if metric.type == "Pods":
                    custom[slot, members], custom_taken_ns[slot, members] = metrics.pods(
                        metric.name, rows[members], now_ns
                    )
                else:
                    custom[slot, members], requested[slot, members], custom_taken_ns[slot, members] = (
                        self._read_container(metric, metrics, rows[members], now_ns)
                    )
            except MetricUnavailable:
                metric_columns.failed[m] = True
        return Readings(used, taken_ns, custom, requested, custom_taken_ns)

    def fail_without_requests(
        self, metric_columns: HpaMetrics, targets: Sequence[int], missing: Container[tuple[int, str]]
    ) -> None:
        """Mark the utilization of whole pods as unavailable for these (owner, resource) pairs."""
        for m, (h, metric) in enumerate(self._specs):
            is_utilization = metric.type == "Resource" and metric.target_type == "Utilization"
            metric_columns.failed[m] |= is_utilization and (targets[h], metric.resource) in missing

    def _read_container(
        self, metric: MetricSpec, metrics: MetricsPort, rows: Ints, now_ns: int
    ) -> tuple[Ints, Ints, Ints]:
        if metric.type != "ContainerResource" or metric.resource not in self._names:
            raise MetricUnavailable("unknown_source", f"no {metric.type} metric for {metric.resource!r}")
        r, factor = self._names.index(metric.resource), _factor(metric)
        used, requested, taken_ns = metrics.containers(metric.container or "", rows, r, now_ns)
        return used * factor, requested * factor, taken_ns


def _factor(metric: MetricSpec) -> int:
    return 1 if metric.resource == CPU else _MILLI


def metric_label(metric: MetricSpec) -> str:
    """Return a short label for a metric, such as "cpu", "app/cpu" or "requests"."""
    if metric.type in ("Resource", "ContainerResource"):
        return f"{metric.container}/{metric.resource}" if metric.container else metric.resource
    return metric.name
