"""Topology counters for the groups path, and the marks that take single nodes out of their group.

See `group_forest` for groups, marked nodes and cells.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np

from k8slab.kernels._numba.jit import borrowing_kernel
from k8slab.kernels.arrays import Ints
from k8slab.kernels.scheduling.group_forest import GROUP, LEAF, VALUE, Ints32, Scores, raise_class, raise_row
from k8slab.kernels.scheduling.inter_pod import AWAY, GAINS

# Columns of Marks.selectors, entries, cells, counters and classes.
START, LISTED, CELLS, SCORES, AMOUNTS, READS, CLASSES = range(7)
NODE, KIN, CELL, AFTER = range(4)
MANY, ALIKE = range(2)
READERS, LOWEST, LOWEST_AT, TRACKED = range(4)
CLASS, RANK = range(2)
_NONE_SEEN = 2**31 - 1


class Marks(NamedTuple):
    """The marked nodes of each selector class, and the indexes that maintain them.

    Related values are columns of one table, because the compile time of a call grows with its number of arrays.

    selectors : int64[K + 1, 7]  by selector class; a range without a length ends where the next class's range starts
        START, LISTED  its entries are entries[START : START + LISTED] and never move; capacity ends at the next START
        CELLS          its cells are cells[START : START + CELLS]
        SCORES         score[SCORES + j * capacity + i] is the score of entry i for pod class j; -1 if infeasible
        CELL_COUNTS    cell_counts[CELL_COUNTS + W * cell + w] is the cell's value of read w, out of W reads
        READS          the start of its reads in `read`
        CLASSES        the start of its pod classes in classes[:, CLASS]
    entries     : int32[E, 4]  NODE; SELECTOR; CELL within the selector class, -1 while the node is excluded; NEXT_ENTRY
                  of the same node, or -1
    head        : int32[N]     each node's first entry, or -1
    cells       : int32[E, 2]  CELL_SIZE, the number of entries (0 if the cell can be reused); CELL_GROUP, their group
    score       : the same dtype as Forest.best
    cell_counts : int64[.]
    read        : int64[., 2]  the counter and layout of each fine-grained read
    column      : int64[.]     by inter-pod table row: its index among the class's reads, or -1 if it defines groups
    classes     : int64[C, 2]  CLASS: pod classes sorted by selector class; RANK of class c within its selector class
    reader      : int64[., 2]  the selector class and layout of each fine-grained read, sorted by counter
    counters    : int64[T + 1, 4]  READERS, the start in `reader`; MIN_COUNT over the eligible domains; DOMAINS_AT_MIN;
                  TRACKED, 1 if a hard spread constraint needs the two previous columns
    member_first, member_start, member : the nodes in a slot of a fine-grained layout l are
                  member[member_start[m] : member_start[m + 1]], where m = member_first[l] + slot
    """

    kins: Ints
    entries: Ints32
    head: Ints32
    cells: Ints32
    score: Scores
    amount: Ints
    read: Ints
    column: Ints
    classes: Ints
    reader: Ints
    counters: Ints
    member_first: Ints
    member_start: Ints
    member: Ints32


# -- counting -----------------------------------------------------------------------


@borrowing_kernel
def count(kin, node, forest, marks, load, relations):
    """Count a pod that is bound to a node, and mark the affected nodes for the classes that select the pod.

    The node's own marks are not propagated, so the caller must call `update_leaf` for it afterward.
    """
    amounts, rows, start = load.amounts, relations.rows, relations.start
    for j in range(start[GAINS, kin], start[GAINS, kin + 1]):
        counter, gain = rows[j, 0], rows[j, 1]
        slot = np.int64(relations.layout[relations.counter[counter, 0], node])
        if slot == 0:
            continue
        at = relations.counter[counter, 1] + slot
        amounts[at] += gain
        load.totals[counter] += gain
        if (
            marks.counters[counter, TRACKED]
            and relations.seen[at]
            and amounts[at] - gain == marks.counters[counter, LOWEST]
        ):
            marks.counters[counter, LOWEST_AT] -= 1
            if marks.counters[counter, LOWEST_AT] == 0:
                find_lowest(counter, marks, load, relations)
        mark_domain(counter, slot, node, forest, marks, load, relations)


@borrowing_kernel
def find_lowest(counter, marks, load, relations):
    """Recompute a counter's minimum over the eligible domains, and the number of domains that have it."""
    first, size = relations.counter[counter, 1], relations.counter[counter, 2]
    lowest, there = np.int64(_NONE_SEEN), 0
    for at in range(first + 1, first + 1 + size):
        if relations.seen[at]:
            amount = load.amounts[at]
            there = 1 if amount < lowest else there + (amount == lowest)
            lowest = amount if amount < lowest else lowest
    marks.counters[counter, LOWEST], marks.counters[counter, LOWEST_AT] = lowest, there


# -- marking ------------------------------------------------------------------------


@borrowing_kernel
def mark_domain(counter, slot, last, forest, marks, load, relations):
    """Mark a domain's nodes for each fine-grained reader of a counter. Node `deferred` is not propagated."""
    for k in range(marks.counters[counter, READERS], marks.counters[counter + 1, READERS]):
        kin, domain = marks.reader[k, 0], marks.member_first[marks.reader[k, 1]] + slot
        for m in range(marks.member_start[domain], marks.member_start[domain + 1]):
            node = np.int64(marks.member[m])
            _mark(node, kin, node != last, forest, marks, load, relations)


@borrowing_kernel
def _mark(node, kin, carried, forest, marks, load, relations):
    """Exclude a node for a selector class, or move it to the cell of the nodes with the same counts."""
    entry = _entry_of(node, kin, marks)
    if _is_barred(node, kin, marks, load, relations):
        if entry >= 0:
            _leave_cell(entry, kin, marks)
    else:
        if entry < 0:
            entry = _new_entry(node, kin, forest, marks)
        _leave_cell(entry, kin, marks)
        cell = _cell_of(node, kin, forest, marks, load, relations)
        marks.entries[entry, CELL] = cell
        marks.cells[marks.kins[kin, START] + cell, MANY] += 1
    leaf, group = forest.place[node, LEAF], forest.place[node, GROUP]
    for j in range(marks.kins[kin, CLASSES], marks.kins[kin + 1, CLASSES]):
        c = marks.classes[j, CLASS]
        if forest.best[leaf, c] != -2:
            fitted = forest.best[leaf, c] >= 0
            forest.fits[group, c] -= np.int32(fitted)
            forest.best[leaf, c] = -2
            if carried and fitted:
                raise_class(leaf, group, c, forest)


@borrowing_kernel
def _entry_of(node, kin, marks):
    """Return a node's entry in the list of a selector class, or -1."""
    entry = np.int64(marks.head[node])
    while entry >= 0 and marks.entries[entry, KIN] != kin:
        entry = np.int64(marks.entries[entry, AFTER])
    return entry


@borrowing_kernel
def _new_entry(node, kin, forest, marks):
    """Add a node to the list of a selector class. A previously excluded node is infeasible until it is rescored."""
    start = marks.kins[kin, START]
    place, room = marks.kins[kin, LISTED], marks.kins[kin + 1, START] - start
    entry = start + place
    marks.kins[kin, LISTED] += 1
    marks.entries[entry, NODE], marks.entries[entry, KIN], marks.entries[entry, CELL] = node, kin, -1
    marks.entries[entry, AFTER] = marks.head[node]
    marks.head[node] = entry
    first, leaf = marks.kins[kin, CLASSES], forest.place[node, LEAF]
    for j in range(first, marks.kins[kin + 1, CLASSES]):
        now = forest.best[leaf, marks.classes[j, CLASS]]
        marks.score[marks.kins[kin, SCORES] + (j - first) * room + place] = now if now >= -1 else -1
    return entry


@borrowing_kernel
def _leave_cell(entry, kin, marks):
    if marks.entries[entry, CELL] >= 0:
        marks.cells[marks.kins[kin, START] + marks.entries[entry, CELL], MANY] -= 1
        marks.entries[entry, CELL] = -1


@borrowing_kernel
def _cell_of(node, kin, forest, marks, load, relations):
    """Return the cell that matches a node's group and current counts, creating it if necessary."""
    start, first, group = marks.kins[kin, START], marks.kins[kin, READS], forest.place[node, GROUP]
    width = marks.kins[kin + 1, READS] - first
    free = marks.kins[kin, CELLS]
    for cell in range(marks.kins[kin, CELLS]):
        if marks.cells[start + cell, MANY] == 0:
            free = cell
            continue
        same = marks.cells[start + cell, ALIKE] == group
        for w in range(width):
            here = _amount(marks.read[first + w, 0], marks.read[first + w, 1], node, load, relations)
            same &= marks.amount[marks.kins[kin, AMOUNTS] + cell * width + w] == here
        if same:
            return cell
    marks.kins[kin, CELLS] = max(marks.kins[kin, CELLS], free + 1)
    marks.cells[start + free, ALIKE] = group
    for w in range(width):
        here = _amount(marks.read[first + w, 0], marks.read[first + w, 1], node, load, relations)
        marks.amount[marks.kins[kin, AMOUNTS] + free * width + w] = here
    return free


@borrowing_kernel
def _amount(counter, layout, node, load, relations):
    return load.amounts[relations.counter[counter, 1] + relations.layout[layout, node]]


@borrowing_kernel
def _is_barred(node, kin, marks, load, relations):
    """Return whether a fine-grained anti-affinity term of a selector class excludes the node."""
    for j in range(relations.start[AWAY, kin], relations.start[AWAY, kin + 1]):
        if marks.column[j] >= 0 and _amount(relations.rows[j, 0], relations.rows[j, 1], node, load, relations) > 0:
            return True
    return False


@borrowing_kernel
def mark_all(forest, marks, load, relations):
    """Mark nodes for the pods that are already bound. Only the leaves of the forest need to be filled."""
    for counter in range(relations.counter.shape[0]):
        if marks.counters[counter, TRACKED]:
            find_lowest(counter, marks, load, relations)
        if marks.counters[counter, READERS] < marks.counters[counter + 1, READERS]:
            first, size = relations.counter[counter, 1], relations.counter[counter, 2]
            for slot in range(1, size + 1):
                if load.amounts[first + slot] != 0:
                    mark_domain(counter, slot, -1, forest, marks, load, relations)


@borrowing_kernel
def renew(node, forest, marks, scratch):
    """Write a node's scores from the scratch row VALUE to its leaf and its entries, and propagate them."""
    leaf, group, value = forest.place[node, LEAF], forest.place[node, GROUP], scratch.values[VALUE]
    row, fits = forest.best[leaf], forest.fits[group]
    for c in range(value.shape[0]):
        old = row[c]
        new = value[c] if old >= -1 else old
        fits[c] += np.int32(new >= 0) - np.int32(old >= 0)
        row[c] = new
    entry = np.int64(marks.head[node])
    while entry >= 0:
        kin = marks.entries[entry, KIN]
        start, first = marks.kins[kin, START], marks.kins[kin, CLASSES]
        at, room = marks.kins[kin, SCORES] + entry - start, marks.kins[kin + 1, START] - start
        for j in range(first, marks.kins[kin + 1, CLASSES]):
            marks.score[at + (j - first) * room] = value[marks.classes[j, CLASS]]
        entry = np.int64(marks.entries[entry, AFTER])
    raise_row(leaf, group, forest, scratch)
