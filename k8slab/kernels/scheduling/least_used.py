"""The orchestrator's default rule: the feasible node with the lowest mean of CPU and memory utilization."""

import numpy as np

from k8slab.kernels._numba.jit import kernel
from k8slab.kernels.arrays import Ints, Mask


@kernel
def _utilization(allocatable: Ints, requested: Ints, node: int) -> float:
    """Return the sum of a node's CPU and memory fractions. A resource that the node lacks counts as full."""
    cpu = requested[0, node] / allocatable[0, node] if allocatable[0, node] > 0 else 1.0
    memory = requested[1, node] / allocatable[1, node] if allocatable[1, node] > 0 else 1.0
    return float(cpu + memory)


@kernel
def place_least_used(
    allocatable: Ints, requested: Ints, allowed: Mask, pod_class: Ints, requests: Ints, chosen: Ints
) -> None:
    """Place pods in order, and charge each to `requested`. Among equal nodes, the lowest row wins.

    allocatable, requested : int64[R, N]  CPU is row 0, and memory is row 1
    allowed                : bool[C, N]   the nodes that pass each class's other filters
    pod_class              : int64[P]
    requests               : int64[P, R]
    chosen                 : int64[P]     receives the node of each pod, or -1
    """
    resources, nodes = allocatable.shape
    utilization = np.empty(nodes)
    for node in range(nodes):
        utilization[node] = _utilization(allocatable, requested, node)
    for pod in range(len(chosen)):
        is_allowed = allowed[pod_class[pod]]
        best = -1
        lowest = np.inf
        for node in range(nodes):
            # Few nodes improve on the best so far, so the fit is rarely checked.
            if utilization[node] < lowest and is_allowed[node]:
                fits = True
                for resource in range(resources):
                    request = requests[pod, resource]
                    if request > 0 and request > allocatable[resource, node] - requested[resource, node]:
                        fits = False
                if fits:
                    best = node
                    lowest = utilization[node]
        chosen[pod] = best
        if best >= 0:
            for resource in range(resources):
                requested[resource, best] += requests[pod, resource]
            utilization[best] = _utilization(allocatable, requested, best)
