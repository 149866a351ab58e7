"""Array bundles for Karpenter's scheduling simulation. This module does not import numba."""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.kernels.arrays import Ints, Mask


class ClaimPods(NamedTuple):
    """P pods in C classes.

    role      : int8[P]      PENDING, DRAINING or MOVING, which determines whether the pod must be placed
    pod_class : int32[P]
    request   : int64[C, R]
    sort_key  : int64[P]     distinct keys that define the scheduling order
    """

    role: npt.NDArray[np.int8]
    pod_class: npt.NDArray[np.int32]
    request: Ints
    sort_key: Ints


class ClaimNodes(NamedTuple):
    """M nodes in search order: existing nodes first, and upcoming nodes from index `ready` on.

    row      : int64[M]          row in `free`; for existing nodes also the column in `on_node`
    ready    : int               number of existing nodes
    upcoming : int64[M - ready]  launch option of each upcoming node
    is_open  : bool[M]           whether the node is schedulable
    free     : int64[F, R]       changed during a simulation, and restored before the kernel returns
    on_node  : bool[C, >= N]     whether the class passes the static filters of an existing node
    on_new   : bool[C, G]        the same for each launch option
    start    : int64[C]          at most `ready`; no schedulable node before this position fits the class
    """

    row: Ints
    ready: int
    upcoming: Ints
    is_open: Mask
    free: Ints
    on_node: Mask
    on_new: Mask
    start: Ints


class LaunchOptions(NamedTuple):
    """G launch options, each an instance type in a node pool. The K pools are in order of precedence.

    on_option : bool[C, G]   whether the class may use the option and the option can be launched now
    available : int64[G, R]  free capacity of an empty node
    capacity  : int64[G, R]  amount that counts against the pool's limits
    pool      : int64[G]
    price     : float64[G]   per hour
    remaining : int64[K, R]  unused part of each pool's limits
    """

    on_option: Mask
    available: Ints
    capacity: Ints
    pool: Ints
    price: npt.NDArray[np.float64]
    remaining: Ints
