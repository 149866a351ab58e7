"""A test by resources alone that rules out most pending pods as preemptors, once for each priority and request.

N nodes, P pods, R resources. Amounts are exact int64 in the units of the state.
"""

import numpy as np
import numpy.typing as npt

from k8slab.kernels._numba.jit import kernel, no_refcount_kernel
from k8slab.kernels.arrays import Ints, Mask

Codes = npt.NDArray[np.int32]
# If its lower-priority pods were evicted, a pod would fit no node that has some, would fit one only on the capacity
# that nominated pods reserve, or would fit one.
NO_NODE, RESERVED, POSSIBLE = 0, 1, 2
# The number of distinct requests per priority whose result is remembered.
_MAX_SHAPES = 64


@kernel
def preemption_chances(
    pods: Ints, node: Codes, nominated: Codes, priority: Codes, request: Ints, free: Ints, chances: Ints
) -> None:
    """Fill `chances`, int64[n], with NO_NODE, RESERVED or POSSIBLE for pods without a nominated node.

    node, nominated, priority : int32[P]
    request : int64[P, R]
    free    : int64[R, N]  overwritten
    """
    reserved, has_victims = np.empty(free.shape, np.int64), np.zeros(free.shape[1], np.bool_)
    shapes = np.empty(_MAX_SHAPES, np.int64)
    previous = np.int64(-(2**32))
    while True:
        level = np.int64(2**32)
        for pod in pods:
            if previous < priority[pod] < level:
                level = np.int64(priority[pod])
        if level == 2**32:
            return
        reserved.fill(0)
        for pod in range(node.shape[0]):
            if node[pod] >= 0 and previous <= priority[pod] < level:
                has_victims[node[pod]] = True
                _add(free, node[pod], request[pod])
            elif nominated[pod] >= 0 and priority[pod] >= level:
                _add(reserved, nominated[pod], request[pod])
        known, previous = 0, level
        for i in range(pods.shape[0]):
            if priority[pods[i]] != level:
                continue
            k = 0
            while k < known and not _equal(request[pods[shapes[k]]], request[pods[i]]):
                k += 1
            chances[i] = chances[shapes[k]] if k < known else _chance(request[pods[i]], free, reserved, has_victims)
            if k == known and known < _MAX_SHAPES:
                shapes[known], known = i, known + 1


@no_refcount_kernel
def _add(amounts: Ints, node: int, request: Ints) -> None:
    for r in range(request.shape[0]):
        amounts[r, node] += request[r]


@no_refcount_kernel
def _equal(one: Ints, other: Ints) -> bool:
    equal = True
    for r in range(one.shape[0]):
        equal &= one[r] == other[r]
    return equal


@no_refcount_kernel
def _chance(request: Ints, free: Ints, reserved: Ints, has_victims: Mask) -> int:
    best = NO_NODE
    for node in range(free.shape[1]):
        chance = POSSIBLE if has_victims[node] else NO_NODE
        for r in range(request.shape[0]):
            if request[r] > max(free[r, node] - reserved[r, node], 0):
                chance = min(chance, RESERVED if request[r] <= free[r, node] else NO_NODE)
        if chance == POSSIBLE:
            return POSSIBLE
        best = max(best, chance)
    return best
