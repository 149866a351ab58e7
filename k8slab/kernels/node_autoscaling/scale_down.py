"""Which nodes cluster-autoscaler tries to do without: domain.node_autoscaling.cluster_autoscaler.scale_down.eligibility over columns.

N nodes, R resources, G groups.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.kernels._numba.jit import borrowing_kernel
from k8slab.kernels.arrays import Ints
from k8slab.kernels.node_autoscaling.cluster_snapshot import ABSENT, UNREADY, charge


class Eligibility(NamedTuple):
    """Flags.

    unready_enabled : nodes that aren't ready may go
    threshold : float64[G]  the most that a ready node may use
    shared    : int64[.]    rows of the resources of which the larger share counts
    gpu_group : bool[G]     of whose nodes the share of GPUs counts
    gpu_rows  : int64[.]    of kinds of GPUs
    """

    unready_enabled: bool
    threshold: npt.NDArray[np.float64]
    shared: Ints
    gpu_group: npt.NDArray[np.bool_]
    gpu_rows: Ints


class Nodes(NamedTuple):
    """condition : int8[>= N], see kernels.node_autoscaling.cluster_snapshot; group : int32[N], -1 for none; allocatable, free :
    int64[>= N, R]"""

    condition: npt.NDArray[np.int8]
    group: npt.NDArray[np.int32]
    allocatable: Ints
    free: Ints


@borrowing_kernel
def utilization(node, nodes, left_out, k, rules):
    """The larger share that is requested of a group's node; NaN where it has nothing of a resource but a kind of GPU.

    left_out : int64[K, R]  row k is what its pods request that count neither as used nor as capacity; K = 0 if all do
    """
    most, is_gpu = 0.0, rules.gpu_group[nodes.group[node]] and rules.gpu_rows.shape[0] > 0
    rows = rules.gpu_rows if is_gpu else rules.shared
    for i in range(rows.shape[0]):
        has, out = nodes.allocatable[node, rows[i]], left_out[k, rows[i]] if left_out.shape[0] else 0
        if has > 0:
            # 0 of 0, where those that are left out have all of it, is a share of 0.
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
    """Set `idle`, bool[>= N], of these nodes by what they hold. rows : int64[K]; left_out : see `utilization`"""
    for k in range(rows.shape[0]):
        idle[rows[k]] = _is_idle(rows[k], nodes, left_out, k, rules)


@borrowing_kernel
def still_worth_trying(pods, rows, request, nodes, left_out, rules, idle):
    """Clear `idle` of nodes that aren't once these pods are there. pods, rows : int64[K]; request : int64[P, R]"""
    for k in range(rows.shape[0]):
        charge(request[pods[k]], nodes.free[rows[k]], 1)
    for k in range(rows.shape[0]):
        idle[rows[k]] = idle[rows[k]] and _is_idle(rows[k], nodes, left_out, k, rules)
    for k in range(rows.shape[0]):
        charge(request[pods[k]], nodes.free[rows[k]], -1)
