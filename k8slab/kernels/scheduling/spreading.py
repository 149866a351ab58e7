"""Placing pods that ask to be spread softly: for each, all feasible nodes of a table are compared.

The score is that of policies.plugins.PodTopologySpread, added to the points of a Board; see kernels.scheduling.score_index.
"""

from __future__ import annotations

import math
from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.kernels._numba.jit import borrowing_kernel, kernel
from k8slab.kernels.arrays import Floats, Ints
from k8slab.kernels.scheduling.gpu_fit import charge_gpus
from k8slab.kernels.scheduling.score_index import (
    best_node,
    charge,
    draw_for,
    open_promised,
    points_of,
    rescore_one,
    scratch_for,
    shut_promised,
)


class Spreads(NamedTuple):
    """The ScheduleAnyway constraints of a board's C classes, K in all, and whom they count.

    first  : int64[C + 1]  those of class c are first[c] to first[c + 1]
    key    : int64[K]      a row of `domain`
    host   : bool[K]       whether the key is the host's name: each node is counted by itself
    group  : int64[K]      a row of `here`
    skew   : float64[K]    maxSkew - 1
    domain : int64[T, N]   by topology key and node of the board: its domain, from 1 on; 0 where it lacks the key
    here   : int64[G, M]   how many pods of a group each node row of the state holds; as it was when all is over
    counts : int64[C, G]   1 where a class's pods belong to a group
    weight : int           the plug-in's
    """

    first: Ints
    key: Ints
    host: npt.NDArray[np.bool_]
    group: Ints
    skew: Floats
    domain: Ints
    here: Ints
    counts: Ints
    weight: int


class _Room(NamedTuple):
    """What is worked with. node : int64[N], the feasible; raw, points : float64[N], of these; held : int64[2, D + 1]"""

    node: Ints
    raw: Floats
    points: Floats
    held: Ints


@borrowing_kernel
def _feasible(column, board, count, room):
    """List the nodes on which a class fits; gives how many. count : of the board's nodes"""
    found = 0
    for node in range(count):
        points = points_of(board, node, column)
        if points > 0:
            room.node[found], room.points[found], room.raw[found] = node, points, 0.0
            found += 1
    return found


@borrowing_kernel
def _by_domain(domain, here, rows, found, room):
    """Count into held[0] how many pods each domain holds; gives in how many domains feasible nodes are."""
    held, size = room.held, 0
    held[:] = 0
    for node in range(rows.shape[0]):
        held[0, domain[node]] += here[rows[node]]
    for i in range(found):
        at = domain[room.node[i]]
        size += 1 - held[1, at]
        held[1, at] = 1
    return size


@borrowing_kernel
def _crowd(c, rows, spreads, found, room):
    """Add up raw: over constraints, matching pods * ln(domains + 2) + maxSkew - 1, before it is rounded."""
    for k in range(spreads.first[c], spreads.first[c + 1]):
        domain, here, host = spreads.domain[spreads.key[k]], spreads.here[spreads.group[k]], spreads.host[k]
        each = math.log((found if host else _by_domain(domain, here, rows, found, room)) + 2)
        for i in range(found):
            node = room.node[i]
            if domain[node] > 0:
                there = here[rows[node]] if host else room.held[0, domain[node]]
                room.raw[i] += there * each + spreads.skew[k]


@borrowing_kernel
def _best_spread(c, column, board, rows, spreads, draw, room):
    """As churn.best_node, where the emptiest feasible node gets 100 more points and the fullest 100 * least / most."""
    found = _feasible(column, board, rows.shape[0], room)
    _crowd(c, rows, spreads, found, room)
    raw, least, most = room.raw, np.inf, 0.0
    for i in range(found):
        whole = np.trunc(raw[i])
        raw[i] = whole + 1.0 if raw[i] - whole >= 0.5 else whole
        least, most = min(least, raw[i]), max(most, raw[i])
    best, ties = 0.0, 0
    for i in range(found):
        scaled = 100.0 if most == 0.0 else np.trunc(100.0 * (most + least - raw[i]) / most)
        raw[i] = room.points[i] + spreads.weight * scaled
        ties = 1 if raw[i] > best else ties + (raw[i] == best)
        best = max(best, raw[i])
    skip = int(draw * ties) if draw >= 0.0 else 0
    for i in range(found):
        if raw[i] == best:
            if skip == 0:
                return room.node[i]
            skip -= 1
    return np.int64(-1)


@borrowing_kernel
def _count(c, row, spreads, by):
    for g in range(spreads.counts.shape[1]):
        spreads.here[g, row] += by * spreads.counts[c, g]


@kernel
def place_spread(pod_class, column, pod_row, board, rows, spreads, draws, promises, chosen):
    """As churn.place_each, where some classes have constraints.

    column : int64[C]  each class's on the board; rows : int64[N] the state's row of each of its nodes
    """
    nodes, scratch = rows.shape[0], scratch_for(board)
    held = np.empty((2, spreads.domain.max() + 1 if nodes else 1), dtype=np.int64)
    room = _Room(np.empty(nodes, dtype=np.int64), np.empty(nodes), np.empty(nodes), held)
    for i in range(pod_class.shape[0]):
        c, draw, own = pod_class[i], draw_for(pod_row[i], draws), np.int64(-1)
        if promises is not None:
            own = shut_promised(pod_row[i], promises.turn[i], column[c], board, promises)
        if own >= 0:
            chosen[i] = own
        elif spreads.first[c] == spreads.first[c + 1]:
            chosen[i] = best_node(board, column[c], draw)
        else:
            chosen[i] = _best_spread(c, column[c], board, rows, spreads, draw, room)
        if chosen[i] >= 0:
            charge(board, chosen[i], column[c], 1.0)
            charge_gpus(board.gpus, 0, column[c], chosen[i], 1.0)
            rescore_one(board, chosen[i], scratch)
            _count(c, rows[chosen[i]], spreads, 1)
        if promises is not None:
            open_promised(pod_row[i], chosen[i] >= 0, column[c], board, promises)
    # Whether they are bound there is for the state to say.
    for i in range(pod_class.shape[0]):
        if chosen[i] >= 0:
            _count(pod_class[i], rows[chosen[i]], spreads, -1)
