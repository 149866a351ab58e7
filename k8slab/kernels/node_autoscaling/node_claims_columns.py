"""Columns of pods, nodes and options that a simulated scheduling by Karpenter works on, without anything compiled."""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.kernels.arrays import Ints, Mask


class Pods(NamedTuple):
    """P pods of C classes.

    duty      : int8[P]   PENDING, LEAVING or MOVING: what becomes of one that finds no room
    pod_class : int32[P]  request : int64[C, R]
    turn      : int64[P]  they are tried in this order, no two alike
    """

    duty: npt.NDArray[np.int8]
    pod_class: npt.NDArray[np.int32]
    request: Ints
    turn: Ints


class Nodes(NamedTuple):
    """M nodes in the order they are tried: first those that are there, from `ready` on those that come.

    row     : int64[M]          of `free`, and of those that are there also as on_node has them
    coming  : int64[M - ready]  the options that the others are of
    is_open : bool[M]
    free    : int64[F, R]       charged while pods are tried, as it was when a kernel returns
    on_node : bool[C, >= N]     may a class use it, as it is described      on_new : bool[C, G]  of the options
    start   : int64[C]          up to `ready`: no open node before this place has room for the class
    """

    row: Ints
    ready: int
    coming: Ints
    is_open: Mask
    free: Ints
    on_node: Mask
    on_new: Mask
    start: Ints


class Options(NamedTuple):
    """G things that could be launched, an instance type of a node pool each; K pools in the order they are asked.

    on_option : bool[C, G]    may a class use such a node, and can it be had now
    room      : int64[G, R]   for pods of an empty one      capacity : int64[G, R]  what counts against limits
    pool      : int64[G]      price : float64[G]
    remaining : int64[K, R]   of the pools' limits
    """

    on_option: Mask
    room: Ints
    capacity: Ints
    pool: Ints
    price: npt.NDArray[np.float64]
    remaining: Ints
