"""A min-tree over the waiting jobs, so that a pass over a long queue visits only jobs that may start.

The tree is int64[2 L, R + 1], with the root in row 1 and L leaves, a power of two. Each job has a fixed leaf, in the
order of a pass. While the job waits, the leaf holds its total requests and its estimate, and otherwise NEVER. Each
inner row holds the minima of its two children.
"""

from __future__ import annotations

from k8slab.kernels._numba.jit import inlined_kernel, no_refcount_kernel
from k8slab.kernels.arrays import Ints
from k8slab.kernels.jobs.capacity import NEVER, covers


@no_refcount_kernel
def _update_ancestors(tree: Ints, row: int) -> None:
    changed = True
    while changed and row > 1:
        row, changed = row >> 1, False
        for column in range(tree.shape[1]):
            least = min(tree[2 * row, column], tree[2 * row + 1, column])
            changed |= least != tree[row, column]
            tree[row, column] = least


@no_refcount_kernel
def insert(tree: Ints, position: int, total: Ints, estimate_ns: int) -> None:
    """Mark the job at a position as waiting. total : int64[R]"""
    row = tree.shape[0] // 2 + position
    for r in range(total.shape[0]):
        tree[row, r] = total[r]
    tree[row, total.shape[0]] = estimate_ns
    _update_ancestors(tree, row)


@no_refcount_kernel
def remove(tree: Ints, position: int) -> None:
    """Mark the job at a position as not waiting."""
    row = tree.shape[0] // 2 + position
    if tree[row, 0] != NEVER:
        for column in range(tree.shape[1]):
            tree[row, column] = NEVER
        _update_ancestors(tree, row)


@inlined_kernel
def _may_start(least: Ints, free: Ints, spare: Ints, window_ns: int) -> bool:
    return bool(covers(free, least) and (least[free.shape[0]] <= window_ns or covers(spare, least)))


@no_refcount_kernel
def next_waiting(tree: Ints, position: int, free: Ints, spare: Ints, window_ns: int) -> int:
    """Return the first position from `position` on of a waiting job that may start, or -1.

    Such a job requests at most `free`. It also has an estimate of at most `window_ns`, or requests at most `spare`.

    free, spare : int64[R]
    """
    leaves = tree.shape[0] // 2
    row = leaves + position
    if position >= leaves or not _may_start(tree[1], free, spare, window_ns):
        return -1
    while True:
        if _may_start(tree[row], free, spare, window_ns):
            if row >= leaves:
                return int(row - leaves)
            row *= 2
            continue
        while row & 1:
            row >>= 1
        if row == 0:
            return -1
        row += 1
