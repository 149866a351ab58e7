"""Build the controllers of a run's horizontal and threshold autoscalers."""

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any

from k8slab.domain.pod_autoscaling.horizontal.values import (
    HpaConfig,
    MetricSpec,
)
from k8slab.domain.ports import ControllerPort
from k8slab.errors import UnknownName
from k8slab.simulation.pod_autoscaling.metrics import (
    RESOLUTION_NS,
    MetricSource,
    metrics_of,
    missing_request_finder,
)
from k8slab.simulation.pod_autoscaling.response_metric import ResponseSource, request_source
from k8slab.simulation.pod_autoscaling.scaling_record import ScalingRecord
from k8slab.simulation.runtime.world import World
from k8slab.simulation.workloads.imported_templates import imported_workloads
from k8slab.units import duration_ns
lazy from k8slab.application.pod_autoscaling.horizontal_scaler import HorizontalScaler, ScaledWorkload
lazy from k8slab.application.pod_autoscaling.threshold_scaler import ThresholdScaler
lazy from k8slab.simulation.pod_autoscaling.call_timing import call_offset_ns, check_metric_timing
lazy from k8slab.simulation.pod_autoscaling.horizontal import HorizontalAutoscaler, Metric, ThresholdAutoscaler


def build_horizontal_autoscalers(
    horizontal: Sequence[HorizontalAutoscaler], threshold: Sequence[ThresholdAutoscaler], world: World
) -> None:
    """Add the controllers of these autoscalers to a run's calendar.

    Horizontal autoscalers with equal flags share a controller, as do threshold autoscalers with equal periods. Raises
    UnknownName if a Deployment does not exist.
    """
    for number, group in enumerate(_group_by(horizontal, lambda scaler: scaler.flags), start=1):
        world.calendar.add(build_horizontal(group, world, _numbered("horizontal-autoscaler", number)))
    for number, threshold_group in enumerate(_group_by(threshold, lambda scaler: scaler.period), start=1):
        world.calendar.add(build_threshold(threshold_group, world, _numbered("threshold-autoscaler", number)))


def _numbered(name: str, number: int, separator: str = "-") -> str:
    return name if number == 1 else f"{name}{separator}{number}"


def _group_by[T](autoscalers: Sequence[T], key: Callable[[T], Any]) -> list[list[T]]:
    groups: dict[Any, list[T]] = {}
    for scaler in autoscalers:
        groups.setdefault(key(scaler), []).append(scaler)
    return list(groups.values())


def build_horizontal(autoscalers: Sequence[HorizontalAutoscaler], world: World, name: str) -> ControllerPort:
    """Return one controller for autoscalers with equal flags."""
    _check_deployments(autoscalers, world)
    workloads = []
    sources = {}
    imported = imported_workloads(world)
    for scaler in autoscalers:
        specs = []
        metrics = scaler._metrics
        for metric in metrics:
            key = _source_key(scaler.name, metric, metrics) if metric.name else ""
            specs.append(replace(metric.spec(), name=key))
            if key:
                sources[key] = _reader(metric, scaler.deployment, world)
                _check_timing(scaler, metric, sources[key], world)
        hpa = replace(scaler.hpa(), metrics=tuple(specs))
        owner = world.workloads.owner(scaler.deployment)
        kind = world.workloads.spec(owner).kind
        scaled_to_zero = imported[owner].scaled_to_zero if owner in imported else None
        workloads.append(ScaledWorkload(scaler.name, scaler.deployment, hpa, kind, scaled_to_zero))
    flags: Any = autoscalers[0].flags
    period_ns = duration_ns(flags.period)
    world.calendar.add_period(f"HorizontalAutoscaler of {autoscalers[0].deployment!r}, period", period_ns)
    record = ScalingRecord(
        [scaler.name for scaler in autoscalers],
        [scaler.deployment for scaler in autoscalers],
        [scaler.hpa().metrics for scaler in autoscalers],
        world.until_ns,
        period_ns,
    )
    world.parts.scaling.append(record)
    controller = HorizontalScaler(
        world.state,
        world.workloads,
        metrics_of(world, sources),
        world.sink,
        workloads,
        config=_without_window_edge(flags.config()),
        period_ns=period_ns,
        start_ns=duration_ns(flags.sync_offset),
        on_sync=record.record_horizontal,
        on_quiet_syncs=record.record_quiet,
        on_rollback=record.roll_back,
        missing_requests=missing_request_finder(world, [scaler.deployment for scaler in autoscalers]),
        name=name,
    )
    controller.can_look_ahead = not any(isinstance(source, ResponseSource) for source in sources.values())
    return controller


def _check_timing(scaler: HorizontalAutoscaler, metric: Metric, source: MetricSource, world: World) -> None:
    flags: Any = scaler.flags
    check_metric_timing(
        f"autoscaler {scaler.name!r}",
        str(metric.name),
        source,
        world.until_ns,
        period_ns=duration_ns(flags.period),
        offset_ns=duration_ns(flags.sync_offset),
        scrape_ns=RESOLUTION_NS if metric.kind == "Pods" else 1,
    )


def _source_key(autoscaler: str, metric: Metric, metrics: Sequence[Metric]) -> str:
    """Return a name for a custom metric's source that no other source has, even under the same metric name."""
    namesakes = [other.source for other in metrics if other.name == metric.name]
    return _numbered(f"{autoscaler}/{metric.name}", namesakes.index(metric.source) + 1, separator=" #")


def _reader(metric: Metric, workload: str, world: World) -> MetricSource:
    """Return the source of a custom metric. Raises InputError if it names response times that are not modeled."""
    return request_source(metric.source, workload, world.response_times) or metric.reader()


def _without_window_edge(config: HpaConfig) -> HpaConfig:
    """Let a recommendation expire at the sync that comes exactly one window later.

    Upstream's window includes its edge. But real syncs are always a little more than a period apart, so no sync falls
    exactly on the edge.
    """
    return replace(config, downscale_stabilization_ns=max(0, config.downscale_stabilization_ns - 1))


def build_threshold(autoscalers: Sequence[ThresholdAutoscaler], world: World, name: str) -> ControllerPort:
    """Return one controller for autoscalers with equal periods."""
    _check_deployments(autoscalers, world)
    period_ns = duration_ns(autoscalers[0].period)
    world.calendar.add_period(f"ThresholdAutoscaler of {autoscalers[0].deployment!r}, period", period_ns)
    targets = [
        (
            MetricSpec("Resource", "Utilization", round(scaler.target_cpu), "cpu"),
            MetricSpec("Resource", "Utilization", round(scaler.target_memory), "memory"),
        )
        for scaler in autoscalers
    ]
    record = ScalingRecord(
        [scaler.name for scaler in autoscalers],
        [scaler.deployment for scaler in autoscalers],
        targets,
        world.until_ns,
        period_ns,
    )
    world.parts.scaling.append(record)
    return ThresholdScaler(
        world.state,
        world.workloads,
        metrics_of(world, {}),
        world.sink,
        [scaler.config() for scaler in autoscalers],
        period_ns=period_ns,
        start_ns=call_offset_ns(world, autoscalers[0]),
        on_sync=record.record_threshold,
        on_rollback=record.roll_back,
        name=name,
    )


def _check_deployments(autoscalers: Sequence[HorizontalAutoscaler | ThresholdAutoscaler], world: World) -> None:
    specs = map(world.workloads.spec, range(len(world.workloads.names)))
    kinds = {spec.name: spec.kind for spec in specs if spec.kind in ("Deployment", "StatefulSet")}
    for scaler in autoscalers:
        if scaler.deployment not in kinds:
            raise UnknownName("deployment", scaler.deployment, kinds, f"In {scaler}.")
        if kinds[scaler.deployment] == "StatefulSet":
            world.calendar.extra_rounds += scaler.max_replicas  # Its pods may start one after another in zero time.
