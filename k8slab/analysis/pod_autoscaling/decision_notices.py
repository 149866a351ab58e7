"""Say if a run does not show its controllers at work: they competed, read an assumed usage, or could not act."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from typing import Any, Final

import numpy as np

from k8slab.domain.cluster.resources import CPU, MEMORY
from k8slab.domain.notices import Notice
from k8slab.simulation.pod_autoscaling.call_timing import IN_STEP
from k8slab.simulation.pod_autoscaling.held_metrics import load_changes
from k8slab.simulation.pod_autoscaling.recorded_metric import HeldValue
from k8slab.simulation.runtime.settings import built_in_autoscalers
from k8slab.simulation.workloads.imported import Imported
from k8slab.simulation.workloads.specs import Deployment, StatefulSet
from k8slab.simulation.workloads.usage import is_default_share
from k8slab.units import counted, joined, shortened
lazy from k8slab.analysis.runtime.record import RunRecord

CONFLICT: Final = "competing-autoscalers"
_ASSUMED: Final = "scaled-by-assumption"
_NO_MOVE: Final = "moves-rejected"
_NAMES_SHOWN: Final = 3


def decision_cautions(notices: Iterable[Notice]) -> list[str]:
    """Return the messages about what the controllers could do. An answer gives them, as its numbers depend on them."""
    return [notice.message for notice in notices if notice.code in (CONFLICT, _ASSUMED, _NO_MOVE, IN_STEP)]


def rejected_move_notices(run: RunRecord) -> list[Notice]:
    """Return a notice for each controller that tried to move pods, and never could."""
    if not run.world.controllers:
        return []
    events = run.world.sink.columns("events")
    movers = set(events["controller"][events["event"] == "Move"])
    rejections = Counter(events["controller"][events["event"] == "MoveRejected"])
    return [
        Notice(_NO_MOVE, f"Every move of the controller {name!r} was rejected. See the MoveRejected events.", count)
        for name, count in rejections.items()
        if name not in movers
    ]


def conflict_notices(run: RunRecord) -> list[Notice]:
    """Return a notice if a workload has several autoscalers. A custom controller counts once it has scaled."""
    scalers: defaultdict[str, list[str]] = defaultdict(list)
    for record in run.world.parts.scaling:
        for name, workload in zip(record.autoscalers, record.workloads, strict=True):
            scalers[workload].append(f"autoscaler {name!r}")
    if run.world.controllers:
        rows = run.world.sink.columns("scaling")
        is_custom = rows["active"] == ""  # Only built-in autoscalers have conditions.
        for name, workload in sorted(set(zip(rows["autoscaler"][is_custom], rows["workload"][is_custom], strict=True))):
            if name in run.world.controllers:
                scalers[workload].append(f"controller {name!r}")
    shared = [workload for workload, names in scalers.items() if len(names) > 1]
    if not shared:
        return []
    message = (
        f"The {joined(scalers[shared[0]])} compete to scale {shared[0]}, so the result describes none of them alone."
    )
    if len(shared) > 1:
        message += f" The same applies to {counted(len(shared) - 1, 'more workload')}."
    remedy = "; in a backtest, a controller replaces the HPAs of its scaled_workloads" if run.world.controllers else ""
    return [Notice(CONFLICT, f"{message} Keep only one{remedy}.", len(shared))]


def assumption_notices(run: RunRecord) -> list[Notice]:
    """Return a notice for each resource whose assumed usage decided the replicas, and one for held metrics."""
    decided = list(_decided_by_assumption(run)) if run.world.parts.scaling else []
    notices = []
    for resource, label, setting in (CPU, "CPU", "load=Load(...)"), (MEMORY, "memory", "usage=Usage(memory=...)"):
        parts = {part.name: part for part, cause in decided if cause == resource}
        if not parts:
            continue
        percents = sorted({round(100 * getattr(part.usage, resource)) for part in parts.values()})
        share = f"{percents[0]} to {percents[-1]}" if len(percents) > 1 else percents[0]
        remedy = f"the workload's {setting}"
        if resource == MEMORY and any(isinstance(part, Imported) for part in parts.values()):
            remedy = "the simulation's usage={NAME: Usage(memory=...)}"
        message = (
            f"An assumed {label} usage of {share} % of the request decided the replicas of "
            f"{shortened(list(parts), _NAMES_SHOWN)}. Give the real value with {remedy}."
        )
        notices.append(Notice(_ASSUMED, message, len(parts)))
    return notices + _runaway_notices(run)


def _runaway_notices(run: RunRecord) -> list[Notice]:
    """Return a notice for the constant metrics of Kubernetes objects that alone took the replicas to their maximum."""
    scalers = {item.name: item for item in built_in_autoscalers(run.simulation)}
    causes = []
    for record in run.world.parts.scaling:
        held = [_held_metrics(run, scalers[name]) for name in record.autoscalers]
        for index, (replicas, proposals) in enumerate(record.proposals() if any(held) else ()):
            scaler = scalers[record.autoscalers[index]]
            is_full = replicas[:, 0] >= scaler.max_replicas
            # The samples before the replicas rose to the maximum. The next sample shows what keeps them there.
            rows = np.flatnonzero(~is_full[:-1] & is_full[1:])
            others = np.delete(proposals, list(held[index]), axis=1).max(axis=1, initial=-1)
            rows = rows[np.maximum(others[rows], others[rows + 1]) < scaler.max_replicas]
            for column, name in held[index].items():
                was_rising = proposals[rows, column] > replicas[rows, 0]
                if (was_rising & (proposals[rows + 1, column] >= scaler.max_replicas)).any():
                    causes.append(f"{name} of {scaler.name}")
    if not causes:
        return []
    message = (
        f"The value in an autoscaler's status stayed constant while pods were added, and alone took the replicas to "
        f"their maximum: {shortened(causes, _NAMES_SHOWN)}. Give the values with Metric(source=...) in a "
        "HorizontalAutoscaler, or for memory with the simulation's usage."
    )
    return [Notice(_ASSUMED, message, len(causes))]


def _held_metrics(run: RunRecord, scaler: Any) -> dict[int, str]:
    """Return the names of an autoscaler's metrics that keep the value of a Kubernetes object, by their position."""
    names = {}
    for position, metric in enumerate(getattr(scaler, "metrics", ())):
        if isinstance(metric.source, HeldValue):
            names[position] = metric.name
        elif metric.source is None and metric.resource == MEMORY:
            part: Any = next(
                part for part in run.world.workload_parts if getattr(part, "name", "") == scaler.deployment
            )
            if isinstance(part.usage.memory, HeldValue) and run.assumed_usage(MEMORY, part.name):
                names[position] = MEMORY
    return names


def _decided_by_assumption(run: RunRecord) -> Iterator[tuple[Deployment | StatefulSet, str]]:
    """Yield each workload and resource for which an assumed metric set the replicas at a recorded sync."""
    parts = {part.name: part for part in run.world.workload_parts if isinstance(part, Deployment | StatefulSet)}
    scalers = {item.name: item for item in built_in_autoscalers(run.simulation)}
    for record in run.world.parts.scaling:
        assumed = [
            np.array([_has_assumed_usage(run, parts[workload], metric.resource) for metric in metrics])
            for workload, metrics in zip(record.workloads, record.metrics, strict=True)
        ]
        if not any(map(np.any, assumed)):
            continue
        for index, (replicas, proposals) in enumerate(record.proposals()):
            scaler = scalers[record.autoscalers[index]]
            part = parts[scaler.deployment]
            resources = [metric.resource for metric in record.metrics[index]]
            is_assumed = assumed[index]
            if run.world.usage.series is not None:  # Measurements replace the default.
                is_assumed[is_assumed] = [
                    run.assumed_usage(resources[k], part.name) != "" for k in np.flatnonzero(is_assumed)
                ]
            # The largest available proposal wins, within the bounds.
            is_known = proposals >= 0
            wanted = np.where(is_known, proposals.clip(scaler.min_replicas, scaler.max_replicas), -1)
            current = replicas.clip(scaler.min_replicas, scaler.max_replicas)
            if is_assumed.all():
                has_load = run.world.workloads.owner(part.name) in run.world.usage.loads_by_owner
                ignores_load = has_load and scaler.min_replicas < scaler.max_replicas
                matters = (wanted != current) | ignores_load
            else:
                # An unavailable metric keeps the replicas.
                matters = wanted > np.where(is_known, wanted, current)[:, ~is_assumed].max(axis=1, keepdims=True)
            wins = is_known & (wanted == wanted.max(axis=1, keepdims=True))
            for column in np.flatnonzero(is_assumed & (wins & matters).any(axis=0)):
                yield part, resources[column]


def _has_assumed_usage(run: RunRecord, part: Deployment | StatefulSet, resource: str) -> bool:
    if resource == CPU and part.load is not None:
        return False
    if resource == MEMORY and isinstance(part, Imported) and part.usage is part.usage_on_target:
        return True
    if resource == MEMORY and isinstance(part.usage.memory, HeldValue):
        return load_changes(run.world, part.name)  # The value in a status holds only for the load of that time.
    return resource in part.requests and is_default_share(part.usage, resource)
