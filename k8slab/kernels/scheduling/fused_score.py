"""Fused two-resource scorer: LeastAllocated or MostAllocated plus BalancedAllocation, in a single pass.

It covers kube-scheduler's default profile and, for one node and many pod classes, its most common variants. The general
kernels in `scores` take one pass per step, which costs five times as much for short rows.
"""

from typing import NamedTuple

import numpy as np

from k8slab.kernels._numba.jit import no_refcount_kernel
from k8slab.kernels.arrays import Floats

# Below this capacity, a percentage that is no integer is more than 2**-43 away from one. Rounding errors stay under
# 2**-45, so adding _MARGIN before a floor gives the result of an integer division.
MAX_AMOUNT = 2.0**43
_MARGIN = 2.0**-44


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

    allocatable : float64[R]  of the node; below MAX_AMOUNT
    requested   : float64[R]  on the node
    request     : float64[R, C]
    bonus       : a score that depends only on the node

    floor(100 * x / capacity) equals floor((100 * x + 1/2) * (1 / capacity)), which avoids a division per class. The
    quotient is at least 1 / (2 * capacity) away from an integer, and the rounding error of the product is under half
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


@no_refcount_kernel
def add_default_scores(
    allocatable: Floats, requested: Floats, pod: Floats, weights: tuple[float, float], first: int, total: Floats
) -> None:
    """Add LeastAllocated and BalancedAllocation of CPU and memory to `total`, for the nodes from `first` on.

    allocatable, requested : float64[R, N]  CPU and memory come first, and their capacity is below MAX_AMOUNT
    pod     : float64[R, .]  the pod's request, in column 0
    weights : of the two scores
    """
    capacity0, capacity1 = allocatable[0][first:], allocatable[1][first:]
    requested0, requested1 = requested[0][first:], requested[1][first:]
    request0, request1 = pod[0, 0], pod[1, 0]
    balance_weight = weights[1] if request0 + request1 > 0.0 else 0.0
    for i in range(total.shape[0]):
        cap0, cap1 = capacity0[i], capacity1[i]
        used0, used1 = requested0[i] + request0, requested1[i] + request1
        # Both scores share these divisions. A resource that the node lacks counts as full, and so scores 0.
        fraction0, fraction1 = used0 / (cap0 if cap0 > 1.0 else 1.0), used1 / (cap1 if cap1 > 1.0 else 1.0)
        fraction0, fraction1 = fraction0 if used0 < cap0 else 1.0, fraction1 if used1 < cap1 else 1.0
        half = 0.5 if cap0 * cap1 > 0.0 else 0.0
        free_percent = np.floor(100.0 + _MARGIN - 100.0 * fraction0) + np.floor(100.0 + _MARGIN - 100.0 * fraction1)
        balance = np.floor((1.0 - np.abs(fraction1 - fraction0) * half) * 100.0)
        total[i] += weights[0] * np.floor(free_percent * (1.0 - half)) + balance_weight * balance
