"""Batch placement on a score index, for policies with per-node plugins. See `score_index`."""

from __future__ import annotations

from typing import Any

import numpy as np
import numpy.typing as npt

from k8slab.kernels._numba.jit import kernel
from k8slab.kernels.arrays import Ints, Mask
from k8slab.kernels.scheduling.gpu_fit import charge_gpus
from k8slab.kernels.scheduling.node_plugins import FAILED
from k8slab.kernels.scheduling.score_index import ScoreIndex, charge, choose_node, draw_for, rescore_one, scratch_for


@kernel
def place_by_index(
    pods: tuple[int, int], departed: Ints, column: npt.NDArray[np.int32], index: ScoreIndex,
    departures: tuple[Ints, Ints], tie_break: tuple[bool, Any, Ints], stops: Mask, chosen: Ints,
) -> int:  # fmt: skip
    """Place pods in order, and return the index of the next pod.

    column : int32[P]  the index column of each pod

    See `scan.place_by_scan` for the other arguments.
    """
    scratch, (departed_before, departure_order) = scratch_for(index), departures
    for pod in range(pods[0], pods[1]):
        while departed_before.shape[0] and departed[0] < departed_before[pod]:
            departing = departure_order[departed[0]]
            departed[0] += 1
            if chosen[departing] >= 0:
                charge(index, chosen[departing], np.int64(column[departing]), -1.0)
                charge_gpus(index.gpus, departing, np.int64(column[departing]), chosen[departing], -1.0)
                rescore_one(index, chosen[departing], scratch)
        c = np.int64(column[pod])
        node = choose_node(index, index.plugins, c, pod, draw_for(tie_break[2][pod], tie_break[:2]))
        chosen[pod] = node
        if node >= 0:
            charge(index, node, c, 1.0)
            charge_gpus(index.gpus, pod, c, node, 1.0)
            rescore_one(index, node, scratch)
        elif node == FAILED or stops[pod]:
            return pod
    return pods[1]
