"""Topology counters for the groups path, and the marks that take single nodes out of their group.

See `group_forest` for groups, marked nodes and cells.
"""

from typing import NamedTuple

import numpy as np

from k8slab.kernels._numba.jit import no_refcount_kernel
from k8slab.kernels.arrays import Ints
from k8slab.kernels.scheduling.group_forest import GROUP, LEAF, VALUE, Ints32, Scores, propagate_class, propagate_row
from k8slab.kernels.scheduling.inter_pod import ANTI_AFFINITY, INCREMENTS

# Columns of Marks.selectors, entries, cells, counters and classes.
START, LISTED, CELLS, SCORES, CELL_COUNTS, READS, CLASSES = range(7)
NODE, SELECTOR, CELL, NEXT_ENTRY = range(4)
CELL_SIZE, CELL_GROUP = range(2)
READERS, MIN_COUNT, DOMAINS_AT_MIN, TRACKED = range(4)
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

    selectors: Ints
    entries: Ints32
    head: Ints32
    cells: Ints32
    score: Scores
    cell_counts: Ints
    read: Ints
    column: Ints
    classes: Ints
    reader: Ints
    counters: Ints
    member_first: Ints
    member_start: Ints
    member: Ints32


# -- counting -----------------------------------------------------------------------


@no_refcount_kernel
def count_and_mark(selector_class, node, forest, marks, usage, inter_pod):
    """Count a pod that is bound to a node, and mark the affected nodes for the classes that select the pod.

    The node's own marks are not propagated, so the caller must call `update_leaf` for it afterward.
    """
    counts, rows, start = usage.counts, inter_pod.rows, inter_pod.start
    for j in range(start[INCREMENTS, selector_class], start[INCREMENTS, selector_class + 1]):
        counter, increment = rows[j, 0], rows[j, 1]
        slot = np.int64(inter_pod.layout[inter_pod.counter[counter, 0], node])
        if slot == 0:
            continue
        index = inter_pod.counter[counter, 1] + slot
        counts[index] += increment
        usage.totals[counter] += increment
        if (
            marks.counters[counter, TRACKED]
            and inter_pod.seen[index]
            and counts[index] - increment == marks.counters[counter, MIN_COUNT]
        ):
            marks.counters[counter, DOMAINS_AT_MIN] -= 1
            if marks.counters[counter, DOMAINS_AT_MIN] == 0:
                recompute_minimum(counter, marks, usage, inter_pod)
        mark_domain(counter, slot, node, forest, marks, usage, inter_pod)


@no_refcount_kernel
def recompute_minimum(counter, marks, usage, inter_pod):
    """Recompute a counter's minimum over the eligible domains, and the number of domains that have it."""
    first, size = inter_pod.counter[counter, 1], inter_pod.counter[counter, 2]
    lowest, domains_at_min = np.int64(_NONE_SEEN), 0
    for index in range(first + 1, first + 1 + size):
        if inter_pod.seen[index]:
            value = usage.counts[index]
            domains_at_min = 1 if value < lowest else domains_at_min + (value == lowest)
            lowest = value if value < lowest else lowest
    marks.counters[counter, MIN_COUNT], marks.counters[counter, DOMAINS_AT_MIN] = lowest, domains_at_min


# -- marking ------------------------------------------------------------------------


@no_refcount_kernel
def mark_domain(counter, slot, deferred, forest, marks, usage, inter_pod):
    """Mark a domain's nodes for each fine-grained reader of a counter. Node `deferred` is not propagated."""
    for k in range(marks.counters[counter, READERS], marks.counters[counter + 1, READERS]):
        selector_class, domain = marks.reader[k, 0], marks.member_first[marks.reader[k, 1]] + slot
        for m in range(marks.member_start[domain], marks.member_start[domain + 1]):
            node = np.int64(marks.member[m])
            _mark(node, selector_class, node != deferred, forest, marks, usage, inter_pod)


@no_refcount_kernel
def _mark(node, selector_class, propagate, forest, marks, usage, inter_pod):
    """Exclude a node for a selector class, or move it to the cell of the nodes with the same counts."""
    entry = _find_entry(node, selector_class, marks)
    if _is_excluded(node, selector_class, marks, usage, inter_pod):
        if entry >= 0:
            _leave_cell(entry, selector_class, marks)
    else:
        if entry < 0:
            entry = _new_entry(node, selector_class, forest, marks)
        _leave_cell(entry, selector_class, marks)
        cell = _find_cell(node, selector_class, forest, marks, usage, inter_pod)
        marks.entries[entry, CELL] = cell
        marks.cells[marks.selectors[selector_class, START] + cell, CELL_SIZE] += 1
    leaf, group = forest.position[node, LEAF], forest.position[node, GROUP]
    for j in range(marks.selectors[selector_class, CLASSES], marks.selectors[selector_class + 1, CLASSES]):
        c = marks.classes[j, CLASS]
        if forest.best[leaf, c] != -2:
            was_feasible = forest.best[leaf, c] >= 0
            forest.fits[group, c] -= np.int32(was_feasible)
            forest.best[leaf, c] = -2
            if propagate and was_feasible:
                propagate_class(leaf, group, c, forest)


@no_refcount_kernel
def _find_entry(node, selector_class, marks):
    """Return a node's entry in the list of a selector class, or -1."""
    entry = np.int64(marks.head[node])
    while entry >= 0 and marks.entries[entry, SELECTOR] != selector_class:
        entry = np.int64(marks.entries[entry, NEXT_ENTRY])
    return entry


@no_refcount_kernel
def _new_entry(node, selector_class, forest, marks):
    """Add a node to the list of a selector class. A previously excluded node is infeasible until it is rescored."""
    start = marks.selectors[selector_class, START]
    position, capacity = marks.selectors[selector_class, LISTED], marks.selectors[selector_class + 1, START] - start
    entry = start + position
    marks.selectors[selector_class, LISTED] += 1
    marks.entries[entry, NODE], marks.entries[entry, SELECTOR], marks.entries[entry, CELL] = node, selector_class, -1
    marks.entries[entry, NEXT_ENTRY] = marks.head[node]
    marks.head[node] = entry
    first, leaf = marks.selectors[selector_class, CLASSES], forest.position[node, LEAF]
    for j in range(first, marks.selectors[selector_class + 1, CLASSES]):
        score = forest.best[leaf, marks.classes[j, CLASS]]
        marks.score[marks.selectors[selector_class, SCORES] + (j - first) * capacity + position] = (
            score if score >= -1 else -1
        )
    return entry


@no_refcount_kernel
def _leave_cell(entry, selector_class, marks):
    if marks.entries[entry, CELL] >= 0:
        marks.cells[marks.selectors[selector_class, START] + marks.entries[entry, CELL], CELL_SIZE] -= 1
        marks.entries[entry, CELL] = -1


@no_refcount_kernel
def _find_cell(node, selector_class, forest, marks, usage, inter_pod):
    """Return the cell that matches a node's group and current counts, creating it if necessary."""
    start, first, group = (
        marks.selectors[selector_class, START],
        marks.selectors[selector_class, READS],
        forest.position[node, GROUP],
    )
    width = marks.selectors[selector_class + 1, READS] - first
    free = marks.selectors[selector_class, CELLS]
    for cell in range(marks.selectors[selector_class, CELLS]):
        if marks.cells[start + cell, CELL_SIZE] == 0:
            free = cell
            continue
        same = marks.cells[start + cell, CELL_GROUP] == group
        for w in range(width):
            value = _domain_count(marks.read[first + w, 0], marks.read[first + w, 1], node, usage, inter_pod)
            same &= marks.cell_counts[marks.selectors[selector_class, CELL_COUNTS] + cell * width + w] == value
        if same:
            return cell
    marks.selectors[selector_class, CELLS] = max(marks.selectors[selector_class, CELLS], free + 1)
    marks.cells[start + free, CELL_GROUP] = group
    for w in range(width):
        value = _domain_count(marks.read[first + w, 0], marks.read[first + w, 1], node, usage, inter_pod)
        marks.cell_counts[marks.selectors[selector_class, CELL_COUNTS] + free * width + w] = value
    return free


@no_refcount_kernel
def _domain_count(counter, layout, node, usage, inter_pod):
    return usage.counts[inter_pod.counter[counter, 1] + inter_pod.layout[layout, node]]


@no_refcount_kernel
def _is_excluded(node, selector_class, marks, usage, inter_pod):
    """Return whether a fine-grained anti-affinity term of a selector class excludes the node."""
    for j in range(inter_pod.start[ANTI_AFFINITY, selector_class], inter_pod.start[ANTI_AFFINITY, selector_class + 1]):
        if (
            marks.column[j] >= 0
            and _domain_count(inter_pod.rows[j, 0], inter_pod.rows[j, 1], node, usage, inter_pod) > 0
        ):
            return True
    return False


@no_refcount_kernel
def mark_all(forest, marks, usage, inter_pod):
    """Mark nodes for the pods that are already bound. Only the leaves of the forest need to be filled."""
    for counter in range(inter_pod.counter.shape[0]):
        if marks.counters[counter, TRACKED]:
            recompute_minimum(counter, marks, usage, inter_pod)
        if marks.counters[counter, READERS] < marks.counters[counter + 1, READERS]:
            first, size = inter_pod.counter[counter, 1], inter_pod.counter[counter, 2]
            for slot in range(1, size + 1):
                if usage.counts[first + slot] != 0:
                    mark_domain(counter, slot, -1, forest, marks, usage, inter_pod)


@no_refcount_kernel
def update_leaf(node, forest, marks, scratch):
    """Write a node's scores from the scratch row VALUE to its leaf and its entries, and propagate them."""
    leaf, group, value = forest.position[node, LEAF], forest.position[node, GROUP], scratch.values[VALUE]
    row, fits = forest.best[leaf], forest.fits[group]
    for c in range(value.shape[0]):
        old = row[c]
        new = value[c] if old >= -1 else old
        fits[c] += np.int32(new >= 0) - np.int32(old >= 0)
        row[c] = new
    entry = np.int64(marks.head[node])
    while entry >= 0:
        selector_class = marks.entries[entry, SELECTOR]
        start, first = marks.selectors[selector_class, START], marks.selectors[selector_class, CLASSES]
        index, capacity = (
            marks.selectors[selector_class, SCORES] + entry - start,
            marks.selectors[selector_class + 1, START] - start,
        )
        for j in range(first, marks.selectors[selector_class + 1, CLASSES]):
            marks.score[index + (j - first) * capacity] = value[marks.classes[j, CLASS]]
        entry = np.int64(marks.entries[entry, NEXT_ENTRY])
    propagate_row(leaf, group, forest, scratch)
