"""Fused two-resource scorer: LeastAllocated or MostAllocated plus BalancedAllocation, in a single pass.

It scores one node for many pod classes, and covers kube-scheduler's default profile and its most common variants. The
general kernels in `scores` take one pass per step, which costs five times as much for short rows.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np

from k8slab.kernels._numba.jit import no_refcount_kernel
from k8slab.kernels.arrays import Floats


class FusedScorer(NamedTuple):
    """The weighted sum of an allocation score and a balance score, over two resources that apply to every pod.

    first, second   : the resource rows
    least_allocated : True for LeastAllocated, False for MostAllocated
    weight          : float64[4]  of the allocation score, the first resource, the second resource and the balance score
    """

    first: int
    second: int
    least_allocated: bool
    weight: Floats


@no_refcount_kernel
def score_fused(allocatable, requested, request, bonus, fused, encoded):
    """Fill `encoded`, int32[C], with 1 + the node's score for each class, without checking the fit.

    allocatable : float64[R]  of the node; below 2**40
    requested   : float64[R]  on the node
    request     : float64[R, C]
    bonus       : a score that depends only on the node

    floor(100 * x / capacity) equals floor((100 * x + 1/2) * (1 / capacity)), which avoids a division per class. The
    quotient is at least 1 / (2 * capacity) away from an integer, and the rounding error of the product is a thousandth
    of that. The balance fractions use true division, because they must round as in kube-scheduler.
    """
    cap0, cap1, held0, held1 = (
        allocatable[fused.first],
        allocatable[fused.second],
        requested[fused.first],
        requested[fused.second],
    )
    request0, request1 = request[fused.first], request[fused.second]
    weight0 = fused.weight[1] if cap0 > 0.0 else 0.0
    weight1 = fused.weight[2] if cap1 > 0.0 else 0.0
    inverse_weight = 1.0 / (weight0 + weight1) if weight0 + weight1 > 0.0 else 1.0
    inverse0, inverse1 = 1.0 / cap0 if cap0 > 0.0 else 0.0, 1.0 / cap1 if cap1 > 0.0 else 0.0
    divisor0, divisor1 = cap0 if cap0 > 0.0 else 1.0, cap1 if cap1 > 0.0 else 1.0
    # With fewer than two resources the deviation is 0.
    half = 0.5 if (cap0 > 0.0) & (cap1 > 0.0) else 0.0
    start0, start1, sign = (cap0, cap1, -1.0) if fused.least_allocated else (0.0, 0.0, 1.0)
    allocation_weight, balance_weight = fused.weight[0], fused.weight[3]
    for c in range(encoded.shape[0]):
        used0, used1 = held0 + request0[c], held1 + request1[c]
        amount0, amount1 = start0 + sign * used0, start1 + sign * used1
        amount0, amount1 = amount0 if amount0 > 0.0 else 0.0, amount1 if amount1 > 0.0 else 0.0
        amount0, amount1 = amount0 if amount0 < cap0 else cap0, amount1 if amount1 < cap1 else cap1
        score0 = np.floor((100.0 * amount0 + 0.5) * inverse0)
        score1 = np.floor((100.0 * amount1 + 0.5) * inverse1)
        allocation = np.floor((weight0 * score0 + weight1 * score1 + 0.5) * inverse_weight)
        fraction0, fraction1 = used0 / divisor0, used1 / divisor1
        fraction0, fraction1 = fraction0 if fraction0 < 1.0 else 1.0, fraction1 if fraction1 < 1.0 else 1.0
        balance = np.floor((1.0 - np.abs(fraction1 - fraction0) * half) * 100.0)
        balance = balance if request0[c] + request1[c] > 0.0 else 0.0
        encoded[c] = np.int32(allocation_weight * allocation + balance_weight * balance + bonus) + 1
