"""Let a Python function choose the nodes of a job loop, for policies with scores that the score index lacks."""

from typing import NamedTuple

import numpy as np

from k8slab.kernels._numba.calls import call_address
from k8slab.kernels._numba.jit import inlined_kernel, no_refcount_kernel
from k8slab.kernels.arrays import Floats, Ints
from k8slab.kernels.scheduling.gpu_fit import Gpus, request_limit
from k8slab.kernels.scheduling.score_index import ScoreIndex, encoded_score

# Indices into Chooser.message.
POD = 0  # set by the loop: the pod to place
NODE = 1  # set by the function: the pod's node, or -1
DEVICE = 2  # set by the function: the GPU that the pod shares, or -1 for the default rule


class Chooser(NamedTuple):
    """A function that chooses a node, and the arrays through which the loop talks to it.

    address : of a C function without arguments, or 0 if the index chooses
    scores  : float64[N]  the index's encoded score of each node for the pod; -inf where it must not be placed
    draw    : float64[1]  the pod's draw among tied nodes
    message : int64[3]
    devices : int64[K]    the chosen DEVICE of each binding, by its position among the loop's events
    """

    address: int
    scores: Floats
    draw: Floats
    message: Ints
    devices: Ints


@no_refcount_kernel
def ask(chooser: Chooser, index: ScoreIndex, position: Ints, rows: Ints, pod: int, c: int, draw: float) -> int:
    """Return the row that the function chooses for a pod of class `c`, or -1. See `scan_best_node`."""
    for row in range(chooser.scores.shape[0]):
        chooser.scores[row] = -np.inf
    for row in rows:
        if position[row] >= 0 and encoded_score(index, position[row], c) > 0:
            chooser.scores[row] = encoded_score(index, position[row], c)
    chooser.draw[0] = draw
    chooser.message[POD] = pod
    call_address(chooser.address)
    return int(chooser.message[NODE])


@no_refcount_kernel
def move_share(free: Ints, held: Ints, device: int) -> None:
    """Move a pod's share of a GPU to a device. free, held : int64[D]  the units of the node and of the pod"""
    share = 0
    for other in range(free.shape[0]):
        share += held[other]
        free[other] += held[other]
        held[other] = 0
    free[device] -= share
    held[device] = share


@inlined_kernel
def move_indexed_share(gpus: Gpus | None, pod: int, node: int, device: int) -> None:
    """Apply `move_share` to the devices of a score index. The caller must rescore the node."""
    if gpus is not None:
        move_share(gpus.free[node], gpus.held[pod], device)
        gpus.limit[node] = request_limit(gpus.free[node], gpus.size[node])
