"""Scale-down eligibility over arrays of N nodes, R resources and G groups.

The reference implementation is `domain.node_autoscaling.cluster_autoscaler.scale_down.eligibility`.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.kernels._numba.jit import borrowing_kernel
from k8slab.kernels.arrays import Ints
from k8slab.kernels.node_autoscaling.cluster_snapshot import ABSENT, UNREADY, charge


class Eligibility(NamedTuple):
    """Eligibility settings.

    unready_enabled : whether unready nodes may be removed
    threshold       : float64[G]  maximum utilization of an eligible ready node
    resource_rows   : int64[.]    resources whose maximum utilization counts on nodes without GPUs
    gpu_group       : bool[G]     groups for which GPU utilization counts instead
    gpu_rows        : int64[.]    GPU resources
    """

    unready_enabled: bool
    threshold: npt.NDArray[np.float64]
    shared: Ints
    gpu_group: npt.NDArray[np.bool_]
    gpu_rows: Ints


class Nodes(NamedTuple):
    """The node arrays that eligibility depends on.

    condition         : int8[>= N]  see `cluster_snapshot`
    group             : int32[N]    -1 for no group
    allocatable, free : int64[>= N, R]
    """

    condition: npt.NDArray[np.int8]
    group: npt.NDArray[np.int32]
    allocatable: Ints
    free: Ints


@borrowing_kernel
def utilization(node, nodes, left_out, k, rules):
    """Return the utilization of a node in a group, or NaN if it has none of a non-GPU resource.

    ignored : int64[K, R]  row k holds the requests excluded from usage and capacity; K = 0 if there are none
    """
    most, is_gpu = 0.0, rules.gpu_group[nodes.group[node]] and rules.gpu_rows.shape[0] > 0
    rows = rules.gpu_rows if is_gpu else rules.shared
    for i in range(rows.shape[0]):
        has, out = nodes.allocatable[node, rows[i]], left_out[k, rows[i]] if left_out.shape[0] else 0
        if has > 0:
            # If ignored pods take all of the capacity, 0 / 0 counts as 0.
            used = has - nodes.free[node, rows[i]] - out
            most = max(most, used / (has - out) if used > 0 else 0.0)
        elif not is_gpu:
            return np.nan
    return most


@borrowing_kernel
def _is_idle(node, nodes, left_out, k, rules):
    if nodes.condition[node] == ABSENT or nodes.group[node] < 0:
        return False
    used = utilization(node, nodes, left_out, k, rules)
    if nodes.condition[node] == UNREADY:
        return rules.unready_enabled and not np.isnan(used)
    return used <= rules.threshold[nodes.group[node]]


@borrowing_kernel
def worth_trying(rows, nodes, left_out, rules, idle):
    """Update `eligible`, bool[>= N], for the nodes in `rows`, int64[K]. See `utilization` for `ignored`."""
    for k in range(rows.shape[0]):
        idle[rows[k]] = _is_idle(rows[k], nodes, left_out, k, rules)


@borrowing_kernel
def still_worth_trying(pods, rows, request, nodes, left_out, rules, idle):
    """Clear `eligible` for nodes that exceed the threshold once reserved pods are included.

    pods, rows : int64[K]     reserved pods and their nodes
    request    : int64[P, R]
    """
    for k in range(rows.shape[0]):
        charge(request[pods[k]], nodes.free[rows[k]], 1)
    for k in range(rows.shape[0]):
        idle[rows[k]] = idle[rows[k]] and _is_idle(rows[k], nodes, left_out, k, rules)
    for k in range(rows.shape[0]):
        charge(request[pods[k]], nodes.free[rows[k]], -1)
