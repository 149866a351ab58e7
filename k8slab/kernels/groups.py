"""Grouping of equal rows, such as pods of one class or nodes in one state."""

import numpy as np

from k8slab.kernels._numba.jit import kernel
from k8slab.kernels.choice import mix


@kernel
def group_rows(rows, group, first):
    """Number the distinct rows in order of first appearance, and return their count.

    rows  : int64[P, K]
    group : int32[P]  output: the group of each row
    first : int64[P]  output: first[g] is the first row of group g

    Uses an open-addressing hash table that is at most half full. This takes one pass, whereas sorting a million rows
    takes a second.
    """
    slots = 16
    while slots < 2 * rows.shape[0]:
        slots *= 2
    # Start small: a table sized for all rows misses the CPU cache on every lookup, and there are usually few groups.
    slots = min(slots, 1 << 14)
    table = np.full(slots, -1, np.int32)
    count = 0
    for i in range(rows.shape[0]):
        if 2 * count >= slots:
            slots *= 4
            table = np.full(slots, -1, np.int32)
            for g in range(count):
                slot = _row_slot(rows[first[g]], slots)
                while table[slot] >= 0:
                    slot = (slot + 1) & (slots - 1)
                table[slot] = g
        slot = _row_slot(rows[i], slots)
        while True:
            g = table[slot]
            if g < 0:
                table[slot] = count
                first[count] = i
                group[i] = count
                count += 1
                break
            same = True
            for k in range(rows.shape[1]):
                same &= rows[i, k] == rows[first[g], k]
            if same:
                group[i] = g
                break
            slot = (slot + 1) & (slots - 1)
    return count


@kernel
def _row_slot(row, slots):
    x = np.uint64(0)
    for k in range(row.shape[0]):
        x = mix(x + np.uint64(row[k]) + np.uint64(0x9E3779B97F4A7C15))
    return np.int64(x & np.uint64(slots - 1))
