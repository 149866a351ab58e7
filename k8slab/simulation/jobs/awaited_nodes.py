"""Whether waiting jobs can expect nodes that the cloud or a controller has yet to provide."""

from typing import Final

import numpy as np

from k8slab.application.jobs.table import JobTable
from k8slab.application.node_autoscaling.feasibility import FeasibilityCache
from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.node_autoscaling.node_template import template_columns
from k8slab.policies.batch import pod_by_pod
from k8slab.simulation.health.fault_times import PERMANENT_NS
from k8slab.simulation.runtime.world import World

# How long an autoscaler may take to launch again after a shortage. It exceeds the backoff of cluster-autoscaler.
_RETRY_NS: Final = 3600 * SECOND_NS


def awaits_nodes(world: World, pod_rows: Ints, table: JobTable | None, *, only_shortages: bool = False) -> Mask:
    """Return bool[n]: whether each pod's job would fit with nodes that may still come.

    Nodes may come from a group whose shortage has an end. Unless `only_shortages`, they may also come from a group
    whose nodes are booting, and from any group if a controller launches nodes. Without a `table`, each pod is a job.
    """
    cloud = world.parts.cloud
    if cloud is None or not world.has_node_autoscaler:
        return np.zeros(len(pod_rows), dtype=np.bool_)
    now_ns = world.clock.now()
    ends_ns = cloud.shortage_ends_ns(now_ns)
    may_come = (ends_ns > 0) & (now_ns < ends_ns + _RETRY_NS)
    if not only_shortages:
        has_launcher = any(getattr(controller, "node_groups", ()) for controller in world.controllers.values())
        may_come |= (cloud.upcoming() > 0) | has_launcher
    if not may_come.any():
        return np.zeros(len(pod_rows), dtype=np.bool_)

    # Count how many pods of each class fit on the present nodes, and on those that each group can add.
    state = world.state
    templates = [group.template for group in cloud.groups]
    feasibility = FeasibilityCache(pod_by_pod(world.policy), state, templates, cloud.group_of)
    classes = feasibility.class_of(pod_rows)
    group_of = cloud.group_of()[state.node_alive]
    sizes = np.bincount(group_of[group_of >= 0], minlength=len(templates))
    room = np.where(ends_ns < PERMANENT_NS, [group.max_size for group in cloud.groups] - sizes, 0)
    empty = template_columns(templates, state.schema)
    on_nodes = feasibility.on_node() & state.node_alive
    needed = np.ones(len(pod_rows), dtype=np.int64)
    if table is not None:
        jobs = table.jobs_of(pod_rows)
        needed[jobs >= 0] = table.min_count[jobs[jobs >= 0]]
    most = np.zeros(len(feasibility.request))
    for pod_class in np.unique(classes).tolist():
        request = feasibility.request[pod_class]
        on_new = _copies(request, empty.allocatable - empty.requested) * room * feasibility.on_template[pod_class]
        if on_new[may_come].any():
            most[pod_class] = on_new.sum() + _copies(request, state.allocatable)[on_nodes[pod_class]].sum()
    return np.asarray(most[classes] >= needed)


def _copies(request: Ints, capacity: Ints) -> Floats:
    """Return how often a request, int64[R], fits into each column of int64[R, N]."""
    copies = np.maximum(capacity[request > 0], 0) // request[request > 0, None]
    return np.asarray(copies.min(axis=0), dtype=np.float64)
