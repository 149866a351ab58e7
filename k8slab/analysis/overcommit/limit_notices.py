"""Say which limits of containers a run could not check, because its usage does not name these containers."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import numpy as np

from k8slab.domain.notices import Notice
from k8slab.domain.resources import CPU
from k8slab.simulation.overcommit.pod_containers import PodContainers
from k8slab.simulation.workloads.declared_containers import AXES, DeclaredPod
from k8slab.simulation.workloads.recorded_series import RecordedSeries
from k8slab.units import counted, format_amount, joined

if TYPE_CHECKING:
    from k8slab.analysis.runtime.record import RunRecord

_NAMES_SHOWN: Final = 3


def unchecked_limit_notices(run: RunRecord, containers: PodContainers) -> list[Notice]:
    """Return a notice for each resource of which a container may have exceeded its limit unnoticed."""
    notices = []
    for resource in AXES:
        if not (limits := _unchecked_limits(run, containers, resource)):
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
    """Describe each such limit once for a workload."""
    world, state = run.world, run.world.state
    column, axis = state.schema.index(resource), AXES[resource]
    rows = np.array([row for row, pod in containers.declared.items() if _has_own_limits(pod, axis)], dtype=np.int64)
    if not len(rows):
        return []
    peaks, series = run.deliveries[resource].pod_peaks(), world.usage.series
    is_measured = np.zeros(len(rows), dtype=np.bool_)
    if series is not None and isinstance(series.source, RecordedSeries) and column in series.resources:
        is_measured = series.of_pods[rows] >= 0
    found: dict[tuple[str, str], str] = {}
    for row, has_samples in zip(rows.tolist(), is_measured.tolist(), strict=True):
        owner, declared = state.pod_owner.item(row), containers.declared[row]
        subject = world.workloads.names[owner] if owner >= 0 else state.pod_name(row)
        limits = containers.limits(row, resource, state.pod_request.item(row, column))
        for item in declared.running:
            # Any container may account for all of a measured sum. An assumed usage is a fraction of each request.
            share = 1.0 if has_samples else item.requests[axis] / max(declared.requests[axis], 1)
            is_named = item.name in containers.shares[resource].names(row)
            if not is_named and peaks[row] * share > limits.get(item.name, np.inf) + 1:
                amount = format_amount(resource, round(limits[item.name]))
                found.setdefault((subject, item.name), f"{amount} of {item.name} in {subject}")
    return list(found.values())


def _has_own_limits(pod: DeclaredPod, axis: int) -> bool:
    """Return whether a container has a limit that is not that of the whole pod."""
    return len(pod.running) > 1 and any(item.limits[axis] for item in pod.running)
