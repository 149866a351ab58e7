"""Batch placement with a max-tree of node scores.

Each leaf row holds one node's encoded score for every pod class: the score plus 1, or 0 if the class does not fit. Each
inner row holds the maxima of its eight children and, for random tie-breaking, the number of nodes that have them.
Choosing a node descends the tree in O(log N). Binding a pod rescores one leaf and updates its ancestors in
O(C log N). The tree applies only if a node's score does not depend on other nodes.

N nodes, C pod classes, R resources, K node kinds (nodes with equal static filter results).
"""

from __future__ import annotations

from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.kernels._numba.jit import borrowing_kernel, inlined_kernel, kernel
from k8slab.kernels.arrays import Floats, Ints
from k8slab.kernels.choice import draw01
from k8slab.kernels.scheduling.blocks import best_in_blocks, fill_blocks, move_node
from k8slab.kernels.scheduling.encoded_scores import Points, are_whole, score_whole
from k8slab.kernels.scheduling.fused_score import score_by_pair
from k8slab.kernels.scheduling.gpu_fit import Gpus, charge_gpus
from k8slab.kernels.scheduling.lanes import (
    FANOUT,
    LANES,
    OPEN,
    SAME,
    carry_lanes,
    count_tied,
    fetch,
    highest,
    pick_first,
    pick_tied,
    raise_lanes,
)
from k8slab.kernels.scheduling.scores import Asked, score_pairs


class Tree(NamedTuple):
    """The encoded scores of all nodes for all classes, under an 8-ary max-tree.

    Rows are split into strips of 64 classes, and the strips of eight siblings are adjacent. An update therefore reads
    one contiguous block per level, and a lookup reads 512 bytes of it.

    best      : uint8, uint16 or uint32 [., 64]  level 0 has one row per node
    low_ties  : uint8[., 64]   levels 1 and 2: how many nodes under a row have its maximum; empty unless ties are random
    high_ties : uint16[., 64]  the same for the higher levels
    offset    : int64[L + 1]   the first row of each level, a multiple of eight. The top level has several rows, because
                scanning them per lookup is cheaper than maintaining more levels per update
    strips    : int            strips per row
    old_best, old_low_ties, old_high_ties : [1, 64]  scratch for random ties: the previous values of a changed strip
    """

    best: npt.NDArray[Any]
    few: npt.NDArray[np.uint8]
    many: npt.NDArray[np.uint16]
    offset: Ints
    strips: int
    was: npt.NDArray[Any]
    had_few: npt.NDArray[np.uint8]
    had_many: npt.NDArray[np.uint16]


class Leaves(NamedTuple):
    """The inputs from which leaf rows are computed.

    allocatable, requested : float64[N, R]
    request        : float64[R, C]
    max_request    : float64[R]   the largest request of any class
    allowed        : int32[K, C]  -1 if a class may use nodes of a kind, else 0
    kind           : int32[N]
    bonus          : float64[N]   a score that depends only on the node
    representative : int32[N]     a node with the same allocatable, kind, bonus and size class. Reading only these few
                     nodes keeps the static data in the CPU cache
    fixed_point    : the constants for fixed-point scoring
    gpus           : GPU devices, with requests by tree column; None if they are not tracked
    """

    allocatable: Floats
    requested: Floats
    request: Floats
    most: Floats
    allowed: npt.NDArray[np.int32]
    kind: npt.NDArray[np.int32]
    bonus: Floats
    like: npt.NDArray[np.int32]
    points: Points
    gpus: Gpus | None = None


class Classes(NamedTuple):
    """All A pod classes, including those that have no column in the tree.

    column  : int32[A]       the class's tree column, or -1 if it uses the blocks
    request : float64[R, A]
    allowed : int32[K, A]    see LeafInputs
    """

    column: npt.NDArray[np.int32]
    request: Floats
    allowed: npt.NDArray[np.int32]


@inlined_kernel
def _strip_of(tree, level, row, strip):
    """Return the index in `best` of one strip of a row."""
    return (tree.offset[level] + (row & -FANOUT)) * tree.strips + strip * FANOUT + (row & (FANOUT - 1))


@inlined_kernel
def _score_by_pair(node, leaves, pair, points, tree):
    """Fill a node's leaf row with the fused scorer. encoded : int32[C], scratch"""
    like = leaves.like[node]
    has, holds, extra, kind = leaves.allocatable[like], leaves.requested[node], leaves.bonus[like], leaves.kind[like]
    request, first = leaves.request, _strip_of(tree, 0, node, 0)
    if are_whole(has, holds, pair, leaves.points):
        size = leaves.points.size[like]
        score_whole(has, holds, request, extra, pair, leaves.points, leaves.allowed, kind, tree.best, first, size)
        for r in range(request.shape[0]):
            left = has[r] - holds[r]
            if left < leaves.most[r] and r != pair.first and r != pair.second:
                _clear_too_large(request[r], left, tree.best, first)
    else:
        score_by_pair(has, holds, request, extra, pair, points)
        _write_row(node, leaves, points, tree.best, first)
    _clear_without_devices(leaves.gpus, node, tree.best, first)


@inlined_kernel
def _clear_without_devices(gpus: Gpus | None, node: int, best: npt.NDArray[Any], first: int) -> None:
    """Mark the classes for which a node lacks GPU devices as infeasible. first : the first strip of its row"""
    if gpus is not None:
        _clear_too_large(gpus.want, gpus.limit[node], best, first)


@borrowing_kernel
def _clear_too_large(ask, left, best, first):
    """Mark the classes that request more than `free` as infeasible. first : the first strip of the node's row"""
    for strip in range(ask.shape[0] // LANES):
        row, asked = best[first + strip * FANOUT], ask[strip * LANES : (strip + 1) * LANES]
        for c in range(row.shape[0]):
            row[c] = row[c] if (asked[c] <= left) | (asked[c] <= 0.0) else 0


@borrowing_kernel
def _write_row(node, leaves, points, best, first):
    """Write encoded scores to a node's leaf row, with 0 for infeasible classes. first : the row's first strip"""
    for c in range(points.shape[0]):
        best[first + c // LANES * FANOUT, c % LANES] = points[c] & leaves.allowed[leaves.kind[node], c]
    for r in range(leaves.request.shape[0]):
        left = leaves.allocatable[node, r] - leaves.requested[node, r]
        if left < leaves.most[r]:
            _clear_too_large(leaves.request[r], left, best, first)


@kernel
def _score_by_kernels(node, leaves, scoring, points, wide, tree):
    """Fill a node's leaf row with the general score kernels. buffers : float64[2 * R + 2, C], scratch"""
    request = leaves.request
    resources = request.shape[0]
    used, can, part, total = wide[:resources], wide[resources : 2 * resources], wide[-2], wide[-1]
    for r in range(resources):
        has, holds = leaves.allocatable[node, r], leaves.requested[node, r]
        for c in range(points.shape[0]):
            can[r, c] = has
            used[r, c] = holds + request[r, c]
    score_pairs(Asked(used, request, used, request, used, request), can, scoring, part, total)
    extra = leaves.bonus[node]
    for c in range(points.shape[0]):
        points[c] = np.int32(total[c] + extra) + 1
    first = _strip_of(tree, 0, node, 0)
    _write_row(node, leaves, points, tree.best, first)
    _clear_without_devices(leaves.gpus, node, tree.best, first)


@inlined_kernel
def _raise_family(tree, level, parent, strip, is_drawn):
    """Recompute one strip of a parent from its eight children at `level`, and return whether it changed."""
    rows, few, many, was, had = tree.best, tree.few, tree.many, tree.was, tree.had_few
    child, row = _strip_of(tree, level, parent * FANOUT, strip), _strip_of(tree, level + 1, parent, strip)
    if not is_drawn:
        return raise_lanes(rows, child, row, None, 0, None, 0, None, None)
    uncounted = tree.offset[1] * tree.strips
    below, above = child - uncounted, row - uncounted
    if level == 0:
        return raise_lanes(rows, child, row, None, 0, few, above, was, had)
    if level == 1:
        return raise_lanes(rows, child, row, few, below, few, above, None, None)
    if level == 2:
        return raise_lanes(rows, child, row, few, below, many, above - few.shape[0], None, None)
    return raise_lanes(rows, child, row, many, below - few.shape[0], many, above - few.shape[0], None, None)


@inlined_kernel
def _carry(tree, level, index, strip):
    """Update one strip of a parent from the child that changed, and return whether it changed. Random ties only."""
    rows, few, many, was, had_few, had_many = tree.best, tree.few, tree.many, tree.was, tree.had_few, tree.had_many
    child, row = _strip_of(tree, level, index, strip), _strip_of(tree, level + 1, index // FANOUT, strip)
    uncounted = tree.offset[1] * tree.strips
    below, above = child - uncounted, row - uncounted
    if level == 1:
        told = carry_lanes(rows, child, row, was, few, below, had_few, few, above, had_few)
    elif level == 2:
        told = carry_lanes(rows, child, row, was, few, below, had_few, many, above - few.shape[0], had_many)
    else:
        fewer = below - few.shape[0]
        told = carry_lanes(rows, child, row, was, many, fewer, had_many, many, above - few.shape[0], had_many)
    if told == OPEN:
        _raise_family(tree, level, index // FANOUT, strip, True)
    return told != SAME


@inlined_kernel
def raise_change(tree, node, is_drawn):
    """Propagate a node's new leaf row toward the root, until an ancestor is unchanged."""
    for strip in range(tree.strips if tree.offset.shape[0] > 2 else 0):
        index, level = node // FANOUT, 1
        changed = _raise_family(tree, 0, index, strip, is_drawn)
        while changed and level < tree.offset.shape[0] - 2:
            if is_drawn:
                changed = _carry(tree, level, index, strip)
            else:
                changed = _raise_family(tree, level, index // FANOUT, strip, False)
            index //= FANOUT
            level += 1


@inlined_kernel
def _count(tree, level, eight, c, best, is_drawn):
    """Count the nodes under eight siblings that have the best score; the rows instead, unless ties are random."""
    rows, few, many, lane = tree.best, tree.few, tree.many, c % LANES
    first = _strip_of(tree, level, eight * FANOUT, c // LANES)
    below = first - tree.offset[1] * tree.strips
    if not is_drawn or level == 0:
        return count_tied(rows, first, lane, best, None, 0)
    if level < 3:
        return count_tied(rows, first, lane, best, few, below)
    return count_tied(rows, first, lane, best, many, below - few.shape[0])


@inlined_kernel
def _pick(tree, level, parent, c, best, is_drawn, rank):
    """Return the child of `parent` that contains the tied node with this rank, and the node's rank within it."""
    rows, few, many, lane = tree.best, tree.few, tree.many, c % LANES
    first = _strip_of(tree, level, parent * FANOUT, c // LANES)
    below = first - tree.offset[1] * tree.strips
    if not is_drawn:
        place = pick_first(rows, first, lane, best)
    elif level == 0:
        place, rank = pick_tied(rows, first, lane, best, None, 0, rank)
    elif level < 3:
        place, rank = pick_tied(rows, first, lane, best, few, below, rank)
    else:
        place, rank = pick_tied(rows, first, lane, best, many, below - few.shape[0], rank)
    return parent * FANOUT + place, rank


@inlined_kernel
def _pick_top(tree, c, is_drawn, draw):
    """Return a class's best score, the top-level sibling group with the chosen node, and the node's rank in it."""
    top = tree.offset.shape[0] - 2
    eights = (tree.offset[top + 1] - tree.offset[top]) // FANOUT
    best = highest(tree.best, _strip_of(tree, top, 0, c // LANES), c % LANES)
    for eight in range(1, eights):
        best = max(best, highest(tree.best, _strip_of(tree, top, eight * FANOUT, c // LANES), c % LANES))
    rank, eight = np.int64(0), np.int64(0)
    if is_drawn:
        many = np.int64(0)
        for k in range(eights):
            many += _count(tree, top, k, c, best, is_drawn)
        rank = np.int64(draw * many)
    while eight < eights - 1:
        here = _count(tree, top, eight, c, best, is_drawn)
        if rank < here:
            break
        rank -= here
        eight += 1
    return best, eight, rank


@inlined_kernel
def _fetch_family(tree, level, parent, leaves):
    """Prefetch the data for an update of any of the eight children of `parent`.

    Call this after the loads that select the child, so that the prefetches do not delay them.
    """
    first = _strip_of(tree, level, parent * FANOUT, 0) * LANES
    # The hardware prefetcher covers the rest of a long row.
    for k in range(min(tree.strips, 4) * FANOUT):
        fetch(tree.best, first + k * LANES)
    if level == 0:
        node, resources = parent * FANOUT, leaves.requested.shape[1]
        for at in range(node * resources, (node + FANOUT) * resources, 8):
            fetch(leaves.requested, at)
        fetch(leaves.like, node)


@inlined_kernel
def descend(tree, leaves, c, is_drawn, draw):
    """Return the best node for a class, or -1. Ties go to the lowest row, or to the one that `draw` in [0, 1) picks."""
    best, row, rank = _pick_top(tree, c, is_drawn, draw)
    for level in range(tree.offset.shape[0] - 2, -1, -1):
        family = row
        row, rank = _pick(tree, level, family, c, best, is_drawn, rank)
        if level < 2:
            _fetch_family(tree, level, family, leaves)
    return row if best > 0 else np.int64(-1)


@kernel
def fill_tree(tree, leaves, scoring, pair, alike, first, is_drawn):
    """Build the tree from the current cluster, scoring each group of identical nodes once.

    node_group : int32[N]  equal for nodes with equal leaf rows
    first      : int64[.]  one node of each group
    """
    points, wide = _scratch(leaves.request)
    for i in range(first.shape[0]):
        if scoring is not None:
            _score_by_kernels(first[i], leaves, scoring, points, wide, tree)
        if pair is not None:
            _score_by_pair(first[i], leaves, pair, points, tree)
    for node in range(alike.shape[0]):
        of, to = _strip_of(tree, 0, first[alike[node]], 0), _strip_of(tree, 0, node, 0)
        if of != to:
            for strip in range(tree.strips):
                for c in range(LANES):
                    tree.best[to + strip * FANOUT, c] = tree.best[of + strip * FANOUT, c]
    for level in range(tree.offset.shape[0] - 2):
        for parent in range((tree.offset[level + 1] - tree.offset[level]) // FANOUT):
            for strip in range(tree.strips):
                _raise_family(tree, level, parent, strip, is_drawn)


@kernel
def _scratch(request):
    resources, classes = request.shape
    return np.empty(classes, np.int32), np.empty((2 * resources + 2, classes))


# Why the inner loop returned: all pods are placed, a pod is unschedulable, a node needs the score kernels that allocate
# memory, or the blocks are full.
_DONE, _STOPPED, _UNSCORED, _FULL = 0, 1, 2, 3


@inlined_kernel
def _settle(node, tree, leaves, blocks, pair, is_drawn, points):
    """Update the tree and blocks after a node's usage changed, without allocating memory. Return a status code."""
    if points.shape[0]:
        if pair is None:
            return _UNSCORED
        # Numba prunes the call for None only if it is under its own test.
        if pair is not None:
            _score_by_pair(node, leaves, pair, points, tree)
        raise_change(tree, node, is_drawn)
    if blocks is not None and not move_node(blocks, node, leaves, pair):
        return _FULL
    return _DONE


@borrowing_kernel
def _run(at, stop, pod_class, classes, tree, leaves, blocks, pair, leaving, draws, stops, chosen, points):
    """Place pods from cursor[0] on, and return the status code that ended the loop. cursor[2] is the last changed node.
    """
    is_drawn, seed, pod_row = draws
    leaves_from, leavers = leaving
    requested, request, column = leaves.requested, classes.request, classes.column
    while True:
        pod = at[0]
        if leaves_from.shape[0] and at[1] < leaves_from[pod] and pod < stop:
            pod = leavers[at[1]]
            at[1] += 1
            node, c, sign = chosen[pod], pod_class[pod], -1.0
        elif pod == stop:
            return _DONE
        else:
            c, sign = pod_class[pod], 1.0
            draw = draw01(seed, pod_row[pod]) if is_drawn else 0.0
            if column[c] >= 0:
                node = descend(tree, leaves, column[c], is_drawn, draw)
            else:
                node = -1
                if blocks is not None:
                    share = leaves.points.share
                    node = best_in_blocks(blocks, request, c, classes.allowed, pair, share, is_drawn, draw)
            if node < 0 and stops[pod]:
                return _STOPPED
            chosen[pod] = node
            at[0] += 1
        if node >= 0:
            at[2] = node
            for r in range(requested.shape[1]):
                requested[node, r] += sign * request[r, c]
            charge_gpus(leaves.gpus, pod, column[c], node, sign)
            left = _settle(node, tree, leaves, blocks, pair, is_drawn, points)
            if left != _DONE:
                return left


@kernel
def _finish(node, tree, leaves, blocks, scoring, pair, is_drawn, points, wide):
    """Complete the update of a node with the steps that allocate memory."""
    if scoring is not None:
        _score_by_kernels(node, leaves, scoring, points, wide, tree)
        raise_change(tree, node, is_drawn)
    if blocks is not None:
        fill_blocks(blocks, leaves, pair)


@kernel
def rescore(nodes, tree, leaves, blocks, scoring, pair, is_drawn):
    """Update the tree and blocks after the caller changed the usage of these nodes. nodes : int64[.]"""
    points, wide = _scratch(leaves.request)
    for i in range(nodes.shape[0]):
        if _settle(nodes[i], tree, leaves, blocks, pair, is_drawn, points) != _DONE:
            _finish(nodes[i], tree, leaves, blocks, scoring, pair, is_drawn, points, wide)


@kernel
def place_by_tree(at, stop, pod_class, classes, tree, leaves, blocks, scoring, pair, leaving, draws, stops, chosen):
    """Place pods in order, keeping the tree, the blocks and node usage up to date.

    cursor     : int64[3]  the next pod, the next departure and a scratch node row; updated in place. cursor[0] ends
                 below `stop` if a pod in `stops` is unschedulable
    pod_class  : int32[P]
    blocks     : Blocks, or None if every class has a column
    scoring, fused : exactly one is None, so Numba does not compile its branches; blocks require `fused`
    departures : (count: int64[P], order: int64[.])  the pods order[: count[p]] depart before pod p arrives; both are
                 empty if no pod departs
    tie_break  : (random: bool, seed: uint64, pod_row: int64[P])
    stops      : bool[P]   return to the caller if this pod is unschedulable
    chosen     : int64[P]  output: node rows, -1 for unschedulable pods
    """
    points, wide = _scratch(leaves.request)
    while True:
        left = _run(at, stop, pod_class, classes, tree, leaves, blocks, pair, leaving, draws, stops, chosen, points)
        if left <= _STOPPED:
            return
        _finish(at[2], tree, leaves, blocks, scoring, pair, draws[0], points, wide)
