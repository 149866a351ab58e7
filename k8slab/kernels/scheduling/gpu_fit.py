"""Per-device GPU accounting for the compiled placement loops.

One number per node, its limit, decides whether a GPU request fits: the total size of its idle
devices if it has any, and otherwise the most that is free on one device. `domain.devices` has the
NumPy reference (`request_limits`, `default_allocation`).

N nodes, D devices per node, C request classes, P pods. Functions that take `gpus` accept None, for
which Numba compiles them to nothing.
"""

from typing import NamedTuple

import numpy as np

from k8slab.kernels._numba.jit import inlined_kernel, no_refcount_kernel
from k8slab.kernels.arrays import Floats, Ints


class Gpus(NamedTuple):
    """The GPU state of a placement loop, in device units (milli-GPU or GPU memory).

    free    : int64[N, D]  free units of each device
    size    : int64[N]     units per device; negative if the node's devices are not tracked
    limit   : float64[N]   the largest request that fits
    request : float64[C]   the request of each class
    held    : int64[P, D]  units allocated to each pod
    """

    free: Ints
    size: Ints
    limit: Floats
    request: Floats
    held: Ints


@no_refcount_kernel
def request_limit(free: Ints, size: int) -> float:
    """Return the largest request that fits a node. free : int64[D]"""
    idle, max_free = 0, 0
    for device in range(free.shape[0]):
        idle += size if free[device] == size else 0
        max_free = free[device] if free[device] > max_free else max_free
    return np.inf if size < 0 else float(idle if idle > 0 else max_free)


@no_refcount_kernel
def allocate(free: Ints, request: int, held: Ints) -> None:
    """Move `request` units from `free` to `held`, both int64[D].

    The request goes to the fullest device that can hold it, or else fills the emptiest devices in turn.
    """
    best = -1
    for device in range(free.shape[0]):
        held[device] = 0
        if free[device] >= request and (best < 0 or free[device] < free[best]):
            best = device
    while request > 0:
        if best < 0:
            best = 0
            for device in range(free.shape[0]):
                best = device if free[device] > free[best] else best
        units = request if request < free[best] else free[best]
        if units <= 0:
            return
        held[best] = units
        free[best] -= units
        request, best = request - units, -1


@no_refcount_kernel
def allocate_all(free: Ints, pods: Ints, node_rows: Ints, requests: Ints, held: Ints) -> None:
    """Allocate devices to pods in order. free : int64[N, D]; requests : int64[P]; held : int64[P, D]"""
    for i in range(pods.shape[0]):
        allocate(free[node_rows[i]], requests[pods[i]], held[pods[i]])


@inlined_kernel
def gpus_fit(gpus: Gpus | None, c: int, node: int) -> bool:
    """Return whether a node has the devices for a pod of class `c`."""
    if gpus is not None:
        return bool(gpus.request[c] <= gpus.limit[node])
    return True


@inlined_kernel
def charge_gpus(gpus: Gpus | None, pod: int, c: int, node: int, sign: float) -> None:
    """Allocate a node's devices to a pod of class `c` (sign 1), or release them (sign -1)."""
    if gpus is not None:
        free, held = gpus.free[node], gpus.held[pod]
        if sign > 0:
            allocate(free, int(gpus.request[c]), held)
        else:
            for device in range(free.shape[0]):
                free[device] += held[device]
        gpus.limit[node] = request_limit(free, gpus.size[node])
