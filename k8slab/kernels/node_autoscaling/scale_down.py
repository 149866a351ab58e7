"""Scale-down eligibility over arrays of N nodes, R resources and G groups.

The reference implementation is `domain.node_autoscaling.cluster_autoscaler.scale_down.eligibility`.
"""

from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.kernels._numba.jit import no_refcount_kernel
from k8slab.kernels.arrays import Ints
from k8slab.kernels.node_autoscaling.cluster_snapshot import ABSENT, UNREADY, charge


class EligibilityRules(NamedTuple):
    """Eligibility settings.

    unready_enabled : whether unready nodes may be removed
    threshold       : float64[G]  maximum utilization of an eligible ready node
    resource_rows   : int64[.]    resources whose maximum utilization counts on nodes without GPUs
    gpu_group       : bool[G]     groups for which GPU utilization counts instead
    gpu_rows        : int64[.]    GPU resources
    """

    unready_enabled: bool
    threshold: npt.NDArray[np.float64]
    resource_rows: Ints
    gpu_group: npt.NDArray[np.bool_]
    gpu_rows: Ints


class ScaleDownNodes(NamedTuple):
    """The node arrays that eligibility depends on.

    condition         : int8[>= N]  see `cluster_snapshot`
    group             : int32[N]    -1 for no group
    allocatable, free : int64[>= N, R]
    """

    condition: npt.NDArray[np.int8]
    group: npt.NDArray[np.int32]
    allocatable: Ints
    free: Ints


@no_refcount_kernel
def utilization(node, nodes, ignored, k, rules):
    """Return the utilization of a node in a group, or NaN if it has none of a non-GPU resource.

    ignored : int64[K, R]  row k holds the requests excluded from usage and capacity; K = 0 if there are none
    """
    highest, is_gpu = 0.0, rules.gpu_group[nodes.group[node]] and rules.gpu_rows.shape[0] > 0
    rows = rules.gpu_rows if is_gpu else rules.resource_rows
    for i in range(rows.shape[0]):
        capacity, excluded = nodes.allocatable[node, rows[i]], ignored[k, rows[i]] if ignored.shape[0] else 0
        if capacity > 0:
            # If ignored pods take all of the capacity, 0 / 0 counts as 0.
            used = capacity - nodes.free[node, rows[i]] - excluded
            highest = max(highest, used / (capacity - excluded) if used > 0 else 0.0)
        elif not is_gpu:
            return np.nan
    return highest


@no_refcount_kernel
def _is_eligible(node, nodes, ignored, k, rules):
    if nodes.condition[node] == ABSENT or nodes.group[node] < 0:
        return False
    used = utilization(node, nodes, ignored, k, rules)
    if nodes.condition[node] == UNREADY:
        return rules.unready_enabled and not np.isnan(used)
    return used <= rules.threshold[nodes.group[node]]


@no_refcount_kernel
def update_eligibility(rows, nodes, ignored, rules, eligible):
    """Update `eligible`, bool[>= N], for the nodes in `rows`, int64[K]. See `utilization` for `ignored`."""
    for k in range(rows.shape[0]):
        eligible[rows[k]] = _is_eligible(rows[k], nodes, ignored, k, rules)


@no_refcount_kernel
def apply_reservations(pods, rows, request, nodes, ignored, rules, eligible):
    """Clear `eligible` for nodes that exceed the threshold once reserved pods are included.

    pods, rows : int64[K]     reserved pods and their nodes
    request    : int64[P, R]
    """
    for k in range(rows.shape[0]):
        charge(request[pods[k]], nodes.free[rows[k]], 1)
    for k in range(rows.shape[0]):
        eligible[rows[k]] = eligible[rows[k]] and _is_eligible(rows[k], nodes, ignored, k, rules)
    for k in range(rows.shape[0]):
        charge(request[pods[k]], nodes.free[rows[k]], -1)
