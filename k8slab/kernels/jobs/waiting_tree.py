"""A min-tree over the waiting jobs, so that a pass over a long queue visits only jobs that may start.

The tree is int64[2 L, R + 2], with the root in row 1 and L leaves, a power of two. Each job has a leaf, in the order of
a pass. While the job waits, the leaf holds its total requests, its estimate and the bit of its shape. Each inner row
holds the minima of its two children, and the union of their bits. A row without bits is empty.
"""

from k8slab.kernels._numba.jit import inlined_kernel, no_refcount_kernel
from k8slab.kernels.arrays import Ints
from k8slab.kernels.jobs.capacity import covers

ALL_SHAPES = -1


@no_refcount_kernel
def _update_ancestors(tree: Ints, row: int) -> None:
    changed = True
    last = tree.shape[1] - 1
    while changed and row > 1:
        row >>= 1
        # If one child is empty, the other is read twice.
        left = 2 * row + (tree[2 * row, last] == 0)
        right = 2 * row + (tree[2 * row + 1, last] != 0)
        bits = tree[left, last] | tree[right, last]
        changed = bits != tree[row, last]
        tree[row, last] = bits
        for column in range(last):
            least = min(tree[left, column], tree[right, column])
            changed |= least != tree[row, column]
            tree[row, column] = least


@no_refcount_kernel
def insert(tree: Ints, position: int, total: Ints, estimate_ns: int, bit: int) -> None:
    """Mark the job at a position as waiting. total : int64[R]"""
    row = tree.shape[0] // 2 + position
    for r in range(total.shape[0]):
        tree[row, r] = total[r]
    tree[row, total.shape[0]] = estimate_ns
    tree[row, total.shape[0] + 1] = bit
    _update_ancestors(tree, row)


@no_refcount_kernel
def remove(tree: Ints, position: int) -> None:
    """Mark the job at a position as not waiting."""
    row = tree.shape[0] // 2 + position
    last = tree.shape[1] - 1
    if tree[row, last]:
        tree[row, last] = 0
        _update_ancestors(tree, row)


@inlined_kernel
def _may_start(least: Ints, free: Ints, spare: Ints, window_ns: int, shapes: int, spare_shapes: int) -> bool:
    bits = least[free.shape[0] + 1] & shapes
    if bits == 0 or not covers(free, least):
        return False
    return bool(least[free.shape[0]] <= window_ns or (bits & spare_shapes != 0 and covers(spare, least)))


@no_refcount_kernel
def next_waiting(
    tree: Ints, position: int, free: Ints, spare: Ints, window_ns: int, shapes: int, spare_shapes: int
) -> int:
    """Return the first position from `position` on of a waiting job that may start, or -1.

    Such a job requests at most `free`, and its bit is in `shapes`. It also has an estimate of at most `window_ns`, or
    else requests at most `spare` and has its bit in `spare_shapes`.

    free, spare : int64[R]
    """
    leaves = tree.shape[0] // 2
    row = leaves + position
    if position >= leaves or not _may_start(tree[1], free, spare, window_ns, shapes, spare_shapes):
        return -1
    while True:
        if _may_start(tree[row], free, spare, window_ns, shapes, spare_shapes):
            if row >= leaves:
                return int(row - leaves)
            row *= 2
            continue
        while row & 1:
            row >>= 1
        if row == 0:
            return -1
        row += 1
