"""Batch placement by node groups. See `group_forest` for the data structure and its cost.

A candidate is either a group, which stands for its unmarked feasible nodes, or a cell of the pod's selector class. The
filters and scores are those of the scan, applied to candidates instead of nodes. This is exact, because the nodes of a
candidate agree in every input to normalization, and their number is known.
"""

from typing import NamedTuple

import numpy as np

from k8slab.kernels._numba.jit import no_refcount_kernel
from k8slab.kernels.arrays import Ints
from k8slab.kernels.choice import draw01
from k8slab.kernels.scheduling.group_counts import (
    CELL,
    CELL_COUNTS,
    CELL_GROUP,
    CELL_SIZE,
    CELLS,
    LISTED,
    MIN_COUNT,
    NODE,
    RANK,
    READS,
    SCORES,
    START,
    TRACKED,
    count_and_mark,
    mark_all,
    mark_domain,
    recompute_minimum,
    update_leaf,
)
from k8slab.kernels.scheduling.group_forest import (
    BASE,
    CELL_ID,
    COUNT,
    GROUP_ID,
    LEAF,
    RAW,
    REPRESENTATIVE,
    SCORE,
    SLOT,
    VALUE,
    descend,
    fill_inner_rows,
    root_row,
    score_row,
    tie_count,
    ties_below,
)
from k8slab.kernels.scheduling.inter_pod import AFFINITY, ANTI_AFFINITY, HARD_SPREAD, PREFERRED, SOFT_SPREAD, USED_PORTS
from k8slab.kernels.scheduling.scan import (
    POD_AFFINITY,
    PORTS_KEY,
    PREFERENCES,
    PREFERENCES_ROW,
    SELECTOR_KEY,
    SPREAD,
    TAINTS,
    TAINTS_ROW,
)
from k8slab.kernels.scheduling.scores import HELD, NONZERO

_MIN, _MAX = -(2**62), 2**62


class ForestUpdates(NamedTuple):
    """Changes to apply before placing pods.

    initial        : whether the forest is still empty and must be built
    nodes          : int64[.]     the nodes to rescore; all nodes if `initial`
    representative : int64[.]     for each of them, a node with an equal row: itself or an earlier one
    slots          : int64[., 2]  the counter and slot of each count that changed
    """

    initial: bool
    nodes: Ints
    representative: Ints
    slots: Ints


@no_refcount_kernel
def place_by_groups(
    pods,
    updates,
    pod_class,
    forest,
    marks,
    usage,
    inputs,
    static,
    inter_pod,
    weights,
    scoring,
    fused,
    tie_break,
    stops,
    scratch,
    chosen,
):
    """Place pods in order, and return the index of the next pod. Updates `usage`, `forest` and `marks`.

    pods      : (start, stop)  the pods to place
    pod_class : int32[P]
    weights   : float64[NORMALIZED]  of the scores that are normalized here
    scoring, fused : the other scores; exactly one is None
    tie_break : (random: bool, seed: uint64, pod_row: int64[P])
    stops     : bool[P]   return to the caller if this pod is unschedulable
    chosen    : int64[P]  output: node rows, -1 for unschedulable pods
    """
    random_ties, seed, pod_row = tie_break
    for i in range(updates.slots.shape[0]):
        counter = updates.slots[i, 0]
        if marks.counters[counter, TRACKED]:
            recompute_minimum(counter, marks, usage, inter_pod)
        mark_domain(counter, updates.slots[i, 1], -1, forest, marks, usage, inter_pod)
    # One loop handles both the updates and the pods, because each call site of score_row takes seconds to compile.
    update_count = updates.nodes.shape[0]
    for step in range(pods[0] - update_count, pods[1]):
        if step < pods[0]:
            index = step - pods[0] + update_count
            node = updates.nodes[index]
            if updates.representative[index] != node:
                _copy_leaf(updates.representative[index], node, forest)
                continue
        else:
            if step == pods[0] and updates.initial:
                mark_all(forest, marks, usage, inter_pod)
                fill_inner_rows(forest, scratch)
            c = np.int64(pod_class[step])
            selector_class = inputs.key[SELECTOR_KEY, c]
            size = _find_candidates(c, selector_class, forest, marks, usage, inter_pod, scratch)
            if size == 0 and stops[step]:
                return step
            chosen[step] = -1
            if size == 0:
                continue
            _score(size, c, selector_class, inputs, static, weights, marks, usage, inter_pod, scratch)
            if random_ties:
                node = _select_random(size, c, selector_class, draw01(seed, pod_row[step]), forest, marks, scratch)
            else:
                node = _select_lowest(size, c, selector_class, forest, marks, scratch)
            chosen[step] = node
            _charge(c, node, inputs, usage, inter_pod)
            count_and_mark(selector_class, node, forest, marks, usage, inter_pod)
        score_row(node, inputs, usage, inter_pod, scoring, fused, scratch)
        if updates.initial and step < pods[0]:
            _write_leaf(node, forest, scratch)
        else:
            update_leaf(node, forest, marks, scratch)
    return pods[1]


@no_refcount_kernel
def _copy_leaf(representative, node, forest):
    source, row = forest.best[forest.position[representative, LEAF]], forest.best[forest.position[node, LEAF]]
    for c in range(row.shape[0]):
        row[c] = source[c]


@no_refcount_kernel
def _write_leaf(node, forest, scratch):
    row = forest.best[forest.position[node, LEAF]]
    for c in range(row.shape[0]):
        row[c] = scratch.values[VALUE, c]


@no_refcount_kernel
def _charge(c, node, inputs, usage, inter_pod):
    """Add the requests and host ports of a pod of class `c` to a node."""
    for r in range(usage.requested.shape[0]):
        usage.requested[r, node] += inputs.amount[HELD, r, inputs.shape[c]]
        usage.nonzero[r, node] += inputs.amount[NONZERO, r, inputs.shape[c]]
    port = inputs.key[PORTS_KEY, c]
    for j in range(inter_pod.start[USED_PORTS, port], inter_pod.start[USED_PORTS, port + 1]):
        usage.ports[inter_pod.rows[j, 0], node] = True


# -- candidates ---------------------------------------------------------------------------


@no_refcount_kernel
def _find_candidates(c, selector_class, forest, marks, usage, inter_pod, scratch):
    """Find the feasible candidates for a class, and return their number. Fills the rows of scratch.candidates.

    REPRESENTATIVE : a node of the group, from which the attributes that define groups are read
    GROUP_ID       : the group, or -1 for a cell
    CELL_ID        : the cell, or -1 for a group
    COUNT          : the number of feasible nodes
    BASE           : their best score before normalization
    SLOT           : indexed by cell: its candidate, or -1
    """
    size, start, candidates = 0, marks.selectors[selector_class, START], scratch.candidates
    for group in range(forest.offset.shape[0]):
        if forest.fits[group, c] > 0:
            candidates[REPRESENTATIVE, size], candidates[GROUP_ID, size], candidates[CELL_ID, size] = (
                _representative(group, forest),
                group,
                -1,
            )
            size += 1
    for cell in range(marks.selectors[selector_class, CELLS]):
        candidates[SLOT, cell] = -1
        if marks.cells[start + cell, CELL_SIZE] > 0:
            representative = _representative(np.int64(marks.cells[start + cell, CELL_GROUP]), forest)
            candidates[REPRESENTATIVE, size], candidates[GROUP_ID, size], candidates[CELL_ID, size] = (
                representative,
                -1,
                cell,
            )
            size += 1
    size = _filter_inter_pod(size, selector_class, marks, usage, inter_pod, scratch)
    return _keep_fitting(size, c, selector_class, forest, marks, scratch)


@no_refcount_kernel
def _representative(group, forest):
    return forest.node[forest.offset[group, 0]]


@no_refcount_kernel
def _keep_fitting(size, c, selector_class, forest, marks, scratch):
    """Keep the candidates that have feasible nodes, and fill COUNT, BASE and SLOT."""
    candidates = scratch.candidates
    for i in range(size):
        group, candidates[COUNT, i], candidates[BASE, i] = candidates[GROUP_ID, i], 0, -1
        if group >= 0:
            candidates[COUNT, i], candidates[BASE, i] = forest.fits[group, c], forest.best[root_row(group, forest), c]
        else:
            candidates[SLOT, candidates[CELL_ID, i]] = i
    start, score = marks.selectors[selector_class, START], _score_offset(c, selector_class, marks)
    for position in range(marks.selectors[selector_class, LISTED]):
        cell, base = marks.entries[start + position, CELL], np.int64(marks.score[score + position])
        if cell >= 0 and base >= 0 and candidates[SLOT, cell] >= 0:
            i = candidates[SLOT, cell]
            candidates[COUNT, i] += 1
            candidates[BASE, i] = max(candidates[BASE, i], base)
    kept = 0
    for i in range(size):
        keep, cell = candidates[COUNT, i] > 0, candidates[CELL_ID, i]
        candidates[COUNT, kept], candidates[BASE, kept] = candidates[COUNT, i], candidates[BASE, i]
        _move(i, kept, candidates)
        if cell >= 0:
            candidates[SLOT, cell] = kept if keep else -1
        kept += keep
    return kept


@no_refcount_kernel
def _score_offset(c, selector_class, marks):
    """Return the offset in `marks.score` of the listed nodes' scores for class `c`."""
    return marks.selectors[selector_class, SCORES] + marks.classes[c, RANK] * (
        marks.selectors[selector_class + 1, START] - marks.selectors[selector_class, START]
    )


@no_refcount_kernel
def _domain_count(i, j, selector_class, marks, usage, inter_pod, scratch):
    """Return the count, in candidate i's domain, for row j of the inter-pod tables.

    A fine-grained count is 0 on every unmarked node, because the node would otherwise be marked.
    """
    column = marks.column[j]
    if column < 0:
        domain = inter_pod.layout[inter_pod.rows[j, 1], scratch.candidates[REPRESENTATIVE, i]]
        return usage.counts[inter_pod.counter[inter_pod.rows[j, 0], 1] + domain]
    if scratch.candidates[CELL_ID, i] < 0:
        return np.int64(0)
    width = marks.selectors[selector_class + 1, READS] - marks.selectors[selector_class, READS]
    return marks.cell_counts[
        marks.selectors[selector_class, CELL_COUNTS] + scratch.candidates[CELL_ID, i] * width + column
    ]


@no_refcount_kernel
def _move(i, kept, candidates):
    candidates[REPRESENTATIVE, kept], candidates[GROUP_ID, kept], candidates[CELL_ID, kept] = (
        candidates[REPRESENTATIVE, i],
        candidates[GROUP_ID, i],
        candidates[CELL_ID, i],
    )


@no_refcount_kernel
def _keep_within(size, j, minimum, maximum, keyed, selector_class, marks, usage, inter_pod, scratch):
    """Keep the candidates whose count for row j is within bounds and, if `keyed`, that have its topology key."""
    domain, candidates, kept = inter_pod.layout[inter_pod.rows[j, 1]], scratch.candidates, 0
    for i in range(size):
        count = _domain_count(i, j, selector_class, marks, usage, inter_pod, scratch)
        keep = (count >= minimum) & (count <= maximum) & (not keyed or domain[candidates[REPRESENTATIVE, i]] > 0)
        _move(i, kept, candidates)
        kept += keep
    return kept


@no_refcount_kernel
def _filter_inter_pod(size, selector_class, marks, usage, inter_pod, scratch):
    """Keep the candidates that satisfy hard spread constraints and required pod affinity and anti-affinity."""
    start, rows = inter_pod.start, inter_pod.rows
    minimum = np.int64(0)  # The first pod of a self-affine group may use any node that has the topology key.
    for j in range(start[AFFINITY, selector_class], start[AFFINITY, selector_class + 1]):
        minimum |= (rows[j, 2] == 0) | (usage.totals[rows[j, 0]] > 0)
    # The three tables share one call site, to save compile time.
    for table in (HARD_SPREAD, AFFINITY, ANTI_AFFINITY):
        for j in range(start[table, selector_class], start[table, selector_class + 1]):
            low, high = np.int64(_MIN), np.int64(_MAX)
            if table == HARD_SPREAD:
                high = rows[j, 2] + (marks.counters[rows[j, 0], MIN_COUNT] if rows[j, 4] >= rows[j, 3] else 0)
            elif table == AFFINITY:
                low = minimum
            else:
                high = 0
            size = _keep_within(
                size, j, low, high, table != ANTI_AFFINITY, selector_class, marks, usage, inter_pod, scratch
            )
    return size


# -- scores ---------------------------------------------------------------------------------


@no_refcount_kernel
def _score(size, c, selector_class, inputs, static, weights, marks, usage, inter_pod, scratch):
    """Compute the final score of each candidate's best node."""
    for i in range(size):
        scratch.scores[SCORE, i] = scratch.candidates[BASE, i]
    _add_normalized(size, static.taints[inputs.key[TAINTS_ROW, c]], -weights[TAINTS], scratch)
    _add_normalized(size, static.preferences[inputs.key[PREFERENCES_ROW, c]], weights[PREFERENCES], scratch)
    _score_spread(size, selector_class, weights[SPREAD], marks, usage, inter_pod, scratch)
    _score_affinity(size, selector_class, weights[POD_AFFINITY], marks, usage, inter_pod, scratch)


@no_refcount_kernel
def _add_normalized(size, raw, weight, scratch):
    """Add weight * trunc(100 * raw / max raw), as `scan.add_normalized` does for nodes. raw : float64[N]"""
    if weight == 0.0:
        return
    maximum = 0.0
    for i in range(size):
        maximum = max(maximum, raw[scratch.candidates[REPRESENTATIVE, i]])
    if maximum > 0.0:
        for i in range(size):
            scratch.scores[SCORE, i] += weight * np.trunc(100.0 * raw[scratch.candidates[REPRESENTATIVE, i]] / maximum)


@no_refcount_kernel
def _score_spread(candidate_count, selector_class, weight, marks, usage, inter_pod, scratch):
    """Add the weighted PodTopologySpread score."""
    rows, start, stop = (
        inter_pod.rows,
        inter_pod.start[SOFT_SPREAD, selector_class],
        inter_pod.start[SOFT_SPREAD, selector_class + 1],
    )
    if start == stop:
        return
    usable, raw, representative, nodes = (
        inter_pod.layout[rows[start, 4]],
        scratch.scores[RAW],
        scratch.candidates[REPRESENTATIVE],
        0,
    )
    for i in range(candidate_count):
        raw[i] = 0.0
        nodes += scratch.candidates[COUNT, i] if usable[representative[i]] > 0 else 0
    for j in range(start, stop):
        domains = (
            nodes if rows[j, 2] < 0 else _count_domains(candidate_count, inter_pod.layout[rows[j, 2]], usable, scratch)
        )
        log, skew_offset, domain = inter_pod.logs[domains], np.float64(rows[j, 3]), inter_pod.layout[rows[j, 1]]
        for i in range(candidate_count):
            amount = (
                np.float64(_domain_count(i, j, selector_class, marks, usage, inter_pod, scratch)) * log + skew_offset
            )
            raw[i] += amount if domain[representative[i]] > 0 else 0.0
    minimum, maximum = np.inf, -np.inf
    for i in range(candidate_count):
        rounded = np.trunc(raw[i])
        rounded += 1.0 if raw[i] - rounded >= 0.5 else 0.0
        raw[i] = rounded
        included = usable[representative[i]] > 0
        minimum = rounded if included & (rounded < minimum) else minimum
        maximum = rounded if included & (rounded > maximum) else maximum
    for i in range(candidate_count):
        scaled = np.trunc(100.0 * (maximum + minimum - raw[i]) / maximum) if maximum > 0.0 else 100.0
        scratch.scores[SCORE, i] += weight * scaled if usable[representative[i]] > 0 else 0.0


@no_refcount_kernel
def _count_domains(candidate_count, layout, usable, scratch):
    """Count the distinct domains of the usable candidates."""
    size, seen = 0, scratch.seen
    for i in range(candidate_count):
        node = scratch.candidates[REPRESENTATIVE, i]
        if usable[node] > 0 and not seen[layout[node]]:
            seen[layout[node]] = True
            size += 1
    for i in range(candidate_count):
        seen[layout[scratch.candidates[REPRESENTATIVE, i]]] = False
    return size


@no_refcount_kernel
def _score_affinity(size, selector_class, weight, marks, usage, inter_pod, scratch):
    """Add the weighted InterPodAffinity score."""
    rows, raw, any_match = inter_pod.rows, scratch.scores[RAW], False
    for i in range(size):
        raw[i] = 0.0
    for j in range(inter_pod.start[PREFERRED, selector_class], inter_pod.start[PREFERRED, selector_class + 1]):
        if usage.totals[rows[j, 0]] > 0:
            any_match = True
            for i in range(size):
                raw[i] += np.float64(rows[j, 2] * _domain_count(i, j, selector_class, marks, usage, inter_pod, scratch))
    if not any_match:
        return
    minimum, maximum = np.inf, -np.inf
    for i in range(size):
        minimum, maximum = min(minimum, raw[i]), max(maximum, raw[i])
    if maximum > minimum:
        for i in range(size):
            scratch.scores[SCORE, i] += weight * np.trunc(100.0 * ((raw[i] - minimum) / (maximum - minimum)))


# -- Node selection ---------------------------------------------------------------------------


@no_refcount_kernel
def _max_score(size, scratch):
    """Return the highest score, and whether a cell has it."""
    maximum, in_cell = -np.inf, False
    for i in range(size):
        maximum = max(maximum, scratch.scores[SCORE, i])
    for i in range(size):
        in_cell |= (scratch.candidates[CELL_ID, i] >= 0) & (scratch.scores[SCORE, i] == maximum)
    return maximum, in_cell


@no_refcount_kernel
def _is_best_entry(entry, index, maximum, marks, scratch):
    """Return whether a listed node has the highest score. index : the position of its score in `marks.score`"""
    cell = marks.entries[entry, CELL]
    if cell < 0 or scratch.candidates[SLOT, cell] < 0:
        return False
    i = scratch.candidates[SLOT, cell]
    return scratch.scores[SCORE, i] == maximum and scratch.candidates[BASE, i] == marks.score[index]


@no_refcount_kernel
def _select_lowest(size, c, selector_class, forest, marks, scratch):
    """Return the lowest node row with the highest score."""
    maximum, in_cell = _max_score(size, scratch)
    lowest = forest.position.shape[0]
    for i in range(size):
        if scratch.candidates[GROUP_ID, i] >= 0 and scratch.scores[SCORE, i] == maximum:
            lowest = min(lowest, descend(scratch.candidates[GROUP_ID, i], c, 0, forest))
    start, score = marks.selectors[selector_class, START], _score_offset(c, selector_class, marks)
    for position in range(marks.selectors[selector_class, LISTED] if in_cell else 0):
        if _is_best_entry(start + position, score + position, maximum, marks, scratch):
            lowest = min(lowest, np.int64(marks.entries[start + position, NODE]))
    return lowest


@no_refcount_kernel
def _select_random(size, c, selector_class, draw, forest, marks, scratch):
    """Return the node that `draw` in [0, 1) picks among those with the highest score, in row order."""
    maximum, in_cell = _max_score(size, scratch)
    groups, nodes, ties = scratch.candidates[GROUP_ID], scratch.candidates[REPRESENTATIVE], 0
    best_groups, best_listed = 0, 0
    for i in range(size):
        if groups[i] >= 0 and scratch.scores[SCORE, i] == maximum:
            groups[best_groups] = groups[i]
            ties += tie_count(root_row(groups[best_groups], forest), c, forest)
            best_groups += 1
    start, score = marks.selectors[selector_class, START], _score_offset(c, selector_class, marks)
    for position in range(marks.selectors[selector_class, LISTED] if in_cell else 0):
        if _is_best_entry(start + position, score + position, maximum, marks, scratch):
            nodes[best_listed] = marks.entries[start + position, NODE]
            best_listed += 1
    skip = int(draw * (ties + best_listed))
    if best_groups == 1 and best_listed == 0:
        return descend(groups[0], c, skip, forest)
    # Binary search for the first row with more than `skip` tied nodes at or below it.
    low, high = 0, forest.position.shape[0] - 1
    while low < high:
        middle, before = (low + high) // 2, 0
        for i in range(best_groups):
            before += ties_below(groups[i], c, middle + 1, forest)
        for i in range(best_listed):
            before += nodes[i] <= middle
        if before > skip:
            high = middle
        else:
            low = middle + 1
    return low
