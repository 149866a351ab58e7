"""Steps of independent placement episodes, in which an agent chooses the node of each pod.

The filters compare the observed float32 amounts, because the exact ones of 256 episodes exceed the processor's cache.
Rounding preserves order, so this rejects no feasible node. If it can accept too many, the exact amounts decide.
`experiments.environments.placement_episodes` has the NumPy reference.

K episodes, P pods, N nodes, R resources, D devices per node, C classes of pods with equal node constraints. Column R of
a request is its GPU request in device units, and column R of a node is the largest such request that fits.
"""

from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.kernels._numba.jit import inlined_kernel, no_refcount_kernel
from k8slab.kernels.arrays import Floats, Ints
from k8slab.kernels.scheduling.gpu_fit import allocate


class Episodes(NamedTuple):
    """The inputs, the state and the observations.

    requests : int64[P, R + 2]        each pod's requests, and its class
    allowed  : int8[C, N]             the nodes that pass the static filters
    scale    : float64[R + 1]         the divisors of observed amounts
    is_exact : whether different amounts always differ in float32
    size     : int64[N]               units per device; negative if the node's devices are not tracked
    order    : int64[K, P]            the pods in arrival order
    chosen   : int64[K, P]            the node of each arrival, or -1
    position : int64[K]               the arrival that awaits a decision; P once the episode is over
    nodes    : int64[K, N, R + 1 + D] the free amounts, and the free units of each device
    held     : int64[D]               scratch
    observed : float32[K, R + 3, N]   the scaled free amounts, the idle GPUs, and the largest free share of the others
    request  : float32[K, R]          the scaled request of the current pod
    mask     : int8[K, N]             its feasible nodes
    """

    requests: Ints
    allowed: npt.NDArray[np.int8]
    scale: Floats
    is_exact: bool
    size: Ints
    order: Ints
    chosen: Ints
    position: Ints
    nodes: Ints
    held: Ints
    observed: npt.NDArray[np.float32]
    request: npt.NDArray[np.float32]
    mask: npt.NDArray[np.int8]


@inlined_kernel
def _filter(episodes: Episodes, k: int, request: Ints) -> bool:
    """Set the mask for a request, and return whether any node is feasible."""
    columns, mask, found = episodes.scale.shape[0], episodes.mask[k], np.int8(0)
    allowed = episodes.allowed[request[columns]]
    for node in range(mask.shape[0]):
        mask[node] = allowed[node]
    for r in range(columns):
        if request[r] > 0:
            amount, free = np.float32(request[r] / episodes.scale[r]), episodes.observed[k, r]
            for node in range(mask.shape[0]):
                mask[node] &= np.int8(amount <= free[node])
            if not episodes.is_exact:
                for node in range(mask.shape[0]):
                    if free[node] == amount and request[r] > episodes.nodes[k, node, r]:
                        mask[node] = 0
    for node in range(mask.shape[0]):
        found = np.int8(found | mask[node])
    return bool(found)


@no_refcount_kernel
def find_next(episodes: Episodes, k: int) -> None:
    """Move an episode past the pods that fit no node, and observe the next pod. At the end, no node is masked."""
    while episodes.position[k] < episodes.order.shape[1]:
        request = episodes.requests[episodes.order[k, episodes.position[k]]]
        if _filter(episodes, k, request):
            for r in range(episodes.request.shape[1]):
                episodes.request[k, r] = request[r] / episodes.scale[r]
            return
        episodes.position[k] += 1
    for node in range(episodes.mask.shape[1]):
        episodes.mask[k, node] = 1
    for r in range(episodes.request.shape[1]):
        episodes.request[k, r] = 0


@inlined_kernel
def _allocate_devices(episodes: Episodes, k: int, pod: int, node: int) -> None:
    resources, request = episodes.request.shape[1], episodes.requests[pod]
    amounts, observed, size = episodes.nodes[k, node], episodes.observed[k], episodes.size[node]
    if request[resources] > 0 and size > 0:
        free, idle, shared = amounts[resources + 1 :], 0, 0
        allocate(free, request[resources], episodes.held)
        for device in range(free.shape[0]):
            idle += 1 if free[device] == size else 0
            shared = max(shared, 0 if free[device] == size else free[device])
        amounts[resources] = max(idle * size, shared)
        observed[resources, node] = amounts[resources] / episodes.scale[resources]
        observed[resources + 1, node], observed[resources + 2, node] = idle / free.shape[0], shared / size


@no_refcount_kernel
def step(episodes: Episodes, actions: Ints, pods: Ints, nodes: Ints) -> None:
    """Apply one action, a node row, in each episode.

    pods, nodes : int64[K]  outputs: the pod, or -1 if the episode was over, and its node, or -1 if it was masked
    """
    # Separate short loops let the processor overlap the cache misses of different episodes.
    for k in range(actions.shape[0]):
        position = episodes.position[k]
        pods[k] = nodes[k] = -1
        if position < episodes.order.shape[1]:
            pods[k], episodes.position[k] = episodes.order[k, position], position + 1
            episodes.chosen[k, position] = nodes[k] = actions[k] if episodes.mask[k, actions[k]] else -1
    for r in range(episodes.request.shape[1]):
        for k in range(actions.shape[0]):
            if nodes[k] >= 0:
                episodes.nodes[k, nodes[k], r] -= episodes.requests[pods[k], r]
    for k in range(actions.shape[0]):
        if nodes[k] >= 0:
            for r in range(episodes.request.shape[1]):
                episodes.observed[k, r, nodes[k]] = max(episodes.nodes[k, nodes[k], r], 0) / episodes.scale[r]
            _allocate_devices(episodes, k, pods[k], nodes[k])
        find_next(episodes, k)
