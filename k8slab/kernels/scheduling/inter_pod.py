"""Filters and scores for inter-pod constraints: host ports, topology spread, affinity and anti-affinity.

A counter holds the number of matching pods in each topology domain. A node's count is counts[first + domain]. A node
without the topology key has domain 0, whose slot is always 0. Unsigned indices spare the test for negative ones.
"""

from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.kernels._numba.jit import no_refcount_kernel
from k8slab.kernels.arrays import Floats, Ints, Mask

# Rows of InterPodTables.start.
HARD_SPREAD, SOFT_SPREAD, ANTI_AFFINITY, AFFINITY, PREFERRED, INCREMENTS, CONFLICTING_PORTS, USED_PORTS = range(8)
TABLES = 8


class InterPodTables(NamedTuple):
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


@no_refcount_kernel
def filter_ports(ports, inter_pod, key, feasible):
    """Clear `feasible` where a conflicting host port is in use."""
    for j in range(inter_pod.start[CONFLICTING_PORTS, key], inter_pod.start[CONFLICTING_PORTS, key + 1]):
        taken = ports[inter_pod.rows[j, 0]]
        for i in range(feasible.shape[0]):
            feasible[i] = feasible[i] & (not taken[i])


@no_refcount_kernel
def filter_spread(counts, inter_pod, selector_class, feasible):
    """Clear `feasible` where a hard spread constraint would be violated, or its topology key is missing."""
    rows, seen = inter_pod.rows, inter_pod.seen
    for j in range(inter_pod.start[HARD_SPREAD, selector_class], inter_pod.start[HARD_SPREAD, selector_class + 1]):
        first, size = inter_pod.counter[rows[j, 0], 1], inter_pod.counter[rows[j, 0], 2]
        min_count = np.int64(2**31 - 1)
        for slot in range(first + 1, first + 1 + size):
            count = counts[slot]
            min_count = count if seen[slot] & (count < min_count) else min_count
        max_count = rows[j, 2] + (min_count if rows[j, 4] >= rows[j, 3] else 0)
        domain = inter_pod.layout[rows[j, 1]]
        for i in range(feasible.shape[0]):
            feasible[i] = feasible[i] & (domain[i] > 0) & (counts[np.uint64(first + domain[i])] <= max_count)


@no_refcount_kernel
def filter_affinity(counts, totals, inter_pod, selector_class, feasible):
    """Clear `feasible` where required pod affinity or anti-affinity is not satisfied."""
    start, rows = inter_pod.start, inter_pod.rows
    min_count = np.int64(0)  # The first pod of a self-affine group may use any node that has the topology key.
    for j in range(start[AFFINITY, selector_class], start[AFFINITY, selector_class + 1]):
        min_count |= (rows[j, 2] == 0) | (totals[rows[j, 0]] > 0)
    for j in range(start[AFFINITY, selector_class], start[AFFINITY, selector_class + 1]):
        first, domain = inter_pod.counter[rows[j, 0], 1], inter_pod.layout[rows[j, 1]]
        for i in range(feasible.shape[0]):
            feasible[i] = feasible[i] & (domain[i] > 0) & (counts[np.uint64(first + domain[i])] >= min_count)
    for j in range(start[ANTI_AFFINITY, selector_class], start[ANTI_AFFINITY, selector_class + 1]):
        if totals[rows[j, 0]] > 0:
            first, domain = inter_pod.counter[rows[j, 0], 1], inter_pod.layout[rows[j, 1]]
            for i in range(feasible.shape[0]):
                feasible[i] = feasible[i] & (counts[np.uint64(first + domain[i])] <= 0)


@no_refcount_kernel
def score_spread(domain_counts, inter_pod, selector_class, feasible, weight, raw, seen, total):
    """Add the weighted PodTopologySpread score to `total`. Scratch: raw, float64[N]; seen, bool[.], all False."""
    rows = inter_pod.rows
    start, stop = inter_pod.start[SOFT_SPREAD, selector_class], inter_pod.start[SOFT_SPREAD, selector_class + 1]
    if start == stop:
        return
    usable = inter_pod.layout[rows[start, 4]]
    candidates = 0
    for i in range(raw.shape[0]):
        raw[i] = 0.0
        candidates += feasible[i] & (usable[i] > 0)
    for j in range(start, stop):
        first, size = inter_pod.counter[rows[j, 0], 1], candidates
        if rows[j, 2] >= 0:
            slots = inter_pod.counter[rows[j, 0], 2] + 1
            size = _count_domains(inter_pod.layout[rows[j, 2]], feasible, usable, seen[:slots])
        log, skew_offset, domain = inter_pod.logs[size], np.float64(rows[j, 3]), inter_pod.layout[rows[j, 1]]
        for i in range(raw.shape[0]):
            term_score = np.float64(domain_counts[first + domain[i]]) * log + skew_offset
            raw[i] += term_score if domain[i] > 0 else 0.0
    min_raw, max_raw = np.inf, -np.inf
    for i in range(raw.shape[0]):
        rounded = np.trunc(raw[i])
        rounded += 1.0 if raw[i] - rounded >= 0.5 else 0.0
        raw[i] = rounded
        included = feasible[i] & (usable[i] > 0)
        min_raw = rounded if included & (rounded < min_raw) else min_raw
        max_raw = rounded if included & (rounded > max_raw) else max_raw
    for i in range(raw.shape[0]):
        scaled = np.trunc(100.0 * (max_raw + min_raw - raw[i]) / max_raw) if max_raw > 0.0 else 100.0
        total[i] += weight * scaled if usable[i] > 0 else 0.0


@no_refcount_kernel
def _count_domains(layout, feasible, usable, seen):
    """Count the distinct domains of the feasible, usable nodes. `seen` is all False before and after."""
    for i in range(layout.shape[0]):
        seen[layout[i]] |= feasible[i] & (usable[i] > 0)
    size = 0
    for slot in range(seen.shape[0]):
        size += seen[slot]
        seen[slot] = False
    return size


@no_refcount_kernel
def score_affinity(counts, totals, inter_pod, selector_class, feasible, weight, raw, total):
    """Add the weighted InterPodAffinity score to `total`. raw : float64[N], scratch"""
    rows = inter_pod.rows
    any_match = False
    raw[:] = 0.0
    for j in range(inter_pod.start[PREFERRED, selector_class], inter_pod.start[PREFERRED, selector_class + 1]):
        if totals[rows[j, 0]] > 0:
            any_match = True
            first, domain, term_weight = inter_pod.counter[rows[j, 0], 1], inter_pod.layout[rows[j, 1]], rows[j, 2]
            for i in range(raw.shape[0]):
                raw[i] += np.float64(term_weight * counts[first + domain[i]])
    if any_match:
        min_raw, max_raw = np.inf, -np.inf
        for i in range(raw.shape[0]):
            min_raw = raw[i] if feasible[i] & (raw[i] < min_raw) else min_raw
            max_raw = raw[i] if feasible[i] & (raw[i] > max_raw) else max_raw
        if max_raw > min_raw:
            for i in range(raw.shape[0]):
                total[i] += weight * np.trunc(100.0 * ((raw[i] - min_raw) / (max_raw - min_raw)))


@no_refcount_kernel
def count_pod(counts, totals, inter_pod, selector_class, row, sign):
    """Update the counters for a pod that is added to a node (sign 1) or removed from it (sign -1)."""
    for j in range(inter_pod.start[INCREMENTS, selector_class], inter_pod.start[INCREMENTS, selector_class + 1]):
        counter, increment = inter_pod.rows[j, 0], sign * inter_pod.rows[j, 1]
        slot = inter_pod.layout[inter_pod.counter[counter, 0], row]
        if slot > 0:
            counts[inter_pod.counter[counter, 1] + slot] += increment
            totals[counter] += increment
