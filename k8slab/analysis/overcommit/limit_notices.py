"""Say which limits of containers a run could not check, because its usage does not name these containers."""

from typing import Final

import numpy as np

from k8slab.domain.cluster.resources import CPU
from k8slab.domain.notices import Notice
from k8slab.simulation.overcommit.pod_containers import PodContainers
from k8slab.simulation.workloads.declared_containers import AXES, DeclaredPod
from k8slab.simulation.workloads.recorded_series import RecordedSeries
from k8slab.units import counted, format_amount, joined
lazy from k8slab.analysis.runtime.record import RunRecord

_NAMES_SHOWN: Final = 3


def unchecked_limit_notices(run: RunRecord, containers: PodContainers) -> list[Notice]:
    """Return a notice for each resource of which a container may have exceeded its limit unnoticed."""
    notices = []
    for resource in AXES:
        limits = _unchecked_limits(run, containers, resource)
        if not limits:
            continue
        shown = joined(limits[:_NAMES_SHOWN])
        listing = f", such as {shown}" if len(limits) > _NAMES_SHOWN else f": {shown}"
        label = "CPU" if resource == CPU else resource
        message = (
            f"{counted(len(limits), f'{label} limit')} could not be checked, because the usage is not known for each "
            f"container{listing}. To enforce each limit, give the usage by container."
        )
        notices.append(Notice("unchecked-limit", message, len(limits)))
    return notices


def _unchecked_limits(run: RunRecord, containers: PodContainers, resource: str) -> list[str]:
    """Describe the limits that containers without their own usage may have exceeded, once for each workload."""
    world, state = run.world, run.world.state
    column = state.schema.index(resource)
    axis = AXES[resource]
    rows = np.array([row for row, pod in containers.declared.items() if _has_own_limits(pod, axis)], dtype=np.int64)
    if resource == CPU:
        rows = rows[~world.usage.follows_calls(rows)]
    if not len(rows):
        return []
    peaks = run.deliveries[resource].pod_peaks()
    series = world.usage.series
    is_measured = np.zeros(len(rows), dtype=np.bool_)
    if series is not None and isinstance(series.source, RecordedSeries) and column in series.resources:
        is_measured = series.of_pods[rows] >= 0
    found: dict[tuple[str, str], str] = {}
    for row, has_samples in zip(rows.tolist(), is_measured.tolist(), strict=True):
        owner = state.pod_owner.item(row)
        declared = containers.declared[row]
        subject = world.workloads.names[owner] if owner >= 0 else state.pod_name(row)
        limits = containers.limits(row, resource, state.pod_request.item(row, column))
        for container in declared.running:
            # Any container may account for all of a measured sum. An assumed usage is a fraction of each request.
            share = 1.0 if has_samples else container.requests[axis] / max(declared.requests[axis], 1)
            is_named = container.name in containers.shares[resource].names(row)
            may_exceed = peaks[row] * share > limits.get(container.name, np.inf) + 1
            if may_exceed and not is_named:
                amount = format_amount(resource, round(limits[container.name]))
                found.setdefault((subject, container.name), f"{amount} of {container.name} in {subject}")
    return list(found.values())


def _has_own_limits(pod: DeclaredPod, axis: int) -> bool:
    """Return whether a container has a limit and is not the pod's only running container."""
    return len(pod.running) > 1 and any(container.limits[axis] for container in pod.running)
