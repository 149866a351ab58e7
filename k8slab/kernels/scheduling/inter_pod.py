"""Filters and scores for inter-pod constraints: host ports, topology spread, affinity and anti-affinity.

A counter holds the number of matching pods in each topology domain. A node's count is counts[first + domain]. A node
without the topology key has domain 0, whose slot is always 0.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.kernels._numba.jit import kernel
from k8slab.kernels.arrays import Floats, Ints, Mask

# Rows of InterPodTables.start.
HARD, SOFT, AWAY, WANTED, LIKED, GAINS, CONFLICTING, TAKEN = 0, 1, 2, 3, 4, 5, 6, 7
TABLES = 8


class Relations(NamedTuple):
    """Inter-pod constraints, expressed in terms of topology counters. Built by `policies.engine.scan`.

    layout  : int32[L, N]  mappings from nodes to domains: 1 + the domain, or 0 for none
    counter : int64[T, 3]  each counter's layout, first slot and number of domains
    seen    : bool[A]      by slot: whether the domain contains an eligible node
    logs    : float64[.]   ln(size + 2) by size, rounded as by Python's math library
    start   : int64[TABLES, K + 1]  the list of table t for key k is rows[start[t, k] : start[t, k + 1]]
    rows    : int64[., 5]  all lists, concatenated

    Columns of the tables that are keyed by selector class, where `layout` is the one at which the counter is read:

    HARD_SPREAD   : counter, layout, maxSkew minus the pod's own contribution, minDomains, number of eligible domains
    SOFT_SPREAD   : counter, layout, layout for counting domains (-1: one per node), maxSkew - 1, layout of nodes that
                    are not ignored
    ANTI_AFFINITY : counter, layout
    AFFINITY      : counter, layout, 1 if the pod matches its own terms and may be the first of its group
    PREFERRED     : counter, layout, weight
    INCREMENTS    : counter, the amount that one pod adds to it

    CONFLICTING_PORTS and USED_PORTS are keyed by port set, and list rows of `scan.NodeUsage.ports`.
    """

    layout: npt.NDArray[np.int32]
    counter: Ints
    seen: Mask
    logs: Floats
    start: Ints
    rows: Ints


@kernel
def refuse_ports(ports, relations, key, feasible):
    """Clear `feasible` where a conflicting host port is in use."""
    for j in range(relations.start[CONFLICTING, key], relations.start[CONFLICTING, key + 1]):
        taken = ports[relations.rows[j, 0]]
        for i in range(feasible.shape[0]):
            feasible[i] = feasible[i] & (not taken[i])


@kernel
def refuse_skew(amounts, relations, kin, feasible):
    """Clear `feasible` where a hard spread constraint would be violated, or its topology key is missing."""
    rows, seen = relations.rows, relations.seen
    for j in range(relations.start[HARD, kin], relations.start[HARD, kin + 1]):
        first, size = relations.counter[rows[j, 0], 1], relations.counter[rows[j, 0], 2]
        least = np.int64(2**31 - 1)
        for slot in range(first + 1, first + 1 + size):
            amount = amounts[slot]
            least = amount if seen[slot] & (amount < least) else least
        most = rows[j, 2] + (least if rows[j, 4] >= rows[j, 3] else 0)
        place = relations.layout[rows[j, 1]]
        for i in range(feasible.shape[0]):
            feasible[i] = feasible[i] & (place[i] > 0) & (amounts[first + place[i]] <= most)


@kernel
def refuse_company(amounts, totals, relations, kin, feasible):
    """Clear `feasible` where required pod affinity or anti-affinity is not satisfied."""
    start, rows = relations.start, relations.rows
    least = np.int64(0)  # The first pod of a self-affine group may use any node that has the topology key.
    for j in range(start[WANTED, kin], start[WANTED, kin + 1]):
        least |= (rows[j, 2] == 0) | (totals[rows[j, 0]] > 0)
    for j in range(start[WANTED, kin], start[WANTED, kin + 1]):
        first, place = relations.counter[rows[j, 0], 1], relations.layout[rows[j, 1]]
        for i in range(feasible.shape[0]):
            feasible[i] = feasible[i] & (place[i] > 0) & (amounts[first + place[i]] >= least)
    for j in range(start[AWAY, kin], start[AWAY, kin + 1]):
        if totals[rows[j, 0]] > 0:
            first, place = relations.counter[rows[j, 0], 1], relations.layout[rows[j, 1]]
            for i in range(feasible.shape[0]):
                feasible[i] = feasible[i] & (amounts[first + place[i]] <= 0)


@kernel
def score_spread(amounts, relations, kin, feasible, weight, raw, marks, total):
    """Add the weighted PodTopologySpread score to `total`. Scratch: raw, float64[N]; seen, bool[.], all False."""
    rows, start, stop = relations.rows, relations.start[SOFT, kin], relations.start[SOFT, kin + 1]
    if start == stop:
        return
    usable = relations.layout[rows[start, 4]]
    candidates = 0
    for i in range(raw.shape[0]):
        raw[i] = 0.0
        candidates += feasible[i] & (usable[i] > 0)
    for j in range(start, stop):
        first, size = relations.counter[rows[j, 0], 1], candidates
        if rows[j, 2] >= 0:
            slots = relations.counter[rows[j, 0], 2] + 1
            size = _distinct(relations.layout[rows[j, 2]], feasible, usable, marks[:slots])
        log, extra, place = relations.logs[size], np.float64(rows[j, 3]), relations.layout[rows[j, 1]]
        for i in range(raw.shape[0]):
            amount = np.float64(amounts[first + place[i]]) * log + extra
            raw[i] += amount if place[i] > 0 else 0.0
    least, most = np.inf, -np.inf
    for i in range(raw.shape[0]):
        whole = np.trunc(raw[i])
        whole += 1.0 if raw[i] - whole >= 0.5 else 0.0
        raw[i] = whole
        counts = feasible[i] & (usable[i] > 0)
        least = whole if counts & (whole < least) else least
        most = whole if counts & (whole > most) else most
    for i in range(raw.shape[0]):
        scaled = np.trunc(100.0 * (most + least - raw[i]) / most) if most > 0.0 else 100.0
        total[i] += weight * scaled if usable[i] > 0 else 0.0


@kernel
def _distinct(layout, feasible, usable, marks):
    """Count the distinct domains of the feasible, usable nodes. `seen` is all False before and after."""
    for i in range(layout.shape[0]):
        marks[layout[i]] |= feasible[i] & (usable[i] > 0)
    size = 0
    for slot in range(marks.shape[0]):
        size += marks[slot]
        marks[slot] = False
    return size


@kernel
def score_company(amounts, totals, relations, kin, feasible, weight, raw, total):
    """Add the weighted InterPodAffinity score to `total`. raw : float64[N], scratch"""
    rows = relations.rows
    anywhere = False
    raw[:] = 0.0
    for j in range(relations.start[LIKED, kin], relations.start[LIKED, kin + 1]):
        if totals[rows[j, 0]] > 0:
            anywhere = True
            first, place, each = relations.counter[rows[j, 0], 1], relations.layout[rows[j, 1]], rows[j, 2]
            for i in range(raw.shape[0]):
                raw[i] += np.float64(each * amounts[first + place[i]])
    if anywhere:
        least, most = np.inf, -np.inf
        for i in range(raw.shape[0]):
            least = raw[i] if feasible[i] & (raw[i] < least) else least
            most = raw[i] if feasible[i] & (raw[i] > most) else most
        if most > least:
            for i in range(raw.shape[0]):
                total[i] += weight * np.trunc(100.0 * ((raw[i] - least) / (most - least)))


@kernel
def count_pod(amounts, totals, relations, kin, row, sign):
    """Update the counters for a pod that is added to a node (sign 1) or removed from it (sign -1)."""
    for j in range(relations.start[GAINS, kin], relations.start[GAINS, kin + 1]):
        counter, gain = relations.rows[j, 0], sign * relations.rows[j, 1]
        slot = relations.layout[relations.counter[counter, 0], row]
        if slot > 0:
            amounts[relations.counter[counter, 1] + slot] += gain
            totals[counter] += gain
