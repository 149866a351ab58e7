"""Placing pod after pod by a tree of scores: all nodes for all classes of pods, under maxima.

N nodes, C classes, R resources; for rules that look at one node at a time.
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
    """Scores of all nodes for all classes, under maxima of eight.

    A level's rows are cut into strips of 64 classes, and the strips of eight rows below one parent lie
    together: what a change looks at is one stretch of memory, and what a pod looks at 512 bytes of it.

    best   : uint8, uint16 or uint32 [S, 64]  level 0 holds a row a node: 1 + its score, 0 where a
             class doesn't fit
    few    : uint8[., 64]   in levels 1 and 2, how many nodes below a row have its best; none
             unless ties are drawn
    many   : uint16[., 64]  the same in the levels above
    offset : int64[L + 1]   first row of each level, whole eights. The last level has some rows, which are looked
             at one by one: that costs a pod less than levels above them cost each change
    strips : int            how many make a row
    was, had_few, had_many : as best, few and many, [1, 64]  scratch: what a strip was that changed, where
             ties are drawn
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
    """What the nodes' rows are computed from.

    allocatable, requested : float64[N, R]  a node's resources side by side
    request : float64[R, C]
    most    : float64[R]     the most that any class asks for
    allowed : int32[K, C]    -1 where a class may use nodes of that kind, else 0
    kind    : int32[N]
    bonus   : float64[N]     a score that depends on the node alone
    like    : int32[N]       a node that has the same allocatable, kind, bonus and size: a few nodes' descriptions stay
              in the processor's cache, all nodes' don't
    points  : what else their scores hang on
    gpus    : GPU devices, with requests by column; None if they are not tracked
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
    """All classes of pods, and how those that have no column in the tree find a node.

    column  : int32[A]     the class's column in the tree, -1 for none: these ask the blocks
    request : float64[R, A]
    allowed : int32[K, A]  see Leaves
    """

    column: npt.NDArray[np.int32]
    request: Floats
    allowed: npt.NDArray[np.int32]


@inlined_kernel
def _strip_of(tree, level, row, strip):
    """Where a strip of a level's row stands in `best`."""
    return (tree.offset[level] + (row & -FANOUT)) * tree.strips + strip * FANOUT + (row & (FANOUT - 1))


@inlined_kernel
def _score_by_pair(node, leaves, pair, points, tree):
    """Fill a node's row: 1 + its score for every class, 0 where that doesn't fit. points : int32[C], scratch"""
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
    """0 in a node's row for who asks for more than is left. first : its first strip"""
    for strip in range(ask.shape[0] // LANES):
        row, asked = best[first + strip * FANOUT], ask[strip * LANES : (strip + 1) * LANES]
        for c in range(row.shape[0]):
            row[c] = row[c] if (asked[c] <= left) | (asked[c] <= 0.0) else 0


@borrowing_kernel
def _write_row(node, leaves, points, best, first):
    """A node's row is its points, but 0 for the classes that don't fit. first : its first strip"""
    for c in range(points.shape[0]):
        best[first + c // LANES * FANOUT, c % LANES] = points[c] & leaves.allowed[leaves.kind[node], c]
    for r in range(leaves.request.shape[0]):
        left = leaves.allocatable[node, r] - leaves.requested[node, r]
        if left < leaves.most[r]:
            _clear_too_large(leaves.request[r], left, best, first)


@kernel
def _score_by_kernels(node, leaves, scoring, points, wide, tree):
    """As `_score_by_pair`, for any scores. wide : float64[2 * R + 2, C], scratch."""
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
    """Take in a strip of a level's eight rows below a row of the next; gives whether that changed."""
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
    """Take in a changed strip in the row above it, where ties are drawn; gives whether that changed."""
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
    """Carry a node's new row up the tree, as far as it changes anything."""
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
    """How many nodes below eight rows of a level have a class's best score; or rows, where none is drawn."""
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
    """Which row of a level, of the eight below `parent`, has the tied node of this rank, and its rank there."""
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
    """The best score of a class, the eight rows of the last level that have the node, and its rank there."""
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
    """Have fetched what a change of one of a level's eight rows below `parent` will ask for.

    Before it is known which of them it will be, but after those few numbers were asked for that tell which.
    """
    first = _strip_of(tree, level, parent * FANOUT, 0) * LANES
    # Of long rows the processor foresees the rest.
    for k in range(min(tree.strips, 4) * FANOUT):
        fetch(tree.best, first + k * LANES)
    if level == 0:
        node, resources = parent * FANOUT, leaves.requested.shape[1]
        for at in range(node * resources, (node + FANOUT) * resources, 8):
            fetch(leaves.requested, at)
        fetch(leaves.like, node)


@inlined_kernel
def descend(tree, leaves, c, is_drawn, draw):
    """The node row of the class's best score: the lowest, or the one that `draw` in [0, 1) picks; -1 for none."""
    best, row, rank = _pick_top(tree, c, is_drawn, draw)
    for level in range(tree.offset.shape[0] - 2, -1, -1):
        family = row
        row, rank = _pick(tree, level, family, c, best, is_drawn, rank)
        if level < 2:
            _fetch_family(tree, level, family, leaves)
    return row if best > 0 else np.int64(-1)


@kernel
def fill_tree(tree, leaves, scoring, pair, alike, first, is_drawn):
    """Fill the tree for the cluster as it is.

    alike : int32[N]  the same number for nodes whose rows are equal; first : int64[.]  a node of each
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


# What interrupts a run: all pods placed, a pod that fits nowhere, a node to score by kernels that
# need memory, blocks that are full.
_DONE, _STOPPED, _UNSCORED, _FULL = 0, 1, 2, 3


@inlined_kernel
def _settle(node, tree, leaves, blocks, pair, is_drawn, points):
    """Take in that a node holds more or less than before, as far as that needs no memory; gives what is left to do."""
    if points.shape[0]:
        if pair is None:
            return _UNSCORED
        # Asked again so that numba leaves it out where there is none.
        if pair is not None:
            _score_by_pair(node, leaves, pair, points, tree)
        raise_change(tree, node, is_drawn)
    if blocks is not None and not move_node(blocks, node, leaves, pair):
        return _FULL
    return _DONE


@borrowing_kernel
def _run(at, stop, pod_class, classes, tree, leaves, blocks, pair, leaving, draws, stops, chosen, points):
    """Place pods from at[0] on until something interrupts, and say what; at[2] is the node concerned."""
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
    """Do what `_settle` left to do about a node."""
    if scoring is not None:
        _score_by_kernels(node, leaves, scoring, points, wide, tree)
        raise_change(tree, node, is_drawn)
    if blocks is not None:
        fill_blocks(blocks, leaves, pair)


@kernel
def rescore(nodes, tree, leaves, blocks, scoring, pair, is_drawn):
    """Take in that the caller changed what these nodes hold. nodes : int64[]"""
    points, wide = _scratch(leaves.request)
    for i in range(nodes.shape[0]):
        if _settle(nodes[i], tree, leaves, blocks, pair, is_drawn, points) != _DONE:
            _finish(nodes[i], tree, leaves, blocks, scoring, pair, is_drawn, points, wide)


@kernel
def place_by_tree(at, stop, pod_class, classes, tree, leaves, blocks, scoring, pair, leaving, draws, stops, chosen):
    """Place pods one after another by a filled tree, and keep tree, blocks and what nodes hold in step.

    A placement changes one node, so one row is scored again, for all classes at once,
    and carried up: the cost of a pod hardly knows how many nodes there are.

    at        : int64[3]  the next pod, the next to leave; afterwards how far it came, which is before
                `stop` where a pod stops it
    pod_class : int32[P]
    blocks    : Blocks, or None where all classes have a column
    scoring, pair : Scoring and None, or None and Pair where the scores are that sum; only then there can
                be blocks. None is a type of its own to numba, so what would use it isn't even compiled
    leaving   : int64[P], int64[.]  the pods second[: first[p]] have left before pod p comes, in this
                order; both are empty where none leaves
    draws     : (random: bool, seed: uint64, pod_row: int64[P])
    stops     : bool[P]   come back to the caller before a pod that fits nowhere
    chosen    : int64[P]  filled with node rows, -1 where no node fits
    """
    points, wide = _scratch(leaves.request)
    while True:
        left = _run(at, stop, pod_class, classes, tree, leaves, blocks, pair, leaving, draws, stops, chosen, points)
        if left <= _STOPPED:
            return
        _finish(at[2], tree, leaves, blocks, scoring, pair, draws[0], points, wide)
