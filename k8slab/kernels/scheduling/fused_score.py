"""Fused two-resource scorer: LeastAllocated or MostAllocated plus BalancedAllocation, in a single pass.

It scores one node for many pod classes, and covers kube-scheduler's default profile and its most common variants. The
general kernels in `scores` take one pass per step, which costs five times as much for short rows.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np

from k8slab.kernels._numba.jit import borrowing_kernel
from k8slab.kernels.arrays import Floats


class Pair(NamedTuple):
    """The weighted sum of an allocation score and a balance score, over two resources that apply to every pod.

    first, second   : the resource rows
    least_allocated : True for LeastAllocated, False for MostAllocated
    weight          : float64[4]  of the allocation score, the first resource, the second resource and the balance score
    """

    first: int
    second: int
    least: bool
    weight: Floats


@borrowing_kernel
def score_by_pair(has, holds, request, extra, pair, points):
    """Fill `encoded`, int32[C], with 1 + the node's score for each class, without checking the fit.

    allocatable : float64[R]  of the node; below 2**40
    requested   : float64[R]  on the node
    request     : float64[R, C]
    bonus       : a score that depends only on the node

    floor(100 * x / capacity) equals floor((100 * x + 1/2) * (1 / capacity)), which avoids a division per class. The
    quotient is at least 1 / (2 * capacity) away from an integer, and the rounding error of the product is a thousandth
    of that. The balance fractions use true division, because they must round as in kube-scheduler.
    """
    can0, can1, held0, held1 = has[pair.first], has[pair.second], holds[pair.first], holds[pair.second]
    ask0, ask1 = request[pair.first], request[pair.second]
    weight0 = pair.weight[1] if can0 > 0.0 else 0.0
    weight1 = pair.weight[2] if can1 > 0.0 else 0.0
    part = 1.0 / (weight0 + weight1) if weight0 + weight1 > 0.0 else 1.0
    part0, part1 = 1.0 / can0 if can0 > 0.0 else 0.0, 1.0 / can1 if can1 > 0.0 else 0.0
    whole0, whole1 = can0 if can0 > 0.0 else 1.0, can1 if can1 > 0.0 else 1.0
    # With fewer than two resources the deviation is 0.
    half = 0.5 if (can0 > 0.0) & (can1 > 0.0) else 0.0
    start0, start1, sign = (can0, can1, -1.0) if pair.least else (0.0, 0.0, 1.0)
    of_use, of_balance = pair.weight[0], pair.weight[3]
    for c in range(points.shape[0]):
        used0, used1 = held0 + ask0[c], held1 + ask1[c]
        share0, share1 = start0 + sign * used0, start1 + sign * used1
        share0, share1 = share0 if share0 > 0.0 else 0.0, share1 if share1 > 0.0 else 0.0
        share0, share1 = share0 if share0 < can0 else can0, share1 if share1 < can1 else can1
        score0 = np.floor((100.0 * share0 + 0.5) * part0)
        score1 = np.floor((100.0 * share1 + 0.5) * part1)
        use = np.floor((weight0 * score0 + weight1 * score1 + 0.5) * part)
        full0, full1 = used0 / whole0, used1 / whole1
        full0, full1 = full0 if full0 < 1.0 else 1.0, full1 if full1 < 1.0 else 1.0
        balance = np.floor((1.0 - np.abs(full1 - full0) * half) * 100.0)
        balance = balance if ask0[c] + ask1[c] > 0.0 else 0.0
        points[c] = np.int32(of_use * use + of_balance * balance + extra) + 1
