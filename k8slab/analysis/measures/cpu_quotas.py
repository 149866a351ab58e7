"""The CPU limits that throttle the replicas of a workload. Pods are identified by their position in `frames.pods`."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

import numpy as np

from k8slab.analysis.overcommit.containers import Containers
from k8slab.domain.arrays import Ints
from k8slab.domain.columns import NEVER
from k8slab.domain.resources import CPU
from k8slab.simulation.workloads.declared_containers import AXES
from k8slab.simulation.workloads.imported import ImportedWorkload

if TYPE_CHECKING:
    from k8slab.analysis.measures.workload_names import Controlled
    from k8slab.analysis.runtime.record import RunRecord


def pods_with_cpu_limit(run: RunRecord) -> Ints:
    """Return the pods that ran under a CPU limit for the whole pod."""
    containers = Containers(run)
    limits = containers.limits(np.arange(len(containers.pod)), CPU)
    return np.asarray(_positions(run)[containers.pod[limits.container[np.isfinite(limits.amount)]]])


def container_quotas(run: RunRecord, workload: str) -> dict[int, float]:
    """Return by pod the millicores of the whole pod at which the first of several containers spends its own quota.

    A request is taken to use each container in proportion to that container's mean usage.
    """
    world = run.world
    if world.delivered is None:
        return {}
    containers = world.delivered.containers
    positions = _positions(run)
    quotas = {}
    for row in np.flatnonzero(world.state.pod_owner == world.workloads.owner(workload)).tolist():
        samples = containers.shares[CPU].samples(row)
        if samples is None or len(samples.names) < 2:
            continue
        limits = containers.limits(row, CPU, world.state.pod_request.item(row, world.state.schema.index(CPU)))
        totals = np.nansum(samples.values, axis=1)
        used = {name: total for name, total in zip(samples.names, totals.tolist(), strict=True) if total > 0}
        quota = min((limits[name] * totals.sum() / used[name] for name in used.keys() & limits), default=math.inf)
        if quota < math.inf:
            quotas[int(positions[row])] = quota
    return quotas


def has_unknown_quota(run: RunRecord, part: Controlled) -> bool:
    """Return whether one of several containers has a CPU limit, but its share of the pod's usage is unknown."""
    # Limits that the user has set for the whole pod replace the limits in the dump.
    if not isinstance(part, ImportedWorkload) or part.declared is None or part.limits:
        return False
    running = part.declared.running
    has_limit = any(container.limits[AXES[CPU]] for container in running)
    return len(running) > 1 and has_limit and not container_quotas(run, part.name)


def _positions(run: RunRecord) -> Ints:
    """Map each pod row to its position in `frames.pods`, which has only the pods that arrived."""
    return np.asarray(np.cumsum(run.history.arrived_ns < NEVER) - 1)
