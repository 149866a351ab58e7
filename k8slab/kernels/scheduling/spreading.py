"""Placement on a score index for pods with soft topology spread constraints.

The PodTopologySpread score is normalized across nodes, so the index cannot store it. It is computed for all feasible
nodes and added to their indexed scores, at a cost of O(N) per pod and constraint. See `score_index`.
"""

from __future__ import annotations

import math
from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.kernels._numba.jit import kernel, no_refcount_kernel
from k8slab.kernels.arrays import Floats, Ints
from k8slab.kernels.scheduling.gpu_fit import charge_gpus
from k8slab.kernels.scheduling.score_index import (
    best_node,
    charge,
    draw_for,
    encoded_score,
    mask_nominated,
    rescore_one,
    scratch_for,
    unmask_nominated,
)


class SpreadTables(NamedTuple):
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
    match_counts: Ints
    matches: Ints
    weight: int


class _SpreadScratch(NamedTuple):
    """Scratch buffers.

    node, raw, encoded : int64[N], float64[N], float64[N]  the feasible nodes, their raw spread and their encoded scores
    by_domain          : int64[2, D + 1]  the matching pods in each domain, and 1 if it has a feasible node
    """

    node: Ints
    raw: Floats
    encoded: Floats
    by_domain: Ints


@no_refcount_kernel
def _list_feasible(column, index, count, buffers):
    """List the feasible nodes for a class among the first `count` of the index, and return their number."""
    feasible = 0
    for node in range(count):
        encoded = encoded_score(index, node, column)
        if encoded > 0:
            buffers.node[feasible], buffers.encoded[feasible], buffers.raw[feasible] = node, encoded, 0.0
            feasible += 1
    return feasible


@no_refcount_kernel
def _count_by_domain(domain, match_counts, rows, feasible, buffers):
    """Count the matching pods in each domain, and return the number of domains that have a feasible node."""
    by_domain, size = buffers.by_domain, 0
    by_domain[:] = 0
    for node in range(rows.shape[0]):
        by_domain[0, domain[node]] += match_counts[rows[node]]
    for i in range(feasible):
        slot = domain[buffers.node[i]]
        size += 1 - by_domain[1, slot]
        by_domain[1, slot] = 1
    return size


@no_refcount_kernel
def _raw_scores(c, rows, spreads, feasible, buffers):
    """Compute the unrounded raw score: the sum over constraints of matching pods * ln(domains + 2) + maxSkew - 1."""
    for k in range(spreads.first[c], spreads.first[c + 1]):
        domain, match_counts, host = (
            spreads.domain[spreads.key[k]],
            spreads.match_counts[spreads.group[k]],
            spreads.host[k],
        )
        log_weight = math.log(
            (feasible if host else _count_by_domain(domain, match_counts, rows, feasible, buffers)) + 2
        )
        for i in range(feasible):
            node = buffers.node[i]
            if domain[node] > 0:
                matching = match_counts[rows[node]] if host else buffers.by_domain[0, domain[node]]
                buffers.raw[i] += matching * log_weight + spreads.skew[k]


@no_refcount_kernel
def _best_spread(c, column, index, rows, spreads, draw, buffers):
    """Like `best_node`, with the spread score added: 100 for the lowest raw score, 100 * min / max for the highest."""
    feasible = _list_feasible(column, index, rows.shape[0], buffers)
    _raw_scores(c, rows, spreads, feasible, buffers)
    raw, min_raw, max_raw = buffers.raw, np.inf, 0.0
    for i in range(feasible):
        truncated = np.trunc(raw[i])
        raw[i] = truncated + 1.0 if raw[i] - truncated >= 0.5 else truncated
        min_raw, max_raw = min(min_raw, raw[i]), max(max_raw, raw[i])
    best, ties = 0.0, 0
    for i in range(feasible):
        scaled = 100.0 if max_raw == 0.0 else np.trunc(100.0 * (max_raw + min_raw - raw[i]) / max_raw)
        raw[i] = buffers.encoded[i] + spreads.weight * scaled
        ties = 1 if raw[i] > best else ties + (raw[i] == best)
        best = max(best, raw[i])
    skip = int(draw * ties) if draw >= 0.0 else 0
    for i in range(feasible):
        if raw[i] == best:
            if skip == 0:
                return buffers.node[i]
            skip -= 1
    return np.int64(-1)


@no_refcount_kernel
def _add_matches(c, row, spreads, sign):
    for g in range(spreads.matches.shape[1]):
        spreads.match_counts[g, row] += sign * spreads.matches[c, g]


@kernel
def place_spread(pod_class, column, pod_row, index, rows, spreads, tie_break, nominations, chosen):
    """Like `score_index.place_each`, for a batch in which some classes have soft spread constraints.

    column : int64[C]  the index column of each class
    rows   : int64[N]  the state's row of each index node
    """
    nodes, scratch = rows.shape[0], scratch_for(index)
    by_domain = np.empty((2, spreads.domain.max() + 1 if nodes else 1), dtype=np.int64)
    buffers = _SpreadScratch(np.empty(nodes, dtype=np.int64), np.empty(nodes), np.empty(nodes), by_domain)
    for i in range(pod_class.shape[0]):
        c, draw, nominated_node = pod_class[i], draw_for(pod_row[i], tie_break), np.int64(-1)
        if nominations is not None:
            nominated_node = mask_nominated(pod_row[i], nominations.batch_priority[i], column[c], index, nominations)
        if nominated_node >= 0:
            chosen[i] = nominated_node
        elif spreads.first[c] == spreads.first[c + 1]:
            chosen[i] = best_node(index, column[c], draw)
        else:
            chosen[i] = _best_spread(c, column[c], index, rows, spreads, draw, buffers)
        if chosen[i] >= 0:
            charge(index, chosen[i], column[c], 1.0)
            charge_gpus(index.gpus, 0, column[c], chosen[i], 1.0)
            rescore_one(index, chosen[i], scratch)
            _add_matches(c, rows[chosen[i]], spreads, 1)
        if nominations is not None:
            unmask_nominated(pod_row[i], chosen[i] >= 0, column[c], index, nominations)
    # Restore the counts. They are updated from the state if the caller binds these pods.
    for i in range(pod_class.shape[0]):
        if chosen[i] >= 0:
            _add_matches(pod_class[i], rows[chosen[i]], spreads, -1)
