"""Placement on a score index for pods with soft topology spread constraints.

The PodTopologySpread score is normalized across nodes, so the index cannot store it. It is computed for all feasible
nodes and added to their indexed scores, at a cost of O(N) per pod and constraint. See `score_index`.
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
    """The K ScheduleAnyway constraints of C pod classes, and the counts of the pods that they select.

    first        : int64[C + 1]  class c has the constraints first[c] to first[c + 1]
    key          : int64[K]      the topology key, as a row of `domain`
    host         : bool[K]       whether the key is the hostname, so that each node is its own domain
    group        : int64[K]      the selector, as a row of `match_counts`
    skew         : float64[K]    maxSkew - 1
    domain       : int64[T, N]   by topology key and index node: the domain, from 1; 0 if the node lacks the key
    match_counts : int64[G, M]   the matching pods on each node row of the state; restored after each batch
    matches      : int64[C, G]   1 if a selector matches the pods of a class
    weight       : int           the plugin's weight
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
    """Scratch buffers.

    node, raw, encoded : int64[N], float64[N], float64[N]  the feasible nodes, their raw spread and their encoded scores
    by_domain          : int64[2, D + 1]  the matching pods in each domain, and 1 if it has a feasible node
    """

    node: Ints
    raw: Floats
    points: Floats
    held: Ints


@borrowing_kernel
def _feasible(column, board, count, room):
    """List the feasible nodes for a class among the first `count` of the index, and return their number."""
    found = 0
    for node in range(count):
        points = points_of(board, node, column)
        if points > 0:
            room.node[found], room.points[found], room.raw[found] = node, points, 0.0
            found += 1
    return found


@borrowing_kernel
def _by_domain(domain, here, rows, found, room):
    """Count the matching pods in each domain, and return the number of domains that have a feasible node."""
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
    """Compute the unrounded raw score: the sum over constraints of matching pods * ln(domains + 2) + maxSkew - 1."""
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
    """Like `best_node`, with the spread score added: 100 for the lowest raw score, 100 * min / max for the highest."""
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
    """Like `score_index.place_each`, for a batch in which some classes have soft spread constraints.

    column : int64[C]  the index column of each class
    rows   : int64[N]  the state's row of each index node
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
    # Restore the counts. They are updated from the state if the caller binds these pods.
    for i in range(pod_class.shape[0]):
        if chosen[i] >= 0:
            _count(pod_class[i], rows[chosen[i]], spreads, -1)
